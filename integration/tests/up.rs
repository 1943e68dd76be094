//! `up` and `down` with the habits of a Compose user, and the words of their output.

use anyhow::Result;
use smr_integration::{Cluster, Developer, Rig, smr_binary};

/// The storage model, which a Compose user never wrote.
const STORED_WORDS: [&str; 9] = [
    "containers/",
    "shop-web",
    "-pre-",
    "generation",
    "spec.",
    "sha256:",
    "backoff",
    "readiness_check",
    "/api/v1",
];

const PROJECT: &str = r"name: shop
volumes: {data: }
x-base: &base {image: 'smr-examples/busybox:1', stop_signal: SIGKILL}
services:
  db: {<<: *base, command: sleep 3600, volumes: ['data:/data']}
  web:
    <<: *base
    command: [sh, -c, '[ $$VERSION != bad ] || { echo no MAIL_HOST; exit 1; }; touch /up; sleep 3600']
    environment: {VERSION: '${VERSION}'}
    healthcheck: {test: ls /up, interval: 1s}
    pre_start: [{command: echo migrated}]
    deploy: {replicas: 2}
";

#[test]
fn a_project_is_released_and_taken_back_in_its_own_words() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    rig[1].image("busybox")?;
    let cluster = Cluster::form(&rig, "")?;
    let laptop = Developer::new(&rig[1], &smr_binary()?, &cluster[1])?;
    laptop.write("compose.yaml", PROJECT)?;

    let says = |command: &str, expected: &[&str]| -> Result<()> {
        let done = laptop.run(&format!(
            "mkdir -p src; cd src; SMR_MONITOR=1s {command} && echo exit 0 || echo exit $?"
        ))?;
        let text = done.stderr + &done.stdout;
        for words in expected {
            assert!(text.contains(words), "`{command}` lacks `{words}`:\n{text}");
        }
        for word in STORED_WORDS {
            assert!(!text.contains(word), "`{command}` says `{word}`:\n{text}");
        }
        Ok(())
    };

    says(
        "VERSION=one smrctl up -d",
        &["release 1", "step of web | migrated", "Release 1 is ready", "exit 0"],
    )?;
    says(
        "VERSION=two smrctl up",
        &["variable VERSION; 2 replicas, one at a time", "2/2", "exit 0"],
    )?;
    says("VERSION=two smrctl up", &["no changes", "exit 0"])?;
    says("smrctl exec web sh -c 'echo $VERSION'", &["two\nexit 0"])?;

    let failure = ["no MAIL_HOST", "release 3 has failed; release 2 still serves", "exit 1"];
    says("VERSION=bad smrctl up", &failure)?;
    says("smrctl status shop", &["shop/web", "exit 1"])?;

    says("smrctl rollback --to 1 --wait", &["release 4, a rollback to release 1", "exit 0"])?;
    says("smrctl exec web sh -c 'echo $VERSION'", &["one\nexit 0"])?;
    says("smrctl rollout history", &["rollback to 1", "rolled back"])?;
    says("smrctl status shop", &["2/2"])?;

    says("smrctl up web", &["leaves unchanged services alone", "exit 2"])?;
    says("smrctl pull", &["smrctl restart --pull", "exit 2"])?;

    // This file has the project's name, but describes none of what runs.
    laptop.write(
        "tools.yaml",
        "name: shop\nservices: {tool: {image: busybox, network_mode: none}}",
    )?;
    says(
        "smrctl up -f ../tools.yaml --dry-run",
        &["`shop/db` is no longer in the project", "exit 0"],
    )?;
    laptop.ok("smrctl down -v -f tools.yaml")?;
    assert_eq!(cluster.running("shop-")?.len(), 3);

    let volumes = || {
        Ok::<_, anyhow::Error>(rig[1].docker_cli().args(["volume", "ls", "-q"]).output()?.stdout)
    };
    says("smrctl down", &["its data stays", "exit 0"])?;
    assert_eq!(cluster.running("shop-")?.len(), 0);
    assert_eq!(volumes()?, b"shop_data\n");
    says("smrctl down -v", &["with its data", "exit 0"])?;
    assert_eq!(volumes()?, b"");
    says("smrctl down", &["nothing to remove", "exit 0"])
}
