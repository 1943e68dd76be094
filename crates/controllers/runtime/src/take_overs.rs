//! Carries out take-overs from Compose and Swarm. `smr-takeover` decides; this module asks and executes.
//!
//! A take-over is a task of the node, so a client that loses its connection leaves no site down.

mod commands;
mod engine;
mod leases;
mod local_undos;
mod planning;
mod read_objects;
mod runner;
mod saved;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use smr_control::{Actor, ApplyRequest, Control, Error, TakeOvers, TakingOver};
use smr_keyspace::{MEMBERS, TAKE_OVERS};
use smr_takeover::{Plan, Refusal, TakeOver};
use smr_wire::{
    ApiError, ApplyQuery, TakeOverLease, TakeOverLeaseState, TakeOverPhase, TakeOverRequest,
    TakeOverView,
};
use tokio::sync::Notify;

pub use self::local_undos::LocalUndos;
use self::{
    leases::Leases,
    runner::{PendingApply, Runner},
};
use crate::other_nodes::{OtherNodes, forwarded_error};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The take-overs of this node.
#[derive(Clone)]
pub struct NodeTakeOvers {
    others: OtherNodes,
    local_undos: LocalUndos,
    leases: Arc<Mutex<Leases>>,
    /// Tells that a lease has a new expiry.
    renewed: Arc<Notify>,
    /// Tells that a task has ended.
    ended: Arc<Notify>,
    /// The names of those that a task of this process works on.
    running: Arc<Mutex<BTreeSet<String>>>,
}

/// The right to work on a take-over in this process.
struct Claim {
    running: Arc<Mutex<BTreeSet<String>>>,
    ended: Arc<Notify>,
    name: String,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.name);
        self.ended.notify_one();
    }
}

fn is_undone(record: &TakeOver) -> bool {
    matches!(record.phase, TakeOverPhase::Undone | TakeOverPhase::Failed)
}

fn refuse(message: impl Into<String>, hint: impl Into<String>) -> ApiError {
    Error::from(vec![Refusal::new(message, hint)]).into()
}

fn in_progress(name: &str) -> ApiError {
    refuse(format!("a take-over of `{name}` is in progress"), "try again when it has ended")
}

impl NodeTakeOvers {
    /// Creates it. Run [`watch_leases`](Self::watch_leases) beside it, and on a manager [`resume`](Self::resume).
    ///
    /// # Errors
    /// Why the leases in the data directory cannot be read.
    pub fn new(
        others: OtherNodes,
        local_undos: LocalUndos,
        data_dir: &Path,
    ) -> Result<Self, String> {
        Ok(Self {
            others,
            local_undos,
            leases: Arc::new(Mutex::new(Leases::load(data_dir)?)),
            renewed: Arc::default(),
            ended: Arc::default(),
            running: Arc::default(),
        })
    }

    fn control(&self) -> &Control {
        &self.others.control
    }

