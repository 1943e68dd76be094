//! Benchmarks the dashboard in a browser against a simulated cluster of 200 nodes and 1,000
//! replicas.

mod opening;
mod relay;

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use smr_integration::{Dashboard, Lab, Node, browser::Browser, pace};

use super::stats::{table, verdict};
use crate::{
    apt,
    paths::target,
    run::{cargo, run, timed},
};

/// Tools for running a browser in a lab.
const BROWSER: &[apt::Tool] = &[
    ("ip", "iproute2"),
    ("curl", "curl"),
    ("umount", "mount"),
    ("chromium", "chromium"),
    ("chromedriver", "chromium-driver"),
];

/// The pages that are measured while changes are rendered.
const PAGES: &[&str] = &["", "/workloads", "/nodes", "/containers/shop/web"];

/// How long a page is measured, and how long it settles after opening.
const WATCHED: Duration = Duration::from_secs(20);
const SETTLED: Duration = Duration::from_secs(2);

/// A script that types into a page's search field and returns the milliseconds until the result is
/// rendered.
const FILTER: &str = "new Promise((done) => { const find = document.querySelector('[data-find]'); find.value = 'web'; \
                      const start = performance.now(); find.dispatchEvent(new Event('input', { bubbles: true })); \
                      requestAnimationFrame(() => setTimeout(() => done(performance.now() - start))); })";

/// Starts a dashboard on the simulated cluster.
fn start_simulated(lab: &Lab, program: &Path, changes: &str) -> Result<Dashboard> {
    Dashboard::run(lab.command(program).args(["200", "1000", changes]))
}

pub(super) fn dashboard() -> Result<()> {
    apt::ensure(&[apt::ENGINE, BROWSER])?;
    timed("building the played cluster (profile staging)", || {
        let package = ["--profile", "staging", "--package", "smr-dashboard", "--example", "played"];
        run(cargo().args(["build", "--quiet"]).args(package))
    })?;
    let program = target()?.join("staging/examples/played");
    let lab = Lab::start().context("cannot start a lab")?;
    // Only the node's directory is needed; the node never runs.
    let place = Node::prepare(&lab, &program, "")?;
    let browser = Browser::start(&place)?;
    println!("\n200 nodes, 1,000 replicas\n");
    let (mut rows, mut filtering) = (Vec::new(), Vec::new());
    for changes in ["0", "100"] {
        let played = start_simulated(&lab, &program, changes)?;
        browser.open(played.link())?;
        browser.wait_text(".tile", "replicas ready")?;
        let ms = watch(&browser, played.link(), changes, &mut rows)?;
        filtering.push(vec![changes.to_owned(), verdict(ms, 50.0)]);
    }
    table(&["page", "changes a second", "share of a processor", "memory of scripts"], &rows);
    table(&["changes a second", "from a key to the filtered list, ms"], &filtering);
    relay::measure(&lab, &program, &browser)?;
    println!();
    // Run this last, because its instrumentation slows down every later page.
    opening::measure(&lab, &program, &browser)
}

/// Measures pages while `changes` replicas change per second. Returns the milliseconds that filtering takes.
fn watch(browser: &Browser, link: &str, changes: &str, rows: &mut Vec<Vec<String>>) -> Result<f64> {
    let mut filtering = None;
    let origin = link.split('#').next().unwrap_or_default();
    for page in PAGES {
        browser.open(&format!("{origin}{page}"))?;
        browser.wait("the page", "document.querySelector('.page h1') !== null")?;
        pace(SETTLED);
        let before = browser.metric("TaskDuration")?;
        pace(WATCHED);
        let share = (browser.metric("TaskDuration")? - before) / WATCHED.as_secs_f64();
        let memory = browser.metric("JSHeapUsedSize")? / 1e6;
        let shown = if page.is_empty() { "/" } else { page };
        rows.push(vec![
            shown.to_owned(),
            changes.to_owned(),
            verdict(share, if changes == "0" { 0.01 } else { 0.15 }),
            format!("{memory:.0} MB"),
        ]);
        if *page == "/workloads" {
            filtering = browser.eval(FILTER)?.as_f64();
        }
    }
    filtering.context("no time")
}
