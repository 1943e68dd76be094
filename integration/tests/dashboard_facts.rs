//! The dashboard shows what `smrctl -o json` prints, in a real browser.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use smr_integration::{
    Client, Cluster, Lab, Node, Rig,
    browser::{self, BACKSPACE, Browser, ENTER},
    wait,
};

use crate::dashboard_alerts::{count, inspect, open};

const LIMIT: Duration = Duration::from_mins(2);

pub(crate) const IDLE: &str = "image: busybox, command: sleep 3600, stop_signal: SIGKILL";
pub(crate) const NO_DIALOG: &str = "document.querySelector('dialog') === null";

/// Reads the facts of the overview. A node that is ready shows its problem instead, if it has one.
const OVERVIEW: &str = "(() => {
  const all = (css, read) => [...document.querySelectorAll(css)].map(read);
  const state = (row) => row.querySelector('.pill').dataset.state;
  return {
    projects: all('[aria-label=Projects] .row:not(.head)', (row) =>
      [row.querySelector('.name').textContent, state(row), row.querySelector('[data-title=Ready]').textContent]).sort(),
    nodes: all('.node', (row) => [
      row.querySelector('.name').textContent,
      ['down', 'not ready', 'cordoned', 'drained', 'unknown'].includes(state(row)) ? state(row) : 'ready',
      parseInt(row.lastChild.textContent),
    ]),
    readyNodes: all('.tile', (tile) => tile).find((tile) => tile.textContent.includes('nodes ready'))?.firstChild.textContent,
    problems: all('.need', (row) => row).length,
  };
})()";

pub(crate) fn deploy(node: &Client, compose: &str) -> Result<String> {
    node.ok(&["apply", &node.file("compose.yaml", compose)?, "--wait"])
}

/// Returns the output of a command that fails while there are problems.
pub(crate) fn printed(node: &Client, command: &[&str]) -> Result<Value> {
    let output = node.smrctl(&[command, &["-o", "json"]].concat())?;
    serde_json::from_str(&output.stdout).with_context(|| format!("{output:?}"))
}

/// Returns what [`OVERVIEW`] should be.
fn facts_of_smrctl(node: &Client) -> Result<Value> {
    let (status, list) = (printed(node, &["status"])?, printed(node, &["node", "ls", "--stale"])?);
    let elements = |value: &Value| value.as_array().cloned().unwrap_or_default();

    let project = |it: &Value| {
        json!([it["name"], it["state"], format!("{} of {}", it["ready"], it["wanted"])])
    };
    let mut projects: Vec<Value> = elements(&status["items"]).iter().map(project).collect();
    projects.sort_by_key(Value::to_string);

    let by_state = status["nodes"].as_object().context("no nodes")?;
    let row = |it: &Value| {
        let state = by_state.iter().find(|(_, names)| elements(names).contains(&it["name"]));
        let replicas: u64 =
            ["replicas", "staying"].iter().filter_map(|field| it[field].as_u64()).sum();
        json!([it["name"], state.map(|(state, _)| state), replicas])
    };
    let nodes: Vec<Value> = elements(&list["items"]).iter().map(row).collect();
    let ready = match by_state.get("unknown") {
        Some(_) => "?".to_owned(),
        None => elements(&status["nodes"]["ready"]).len().to_string(),
    };

    Ok(json!({
        "projects": projects,
        "readyNodes": format!("{ready} of {}", nodes.len()),
        "nodes": nodes,
        "problems": elements(&status["problems"]).len(),
    }))
}

/// Waits until the overview and `smrctl` agree, and both have these values at these JSON pointers.
fn agree(node: &Client, browser: &Browser, expected: &[(&str, Value)]) -> Result<()> {
    browser.open_page("Overview")?;
    let compare = || {
        let (command, page) = (facts_of_smrctl(node)?, browser.eval(OVERVIEW)?);
        ensure!(command == page, "smrctl: {command}\npage: {page}");
        ensure!(expected.iter().all(|(at, value)| page.pointer(at) == Some(value)), "both: {page}");
        Ok(())
    };
    wait(&format!("{expected:?}"), LIMIT, || compare().map_err(|error| format!("{error:#}")))
}

pub(crate) fn confirm(browser: &Browser, action: &str) -> Result<()> {
    browser.click("dialog button[type=submit]:enabled", action)?;
    browser.wait("no dialog", NO_DIALOG)
}

/// Checks that the first element that matches `css` shows the time since `time`.
fn shows_time(browser: &Browser, css: &str, time: &Value) -> Result<()> {
    ensure!(time.is_string(), "smrctl has no time for `{css}`");
    let shown = format!("document.querySelector({})?.dateTime === {time}", json!(css));
    browser.wait(&format!("{time} in `{css}`"), &shown)
}

