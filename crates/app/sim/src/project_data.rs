//! Backs up and restores a project with the real plans, machines and fences of `smr-operations`, on a
//! model of three nodes.
//!
//! `app` writes a file each second, and then has `db` list it. `web` has no data. Each has a node of its own.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use smr_keyspace::{
    ASSIGNMENTS, JOB_RUNS, LOCATIONS, MEMBERS, OBJECTS, PROJECT_RESTORES, STATUSES,
};
use smr_model::{
    DataJob, EngineState, PartStage, ReplicaKey, ReplicaState, ReplicaStatus, SourceName,
    spec::BackupMode,
};
use smr_operations::{
    BackupCommand, Clock, Duty, Fence, Fences, Machine as _, Plan, ProjectRestoreRequest, Records,
    Restore, RestoreCommand, RunKey, RunResult, VolumeBackup, data_job_key,
};
use smr_reconcile::{Access, Cause, ContainerKind, DataFacts, access};
use smr_state::MemoryView;

use crate::{
    Check, Failure,
    plain_keyspace::{Keyspace, Reader, rows},
};

const GROUP: &str = "shop";
const MAX_PAUSE: u64 = 30;
/// How long a killed smr stays away. It is back before its node counts as down.
const RESTART: u64 = 3;
/// After a power cut, the leader notices only when the others have had to resume by themselves.
const DOWN_AFTER: u64 = MAX_PAUSE + 10;
/// When that node reaches the others again.
const ISOLATION: u64 = DOWN_AFTER + 10;

/// What a user asks of the project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectOperation {
    /// A backup that pauses both services.
    Backup,
    /// A restore of both. If it leaves the project stopped, the user repeats it.
    Restore,
}

/// What befalls the node that has just executed a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectCrash {
    /// smr is killed, and the containers stay.
    Kill,
    /// The node restarts without a link to the others, with its keyspace from before the request.
    PowerCut,
}

/// What a volume has during a restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Data {
    #[default]
    Present,
    Half,
    Restored,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Backup(BackupCommand),
    Restore(RestoreCommand),
    /// What the agent does after the machine of a backup.
    Resume,
    Tag,
}

/// A claimed run.
struct Work {
    key: RunKey,
    began: u64,
    backup: VolumeBackup,
    restore: Restore,
    /// The current step, and when it began.
    step: Option<(Step, u64)>,
    is_alone: bool,
}

struct Node {
    id: u64,
    replica: ReplicaKey,
    runs: bool,
    paused_at: Option<u64>,
    data: Data,
    /// The last file that its volume has or lists.
    last_file: u64,
    /// The same in its snapshot, and whether that has the project's name.
    snapshot: (u64, bool),
    fence: Option<Fence>,
    /// Whether its own run keeps it stopped.
    is_stopped: bool,
    work: Option<Work>,
    crash: Option<(ProjectCrash, u64)>,
}

fn fail<T>(check: Check, message: String) -> Result<T, Failure> {
    Err(Failure { check, message })
}

impl Node {
    fn new(keyspace: &mut Keyspace, id: u64, name: &str) -> Self {
        let (replica, now) = (ReplicaKey::new(GROUP, name, 1), keyspace.now());
        let member = json!({"id": id, "name": name, "peer": "a:1", "epoch": 1, "joined": now});
        keyspace.put(&MEMBERS.key(id), &member);
        let assignment = json!({"node": id, "uid": "u", "generation": 1, "since": now});
        keyspace.put(&ASSIGNMENTS.key(&replica), &assignment);

        let backup = if name == "web" { "" } else { ", backup: {to: ops/offsite}" };
        let text = format!(
            "kind: containers\nmeta: {{group: {GROUP}, name: {name}}}\nspec: {{image: i, tag: t{backup}}}"
        );
        let definition =
            smr_model::parse(&text, &SourceName::new("model")).documents.remove(0).definition;
        keyspace.put(&OBJECTS.key(definition.key()), &json!(definition));
        if !backup.is_empty() {
            let volume = json!({"type": "image", "source": name, "mountPoint": "/data", "node": id, "since": now});
            keyspace.put(&LOCATIONS.key(&replica), &json!({"volumes": [volume]}));
        }
        Self {
            id,
            replica,
            runs: false,
            paused_at: None,
            data: Data::Present,
            last_file: 0,
            snapshot: (0, false),
            fence: None,
            is_stopped: false,
            work: None,
            crash: None,
        }
    }

