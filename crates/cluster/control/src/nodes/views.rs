//! Node statuses and the views that list them. `smr-cluster-admin` configures and removes nodes.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{
    ADDRESS_HOOK, ASSIGNMENTS, HEALTH, INVENTORIES, MEMBERS, NODE_SETTINGS, NODES, OBJECTS,
    STATUSES, encode,
};
use smr_model::{Availability, Kind, Member, NodeStatus, ObjectKey, ReplicaKey, Spec};
use smr_planning::StoredRecord;
use smr_state::Revision;
use smr_wire::{NodeList, NodeView};

use crate::{ClusterError, Error, NodesHandle, nodes::cluster::Consensus};

/// Replica counts and resource reservations on a node.
#[derive(Debug, Clone, Copy, Default)]
struct NodeLoad {
    replicas: u64,
    staying: u64,
    cpu_millis: u64,
    memory: u64,
}

impl NodesHandle<'_> {
    /// Lists the known nodes in id order.
    pub async fn list(self) -> Result<NodeList, Error> {
        self.control.barrier().await?;
        Ok(NodeList { items: self.node_views()? })
    }

    /// Returns a node by id or name.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`].
    pub async fn node(self, id_or_name: &str) -> Result<NodeView, Error> {
        self.control.barrier().await?;
        self.node_view(id_or_name)
    }

    /// Stores a node's status. Writes nothing if it is unchanged.
    pub async fn put_node(self, node: &NodeStatus) -> Result<Revision, Error> {
        let restricted =
            self.control.is_restricted_worker().then(|| node.clone().of_restricted_worker());
        let node = restricted.as_ref().unwrap_or(node);
        let key = NODES.key(node.id);
        let value = encode(node);
        if self.control.raw_row(&key)?.is_some_and(|kv| kv.value == value) {
            return Ok(self.control.revision());
        }
        self.control.write(vec![key.put(node)]).await
    }

    /// Like [`node`](Self::node), but reads the local copy without a read barrier.
    pub fn node_view(self, id_or_name: &str) -> Result<NodeView, Error> {
        let mut views = self.node_views()?;
        let by_name = views.iter().position(|view| view.status.name == id_or_name);
        let by_id = || views.iter().position(|view| view.status.id.to_string() == id_or_name);
        let Some(index) = by_name.or_else(by_id) else {
            let known = views.into_iter().map(|view| view.status.name).collect();
            return Err(ClusterError::NoNode { node: id_or_name.to_owned(), known }.into());
        };
        Ok(views.swap_remove(index))
    }

    pub(crate) fn node_views(self) -> Result<Vec<NodeView>, Error> {
        let mut members = self.control.rows(&MEMBERS)?;
        let mut health = self.control.rows(&HEALTH)?;
        let mut settings = self.control.rows(&NODE_SETTINGS)?;
        let requested = self.node_loads()?;
        let mut inventories = self.control.rows(&INVENTORIES)?;
        let consensus = self.consensus();
        let visited = self.visited_nodes()?;
        let mut statuses = self.control.rows(&NODES)?;
        for (id, member) in &members {
            statuses.entry(*id).or_insert_with(|| placeholder_status(member));
        }
        let view = |(id, mut status): (u64, NodeStatus)| {
            let member = members.remove(&id);
            if let Some(member) = &member {
                status.name.clone_from(&member.name);
                status.peer.clone_from(&member.peer);
            }
            let settings = settings.remove(&id).unwrap_or_default();
            let mut view = NodeView::new(status);
            view.member = member;
            view.health = health.remove(&id);
            view.availability = settings.availability;
            view.availability_since = settings.availability_since;
            view.awaits_address_hook =
                settings.availability == Availability::Drain && visited.contains(&id);
            view.effective_labels.extend(settings.labels);
            view.machine = settings.machine;
            view.set_load(requested.get(&id).copied().unwrap_or_default());
            view.set_raft_state(&consensus);
            view.inventory = inventories.remove(&id);
            view
        };
        Ok(statuses.into_iter().map(view).collect())
    }

    /// Returns the nodes to which `http.address_hook` may still lead visitors, so that their drains
    /// must wait. A leader of the previous release would never end that wait.
    pub fn visited_nodes(self) -> Result<BTreeSet<u64>, Error> {
        let Some(state) = self.control.row(&ADDRESS_HOOK)? else { return Ok(BTreeSet::new()) };
        let leader = self.control.store().leadership().borrow().leader;
        let is_run = match leader {
            Some(id) => self.control.row(&NODES.key(id))?.is_none_or(|it| it.has_address_hook),
            None => true,
        };
        Ok(if is_run { state.visited } else { BTreeSet::new() })
    }

    /// Returns the replica counts and resource reservations of each node.
    fn node_loads(self) -> Result<BTreeMap<u64, NodeLoad>, Error> {
        let mut objects: BTreeMap<ObjectKey, (u64, u64)> = BTreeMap::new();
        let mut nodes: BTreeMap<u64, NodeLoad> = BTreeMap::new();
        let mut placed: BTreeSet<(ReplicaKey, u64)> = BTreeSet::new();
        let mut staying: BTreeSet<(ReplicaKey, u64)> = BTreeSet::new();
        let settings = self.control.rows(&NODE_SETTINGS)?;
        for kv in &self.control.scan(ASSIGNMENTS.query())?.kvs {
            let Some(replica) = ASSIGNMENTS.key_of(kv) else { continue };
            let assignment = ASSIGNMENTS.decode(kv)?;
            let Some(node) = assignment.node else { continue };
            if settings.get(&node).is_some_and(|it| assignment.stays_on_drained(it)) {
                staying.insert((replica.clone(), node));
            }
            let key = ObjectKey::new(Kind::Containers, &replica.group, &replica.name);
            let (cpu, memory) = match objects.get(&key) {
                Some(known) => *known,
                None => {
                    let reserved = self.reserved_per_replica(&key)?;
                    objects.insert(key, reserved);
                    reserved
                }
            };
            let requested = nodes.entry(node).or_default();
            requested.cpu_millis += cpu;
            requested.memory += memory;
            placed.insert((replica, node));
        }
        // Also count replicas that were reassigned but still exist here, so that a node is empty
        // only when all are gone.
        placed.extend(self.control.keys(&STATUSES)?);
        let is_drained = |node: &u64| {
            settings.get(node).is_some_and(|it| it.availability == Availability::Drain)
        };
        for (replica, node) in placed {
            if is_drained(&node) && self.control.replicas().is_drained_from(&replica, node)? {
                continue;
            }
            let stays = staying.contains(&(replica, node));
            let requested = nodes.entry(node).or_default();
            *(if stays { &mut requested.staying } else { &mut requested.replicas }) += 1;
        }
        Ok(nodes)
    }

    /// Returns the CPU (millicores) and memory (bytes) reserved per replica of an object.
    fn reserved_per_replica(self, key: &ObjectKey) -> Result<(u64, u64), Error> {
        let Some(kv) = self.control.raw_row(&OBJECTS.key(key))? else { return Ok((0, 0)) };
        let spec = StoredRecord::decode(&kv)
            .ok()
            .and_then(|record| serde_json::from_value(record.definition).ok())
            .map(|definition: smr_model::Definition| definition.spec);
        Ok(match spec {
            Some(Spec::Containers(spec, _)) => (
                spec.cpu_reservation.map_or(0, |cpus| cpus.0),
                spec.memory_reservation.map_or(0, |bytes| bytes.0),
            ),
            _ => (0, 0),
        })
    }
}

