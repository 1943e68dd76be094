//! The conformance suite for all engines.
//!
//! It always runs against the in-memory engine. It runs against a real one if `SMR_TEST_DOCKER`
//! names its socket; that engine needs the image `busybox:latest`. With `SMR_LAB=required`, a
//! missing engine fails the tests.

#![allow(clippy::print_stderr)]

mod containers;
mod fixture;
mod networks;
mod streams;

use std::sync::Arc;

use fixture::{Fixture, IMAGE};
use smr_engine::{DockerEngine, MemoryEngine, Owner};

fn owner(node: &str) -> Owner {
    Owner { cluster: "suite".into(), node: node.into() }
}

fn memory() -> Fixture {
    let engine = MemoryEngine::new(owner("one"));
    engine.add_image(IMAGE);
    let other = engine.as_owner(owner("two"));
    Fixture { engine: Arc::new(engine), other: Arc::new(other), run: "m".into() }
}

fn docker() -> Option<Fixture> {
    let Ok(socket) = std::env::var("SMR_TEST_DOCKER") else {
        smr_testkit::skip("needs a Docker engine");
        return None;
    };
    let run = format!("{:x}", std::process::id());
    let engine = |node: &str| Arc::new(DockerEngine::new(&socket, owner(&format!("{node}-{run}"))));
    Some(Fixture { engine: engine("one"), other: engine("two"), run })
}

macro_rules! suite {
    ($($group:ident::$case:ident,)*) => {
        mod on_memory {
            $(#[tokio::test]
            async fn $case() {
                super::$group::$case(&super::memory()).await;
            })*
        }

        mod on_docker {
            $(#[tokio::test]
            async fn $case() {
                if let Some(fixture) = super::docker() {
                    super::$group::$case(&fixture).await;
                }
            })*
        }
    };
}

suite! {
    containers::lifecycle,
    containers::stop_kills_a_container_that_ignores_the_signal,
    containers::exit_codes_and_waiting,
    containers::create_errors_are_classified,
    containers::containers_of_another_owner_are_left_alone,
    containers::files_are_there_before_the_start,
    containers::files_are_there_where_copying_cannot_work,
    containers::an_emptied_command_is_not_that_of_the_image,
    containers::taken_ports_are_named,
    containers::containers_are_renamed,
    containers::checks,
    containers::every_field_is_accepted,
    streams::logs,
    streams::interactive,
    streams::events,
    networks::networks,
    networks::host_mode_joins_nothing_else,
    networks::volumes,
    networks::files_of_volumes,
    networks::images,
    networks::images_are_saved_and_loaded,
}

/// A bind directory that held data may be missing because its disk is not mounted. Needs a real
/// engine.
#[tokio::test]
async fn a_previously_used_directory_is_not_recreated() {
    let Some(f) = docker() else { return };
    for selinux in ["", "z"] {
        let mut spec = f.spec("directory");
        spec.mounts = vec![smr_model::Mount {
            source: format!("/srv/{}", f.name("gone")),
            target: "/data".to_owned(),
            must_exist: true,
            selinux: selinux.to_owned(),
            ..Default::default()
        }];
        let refused = f.engine.create(&spec, &f.own("directory")).await;
        assert!(matches!(refused, Err(smr_engine::Error::NoDirectory { .. })), "{refused:?}");
        assert_eq!(f.engine.inspect(&spec.name).await.unwrap(), None, "nothing is left behind");
    }
}

/// Cancels a read of the volume at each point where it waits for the engine.
#[tokio::test]
async fn a_cancelled_read_does_not_keep_a_volume_in_use() {
    use std::task::Poll;
    let Some(f) = docker() else { return };
    let name = f.name("cancelled");
    let request = smr_engine::VolumeRequest { name: name.clone(), ..Default::default() };
    f.engine.ensure_volume(&request).await.unwrap();

    let paths = ["a".to_owned()];
    for allowed_polls in 1.. {
        let (mut read, mut polls) = (f.engine.volume_files(&name, IMAGE, &paths), 0);
        let has_finished = std::future::poll_fn(|context| {
            polls += 1;
            if polls > allowed_polls {
                return Poll::Ready(false);
            }
            read.as_mut().poll(context).map(|found| found.is_ok())
        });
        if has_finished.await {
            break;
        }
        assert!(allowed_polls < 100, "the read never finishes");
    }

    f.engine.remove_volume(&name).await.unwrap();
    assert!(!f.engine.volume_exists(&name).await.unwrap());
}

/// A directory may have submounts, as `/dev` has `/dev/shm`. Engines before version 25 make only
/// the directory itself read-only, which the manual documents.
#[tokio::test]
async fn a_read_only_directory_is_read_only_in_its_submounts() {
    let Some(f) = docker() else { return };
    let api = f.engine.info().await.unwrap().api;
    let minor: u32 = api.split_once('.').unwrap().1.parse().unwrap();
    for selinux in ["", "z"] {
        let mut spec = f.spec("read-only");
        spec.mounts = vec![smr_model::Mount {
            source: "/dev".to_owned(),
            target: "/seen".to_owned(),
            read_only: true,
            selinux: selinux.to_owned(),
            ..Default::default()
        }];
        let id = f.run(&spec, "read-only").await;
        let file = f.name("file");
        let line = format!(
            "touch /seen/{file} 2>/dev/null && echo itself
             touch /seen/shm/{file} 2>/dev/null && rm /seen/shm/{file} && echo below"
        );
        let command = ["sh", "-c", &line].map(str::to_owned);
        let limit = std::time::Duration::from_secs(10);
        let written = f.engine.exec_check(&id, &command, limit).await.unwrap().output;
        assert_eq!(written, if minor < 44 { "below\n" } else { "" }, "API {api}");
        f.discard(&id).await;
    }
}

