//! The morning after: commands and the project's page name what happened, and when.

use std::fmt::Write as _;

use anyhow::Result;
use smr_integration::{Lab, Node, browser::Browser};

use crate::{
    backups::{self, operate, sh, wait_output},
    dashboard_alerts::{inspect, open},
};

const SHOP: &str = r##"name: shop
x-base: &base {image: busybox, stop_signal: SIGKILL}
services:
  web:
    <<: *base
    command: [sh, -c, 'mkdir -p /cgi-bin; printf "#!/bin/sh\necho Status: 200; echo" >/cgi-bin/a; chmod +x /cgi-bin/a; httpd -f']
    x-routes: [{host: shop.test, tls: 'off'}]
  cache: {<<: *base, mem_limit: 16m, command: [sh, -c, 'mkfifo /go; cat /go; exec tail /dev/zero']}
  worker:
    <<: *base
    volumes: ['tries:/data']
    command: [sh, -c, 'echo >>/data/n; n=$$(wc -l </data/n); [ $$n -gt 3 ] && exec sleep 3600; echo ERROR $$n; exit 7']
  db:
    <<: *base
    command: sleep 3600
    volumes: ['rows:/data']
    x-backup: {to: ops/offsite, mode: dump, dump: [cat, /data/rows], load: [tee, /data/rows]}
  report: {<<: *base, command: echo 12 orders, x-schedule: '0 3 29 2 *'}
volumes: {rows: {}, tries: {}}
"##;

/// For each night, the subject and the cause that one line must name.
const NIGHTS: [[&str; 2]; 6] = [
    ["cache", "memory"],
    ["worker", "code 7"],
    ["web", "5xx"],
    ["", "started"],
    ["db", "failed"],
    ["web", "night-shift"],
];

fn stage_nights(lab: &Lab, node: &mut Node<'_>) -> Result<()> {
    node.ok(&["apply", &node.file("compose.yaml", SHOP)?])?;
    wait_output(node, &["logs", "shop/worker", "--since", "1h"], "ERROR 3", true)?;
    wait_output(node, &["exec", "shop/cache", "--", "ls", "/"], "go", true)?;
    node.smrctl(&["exec", "shop/cache", "--", "sh", "-c", "echo >/go"])?;
    wait_output(node, &["events", "--since", "1h"], "memory", true)?;

    node.kill()?;
    lab.stop_dockerd()?;
    lab.start_dockerd()?;
    node.restart()?;
    wait_output(node, &["exec", "shop/db", "--", "ls", "/"], "data", true)?;
    wait_output(node, &["status"], "4/4", true)?;
    assert!(operate(node, "backup", "shop/db", &[]).is_err());

    let own = node.ok(&["context", "current"])?;
    let bundle = node.ok(&["user", "create", "night-shift", "--role", "operator"])?;
    node.ok(&["context", "import", "--name", "night", bundle.trim()])?;
    node.ok(&[
        "--context",
        "night",
        "apply",
        &node.file("compose.yaml", &SHOP.replace("200", "500"))?,
        "--wait",
    ])?;
    assert!(node.ok(&["--context", "night", "audit"]).is_err());
    node.ok(&["context", "switch", own.trim()])?;
    let page =
        lab.curl(&["--no-fail", "-i", "-H", "Host: shop.test", "http://127.0.0.1/cgi-bin/a"])?;
    assert!(page.starts_with("HTTP/1.1 500"), "{page}");
    Ok(())
}

fn inspect_themes(browser: &Browser, name: &str) -> Result<()> {
    for theme in ["dark", "light"] {
        browser.prefer(theme)?;
        inspect(browser, &format!("{name}-{theme}"));
    }
    Ok(())
}

#[test]
fn one_look_explains_six_bad_nights() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (mut node, _server) = backups::start(&lab)?;
    stage_nights(&lab, &mut node)?;

    let status = smr_integration::wait("the errors", std::time::Duration::from_mins(2), || {
        let output = node.smrctl(&["status", "shop"]).map_err(|it| it.to_string())?;
        let text = output.stdout;
        if text.contains("5xx") && output.code == 1 { Ok(text) } else { Err(text) }
    })?;
    println!("{status}");
    let (_dashboard, browser) = open(&node);
    browser.click(".places a", "Projects")?;
    browser.click(".row a.name", "shop")?;
    browser.wait("four charts", "document.querySelectorAll('.plot canvas').length === 4")?;
    inspect_themes(&browser, "project")?;
    for [subject, cause] in NIGHTS {
        let line = format!(r"\d\d:\d\d(.*{subject}.*{cause}|.*{cause}.*{subject})");
        assert!(smr_model::pattern::trusted_regex(&line).is_match(&status), "{line}");
        browser.wait(&line, &format!("[...document.querySelectorAll('.event')].some((it) => /{line}/.test(it.textContent))"))?;
    }
    let logs = node.ok(&["logs", "shop", "--since", "1h", "--grep", "ERROR"])?;
    assert_eq!(logs.matches("ERROR").count(), 3, "{logs}");
    assert!(node.ok(&["audit", "--user", "night-shift"])?.contains("shop/web"));
    node.docker_ok(&["exec", &node.containers("shop-db")?[0].id, "true"])?;
    assert!(node.ok(&["audit", "shop"])?.contains("docker@"));
    assert!(node.ok(&["top", "--since", "1h"])?.contains("shop/web"));

    sh(&node, "shop/shop-db-1", "echo 1 >/data/rows")?;
    browser.click("button", "Back up now")?;
    browser.click("dialog button[type=submit]", "Run")?;
    wait_output(&node, &["status", "shop"], "No problems", true)?;
    browser.wait_text("[aria-label=Jobs]", "snapshot")?;
    browser.wait_text("[aria-label=Services] .pill.good", "scheduled")?;
    browser.click("[aria-label='Run now: report']", "Run now")?;
    browser.click("dialog button[type=submit]", "Run")?;
    browser.click("[aria-label='Runs of report']", "Runs")?;
    browser.wait_text("[aria-label=Runs]", "completed")?;
    inspect(&browser, "runs");
    browser.click("[aria-label=Runs] a", "Logs")?;
    browser.wait_text(".log", "12 orders")?;
    browser.open_page("Volumes")?;
    browser.wait_text(".row", "no backup")?;
    inspect_themes(&browser, "volumes")
}

