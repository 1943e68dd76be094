//! Carries out a release: opens its gates, swaps orphans for their successors, and judges it.

use std::cell::OnceCell;

use smr_model::{
    Gate, Kind, ObjectKey, Orphan, ProjectRelease, ReleaseState, ReleaseStatus, ServiceKey,
};

use super::lost_runs::LostRun;

/// Why the new generation of a service does not start.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GateState {
    /// It starts once this is over.
    Waiting(String),
    /// What it waits for has failed. It keeps its previous generation.
    Failed(String),
    /// It has failed in an orphan's place, and must not run beside that orphan.
    Withdrawn(String),
    /// It is an orphan that has made way for its successor.
    Displaced,
}

impl GateState {
    pub(crate) fn message(&self) -> &str {
        match self {
            Self::Waiting(message) | Self::Failed(message) | Self::Withdrawn(message) => message,
            Self::Displaced => "it has left the project, and made way for its successor",
        }
    }
}

/// What the leader knows about a service.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceFacts {
    pub(super) generation: u64,
    pub(super) status: ReleaseStatus,
    pub(super) is_rollback: bool,
    pub(super) is_restart: bool,
    /// Whether it is ready by a check. Otherwise only its monitor time shows that it works.
    pub(super) is_checked: bool,
    /// Whether its replicas have been up for their monitor time, even if its rollout is still open.
    pub(super) is_settled: bool,
    /// Whether all its replicas have completed.
    pub(super) has_completed: bool,
    /// Whether it is a step or a migration, and a container of an earlier generation may run.
    pub(super) runs_previous: bool,
    /// The same for any generation.
    pub(super) is_running: bool,
    /// The run of a step or migration whose node is down.
    pub(super) lost_run: Option<LostRun>,
    /// The service that a step follows, if the step finds no node until that has its new placement.
    pub(super) awaits_placement_of: Option<String>,
    /// Whether any of its containers may exist. Nodes that are down cannot report a stop, and do not count.
    pub(super) has_reachable_replicas: bool,
    /// Whether any of its generations has succeeded.
    pub(super) has_been_ready: bool,
}

/// What a service has to do with the volume or host port of an orphan.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Claim {
    /// Whether its current generation needs that place.
    pub(super) is_wanted: bool,
    /// Whether one of its replicas may be using it.
    pub(super) is_held: bool,
}

/// Returns whether a successor has no release of its own to return to.
pub(super) fn is_newcomer(release: &ProjectRelease, name: &str, has_been_ready: bool) -> bool {
    let has_left = !release.services.contains_key(name);
    !has_been_ready && (has_left || release.created.contains(name))
}

/// A release with the state of its services.
pub(super) struct Progress<'a> {
    pub(super) group: &'a str,
    pub(super) release: &'a ProjectRelease,
    /// Looks up a service by group and name.
    pub(super) facts: &'a dyn Fn(&str, &str) -> Option<ServiceFacts>,
    /// Looks up the claim of the named service on the place of an orphan.
    pub(super) claim: &'a dyn Fn(&str, &ObjectKey) -> Claim,
    /// Says whether the last working generation of the named service depends on another service.
    pub(super) relies_on: &'a dyn Fn(&str, &ObjectKey) -> bool,
    /// Finds a step that has left the project, and still runs.
    pub(super) running_former_step: &'a dyn Fn() -> Option<String>,
    /// The wait for a step whose node is down, once it has been looked for.
    pub(super) lost_step: OnceCell<Option<GateState>>,
}

