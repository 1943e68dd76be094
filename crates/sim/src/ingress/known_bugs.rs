//! Bugs in the planner's inputs that lose connections and are not fixed yet. The checks count these
//! connections instead of failing. Remove each function together with its bug.

use super::Expected;
use crate::{engine::Container, node::Node};

impl Node {
    /// After a rename that took effect but was reported as failed, the next container list shows
    /// the container in another slot. `Controller::apply_container_list` then drops its addresses
    /// along with the old slot, so it stops serving without a drain.
    pub(super) fn has_forgotten_addresses(&self, object: &str) -> bool {
        self.engine.containers.values().any(|it| {
            it.is_renamed_unnoticed
                && it.observed.is_running()
                && it.labels.as_ref().is_some_and(|labels| labels.replica.name == object)
                && self.ingress.interrupted.contains(&it.address.to_string())
        })
    }

    /// While no container serves, `report_ports` in `smr-reconcile` puts the desired ports into the
    /// status. If an outdated container then serves again, as after a reboot during a start-first
    /// replacement, its clients go to the ports of its successor.
    pub(super) fn has_overwritten_ports(&self, container: &Container) -> bool {
        self.ingress.interrupted.contains(&container.address.to_string())
    }

    /// A node learns the ports of its own container only from the stored status. Other nodes can
    /// see that status first, or the container can be withdrawn before the status arrives.
    pub(super) fn has_missed_status(&self, container: &Expected) -> bool {
        let Expected { addresses, revision, .. } = container;
        let ingress = &self.ingress;
        !ingress.planned.contains(addresses)
            && (ingress.revision < *revision || !ingress.serving.contains(addresses))
    }
}
