//! In-place updates of a kept container: changes to its name, networks and limits.

use smr_model::EngineSpec;

use super::{
    Action, ActionError,
    replica::{DesiredReplica, RenderedTarget, Replica, to_signed},
    steps::Planner,
};
use crate::backoff::{fnv1a, retry_delay};

/// Returns the spec without the fields that can be updated in place. The digest of the result
/// identifies a kept container.
pub fn fixed_part(spec: &EngineSpec) -> EngineSpec {
    let mut fixed = spec.clone();
    (fixed.name, fixed.networks) = Default::default();
    (fixed.cpus, fixed.memory, fixed.memory_reservation) = (None, None, None);
    fixed.options.clear_limits();
    fixed
}

/// Returns a digest of what [`fixed_part`] leaves out. It need not be stable across versions, since
/// applying the same settings again changes nothing.
pub(super) fn settings_digest(spec: &EngineSpec) -> String {
    let EngineSpec { name, networks, cpus, memory, memory_reservation, options, .. } = spec;
    let swap = (options.memory_swap, options.host_config.get("MemorySwap"));
    let limits = (options.pids_limit, swap, options.cpu_shares, &options.cpuset);
    let mut text = format!("{:?}", (name, networks, cpus, memory, memory_reservation, limits));
    let maps = options.network_options.iter().chain(&options.updated_limits);
    text.extend(maps.map(|it| format!("{it:?}")));
    format!("{:016x}", fnv1a(text.bytes()))
}

impl Planner<'_> {
    /// Applies the target's settings to the container. Returns whether an action was planned. A
    /// failure is retried, and blocks neither starts nor stops.
    pub(super) fn update_in_place(
        &mut self,
        desired: &DesiredReplica,
        target: &RenderedTarget,
    ) -> bool {
        let main = self.replica.main.as_ref().filter(|main| main.spec_hash == target.main_hash);
        if let Some(id) = main.map(|main| main.id.clone()) {
            let spec = &target.rendered.main;
            let digest = settings_digest(spec);
            if desired.missing.is_some() && self.replica.run_mut().settings != digest {
                return false;
            }
            if self.apply_settings(id, &spec.name, Some(spec), digest) {
                return true;
            }
        }
        self.replica.run_mut().generation = desired.generation;
        false
    }

    /// Plans an update unless the container has the settings with this digest, or a retry is pending.
    pub(super) fn apply_settings(
        &mut self,
        id: String,
        name: &str,
        spec: Option<&EngineSpec>,
        digest: String,
    ) -> bool {
        if self.replica.run_mut().settings == digest {
            return false;
        }
        let memory = &mut self.replica.memory;
        if memory.updating != digest {
            (memory.updating, memory.update_retry) = (digest, None);
        }
        if let Some((_, at)) = memory.update_retry.filter(|(_, at)| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        let spec = spec.map(|spec| Box::new(spec.clone()));
        self.start_action(Action::Update { id, name: name.to_owned(), spec }, "");
        true
    }
}

impl Replica {
    /// Records the result of [`Action::Update`].
    pub(super) fn record_update(&mut self, now: jiff::Timestamp, error: Option<ActionError>) {
        let failures = self.memory.update_retry.take().map_or(1, |(failures, _)| failures + 1);
        let digest = self.memory.updating.clone();
        let delay = to_signed(retry_delay(failures, &digest));
        self.memory.update_retry = error.is_some().then_some((failures, now + delay));
        let run = self.run_mut();
        // After a failure, some of the settings may have been applied.
        (run.settings, run.update_error) = match error {
            None => (digest, String::new()),
            Some(error) => (String::new(), error.message),
        };
    }

    /// Returns whether the container's name, networks or limits are not yet those of its target.
    pub fn has_pending_update(&self) -> bool {
        let target = self.wanted.as_ref().and_then(|desired| desired.target.as_ref().ok());
        let both = self.status.run.as_ref().zip(target);
        both.is_some_and(|(run, target)| run.settings != settings_digest(&target.rendered.main))
    }
}