#[test]
fn the_pages_fit_without_projects_and_with_fifty() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let (_dashboard, browser) = open(&node);
    for (page, text) in [("Volumes", "No volumes"), ("Projects", "No projects yet")] {
        browser.open_page(page)?;
        browser.wait_text("main", text)?;
        inspect_themes(&browser, &format!("empty-{page}"))?;
    }
    let mut all = String::new();
    for number in 1..=50 {
        let spec = format!(
            "image: busybox, args: [httpd, -f], replicas: {}, routes: [pr-{number}.shop.test]",
            u8::from(number < 3)
        );
        writeln!(
            all,
            "---\n{{kind: containers, meta: {{group: shop-pr-{number}, name: web}}, spec: {{{spec}}}}}"
        )?;
    }
    node.apply(&all)?;
    browser.wait("50 rows", "document.querySelectorAll('.block .row').length === 50")?;
    inspect_themes(&browser, "fifty")
}

#[test]
fn endless_logs_stay_within_their_limit_and_outlive_the_last_replica() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "[logs]\nmax_size = \"2MiB\"")?;
    for (name, script) in [
        ("quiet", "echo early; echo last; exec sleep 3600"),
        ("loud", "while :; do yes $(seq 400) | head -1000; sleep 1; done"),
    ] {
        node.apply(&format!("{{kind: containers, meta: {{group: shop, name: {name}}}, spec: {{image: busybox, stopSignal: SIGKILL, args: [sh, -c, '{script}']}}}}"))?;
    }
    wait_output(&node, &["logs", "shop/quiet"], "last", true)?;
    node.ok(&["scale", "shop/quiet", "0", "--wait"])?;
    for _ in 0..4 {
        wait_output(&node, &["logs", "shop/loud", "--tail", "1"], "400", true)?;
        node.ok(&["restart", "shop/loud", "--wait"])?;
    }
    node.ok(&["scale", "shop/loud", "0", "--wait"])?;
    node.wait_running("shop-loud", 0, std::time::Duration::from_mins(1))?;
    let saved = node.ok(&["logs", "shop/loud", "--since", "1h"])?.len();
    assert!((1 << 19..=2 << 20).contains(&saved), "{saved}");
    let quiet = node.ok(&["logs", "shop/quiet", "--all", "--tail", "1"])?;
    assert!(quiet.contains("last") && !quiet.contains("early"), "{quiet}");
    Ok(())
}

#[test]
fn status_tells_of_a_crashing_release_a_pause_a_pruned_volume_and_a_removal() -> Result<()> {
    const FILE: &str = "name: shop
services:
  web: {image: busybox, stop_signal: SIGKILL, command: httpd -f}
  db: {image: busybox, stop_signal: SIGKILL, command: sleep 3600, volumes: ['rows:/data']}
  report: {image: busybox, x-schedule: '0 3 29 2 *'}
volumes: {rows: {}}";
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let wait_status = |text: &str, code| {
        smr_integration::wait(text, std::time::Duration::from_mins(1), || {
            let output = node.smrctl(&["status", "shop"]).map_err(|it| it.to_string())?;
            if output.stdout.contains(text) && output.code == code {
                Ok(())
            } else {
                Err(output.stdout)
            }
        })
    };
    let file = node.file("compose.yaml", FILE)?;
    node.ok(&["apply", &file, "--wait"])?;
    assert!(node.smrctl(&["logs", "shop"])?.stderr.contains("job logs shop/report"));
    let web = node.containers("shop-web")?.remove(0).id;

    node.file("compose.yaml", &FILE.replace("httpd -f", "sh -c 'sleep 0.3; exit 3'"))?;
    assert_eq!(node.smrctl(&["apply", &file, "--wait"])?.code, 1);
    wait_status("times, until", 1)?;
    node.ok(&["rollback", "shop/web", "--wait"])?;
    assert_eq!(node.containers("shop-web")?[0].id, web);

    let docker = |words: &[&str]| assert!(lab.docker_cli().args(words).status().unwrap().success());
    docker(&["pause", &web]);
    let paused = wait_status("shop/web-1: paused since", 1);
    docker(&["unpause", &web]);
    paused?;

    node.ok(&["stop", "shop/db"])?;
    docker(&["container", "prune", "-f"]);
    docker(&["volume", "rm", "shop_rows"]);
    wait_status("! shop/db: volume deleted", 0)?;
    assert!(node.ok(&["events", "--since", "1h", "--resource", "shop"])?.contains("shop_rows"));

    node.ok(&["remove", &file, "--wait"])?;
    wait_status("no services", 1)
}
