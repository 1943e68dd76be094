//! This node's health and progress, and leadership transfer.

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures_util::future::join_all;
use smr_agent::EngineStatus;
use smr_control::{Control, NodeState};
use smr_engine::{EngineInfo, NodeContainer};
use smr_model::{DiskSpace, DiskState};
use smr_peer::Peers;
use smr_wire::{
    ApiError, Code, Health, HealthCheck, StoreInfo, TransferRequest, Version, program_version,
};
use tokio::sync::watch;

use crate::other_nodes::OtherNodes;

/// The state of the running node.
pub struct RunningNode {
    /// The cluster state.
    pub control: Control,
    /// Clients for other nodes.
    pub others: OtherNodes,
    /// The connections between nodes.
    pub peers: Peers,
    /// Whether the container engine is reachable.
    pub engine_status: watch::Receiver<EngineStatus>,
    /// The engine's system information.
    pub engine_info: watch::Receiver<EngineInfo>,
    /// The container that the node runs in, if any.
    pub container: Option<NodeContainer>,
    /// The space on the engine's disk, if it is known.
    pub disk: watch::Receiver<Option<DiskSpace>>,
    /// Returns what is wrong with the host's firewall.
    pub firewall_problem: Box<dyn Fn() -> Option<&'static str> + Send + Sync>,
    /// The revision up to which the agent has processed all changes.
    pub settled: watch::Receiver<u64>,
}

impl RunningNode {
    /// Transfers leadership from this node.
    async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), ApiError> {
        use smr_store::Error;
        let store = self.control.store();
        let result = match to {
            Some(to) => store.transfer(to).await,
            None => store.step_down().await,
        };
        let fail = |code, message: String| {
            Err(ApiError::new(code, message).hint("`smrctl cluster status` shows the voters"))
        };
        let describe = |id: u64| match self.control.nodes().member(id) {
            Ok(Some(member)) => format!("node `{}`", member.name),
            _ => format!("node `{id}`"),
        };
        match result {
            Ok(()) => {}
            Err(Error::Membership) => {
                let message = format!("{} is not a voter", describe(to.unwrap_or_default()));
                return fail(Code::Conflict, message);
            }
            Err(Error::Unreachable { id }) => {
                let message = format!("{} is unreachable or lags too far behind", describe(id));
                return fail(Code::Unavailable, message);
            }
            Err(Error::NotTransferred) => {
                let message = "the leadership transfer timed out".to_owned();
                return fail(Code::Unavailable, message);
            }
            Err(error) => return Err(smr_control::Error::from(error).into()),
        }
        if to.is_none() && store.status().leader == Some(self.control.node_id()) {
            return fail(Code::Conflict, "no other voter could take over leadership".to_owned());
        }
        Ok(())
    }

    /// Asks the leader to transfer leadership.
    async fn forward_transfer(&self, leader: u64, to: Option<u64>) -> Result<(), ApiError> {
        let (client, member) = self.others.client(leader).await?;
        // Send the name, because an ID could be mistaken for another node's numeric name.
        let to = match to {
            Some(to) => self.control.nodes().member(to)?.map(|to| to.name),
            None => None,
        };
        match client.transfer(&TransferRequest { to }).await {
            Ok(_) => Ok(()),
            Err(smr_client::Error::Api(error)) => Err(*error),
            Err(error) => {
                let message = format!("the leader, `{}`, is not responding: {error}", member.name);
                Err(ApiError::new(Code::Unavailable, message)
                    .hint(format!("contact it directly at `{}`", member.api)))
            }
        }
    }
}

#[async_trait]
impl NodeState for RunningNode {
    async fn wait_until_settled(&self, revision: u64) {
        // Fails only if the agent has stopped, in which case the node is shutting down.
        let _ = self.settled.clone().wait_for(|settled| *settled >= revision).await;
    }

    async fn transfer(&self, to: Option<u64>) -> Result<(), ApiError> {
        match self.control.store().status().leader {
            Some(leader) if leader == self.control.node_id() => self.transfer_leadership(to).await,
            Some(leader) => self.forward_transfer(leader, to).await,
            None => Err(ApiError::new(Code::NoLeader, "the cluster currently has no leader")
                .hint("`smrctl cluster status --stale` shows which voters are reachable")),
        }
    }

    async fn health(&self) -> Health {
        let status = self.control.store().status();
        let engine = match self.engine_status.borrow().clone() {
            EngineStatus::Ready => (true, String::new()),
            EngineStatus::Unknown => (false, "not checked yet".to_owned()),
            EngineStatus::Down(why) => (false, why),
        };
        let store = match self.control.store().barrier().await {
            Ok(_) => (true, String::new()),
            Err(error) => (false, error.to_string()),
        };
        let checks = [("store", store), ("engine", engine)]
            .map(|(name, (ok, message))| HealthCheck { name: name.to_owned(), ok, message });
        // Like the disk, it does not count for the node: its ports and routes still work.
        let firewall = (self.firewall_problem)().map(|message| HealthCheck {
            name: "firewall".to_owned(),
            ok: false,
            message: message.to_owned(),
        });
        let restart = match &self.container {
            Some(container) => container.restart_warning().await,
            None => None,
        };
        Health {
            // No failed check, because most nodes work without what a confined container lacks.
            notes: smr_host::Host::get().problem().into_iter().chain(restart).collect(),
            ok: checks.iter().all(|check| check.ok),
            checks: checks
                .into_iter()
                .chain([disk_check(*self.disk.borrow())])
                .chain(firewall)
                .collect(),
            store: StoreInfo {
                revision: status.revision,
                compacted: status.compacted,
                leader: status.leader,
                term: status.term,
                applied: status.applied_index,
            },
        }
    }

    async fn ping_members(&self) -> BTreeMap<u64, String> {
        let members = self.peers.managers().into_iter();
        let probes = members.map(|id| async move {
            let result = self.peers.reach(id).await;
            (id, if result.reachable { String::new() } else { result.message })
        });
        join_all(probes).await.into_iter().collect()
    }

    fn version(&self) -> Version {
        let info = self.engine_info.borrow();
        Version {
            version: program_version().to_owned(),
            commit: smr_wire::program_commit().map(str::to_owned),
            node: self.control.node_name().to_owned(),
            engine: format!("{} {}", info.name, info.version).trim().to_owned(),
        }
    }
}

/// Returns the check of the engine's disk. It does not count for the node's health: the nodes of a
/// cluster tend to fill up together, and a load balancer would then drop them all.
fn disk_check(disk: Option<DiskSpace>) -> HealthCheck {
    let message = match disk.map(|it| (it.state, it)) {
        None => "free space unknown: this node cannot see Docker's data directory".to_owned(),
        Some((DiskState::Ok, disk)) => disk.to_string(),
        Some((DiskState::Low, disk)) => format!("low: {disk}"),
        Some((DiskState::Full, disk)) => {
            format!("full: {disk}; the node gets no new replicas until you free up space")
        }
    };
    let ok = disk.is_none_or(|it| it.state != DiskState::Full);
    HealthCheck { name: "disk".to_owned(), ok, message }
}
