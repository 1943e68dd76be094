//! Benchmarks a repository of 2,000 definitions: the first sync, polls without changes compared
//! with `git ls-remote`, and one changed file.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use smr_integration::{GitRepository, GitServer, Lab, Node, cpu, wait};

use super::{
    node,
    stats::{median, ms, table, verdict},
};

/// Number of definitions, one per file. Every fifth is a `containers` object.
const DEFINITIONS: usize = 2_000;
/// Number of polls without changes to measure.
const POLLS: f64 = 10.0;
/// Number of commits that change one file.
const CHANGES: usize = 10;
const LIMIT: Duration = Duration::from_mins(1);
const METRICS: &str = "127.0.0.1:9443";

/// The count and total duration of an operation.
#[derive(Debug, Clone, Copy, Default)]
struct Total {
    count: f64,
    seconds: f64,
}

impl Total {
    /// Returns the mean duration in milliseconds since an earlier reading.
    fn since(self, before: Self) -> f64 {
        (self.seconds - before.seconds) * 1e3 / (self.count - before.count).max(1.0)
    }
}

pub(super) fn gitops(lab: &Lab) -> Result<()> {
    let launch = |program: &str| lab.command(program);
    let server = GitServer::require(lab.dir(), &launch).context("no Git server")?;
    let repository = server.repository("bench")?;
    let files: Vec<(String, String)> =
        (0..DEFINITIONS).map(|number| (file(number), definition(number, "first"))).collect();
    let files: Vec<(&str, &str)> =
        files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    repository.commit("first", &files)?;
    let address = server.daemon(&repository);

    let node = node(lab, &format!("[telemetry]\nlisten = [\"{METRICS}\"]\n"))?;
    let object = |interval: &str| {
        format!(
            "kind: gitops\nmeta: {{group: bench, name: all}}\nspec: {{repoURL: '{address}', revision: main, \
             automaticSync: true, poolingInterval: {interval}}}\n"
        )
    };
    let start = Instant::now();
    node.ok(&["apply", &node.file("gitops.yaml", &object("1s"))?])?;
    wait("the first sync", LIMIT, || synced(&node, "first"))?;
    let first = start.elapsed();

    // Listing the refs is the minimum cost of any poll.
    let listed = median(&times(lab, &["ls-remote", &address, "main"])?);
    let before = Totals::read(lab)?;
    let after = wait("polls", LIMIT, || {
        let now = Totals::read(lab).map_err(|error| format!("{error:#}"))?;
        let polls = now.fetch.count - before.fetch.count;
        if polls >= POLLS { Ok(now) } else { Err(format!("{polls} polls")) }
    })?;
    let poll = after.reconcile.since(before.reconcile);

    // From now on, fetch only on an explicit refresh. The first change is a warm-up.
    node.ok(&["apply", &node.file("gitops.yaml", &object("1h"))?])?;
    let changes = (0..=CHANGES).map(|number| change(lab, &node, &repository, number));
    let changes = changes.skip(1).collect::<Result<Vec<_>>>()?;
    let memory = cpu::most_resident_bytes(node.pid())? as f64 / 1e6;
    println!("\n{DEFINITIONS} definitions, one file each, over `git daemon`\n");
    table(
        &["", "figure"],
        &[
            vec!["applied to all stored, s".to_owned(), verdict(first.as_secs_f64(), 5.0)],
            vec!["`git ls-remote`".to_owned(), ms(listed)],
            vec!["a poll without changes".to_owned(), format!("{poll:.1} ms")],
            vec![
                "the poll beyond `git ls-remote`, ms".to_owned(),
                verdict(poll - listed.as_secs_f64() * 1e3, 50.0),
            ],
            vec![
                "one changed file, from the fetch to stored, ms".to_owned(),
                verdict(median(&changes).as_secs_f64() * 1e3, 300.0),
            ],
            vec!["most resident memory, MB".to_owned(), verdict(memory, 150.0)],
        ],
    );
    Ok(())
}

fn file(number: usize) -> String {
    format!("{number}.yaml")
}

fn definition(number: usize, text: &str) -> String {
    let meta = format!("meta: {{group: g{}, name: n{number}}}", number % 20);
    match number % 5 {
        // Use zero replicas, because the measurement ends once the objects are stored.
        0 => format!(
            "kind: containers\n{meta}\nspec:\n  image: busybox\n  tag: latest\n  replicas: 0\n  \
             envs: ['SAY={text}']\n  args: [sleep, '3600']\n"
        ),
        _ => format!(
            "kind: configuration\n{meta}\nspec:\n  data:\n    number: '{number}'\n    say: {text}\n"
        ),
    }
}

/// Succeeds if the commit with this subject was the last one synced.
fn synced(node: &Node, subject: &str) -> Result<(), String> {
    let text = node
        .ok(&["gitops", "history", "gitops/bench/all", "--output", "json"])
        .map_err(|error| format!("{error:#}"))?;
    let syncs: serde_json::Value =
        serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let last = &syncs[0]["commit"]["subject"];
    if last == subject {
        return Ok(());
    }
    Err(node.ok(&["gitops", "--output", "wide"]).unwrap_or_default())
}

/// Pushes one changed file and returns the sync time, excluding the fetch.
fn change(lab: &Lab, node: &Node, repository: &GitRepository, number: usize) -> Result<Duration> {
    let text = format!("change{number}");
    let before = Totals::read(lab)?;
    repository.commit(&text, &[(&file(number), &definition(number, &text))])?;
    node.ok(&["gitops", "refresh", "gitops/bench/all"])?;
    wait("the change", LIMIT, || synced(node, &text))?;
    let after = wait("the end of the round", LIMIT, || {
        let now = Totals::read(lab).map_err(|error| format!("{error:#}"))?;
        if now.reconcile.count > before.reconcile.count {
            Ok(now)
        } else {
            Err("goes on".to_owned())
        }
    })?;
    let rounds = after.reconcile.seconds - before.reconcile.seconds;
    let fetches = after.fetch.seconds - before.fetch.seconds;
    Ok(Duration::from_secs_f64((rounds - fetches).max(0.0)))
}

/// The node's GitOps metrics.
struct Totals {
    fetch: Total,
    reconcile: Total,
}

impl Totals {
    fn read(lab: &Lab) -> Result<Self> {
        let text = lab.curl(&[&format!("http://{METRICS}/metrics")])?;
        let number = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|number| number.trim().parse().ok()).unwrap_or_default()
        };
        let total = |name: &str| Total {
            count: number(&format!("smr_gitops_{name}_seconds_count")),
            seconds: number(&format!("smr_gitops_{name}_seconds_sum")),
        };
        Ok(Self { fetch: total("fetch"), reconcile: total("reconcile") })
    }
}

/// Times ten runs of `git`.
fn times(lab: &Lab, arguments: &[&str]) -> Result<Vec<Duration>> {
    (0..10)
        .map(|_| {
            let start = Instant::now();
            let output = lab.command("git").args(arguments).output()?;
            anyhow::ensure!(
                output.status.success(),
                "git: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(start.elapsed())
        })
        .collect()
}