    fn writes(&self) -> bool {
        self.runs && self.paused_at.is_none()
    }

    /// Returns what its container may do by this keyspace. `is_behind` holds until a quorum has answered.
    fn access(&self, view: &MemoryView, now: Timestamp, is_behind: bool) -> Access {
        let reader = Reader(view, self.id);
        let plan = Plan::new(&reader, now);
        let files = self.fence.iter().filter(|_| is_behind).cloned().map(Some).collect();
        let review = Fences::new(files).review(&plan).expect("no record is damaged");

        let is_incomplete =
            plan.has_incomplete_restore(&self.replica).expect("no record is damaged");
        let has_row = !rows(view, &PROJECT_RESTORES.key(GROUP).query()).is_empty();
        let causes = [
            is_incomplete.then(|| Cause::IncompleteRestore(self.replica.clone(), String::new())),
            (has_row || self.is_stopped).then_some(Cause::ProjectRestore),
        ];
        let facts = DataFacts {
            of_node: review.restrictions.into(),
            of_replica: causes.into_iter().flatten().collect(),
        };
        access(&[], &self.replica, ContainerKind::Replica, &facts)
    }

    /// Starts or stops its container, and reports that.
    fn reconcile(&mut self, keyspace: &mut Keyspace) {
        let runs = match self.access(&keyspace.view, keyspace.now(), false) {
            Access::Allowed => true,
            Access::NoStart(_) => self.runs,
            Access::MustStop(_) => false,
        };
        if std::mem::replace(&mut self.runs, runs) != runs {
            self.report(keyspace);
        }
    }

    fn report(&self, keyspace: &mut Keyspace) {
        let mut status = ReplicaStatus::new(self.replica.clone(), "", self.id, keyspace.now());
        status.state = if self.runs { ReplicaState::Running } else { ReplicaState::Pending };
        status.engine_state = self.runs.then_some(EngineState::Running);
        keyspace.put(&STATUSES.key((&self.replica, self.id)), &json!(status));
    }

    /// Claims its next run, and fails one that an earlier process has claimed.
    fn look_for_work(&mut self, keyspace: &mut Keyspace) {
        let replica = self.replica.clone();
        for key in keyspace.run_keys().into_iter().filter(|key| key.replica == replica) {
            if keyspace.plan(self.id, |plan| plan.claimed_run(&key)).is_ok_and(|it| it.is_some()) {
                self.finish(keyspace, &key, false);
            } else if let Ok(Some(run)) = keyspace.plan(self.id, |plan| plan.claimable_run(&key)) {
                keyspace.plan(self.id, |plan| plan.claim_run(&key)).expect("no record is damaged");
                let max_pause = Duration::from_secs(MAX_PAUSE);
                self.work = Some(Work {
                    key,
                    began: keyspace.second,
                    backup: VolumeBackup::new(BackupMode::Pause, max_pause, run.part.as_deref()),
                    restore: Restore::of_files(false, true).in_project(),
                    step: None,
                    is_alone: false,
                });
                return;
            }
        }
    }

    fn finish(&mut self, keyspace: &mut Keyspace, key: &RunKey, has_succeeded: bool) {
        (self.paused_at, self.is_stopped) = (None, false);
        let exit_code = has_succeeded.then_some(0);
        let result = RunResult { finished: keyspace.now(), exit_code, ..RunResult::default() };
        keyspace.plan(self.id, |plan| plan.finish_run(key, &result)).expect("no record is damaged");
    }

    /// Works on its run. Returns whether that has changed anything.
    fn advance(&mut self, keyspace: &mut Keyspace) -> bool {
        let Some(mut work) = self.work.take() else {
            self.look_for_work(keyspace);
            return false;
        };
        let must_stop = keyspace.plan(self.id, |plan| plan.reason_to_stop(&work.key));
        let step = work.step.or_else(|| Some((work.next_step(keyspace)?, keyspace.second)));
        let (Ok(None), Some((step, since))) = (&must_stop, step) else {
            self.finish(keyspace, &work.key, step.is_none());
            return true;
        };

        let before = Reader(&keyspace.view, self.id).revision();
        let is_done = self.execute(keyspace, &mut work, step, since);
        work.step = match step {
            _ if !is_done => Some((step, since)),
            Step::Resume => Some((Step::Tag, keyspace.second)),
            _ => None,
        };
        if is_done && matches!(step, Step::Tag) {
            self.finish(keyspace, &work.key, !work.is_alone);
        } else {
            self.work = Some(work);
        }
        is_done || self.data == Data::Half || Reader(&keyspace.view, self.id).revision() != before
    }

