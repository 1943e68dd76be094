//! What a take-over stores before it changes anything, so that it can be undone after any crash.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use smr_model::ObjectKey;
use smr_wire::{TakeOverPhase, TakeOverView};

use crate::Kept;

/// Ends the name of an old container while it is set aside.
pub(crate) const PARKED_SUFFIX: &str = ".before-smr";

/// The record of a take-over. One from Compose has `containers`, and one from Swarm has `services`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TakeOver {
    /// The key of its row.
    pub name: String,
    /// The node that carries it out. No other one does, so no two commands race.
    pub runner: u64,
    /// The node whose engine runs the Compose project, or manages the Swarm.
    pub node: u64,
    /// The further nodes that have tasks of the Swarm services.
    pub task_nodes: BTreeSet<u64>,
    /// How far it has got.
    pub phase: TakeOverPhase,
    /// What has gone wrong, in order.
    pub errors: Vec<String>,

    /// The containers of Compose.
    pub containers: Vec<OldContainer>,
    /// The services of Swarm.
    pub services: Vec<OldService>,
    /// The networks whose names the cluster needs.
    pub networks: Vec<OldNetwork>,
    /// The containers that keep Swarm from deleting anonymous volumes.
    pub holders: Vec<VolumeHolder>,

    /// The images that the replicas need and the old containers do not have.
    pub new_images: BTreeSet<String>,
    /// The node with the data of each volume, by name. Others may have outdated ones of that name.
    pub volume_nodes: BTreeMap<String, u64>,
    /// The objects that did not exist before.
    pub objects: Vec<ObjectKey>,
    /// The generations of its services once they were applied.
    pub generations: Vec<(ObjectKey, u64)>,
    /// What later applies of a Compose project inherit.
    pub kept: Kept,
}

/// A container of a Compose project, as it was.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OldContainer {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it ran.
    pub was_running: bool,
    /// Whether a replica takes its place. Otherwise it stays parked, because the file cannot make it again.
    pub is_replaced: bool,
    /// The length of its longest chain of dependencies. Higher levels stop first, and start last.
    pub level: usize,
    /// Whether another service starts only once it is healthy.
    pub is_awaited: bool,
    /// The seconds that it gets to stop.
    pub stop_seconds: u64,
    /// Its `RestartPolicy`.
    pub restart_policy: Value,
    /// Its `EndpointConfig` on each of the networks that are removed.
    pub endpoints: BTreeMap<String, Value>,
}

/// A service of a Swarm, as it was.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldService {
    /// Its name.
    pub name: String,
    /// What creates it again; `None` for a job, which would then run again.
    pub spec: Option<Value>,
}

/// A network, as it was.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldNetwork {
    /// Its name.
    pub name: String,
    /// The request that creates it again.
    pub request: Value,
}

/// A container that never starts. An engine deletes no volume that a container mounts by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeHolder {
    /// The node that has the volumes.
    pub node: u64,
    /// The container's name.
    pub name: String,
    /// The id of an image on that node.
    pub image: String,
    /// The volumes.
    pub volumes: Vec<String>,
}

/// Why a request is refused, and what to do instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Why not.
    pub message: String,
    /// What to do instead.
    pub hint: String,
}

/// A take-over that has not begun.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Its record.
    pub record: TakeOver,
    /// What stays and what changes, for the user.
    pub lines: Vec<String>,
    /// Why it must not begin.
    pub refusals: Vec<Refusal>,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { message: message.into(), hint: hint.into() }
    }
}

impl OldContainer {
    /// Returns its name while it is set aside.
    pub fn parked_name(&self) -> String {
        format!("{}{PARKED_SUFFIX}", self.name)
    }
}

impl OldNetwork {
    /// Describes a network from the engine's answer to `GET /networks/NAME`.
    pub fn from_inspection(network: &Value) -> Self {
        const FIELDS: [&str; 8] =
            ["Name", "Driver", "Internal", "Attachable", "EnableIPv6", "IPAM", "Options", "Labels"];
        let mut request: Value =
            FIELDS.map(|field| (field, network[field].clone())).into_iter().collect();

        // Swarm assigns these ids, and may have given them away meanwhile.
        if let Some(options) = request["Options"].as_object_mut() {
            options.remove("com.docker.network.driver.overlay.vxlanid_list");
        }
        Self { name: network["Name"].as_str().unwrap_or_default().to_owned(), request }
    }

    /// Returns the line of a plan that says which addresses its containers lose.
    pub(crate) fn address_change(&self) -> Option<String> {
        let subnet = self.request["IPAM"]["Config"][0]["Subnet"].as_str()?;
        Some(format!(
            "network `{}`: addresses change from {subnet} to the cluster's range; check rules in ufw and pg_hba.conf",
            self.name
        ))
    }
}

impl TakeOver {
    /// Returns the nodes whose engines it changes.
    pub fn nodes(&self) -> BTreeSet<u64> {
        self.task_nodes.iter().copied().chain([self.node]).collect()
    }

    /// Returns what a client sees of it.
    pub fn view(&self) -> TakeOverView {
        TakeOverView {
            name: self.name.clone(),
            phase: self.phase,
            errors: self.errors.clone(),
            objects: self.objects.clone(),
            ..TakeOverView::default()
        }
    }
}