#[test]
fn pages_agree_with_smrctl_through_a_drain_a_failed_job_a_lost_node_and_a_lost_quorum() -> Result<()>
{
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let node = &cluster[1];
    let on =
        |name: &str| format!("deploy: {{placement: {{constraints: [node.hostname == {name}]}}}}");
    let compose = format!(
        "name: shop
volumes: {{rows: }}
services:
  db: {{{IDLE}, volumes: ['rows:/rows'], {}}}
  web: {{{IDLE}, {}}}
  archive: {{image: busybox, command: [sh, -c, 'echo no space; exit 7'], x-schedule: '@yearly', {}}}
",
        on("n3"),
        on("n1"),
        on("n1")
    );
    deploy(node, &compose)?;
    let (dashboard, browser) = open(node);
    let shop = |state: &str, ready: &str| ("/projects/0", json!(["shop", state, ready]));
    let third = || printed(node, &["node", "inspect", "n3"]);
    agree(node, &browser, &[shop("healthy", "2 of 2"), ("/readyNodes", json!("3 of 3"))])?;
    assert_eq!(count(&browser, ".node", "1 replicas"), 0);

    // A cordoned node is drained without being opened first.
    browser.open(&dashboard.page("/nodes/n3"))?;
    for action in ["Cordon", "Drain"] {
        browser.click(".title button", action)?;
        confirm(&browser, action)?;
    }
    browser.wait_text(".title", "1 replica stays, as no other node can run it: shop/db")?;
    shows_time(&browser, ".title time", &third()?["availabilitySince"])?;
    inspect(&browser, "drained-node");
    agree(node, &browser, &[shop("healthy", "2 of 2"), ("/nodes/2", json!(["n3", "drained", 1]))])?;
    node.ok(&["node", "uncordon", "n3"])?;

    assert_eq!(node.smrctl(&["job", "run", "shop/archive", "--wait"])?.code, 7);
    agree(node, &browser, &[shop("job failed", "2 of 2")])?;
    browser.wait_text(".need", "shop/archive")?;
    browser.wait_text(".need", "exit code 7")?;
    browser.click(".need a", "Logs")?;
    browser.wait_text(".line", "no space")?;

    // The outage is what matters now, and it is as old as the loss of the node.
    rig.cut(3)?;
    agree(node, &browser, &[shop("node_down", "1 of 2"), ("/nodes/2", json!(["n3", "down", 1]))])?;
    let since = &third()?["health"]["since"];
    browser.open(&dashboard.page("/nodes/n3"))?;
    browser.wait_text("h2", "1 replica")?;
    shows_time(&browser, ".title time", since)?;
    shows_time(&browser, "[aria-label=Replicas] time", since)?;

    rig.cut(2)?;
    let unknown = [("/readyNodes", json!("? of 3")), ("/nodes/1/1", json!("unknown"))];
    agree(node, &browser, &unknown)?;
    inspect(&browser, "no-quorum");

    rig.join(2)?;
    rig.join(3)?;
    agree(node, &browser, &[shop("job failed", "2 of 2"), ("/readyNodes", json!("3 of 3"))])
}

#[test]
fn scaling_keeps_a_schedule_and_a_run_that_cannot_start_is_refused() -> Result<()> {
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    deploy(
        &node,
        "name: shop\nservices:\n  report: {image: busybox, command: 'true', x-schedule: '@yearly'}\n",
    )?;
    let (dashboard, browser) = open(&node);
    browser.open(&dashboard.page("/containers/shop/report"))?;
    let scale = |current: u32| {
        browser.click(".title button", "Scale")?;
        browser.wait_text("dialog", &format!("Current replicas: {current}."))?;
        browser.wait("the field", "document.activeElement.type === 'number'")
    };
    let run_is_refused = |why: &str| {
        browser.click("main button", "Run now")?;
        browser.click("dialog button[type=submit]", "Run")?;
        browser.wait_text("dialog .problem", why)?;
        browser.click("dialog button", "Cancel")?;
        browser.wait("no dialog", NO_DIALOG)
    };

    let before = node.ok(&["get", "containers/shop/report"])?;
    scale(1)?;
    confirm(&browser, "Scale")?;
    assert_eq!(node.ok(&["get", "containers/shop/report"])?, before);

    node.ok(&["stop", "shop/report"])?;
    run_is_refused("its service is stopped")?;

    // Typing replaces the number, and an empty field stays empty.
    scale(1)?;
    browser.press(&["4"])?;
    browser.wait(
        "4",
        "document.querySelector('dialog code').textContent === 'smrctl scale shop/report 4'",
    )?;
    browser.press(&[BACKSPACE, ENTER])?;
    browser.wait(
        "no number",
        "document.querySelector('dialog code').textContent.endsWith('report ')",
    )?;
    assert_eq!(browser.eval("document.activeElement.value")?, "");
    browser.press(&["0"])?;
    browser.wait_text("dialog .notice", "its schedule starts no runs")?;
    confirm(&browser, "Scale")?;
    run_is_refused("its service has no replicas")?;
    assert!(node.smrctl(&["job", "run", "shop/report"])?.stderr.contains("has no replicas"));
    Ok(())
}
