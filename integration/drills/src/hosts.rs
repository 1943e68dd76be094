//! The machines of a drill: their engines and nodes, and what can happen to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use smr_integration::{Node, RELEASES, Rig, wait};

use crate::{
    judge::RECEIVER,
    operator::Operator,
    registry::{ADDRESS, Registry},
    setup::Setup,
    soak::{SMALL_RETENTION, TELEMETRY},
};

/// The number of hosts. The cluster begins with all but the last.
pub(crate) const HOSTS: u32 = 4;
const LIMIT: Duration = Duration::from_mins(1);

/// The kind of engines that the nodes of a drill use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engines {
    /// Engines that start no processes. Traffic is not judged.
    Memory,
    /// Docker.
    Real,
    /// Docker in Swarm mode, without `smr`. The same sequence then runs in memory, and must look the same.
    Swarm,
}

pub(crate) struct Hosts<'a> {
    pub(crate) rig: &'a Rig,
    pub(crate) operator: &'a Operator<'a>,
    /// The binary under test.
    pub(crate) binary: &'a Path,
    pub(crate) setup: Vec<Setup>,
    /// The host that no step disturbs, if any.
    pub(crate) spared: Option<u32>,
    /// The members of the cluster, by host number.
    nodes: BTreeMap<u32, Node<'a>>,
}

impl<'a> Hosts<'a> {
    pub(crate) fn new(
        rig: &'a Rig,
        operator: &'a Operator<'a>,
        registry: &Registry,
        binary: &'a Path,
    ) -> Result<Self> {
        if let Registry::Real(_) = registry {
            rig.hosts().iter().try_for_each(|host| host.allow_plain_registry(ADDRESS))?;
        }
        Ok(Self { rig, operator, binary, setup: Vec::new(), spared: None, nodes: BTreeMap::new() })
    }

    pub(crate) fn members(&self) -> BTreeSet<u32> {
        if self.operator.is_on_swarm() {
            (1..HOSTS).collect()
        } else {
            self.nodes.keys().copied().collect()
        }
    }

