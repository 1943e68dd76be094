//! The replica that `placement.replaces` refers to.
//!
//! Compose creates a replacement container before it removes the old one. In between, both request
//! the same host ports and memory, although they never run at the same time.

use super::{
    nodes::Load,
    workloads::{WorkloadEntry, WorkloadTable},
};

/// The first replica of the replaced object, and what it reserves.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replaced {
    /// The index of the replica's object.
    pub(super) workload: u32,
    /// The index of the replica's node.
    pub(super) node: u32,
    cpu_millis: u64,
    memory: u64,
}

impl Replaced {
    /// Returns the replica that the object at index `at` replaces, if it is assigned to a node.
    pub(super) fn find(workloads: &WorkloadTable, at: u32, entry: &WorkloadEntry) -> Option<Self> {
        let name = Some(&entry.workload.rules.replaces).filter(|name| !name.is_empty())?;
        let workload = workloads.find(&entry.workload.group, name).filter(|other| *other != at)?;
        let other = workloads.get(workload)?;
        let item = other.items.first()?;
        let request = other.request(item);
        let (cpu_millis, memory) = (request.cpu_millis, request.memory);
        Some(Self { workload, node: item.node?, cpu_millis, memory })
    }

    /// Returns the load that a node has without this replica.
    pub(super) fn released(self, node: u32, load: &Load) -> Load {
        let mut load = *load;
        if node == self.node {
            load.used_cpu = load.used_cpu.saturating_sub(self.cpu_millis);
            load.used_memory = load.used_memory.saturating_sub(self.memory);
        }
        load
    }
}
