//! `up` and `down` with the habits of a Compose user, and the words of their output.

use std::time::Duration;

use anyhow::Result;
use smr_integration::{Cluster, Developer, Lab, Rig, browser, smr_binary, wait};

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
    environment: {VERSION: '${VERSION:?}'}
    healthcheck: {test: ls /up, interval: 1s}
    pre_start: [{command: echo migrated}]
    deploy: {replicas: 2}
";

/// Returns a laptop with this Compose file, whose cluster is the rig's only host.
fn laptop<'a>(rig: &'a Rig, cluster: &Cluster<'_>, project: &str) -> Result<Developer<'a>> {
    rig[1].image("busybox")?;
    let laptop = Developer::new(&rig[1], &smr_binary()?, &cluster[1])?;
    laptop.write("compose.yaml", project)?;
    Ok(laptop)
}

fn assert_project_words(what: &str, text: &str) {
    for word in STORED_WORDS {
        assert!(!text.contains(word), "{what} says `{word}`:\n{text}");
    }
}

/// Runs a command below the project's directory. Returns its output, which ends with the exit code.
fn output(laptop: &Developer<'_>, command: &str, expected: &[&str]) -> Result<String> {
    let done = laptop.run(&format!(
        "mkdir -p src; cd src; export SMR_MONITOR=1s; {command} && echo exit 0 || echo exit $?"
    ))?;
    let text = done.stderr + &done.stdout;
    for words in expected {
        assert!(text.contains(words), "`{command}` lacks `{words}`:\n{text}");
    }
    Ok(text)
}

fn check(laptop: &Developer<'_>, command: &str, expected: &[&str]) -> Result<()> {
    output(laptop, command, expected).map(|text| assert_project_words(command, &text))
}

#[test]
fn a_project_is_released_and_taken_back_in_its_own_words() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let laptop = laptop(&rig, &cluster, PROJECT)?;
    let says = |command: &str, expected: &[&str]| check(&laptop, command, expected);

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

    let hidden = output(&laptop, "smrctl rollback --to 1 --dry-run", &["variable VERSION"])?;
    assert!(!hidden.contains("VERSION=one"), "{hidden}");
    output(&laptop, "smrctl rollback --to 1 --dry-run --reveal", &["shop/web:", "VERSION=one"])?;
    says("smrctl rollback --to 1 --wait", &["release 4, a rollback to release 1", "exit 0"])?;
    says("smrctl exec web sh -c 'echo $VERSION'", &["one\nexit 0"])?;
    says("smrctl rollout history", &["rollback to 1", "rolled back"])?;
    says("smrctl status shop", &["2/2"])?;

    says("smrctl up web", &["leaves unchanged services alone", "exit 2"])?;
    says("smrctl pull", &["smrctl restart --pull", "exit 2"])?;

    // This file has the project's name, but describes none of what runs. Its service is no renamed `db`.
    let tool = "image: 'smr-examples/busybox:1', command: sleep 3600, stop_signal: SIGKILL, network_mode: none";
    laptop.write("tools.yaml", &format!("name: shop\nservices: {{tool: {{{tool}}}}}"))?;
    says("smrctl up -f ../tools.yaml", &["`shop/db` is not in this file", "exit 0"])?;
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

const WORKERS: &str = r"name: shop
x-base: &base {image: 'smr-examples/busybox:1', stop_signal: SIGKILL}
services:
  db: {<<: *base, command: [sh, -c, 'echo db started; sleep 3600'], container_name: orders, volumes: ['./data:/data']}
  web:
    <<: *base
    command: [sh, -c, 'echo web started $$VERSION; sleep 3600']
    environment: {VERSION: '${VERSION}'}
    pre_start: [{command: echo migrated}]
    depends_on: [db]
    deploy: {replicas: 2}
";

#[test]
fn services_are_stopped_started_scaled_and_read_as_in_compose() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let laptop = laptop(&rig, &cluster, WORKERS)?;
    let says = |command: &str, expected: &[&str]| check(&laptop, command, expected);

    let first =
        output(&laptop, "VERSION=one smrctl up", &["Docker knows it as shop-db-1", "exit 0"])?;
    assert!(!first.contains("warning"), "{first}");
    output(&laptop, "smrctl logs web db", &["db started", "web started one", "exit 0"])?;

    // The previous code of a stopped service does not run again.
    says("smrctl stop web db", &["shop/web-2: stopped", "shop/db-1: stopped"])?;
    says("VERSION=two smrctl up", &["was stopped: db, web", "Release 2 is ready", "exit 0"])?;
    assert_eq!(cluster.running("shop-")?.len(), 3);
    let log = output(&laptop, "smrctl logs --all web", &["web started two"])?;
    assert!(log.matches("web started one").count() <= 2, "{log}");

    says("smrctl stop db", &[])?;
    says("VERSION=two smrctl up", &["no changes", "All services are ready", "exit 0"])?;
    assert_eq!(cluster.running("shop-")?.len(), 3);

    says("smrctl scale web=3 --wait", &["shop/web: 3 replicas", "3/3", "web is ready", "exit 0"])?;
    says("smrctl restart db --wait", &["shop/db: restarting", "db is ready", "exit 0"])?;
    says("smrctl restart web --wait", &["shop/web: restarting", "3/3", "exit 0"])?;
    says("smrctl restart web-2 --wait", &["shop/web-2: restarting", "exit 0"])
}