    pub(crate) fn node(&mut self, host: u32) -> Result<&mut Node<'a>> {
        self.nodes.get_mut(&host).with_context(|| format!("n{host} is no member"))
    }

    /// Starts the cluster with this binary.
    pub(crate) fn form(&mut self, binary: &Path) -> Result<()> {
        self.add(1, binary)?;
        if binary == self.binary {
            self.restrict_workers()?;
        }
        let count = if self.setup.contains(&Setup::TwoServers) { 2 } else { HOSTS - 1 };
        (2..=count).try_for_each(|host| self.add(host, binary))?;
        self.wait_voters()
    }

    /// Restricts the workers, if the cluster is to have any, and waits until they are converted.
    pub(crate) fn restrict_workers(&self) -> Result<()> {
        if !self.has_workers() {
            return Ok(());
        }
        self.operator.move_to(1);
        self.operator.by_hand("Make sure that all nodes but n1 have the role `worker`");
        self.operator.must("smrctl cluster settings workers=restricted")?;
        wait("the workers to delete the data key", LIMIT, || {
            let holders = self
                .nodes
                .values()
                .filter(|it| it.data_dir().join("pki/data.key").exists())
                .count();
            if holders == 1 { Ok(()) } else { Err(format!("{holders} nodes have it")) }
        })?;
        self.wait_ready()
    }

    /// Waits until the cluster has as many voters as it can.
    pub(crate) fn wait_voters(&self) -> Result<()> {
        wait("the voters", LIMIT, || {
            let status = self.json("smrctl cluster status -o json")?;
            let count = status["voters"].as_array().map_or(0, Vec::len);
            if count == if self.has_workers() || self.nodes.len() < 3 { 1 } else { 3 } {
                Ok(())
            } else {
                Err(status.to_string())
            }
        })?;
        self.wait_ready()
    }

    /// Starts a new node. It joins the others, if there are any.
    pub(crate) fn add(&mut self, number: u32, binary: &Path) -> Result<()> {
        let host = &self.rig[number];
        let mut config = format!(
            "[node]\nname = \"n{number}\"\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n\
             [cluster]\nlisten = [\"0.0.0.0:9212\"]\n",
            host.address()
        );
        if host.is_in_memory() {
            // Heartbeats are a third of the work of a node without containers.
            config += "heartbeat = \"500ms\"\nelection_timeout = \"1500ms\"\n";
        }
        if !self.nodes.is_empty() {
            let role = if self.has_workers() { "worker" } else { "voter" };
            let token =
                self.operator.look(&format!("smrctl token create --quiet --role {role}"))?;
            ensure!(token.code == 0, "cannot create a token: {}", token.stderr);
            let file = host.dir().join("token");
            fs::write(&file, token.stdout)?;
            config += &format!("token_file = \"{}\"\n", file.display());
        }
        if !host.is_in_memory() && binary == self.binary {
            config += &format!(
                "[alerts.receivers.judge]\ntype = \"webhook\"\nurl = \"http://{RECEIVER}/\"\n"
            );
        }
        if self.spared.is_some() {
            config += SMALL_RETENTION;
        }
        if self.spared == Some(number) {
            config += &format!("[telemetry]\nlisten = [\"{TELEMETRY}\"]\n");
        }
        let node = Node::prepare(host, binary, &config)?;
        if RELEASES.iter().any(|release| binary == release.binary_path()) {
            give_own_socket(&node)?;
        }
        self.nodes.entry(number).or_insert(node).restart()?;
        if self.setup.contains(&Setup::Laptop) && (number == 1 || !self.has_workers()) {
            self.operator.connect_laptop(number)?;
        }
        Ok(())
    }

    pub(crate) fn has_workers(&self) -> bool {
        self.setup.contains(&Setup::Workers)
    }

    /// Returns the host of the leader.
    pub(crate) fn leader(&self) -> Result<u32> {
        wait("a leader", LIMIT, || {
            let list = self.json("smrctl node ls -o json")?;
            let mut nodes = list["items"].as_array().or(list.as_array()).into_iter().flatten();
            let name =
                nodes.find(|node| node["leader"] == true).and_then(|node| node["name"].as_str());
            name.and_then(|it| it[1..].parse().ok()).ok_or_else(|| list.to_string())
        })
    }

    /// Stops a node for good, and erases its state.
    pub(crate) fn erase(&mut self, host: u32) -> Result<()> {
        let mut node = self.nodes.remove(&host).context("only a member can be erased")?;
        node.stop()?;
        node.purge()?;
        for dir in ["data", "home"] {
            fs::remove_dir_all(node.dir().join(dir))?;
        }
        Ok(())
    }

    /// Replaces a node's binary with the one under test and restarts it, as a package manager does.
    pub(crate) fn upgrade(&mut self, host: u32) -> Result<()> {
        let (binary, node) = (self.binary, self.node(host)?);
        node.stop()?;
        for name in ["smr", "smrctl", "smrmgr"] {
            let link = node.dir().join("bin").join(name);
            fs::remove_file(&link)?;
            symlink(binary, link)?;
        }
        give_own_socket(node)?;
        node.restart()
    }

    pub(crate) fn stop_engine(&self, host: u32) -> Result<()> {
        self.rig[host].stop_dockerd()
    }

    pub(crate) fn start_engine(&self, host: u32) -> Result<()> {
        self.rig[host].start_dockerd()
    }

    pub(crate) fn cut_power(&mut self, host: u32) -> Result<()> {
        self.rig.cut(host)?;
        self.node(host)?.kill()?;
        self.rig[host].power_off()
    }

    /// Starts the engine and the node of a machine that was off.
    pub(crate) fn boot(&mut self, host: u32) -> Result<()> {
        // They were in memory.
        for entry in fs::read_dir(self.node(host)?.dir().join("secrets"))? {
            let path = entry?.path();
            fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path))?;
        }
        self.start_engine(host)?;
        self.node(host)?.restart()
    }

    /// Waits until every member is listed as ready.
    pub(crate) fn wait_ready(&self) -> Result<()> {
        wait("all nodes to be ready", LIMIT, || {
            let list = self.json("smrctl node ls -o json")?;
            let nodes = list["items"].as_array().or(list.as_array()).into_iter().flatten();
            let ready = nodes.filter(|node| node["health"]["state"] == "ready").count();
            if ready == self.nodes.len() { Ok(()) } else { Err(format!("{ready} are")) }
        })
    }

    fn json(&self, line: &str) -> Result<Value, String> {
        let output = self.operator.look(line).map_err(|error| error.to_string())?;
        serde_json::from_str(&output.stdout).map_err(|_| output.stderr)
    }

    /// Returns the requests that the in-memory engines could not answer.
    pub(crate) fn unknown_requests(&self) -> BTreeSet<String> {
        self.rig.hosts().iter().flat_map(|host| host.take_unknown_requests()).collect()
    }

    pub(crate) fn log_files(&self) -> impl Iterator<Item = (u32, PathBuf)> {
        self.rig.hosts().iter().map(|host| (host.number(), host.dir().join("node/smr.log")))
    }
}

/// All hosts share `/run`, so each node needs another socket for Docker's API.
fn give_own_socket(node: &Node) -> Result<()> {
    let section = format!("[docker_api]\nsocket = \"{}\"\n", node.docker_socket().display());
    node.reconfigure(
        |text| if text.contains(&section) { text.to_owned() } else { section.clone() + text },
    )
}