impl Progress<'_> {
    fn service(&self, name: &str) -> Option<ServiceFacts> {
        (self.facts)(self.group, name)
    }

    /// Returns whether a rollback has replaced the generation that this release gave a service.
    fn is_rolled_back(&self, name: &str, facts: &ServiceFacts) -> bool {
        facts.is_rollback && self.release.services.get(name).is_none_or(|it| facts.generation > *it)
    }

    fn displaced_by<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Orphan> {
        self.release.orphans.iter().filter(move |orphan| orphan.successors.contains(name))
    }

    /// Returns the other services that share the place of a stopped orphan with this one.
    pub(super) fn partners_of<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s String> {
        let orphans = self.displaced_by(name).filter(|orphan| orphan.is_displaced);
        let successors = orphans.flat_map(|orphan| &orphan.successors);

        successors.filter(move |other| *other != name && self.release.services.contains_key(*other))
    }

    /// An orphan can only return if all its successors leave, so they succeed or fail together.
    /// Returns what the others mean for one of them, unless they all work.
    pub(super) fn verdict_of_partners(&self, name: &str) -> Option<ReleaseStatus> {
        let steps = self.steps_state();

        for partner in self.partners_of(name) {
            if let Some(why) = self.failure_of(partner, steps.as_ref()) {
                let message = format!("`{partner}` has failed in the same orphan's place: {why}");
                return Some(ReleaseStatus::new(ReleaseState::Failed, message));
            }
        }

        let works = |partner: &String| {
            !self.release.gates.contains_key(partner)
                && self.service(partner).is_some_and(|facts| facts.is_settled)
        };
        (!self.partners_of(name).all(works)).then(|| ReleaseState::Progressing.into())
    }

    /// Returns the services that must not start their current generation, by group and name.
    pub(super) fn gate_states(&self) -> Vec<(ServiceKey, GateState)> {
        let steps = self.steps_state();
        let mut gate_states = Vec::new();

        for (name, gate) in &self.release.gates {
            if self.service(name).is_some_and(|facts| self.is_rolled_back(name, &facts)) {
                continue;
            }
            // A gate holds until its removal is stored, so that a new leader never closes it again.
            let gate_state = self.gate_state(name, gate, steps.as_ref());
            let gate_state = gate_state.unwrap_or_else(|| self.successor_state(name));
            gate_states.push((ServiceKey::new(self.group, name), gate_state));
        }

        for Orphan { key, .. } in self.release.orphans.iter().filter(|it| it.is_displaced) {
            gate_states.push((key.service(), GateState::Displaced));
        }
        gate_states
    }

    fn successor_state(&self, name: &str) -> GateState {
        let orphan = self.displaced_by(name).next();
        let message = orphan.map(|orphan| format!("waiting for `{}` to stop", orphan.key.short()));
        GateState::Waiting(message.unwrap_or_default())
    }

    /// Returns what keeps a gate closed, apart from orphans.
    fn gate_state(&self, name: &str, gate: &Gate, steps: Option<&GateState>) -> Option<GateState> {
        if let Some(failure) = &gate.failure {
            return Some(GateState::Withdrawn(failure.clone()));
        }
        if !self.release.services.contains_key(name) {
            return Some(GateState::Waiting(
                "it left the project before it was released".to_owned(),
            ));
        }

        let steps = steps.filter(|_| gate.awaits_steps).cloned();
        let previous_run =
            gate.awaits_previous_run.then(|| self.previous_run_state(name)).flatten();
        let is_step = self.release.steps.contains(name);
        let dependencies = gate.after.iter().filter_map(|dependency| {
            if is_step && self.release.steps.contains(dependency) {
                self.wait_for_earlier_step(dependency)
            } else {
                self.wait_for(dependency)
            }
        });

        let state = dependencies.chain(steps).chain(previous_run).max();
        state.or_else(|| is_step.then(|| self.running_step_state(name)).flatten())
    }

    /// Returns the services that have to be placed before a step of this release finds a node.
    pub(super) fn followed_services(&self) -> impl Iterator<Item = String> {
        let steps = self.release.steps.intersection(&self.release.changed);
        let started = steps.filter(|step| !self.release.gates.contains_key(*step));
        started.filter_map(|step| self.service(step)?.awaits_placement_of)
    }

    /// A step without a node lets the services pass, so that they get placed, but not the next step.
    fn wait_for_earlier_step(&self, name: &str) -> Option<GateState> {
        self.wait_for(name).or_else(|| {
            let has_completed = !self.release.gates.contains_key(name)
                && self.service(name).is_some_and(|facts| facts.has_completed);
            (!has_completed).then(|| self.waiting_for(name))
        })
    }

    /// A step that an earlier release has started may still run, wherever it stands in the order.
    fn running_step_state(&self, name: &str) -> Option<GateState> {
        let state = self.release.steps.iter().filter(|other| *other != name).find_map(|other| {
            if self.release.gates.contains_key(other) {
                self.previous_run_state(other)
            } else {
                self.service(other)?.is_running.then(|| self.waiting_for(other))
            }
        });

        state.or_else(|| {
            let former = (self.running_former_step)()?;
            let job = format!("{}/{former}", self.group);
            self.lost_run_state(&former).or(Some(GateState::Waiting(format!(
                "waiting for `{job}` of an earlier release to end; `smrctl stop {job}` cancels it"
            ))))
        })
    }

    fn waiting_for(&self, name: &str) -> GateState {
        let is_step = self.release.steps.contains(name);

        // All steps wait behind one that is lost, and only a user may end that. So everybody names it.
        let lost = if is_step {
            let find = || {
                let former = (self.running_former_step)();
                self.release.steps.iter().chain(&former).find_map(|step| self.lost_run_state(step))
            };
            self.lost_step.get_or_init(find).clone()
        } else {
            self.lost_run_state(name)
        };
        lost.unwrap_or_else(|| {
            let goal = if is_step { " to complete" } else { "" };
            GateState::Waiting(format!("waiting for `{}/{name}`{goal}", self.group))
        })
    }

    fn lost_run_state(&self, name: &str) -> Option<GateState> {
        let facts = self.service(name)?;
        let is_given_up = facts.runs_previous && self.is_cancelled(name, &facts);

        facts.lost_run.filter(|_| !is_given_up).map(|run| GateState::Waiting(run.message()))
    }

    /// Returns whether a user has restarted a job since this release, which cancels its previous run.
    fn is_cancelled(&self, name: &str, facts: &ServiceFacts) -> bool {
        facts.is_restart && self.release.services.get(name).is_some_and(|it| facts.generation > *it)
    }

    fn steps_state(&self) -> Option<GateState> {
        self.release.steps.iter().filter_map(|step| self.wait_for(step)).max()
    }

    /// Returns why dependents must wait: the service is not ready, or the step has not succeeded.
    fn wait_for(&self, name: &str) -> Option<GateState> {
        let label = format!("`{}/{name}`", self.group);
        let is_step = self.release.steps.contains(name);
        let waiting = Some(self.waiting_for(name));

        // A large apply takes several transactions, and stores the release in the first.
        let released = self.release.services.get(name).copied().unwrap_or_default();
        let Some(facts) = self.service(name).filter(|facts| facts.generation >= released) else {
            return waiting;
        };
        if self.is_rolled_back(name, &facts) {
            return Some(GateState::Failed(format!("{label} was rolled back")));
        }
        // Until its own gate opens, its status may still be that of an earlier attempt.
        if let Some(gate) = self.release.gates.get(name) {
            // Behind a step without a node, it cannot start before the services are placed either.
            let awaits_placement = is_step
                && !gate.after.is_disjoint(&self.release.steps)
                && self.followed_services().next().is_some();
            return waiting.filter(|_| !awaits_placement);
        }

        match facts.status.state {
            ReleaseState::Failed | ReleaseState::RolledBack => {
                Some(GateState::Failed(format!("{label} has failed")))
            }
            _ if facts.has_completed || facts.awaits_placement_of.is_some() => None,
            ReleaseState::Ready if !is_step => None,
            ReleaseState::Monitoring if !is_step && facts.is_checked => None,
            // It becomes ready with its partners, which may be waiting for it.
            ReleaseState::Monitoring
                if facts.is_settled && self.partners_of(name).next().is_some() =>
            {
                None
            }
            _ => waiting,
        }
    }

    /// A migration that is cut off can leave half of a schema, so only a user may cancel one.
    fn previous_run_state(&self, name: &str) -> Option<GateState> {
        let facts = self.service(name)?;
        if !facts.runs_previous || self.is_cancelled(name, &facts) {
            return None;
        }

        let job = format!("{}/{name}", self.group);
        self.lost_run_state(name).or(Some(GateState::Waiting(format!(
            "waiting for the previous run of `{job}` to end; `smrctl restart {job}` cancels that run"
        ))))
    }

    /// Returns the release as it should be stored now.
    pub(super) fn advance(&self) -> ProjectRelease {
        let mut next = ProjectRelease { is_started: true, ..self.release.clone() };
        let steps = self.steps_state();

        for (name, gate) in &self.release.gates {
            let is_rolled_back =
                self.service(name).is_some_and(|it| self.is_rolled_back(name, &it));
            let may_start = self.gate_state(name, gate, steps.as_ref()).is_none();
            let is_removed =
                !self.release.services.contains_key(name) && self.service(name).is_none();

            if is_rolled_back || is_removed || (may_start && self.make_way_for(name, &mut next)) {
                next.gates.remove(name);
            }
        }

        if self.release.status.state != ReleaseState::Ready {
            self.withdraw_failed_successors(steps.as_ref(), &mut next);
            self.withdraw_unused_successors(steps.as_ref(), &mut next);
            self.bring_back_orphans(steps.as_ref(), &mut next);
            next.status = self.judge();
        }
        next
    }

    /// Stops the orphans whose place a service takes. Returns whether all their containers are gone.
    fn make_way_for(&self, name: &str, next: &mut ProjectRelease) -> bool {
        // Beside a successor that has failed, the orphan has to keep serving.
        if self.displaced_by(name).any(|orphan| self.has_failed_successor(orphan)) {
            return false;
        }

        // A large apply stores the release before its services, and what they need is unknown until then.
        let released = self.release.services.get(name).copied().unwrap_or_default();
        let is_stored = self.service(name).is_some_and(|facts| facts.generation >= released);
        if !is_stored && self.displaced_by(name).next().is_some() {
            return false;
        }

        // An orphan whose place nobody claims is brought back, so stopping it would never end.
        let is_in_the_way = |orphan: &Orphan| {
            orphan.successors.contains(name) && (self.claim)(name, &orphan.key).is_wanted
        };
        for orphan in next.orphans.iter_mut().filter(|it| is_in_the_way(it)) {
            orphan.is_displaced = true;
        }

        let mut orphans = self.release.orphans.iter().filter(|it| is_in_the_way(it));
        orphans.all(|orphan| orphan.is_displaced && !self.has_replicas(&orphan.key))
    }

    fn has_failed_successor(&self, orphan: &Orphan) -> bool {
        let mut members =
            orphan.successors.iter().filter(|it| self.release.services.contains_key(*it));

        members.any(|name| {
            self.release.gates.get(name).is_some_and(|gate| gate.failure.is_some())
                || self.service(name).is_some_and(|facts| self.is_rolled_back(name, &facts))
        })
    }

    fn has_replicas(&self, key: &ObjectKey) -> bool {
        key.kind == Kind::Containers
            && (self.facts)(&key.group, &key.name).is_some_and(|facts| facts.has_reachable_replicas)
    }

    /// Takes the new successors of an orphan away once one of its successors has failed. A service
    /// that has served before is not taken away: its rollout rolls it back.
    fn withdraw_failed_successors(&self, steps: Option<&GateState>, next: &mut ProjectRelease) {
        let is_new = |name: &&String| {
            self.service(name).is_some_and(|it| is_newcomer(self.release, name, it.has_been_ready))
        };

        for orphan in self.release.orphans.iter().filter(|orphan| orphan.is_displaced) {
            let failure = orphan.successors.iter().find_map(|name| self.failure_of(name, steps));
            let Some(failure) = failure else { continue };

            for name in orphan.successors.iter().filter(is_new) {
                next.gates.entry(name.clone()).or_default().failure.get_or_insert(failure.clone());
            }
        }
    }

    /// A renamed database may work, and its migration fail. The old code then keeps running and
    /// needs the old name, so the successor goes, unless other code has moved over to it.
    fn withdraw_unused_successors(&self, steps: Option<&GateState>, next: &mut ProjectRelease) {
        let services =
            || self.release.services.keys().filter(|it| !self.release.steps.contains(*it));

        for orphan in self.release.orphans.iter().filter(|orphan| orphan.is_displaced) {
            let mut dependents = services().filter(|name| (self.relies_on)(name, &orphan.key));
            let Some(stranded) = dependents.find(|name| self.failure_of(name, steps).is_some())
            else {
                continue;
            };

            for name in orphan.successors.intersection(&self.release.created) {
                let successor = ObjectKey::new(Kind::Containers, self.group, name);
                if services().any(|other| (self.relies_on)(other, &successor)) {
                    continue;
                }

                let why = format!("`{stranded}` was not released, and needs `{}`", orphan.key.name);
                next.gates.entry(name.clone()).or_default().failure.get_or_insert(why);
            }
        }
    }

    /// Returns why a service of this release will not become ready.
    fn failure_of(&self, name: &str, steps: Option<&GateState>) -> Option<String> {
        let facts = self.service(name).filter(|_| self.release.services.contains_key(name))?;
        if self.is_rolled_back(name, &facts) {
            return Some(format!("`{}/{name}` was rolled back", self.group));
        }

        let Some(gate) = self.release.gates.get(name) else {
            return (facts.status.state == ReleaseState::Failed).then_some(facts.status.message);
        };
        match self.gate_state(name, gate, steps)? {
            GateState::Failed(why) | GateState::Withdrawn(why) => Some(why),
            GateState::Waiting(_) | GateState::Displaced => None,
        }
    }

    /// An orphan stays away only while a successor runs in its place, or is about to.
    fn bring_back_orphans(&self, steps: Option<&GateState>, next: &mut ProjectRelease) {
        for (orphan, next) in self.release.orphans.iter().zip(&mut next.orphans) {
            let needs_place = |name: &String| {
                let claim = (self.claim)(name, &orphan.key);
                claim.is_held || (claim.is_wanted && self.may_start(name, orphan, steps))
            };
            if orphan.is_displaced && !orphan.successors.iter().any(needs_place) {
                next.is_displaced = false;
            }
        }
    }

    /// Returns whether a successor may get a replica without waiting for the orphan once more.
    fn may_start(&self, name: &str, orphan: &Orphan, steps: Option<&GateState>) -> bool {
        self.release.gates.get(name).is_none_or(|gate| {
            self.gate_state(name, gate, steps).is_none() && !self.has_failed_successor(orphan)
        })
    }

    /// Returns the status of the changed service that is furthest from ready.
    fn judge(&self) -> ReleaseStatus {
        let rank = |state: ReleaseState| match state {
            ReleaseState::Ready => 0,
            ReleaseState::Monitoring => 1,
            ReleaseState::Progressing | ReleaseState::Superseded => 2,
            ReleaseState::Canary | ReleaseState::Paused => 3,
            ReleaseState::Removed => 4,
            ReleaseState::Failed => 5,
            ReleaseState::RolledBack => 6,
        };

        let statuses = self.release.changed.iter().map(|name| (name, self.status_of(name)));
        let worst = statuses.max_by_key(|(_, it)| (rank(it.state), !it.message.is_empty()));

        match worst {
            None => ReleaseState::Ready.into(),
            Some((_, status)) if status.message.is_empty() => status,
            Some((name, status)) => {
                ReleaseStatus::new(status.state, format!("`{name}`: {}", status.message))
            }
        }
    }

    fn status_of(&self, name: &str) -> ReleaseStatus {
        let Some(facts) = self.service(name) else {
            return ReleaseStatus::new(ReleaseState::Removed, "it does not exist");
        };
        let is_stored = Some(&facts.generation) >= self.release.services.get(name);
        let is_held = self.release.gates.contains_key(name) && facts.status.state.is_up();

        if self.is_rolled_back(name, &facts) {
            ReleaseState::RolledBack.into()
        } else if !is_stored || is_held {
            ReleaseState::Progressing.into()
        } else {
            facts.status
        }
    }
}
