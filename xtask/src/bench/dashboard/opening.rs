//! Benchmarks the load time of the first page, on this machine and on an emulated phone.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;
use smr_integration::{Lab, browser::Browser};

use super::{
    super::stats::{table, verdict},
    start_simulated,
};

/// A script injected before the page. It records when the whole cluster is rendered and how much
/// data was streamed.
const NOTES: &str = "(() => {
  const Own = WebSocket;
  window.sent = 0;
  window.WebSocket = class extends Own {
    constructor(...all) {
      super(...all);
      this.addEventListener('message', (message) => { window.sent += message.data.length; });
    }
  };
  const watcher = new MutationObserver(() => {
    const text = document.querySelector('.tiles')?.textContent ?? '';
    if (!text.includes('of 1000') || !text.includes('of 200')) return;
    watcher.disconnect();
    requestAnimationFrame(() => setTimeout(() => { window.complete = performance.now(); }));
  });
  watcher.observe(document, { childList: true, subtree: true, characterData: true });
})()";

/// A script that collects the results of [`NOTES`] and the browser: milliseconds to first paint and
/// to the complete page, compressed kilobytes of code, element count, and characters streamed.
const NOTED: &str = "[performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0, window.complete, \
                     [...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')] \
                     .filter((it) => it.entryType === 'navigation' || it.name.includes('/-/assets/')) \
                     .reduce((sum, it) => sum + it.encodedBodySize, 0) / 1000, \
                     document.querySelectorAll('*').length, window.sent]";

/// A one-word page, used as the baseline.
const WORD: &str = "data:text/html,<h1>smr</h1>";
const PAINTED: &str = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0";

/// Number of page loads per device, each with a freshly started dashboard.
const ROUNDS: usize = 9;

/// An emulated device and the limits for the first three measurements.
struct Device {
    name: &'static str,
    /// Network latency in milliseconds.
    away: u32,
    /// CPU slowdown factor.
    slower: u32,
    size: (u32, u32),
    limits: [f64; 3],
}

const DEVICES: [Device; 2] = [
    Device {
        name: "the first page",
        away: 0,
        slower: 1,
        size: (1360, 850),
        limits: [100.0, 500.0, 100.0],
    },
    Device {
        name: "the same on a phone",
        away: 150,
        slower: 4,
        size: (390, 844),
        limits: [1000.0, 2500.0, 100.0],
    },
];

/// The names of a page load's measurements, in order.
const FIGURES: [&str; 10] = [
    "first paint, ms",
    "complete overview, ms",
    "code, compressed KB",
    "elements",
    "characters sent",
    "scripts, ms",
    "styles, ms",
    "layout, ms",
    "all work of the page, ms",
    "first paint of a page with one word, ms",
];

/// Loads the first page repeatedly on each device and prints its timings and cost.
pub(super) fn measure(lab: &Lab, program: &Path, browser: &Browser) -> Result<()> {
    browser.on_every_page(NOTES)?;
    for device in &DEVICES {
        browser.resize(device.size.0, device.size.1)?;
        browser.slow_down(device.away, device.slower)?;
        let rounds: Vec<Vec<f64>> =
            (0..ROUNDS).map(|_| open(lab, program, browser)).collect::<Result<_>>()?;
        let mut rows = Vec::new();
        for (at, name) in FIGURES.into_iter().enumerate() {
            let mut all: Vec<f64> =
                rounds.iter().filter_map(|round| round.get(at).copied()).collect();
            all.sort_by(f64::total_cmp);
            let (Some(best), Some(middle)) = (all.first(), all.get(all.len() / 2)) else {
                continue;
            };
            let figure = match device.limits.get(at) {
                Some(limit) => verdict(*middle, *limit),
                None => format!("{middle:.0}"),
            };
            rows.push(vec![name.to_owned(), figure, format!("{best:.0}")]);
        }
        table(&[device.name, "median", "best"], &rows);
        println!();
    }
    Ok(())
}

/// Loads the page once and returns the [`FIGURES`].
fn open(lab: &Lab, program: &Path, browser: &Browser) -> Result<Vec<f64>> {
    let played = start_simulated(lab, program, "0")?;
    browser.open(WORD)?;
    browser.wait("one word", &format!("({PAINTED}) > 0"))?;
    let word = browser.eval(PAINTED)?.as_f64();
    browser.open("about:blank")?;
    browser.metrics()?;
    browser.open(played.link())?;
    browser.wait("the complete page", "window.complete !== undefined")?;
    let noted = browser.eval(NOTED)?;
    let mut figures: Vec<f64> =
        noted.as_array().into_iter().flatten().filter_map(Value::as_f64).collect();
    let work = browser.metrics()?;
    let of = |name: &str| work.get(name).copied().unwrap_or_default() * 1000.0;
    figures.extend(["ScriptDuration", "RecalcStyleDuration", "LayoutDuration"].map(of));
    figures.push(of("TaskDuration"));
    figures.extend(word);
    Ok(figures)
}
