//! A failover or a move does not use up a standby.

use smr_keyspace::NODES;
use smr_model::{AsideCopy, FileSample, GoDuration, VolumeContents};

use super::*;
use crate::{AsideTask, StoredAside};

impl Keyspace {
    fn set_health(&mut self, node: u64, state: &str) {
        self.second += 10;
        self.put(&HEALTH.key(node), &json!({"state": state, "since": self.now()}));
    }

    /// Assigns `db` to the node with its data, as the scheduler would, and decides as that node.
    fn follow_data(&mut self) {
        let node = self.data_node(1);
        let assignment = json!({"node": node, "uid": "u", "generation": 1, "since": self.now()});
        self.put(&ASSIGNMENTS.key(db(1)), &assignment);
        self.is_second_node = node == 2;
    }

    /// Fails over, and lets the former node return.
    fn power_cut(&mut self) {
        let node = self.data_node(1);
        self.set_health(node, "down");
        let standby = self.plan(|plan| plan.fail_over(&db(1)).unwrap());
        self.plan(|plan| plan.report_check(&standby, None).unwrap());
        self.lead();
        self.follow_data();
        self.set_health(node, "ready");
        self.lead();
    }

    fn pending(&mut self) -> Option<StoredAside> {
        self.plan(|plan| plan.asides().unwrap().into_iter().find(|it| it.aside.is_pending()))
    }

    /// Lets the node set its copy aside, and then receive the standby.
    fn regain_standby(&mut self) {
        let stored = self.pending().unwrap();
        self.plan(|plan| plan.report_aside(&stored, None).unwrap());
        self.lead();
        self.complete_run();
    }

    fn states(&mut self) -> Vec<(u64, CopyState)> {
        self.plan(|plan| plan.copies().unwrap().iter().map(|it| (it.node, it.copy.state)).collect())
    }

    fn problems(&mut self) -> String {
        let all = self.plan(|plan| plan.data_problems().unwrap());
        all.into_iter().map(|it| it.reason.message).collect()
    }
}

fn with_standby() -> Keyspace {
    let mut keyspace = Keyspace::new(1, "standby: {every: 24h}");
    keyspace.lead();
    keyspace.complete_run();
    keyspace
}

#[test]
fn a_diverged_copy_is_overwritten_only_once_it_is_set_aside() {
    let mut keyspace = with_standby();
    keyspace.power_cut();
    assert_eq!(keyspace.states(), [(1, CopyState::Diverged)]);

    let stored = keyspace.pending().unwrap();
    keyspace.plan(|plan| plan.report_aside(&stored, Some("no room".into())).unwrap());
    keyspace.lead();
    assert_eq!(keyspace.states(), [(1, CopyState::Diverged)]);
    assert!(keyspace.problems().contains("no room"), "{}", keyspace.problems());

    let stored = keyspace.pending().unwrap();
    assert_eq!(keyspace.plan(|plan| plan.aside_task(&stored).unwrap()), None);
    keyspace.second += 60;
    assert_eq!(keyspace.plan(|plan| plan.aside_task(&stored).unwrap()), Some(AsideTask::Copy));
    keyspace.regain_standby();
    assert_eq!(keyspace.states(), [(1, CopyState::Standby)]);
    assert_eq!(keyspace.problems(), "");
}

#[test]
fn a_node_keeps_only_so_many_copies_until_a_user_discards_one() {
    let mut keyspace = with_standby();
    for _ in 0..2 * AsideCopy::MAX {
        keyspace.power_cut();
        keyspace.regain_standby();
    }
    keyspace.power_cut();
    assert!(keyspace.pending().is_none());
    let all = keyspace.plan(|plan| plan.asides().unwrap());
    assert_eq!(all.len(), 2 * AsideCopy::MAX);
    assert!(all.iter().all(|it| keyspace.plan(|plan| plan.aside_task(it).unwrap()).is_none()));
    let advice = format!("smrctl volume discard {} n1", all[0].name);
    assert!(keyspace.problems().contains(&advice), "{}", keyspace.problems());

    keyspace.plan(|plan| plan.discard_aside(&all[0].name, 1).unwrap().unwrap());
    let stored = keyspace.plan(|plan| plan.asides().unwrap().remove(0));
    assert_eq!(keyspace.plan(|plan| plan.aside_task(&stored).unwrap()), Some(AsideTask::Delete));
    keyspace.plan(|plan| plan.forget_aside(&stored).unwrap());
    keyspace.lead();
    keyspace.regain_standby();
    assert_eq!(keyspace.states(), [(1, CopyState::Standby)]);
}

