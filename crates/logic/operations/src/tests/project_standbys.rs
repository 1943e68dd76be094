//! The services of a project share one standby.

use smr_model::GoDuration;

use super::*;
use crate::SnapshotRequest;

const TOGETHER: &str = "standby: {together: true}";

fn web() -> ReplicaKey {
    ReplicaKey::new("g", "web", 1)
}

impl Keyspace {
    /// Adds a service with a volume of its name on node 1.
    fn add_service(&mut self, name: &str, fields: &str) {
        self.second += 1;
        self.define(name, fields);
        let (key, now) = (ReplicaKey::new("g", name, 1), self.now());
        let assignment = json!({"node": 1, "uid": "u", "generation": 1, "since": now});
        self.put(&ASSIGNMENTS.key(&key), &assignment);
        let volume = json!({"type": "image", "source": name, "mountPoint": "/data", "node": 1, "since": now});
        self.put(&LOCATIONS.key(&key), &json!({"volumes": [volume]}));
    }

    fn lead_service(&mut self, name: &str) {
        for duty in self.plan(|plan| plan.duties_of_object("g", name).unwrap()) {
            self.plan(|plan| plan.perform(&duty).unwrap());
        }
    }

    /// Returns `db` and `web` with one complete standby on node 2.
    fn project() -> Self {
        let mut keyspace = Self::new(1, TOGETHER);
        keyspace.add_service("web", TOGETHER);
        keyspace.lead_service("web");
        keyspace.lead();
        keyspace.complete_run();
        keyspace
    }

    fn copied(&mut self) -> Vec<String> {
        let describe = |it: crate::StoredCopy| {
            let sources: Vec<_> = it.copy.set.sources().collect();
            format!("{} {} {}", it.first.name, it.copy.state.as_str(), sources.join(","))
        };
        self.plan(|plan| plan.copies().unwrap().into_iter().map(describe).collect())
    }

    fn lose_first_node(&mut self) {
        self.put(&HEALTH.key(1), &json!({"state": "down", "since": self.now()}));
    }

    fn node_of(&mut self, replica: &ReplicaKey) -> u64 {
        self.plan(|plan| plan.written_volumes(replica).unwrap()[0].node)
    }
}

#[test]
fn a_project_has_one_standby_and_fails_over_in_one_switch() {
    let mut keyspace = Keyspace::project();
    assert_eq!(keyspace.copied(), ["db standby data-1,web"]);

    keyspace.lose_first_node();
    keyspace.plan(|plan| plan.fail_over(&web()).unwrap());
    keyspace.check_standby(None);
    assert_eq!((keyspace.node_of(&db(1)), keyspace.node_of(&web())), (2, 2));
}

#[test]
fn a_new_service_neither_renames_the_standby_nor_holds_back_its_failover() {
    let mut keyspace = Keyspace::project();
    keyspace.add_service("app", TOGETHER);
    keyspace.lead_service("app");
    assert_eq!(keyspace.copied(), ["db standby app,data-1,web"]);

    keyspace.lose_first_node();
    let app = ReplicaKey::new("g", "app", 1);
    keyspace.plan(|plan| plan.fail_over(&app).unwrap_err());
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(None);
    assert_eq!((keyspace.node_of(&web()), keyspace.node_of(&app)), (2, 1));
}

/// Returns `db` and `web`, which have just joined their standbys on node 2.
fn just_joined() -> Keyspace {
    let mut keyspace = Keyspace::new(1, "standby: {}");
    keyspace.lead();
    keyspace.complete_run();
    keyspace.add_service("web", "standby: {}");
    keyspace.lead_service("web");
    keyspace.complete_run();
    keyspace.lead_service("web");
    assert_eq!(keyspace.copied(), ["db standby data-1", "web standby web"]);

    keyspace.define("db", TOGETHER);
    keyspace.define("web", TOGETHER);
    keyspace.lead_service("web");
    assert_eq!(keyspace.copied(), ["db standby data-1,web", "web standby web"]);
    keyspace
}

#[test]
fn a_service_fails_over_to_its_own_standby_until_the_first_joint_update() {
    let mut keyspace = just_joined();
    keyspace.lose_first_node();
    let standby = keyspace.plan(|plan| plan.fail_over(&web()).unwrap());
    keyspace.plan(|plan| plan.report_check(&standby, None).unwrap());
    keyspace.lead_service("web");
    assert_eq!((keyspace.node_of(&db(1)), keyspace.node_of(&web())), (1, 2));
    assert_eq!(keyspace.copied(), ["db standby data-1", "web diverged web"]);

    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(None);
    assert_eq!(keyspace.node_of(&db(1)), 2);
}

#[test]
fn separate_standbys_become_one_with_the_first_joint_update() {
    let mut keyspace = just_joined();
    let owned = keyspace.plan(|plan| plan.copies().unwrap().remove(0).copy.owned);
    assert_eq!(owned, ["data-1", "web"], "the receiver would refuse the files that it has");

    keyspace.lead();
    keyspace.complete_run();
    assert_eq!(keyspace.copied(), ["db standby data-1,web"]);
}

