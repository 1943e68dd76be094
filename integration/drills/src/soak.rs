//! One cluster takes steps for a long time, and its first node, which is never restarted, must not grow.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{Random, cpu};

use crate::{
    applications::APPLICATIONS,
    hosts::{HOSTS, Hosts},
    sequence::{ProjectPlan, Sequence, Step},
    ways::Way,
};

/// The host whose node is measured.
pub(crate) const SPARED: u32 = 1;
/// Where it serves its metrics.
pub(crate) const TELEMETRY: &str = "127.0.0.1:9464";

/// The lines of `smr.toml` with which the history and the log are full within minutes.
pub(crate) const SMALL_RETENTION: &str = "[store]\nkeep_revisions = 300\nsnapshot_every = 300\n";
/// The size of each node's ring of events, which has no setting.
const EVENT_SLOTS: usize = 2048;

/// Each figure, and by what factor it may grow.
const MEASURED: [(&str, f64); 4] =
    [("heap, MB", 1.05), ("open files", 1.1), ("threads", 1.1), ("async tasks", 1.1)];

/// The figures after one step.
struct Sample {
    at: Duration,
    figures: [f64; 4],
    data_mib: f64,
}

impl Sequence {
    /// Returns the projects of a soak: all applications, deployed in three ways.
    pub fn for_soak(seed: u64) -> Self {
        let plan = |(name, way): (&str, Way)| {
            let applications = APPLICATIONS.iter().filter(|it| way.can_deploy(it)).collect();
            ProjectPlan { name: name.to_owned(), way, applications }
        };
        let ways = [("shop", Way::Definitions), ("blog", Way::Stack), ("wiki", Way::GitOps)];
        Self {
            seed: Some(seed),
            setup: Vec::new(),
            projects: ways.map(plan).into(),
            steps: Vec::new(),
        }
    }
}

/// Takes random steps for `length`, and prints how the node has changed since the first sixth of that.
pub(crate) fn soak(
    sequence: &Sequence,
    length: Duration,
    hosts: &mut Hosts,
    mut take: impl FnMut(&Step, &mut Hosts) -> Result<()>,
) -> Result<()> {
    // Removed nodes share one more ring, which the first removal then fills.
    let members = hosts.members();
    for host in (1..=HOSTS).filter(|host| !members.contains(host)) {
        hosts.add(host, hosts.binary)?;
    }
    hosts.wait_voters()?;
    for member in hosts.members() {
        hosts.node(member)?.repeat_writes(member, EVENT_SLOTS)?;
    }
    let (mut random, started) = (Random::new(sequence.seed.unwrap_or(1)), Instant::now());
    let (pid, mut samples) = (hosts.node(SPARED)?.pid(), Vec::new());
    while started.elapsed() < length {
        let featured = random.pick(APPLICATIONS);
        let step = sequence.step(&mut random, None, featured);
        take(&step, hosts)?;
        let it = sample(hosts, pid, started.elapsed())?;
        println!(
            "{} s, after `{step}`: {:.1?}, {:.0} MiB",
            it.at.as_secs(),
            it.figures,
            it.data_mib
        );
        samples.push(it);
    }
    // The number of replicas and of members varies, so single samples would differ by chance.
    let median = |index: usize, end: Duration| {
        let window = samples.iter().filter(|it| it.at <= end && it.at + length / 12 > end);
        let mut values: Vec<f64> = window.map(|it| it.figures[index]).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied().context("the soak is too short to compare")
    };
    let (minutes, mut is_met) = (length.as_secs() / 60, true);
    let mut verdict = |value: f64, limit: f64| {
        is_met &= value <= limit;
        format!(
            "{value:.2} (at most {limit:.2}{})",
            if value <= limit { "" } else { ", **not met**" }
        )
    };
    println!(
        "\n| {} steps | After {} min | After {minutes} min | Result |",
        samples.len(),
        minutes / 6
    );
    println!("| --- | --- | --- | --- |");
    for (index, (name, limit)) in MEASURED.into_iter().enumerate() {
        let (early, late) = (median(index, length / 6)?, median(index, length)?);
        println!("| {name} | {early:.1} | {late:.1} | {} |", verdict(late / early, limit));
    }
    let largest = samples.iter().map(|it| it.data_mib).fold(0.0, f64::max);
    let snapshots = fs::read_dir(hosts.node(SPARED)?.data_dir().join("store/snapshots"))?;
    let snapshot = snapshots.flatten().filter_map(|it| it.metadata().ok()).map(|it| it.len()).max();
    // The bound that the manual states.
    let bound = 64.0 + 4.0 * mib(snapshot.unwrap_or(0));
    println!("| data directory at its largest, MiB | | | {} |", verdict(largest, bound));
    ensure!(is_met, "n{SPARED} has grown");
    Ok(())
}

fn sample(hosts: &mut Hosts, pid: u32, at: Duration) -> Result<Sample> {
    let count = |dir: &str| anyhow::Ok(fs::read_dir(format!("/proc/{pid}/{dir}"))?.count() as f64);
    hosts.operator.move_to(SPARED);
    let metrics =
        hosts.operator.look(&format!("curl -sS --noproxy '*' http://{TELEMETRY}/metrics"))?;
    let tasks = metrics.stdout.lines().find_map(|it| it.strip_prefix("smr_async_tasks "));
    let tasks =
        tasks.with_context(|| format!("no number of tasks: {}", metrics.stderr))?.parse()?;
    Ok(Sample {
        at,
        figures: [cpu::heap_bytes(pid)? as f64 / 1e6, count("fd")?, count("task")?, tasks],
        data_mib: mib(size(&hosts.node(SPARED)?.data_dir())),
    })
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Returns the size of all files below a path. They may vanish meanwhile.
fn size(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        found => found.map_or(0, |it| it.len()),
    };
    entries.map(of).sum()
}