#[test]
fn a_copy_that_becomes_the_data_again_is_not_set_aside() {
    let mut keyspace = with_standby();
    keyspace.power_cut();
    let stored = keyspace.pending().unwrap();

    keyspace.set_health(2, "down");
    keyspace.plan(|plan| plan.revive_copy("data-1", 1).unwrap().unwrap());
    keyspace.plan(|plan| plan.report_aside(&stored, None).unwrap_err());
    assert_eq!(keyspace.plan(|plan| plan.aside_task(&stored).unwrap()), Some(AsideTask::Withdraw));
}

#[test]
fn a_copy_that_may_be_newer_than_the_data_stays_ready_to_be_placed() {
    let mut keyspace = Keyspace::new(1, "standby: {}");
    keyspace.second += 1;
    keyspace.lead();
    keyspace.complete_run();
    let stored = keyspace.plan(|plan| plan.copies().unwrap().remove(0));
    let copy = smr_model::VolumeCopy { state: CopyState::Diverged, ..stored.copy };
    keyspace.put(&COPIES.key((db(1), 2)), &json!(copy));

    keyspace.lead();
    assert!(keyspace.pending().is_none());
    let advice = "may be better than the present data. If nothing in that copy is needed: `smrctl volume discard data-1 n2`";
    assert!(keyspace.problems().ends_with(advice), "{}", keyspace.problems());
}

#[test]
fn a_copy_that_has_lost_its_files_is_named_until_a_user_discards_it() {
    let mut keyspace = with_standby();
    for contents in [VolumeContents::Files(FileSample::default()), VolumeContents::Missing] {
        keyspace.plan(|plan| plan.judge_start(&db(1), "data-1", contents, plan.now).unwrap());
    }
    keyspace.second += 10;
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(None);
    keyspace.follow_data();
    keyspace.lead();

    assert_eq!(keyspace.states(), [(1, CopyState::Diverged)]);
    let advice = "had lost its files, which may return. If nothing in that copy is needed: `smrctl volume discard data-1 n1`";
    assert!(keyspace.problems().ends_with(advice), "{}", keyspace.problems());

    keyspace.plan(|plan| plan.discard_copy("data-1", 1).unwrap());
    assert_eq!(keyspace.problems(), "");
}

#[test]
fn a_copy_that_a_service_has_mounted_is_not_discarded() {
    let mut keyspace = with_standby();
    keyspace.power_cut();
    let name = keyspace.pending().unwrap().name;
    keyspace.regain_standby();

    let volume = json!({"type": "volume", "source": name, "mountPoint": "/old", "node": 1, "since": keyspace.now()});
    keyspace.put(&LOCATIONS.key(ReplicaKey::new("g", "rescue", 1)), &json!({"volumes": [volume]}));
    let refusal = keyspace.plan(|plan| plan.discard_aside(&name, 1).unwrap_err());
    assert!(refusal.to_string().contains("g-rescue-1"), "{refusal}");
}

#[test]
fn the_node_that_a_move_has_left_gets_the_standby_once_it_has_rebooted() {
    let mut keyspace = with_standby();
    for (from, to) in [(1, 2), (2, 1), (1, 2), (2, 1)] {
        keyspace.plan(|plan| {
            let checked = plan.check_move(&db(1), Some(to)).unwrap();
            plan.start_move(&checked, GoDuration::from_secs(30), 0).unwrap();
        });
        keyspace.complete_run();
        keyspace.follow_data();
        keyspace.lead();
        assert_eq!(keyspace.states(), [(from, CopyState::Seeding)]);

        // The first update meets the reboot, and the next is due tomorrow.
        let key = keyspace.runs().into_iter().find(StoredRun::is_active).unwrap().key;
        keyspace.plan(|plan| plan.claim_run(&key).unwrap());
        let failed = RunResult { finished: keyspace.now(), ..RunResult::default() };
        keyspace.plan(|plan| plan.finish_run(&key, &failed).unwrap());
        keyspace.lead();
        keyspace.lead();
        assert!(!keyspace.runs().iter().any(StoredRun::is_active));

        keyspace.second += 10;
        let status = json!({"id": from, "name": "", "addresses": [], "version": "", "engine": "",
            "engineReady": true, "startedAt": keyspace.now(), "definitions": u32::MAX});
        keyspace.put(&NODES.key(from), &status);
        keyspace.lead();
        keyspace.lead();
        keyspace.complete_run();
        assert_eq!(keyspace.states(), [(from, CopyState::Standby)]);
    }
}
