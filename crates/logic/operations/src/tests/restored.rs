//! Simulates a restore of the cluster from a backup of each moment of a move or a failover, at each later moment.
//!
//! The data goes from node 1 to node 2. Either is the restored manager, and the other one is a worker that
//! reports, a worker that stays silent, or a manager that is lost.

use std::collections::BTreeMap;

use smr_keyspace::{REJOINING, VOLUME_DATA};
use smr_model::{MoveTask, VolumeContents};

use super::*;
use crate::{DataReport, LocalEvidence, StartedContainer};

const DATA: &str = "data-1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum History {
    Move,
    /// Node 1 is cut off, and `failoverAfter` passes.
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OtherNode {
    Reports,
    IsSilent,
    IsLost,
}

/// What the manager's host has lost besides its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    DataDirectory,
    Markers,
    DataDirectoryAndMarkers,
    /// The data directory, and by `docker volume prune -a` every volume that no container uses.
    DataDirectoryAndUnusedVolumes,
}

/// The sources of [`LocalEvidence`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Containers,
    SavedReports,
    MarkedReports,
    MissingVolumes,
}

#[derive(Debug, Clone, Copy)]
struct Disaster {
    manager: u64,
    other: OtherNode,
    loss: Loss,
}

/// The cluster at one moment.
#[derive(Clone)]
struct Moment {
    state: MemoryView,
    second: i64,
    /// What node 1 knows of the state.
    seen_by_first: MemoryView,
    /// By node, when its container was started.
    containers: BTreeMap<u64, i64>,
    /// The node whose volume lacks acknowledged writes, if any does.
    outdated: Option<u64>,
}

struct Recorder {
    keyspace: Keyspace,
    present: Moment,
    is_first_cut_off: bool,
    moments: Vec<Moment>,
}

impl Recorder {
    fn new(fields: &str) -> Self {
        let mount = "volumes: [{type: volume, name: data-1, mountPoint: /data}]";
        let mut keyspace = Keyspace::new(1, &format!("{mount}, {fields}"));
        let volume = json!({"type": "volume", "source": DATA, "mountPoint": "/data", "node": 1,
            "since": keyspace.now(), "facts": {"scope": "local"}});
        keyspace.put(&LOCATIONS.key(db(1)), &json!({"volumes": [volume]}));

        keyspace.lead();
        let files = VolumeContents::Files(smr_model::FileSample::default());
        keyspace.plan(|plan| plan.judge_start(&db(1), DATA, files, plan.now).unwrap());

        let present = Moment {
            state: keyspace.view.clone(),
            second: 0,
            seen_by_first: keyspace.view.clone(),
            containers: [(1, 0)].into(),
            outdated: Some(2),
        };
        Self { keyspace, moments: vec![present.clone()], present, is_first_cut_off: false }
    }

    fn step(&mut self, change: impl FnOnce(&mut Keyspace, &mut Moment)) {
        self.keyspace.second += 1;
        change(&mut self.keyspace, &mut self.present);

        self.present.state = self.keyspace.view.clone();
        self.present.second = self.keyspace.second;
        if !self.is_first_cut_off {
            self.present.seen_by_first = self.keyspace.view.clone();
        }
        self.moments.push(self.present.clone());
    }

    /// Lets node 1 work through the active run.
    fn send_copy(&mut self, stops_writer: bool) {
        let key = self.keyspace.runs().into_iter().find(StoredRun::is_active).unwrap().key;

        self.step(|keyspace, _| _ = keyspace.plan(|plan| plan.claim_run(&key).unwrap()));
        self.step(|keyspace, moment| {
            let copied = Copied { node: 2, as_of: keyspace.now() };
            let _ = keyspace.plan(|plan| plan.report_copy(&key, copied, &"".into()).unwrap());
            moment.outdated = (!stops_writer).then_some(2);
        });
        self.step(|keyspace, _| keyspace.lead());
    }

    fn record(history: History) -> Vec<Moment> {
        let mut recorder = match history {
            History::Move => Self::moved(),
            History::Failover => Self::failed_over(),
        };
        assert_eq!(recorder.keyspace.data_node(1), 2);

        recorder.step(|keyspace, moment| {
            moment.containers.insert(2, keyspace.second);
            moment.outdated = Some(1);
        });
        recorder.moments
    }

