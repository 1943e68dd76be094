//! The scheduler's nodes and their load.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Health, Protocol};

use super::load_index::LoadIndex;
use crate::{
    node::Node,
    rules::{HostPort, Request},
};

/// A reference to a replica: its job's position and its position within the job.
pub(super) type ReplicaRef = (u32, u32);

/// All nodes, by position. A position is never reused, even after its node is removed.
#[derive(Debug, Clone, Default)]
pub(super) struct Nodes {
    /// The data read for every placement, stored contiguously for cache locality.
    pub(super) loads: Vec<Load>,
    pub(super) entries: Vec<NodeEntry>,
    /// The nodes that accept new replicas, sorted by reserved share.
    pub(super) order: LoadIndex,
    by_id: BTreeMap<u64, u32>,
    /// For each volume being created, the number of replicas creating it, by node.
    creating: BTreeMap<String, BTreeMap<u32, u32>>,
}

/// A node's capacity and reservations.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) id: u64,
    pub(super) cpu: u64,
    pub(super) memory: u64,
    pub(super) used_cpu: u64,
    pub(super) used_memory: u64,
    /// Reciprocals of the capacities, to avoid division while ranking; 0 if the capacity is 0.
    per_cpu: f64,
    per_memory: f64,
    pub(super) count: u32,
    /// Whether the node accepts new replicas.
    pub(super) accepts: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct NodeEntry {
    /// `None` if the node is not a member.
    pub(super) info: Option<Node>,
    pub(super) replicas: BTreeSet<ReplicaRef>,
    /// The ports of its replicas, each with the position of the replica's workload.
    ports: BTreeMap<(Protocol, u16), Vec<(u32, HostPort)>>,
}

impl Nodes {
    /// Returns a node's position, allocating one if needed.
    pub(super) fn position(&mut self, id: u64) -> u32 {
        let next = self.loads.len() as u32;
        *self.by_id.entry(id).or_insert_with(|| {
            self.loads.push(Load { id, ..Load::default() });
            self.entries.push(NodeEntry::default());
            next
        })
    }

    pub(super) fn find(&self, id: u64) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    /// Returns the positions of all members, sorted by id.
    pub(super) fn members(&self) -> impl Iterator<Item = u32> {
        self.by_id.values().copied().filter(|at| self.entries[*at as usize].info.is_some())
    }

    pub(super) fn id(&self, at: u32) -> u64 {
        self.loads[at as usize].id
    }

    pub(super) fn info(&self, at: u32) -> Option<&Node> {
        self.entries[at as usize].info.as_ref()
    }

    /// Returns whether a node lacks the overlay that one of these networks needs. If no node has an
    /// overlay, none is better, and the replica's status names the cause once it is assigned.
    pub(super) fn lacks_overlay_for(&self, at: u32, networks: &[String]) -> bool {
        let is_unusable = |name: &String| {
            let usable = self.info(at).and_then(|it| it.usable_networks.as_ref());
            usable.is_some_and(|usable| !usable.contains(name))
        };
        let mut all = self.entries.iter().filter_map(|entry| entry.info.as_ref());
        networks.iter().any(is_unusable)
            && all.any(|it| it.engine_ready && it.usable_networks.is_none())
    }

    pub(super) fn set(&mut self, at: u32, info: Option<Node>) {
        let load = &mut self.loads[at as usize];
        if load.accepts {
            self.order.remove(at, load);
        }
        let capacity = |all: u64, reserved: u64| all.saturating_sub(reserved);
        let per = |all: u64| if all == 0 { 0.0 } else { 1.0 / all as f64 };
        load.cpu = info.as_ref().map_or(0, |it| capacity(it.cpu_millis, it.reserved_cpu_millis));
        load.memory = info.as_ref().map_or(0, |it| capacity(it.memory, it.reserved_memory));
        load.per_cpu = per(load.cpu);
        load.per_memory = per(load.memory);
        load.accepts = info.as_ref().is_some_and(Node::accepts);
        if load.accepts {
            self.order.insert(at, load);
        }
        self.entries[at as usize].info = info;
    }

    pub(super) fn add(&mut self, at: u32, replica: ReplicaRef, request: &Request) {
        let (load, state) = (&mut self.loads[at as usize], &mut self.entries[at as usize]);
        if !state.replicas.insert(replica) {
            return;
        }
        let before = *load;
        load.used_cpu = load.used_cpu.saturating_add(request.cpu_millis);
        load.used_memory = load.used_memory.saturating_add(request.memory);
        load.count += 1;
        if load.accepts {
            self.order.change(at, &before, load);
        }
        for port in &request.ports {
            state.ports.entry((port.protocol, port.port)).or_default().push((replica.0, *port));
        }
    }

