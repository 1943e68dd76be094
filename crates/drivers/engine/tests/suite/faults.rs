//! Tests of the Docker driver against misbehaving sockets, and of the exact requests it sends.

mod fake;
mod selinux;

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use fake::{Answer, Fake, Request};
use futures_util::StreamExt;
use smr_engine::{
    ContainerEngine, DockerEngine, Error, ErrorClass, Owner, Ownership, PullFailure, Role,
    no_progress,
};
use smr_model::{EngineSpec, NetworkAttachment, RegistryAuth, ReplicaKey};

fn engine(fake: &std::path::Path) -> DockerEngine {
    let owner = Owner { cluster: "c".into(), node: "n".into() };
    DockerEngine::new(fake.to_str().unwrap(), owner)
}

fn ownership() -> Ownership {
    Ownership {
        cluster: "c".into(),
        node: "n".into(),
        replica: ReplicaKey::new("g", "a", 1),
        role: Role::Main,
        spec_hash: "h".into(),
        generation: 1,
    }
}

fn spec() -> EngineSpec {
    EngineSpec { name: "g-a-1".into(), image: "app:1".into(), ..Default::default() }
}

fn text(status: u16, body: &str) -> Answer {
    Some((status, body.to_owned()))
}

/// Responds like a well-behaved engine with this API version.
fn polite(request: &Request, api: &str) -> Answer {
    let (_, path) = request.line.split_once(' ').unwrap();
    match path.split('?').next().unwrap().rsplit('/').next().unwrap() {
        "version" => text(200, &format!(r#"{{"ApiVersion":"{api}"}}"#)),
        "create" => text(201, &format!(r#"{{"Id":"{}","Warnings":[]}}"#, "0a".repeat(32))),
        "start" => text(204, ""),
        "networks" => text(200, r#"[{"Name":"front","Id":"1"},{"Name":"back","Id":"2"}]"#),
        "connect" => text(200, ""),
        "json" if path.contains("/containers/0a") => {
            text(200, r#"{"HostConfig":{"LogConfig":{"Type":"json-file"}}}"#)
        }
        "json" => text(200, "[]"),
        _ => text(404, r#"{"message":"page not found"}"#),
    }
}

#[tokio::test]
async fn a_plain_container_costs_two_calls_on_one_connection() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| polite(request, "1.41"));
    let engine = engine(&fake.path);
    // The first call also requests the version and the engine's log defaults.
    engine.create(&spec(), &ownership()).await.unwrap();
    let first = fake.requests().len();
    let id = engine.create(&spec(), &ownership()).await.unwrap();
    engine.start(&id).await.unwrap();
    let requests = fake.requests().split_off(first);
    let lines: Vec<&str> = requests.iter().map(|r| r.line.as_str()).collect();
    let start = format!("POST /v1.41/containers/{id}/start");
    assert_eq!(lines, ["POST /v1.41/containers/create?name=g-a-1&platform=", start.as_str()]);
    assert!(requests[0].body.contains(r#""max-size":"10m""#), "{}", requests[0].body);
    // The other one carries no call: it checks that the engine is not shutting down.
    assert!(fake.connections() <= 2, "{} connections", fake.connections());
}

#[tokio::test]
async fn old_engines_are_joined_to_networks_one_by_one_and_new_ones_at_once() {
    let dir = tempfile::tempdir().unwrap();
    for (api, calls) in [("1.41", 1), ("1.44", 0), ("1.99", 0)] {
        let fake = Fake::start(dir.path().join(api), move |request| polite(request, api));
        let mut spec = spec();
        spec.network_mode = "front".into();
        spec.networks = vec![
            NetworkAttachment { network: "front".into(), aliases: vec!["a".into()] },
            NetworkAttachment { network: "back".into(), aliases: vec!["b".into()] },
        ];
        engine(&fake.path).create(&spec, &ownership()).await.unwrap();
        let requests = fake.requests();
        let connects = requests.iter().filter(|r| r.line.ends_with("/connect")).count();
        assert_eq!(connects, calls, "{api}");
        let create = requests.iter().find(|r| r.line.contains("/create?name=g-a-1")).unwrap();
        assert!(create.body.contains(r#""front":{"Aliases":["a"]}"#), "{}", create.body);
        assert_eq!(create.body.contains(r#""back":"#), calls == 0, "{}", create.body);
    }
}

#[tokio::test]
async fn a_hung_engine_does_not_block_callers() {
    let dir = tempfile::tempdir().unwrap();
    let limit = Duration::from_millis(100);
    for negotiates in [false, true] {
        let path = dir.path().join(format!("s{negotiates}"));
        let fake = Fake::start(path, move |request| {
            (negotiates && request.line.ends_with("/version"))
                .then(|| polite(request, "1.41"))
                .flatten()
        });
        let engine = engine(&fake.path).with_limits(limit, limit);
        let begun = Instant::now();
        let results = tokio::join!(
            async { engine.list().await.map(|_| ()) },
            async { engine.info().await.map(|_| ()) },
            async { engine.create(&spec(), &ownership()).await.map(|_| ()) },
            engine.start("x"),
            engine.stop("x", None, Duration::ZERO),
            engine.remove("x"),
            async { engine.events(None).await.map(|_| ()) },
            async { engine.network_exists("x").await.map(|_| ()) },
        );
        let results = [
            results.0, results.1, results.2, results.3, results.4, results.5, results.6, results.7,
        ];
        for result in results {
            assert_eq!(result.unwrap_err().class(), ErrorClass::Unavailable);
        }
        assert!(begun.elapsed() < Duration::from_secs(5));
    }
}

#[tokio::test]
async fn an_absent_engine_is_found_once_it_is_there_and_again_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s");
    let engine = engine(&path);
    let error = engine.list().await.unwrap_err();
    assert_eq!(error.class(), ErrorClass::Unavailable);
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");

    let fake = Fake::start(path.clone(), |request| polite(request, "1.41"));
    assert_eq!(engine.list().await.unwrap(), []);
    fake.stop().await;
    assert_eq!(engine.list().await.unwrap_err().class(), ErrorClass::Unavailable);

    let fake = Fake::start(path.clone(), |request| polite(request, "1.45"));
    assert_eq!(engine.list().await.unwrap(), []);
    let last = fake.requests().pop().unwrap();
    assert!(last.line.starts_with("GET /v1.45/"), "negotiated again: {}", last.line);
}

#[tokio::test]
async fn an_engine_replaced_behind_an_open_connection_is_negotiated_again() {
    let dir = tempfile::tempdir().unwrap();
    let versions = AtomicUsize::new(0);
    let fake = Fake::start(dir.path().join("s"), move |request| {
        if request.line.ends_with("/version") {
            let api = if versions.fetch_add(1, Relaxed) == 0 { "1.41" } else { "1.46" };
            return polite(request, api);
        }
        if request.line.contains("/v1.41/") {
            let message = "client version 1.41 is too old. Minimum supported API version is 1.44";
            return text(400, &format!(r#"{{"message":"{message}"}}"#));
        }
        polite(request, "1.46")
    });
    assert_eq!(engine(&fake.path).list().await.unwrap(), []);
}

#[tokio::test]
async fn credentials_use_the_engines_base64_alphabet_and_name_the_registry() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| {
        if request.line.contains("/images/") {
            text(200, "{\"status\":\"Pulling from app\",\"id\":\"1\"}\n")
        } else {
            polite(request, "1.41")
        }
    });
    let auth = RegistryAuth { username: "bot".into(), password: "a?b>c~d?e>f~??>>~~ÿÿÿ".into() };
    let engine = engine(&fake.path);
    engine.pull("reg.local:5000/team/app:1", Some(&auth), &no_progress).await.unwrap();
    let pull = fake.requests().pop().unwrap();
    assert!(
        pull.line.contains("fromImage=reg.local%3A5000%2Fteam%2Fapp")
            && pull.line.contains("tag=1"),
        "{}",
        pull.line
    );
    let header = pull.headers.iter().find(|(name, _)| name == "x-registry-auth").unwrap();
    let decoded = String::from_utf8(URL_SAFE.decode(&header.1).unwrap()).unwrap();
    assert!(decoded.contains(r#""serveraddress":"reg.local:5000""#), "{decoded}");
    assert!(decoded.contains("a?b>c~d"), "{decoded}");
}

#[tokio::test]
async fn an_error_inside_a_pull_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| {
        if request.line.contains("/images/") {
            text(
                200,
                "{\"status\":\"Pulling from app\",\"id\":\"1\"}\n{\"errorDetail\":{\"message\":\"unauthorized\"},\"error\":\"unauthorized\"}\n",
            )
        } else {
            polite(request, "1.41")
        }
    });
    match engine(&fake.path).pull("r.io/app:1", None, &no_progress).await {
        Err(Error::PullFailed { failure: PullFailure::Denied, image, .. }) => {
            assert_eq!(image, "r.io/app:1");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_partially_created_container_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| {
        if request.line.contains("/archive") {
            return text(500, r#"{"message":"no space left on device"}"#);
        }
        if request.line.starts_with("DELETE") {
            return text(204, "");
        }
        polite(request, "1.41")
    });
    let mut spec = spec();
    spec.files = vec![smr_model::ContainerFile { path: "/x".into(), ..Default::default() }];
    let error = engine(&fake.path).create(&spec, &ownership()).await.unwrap_err();
    assert!(error.full_message().contains("no space left"), "{}", error.full_message());
    assert!(fake.requests().pop().unwrap().line.starts_with("DELETE /v1.41/containers/0a0a"));
}

#[tokio::test]
async fn a_stream_of_events_ends_with_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| {
        if request.line.contains("/events") {
            return None;
        }
        if request.line.contains("/info") {
            return text(200, r#"{"SystemTime":"2026-01-01T00:00:00.5Z"}"#);
        }
        polite(request, "1.41")
    });
    let mut events = engine(&fake.path).events(None).await.unwrap();
    let next = events.next();
    let end = async {
        // The request is sent on the first poll.
        while !fake.requests().iter().any(|r| r.line.contains("since=1767225600.500000000")) {
            tokio::task::yield_now().await;
        }
        fake.stop().await;
    };
    let (item, ()) = tokio::join!(next, end);
    assert!(item.is_none_or(|item| item.is_err_and(|e| e.class() == ErrorClass::Unavailable)));
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn an_incomplete_inspection_is_not_an_image_without_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(dir.path().join("s"), |request| {
        if request.line.contains("/images/") {
            return text(200, r#"{"Id":"sha256:0a","Config":{},"RootFS":{}}"#);
        }
        polite(request, "1.44")
    });
    let message = engine(&fake.path).image_volumes("app:1").await.unwrap_err().full_message();
    assert!(message.contains("`app:1`") && message.contains("Docker to 29.1.2"), "{message}");
}

#[tokio::test]
async fn a_failed_pause_is_retried_a_few_times() {
    let dir = tempfile::tempdir().unwrap();
    let pauses = AtomicUsize::new(0);
    let fake = Fake::start(dir.path().join("s"), move |request| {
        if request.line.ends_with("/pause") {
            return match pauses.fetch_add(1, Relaxed) {
                2 => text(204, ""),
                _ => text(500, r#"{"message":"OCI runtime pause failed: unable to freeze"}"#),
            };
        }
        if pauses.load(Relaxed) > 0 && request.line.contains("/containers/0a") {
            return text(200, r#"{"State":{"Status":"running","Running":true}}"#);
        }
        polite(request, "1.45")
    });
    let engine = engine(&fake.path);
    let id = engine.create(&spec(), &ownership()).await.unwrap();
    engine.set_paused(&id, true).await.unwrap();
    let message = engine.set_paused(&id, true).await.unwrap_err().full_message();
    assert!(message.contains("unable to freeze"), "{message}");
}