    fn moved() -> Self {
        let mut recorder = Self::new("");
        recorder.step(|keyspace, _| {
            keyspace.plan(|plan| {
                let checked = plan.check_move(&db(1), Some(2)).unwrap();
                plan.start_move(&checked, MoveTask::MAX_STOP, 0).unwrap()
            });
        });

        recorder.send_copy(true);
        recorder.step(|_, moment| moment.containers.clear());
        recorder
    }

    fn failed_over() -> Self {
        let mut recorder = Self::new("standby: {failoverAfter: 1m}");
        recorder.send_copy(false);

        recorder.is_first_cut_off = true;
        recorder.step(|keyspace, _| {
            keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
        });
        recorder.step(|keyspace, _| {
            keyspace.second += 100;
            keyspace.lead();
        });
        // A failover gives up the writes that the standby lacks.
        recorder.step(|keyspace, moment| {
            keyspace.check_standby(None);
            moment.outdated = None;
        });
        recorder
    }
}

impl Moment {
    fn reports_of(&self, node: u64) -> Vec<(ReplicaKey, DataReport)> {
        let view = if node == 1 { &self.seen_by_first } else { &self.state };
        let tables = [LOCATIONS.query(), COPIES.query(), VOLUME_DATA.query()];

        let rows = tables.map(|query| smr_state::range(view, &query).unwrap().kvs);
        DataReport::from_mirror(&rows.concat(), node)
    }

    fn evidence(&self, Disaster { manager, loss, .. }: Disaster) -> LocalEvidence {
        let container = self.containers.get(&manager).map(|second| StartedContainer {
            replica: db(1),
            started: Timestamp::from_second(*second).unwrap(),
            written: [DATA.to_owned()].into(),
        });
        let is_pruned = loss == Loss::DataDirectoryAndUnusedVolumes && container.is_none();

        let mut marked_reports = self.reports_of(manager);
        marked_reports
            .retain(|(_, report)| loss == Loss::DataDirectory && report.unusual_facts().is_some());

        LocalEvidence {
            containers: container.into_iter().collect(),
            saved_reports: (loss == Loss::Markers).then(|| self.reports_of(manager)),
            marked_reports,
            missing_volumes: is_pruned.then(|| DATA.to_owned()).into_iter().collect(),
        }
    }
}

/// Restores the state of `backup` as a manager's first start does, and lets the leader work for ten minutes.
fn restore(
    backup: &Moment,
    last: &Moment,
    disaster: Disaster,
    evidence: &LocalEvidence,
) -> Keyspace {
    let other = 3 - disaster.manager;
    let mut keyspace = Keyspace {
        view: backup.state.clone(),
        second: last.second + 10,
        is_second_node: disaster.manager == 2,
    };

    keyspace.commit(Txn::new().then(HEALTH.key(disaster.manager).delete()));
    if disaster.other == OtherNode::IsLost {
        keyspace.commit(Txn::new().then(MEMBERS.key(other).delete()));
    } else {
        keyspace.put(&REJOINING.key(other), &json!(""));
    }

    for decision in evidence.decisions() {
        keyspace.plan(|plan| decision(plan).unwrap());
    }
    if disaster.other != OtherNode::IsLost {
        keyspace.plan(|plan| plan.preserve_own_copies(&[other].into()).unwrap());
    }

    if disaster.other == OtherNode::Reports {
        for (replica, report) in last.reports_of(other) {
            for step in DataReport::steps(false) {
                keyspace.plan(|plan| step(&report, plan, other, &replica).unwrap());
            }
        }
        keyspace.commit(Txn::new().then(HEALTH.key(other).delete()));
    } else if disaster.other == OtherNode::IsSilent {
        keyspace.put(&HEALTH.key(other), &json!({"state": "down", "since": keyspace.now()}));
    }

    // `failoverAfter` passes, and a standby passes its check.
    for _ in 0..10 {
        keyspace.second += 60;
        keyspace.lead();
        keyspace.check_standby(None);
        keyspace.is_second_node = disaster.manager == 2;
    }
    keyspace
}