    pub(super) fn remove(&mut self, at: u32, replica: ReplicaRef, request: &Request) {
        let (load, state) = (&mut self.loads[at as usize], &mut self.entries[at as usize]);
        if !state.replicas.remove(&replica) {
            return;
        }
        let before = *load;
        load.used_cpu = load.used_cpu.saturating_sub(request.cpu_millis);
        load.used_memory = load.used_memory.saturating_sub(request.memory);
        load.count -= 1;
        if load.accepts {
            self.order.change(at, &before, load);
        }
        for port in &request.ports {
            let key = (port.protocol, port.port);
            if let Some(taken) = state.ports.get_mut(&key) {
                if let Some(found) = taken.iter().position(|it| *it == (replica.0, *port)) {
                    taken.swap_remove(found);
                }
                if taken.is_empty() {
                    state.ports.remove(&key);
                }
            }
        }
    }

    /// Records that a replica on this node is creating these volumes.
    pub(super) fn begin_creating(&mut self, at: u32, volumes: &[String]) {
        for volume in volumes {
            *self.creating.entry(volume.clone()).or_default().entry(at).or_default() += 1;
        }
    }

    /// Records that a replica that was creating these volumes has left this node.
    pub(super) fn end_creating(&mut self, at: u32, volumes: &[String]) {
        for volume in volumes {
            let Some(nodes) = self.creating.get_mut(volume) else { continue };
            if let Some(count) = nodes.get_mut(&at) {
                *count -= 1;
                if *count == 0 {
                    nodes.remove(&at);
                }
            }
            if nodes.is_empty() {
                self.creating.remove(volume);
            }
        }
    }

    /// Returns the node on which another replica is already creating one of these volumes.
    pub(super) fn creating_node(&self, volumes: &[String]) -> Option<u64> {
        let nodes = volumes.iter().find_map(|volume| self.creating.get(volume))?;
        nodes.keys().next().map(|at| self.id(*at))
    }

    /// Returns the first of these ports that is taken for a replica of `workload`. `counts` selects
    /// among the holders and their ports.
    pub(super) fn port_taken(
        &self,
        at: u32,
        workload: u32,
        ports: &[HostPort],
        counts: impl Fn(u32, &HostPort) -> bool,
    ) -> Option<HostPort> {
        let state = &self.entries[at as usize];
        ports.iter().copied().find(|port| {
            let taken = state.ports.get(&(port.protocol, port.port));
            taken.is_some_and(|taken| {
                taken.iter().any(|(holder, other)| {
                    let is_shared = *holder == workload && (other.is_ingress || port.is_ingress);
                    !is_shared && other.overlaps(port) && counts(*holder, other)
                })
            })
        })
    }

    /// Returns whether a replica that no other node can run may stay on this drained or lost node.
    pub(super) fn may_keep_running(&self, at: u32) -> bool {
        self.info(at).is_some_and(|info| !info.stops_all || info.stops_itself)
    }

    pub(super) fn is_up(&self, at: u32) -> bool {
        self.info(at).is_some_and(|info| info.health == Health::Ready)
    }

    /// Returns whether the node's replicas may stay: it is up and not drained.
    pub(super) fn keeps_replicas(&self, at: u32) -> bool {
        self.info(at).is_some_and(Node::keeps_replicas)
    }
}

impl Load {
    pub(super) fn free_cpu(&self) -> u64 {
        self.cpu.saturating_sub(self.used_cpu)
    }

    pub(super) fn free_memory(&self) -> u64 {
        self.memory.saturating_sub(self.used_memory)
    }

    /// Returns the fractions of the node's capacity that one millicore and one byte represent.
    pub(super) fn reciprocals(&self) -> (f64, f64) {
        (self.per_cpu, self.per_memory)
    }

    /// Returns the sum of the reserved CPU and memory shares after adding `request`, in millionths.
    pub(super) fn reserved_with(&self, request: &Request) -> i64 {
        let cpu = (self.used_cpu + request.cpu_millis) as f64 * self.per_cpu;
        let memory = (self.used_memory + request.memory) as f64 * self.per_memory;
        ((cpu + memory) * 1e6) as i64
    }
}