#[test]
fn an_undone_canary_waits_for_nobody() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let laptop = laptop(&rig, &cluster, &format!("{WORKERS}    x-canary: 1\n"))?;
    let says = |command: &str, expected: &[&str]| check(&laptop, command, expected);

    laptop.ok("VERSION=one smrctl up")?;
    says("VERSION=two smrctl up", &["The canary of web runs", "exit 0"])?;
    says("smrctl rollout undo web --wait", &["as release 3", "web is ready", "exit 0"])?;

    let history = output(&laptop, "smrctl rollout history", &["rollback to 1"])?;
    assert!(!history.contains("canary"), "{history}");
    Ok(())
}

#[test]
fn the_page_of_a_project_has_its_words() -> Result<()> {
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let laptop = laptop(&rig, &cluster, PROJECT)?;
    laptop.ok("VERSION=one smrctl up; ! VERSION=bad smrctl up")?;

    let (dashboard, browser) = crate::dashboard_alerts::open(&cluster[1]);
    browser.open(&dashboard.page("/projects/shop"))?;
    let inspect = |shown: &[&str]| -> Result<()> {
        shown.iter().try_for_each(|text| browser.wait_text("main", text))?;
        let text = browser.eval("document.querySelector('main').textContent")?;
        assert_project_words("the page", text.as_str().unwrap());
        Ok(())
    };
    browser.wait_text(".line .who", "step of web")?;
    inspect(&["Release 2", "failed", "no MAIL_HOST"])?;

    laptop.ok("smrctl rollback --wait")?;
    inspect(&["Release 3"])
}

#[test]
fn no_name_and_no_flag_reaches_another_project_unnoticed() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let blog = "blog: {image: 'smr-examples/busybox:1', command: sleep 3600, stop_signal: SIGKILL}";
    let laptop = laptop(&rig, &cluster, &format!("name: shop\nservices: {{{blog}}}"))?;
    laptop.ok("smrctl up; smrctl up -p blog")?;

    for command in ["stop blog", "exec blog true", "rollback blog", "remove blog"] {
        check(&laptop, &format!("smrctl {command}"), &["write `./blog`", "exit 2"])?;
    }
    for command in ["down -v", "up", "remove .. --volumes"] {
        check(&laptop, &format!("smrctl {command} -g blog"), &["write `-p blog`", "exit 2"])?;
    }
    assert_eq!([cluster.running("shop-")?.len(), cluster.running("blog-")?.len()], [1, 1]);
    check(&laptop, "smrctl stop ./blog", &["shop/blog-1: stopped", "exit 0"])
}

#[test]
fn a_rollback_returns_the_password_that_a_release_has_dropped() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let project = |auth: &str| {
        format!(
            "name: shop\nservices: {{web: {{image: 'smr-examples/busybox:1', command: httpd -f -h /etc, \
             stop_signal: SIGKILL, x-routes: [{{host: shop.test, port: 80, tls: 'off', {auth}}}]}}}}"
        )
    };
    let laptop = laptop(&rig, &cluster, &project("auth: {username: staff, password: hunter22}"))?;
    laptop.ok("smrctl up")?;
    laptop.write("compose.yaml", &project(""))?;
    laptop.ok("smrctl up; smrctl up; smrctl rollback --wait")?;

    let status = |login: &str| {
        let options =
            ["-o", "/dev/null", "-w", "%{http_code}", "-H", "Host: shop.test", "-u", login];
        rig[1]
            .curl(&[&options[..], &["http://127.0.0.1/hosts"]].concat())
            .map_err(|it| it.to_string())
    };
    wait("the password", Duration::from_mins(1), || {
        let codes = [status("staff:wrong")?, status("staff:hunter22")?];
        if codes == ["401", "200"] { Ok(()) } else { Err(format!("{codes:?}")) }
    })
}
