//! The subsets of stored records that endpoints are built from.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use smr_model::{ContainerFacts, MemberRole, PortMapping, ReplicaState};

/// The relevant fields of a replica status.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) generation: u64,
    pub(crate) ports: Vec<PortMapping>,
    pub(crate) serving: BTreeMap<String, String>,
    pub(crate) addresses: BTreeMap<String, String>,
    pub(crate) engine_state: String,
    pub(crate) state: ReplicaState,
    pub(crate) ready: bool,
    pub(crate) awaits_peers: bool,
    pub(crate) role: Option<MemberRole>,
    #[serde(rename = "container", deserialize_with = "is_unhealthy")]
    pub(crate) fails_check: bool,
}

fn is_unhealthy<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(ContainerFacts::deserialize(deserializer)?.is_unhealthy())
}

/// The relevant fields of an object.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object {
    pub(crate) definition: Definition,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Definition {
    pub(crate) meta: Meta,
    pub(crate) spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Meta {
    pub(crate) annotations: Annotations,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Annotations {
    #[serde(rename = "io.smr.docker.id")]
    pub(crate) docker_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Spec {
    pub(crate) networks: Vec<NetworkRef>,
    #[serde(rename = "engineName")]
    pub(crate) engine_name: String,
    #[serde(rename = "keepContainer")]
    pub(crate) keep_container: bool,
    pub(crate) hostname: String,
    network_mode: String,
    pub(crate) replicas: Option<u32>,
    pub(crate) members: Option<Members>,
    placement: Option<Placement>,
    pub(crate) dns: Vec<String>,
    links: Vec<String>,
    #[serde(rename = "networkOptions")]
    network_options: BTreeMap<String, NetworkOptions>,
    pub(crate) aliases: BTreeSet<String>,
    /// A string, so that a value from a later version does not make the whole record unreadable.
    pub(crate) endpoint: String,
    /// The driver, for network objects.
    pub(crate) driver: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Members {
    pub(crate) set: String,
    pub(crate) primary: Option<serde::de::IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NetworkRef {
    pub(crate) name: String,
    pub(crate) aliases: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkOptions {
    #[serde(rename = "Links")]
    links: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Placement {
    strategy: Option<String>,
}

impl Spec {
    pub(crate) fn has_one_replica(&self) -> bool {
        self.replicas.unwrap_or(1) == 1
            && self.placement.as_ref().is_none_or(|it| it.strategy.as_deref() != Some("global"))
    }

    /// Returns the links on the listed networks, each `CONTAINER:ALIAS`.
    pub(crate) fn links(&self) -> BTreeSet<String> {
        let own = |network: &NetworkRef| self.network_options.get(&network.name)?.links.as_ref();
        self.networks.iter().flat_map(|it| own(it).unwrap_or(&self.links)).cloned().collect()
    }

    /// Returns whether the network mode is the engine's default, which any listed isolated network
    /// replaces.
    pub(crate) fn is_default_mode(&self) -> bool {
        matches!(self.network_mode.as_str(), "" | "default" | "bridge")
    }

    /// Returns the names of the networks that the containers are on.
    pub(crate) fn networks(self) -> BTreeSet<String> {
        match self.network_mode.as_str() {
            "host" | "none" => return BTreeSet::new(),
            mode if mode.starts_with("container:") => return BTreeSet::new(),
            _ => {}
        }
        let first = match self.network_mode.as_str() {
            "" | "default" => "bridge".to_owned(),
            _ => self.network_mode,
        };
        self.networks.into_iter().map(|it| it.name).chain([first]).collect()
    }
}
