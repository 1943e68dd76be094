//! Keyspace state of WireGuard key rotation: the keys announced in leases, the peers'
//! acknowledgements, and rotation requests. [`smr_mesh::rotation`] defines the sequence of steps.

use std::collections::BTreeSet;

use smr_keyspace::{
    KEY_REQUESTS, KEYS_APPLIED, KeysApplied, Raw, RotationRequest, RowKey, SUBNETS,
};
use smr_mesh::{Lease, rotation::AnnouncedKeys};
use smr_model::Health;
use smr_planning::Actor;
use smr_state::{Revision, Txn};
use smr_wire::{KeyRotation, KeyRotationRequest};

use crate::{ClusterError, Error, NetworkHandle};

/// The keys that this node announces in its leases.
#[derive(Debug, Clone)]
pub struct OwnAnnouncement {
    /// The keys.
    pub keys: AnnouncedKeys,
    /// Whether all of the node's leases announce the same keys.
    pub is_consistent: bool,
    /// Revision of the most recent lease change.
    pub revision: Revision,
    /// The leases, with their keyspace keys and revisions.
    leases: Vec<(RowKey<Raw>, Revision, Lease)>,
}

/// The peers that have yet to acknowledge this node's announcement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingPeers {
    /// Live nodes that have not applied it.
    pub behind: Vec<u64>,
    /// Whether there are peers that are not cluster nodes.
    pub has_foreign: bool,
}

