//! A simulated agent. Like `smr-agent`, it drives the real replica controller, but with the
//! simulated keyspace, engine and clock.

mod reporter;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_endpoints::{CLUSTER, Endpoint, Endpoints, ExposedPorts, LocalEndpoints};
use smr_ingress::Exposures;
use smr_keyspace::list_together;
use smr_model::{ListedVolume, NodeVolumes, ReasonCode, ReplicaKey, ReplicaVolumes, VolumeClaim};
use smr_reconcile::{
    Action, ActionError, ActionErrorKind, ActionKind, ContainerSlot, Outcome, Role,
};
use smr_replicas::{Command, Controller, ListedContainer, PREFIXES};
use smr_state::{Cache as _, Event, KeyValue, MemoryView};

use self::reporter::Reporter;
use crate::{
    bug::Bug,
    context::{Context, WorldEffect},
    engine::{Engine, EngineOp, Job},
    mirror::Mirror,
    time::Ms,
};

/// How long a restarted node waits to catch up.
const CATCH_UP_TIMEOUT: Ms = 3000;
/// The interval between full resyncs.
const RESYNC_INTERVAL: Ms = 30_000;
/// The retry interval for an unreachable engine.
const RETRY_INTERVAL: Ms = 500;

/// A claim on the volumes of a replica that this node is about to use.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub(crate) key: ReplicaKey,
    job: u64,
    pub(crate) claims: Vec<VolumeClaim>,
}

/// The agent of one node.
pub(crate) struct Agent {
    me: u64,
    pub(crate) controller: Controller<Mirror>,
    /// The deadline for catching up. Until the local copy is known to be current, or until this
    /// time, no action starts.
    pub(crate) catch_up_until: Option<Ms>,
    /// The last job number (`jobs`) and the job in progress for each replica (`busy`).
    last_job: u64,
    busy: BTreeMap<ReplicaKey, (u64, ActionKind)>,
    /// A container list in flight from the engine, with the change counter from when it was
    /// requested.
    list: Option<(u64, Vec<ListedContainer>)>,
    list_at: Ms,
    resync_at: Ms,
    /// Claims that must be persisted before a container may start.
    claims: Vec<Claim>,
    /// The volumes being searched for, and the revision that the result covers.
    search: Option<(BTreeSet<String>, u64)>,
    pub(crate) reporter: Reporter,
    endpoints: Endpoints,
    pub(crate) exposures: Exposures,
    pub(crate) local_endpoints: LocalEndpoints,
}

/// Reads the controller's full input and its revision.
fn read_all(view: &MemoryView) -> (u64, Vec<KeyValue>) {
    read(view, &PREFIXES)
}

fn read(view: &MemoryView, prefixes: &[&str]) -> (u64, Vec<KeyValue>) {
    let found = list_together(prefixes, |query| smr_state::range(view, query));
    found.expect("reading an in-memory map cannot fail")
}

fn read_exposures(view: &MemoryView) -> Exposures {
    let (revision, kvs) = read(view, Exposures::PREFIXES);
    let mut exposures = Exposures::default();
    exposures.replace(revision, &kvs);
    exposures
}

impl Agent {
    /// Creates the agent from the stored state.
    pub(crate) fn new(me: u64, now: Ms, view: &MemoryView, mirror: &Mirror) -> Self {
        let (revision, kvs) = read_all(view);
        let controller = Controller::new(me, &format!("n{me}"), revision, &kvs, mirror);
        let mut endpoints = Endpoints::new(me);
        endpoints.replace(revision, &kvs);
        let serving = controller.statuses().map(|(key, it)| (key.clone(), it.serving.clone()));
        let serving = serving.filter(|(_, addresses)| !addresses.is_empty());
        let mut local_endpoints =
            LocalEndpoints { replicas: serving.collect(), ..LocalEndpoints::default() };
        for (key, status) in controller.statuses() {
            local_endpoints.set_exposed(key, ExposedPorts::from_status(status));
        }
        Self {
            me,
            controller,
            endpoints,
            exposures: read_exposures(view),
            local_endpoints,
            catch_up_until: Some(now + CATCH_UP_TIMEOUT),
            last_job: 0,
            busy: BTreeMap::new(),
            list: None,
            list_at: 0,
            resync_at: now + RESYNC_INTERVAL,
            claims: Vec::new(),
            search: None,
            reporter: Reporter::new(me),
        }
    }