/// Helpers for filling in a [`NodeView`].
trait NodeViewExt {
    fn set_load(&mut self, requested: NodeLoad);
    fn set_raft_state(&mut self, consensus: &Consensus);
}

impl NodeViewExt for NodeView {
    fn set_load(&mut self, requested: NodeLoad) {
        self.replicas = requested.replicas;
        self.staying = requested.staying;
        self.requested_cpu_millis = requested.cpu_millis;
        self.requested_memory = requested.memory;
    }

    fn set_raft_state(&mut self, consensus: &Consensus) {
        let id = self.status.id;
        self.raft = consensus.role(id);
        self.leader = consensus.leader == Some(id);
        self.lag = consensus.lag(id);
    }
}

/// Returns a placeholder status for a member that has not reported one yet.
fn placeholder_status(member: &Member) -> NodeStatus {
    NodeStatus {
        id: member.id,
        name: member.name.clone(),
        addresses: Vec::new(),
        version: String::new(),
        commit: None,
        engine: String::new(),
        engine_ready: false,
        engine_message: "the node has not started yet".to_owned(),
        os: String::new(),
        kernel: String::new(),
        arch: String::new(),
        cpus: 0,
        memory: 0,
        reserved_cpu_millis: 0,
        reserved_memory: 0,
        driver: String::new(),
        peer: member.peer.clone(),
        engine_labels: Default::default(),
        labels: BTreeMap::new(),
        started_at: member.joined,
        restricts_workers: false,
        has_address_hook: false,
        manager_keys: Vec::new(),
        host_bindings: std::collections::BTreeMap::new(),
        rolls_restarts: false,
        encrypts_variables: false,
        lists_volumes: false,
        external_networks: std::collections::BTreeSet::new(),
        usable_networks: None,
        definitions: 0,
        pack_keys: Vec::new(),
        disk: None,
        dashboard: String::new(),
    }
}