    fn claim(&self, name: &str) -> Option<Claim> {
        let is_new =
            self.running.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned());
        is_new.then(|| Claim {
            running: Arc::clone(&self.running),
            ended: Arc::clone(&self.ended),
            name: name.to_owned(),
        })
    }

    /// Continues the take-overs that an earlier process or a removed node has left, until it is dropped.
    pub async fn resume(self) {
        let mut changes = self.control().reflector([TAKE_OVERS.range(), MEMBERS.range()]);
        loop {
            match self.resume_abandoned() {
                Ok(()) => tokio::select! {
                    () = changes.changed() => {}
                    () = self.ended.notified() => {}
                },
                Err(error) => {
                    tracing::debug!(%error, "cannot look for interrupted take-overs yet");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn resume_abandoned(&self) -> Result<(), String> {
        let control = self.control();

        for name in control.keys(&TAKE_OVERS).map_err(|error| error.to_string())? {
            let Some(record) = self.abandoned(&name).map_err(|error| error.to_string())? else {
                continue;
            };
            let Some(claim) = self.claim(&name) else { continue };

            self.runner(record, Actor::node(control.node_name()), None).resume(claim);
        }

        // The undo of a lease lasts until its runner ends that.
        for name in
            self.local_undos.names().into_iter().filter(|name| !self.leases().contains(name))
        {
            let stored = control.projects().take_over(&name).map_err(|error| error.to_string())?;
            if stored
                .is_none_or(|(record, _)| is_undone(&record) || record.runner != control.node_id())
            {
                self.local_undos.remove(&name)?;
            }
        }
        Ok(())
    }

    fn runner(&self, record: TakeOver, actor: Actor, release: Option<PendingApply>) -> Runner {
        let is_undone = self.local_undos.contains(&record.name);
        Runner {
            control: self.control().clone(),
            node: self.clone(),
            may_be_applied: release.is_none(),
            may_be_stopping: record.phase == TakeOverPhase::Parking && !is_undone,
            record,
            revision: 0,
            actor,
            release,
        }
    }

    /// Returns an unfinished record if it is this node's to continue.
    fn abandoned(&self, name: &str) -> Result<Option<TakeOver>, Error> {
        let control = self.control();
        let Some((record, _)) = control.projects().take_over(name).ok().flatten() else {
            return Ok(None);
        };
        // After a power cut, the node may have undone a take-over that the cluster knows as complete.
        let is_unfinished = if self.local_undos.contains(name) {
            !is_undone(&record)
        } else {
            record.phase.is_active()
        };
        if !is_unfinished {
            return Ok(None);
        }

        let managers: Vec<u64> =
            control.nodes().members()?.iter().filter(|it| !it.restricted).map(|it| it.id).collect();
        let runner = if managers.contains(&record.runner) {
            Some(&record.runner)
        } else {
            managers.iter().min()
        };
        Ok((runner == Some(&control.node_id())).then_some(record))
    }

    /// Stores the record and begins the work, also if the client goes away meanwhile.
    async fn start(
        &self,
        record: TakeOver,
        actor: Actor,
        release: Option<PendingApply>,
    ) -> Result<(), ApiError> {
        let claim = self.claim(&record.name).ok_or_else(|| in_progress(&record.name))?;
        let runner = self.runner(record, actor, release);

        let starting = tokio::spawn(async move {
            let revision = runner
                .control
                .projects()
                .store_take_over(&runner.record, &|stored| !stored.phase.is_active())
                .await?;
            Runner { revision, ..runner }.spawn(claim);
            Ok::<_, Error>(())
        });
        let started = starting
            .await
            .map_err(|error| ApiError::new(smr_wire::Code::Internal, error.to_string()))?;
        Ok(started?)
    }
}

#[async_trait]
impl TakeOvers for NodeTakeOvers {
    async fn begin(
        &self,
        request: TakeOverRequest,
        query: ApplyQuery,
        actor: Actor,
    ) -> Result<TakeOverView, ApiError> {
        let control = self.control();
        control.barrier().await?;

        let source = query.source.as_deref().unwrap_or("<request>");
        let mut apply = smr_control::decode_apply(&request.documents, source, &query)?;
        let nodes = control.nodes().neighbours(false).await?;

        let mut plan = match &request.swarm {
            Some(swarm) => planning::from_swarm(control, swarm, &apply, &nodes).await?,
            None => {
                let node = planning::find_project(control, &apply, &nodes, query.mounts_here)?;

                // On the server itself, no broken link can come between the stop and the start.
                let is_manager =
                    control.nodes().member(node.node_id)?.is_some_and(|it| !it.restricted);
                if node.node_id != control.node_id()
                    && is_manager
                    && request.on_behalf_of.is_empty()
                {
                    let (client, _) = self.others.client(node.node_id).await?;
                    let request = TakeOverRequest { on_behalf_of: actor.name, ..request };
                    return client.take_over(&query, &request).await.map_err(forwarded_error);
                }
                planning::keep_ports_on_host(&mut apply.definitions);
                planning::from_compose(control, node, &apply).await?
            }
        };
        // The plan would describe the half-moved containers of that take-over.
        if control.projects().take_over(&plan.record.name)?.is_some_and(|it| it.0.phase.is_active())
        {
            return Err(in_progress(&plan.record.name));
        }
        planning::add_cluster_facts(control, &apply, &mut plan)?;

        let Plan { record, lines, refusals } = plan;
        if !refusals.is_empty() {
            return Err(Error::from(refusals).into());
        }

        // Whatever the apply would refuse is found while the old containers still run.
        let taking_over = Some(TakingOver { record: Arc::new(record.clone()), revision: 0 });
        let preview = ApplyRequest { dry_run: true, taking_over, ..apply.clone() };
        let warnings = control.objects().apply_request(preview, &actor).await?.warnings;

        let view = TakeOverView { plan: lines, warnings, ..record.view() };
        if !query.dry_run {
            let release =
                PendingApply { apply, timeout: Duration::from_secs(request.timeout_seconds) };
            self.start(record, actor, Some(release)).await?;
        }
        Ok(view)
    }

    async fn hand_back(
        &self,
        name: &str,
        dry_run: bool,
        actor: Actor,
    ) -> Result<TakeOverView, ApiError> {
        let control = self.control();
        control.barrier().await?;
        let (mut record, plan) = planning::back_to_swarm(control, name).await?;

        record.hand_back(control.node_id());
        let view = TakeOverView { plan, ..record.view() };
        if !dry_run {
            self.start(record, actor, None).await?;
        }
        Ok(view)
    }

    async fn renew_lease(&self, lease: TakeOverLease) -> Result<TakeOverLeaseState, ApiError> {
        self.answer_renewal(lease).await
    }
}
