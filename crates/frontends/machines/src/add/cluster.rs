//! Blocking wrappers for the cluster API requests that are needed to add a machine.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use smr_cli_runtime::{
    error::Error, failover::remember_nodes, outcome::block_on, settings::Settings,
};
use smr_client::{Client, LeaderAddress, Options};
use smr_ctl::upgrade::{Program, find_programs};
use smr_model::{Health, NodeRole};
use smr_pki::Context;
use smr_wire::{
    NodePatch, NodeView, ReachRequest, ReachResponse, TokenCreate, TokenCreated, TokenState,
};

use crate::ssh::Connection;

const TOKEN_LIFETIME: Duration = Duration::from_mins(15);
const READY_TIMEOUT: Duration = Duration::from_mins(3);
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The cluster that machines are added to.
pub(super) struct Cluster {
    pub(super) context: Context,
    /// Whether reconfiguring a member has failed. The lock is held during each reconfiguration, so
    /// that only one member restarts at a time.
    pub(super) has_restart_failed: Mutex<bool>,
    pub(super) id: String,
    download_dir: PathBuf,
}

fn is_ready(node: &NodeView) -> bool {
    node.status.engine_ready && node.health.as_ref().is_some_and(|it| it.state == Health::Ready)
}

/// Returns whether a node is in contact with the leader, even if its engine is down.
pub(super) fn is_connected(node: &NodeView) -> bool {
    node.health.as_ref().is_some_and(|it| it.state == Health::Ready || it.is_down_by_engine())
}

/// Returns the IP addresses that the members use for node-to-node traffic.
pub(super) fn member_addresses(nodes: &[NodeView]) -> Vec<IpAddr> {
    let peers = nodes.iter().filter_map(|node| node.member.as_ref()?.peer.parse().ok());
    peers.map(|peer: SocketAddr| peer.ip()).collect()
}

/// Checks that the context's node is reachable and accepts its credentials.
pub(super) fn connect(context: &Context) -> Result<(), Error> {
    let client = Client::new(context, Options::default())?;
    block_on(async { Ok(client.connect().await?) })
}

fn token_description(name: &str) -> String {
    format!("machine add {name}")
}

impl Cluster {
    /// Returns the cluster of the current context; `None` if there is none, or `--context` names a new one.
    pub(super) fn current(settings: &Settings) -> Result<Option<Self>, Error> {
        let exists = match &settings.context {
            Some(name) => settings.contexts.contains(name),
            None => settings.contexts.current_name()?.is_some(),
        };
        if !exists {
            return Ok(None);
        }
        let context = settings.context()?.with_api(&settings.responding_url()?)?;
        Self::new(settings, context).map(Some)
    }

    /// Says what these nodes run already, and how that moves in.
    pub(super) fn introduce(&self, settings: &Settings, names: &[&str]) -> Result<(), Error> {
        let client = Client::new(&self.context, Options::default())?;
        block_on(async {
            smr_ctl::take_over::introduce_nodes(settings, &client, names).await;
            Ok(())
        })
    }

    pub(super) fn new(settings: &Settings, context: Context) -> Result<Self, Error> {
        let client = Client::new(&context, Options::default())?;
        let id = block_on(async { Ok(client.cluster().await?.id) })?;
        let download_dir = settings.home.join(".smrctl");
        Ok(Self { context, has_restart_failed: Mutex::new(false), id, download_dir })
    }

    /// Creates a client for a single request. Clients cannot be reused, because their connections
    /// are bound to the runtime of one `block_on` call.
    fn client(&self) -> Result<Client, Error> {
        Ok(Client::new(&self.context, Options::default())?)
    }

    pub(super) fn nodes(&self) -> Result<Vec<NodeView>, Error> {
        // Retry transient errors: this command may be restarting the node on another host.
        let deadline = Instant::now() + RESTART_TIMEOUT;
        loop {
            match block_on(async { Ok(self.client()?.nodes().await?.items) }) {
                Err(Error::Client(err)) if err.is_transient() && Instant::now() < deadline => {
                    thread::sleep(POLL_INTERVAL);
                }
                result => return result,
            }
        }
    }

    pub(super) fn node(&self, name: &str) -> Result<Option<NodeView>, Error> {
        Ok(self.nodes()?.into_iter().find(|node| node.status.name == name))
    }

    /// Fails unless the context's role may create join tokens. This is checked early, so that no
    /// host is changed if it cannot join afterwards.
    pub(super) fn check_role(&self) -> Result<(), Error> {
        let role = self.context.credentials()?.identity().role;
        if matches!(role, smr_pki::Role::Viewer | smr_pki::Role::Operator) {
            let message = format!("the context `{}` has the role {role}", self.context.name());
            return Err(Error::machine(message, "adding a machine requires the role admin"));
        }
        Ok(())
    }

    /// Returns the name of a ready node with the architecture that `uname -m` calls `arch`.
    pub(super) fn node_with_arch(&self, arch: &str) -> Result<Option<String>, Error> {
        let names = [arch, if arch == "aarch64" { "arm64" } else { "amd64" }];
        let mut nodes = self.nodes()?.into_iter().filter(is_ready);
        Ok(nodes.find(|node| names.contains(&node.status.arch.as_str())).map(|it| it.status.name))
    }

