//! The actions on a project's page, in a real browser.

use std::time::Duration;

use anyhow::Result;
use smr_integration::{
    Client, Dashboard, Lab, Node,
    browser::{self, Browser, TAB},
    wait,
};

use crate::{
    backups::{self, sh},
    dashboard_alerts::{count, inspect, open},
    dashboard_facts::{IDLE, NO_DIALOG, confirm, deploy},
};

const LIMIT: Duration = Duration::from_mins(2);

fn open_shop(node: &Node<'_>) -> Result<(Dashboard, Browser)> {
    let (dashboard, browser) = open(node);
    browser.click("[aria-label=Projects] a.name", "shop")?;
    Ok((dashboard, browser))
}

fn type_text(browser: &Browser, text: &str) -> Result<()> {
    let keys: Vec<String> = text.chars().map(String::from).collect();
    browser.press(&keys.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Confirms the open plan, and expects that the cluster refuses it.
fn is_refused(browser: &Browser, action: &str) -> Result<()> {
    browser.click("dialog button[type=submit]:enabled", action)?;
    browser.wait_text("dialog .problem", "has changed since this plan was made")?;
    browser.click("dialog button", "Cancel")?;
    browser.wait("no dialog", NO_DIALOG)
}

/// Returns the types of the events with their subjects, the oldest first.
fn events(node: &Client) -> Result<Vec<String>> {
    let lines = node.ok(&["events", "--no-follow", "-o", "json"])?;
    let describe = |line| {
        let event: serde_json::Value = serde_json::from_str(line)?;
        Ok(format!("{} {}", event["type"], event["object"]["name"]).replace('"', ""))
    };
    lines.lines().map(describe).collect()
}

#[test]
fn a_project_is_stopped_in_order_and_started_unless_it_has_changed_since_the_plan() -> Result<()> {
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    // `web` ignores the signal, and so takes its whole grace period.
    deploy(
        &node,
        &format!(
            "name: shop
services:
  db: {{{IDLE}}}
  web: {{image: busybox, command: httpd -f, stop_grace_period: 3s, depends_on: [db], x-routes: [shop.test]}}
"
        ),
    )?;
    let (_dashboard, browser) = open_shop(&node)?;

    browser.click(".title button", "Stop")?;
    browser.wait_text("dialog .plan", "web stopsdb stops")?;
    browser.wait_text("dialog .notice", "web no longer serves shop.test")?;
    inspect(&browser, "project-stop");
    node.ok(&["restart", "shop/db", "--wait"])?;
    is_refused(&browser, "Stop")?;
    node.wait_running("shop-", 2, LIMIT)?;

    browser.click(".title button", "Stop")?;
    confirm(&browser, "Stop")?;
    browser.wait(
        "a stopped project",
        "document.querySelector('.title .pill').dataset.state === 'stopped'",
    )?;
    let all = events(&node)?;
    let place = |event: &str| all.iter().position(|it| it == event).expect(event);
    assert!(place("stopped shop-web-1") < place("stop_requested db"), "{all:?}");

    browser.click(".title button", "Start")?;
    browser.wait_text("dialog .plan", "db startsweb starts")?;
    inspect(&browser, "project-start");
    confirm(&browser, "Start")?;
    browser.wait_text(".title", "2 of 2 ready")?;
    node.wait_running("shop-", 2, LIMIT).map(drop)
}

#[test]
fn variables_are_stored_any_release_returns_and_a_crash_shows_its_last_lines() -> Result<()> {
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shop = |more: &str| {
        format!(
            "name: shop\nservices:\n  web: {{{IDLE}, environment: {{MAIL: '${{MAIL:-none}}'{more}}}}}\n"
        )
    };
    let mail = || sh(&node, "shop/shop-web-1", "echo $MAIL");
    deploy(&node, &shop(""))?;
    let (_dashboard, browser) = open_shop(&node)?;

    browser.click(".variables button", "Add")?;
    browser.wait("the name", "document.activeElement.name === 'name'")?;
    type_text(&browser, &format!("MAIL{TAB}smtp.test"))?;
    inspect(&browser, "project-variable");
    browser.click("dialog button[type=submit]", "Review")?;
    browser.wait_text("dialog .plan", "MAIL is stored")?;
    confirm(&browser, "Store")?;
    browser.wait_text(".variables .row", "MAIL")?;
    browser.wait_text(".variables .notice", "still run with earlier values")?;
    assert_eq!(count(&browser, "main", "smtp.test"), 0);
    deploy(&node, &shop(""))?;
    assert_eq!(mail()?, "smtp.test\n");

    // A colleague's change of any variable voids the plan.
    browser.click(".variables button", "Remove")?;
    browser.wait_text("dialog .notice", "the stored value of MAIL is lost")?;
    inspect(&browser, "project-variable-removal");
    node.ok(&["var", "set", "shop", "TOKEN", "--generate"])?;
    is_refused(&browser, "Remove")?;
    assert_eq!(node.ok(&["var", "ls", "shop", "-o", "name"])?, "MAIL\nTOKEN\n");

    deploy(&node, &shop(", CACHE: 'on'"))?;
    browser.wait_text(".releases .row", "Release 3")?;
    browser.click("[aria-label='Return shop to release 1']", "Return")?;
    browser.wait_text("dialog", "Returns these services to release 1")?;
    browser.wait_text("dialog .notice", "CACHE")?;
    inspect(&browser, "project-return");
    confirm(&browser, "Roll back")?;
    wait("the first value", LIMIT, || match mail() {
        Ok(value) if value == "none\n" => Ok(()),
        other => Err(format!("{other:?}")),
    })?;

    let crash = "name: blog\nservices:\n  web: {image: busybox, restart: always, command: [sh, -c, \
                 'seq 20; echo fatal: no database >&2; exit 3']}\n";
    node.ok(&["apply", &node.file("compose.yaml", crash)?])?;
    browser.open_page("Overview")?;
    browser.wait_text(".need .output", "fatal: no database")?;
    inspect(&browser, "crash");
    Ok(())
}

#[test]
fn a_project_is_backed_up_and_restored() -> Result<()> {
    if !Lab::is_supported(browser::PROGRAMS) {
        return Ok(());
    }
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = backups::start(&lab)?;
    let backup = "x-backup: {to: ops/offsite, schedule: '@yearly', maxPause: 2m}";
    deploy(
        &node,
        &format!(
            "name: shop
volumes: {{rows: , uploads: , cache: }}
services:
  db: {{{IDLE}, volumes: ['rows:/data'], {backup}}}
  web: {{{IDLE}, volumes: ['uploads:/data'], {backup}}}
  cache: {{{IDLE}, volumes: ['cache:/data']}}
"
        ),
    )?;
    let in_both = |script: &str| {
        anyhow::Ok(sh(&node, "shop/shop-db-1", script)? + &sh(&node, "shop/shop-web-1", script)?)
    };
    let (_dashboard, browser) = open_shop(&node)?;
    let completes = |operation: &str| {
        wait(operation, LIMIT, || {
            let rows =
                count(&browser, "[aria-label=Backups] .row:has(.pill.good) .name", operation);
            if rows == 2 { Ok(()) } else { Err(format!("{:?}", node.ok(&["operation", "ls"]))) }
        })
    };

    in_both("echo saved >/data/last")?;
    browser.click(".backups button", "Back up")?;
    browser.wait_text("dialog .plan", "shop-db-1 is savedshop-web-1 is saved")?;
    browser.wait_text("dialog .notice", "shop-cache-1 is not in the backup")?;
    inspect(&browser, "project-backup");
    confirm(&browser, "Back up")?;
    completes("backup")?;

    in_both("echo later >/data/last")?;
    browser.click(".backups button", "Restore")?;
    browser.wait_text("dialog .row", "db, web")?;
    inspect(&browser, "project-backups");
    browser.click("dialog button", "Choose")?;
    browser.wait_text("dialog .notice", "shop-db-1 loses what it has written since")?;
    assert_eq!(count(&browser, "dialog button[type=submit]:enabled", ""), 0);
    browser.eval("document.querySelector('dialog input').focus()")?;
    type_text(&browser, "shop")?;
    inspect(&browser, "project-restore");
    confirm(&browser, "Restore")?;
    completes("restore")?;
    browser.wait_text(".title", "3 of 3 ready")?;
    inspect(&browser, "project-restored");
    assert_eq!(in_both("cat /data/last")?, "saved\nsaved\n");
    Ok(())
}