#[test]
fn a_move_takes_the_project_but_not_replicas_with_separate_volumes() {
    let mut keyspace = Keyspace::new(2, &format!("replicas: 2, {TOGETHER}"));
    keyspace.add_service("web", TOGETHER);
    keyspace.add_service("worker", TOGETHER);
    keyspace.plan(|plan| {
        let checked = plan.check_move(&web(), Some(2)).unwrap();
        plan.start_move(&checked, GoDuration::from_secs(30), 0).unwrap();
    });
    assert_eq!(keyspace.copied(), ["web incoming web,worker"]);
}

#[test]
fn a_restore_of_one_service_does_not_replace_the_standby_of_all() {
    let mut keyspace = Keyspace::project();
    keyspace.lose_first_node();
    let request = SnapshotRequest {
        node: Some(2),
        snapshot: "abcd".to_owned(),
        ..SnapshotRequest::default()
    };
    let refusal =
        keyspace.plan(|plan| plan.request_restore_or_listing(&web(), request).unwrap_err());
    assert!(refusal.to_string().contains("`smrctl volume failover g`"), "{refusal}");
}

#[test]
fn a_project_does_not_move_away_from_an_outgrown_file_of_one_service() {
    let mut keyspace = Keyspace::new(1, TOGETHER);
    keyspace.add_service("web", TOGETHER);
    keyspace.put(&smr_keyspace::REPLICA_FILES.key(web()), &json!({"outgrownOn": 1}));

    let refusal = keyspace.plan(|plan| plan.check_move(&db(1), Some(2)).unwrap_err());
    assert!(refusal.to_string().contains("above 1 MiB, and cannot leave n1"), "{refusal}");
}

/// Returns `db`, which is the first of the project, and `web`, which alone has a standby on the only other node.
fn with_standby_of_web() -> Keyspace {
    let mut keyspace = Keyspace::new(1, "");
    keyspace.add_service("web", "standby: {}");
    keyspace.lead_service("web");
    keyspace.complete_run();
    keyspace.lead_service("web");

    keyspace.define("db", TOGETHER);
    keyspace.define("web", TOGETHER);
    keyspace
}

fn start_move(keyspace: &mut Keyspace, to: u64) {
    keyspace.plan(|plan| {
        let checked = plan.check_move(&db(1), Some(to)).unwrap();
        plan.start_move(&checked, GoDuration::from_secs(30), 0).unwrap();
    });
}

#[test]
fn a_standby_stays_usable_until_what_is_copied_over_it_is_complete() {
    for (is_move, afterwards) in [(false, "db standby data-1,web"), (true, "db old data-1,web")] {
        let begun = || {
            let mut keyspace = with_standby_of_web();
            if is_move {
                start_move(&mut keyspace, 2);
            }
            keyspace.lead_service("web");
            keyspace.lead();
            assert_eq!(keyspace.copied(), ["db incoming data-1,web", "web standby web"]);
            keyspace.plan(|plan| assert!(plan.needs_journal(&plan.copies().unwrap()[0]).unwrap()));
            keyspace
        };

        let mut keyspace = begun();
        keyspace.lose_first_node();
        let standby = keyspace.plan(|plan| plan.fail_over(&web()).unwrap());
        keyspace.plan(|plan| plan.report_check(&standby, None).unwrap());
        keyspace.lead_service("web");
        assert_eq!(keyspace.node_of(&web()), 2);
        assert_eq!(keyspace.copied(), ["db incoming data-1", "web diverged web"]);

        let mut keyspace = begun();
        let key = keyspace.runs().into_iter().find(|it| it.is_active() && it.key.replica == db(1));
        let (key, copied) = (key.unwrap().key, Copied { node: 2, as_of: keyspace.now() });
        keyspace.plan(|plan| plan.claim_run(&key).unwrap());
        let _ = keyspace.plan(|plan| plan.report_copy(&key, copied, &"".into()).unwrap());
        keyspace.plan(|plan| plan.perform(&Duty::SettleCopy(db(1))).unwrap());
        assert_eq!(keyspace.copied(), [afterwards]);
    }
}

#[test]
fn discarding_the_unfinished_copy_of_a_project_spares_the_standby_within_it() {
    let mut keyspace = with_standby_of_web();
    keyspace.lead();
    keyspace.plan(|plan| plan.discard_copy("data-1", 2).unwrap());
    assert_eq!(keyspace.copied(), ["db discarded data-1", "web standby web"]);
}

#[test]
fn the_old_copy_of_a_moved_project_is_the_base_of_its_standby_whoever_is_first_now() {
    let mut keyspace = Keyspace::project();
    let mut old = keyspace.plan(|plan| plan.copies().unwrap().remove(0));
    keyspace.plan(|plan| plan.forget_copy(&old).unwrap());
    let dropped = smr_model::CopiedVolume { source: "zz".to_owned(), is_directory: false };
    old.copy.set.volumes.push(dropped);
    old.copy.ids.insert("zz".to_owned(), "id".to_owned());
    let old = old.copy.completed(CopyState::Old, keyspace.now());
    keyspace.put(&COPIES.key((web(), 2)), &json!(old));

    keyspace.lead();
    assert_eq!(keyspace.copied(), ["db incoming data-1,web"]);
    let mut owned = keyspace.plan(|plan| plan.copies().unwrap().remove(0).copy.owned);
    owned.sort();
    assert_eq!(owned, ["data-1", "web", "zz"]);
}