impl NetworkHandle<'_> {
    /// Returns this node's announced keys from the local copy, or `None` if it has no lease with a
    /// key.
    pub fn own_announcement(self) -> Result<Option<OwnAnnouncement>, Error> {
        let mut own: Option<OwnAnnouncement> = None;
        for kv in self.control.scan(SUBNETS.query())?.kvs {
            let key = RowKey::listed(&kv);
            let Ok(lease) = Lease::parse(&key, &kv.value) else { continue };
            let Some(keys) = AnnouncedKeys::from_lease(&lease)
                .filter(|_| lease.node() == Some(self.control.node_id()))
            else {
                continue;
            };
            // The cluster network's lease is authoritative: it is written before those of isolated
            // networks.
            let is_main = lease.network().is_none();
            let entry = (key, kv.mod_revision, lease);
            match &mut own {
                None => {
                    let revision = entry.1;
                    let leases = vec![entry];
                    own = Some(OwnAnnouncement { keys, is_consistent: true, revision, leases });
                }
                Some(own) => {
                    own.is_consistent &= own.keys == keys;
                    own.revision = own.revision.max(entry.1);
                    own.leases.push(entry);
                    if is_main {
                        own.keys = keys;
                    }
                }
            }
        }
        Ok(own)
    }

    /// Writes `keys` to all of this node's leases and returns `false` if any changed since `own`
    /// was read. If the active key changes, also clears the pending rotation request and emits an
    /// event.
    pub async fn announce_keys(
        self,
        own: &OwnAnnouncement,
        keys: &AnnouncedKeys,
    ) -> Result<bool, Error> {
        let mut txn = Txn::new();
        for (key, revision, lease) in &own.leases {
            let value = lease.clone().with_keys(keys).to_json();
            txn = txn.when(key.unchanged(*revision)).then(key.put_raw(value));
        }
        if own.keys.in_use == keys.in_use {
            return Ok(self.control.store().txn(txn).await?.succeeded);
        }
        let path = KEY_REQUESTS.key(self.control.node_id());

        let mut actor = Actor::node(self.control.node_name());
        if let Some(request) = self.control.row(&path)? {
            actor.name = request.by;
            txn = txn.then(path.delete());
        }
        let name = self.control.node_name().to_owned();
        let event = self.control.cluster_event(
            "key_rotated",
            "node",
            &name,
            "WireGuard key changed",
            &actor,
        );
        Ok(self.control.commit_with_event(txn, event).await?.is_some())
    }

    /// Returns whether a key rotation was requested for this node.
    pub fn is_key_rotation_requested(self) -> bool {
        self.control.has_row(&KEY_REQUESTS.key(self.control.node_id())).unwrap_or(false)
    }

    /// Returns the peers that have not applied this node's announcement at `revision`.
    pub fn pending_peers(self, revision: Revision) -> Result<PendingPeers, Error> {
        let health = self.control.nodes().node_health()?;
        let state = self.state()?;
        let mut pending = PendingPeers::default();
        let mut seen = BTreeSet::new();
        for lease in state.leases.values() {
            if lease.backend_data.public_key.is_none() {
                continue;
            }
            let Some(node) = lease.node() else {
                pending.has_foreign = true;
                continue;
            };
            let is_down = health.get(&node).is_some_and(|it| it.state == Health::Down);
            if node == self.control.node_id()
                || is_down
                || self.control.nodes().is_removed(node)
                || !seen.insert(node)
            {
                continue;
            }
            let applied = self.control.row(&KEYS_APPLIED.key(node))?;
            if applied.is_none_or(|applied| applied.revision < revision) {
                pending.behind.push(node);
            }
        }
        Ok(pending)
    }

    /// Acknowledges that this node has applied all keys up to `revision`, if a rotating peer is
    /// waiting for that.
    pub async fn put_keys_applied(self, revision: Revision) -> Result<(), Error> {
        let mut awaited = 0;
        for kv in self.control.scan(SUBNETS.query())?.kvs {
            let key = RowKey::listed(&kv);
            let Ok(lease) = Lease::parse(&key, &kv.value) else { continue };
            let changing = AnnouncedKeys::from_lease(&lease).is_some_and(|keys| keys.is_rotating());
            if changing && lease.node().is_some_and(|node| node != self.control.node_id()) {
                awaited = awaited.max(kv.mod_revision);
            }
        }
        let path = KEYS_APPLIED.key(self.control.node_id());
        let reported = self.control.row(&path)?.map_or(0, |applied| applied.revision);
        if awaited <= reported || revision < awaited {
            return Ok(());
        }
        self.control.write(vec![path.put(&KeysApplied { revision })]).await.map(drop)
    }

    /// Requests a WireGuard key rotation on this node, the named nodes, or all nodes. Each rotates
    /// as soon as it sees the request; a node that is down does so when it returns.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`]; [`ClusterError::NoKey`].
    pub async fn request_key_rotation(
        self,
        request: &KeyRotationRequest,
        actor: &Actor,
    ) -> Result<KeyRotation, Error> {
        self.control.strict_barrier().await?;
        let leases = self.state()?.leases;
        let with_key: BTreeSet<u64> = leases
            .values()
            .filter(|lease| lease.backend_data.public_key.is_some())
            .filter_map(Lease::node)
            .collect();
        let mut members = Vec::new();
        if request.all {
            members.extend(
                self.control.nodes().members()?.into_iter().filter(|it| with_key.contains(&it.id)),
            );
        } else if request.nodes.is_empty() {
            members.extend(self.control.nodes().member(self.control.node_id())?);
        }
        for node in &request.nodes {
            let member = self.control.nodes().find_member(node)?;
            if !members.iter().any(|it| it.id == member.id) {
                members.push(member);
            }
        }
        if let Some(member) = members.iter().find(|member| !with_key.contains(&member.id)) {
            return Err(ClusterError::NoKey { name: member.name.clone() }.into());
        }
        let health = self.control.nodes().node_health()?;
        let mut response = KeyRotation::default();
        for member in members {
            let request = RotationRequest { by: actor.name.clone() };
            self.control.write(vec![KEY_REQUESTS.key(member.id).put(&request)]).await?;
            let is_down = health.get(&member.id).is_some_and(|it| it.state == Health::Down);
            if is_down {
                response.down.push(member.name);
            } else {
                response.nodes.push(member.name);
            }
        }
        Ok(response)
    }
}