    /// Downloads a node's binary. The result is empty if the node is too old to offer it.
    pub(super) fn download_program(&self, name: &str) -> Result<Vec<Program>, Error> {
        use smr_client::Error::{Timeout, Unreachable};
        let node = self.node(name)?;
        let api = node.and_then(|node| node.member).map(|it| it.api).filter(|api| !api.is_empty());
        match api.map(|api| self.download_from(&self.context.clone().with_api(&api)?)) {
            // Behind NAT, a node advertises an address that only other nodes reach.
            None | Some(Err(Error::Client(Unreachable { .. } | Timeout { .. }))) => {
                self.download_from(&self.context)
            }
            Some(result) => result,
        }
    }

    fn download_from(&self, context: &Context) -> Result<Vec<Program>, Error> {
        let client = Client::new(context, Options::default())?;
        let file = self.download_dir.join(format!(".program-{}", smr_pki::random_code()));
        let programs = match block_on(async { Ok(client.download_program(&file).await?) }) {
            Err(err) if err.is_not_found() => Ok(Vec::new()),
            result => result.and_then(|()| find_programs(std::slice::from_ref(&file))),
        };
        let _ = std::fs::remove_file(&file);
        programs
    }

    /// Returns where a new node must reach the leader, or `None` if the cluster does not say. The
    /// node checks it again when it joins.
    pub(super) fn leader_address(&self) -> Option<LeaderAddress> {
        let requirements =
            block_on(async { Ok(self.client()?.join_requirements().await?) }).ok()?;
        Some(LeaderAddress::new(&requirements, self.context.api_url()))
    }

    /// Asks two ready members, preferably including the leader, to probe the host.
    pub(super) fn probe(
        &self,
        connection: &Connection,
        addresses: &[IpAddr],
        nonce: &str,
    ) -> Result<Vec<ReachResponse>, Error> {
        let mut nodes = self.nodes()?;
        nodes.retain(|node| is_ready(node) && node.status.name != connection.machine().name);
        // Only managers dial a node, and a worker may be in a network of its own.
        nodes.retain(|node| node.member.as_ref().is_none_or(|member| !member.restricted));
        let leader = nodes.iter().filter(|node| node.leader);
        let mut responses = Vec::new();
        for node in leader.chain(nodes.iter().filter(|node| !node.leader)).take(2) {
            let name = &node.status.name;
            let request = ReachRequest {
                addresses: addresses.to_vec(),
                nonce: nonce.to_owned(),
                node: Some(name.clone()),
            };
            responses.push(block_on(async { Ok(self.client()?.reach(&request).await?) })?);
        }
        Ok(responses)
    }

    /// Revokes the tokens that interrupted runs left for this machine.
    pub(super) fn revoke_leftover_tokens(&self, name: &str) -> Result<(), Error> {
        let description = token_description(name);
        let tokens = block_on(async { Ok(self.client()?.tokens().await?.items) })?;
        tokens
            .iter()
            .filter(|it| it.description == description && it.state == TokenState::Valid)
            .try_for_each(|token| self.revoke_token(&token.id))
    }

    /// Creates a single-use token for this machine.
    pub(super) fn create_token(&self, name: &str, role: NodeRole) -> Result<TokenCreated, Error> {
        let description = token_description(name);
        let ttl_seconds = TOKEN_LIFETIME.as_secs();
        let request =
            TokenCreate { role, uses: 1, ttl_seconds, description, ..TokenCreate::default() };
        block_on(async { Ok(self.client()?.create_token(&request).await?) })
    }

    pub(super) fn revoke_token(&self, id: &str) -> Result<(), Error> {
        block_on(async { Ok(self.client()?.delete_token(id).await.map(|_| ())?) })
    }

    /// Waits until the machine's node is ready, then stores the machine's SSH details in the
    /// cluster. Returns whether the stored details changed.
    pub(super) fn finish(
        &self,
        settings: &Settings,
        connection: &Connection,
        labels: &std::collections::BTreeMap<String, String>,
    ) -> Result<bool, Error> {
        let machine = connection.machine();
        let nodes = self.wait_until_ready(&machine.name)?;
        if let Ok(context) = settings.contexts.get(self.context.name()) {
            remember_nodes(&settings.contexts, &context, &nodes);
        }
        let node = nodes.iter().find(|node| node.status.name == machine.name);
        // The labels in the configuration of a restricted worker count only as those of its engine.
        let mut labels = labels.clone();
        labels
            .retain(|name, value| node.is_some_and(|it| it.status.labels.get(name) != Some(value)));
        let patch = NodePatch { machine: Some(machine.access()), labels, ..NodePatch::default() };
        if patch.labels.is_empty() && node.is_some_and(|node| node.machine == patch.machine) {
            return Ok(false);
        }
        block_on(async { Ok(self.client()?.patch_node(&machine.name, &patch).await?) })?;
        Ok(true)
    }

    pub(super) fn wait_until_ready(&self, name: &str) -> Result<Vec<NodeView>, Error> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let lines = match self.nodes() {
                Ok(nodes) if nodes.iter().any(|it| it.status.name == name && is_ready(it)) => {
                    return Ok(nodes);
                }
                Ok(_) => Vec::new(),
                Err(Error::Client(err)) if err.is_transient() => vec![err.to_string()],
                Err(err) => return Err(err),
            };
            if Instant::now() >= deadline {
                let seconds = READY_TIMEOUT.as_secs();
                return Err(Error::Machine {
                    message: format!("the cluster did not see `{name}` ready within {seconds} s"),
                    lines,
                    hint: Some(format!(
                        "see `smrctl machine ssh {name} sudo journalctl -u smr`, then run the same command again"
                    )),
                });
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}
