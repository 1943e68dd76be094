//! A cluster with one real node on each host of a [`Rig`].

use std::{fs, ops::Index, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{Node, Rig, rig::Host, smr_binary, wait};

/// The timeout for the cluster to converge after a change.
const AGREEMENT: Duration = Duration::from_secs(60);

/// A cluster of real nodes, named `n1`, `n2`, ... after their hosts.
pub struct Cluster<'rig> {
    nodes: Vec<Node<'rig>>,
}

impl<'rig> Index<u32> for Cluster<'rig> {
    type Output = Node<'rig>;

    /// Returns the node on the host with this number.
    fn index(&self, number: u32) -> &Node<'rig> {
        &self.nodes[number as usize - 1]
    }
}

impl<'rig> Cluster<'rig> {
    /// Starts a node on every host. The first bootstraps the cluster; the others join one at a time
    /// with a shared token. `extra` is appended to every node's `smr.toml`.
    pub fn form(rig: &'rig Rig, extra: &str) -> Result<Self> {
        Self::form_binary(rig, &smr_binary()?, extra)
    }

    /// Like [`form`](Self::form), with a specific binary.
    pub fn form_binary(rig: &'rig Rig, binary: &Path, extra: &str) -> Result<Self> {
        Self::prepare_binary(rig, binary, extra)?.start()
    }

    /// Starts the nodes of a prepared cluster, and waits until all have joined.
    pub fn start(mut self) -> Result<Self> {
        self.bootstrap()?;
        for number in 2..=self.nodes.len() as u32 {
            self.node(number).restart()?;
        }
        self.wait_ready()?;
        Ok(self)
    }

    /// Like [`form`](Self::form), but the nodes join concurrently.
    pub fn form_at_once(rig: &'rig Rig, extra: &str) -> Result<Self> {
        let mut cluster = Self::prepare(rig, extra)?;
        cluster.bootstrap()?;
        for node in cluster.nodes.iter_mut().skip(1) {
            node.spawn()?;
        }
        for node in cluster.nodes.iter_mut().skip(1) {
            node.wait_ready()?;
        }
        cluster.wait_ready()?;
        Ok(cluster)
    }

    /// Writes every node's configuration without starting anything.
    pub fn prepare(rig: &'rig Rig, extra: &str) -> Result<Self> {
        Self::prepare_binary(rig, &smr_binary()?, extra)
    }