    /// Reloads after the local copy was replaced by a snapshot.
    pub(crate) fn reload(&mut self, view: &MemoryView, mirror: &Mirror) {
        let (revision, kvs) = read_all(view);
        self.controller.load(revision, &kvs, mirror);
        self.endpoints.replace(revision, &kvs);
        self.exposures = read_exposures(view);
    }

    /// Applies keyspace changes.
    pub(crate) fn apply_events(&mut self, revision: u64, events: &[Event], mirror: &Mirror) {
        self.controller.apply_events(revision, events, mirror);
        self.endpoints.apply(revision, events);
        self.exposures.apply(revision, events);
    }

    /// Returns the endpoints that this node sends connections to.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = Endpoint<'_>> {
        self.endpoints.all(&self.local_endpoints).filter(|it| it.network == CLUSTER)
    }

    /// Returns whether the agent has listed the containers since it or the engine last started.
    pub(crate) fn has_listed(&self, engine: &Engine) -> bool {
        engine.up && !engine.needs_listing && self.reporter.is_engine_ready()
    }

    /// Advances the agent's timers and reconciles.
    pub(crate) fn tick(
        &mut self,
        clock: Timestamp,
        view: &MemoryView,
        mirror: &Mirror,
        engine: &mut Engine,
        cx: &mut Context<'_>,
    ) {
        self.observe(engine);
        if let Some((change_counter, containers)) = self.list.take()
            && engine.up
            && self.controller.apply_container_list(clock, change_counter, &containers)
        {
            self.reporter.set_engine_ready(true);
        }
        if engine.needs_listing || cx.now >= self.list_at {
            engine.needs_listing = false;
            self.list(engine, cx);
        }
        if engine.up
            && let Some((searched, revision)) = self.search.take()
        {
            self.list_volumes(&searched, revision, engine, cx);
        }
        if self.catch_up_until.is_some_and(|until| cx.now >= until) {
            self.catch_up_until = None;
            self.controller.begin();
        }
        if cx.now >= self.resync_at {
            self.resync_at = cx.now + RESYNC_INTERVAL;
            self.controller.resync(&read_all(view).1);
        }
        loop {
            self.controller.reconcile(clock, mirror);
            for (key, addresses) in self.controller.take_address_changes() {
                self.local_endpoints.version += 1;
                self.local_endpoints.containers.insert(key, addresses);
            }
            let commands = self.controller.take_commands();
            if commands.is_empty() {
                break;
            }
            for command in commands {
                self.execute(command, clock, cx);
            }
        }
        if self.has_listed(engine) && self.catch_up_until.is_none() {
            engine.bridge.release_unused();
        }
    }

    /// Reports the engine's volumes, and whether the searched ones contain data.
    fn list_volumes(
        &mut self,
        searched: &BTreeSet<String>,
        revision: u64,
        engine: &Engine,
        cx: &Context<'_>,
    ) {
        let is_reported = cx.bug != Some(Bug::HideVolumes);
        let volumes = engine.volumes.iter().filter(|_| is_reported).map(|(name, count)| {
            let has_data = searched.contains(name).then_some(*count > 0);
            (name.clone(), ListedVolume { has_data, is_forgotten: false })
        });
        self.reporter.list_volumes(NodeVolumes {
            revision,
            volumes: volumes.collect(),
            ..NodeVolumes::default()
        });
    }

    /// Passes the engine's events to the controller.
    fn observe(&mut self, engine: &mut Engine) {
        for event in std::mem::take(&mut engine.events) {
            self.controller.container_changed(&event);
        }
    }

    /// Requests the container list from the engine; it arrives on the next tick.
    fn list(&mut self, engine: &Engine, cx: &Context<'_>) {
        if !engine.up {
            self.list_at = cx.now + RETRY_INTERVAL;
            self.controller.engine_down("the engine is not responding");
            return self.reporter.set_engine_ready(false);
        }
        self.list_at = cx.now + RESYNC_INTERVAL;
        let managed = engine.containers.values().filter_map(|container| {
            let replica = match &container.labels {
                Some(labels) if labels.node == self.me => labels.replica.clone(),
                None if cx.bug == Some(Bug::ForgetOwnership) => replica_from_name(&container.name)?,
                _ => return None,
            };
            Some(ListedContainer {
                replica,
                part: ContainerSlot::classify(Role::Main, &container.name),
                observed: container.observed.clone(),
                addresses: container.addresses(),
                addresses_v6: BTreeMap::new(),
                images: None,
            })
        });
        self.list = Some((self.controller.change_counter(), managed.collect()));
    }

    fn execute(&mut self, command: Command, clock: Timestamp, cx: &mut Context<'_>) {
        match command {
            Command::Run { key, action } => {
                cx.log(self.me, || format!("{key}: {action}"));
                self.last_job += 1;
                self.busy.insert(key.clone(), (self.last_job, action.kind()));
                if let Action::Claim { claims } = action {
                    return self.claims.push(Claim { key, job: self.last_job, claims });
                }
                let job = Job { number: self.last_job, what: EngineOp::from_action(action) };
                cx.out.push(WorldEffect::Engine { node: self.me, key, job });
            }
            Command::Cancel(key) => {
                let Some((_, kind)) = self.busy.remove(&key) else { return };
                let problem = ActionError {
                    kind: ActionErrorKind::Cancelled,
                    code: ReasonCode::Cancelled,
                    message: "no longer needed".to_owned(),
                };
                self.controller.action_finished(clock, &key, kind, Outcome::Failed(problem));
            }
            Command::Report(report) => {
                for event in &report.events {
                    cx.log(self.me, || format!("{} {} {}", report.key, event.kind, event.message));
                }

                let serving = report.status.as_ref().map(|status| match cx.bug {
                    Some(Bug::ServeUnready) => status.addresses.clone(),
                    _ => status.serving.clone(),
                });
                let local = &mut self.local_endpoints;
                local.set_condition(
                    &report.key,
                    report.status.as_deref().and_then(smr_endpoints::Condition::from_status),
                );
                local.version += 1;
                local.set_exposed(
                    &report.key,
                    report.status.as_deref().and_then(ExposedPorts::from_status),
                );
                match serving.filter(|addresses| !addresses.is_empty()) {
                    Some(addresses) => local.replicas.insert(report.key.clone(), addresses),
                    None => local.replicas.remove(&report.key),
                };
                self.reporter.add(report);
            }
            Command::List(delay) => {
                let delay = Ms::try_from(delay.as_millis()).unwrap_or(Ms::MAX);
                self.list_at = self.list_at.min(cx.now + delay);
            }
            Command::FindVolumes { volumes, revision } => self.search = Some((volumes, revision)),
            // Networks are not simulated.
            Command::Reconnect { .. }
            | Command::InstallRoutes(_)
            | Command::ForgetRoutes(_)
            | Command::SyncSeeds { .. }
            | Command::RewriteSecrets { .. }
            | Command::CheckPrimary { .. }
            | Command::UpdateInfrastructure
            | Command::CheckInfrastructure
            | Command::NeedNetworks(_)
            | Command::Settled(_) => {}
        }
    }

    /// Handles the result of an engine job, after processing the engine's pending events.
    pub(crate) fn on_engine_result(
        &mut self,
        key: &ReplicaKey,
        job: &Job,
        outcome: Outcome,
        clock: Timestamp,
        engine: &mut Engine,
    ) {
        self.observe(engine);
        self.finish_job(key, job.number, outcome, clock);
    }

    fn finish_job(&mut self, key: &ReplicaKey, job: u64, outcome: Outcome, clock: Timestamp) {
        let Some((_, kind)) = self.busy.get(key).copied().filter(|(busy, _)| *busy == job) else {
            return;
        };
        self.busy.remove(key);
        self.controller.action_finished(clock, key, kind, outcome);
    }

    /// Takes the claims that need to be persisted.
    pub(crate) fn take_claims(&mut self) -> Vec<Claim> {
        std::mem::take(&mut self.claims)
    }

    /// Handles the result of a claim: the replica's volume record, or an error code.
    pub(crate) fn on_claim_result(
        &mut self,
        claim: &Claim,
        known: Result<ReplicaVolumes, ReasonCode>,
        clock: Timestamp,
    ) {
        let outcome = known.map_or_else(
            |code| {
                let message = format!("{code}, simulated");
                let kind = ActionErrorKind::Refused;
                Outcome::Failed(ActionError { kind, code, message })
            },
            Outcome::Claimed,
        );
        self.finish_job(&claim.key, claim.job, outcome, clock);
    }
}

/// Derives a replica from a container name, for the injected bug that ignores labels.
fn replica_from_name(name: &str) -> Option<ReplicaKey> {
    let [group, object, index] = name.split('-').collect::<Vec<_>>().try_into().ok()?;
    Some(ReplicaKey::new(group, object, index.parse().ok()?))
}
