//! Says what changes in a service of a Compose project, and how its containers are replaced.

use smr_keyspace::LOCATIONS;
use smr_model::{
    Definition, ReplicaKey, Spec,
    spec::{ContainersSpec, UpdateOrder},
};
use smr_wire::{ChangeSubject, ChangedService, FieldChange};

use super::parts;
use crate::Planner;

impl Planner<'_> {
    /// `fields` also has what changes outside of the definition. Most rollbacks `skip_canary`.
    pub(crate) fn changed_service(
        &self,
        old: &Definition,
        new: &Definition,
        fields: &[FieldChange],
        skip_canary: bool,
    ) -> ChangedService {
        let key = new.key();
        let changes = parts::with_inputs(parts::changes(old, new), fields);

        // These take effect beside the running containers.
        let keeps_containers = changes.iter().all(|it| {
            use ChangeSubject::{Backup, Guard, Job, Replicas, Route, Standby};
            matches!(it.subject, Replicas | Route | Guard | Backup | Standby | Job)
        });
        let rollout = match &new.spec {
            Spec::Containers(spec, _) if !keeps_containers && new.step_of().is_none() => {
                let first = LOCATIONS.key(ReplicaKey::new(&key.group, &key.name, 1));
                let known = self.row(&first).ok().flatten().unwrap_or_default();
                describe_rollout(spec, smr_reconcile::replacement_mode(spec, &known), skip_canary)
            }
            _ => String::new(),
        };
        ChangedService { key, changes, rollout }
    }
}

fn describe_rollout(spec: &ContainersSpec, order: UpdateOrder, skip_canary: bool) -> String {
    let count = spec.replica_count();
    let policy = spec.update.clone().unwrap_or_default();

    if count == 0 || spec.schedule.is_some() {
        String::new()
    } else if let Some(canary @ 1..) = policy.canary.filter(|it| *it < count && !skip_canary) {
        format!("{canary} of {count} replicas, as a canary")
    } else if count > 1 {
        match policy.parallelism.unwrap_or(1) {
            1 => format!("{count} replicas, one at a time"),
            step if step == 0 || step >= count => format!("{count} replicas at once"),
            step => format!("{count} replicas, {step} at a time"),
        }
    } else if order == UpdateOrder::StopFirst {
        let written = spec.volumes.iter().find(|it| !it.read_only && it.may_hold_data());
        let reason = written.filter(|_| policy.order.is_none());
        let reason = reason.map(|it| format!(", because it writes to {}", it.mount_point));
        format!("stops first{}", reason.unwrap_or_default())
    } else {
        String::new()
    }
}
