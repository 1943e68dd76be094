//! `smrctl upgrade`, tested against a fake control API.

use serde_json::{Value, json};

use crate::{
    fake::{Fake, Request, ok},
    run::Sandbox,
};

const TIME: &str = "2026-01-31T10:00:00Z";

fn node(id: u64, leader: bool, health: &str) -> Value {
    json!({
        "id": id, "name": format!("node-{id}"), "addresses": [], "version": "0.1.0", "engine": "",
        "engineReady": true, "os": "", "kernel": "", "arch": "x86_64", "cpus": 1, "memory": 1,
        "labels": {}, "startedAt": TIME, "leader": leader,
        "health": { "state": health, "since": TIME },
    })
}

/// Responds as a three-node cluster led by the first node. `change` adds fields to each node's
/// binary info.
fn answer(request: &Request, down: &str, change: impl Fn(&str) -> Value) -> crate::fake::Answer {
    let health = |name: &str| if name == down { "down" } else { "ready" };
    let nodes: Vec<Value> =
        (1..=3).map(|id| node(id, id == 1, health(&format!("node-{id}")))).collect();
    let path = request.line.strip_prefix("GET /api/v1/nodes").expect("it only looks");
    let path = path.split('?').next().unwrap_or_default();
    match path.split('/').collect::<Vec<_>>()[..] {
        [""] => ok(&json!({ "items": nodes })),
        ["", name] => ok(nodes.iter().find(|node| node["name"] == name).unwrap()),
        ["", name, "program"] => {
            let mut program =
                json!({ "node": name, "version": "0.1.0", "machine": "x86_64", "sha256": "00" });
            let more = change(name);
            program.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            ok(&program)
        }
        _ => panic!("{request:?}"),
    }
}

/// Writes a file that looks like an ELF binary for x86-64.
fn program(place: &Sandbox) -> String {
    let path = place.home().join("smr-next");
    std::fs::write(&path, [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[62, 0]].concat()).unwrap();
    path.to_string_lossy().into_owned()
}

#[test]
fn the_leader_is_upgraded_last_and_a_dry_run_changes_nothing() {
    let place = Sandbox::new();
    let file = program(&place);
    let fake = Fake::start(&place, |request| answer(request, "", |_| json!({})));
    let ran = place.run(&["smrctl", "upgrade", &file, "--dry-run", "--output", "name"]);
    assert_eq!(ran.stdout, "node-2\nnode-3\nnode-1\n", "{ran:?}");
    let ran = place.run(&["smrctl", "upgrade", &file, "--dry-run"]);
    let last = ran.stdout.lines().last().unwrap();
    assert!(last.starts_with("node-1  v0.1.0   upgrade, transfer leadership"), "{ran:?}");
    let ran =
        place.run(&["smrctl", "upgrade", &file, "--dry-run", "--node", "node-3", "-o", "json"]);
    let report: Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(report["nodes"].as_array().unwrap().len(), 1);
    assert_eq!(report["nodes"][0]["node"], "node-3");
    assert!(fake.lines().iter().all(|line| line.starts_with("GET ")));
}

#[test]
fn without_a_file_the_release_of_the_client_is_downloaded_and_verified() {
    const ARCHIVE: &str = concat!("/smr-", env!("CARGO_PKG_VERSION"), "-linux-amd64.tar.gz");

    let place = Sandbox::new();
    let script = format!(
        "mkdir release; cp {} release/smr; tar -czf .{ARCHIVE} release; sha256sum *.tar.gz >SHA256SUMS",
        program(&place)
    );
    let mut packing = std::process::Command::new("sh");
    assert!(packing.args(["-ec", &script]).current_dir(place.work()).status().unwrap().success());
    let read = |path: &str| std::fs::read(place.work().join(&path[1..])).unwrap();

    let _fake = Fake::start(&place, |request| answer(request, "", |_| json!({})));
    let upgrade_with = |archive| {
        let url =
            crate::downloads::serve(vec![("/SHA256SUMS", read("/SHA256SUMS")), (ARCHIVE, archive)]);
        let mut command = place.command(&["smrctl", "upgrade", "--dry-run", "-o", "name"]);
        command.env("SMR_RELEASE_URL", url).output().unwrap()
    };

    assert_eq!(upgrade_with(read(ARCHIVE)).stdout, b"node-2\nnode-3\nnode-1\n");
    let damaged = upgrade_with([read(ARCHIVE), vec![0]].concat());
    assert!(String::from_utf8_lossy(&damaged.stderr).contains("does not match its checksum"));

    let without_url = place.run(&["smrctl", "upgrade"]);
    assert!(
        without_url.code == 2 && without_url.stderr.contains("upgrade FILE"),
        "{without_url:?}"
    );
}

#[test]
fn an_upgrade_that_cannot_finish_is_not_started() {
    let place = Sandbox::new();
    let file = program(&place);
    let fake = Fake::start(&place, |request| {
        answer(request, "node-3", |name| match name {
            "node-2" => json!({ "refused": "its program is in the Nix store" }),
            _ => json!({}),
        })
    });
    let ran = place.run(&["smrctl", "upgrade", &file]);
    assert_eq!(ran.code, 1);
    assert_eq!(
        ran.stderr,
        "error: upgrade not started: 2 nodes cannot be upgraded now\n  \
         node-2: its program is in the Nix store\n  node-3: the node is down\n\
         hint: upgrade the other nodes with `smrctl upgrade FILE --node NODE`\n"
    );
    assert!(fake.lines().iter().all(|line| line.starts_with("GET ")));
}

#[test]
fn an_upgrade_without_a_binary_for_every_architecture_is_not_started() {
    let place = Sandbox::new();
    let file = program(&place);
    let fake = Fake::start(&place, |request| {
        answer(request, "", |name| match name {
            "node-3" => json!({ "machine": "aarch64" }),
            _ => json!({}),
        })
    });
    let ran = place.run(&["smrctl", "upgrade", &file]);
    assert!(ran.code == 1 && ran.stderr.contains("node-3: no binary for aarch64"), "{ran:?}");
    assert!(fake.lines().iter().all(|line| line.starts_with("GET ")));
}

#[test]
fn a_binary_that_already_runs_is_not_uploaded_again() {
    let place = Sandbox::new();
    let file = program(&place);
    let sha256 = std::process::Command::new("sha256sum").arg(&file).output().unwrap().stdout;
    let sha256 = String::from_utf8(sha256).unwrap()[..64].to_owned();
    let _fake =
        Fake::start(&place, move |request| answer(request, "", |_| json!({ "sha256": sha256 })));
    let ran = place.run(&["smrctl", "upgrade", &file]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.stdout.matches("unchanged").count(), 3, "{ran:?}");
}

#[test]
fn an_invalid_binary_is_not_uploaded_and_images_are_explained() {
    let place = Sandbox::new();
    let _fake = Fake::start(&place, |request| panic!("{request:?}"));
    let text = place.home().join("text");
    std::fs::write(&text, "hello").unwrap();
    let ran = place.run(&["smrctl", "upgrade", text.to_str().unwrap()]);
    assert!(ran.code == 1 && ran.stderr.contains("not a Linux binary"), "{ran:?}");
    let ran = place.run(&["smrctl", "upgrade", "--image", "example.com/smr:2"]);
    assert!(ran.code == 2 && ran.stderr.contains("`example.com/smr:2`"), "{ran:?}");
    assert!(ran.stderr.contains("smr agent drain --wait"), "{ran:?}");
    assert_eq!(place.run(&["smrctl", "upgrade"]).code, 2);
}