    /// Like [`prepare`](Self::prepare), with a specific binary.
    pub fn prepare_binary(rig: &'rig Rig, binary: &Path, extra: &str) -> Result<Self> {
        let node = |host: &'rig Host| {
            let join = match host.number() {
                1 => String::new(),
                _ => format!(
                    "join = [\"https://{}:1443\"]\ntoken_file = \"{}\"\n",
                    rig[1].address(),
                    host.dir().join("token").display()
                ),
            };
            let config = format!(
                "[node]\nname = \"n{0}\"\nips = [\"{1}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n\
                 [cluster]\nlisten = [\"0.0.0.0:9212\"]\n{join}\n{extra}",
                host.number(),
                host.address()
            );
            Node::prepare(host, binary, &config)
        };
        Ok(Self { nodes: rig.hosts().iter().map(node).collect::<Result<_>>()? })
    }

    /// Leaves the last host of a prepared cluster without a node.
    #[must_use]
    pub fn without_last(mut self) -> Self {
        self.nodes.pop();
        self
    }

    /// Starts the first node and writes a join token to the other hosts.
    pub fn bootstrap(&mut self) -> Result<()> {
        self.node(1).restart()?;
        let uses = self.nodes.len().to_string();
        let token = self.nodes[0].ok(&["token", "create", "--uses", &uses, "--quiet"])?;
        for node in &self.nodes[1..] {
            fs::write(node.dir().parent().context("a node has a host")?.join("token"), &token)?;
        }
        Ok(())
    }

    /// Returns the node on the host with this number, mutably.
    pub fn node(&mut self, number: u32) -> &mut Node<'rig> {
        &mut self.nodes[number as usize - 1]
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &[Node<'rig>] {
        &self.nodes
    }

    /// Waits until every node sees every node ready.
    pub fn wait_ready(&self) -> Result<()> {
        let all: Vec<u32> = (1..=self.nodes.len() as u32).collect();
        self.wait_ready_of(&all, &all)
    }

    /// Waits until each node in `seen_by` reports exactly the nodes in `ready` as ready.
    pub fn wait_ready_of(&self, seen_by: &[u32], ready: &[u32]) -> Result<()> {
        for number in seen_by {
            let node = &self[*number];
            wait(&format!("node {number} to see {ready:?} ready"), AGREEMENT, || {
                let nodes = self.node_list(*number).map_err(|error| format!("{error:#}"))?;
                let mut found: Vec<u32> = nodes
                    .iter()
                    .filter(|node| node["health"]["state"] == "ready")
                    .filter_map(|node| node["name"].as_str()?.strip_prefix('n')?.parse().ok())
                    .collect();
                found.sort_unstable();
                if found == ready { Ok(()) } else { Err(format!("{nodes:?}")) }
            })
            .with_context(|| format!("log of node {number}:\n{}", node.log()))?;
        }
        Ok(())
    }

    /// Waits until the cluster has `count` voters.
    pub fn wait_voters(&self, count: usize) -> Result<()> {
        wait(&format!("{count} voters"), AGREEMENT, || {
            let status = self.status(1).map_err(|error| format!("{error:#}"))?;
            let voters = status["voters"].as_array().map_or(0, Vec::len);
            if voters == count { Ok(()) } else { Err(status.to_string()) }
        })
    }

    /// Returns the cluster status as reported by node `by`.
    pub fn status(&self, by: u32) -> Result<Value> {
        Ok(serde_json::from_str(&self[by].ok(&["cluster", "status", "--output", "json"])?)?)
    }

    /// Returns the node list as reported by node `by`.
    pub fn node_list(&self, by: u32) -> Result<Vec<Value>> {
        let text = self[by].ok(&["node", "ls", "--output", "json"])?;
        let list: Value = serde_json::from_str(&text)?;
        Ok(list["items"].as_array().or_else(|| list.as_array()).cloned().unwrap_or_default())
    }

    /// Returns the host number of the leader as reported by node `by`.
    pub fn leader(&self, by: u32) -> Result<u32> {
        wait("a leader", AGREEMENT, || {
            let text = self[by].ok(&["cluster", "leader"]).map_err(|error| format!("{error:#}"))?;
            let name = text.split_whitespace().find_map(|word| word.strip_prefix('n'));
            name.and_then(|number| number.parse().ok()).ok_or(text)
        })
    }

    /// Returns the events of containers that were stopped before their drain was complete, one per
    /// line, from the first node that answers.
    pub fn incomplete_drains(&self) -> Result<String> {
        let list = |node: &Node<'_>| node.ok(&["events", "--past", "--output", "wide"]).ok();
        let events = self.nodes.iter().find_map(list).context("no node lists its events")?;
        Ok(events
            .lines()
            .filter(|it| it.contains("drain_incomplete"))
            .collect::<Vec<_>>()
            .join("\n"))
    }

    /// Returns the sorted names and host numbers of the running containers with this prefix.
    pub fn running(&self, prefix: &str) -> Result<Vec<(String, u32)>> {
        let mut found = Vec::new();
        for (number, node) in (1..).zip(&self.nodes) {
            // A powered-off host has no running containers.
            let Ok(containers) = node.containers(prefix) else { continue };
            let running = containers.into_iter().filter(|it| it.state == "running");
            found.extend(running.map(|it| (it.name, number)));
        }
        found.sort();
        Ok(found)
    }

    /// Waits until the running containers with this prefix satisfy `look`, and returns them.
    pub fn wait_running(
        &self,
        what: &str,
        prefix: &str,
        limit: Duration,
        look: impl Fn(&[(String, u32)]) -> bool,
    ) -> Result<Vec<(String, u32)>> {
        wait(what, limit, || {
            let found = self.running(prefix).map_err(|error| format!("{error:#}"))?;
            if look(&found) { Ok(found) } else { Err(format!("{found:?}")) }
        })
        .with_context(|| {
            let log =
                |node: &Node| node.log().lines().rev().take(40).collect::<Vec<_>>().join("\n");
            self.nodes.iter().map(log).collect::<Vec<_>>().join("\n---\n")
        })
    }
}