/// On the host where a definition was applied, containers mount the project's original files. Files
/// deleted since then are replaced by their copies.
#[tokio::test]
async fn files_of_this_host_are_mounted_and_their_copies_replace_missing_ones() {
    use smr_model::{ContainerFile, FileDirectory, HostOriginal};
    let Some(f) = docker() else { return };
    let file = |path: &str| ContainerFile {
        path: path.to_owned(),
        content: "copy".to_owned(),
        mode: 0o644,
        ..ContainerFile::default()
    };
    let host = tempfile::tempdir().unwrap();
    std::fs::write(host.path().join("app.conf"), "itself").unwrap();
    std::fs::create_dir(host.path().join("html")).unwrap();
    std::fs::write(host.path().join("html/index"), "itself").unwrap();
    let original = |name: &str, read_only| HostOriginal {
        path: host.path().join(name).display().to_string(),
        read_only,
        ..HostOriginal::default()
    };
    let mut spec = f.spec("originals");
    spec.files = ["/app.conf", "/gone.conf"].map(file).to_vec();
    let directory = |target: &str| FileDirectory {
        target: target.to_owned(),
        files: vec![file("index")],
        ..FileDirectory::default()
    };
    spec.directories = ["/html", "/gone"].map(directory).to_vec();
    spec.originals = std::collections::BTreeMap::from([
        ("/app.conf".to_owned(), original("app.conf", false)),
        ("/gone.conf".to_owned(), original("gone.conf", true)),
        ("/html".to_owned(), original("html", true)),
        ("/gone".to_owned(), original("gone", true)),
    ]);
    let id = f.run(&spec, "originals").await;
    let run = async |line: &str| {
        let command = ["sh", "-c", line].map(str::to_owned);
        let limit = std::time::Duration::from_secs(10);
        f.engine.exec_check(&id, &command, limit).await.unwrap().output
    };
    let seen = run("cat /app.conf /html/index /gone.conf /gone/index").await;
    assert_eq!(seen, "itselfitselfcopycopy");
    run("echo written > /app.conf").await;
    assert_eq!(std::fs::read_to_string(host.path().join("app.conf")).unwrap(), "written\n");
    std::fs::write(host.path().join("html/later"), "").unwrap();
    assert_eq!(
        run("ls /html; touch /html/x 2>/dev/null || echo refused").await,
        "index\nlater\nrefused\n"
    );
    f.discard(&id).await;
}

/// Covers directories made of resource files, and volume seeds.
#[tokio::test]
async fn resource_directories_are_mounted_and_a_volume_is_seeded_once() {
    use smr_model::{ContainerFile, FileDirectory, Mount, MountKind};
    let Some(f) = docker() else { return };
    let file = |path: &str, content: &str, base64| ContainerFile {
        path: path.to_owned(),
        content: content.to_owned(),
        mode: 0o644,
        base64,
        ..ContainerFile::default()
    };
    let directory = |target: &str, files| FileDirectory {
        target: target.to_owned(),
        files,
        ..FileDirectory::default()
    };
    let mut spec = f.spec("files");
    let shown = vec![file("index.html", "hello", false), file("img/logo", "/9j/AA==", true)];
    spec.directories = vec![directory("/shown", shown), directory("/empty", Vec::new())];
    let volume = f.name("begins");
    spec.mounts = vec![Mount {
        kind: MountKind::Volume,
        source: volume.clone(),
        target: "/data".to_owned(),
        ..Mount::default()
    }];
    spec.seeds = vec![directory("/data", vec![file("sub/first", "one", false)])];
    let run = async |id: &str, line: &str| {
        let command = ["sh", "-c", line].map(str::to_owned);
        let limit = std::time::Duration::from_secs(10);
        f.engine.exec_check(id, &command, limit).await.unwrap().output
    };
    let id = f.run(&spec, "files").await;
    assert_eq!(
        run(&id, "find /shown /empty -type f | sort; cat /shown/index.html").await,
        "/shown/img/logo\n/shown/index.html\nhello"
    );
    assert_eq!(run(&id, "wc -c < /shown/img/logo").await.trim(), "4");
    assert_eq!(run(&id, "touch /shown/x 2>/dev/null || echo refused").await, "refused\n");
    assert_eq!(run(&id, "cat /data/sub/first; echo two > /data/sub/first").await, "one");
    f.discard(&id).await;
    let id = f.run(&spec, "files").await;
    assert_eq!(run(&id, "cat /data/sub/first").await, "two\n", "what is there is not written over");
    f.discard(&id).await;
    f.engine.remove_volume(&volume).await.ok();
}
