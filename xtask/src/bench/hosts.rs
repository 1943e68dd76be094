//! Helpers for multi-host benchmarks: cluster setup, container start times and machine load.

use std::{
    collections::BTreeSet,
    fs,
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use smr_integration::{Cluster, Rig, events::Events, wait};

/// Timeout of any single step.
pub(super) const LIMIT: Duration = Duration::from_mins(5);

/// Number of hosts in a rig.
pub(super) const HOSTS: u32 = 3;

/// Forms a cluster on all hosts and waits until every node is a voter.
pub(super) fn form_cluster<'rig>(rig: &'rig Rig, extra: &str) -> Result<Cluster<'rig>> {
    let cluster = Cluster::form_binary(rig, &super::binary()?, extra)?;
    wait("all nodes to vote", LIMIT, || {
        let text = cluster[1].ok(&["cluster", "status", "--output", "json"]);
        let text = text.map_err(|error| format!("{error:#}"))?;
        let status: Value = serde_json::from_str(&text).unwrap_or_default();
        let voters = status["voters"].as_array().map_or(0, Vec::len);
        if voters == rig.hosts().len() { Ok(()) } else { Err(text) }
    })?;
    Ok(cluster)
}

/// Returns all hosts except `host`.
pub(super) fn others(rig: &Rig, host: u32) -> Vec<u32> {
    rig.hosts().iter().map(|it| it.number()).filter(|it| *it != host).collect()
}

/// Returns a definition of sleeping replicas, spread evenly over all nodes.
pub(super) fn definition(name: &str, replicas: usize) -> String {
    format!(
        "kind: containers\nmeta: {{group: bench, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: {replicas}\n  args: [sleep, '3600']\n  stopSignal: SIGKILL\n  spread: {{spread: uniform}}\n"
    )
}

/// Returns the definition of a small object.
pub(super) fn configuration(number: usize) -> String {
    format!(
        "kind: configuration\nmeta: {{group: bench, name: c{number}}}\nspec: {{data: {{key: value {number}}}}}\n"
    )
}

/// Returns the host and name of every container on these hosts with this prefix, running or not.
pub(super) fn containers(rig: &Rig, hosts: &[u32], prefix: &str) -> Result<Vec<(u32, String)>> {
    let mut found = Vec::new();
    for host in hosts {
        let all = rig[*host].docker().containers(&json!({}))?;
        let named = all.into_iter().filter(|it| it.name.starts_with(prefix));
        found.extend(named.map(|it| (*host, it.name)));
    }
    Ok(found)
}

/// Waits until no container on these hosts has this prefix.
pub(super) fn wait_gone(rig: &Rig, hosts: &[u32], prefix: &str) -> Result<()> {
    wait("removed containers to go", LIMIT, || match containers(rig, hosts, prefix) {
        Ok(left) if left.is_empty() => Ok(()),
        Ok(left) => Err(format!("{left:?} left")),
        Err(error) => Err(format!("{error:#}")),
    })
}

/// A stream of timestamped container start events from some hosts, beginning at its creation.
pub(super) struct Starts(Receiver<(Instant, String)>);

impl Starts {
    pub(super) fn watch(rig: &Rig, hosts: &[u32]) -> Result<Self> {
        let (sender, receiver) = mpsc::channel();
        for host in hosts {
            let mut events = Events::subscribe(rig[*host].docker(), &["start"])?;
            let sender = sender.clone();
            // The thread exits with the engine, or on the first event after the receiver is
            // dropped.
            thread::spawn(move || {
                while let Ok(event) = events.next(Instant::now() + 10 * LIMIT, |_| true) {
                    if sender.send((Instant::now(), event.container)).is_err() {
                        return;
                    }
                }
            });
        }
        Ok(Self(receiver))
    }

    /// Waits for `count` distinct containers with this prefix to start and returns the last start
    /// time, or `None` after `limit`.
    pub(super) fn wait(
        &self,
        prefix: &str,
        count: usize,
        limit: Duration,
    ) -> Result<Option<Instant>> {
        let deadline = Instant::now() + limit;
        let mut seen = BTreeSet::new();
        let mut last = Instant::now();
        while seen.len() < count {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.0.recv_timeout(left) {
                Ok((at, name)) if name.starts_with(prefix) => {
                    seen.insert(name);
                    last = at;
                }
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => return Ok(None),
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("engines closed their streams of events")
                }
            }
        }
        Ok(Some(last))
    }

    /// Like [`wait`](Self::wait), but a timeout is an error.
    pub(super) fn all(&self, prefix: &str, count: usize) -> Result<Instant> {
        self.wait(prefix, count, LIMIT)?
            .with_context(|| format!("{count} `{prefix}*` did not start"))
    }
}

/// Prints the machine's load, which is needed to interpret the results.
pub(super) fn say_load() {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("load of the machine: {}", load.trim());
}
