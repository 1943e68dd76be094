//! Benchmarks how soon the dashboard's first page is usable in a cluster with many projects.

use std::time::Duration;

use anyhow::{Context as _, Result};
use smr_integration::{
    Dashboard, Lab, Node,
    browser::Browser,
    figures::{Summary, Target, table},
    pace,
};

use super::{binary, hosts::say_load};

const PROJECTS: usize = 100;
const ROUNDS: usize = 7;
/// The time for what follows the start of many containers, or of a browser.
const CALM: Duration = Duration::from_secs(10);

/// Resolves to the seconds since the navigation began, once the projects and the verdict are painted.
const USABLE: &str = "new Promise((done) => {
  const check = () => document.querySelector('[aria-label=Projects] a.name') && document.querySelector('.calm')
    ? requestAnimationFrame(() => done(performance.now() / 1000))
    : requestAnimationFrame(check);
  check();
})";

pub(super) fn dashboard() -> Result<()> {
    let lab = Lab::start()?;
    let node = Node::start_binary(&lab, &binary()?, "")?;
    for number in 1..=PROJECTS {
        let compose = format!(
            "name: project-{number}\nservices:\n  web: {{image: busybox, command: httpd -f, stop_signal: SIGKILL, \
             network_mode: none}}\n"
        );
        node.ok(&["apply", &node.file("compose.yaml", &compose)?])?;
    }
    node.wait_running("project-", PROJECTS, Duration::from_mins(5))?;
    let browser = Browser::start(&node)?;
    pace(CALM);
    say_load();

    let open = |url: &str| {
        browser.open("about:blank")?;
        browser.open(url)?;
        let seconds = browser.eval(USABLE)?.as_f64().context("no time")?;
        browser.wait_text(".tile", &format!("{PROJECTS} of {PROJECTS}"))?;
        anyhow::Ok(seconds)
    };
    let (mut first, mut again) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        // Another port is another origin, of which the browser has nothing cached.
        let dashboard = Dashboard::start(&node, &["--port", &(1450 + round).to_string()])?;
        first.push(open(dashboard.link())?);
        again.push(open(&dashboard.page(""))?);
    }

    let row = |name: &str, seconds: Vec<f64>| {
        let summary = Summary::from_results(seconds);
        vec![
            name.to_owned(),
            format!("{summary:.2}{}", Target::AtMost(1.0).verdict(summary.median)),
        ]
    };
    let rows = [row("from a sign-in link, nothing cached", first), row("opened again", again)];
    table(&["First page", "Seconds until usable"], &rows);
    Ok(())
}