    /// Returns whether the step is done.
    fn execute(
        &mut self,
        keyspace: &mut Keyspace,
        work: &mut Work,
        step: Step,
        since: u64,
    ) -> bool {
        let (id, second) = (self.id, keyspace.second);
        let mut keep_pace = |keyspace: &mut Keyspace, stage: PartStage, limit: Duration| {
            if !work.is_alone {
                match keyspace.plan(id, |plan| plan.meet(&work.key, stage)) {
                    Ok(met) if met.is_ready() => {}
                    Ok(_) if second - since < limit.as_secs() => return None,
                    _ => work.is_alone = true,
                }
            }
            Some(work.is_alone)
        };
        match step {
            Step::Backup(BackupCommand::Meet(stage, limit)) => {
                return keep_pace(keyspace, stage, limit).is_some();
            }
            Step::Tag => match keep_pace(keyspace, PartStage::Done, VolumeBackup::PATIENCE) {
                Some(is_alone) => self.snapshot.1 = !is_alone,
                None => return false,
            },
            Step::Backup(BackupCommand::PauseWriters) => self.paused_at = Some(second),
            Step::Backup(BackupCommand::LastPass) => self.snapshot.0 = self.last_file,
            Step::Resume => self.paused_at = None,
            Step::Restore(RestoreCommand::Meet(stage)) => {
                return keyspace
                    .plan(id, |plan| plan.meet(&work.key, stage))
                    .is_ok_and(|it| it.is_ready());
            }
            Step::Restore(RestoreCommand::StopWriters) => {
                self.is_stopped = true;
                return !self.runs;
            }
            Step::Restore(RestoreCommand::RaiseFence) => {
                let sources = [self.replica.name.clone()].into();
                self.fence = Some(Fence { first: self.replica.clone(), sources });
            }
            Step::Restore(RestoreCommand::CopyBack) => {
                self.data = if self.data == Data::Half { Data::Restored } else { Data::Half };
                return self.data == Data::Restored;
            }
            Step::Backup(_) | Step::Restore(_) => {}
        }
        true
    }
}

impl Work {
    fn next_step(&mut self, keyspace: &Keyspace) -> Option<Step> {
        let elapsed = Duration::from_secs(keyspace.second - self.began);
        let now = Clock { time: keyspace.now(), elapsed };
        if self.key.job == DataJob::Restore.name() {
            return Some(Step::Restore(self.restore.step(now).ok()??.command));
        }
        Some(self.backup.step(now).ok()?.map_or(Step::Resume, |it| Step::Backup(it.command)))
    }
}

struct Project {
    keyspace: Keyspace,
    /// The keyspace before the request.
    stale: MemoryView,
    /// Those of `app`, `db` and `web`.
    nodes: [Node; 3],
    /// The position of the node that acts only every fourth second.
    slow: usize,
    commands: usize,
    crash: Option<(usize, ProjectCrash)>,
}

impl Project {
    fn request(&mut self, operation: ProjectOperation) -> Result<(), Failure> {
        let snapshots = self.nodes[..2].iter().map(|it| (it.replica.clone(), "5eed".to_owned()));
        let restore =
            ProjectRestoreRequest { snapshots: snapshots.collect(), ..Default::default() };
        let requested = self.keyspace.plan(3, |plan| match operation {
            ProjectOperation::Backup => plan.request_project_backup(GROUP),
            ProjectOperation::Restore => plan.request_project_restore(GROUP, &restore),
        });
        requested.map(drop).or_else(|error| fail(Check::OperationsEnd, error.to_string()))
    }

