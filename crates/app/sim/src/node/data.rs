//! A node's plans and fences for the database, with the real `smr-operations`.

use std::task::Poll;

use smr_model::{Reason, VolumeContents};
use smr_operations::{Fence, Fences, Plan, PlanError, Records, StartVerdict, StoredObject};
use smr_reconcile::{ActionError, ActionErrorKind, Outcome};
use smr_scheduler::Cluster;
use smr_state::{Command, KeyValue, RangeQuery, Txn};

use super::{Node, Purpose};
use crate::{
    context::Context,
    database::{self, Process},
    log::LeaderRequest,
    mirror::Object,
    time::Ms,
};

/// The time before a write or a barrier is sent again.
const RETRY_INTERVAL: Ms = 200;

impl Records for Node {
    fn node_id(&self) -> u64 {
        self.id
    }

    fn node_name(&self) -> &str {
        self.mirror.members.get(&self.id).map_or("", |(member, _)| &member.name)
    }

    fn revision(&self) -> u64 {
        self.mirror.revision
    }

    fn range(&self, query: RangeQuery) -> Result<Vec<KeyValue>, PlanError> {
        Ok(smr_state::range(&self.state.view, &query)
            .expect("reading an in-memory map cannot fail")
            .kvs)
    }

    fn decode_object(&self, row: &KeyValue) -> Result<StoredObject, PlanError> {
        let Object { uid, generation, definition, .. } = smr_keyspace::decode(row)?;
        Ok(StoredObject { uid, generation, definition: (*definition).clone() })
    }

    fn sign(&self, text: &str) -> String {
        format!("signed {text}")
    }
}

impl Node {
    pub(crate) fn plan(&self, now: Ms) -> Plan<'_> {
        Plan::new(self, self.clock(now))
    }

    /// Returns the transaction of a decision of a user or the leader, unless it is refused or writes nothing.
    pub(crate) fn decide<T>(
        &self,
        now: Ms,
        decide: impl FnOnce(&mut Plan<'_>) -> Result<T, PlanError>,
    ) -> Option<Txn> {
        let nodes = self.mirror.members.keys().filter_map(|id| self.mirror.node(*id)).collect();
        let cluster = Cluster { now: self.clock(now), nodes, workloads: Vec::new() };
        let mut plan = self.plan(now).with_cluster(&cluster);
        decide(&mut plan).ok()?;
        Some(plan.into_changes().txn).filter(|txn| !txn.then.is_empty())
    }

    /// Returns the leader's writes for the database, and for drains that move it.
    pub(super) fn lead_data(&self, now: Ms) -> Vec<Txn> {
        let key = database::key();
        if !self.mirror.objects.contains_key(&key.object()) {
            return Vec::new();
        }
        let plan = self.plan(now);
        let emptied =
            self.mirror.settings.iter().filter(|(_, (settings, _))| settings.moves_volumes);
        let lists = emptied
            .map(|(node, _)| plan.duties_of_drain(*node))
            .chain([plan.duties_of_object(&key.group, &key.name)]);
        lists
            .flatten()
            .flatten()
            .filter_map(|duty| self.decide(now, |plan| plan.perform(&duty)))
            .collect()
    }

    /// Queues the writes of a plan of this node. It is ready once it has none.
    pub(crate) fn store<T, E>(
        &mut self,
        now: Ms,
        decide: impl FnOnce(&mut Plan<'_>) -> Result<T, E>,
    ) -> Result<Poll<T>, E> {
        let mut plan = self.plan(now);
        let value = decide(&mut plan)?;
        let txn = plan.into_changes().txn;
        if txn.then.is_empty() {
            return Ok(Poll::Ready(value));
        }
        self.process.outbox = Some(txn);
        Ok(Poll::Pending)
    }

    pub(crate) fn contents(&self, now: Ms) -> VolumeContents {
        match self.files.volume {
            _ if !self.engine.volumes.contains_key(database::VOLUME) => VolumeContents::Missing,
            database::EMPTY => VolumeContents::Empty { modified: self.clock(now) },
            _ => VolumeContents::Files(smr_model::FileSample::default()),
        }
    }

    /// Returns the failure of a start that must wait.
    pub(crate) fn check_start(&mut self, now: Ms) -> Option<Outcome> {
        let mut plan = self.plan(now);
        let verdict = plan.judge_start(
            &database::key(),
            database::VOLUME,
            self.contents(now),
            self.clock(now),
        );
        let txn = plan.into_changes().txn;
        if !txn.then.is_empty() {
            self.process.outbox = Some(txn);
        }
        let Reason { code, message } = match verdict.expect("the simulator damages no record") {
            StartVerdict::Allowed => return None,
            StartVerdict::AfterCommit(reason) | StartVerdict::Refused(reason) => reason,
        };
        Some(Outcome::Failed(ActionError { kind: ActionErrorKind::Refused, code, message }))
    }

    /// Sends the queued write, and the barrier that the fences need.
    pub(crate) fn send_data_requests(&mut self, cx: &mut Context<'_>) {
        if let Some(txn) = self.process.outbox.take().filter(|_| cx.now >= self.process.write_at) {
            self.process.write_at = cx.now + RETRY_INTERVAL;
            self.send_request(
                Purpose::Operation,
                LeaderRequest::Propose(Command::Txn(txn), None),
                cx,
            );
        }
        if self.process.fences.needs_barrier() && cx.now >= self.process.barrier_at {
            self.process.barrier_at = cx.now + RETRY_INTERVAL;
            self.send_request(Purpose::Operation, LeaderRequest::ReadIndex, cx);
        }
    }

    pub(super) fn load_fences(&mut self, now: Ms) {
        let files = self.files.fences.values().cloned().map(Some).collect();
        self.process = Process { fences: Fences::new(files), ..Process::default() };
        self.review_fences(now);
    }

    pub(crate) fn raise_fence(&mut self, now: Ms, awaits_switch: bool) {
        let fence = Fence { first: database::key(), sources: [database::VOLUME.to_owned()].into() };
        self.files.fences.insert(database::key(), self.process.fences.raise(fence, awaits_switch));
        self.review_fences(now);
    }

    pub(crate) fn review_fences(&mut self, now: Ms) {
        let mut fences = std::mem::take(&mut self.process.fences);
        let review = fences.review(&self.plan(now)).expect("the simulator damages no record");
        self.process.fences = fences;
        self.process.reviewed = self.mirror.revision;
        self.agent.controller.restrict_copies(review.restrictions);
        self.files.fences.retain(|first, _| !review.obsolete.contains(first));
    }
}
