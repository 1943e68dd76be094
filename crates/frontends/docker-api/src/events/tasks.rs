//! The names and labels of tasks in their containers' events.
//!
//! They contain the task's id, which comes from the replica's status. An engine reports a container
//! before the status has it, and may report its end after the status is gone.

use std::{sync::Arc, time::Duration};

use smr_control::{Control, DecryptedObject};
use smr_keyspace::STATUSES;
use smr_model::{ReplicaKey, Spec};
use smr_swarm_spec::{
    identity,
    task::{self, Placement},
};

use crate::container::Container;

/// How long the event of a new container waits for the status that has it.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// A container on a node's engine that runs a task of a service.
pub(super) struct TaskContainer<'a> {
    pub(super) service: &'a Arc<DecryptedObject>,
    pub(super) replica: &'a ReplicaKey,
    pub(super) node: u64,
    pub(super) id: &'a str,
}

impl TaskContainer<'_> {
    /// Returns the container as `docker ps` shows it. Unless `is_exact`, a container that the
    /// status does not have counts as the newest task's.
    pub(super) fn find(&self, control: &Control, is_exact: bool) -> Option<Container> {
        let status = control.row(&STATUSES.key((self.replica, self.node))).ok()??;
        let DecryptedObject { definition, uid, .. } = &**self.service;
        let Spec::Containers(spec, _) = &definition.spec else { return None };
        let tasks = task::replica_tasks(uid, &status, Placement::Reported, None);
        let found = tasks.iter().find(|it| it.container_id == self.id);
        let task = found.or(tasks.first().filter(|_| !is_exact))?;
        let slot = task::slot(spec, self.replica.index);
        let name = task::task_name(&identity::name(definition), slot, &status.node, &task.id);
        Some(Container { id: self.id.to_owned(), name, status, object: Arc::clone(self.service) })
    }

    /// Waits until the status has the container.
    pub(super) async fn await_status(&self, control: &Control) {
        let mut changes = control.reflector([STATUSES.under(self.replica).range()]);
        let reported = async {
            while self.find(control, true).is_none() {
                changes.changed().await;
            }
        };
        let _ = tokio::time::timeout(STATUS_TIMEOUT, reported).await;
    }
}