/// Returns what is wrong with a restored state.
fn fault(
    keyspace: &mut Keyspace,
    last: &Moment,
    disaster: Disaster,
    is_pruned: bool,
) -> Option<&'static str> {
    let node =
        keyspace.plan(|plan| plan.read(&LOCATIONS.key(db(1))).unwrap().unwrap().volumes[0].node);
    let copies = keyspace.plan(|plan| plan.copies().unwrap());
    let is_own = node == disaster.manager;

    let is_up = is_own || disaster.other == OtherNode::Reports;
    let starts = is_up && !(is_own && is_pruned) && copies.iter().all(|copy| copy.node != node);
    // A failover that follows the restore is reported as any other, with what it has lost.
    let is_new_failover = node == 2
        && disaster.other == OtherNode::IsLost
        && copies.iter().all(|copy| copy.copy.state != CopyState::Standby);

    if starts && last.outdated == Some(node) && !is_new_failover {
        return Some("the replica starts on outdated data");
    }
    if disaster.manager == 2 && last.outdated == Some(1) && !(is_own && starts) {
        return Some("the replica does not continue with the data that it had here");
    }

    let offers_own_copy = copies.iter().any(|it| it.node == 1 && it.copy.as_of.is_some());
    (disaster.manager == 1 && is_pruned && offers_own_copy)
        .then_some("a deleted volume is offered as a copy")
}

/// Returns whether the manual lists the case: nothing that has survived knows where the data went.
fn is_listed_limit(history: History, last: &Moment, disaster: Disaster) -> bool {
    let knows_of_departure =
        history == History::Move && disaster.loss != Loss::DataDirectoryAndMarkers;

    disaster.manager == 1
        && last.outdated == Some(1)
        && disaster.other != OtherNode::Reports
        && !knows_of_departure
}

/// Returns the faults of all restores, if the manager goes without one source.
fn faults(without: Option<Source>) -> Vec<String> {
    use {Loss::*, OtherNode::*};

    let mut disasters = Vec::new();
    for loss in [DataDirectory, Markers, DataDirectoryAndMarkers, DataDirectoryAndUnusedVolumes] {
        for other in [Reports, IsSilent, IsLost] {
            disasters.extend([1, 2].map(|manager| Disaster { manager, other, loss }));
        }
    }

    let mut faults = Vec::new();
    for history in [History::Move, History::Failover] {
        let moments = Recorder::record(history);
        let pairs =
            (0..moments.len()).flat_map(|last| (0..=last).map(move |backup| (backup, last)));

        for (backup, number) in pairs {
            let last = &moments[number];
            for &disaster in disasters.iter().filter(|it| !is_listed_limit(history, last, **it)) {
                let mut evidence = last.evidence(disaster);
                let is_pruned = !evidence.missing_volumes.is_empty();
                match without {
                    Some(Source::Containers) => evidence.containers.clear(),
                    Some(Source::SavedReports) => evidence.saved_reports = None,
                    Some(Source::MarkedReports) => evidence.marked_reports.clear(),
                    Some(Source::MissingVolumes) => evidence.missing_volumes.clear(),
                    None => {}
                }

                // A backup from after the switch knows of the copy, and cannot know of a later prune.
                let mut keyspace = restore(&moments[backup], last, disaster, &evidence);
                let had_copy =
                    moments[backup].reports_of(1).iter().any(|it| it.1.unusual_facts().is_some());
                let found = fault(&mut keyspace, last, disaster, is_pruned)
                    .filter(|_| !(had_copy && is_pruned && disaster.manager == 1));

                faults.extend(found.map(|fault| {
                    format!("{history:?}, a backup of moment {backup} at {number}, {disaster:?}: {fault}")
                }));
                if without.is_some() && !faults.is_empty() {
                    return faults;
                }
            }
        }
    }
    faults
}

#[test]
fn no_restore_during_a_move_or_a_failover_starts_on_outdated_data() {
    let faults = faults(None);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn each_source_of_evidence_prevents_a_fault() {
    use Source::*;

    for source in [Containers, SavedReports, MarkedReports, MissingVolumes] {
        assert!(!faults(Some(source)).is_empty(), "{source:?} can be deleted");
    }
}
