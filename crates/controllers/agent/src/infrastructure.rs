//! Reconciles networks and volumes: creates those that objects define and removes obsolete ones.

mod inventory_reporter;
mod provisioner;
mod reconciler;
mod work_queue;

use std::collections::{BTreeMap, BTreeSet};

use smr_engine::{NetworkRequest, VolumeRequest};
use smr_model::{Definition, Kind, ObjectKey, Spec};

pub(crate) use reconciler::{Reconciler, list_networks};

use crate::network::{ClusterNetwork, NodeNetwork, cluster_network};

/// The desired networks and volumes. Every new value triggers a reconciliation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Desired {
    /// Networks, by object key.
    pub(crate) networks: BTreeMap<ObjectKey, NetworkRequest>,
    /// The networks that span nodes and use the subnets leased by this node.
    pub(crate) overlays: BTreeSet<ObjectKey>,
    /// Volumes, by object key.
    pub(crate) volumes: BTreeMap<ObjectKey, VolumeRequest>,
    /// The volumes that local replicas use. Only these are created.
    pub(crate) used_volumes: BTreeSet<ObjectKey>,
    /// The networks whose bridge has disappeared from the host.
    pub(crate) lost_bridges: BTreeSet<ObjectKey>,
    /// Networks that cannot be created yet, with the reason. Existing ones are kept.
    pub(crate) waiting: BTreeMap<ObjectKey, String>,
    /// The waiting networks that no local replica needs.
    pub(crate) unused: BTreeSet<ObjectKey>,
    /// Names of networks and volumes to neither create nor remove, because they are waiting or their
    /// objects are unreadable or outlines.
    pub(crate) ignored: BTreeSet<String>,
    /// Unreadable volume objects. Their engine names are unknown, so no volume that might belong to
    /// one is removed.
    pub(crate) unreadable: BTreeSet<ObjectKey>,
    /// Revision of the last change of a network or volume.
    pub(crate) revision: u64,
    /// See [`smr_control::NodesHandle::last_recovery`].
    pub(crate) recovery: String,
    /// Incremented to force a full check, for example when the engine comes back.
    pub(crate) engine_epoch: u64,
    /// Whether the engine is reachable.
    pub(crate) engine_up: bool,
    /// Whether the objects have been loaded. Until then nothing may be removed as obsolete.
    pub(crate) is_loaded: bool,
}

/// Returns the default engine name of a volume object.
pub(crate) fn volume_name(key: &ObjectKey) -> String {
    format!("{}-{}", key.group, key.name)
}

impl Desired {
    /// Keeps the volumes of which a restricted worker has only an outline. No replica here uses them,
    /// but the engine may still have their data.
    pub(crate) fn keep_volumes<'a>(&mut self, outlines: impl Iterator<Item = &'a Definition>) {
        for Definition { meta, spec, .. } in outlines {
            if let Spec::Volume(spec) = spec {
                self.ignored.insert(spec.name_on_engine(&meta.group, &meta.name));
            }
        }
    }

    /// Builds the desired state from `definitions` and the keys of unreadable objects.
    pub(crate) fn from_definitions<'a>(
        definitions: impl Iterator<Item = &'a Definition>,
        unreadable: &BTreeSet<ObjectKey>,
        used_volumes: &BTreeSet<ObjectKey>,
        network: &NodeNetwork,
    ) -> Self {
        let cluster = &network.cluster;
        let used_volumes = used_volumes.clone();
        let mut desired = Self { is_loaded: true, used_volumes, ..Self::default() };

        for key in unreadable {
            match key.kind {
                Kind::Network => drop(desired.ignored.insert(key.name.clone())),
                // Its definition may set a custom engine name.
                Kind::Volume => drop(desired.unreadable.insert(key.clone())),
                _ => {}
            }
        }

        for definition in definitions {
            let key = definition.key();
            match &definition.spec {
                Spec::Network(_) if key == cluster_network() && *cluster != ClusterNetwork::Off => {
                    let labels = definition.meta.labels.clone();
                    match cluster {
                        ClusterNetwork::Configured { subnet, bridge, mtu } => {
                            let request = ClusterNetwork::request(subnet, bridge, *mtu, labels);
                            desired.overlays.insert(key.clone());
                            if network.lost_bridges.contains(bridge) {
                                desired.lost_bridges.insert(key.clone());
                            }
                            desired.networks.insert(key, request);
                        }
                        ClusterNetwork::Missing(why) => {
                            desired.ignored.insert(key.name.clone());
                            desired.waiting.insert(key, why.clone());
                        }
                        ClusterNetwork::Off => {}
                    }
                }
                Spec::Network(spec) => {
                    let request = NetworkRequest {
                        name: key.name.clone(),
                        driver: spec.driver.clone(),
                        subnet: spec.ipv4_address_pool.clone(),
                        options: spec.options.clone(),
                        internal: spec.internal,
                        labels: definition.meta.labels.clone(),
                    };
                    if spec.is_overlay() {
                        network.add_desired_overlay(&key, request, &mut desired);
                    } else {
                        desired.networks.insert(key, request);
                    }
                }
                Spec::Volume(spec) => {
                    let request = VolumeRequest {
                        name: spec.name_on_engine(&key.group, &key.name),
                        driver: spec.driver.clone(),
                        options: spec.driver_opts.clone(),
                        labels: definition.meta.labels.clone(),
                    };
                    desired.volumes.insert(key, request);
                }
                _ => {}
            }
        }
        desired
    }
}
