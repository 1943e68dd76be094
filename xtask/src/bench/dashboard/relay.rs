//! Benchmarks the relay between the cluster and its pages: its memory, and the latency from a
//! change to its display.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;
use smr_integration::{Lab, browser::Browser, cpu, pace};

use super::{
    super::stats::{percentile, table, verdict},
    SETTLED, start_simulated,
};

/// Number of additional pages opened.
const PAGES: u32 = 10;

/// How long one workload's changes are observed. It has 8 of 1,000 replicas, and 100 replicas
/// change per second.
const WATCHED: Duration = Duration::from_mins(1);

/// A script that records the latency of each rendered change. A row carries its replica's last
/// transition time, which the simulated cluster sets when it makes the change.
const NOTE_CHANGES: &str = "(() => {
  window.late = [];
  const watcher = new MutationObserver((changes) => {
    const made = changes.map(({ target }) => Date.parse(target.getAttribute('datetime')));
    requestAnimationFrame(() => setTimeout(() => { for (const time of made) window.late.push(Date.now() - time); }));
  });
  watcher.observe(document.querySelector('[role=table]'), { subtree: true, attributeFilter: ['datetime'] });
  return true;
})()";

pub(super) fn measure(lab: &Lab, program: &Path, browser: &Browser) -> Result<()> {
    let played = start_simulated(lab, program, "100")?;
    let memory = || cpu::resident_bytes(played.pid()).map(|bytes| bytes as f64 / 1e6);
    let alone = memory()?;
    browser.open(played.link())?;
    browser.wait_text(".tile", "replicas ready")?;
    browser.open(&played.page("/containers/shop/web"))?;
    browser.wait_text("[role=row]", "web-1")?;
    pace(SETTLED);
    browser.eval(NOTE_CHANGES)?;
    pace(WATCHED);
    let late = browser.eval("window.late")?;
    let late = late.as_array().into_iter().flatten().filter_map(Value::as_f64);
    let late: Vec<Duration> = late.map(|ms| Duration::from_secs_f64(ms.max(0.0) / 1e3)).collect();
    late.first().context("no change was drawn")?;
    let one = memory()?;
    let first = browser.new_tab()?;
    for page in 0..PAGES {
        if page > 0 {
            browser.new_tab()?;
        }
        browser.open(&played.page(""))?;
        browser.wait_text(".tile", "replicas ready")?;
    }
    pace(SETTLED);
    let each = (memory()? - one) / f64::from(PAGES);
    browser.close_others(&first)?;
    let soon = |share| percentile(&late, share).as_secs_f64();
    let rows = [
        ("a change until it is drawn, s: 95 of 100", verdict(soon(0.95), 0.25)),
        ("the same: half", format!("{:.2}", soon(0.5))),
        ("changes seen", late.len().to_string()),
        ("memory with the played cluster and one page, MB", verdict(one, 30.0)),
        ("the same before a page was open, MB", format!("{alone:.1}")),
        ("memory for each more page, MB", verdict(each, 2.0)),
    ];
    table(&["the relay", ""], &rows.map(|(name, figure)| vec![name.to_owned(), figure]));
    Ok(())
}