    /// Runs until all runs have ended, and every node has been back for some seconds.
    fn settle(&mut self) -> Result<(), Failure> {
        let mut calm = 0;
        for _ in 0..300 {
            self.tick()?;
            let runs = rows(&self.keyspace.view, &JOB_RUNS.query());
            let is_busy =
                JOB_RUNS.readable(&runs).any(|(_, run, _)| run.progress.state.is_active())
                    || self.nodes.iter().any(|node| node.crash.is_some());
            calm = if is_busy { 0 } else { calm + 1 };
            if calm > 8 {
                return Ok(());
            }
        }
        fail(Check::OperationsEnd, "a run of the project does not end".to_owned())
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.keyspace.second += 1;
        let jobs = self.nodes[..2].iter().flat_map(|node| {
            [DataJob::Backup, DataJob::Restore].map(|job| data_job_key(&node.replica, job))
        });
        let duties: Vec<Duty> =
            jobs.map(Duty::Schedule).chain([Duty::Coordinate(GROUP.to_owned())]).collect();
        for duty in &duties {
            self.keyspace.plan(3, |plan| plan.perform(duty)).expect("no record is damaged");
        }

        for position in 0..self.nodes.len() {
            if position != self.slow || self.keyspace.second.is_multiple_of(4) {
                self.step_node(position);
            }
            if self.nodes[0].writes() {
                self.nodes[0].last_file += 1;
                if self.nodes[1].writes() {
                    self.nodes[1].last_file = self.nodes[0].last_file;
                }
            }
            self.check()?;
        }
        Ok(())
    }

    fn step_node(&mut self, position: usize) {
        let (node, keyspace) = (&mut self.nodes[position], &mut self.keyspace);
        if let Some((crash, at)) = node.crash {
            let away = keyspace.second - at;
            match crash {
                ProjectCrash::Kill if away < RESTART => return,
                ProjectCrash::Kill => {}
                ProjectCrash::PowerCut if away < ISOLATION => {
                    node.runs = node.access(&self.stale, keyspace.now(), true) == Access::Allowed;
                    if away >= DOWN_AFTER {
                        keyspace.set_health(node.id, "down");
                    }
                    return;
                }
                ProjectCrash::PowerCut => keyspace.set_health(node.id, "ready"),
            }
            node.crash = None;
            node.report(keyspace);
        }

        node.reconcile(keyspace);
        if node.advance(keyspace) {
            self.commands += 1;
            if let Some((_, crash)) = self.crash.filter(|(after, _)| *after == self.commands) {
                // The guard of a pause ends it.
                (node.work, node.paused_at, node.is_stopped) = (None, None, false);
                node.runs &= crash == ProjectCrash::Kill;
                node.crash = Some((crash, keyspace.second));
            }
        }
    }

    fn check(&self) -> Result<(), Failure> {
        let [app, db, _] = &self.nodes;
        let is_mixture = app.data != db.data || app.data == Data::Half;
        for node in &self.nodes {
            if node.runs && is_mixture {
                let message = format!("{} runs on {:?} and {:?}", node.replica, app.data, db.data);
                return fail(Check::NoMixture, message);
            }
            // The slow node notices its deadline, and then resumes, some seconds later.
            if node.paused_at.is_some_and(|at| self.keyspace.second - at > MAX_PAUSE + 8) {
                return fail(
                    Check::NothingStaysPaused,
                    format!("{} is still paused", node.replica),
                );
            }
        }
        if let ((files, true), (listed, true)) = (app.snapshot, db.snapshot)
            && listed > files
        {
            return fail(
                Check::OneMoment,
                format!("the backup lists {listed} files, and has {files}"),
            );
        }
        Ok(())
    }
}

/// Carries out an operation while the service at the position `slow` lags. With `crash`, a node crashes
/// after that many commands. Returns the number of commands.
pub fn project_operation(
    operation: ProjectOperation,
    slow: usize,
    crash: Option<(usize, ProjectCrash)>,
) -> Result<usize, Failure> {
    let mut keyspace = Keyspace::default();
    let nodes =
        [(1, "app"), (2, "db"), (3, "web")].map(|(id, name)| Node::new(&mut keyspace, id, name));
    let stale = keyspace.view.clone();
    let mut project = Project { keyspace, stale, nodes, slow, commands: 0, crash };
    project.settle()?;
    project.request(operation)?;
    project.settle()?;
    let commands = project.commands;

    let is_up = |project: &Project| project.nodes.iter().all(Node::writes);
    let is_repeated = operation == ProjectOperation::Restore && crash.is_some() && !is_up(&project);
    if is_repeated {
        project.request(operation)?;
        project.settle()?;
    }
    if !is_up(&project) {
        return fail(Check::NothingStaysPaused, "a service stays paused or stopped".to_owned());
    }
    let has_succeeded = project.nodes[..2].iter().all(|node| match operation {
        ProjectOperation::Backup => node.snapshot.1,
        ProjectOperation::Restore => node.data == Data::Restored,
    });
    if !has_succeeded && (crash.is_none() || is_repeated) {
        return fail(Check::OperationsEnd, format!("an undisturbed {operation:?} has failed"));
    }
    Ok(commands)
}
