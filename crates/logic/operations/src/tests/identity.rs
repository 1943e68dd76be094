//! Copies stay with their data, and nothing replaces the last one.

use smr_keyspace::{HISTORY, VOLUME_DATA};
use smr_model::{MoveTask, Reason, ReasonCode, VolumeContents};

use super::*;
use crate::{SnapshotRequest, StartVerdict};

const DATA: &str = "data-1";

impl Keyspace {
    fn with_standby(fields: &str) -> Self {
        let mut keyspace = Self::new(1, &format!("standby: {{{fields}}}"));
        keyspace.lead();
        keyspace.complete_run();
        keyspace.start(VolumeContents::Files(smr_model::FileSample::default()));
        keyspace
    }

    fn start(&mut self, contents: VolumeContents) -> StartVerdict {
        self.plan(|plan| plan.judge_start(&db(1), DATA, contents, plan.now).unwrap())
    }

    fn copies(&mut self) -> Vec<String> {
        let describe = |it: crate::StoredCopy| {
            let sources: Vec<_> = it.copy.set.sources().collect();
            format!(
                "{} n{} {} {}",
                it.first.name,
                it.node,
                it.copy.state.as_str(),
                sources.join(",")
            )
        };
        self.plan(|plan| plan.copies().unwrap().into_iter().map(describe).collect())
    }

    fn add_volume(&mut self) {
        self.plan(|plan| {
            let mut known = plan.read(&LOCATIONS.key(db(1))).unwrap().unwrap();
            let added = smr_model::LocatedVolume {
                source: "new".into(),
                mount_point: "/new".into(),
                ..known.volumes[0].clone()
            };
            known.volumes.push(added);
            plan.store_locations(&db(1), &known);
        });
    }

    fn copy_row<V>(&mut self, from: &RowKey<V>, to: &RowKey<V>) {
        let value = self.range(from.query()).unwrap().remove(0).value;
        self.commit(Txn::new().then(Op::put(to.as_str(), value)));
    }

    fn delete<V>(&mut self, row: &RowKey<V>) {
        self.commit(Txn::new().then(row.delete()));
    }
}

#[test]
fn a_pruned_volume_waits_names_its_standby_and_keeps_that_from_being_deleted() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.plan(|plan| plan.volume_deleted(DATA, false).unwrap());
    let StartVerdict::Refused(reason) = keyspace.start(VolumeContents::Missing) else { panic!() };
    assert!(reason.message.contains("is on n2: `smrctl volume failover g/g-db-1`"), "{reason:?}");
    assert_eq!(keyspace.plan(|plan| plan.data_problems().unwrap())[0].reason, reason);
    keyspace.plan(|plan| plan.discard_copy(DATA, 2).unwrap_err());
    keyspace.plan(|plan| plan.refuse_last_copies(2).unwrap_err());

    keyspace.plan(|plan| plan.forget_volumes(&db(1), &|_| true).unwrap());
    assert_eq!(keyspace.start(VolumeContents::Missing), StartVerdict::Allowed);
    assert_eq!(keyspace.copies(), ["db n2 diverged data-1"]);
}

#[test]
fn failover_after_acts_on_lost_data_but_never_on_doubted_data() {
    let emptied = VolumeContents::Empty { modified: Timestamp::UNIX_EPOCH };
    for (contents, expected) in [(VolumeContents::Missing, 2), (emptied, 1)] {
        let mut keyspace = Keyspace::with_standby("failoverAfter: 1m");
        keyspace.start(contents);
        let mut status = ReplicaStatus::new(db(1), "", 1, keyspace.now());
        status.reason = Some(Reason::new(ReasonCode::VolumeMissing, ""));
        keyspace.put(&STATUSES.key((db(1), 1)), &json!(status));
        keyspace.second = 61;
        keyspace.lead();
        keyspace.check_standby(None);
        assert_eq!(keyspace.data_node(1), expected);
    }
}

#[test]
fn a_standby_on_a_drained_node_does_not_take_over() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.start(VolumeContents::Missing);
    keyspace.put(&smr_keyspace::NODE_SETTINGS.key(2), &json!({"availability": "drain"}));
    let refusal = keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap_err());
    assert!(refusal.to_string().contains("`smrctl node uncordon n2`"), "{refusal}");
}

#[test]
fn the_lost_volume_of_a_removed_container_is_given_up_by_its_name() {
    let mut keyspace = Keyspace::with_standby("");
    let [removed, new] =
        ["c0123456789ab", "cba9876543210"].map(|id| ReplicaKey::new("docker", id, 1));
    keyspace.copy_row(&LOCATIONS.key(db(1)), &LOCATIONS.key(&removed));
    keyspace.delete(&LOCATIONS.key(db(1)));
    let start = |keyspace: &mut Keyspace| {
        keyspace
            .plan(|plan| plan.judge_start(&new, DATA, VolumeContents::Missing, plan.now).unwrap())
    };
    let StartVerdict::Refused(reason) = start(&mut keyspace) else { panic!() };
    assert!(reason.message.ends_with("`smrctl volume place data-1 n1`"), "{reason:?}");
    keyspace.plan(|plan| plan.accept_data(DATA, 1, false).unwrap());
    assert_eq!(start(&mut keyspace), StartVerdict::Allowed);
}

#[test]
fn another_container_does_not_hide_a_loss_that_has_kept_one_from_starting() {
    let mut keyspace = Keyspace::new(1, "");
    keyspace.lead();
    let [stopped, other] =
        ["c0123456789ab", "cba9876543210"].map(|id| ReplicaKey::new("docker", id, 1));
    keyspace.copy_row(&OBJECTS.key(db(1).object()), &OBJECTS.key(stopped.object()));
    keyspace.copy_row(&LOCATIONS.key(db(1)), &LOCATIONS.key(&stopped));
    keyspace.delete(&LOCATIONS.key(db(1)));
    let allowed = [&other, &stopped, &other].map(|key| {
        keyspace
            .plan(|plan| plan.judge_start(key, DATA, VolumeContents::Missing, plan.now).unwrap())
            == StartVerdict::Allowed
    });
    assert_eq!(allowed, [true, false, false]);
}

#[test]
fn a_failed_check_switches_nothing() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.start(VolumeContents::Missing);
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(Some("pruned"));
    assert_eq!(keyspace.data_node(1), 1);
    let problems = keyspace.plan(|plan| plan.data_problems().unwrap());
    assert!(problems[0].reason.message.contains("cannot take over: pruned"));
}

#[test]
fn a_standby_outlasts_zero_replicas_a_dropped_mount_and_a_rename() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.define("db", "standby: {}, tmpfs: {/data: ''}");
    keyspace.lead();
    assert_eq!(keyspace.copies(), ["db n2 standby data-1"]);

    let renamed = ReplicaKey::new("g", "renamed", 1);
    keyspace.copy_row(&ASSIGNMENTS.key(db(1)), &ASSIGNMENTS.key(&renamed));
    keyspace.delete(&ASSIGNMENTS.key(db(1)));
    keyspace.lead();
    keyspace.delete(&OBJECTS.key(db(1).object()));
    keyspace.lead();
    keyspace.define("renamed", "standby: {}");
    keyspace.copy_row(&LOCATIONS.key(db(1)), &LOCATIONS.key(&renamed));
    keyspace.lead();
    assert_eq!(keyspace.copies(), ["renamed n2 standby data-1"]);
    assert!(keyspace.plan(|plan| plan.needs_copier_state(&db(1)).unwrap()));
}

#[test]
fn a_standby_goes_on_without_a_dropped_volume_that_was_deleted() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.define("db", "standby: {}, tmpfs: {/data: ''}");
    keyspace.add_volume();
    keyspace.lead();
    keyspace.complete_run();
    assert_eq!(keyspace.copies(), ["db n2 standby data-1,new"]);

    keyspace.plan(|plan| plan.volume_deleted(DATA, false).unwrap());
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap_err());
    keyspace.lead();
    keyspace.complete_run();
    assert_eq!(keyspace.copies(), ["db n2 standby new"]);
}

#[test]
fn a_move_at_zero_replicas_takes_the_volumes_of_kept_releases() {
    let mut keyspace = Keyspace::new(1, "");
    keyspace.copy_row(&OBJECTS.key(db(1).object()), &HISTORY.key((db(1).object(), 1)));
    keyspace.define("db", "tmpfs: {/data: ''}");
    keyspace.add_volume();
    keyspace.delete(&ASSIGNMENTS.key(db(1)));
    keyspace.plan(|plan| {
        plan.start_move(&plan.check_move(&db(1), Some(2)).unwrap(), MoveTask::MAX_STOP, 0).unwrap()
    });
    keyspace.lead();
    keyspace.complete_run();
    assert_eq!(keyspace.copies(), ["db n1 old data-1,new"]);
}

#[test]
fn a_standby_takes_over_without_a_newer_volume_once_that_is_given_up() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.add_volume();
    keyspace.lead();
    keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
    let refusal = keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap_err()).to_string();
    assert!(refusal.contains("`smrctl volume forget g/g-db-1 --volume new`"), "{refusal}");
    keyspace.plan(|plan| plan.forget_volumes(&db(1), &|it| it.source == "new").unwrap());
    keyspace.lead();
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(None);
    assert_eq!(keyspace.data_node(1), 2);
}

#[test]
fn a_deleted_copy_loses_its_record() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.delete(&OBJECTS.key(db(1).object()));
    keyspace.is_second_node = true;
    keyspace.plan(|plan| plan.volume_deleted(DATA, true).unwrap());
    keyspace.lead();
    assert_eq!(keyspace.copies(), [""; 0]);
}

#[test]
fn an_upgrade_adopts_a_standby_as_it_is() {
    let mut keyspace = Keyspace::new(1, "standby: {}");
    keyspace.lead();
    keyspace.complete_run();

    // Earlier versions recorded no identities.
    let stored = keyspace.plan(|plan| plan.copies().unwrap()).remove(0);
    let before = smr_model::VolumeCopy { ids: [].into(), ..stored.copy.clone() };
    keyspace.put(&stored.row_key(), &serde_json::to_value(&before).unwrap());
    for row in keyspace.range(VOLUME_DATA.query()).unwrap() {
        keyspace.delete(&smr_keyspace::RowKey::listed(&row));
    }

    keyspace.lead();
    let data = keyspace.plan(|plan| plan.volume_data(1, DATA).unwrap().unwrap());
    let adopted = smr_model::VolumeCopy { ids: [(DATA.to_owned(), data.id)].into(), ..before };
    assert_eq!(keyspace.plan(|plan| plan.copies().unwrap())[0].copy, adopted);
    assert_eq!((data.has_copy, keyspace.runs().len()), (true, 1));
}

#[test]
fn a_restore_elsewhere_leaves_the_data_until_it_is_complete() {
    let mut keyspace = Keyspace::new(1, "backup: {to: g/target}");
    let request = SnapshotRequest {
        node: Some(2),
        snapshot: "5eed".to_owned(),
        ..SnapshotRequest::default()
    };
    keyspace.plan(|plan| plan.request_restore_or_listing(&db(1), request).unwrap());
    assert_eq!(keyspace.data_node(1), 1);
    keyspace.is_second_node = true;
    keyspace.complete_run();
    assert_eq!(
        (keyspace.data_node(1), keyspace.copies()),
        (2, vec!["db n1 diverged data-1".to_owned()])
    );
}

#[test]
fn a_restore_of_lost_data_does_not_overwrite_the_newer_standby() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.start(VolumeContents::Missing);
    let request = SnapshotRequest { snapshot: "5eed".to_owned(), ..SnapshotRequest::default() };
    keyspace.plan(|plan| plan.request_restore_or_listing(&db(1), request).unwrap());
    assert_eq!(keyspace.copies(), ["db n2 diverged data-1"]);
}

#[test]
fn a_dump_leaves_only_a_node_that_is_down_and_its_failure_has_a_way_back() {
    let mut keyspace = Keyspace::new(1, "backup: {to: g/target, mode: dump, dump: a, load: b}");
    let restore = |plan: &mut Plan<'_>| {
        let request = SnapshotRequest {
            node: Some(2),
            snapshot: "5eed".to_owned(),
            ..SnapshotRequest::default()
        };
        plan.request_restore_or_listing(&db(1), request)
    };
    assert!(keyspace.plan(restore).unwrap_err().to_string().contains("volume move"));
    keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
    keyspace.plan(restore).unwrap();
    assert!(keyspace.plan(|plan| plan.revive_copy("data-1", 1)).is_err(), "it is in progress");
    keyspace.commit(Txn::new().then(JOB_RUNS.delete_all()));
    keyspace.plan(|plan| plan.revive_copy("data-1", 1)).unwrap();
    assert_eq!(keyspace.data_node(1), 1);
    assert!(!keyspace.plan(|plan| plan.has_incomplete_restore(&db(1))).unwrap());
}

#[test]
fn the_copy_on_a_restored_manager_can_be_placed_while_the_recorded_node_is_up() {
    let mut keyspace = Keyspace::with_standby("");
    keyspace.is_second_node = true;
    keyspace.second = 100;
    keyspace.plan(|plan| plan.preserve_own_copies(&[1].into()).unwrap());
    keyspace.plan(|plan| plan.revive_copy(DATA, 2).unwrap());
    assert_eq!(keyspace.copies(), ["db n1 diverged data-1"]);
}

#[test]
fn volumes_that_are_recorded_together_have_their_own_ids_and_follow_their_mounts() {
    let mut keyspace = Keyspace::new(
        1,
        "volumes: [{type: volume, name: a, mountPoint: /b}, {type: volume, name: b, mountPoint: /a}]",
    );
    let volume = |name| json!({"type": "volume", "source": name, "mountPoint": format!("/{name}"), "node": 1, "since": Timestamp::UNIX_EPOCH});
    keyspace.put(&LOCATIONS.key(db(1)), &json!({"volumes": [volume("a"), volume("b")]}));
    keyspace.lead();
    keyspace.plan(|plan| {
        let id = |name| plan.volume_data(1, name).unwrap().unwrap().id;
        assert_ne!(id("a"), id("b"));
        assert_eq!(plan.written_volumes(&db(1)).unwrap()[0].mount_point, "/b");
    });
}

#[test]
fn a_volume_remembers_that_the_image_has_one_above_it() {
    let mut keyspace = Keyspace::new(1, "");
    let row = LOCATIONS.key(db(1));
    let mut known = keyspace.plan(|plan| plan.read(&row).unwrap().unwrap());
    known.volumes.push(smr_model::LocatedVolume {
        kind: smr_model::VolumeOrigin::Image,
        source: "root".to_owned(),
        mount_point: "/".to_owned(),
        ..known.volumes[0].clone()
    });
    assert!(!known.volumes[0].facts.may_be_nested);

    keyspace.put(&row, &serde_json::to_value(known).unwrap());
    keyspace.lead();
    assert!(keyspace.plan(|plan| plan.read(&row).unwrap().unwrap()).volumes[0].facts.may_be_nested);
}

#[test]
fn an_empty_start_in_the_place_of_data_is_a_problem_until_the_user_returns_or_forgets() {
    let mut keyspace = Keyspace::new(1, "");
    let mount =
        |name: &str| format!("volumes: [{{type: volume, name: {name}, mountPoint: /data}}]");
    let states = |keyspace: &mut Keyspace| {
        let problems = keyspace.plan(|plan| plan.data_problems().unwrap());
        problems.into_iter().map(|it| format!("{} {}", it.source, it.state)).collect::<Vec<_>>()
    };

    let old = json!({"type": "volume", "source": "old", "mountPoint": "/data", "node": 1, "since": keyspace.now()});
    keyspace.second += 1;
    let new = json!({"type": "volume", "source": "new", "mountPoint": "/data", "node": 1, "since": keyspace.now(),
        "facts": {"isEmptyStart": true}});
    keyspace.put(&LOCATIONS.key(db(1)), &json!({"volumes": [old, new]}));

    keyspace.define("db", &mount("new"));
    assert_eq!(states(&mut keyspace), ["old started empty"]);
    keyspace.define("db", &mount("old"));
    assert!(states(&mut keyspace).is_empty());

    keyspace.define("db", &mount("new"));
    keyspace.plan(|plan| plan.forget_volumes(&db(1), &|it| it.source == "old").unwrap());
    assert!(states(&mut keyspace).is_empty());
}

#[test]
fn a_removal_with_volumes_forgets_only_the_directories_without_a_copy_or_backup() {
    let mut keyspace = Keyspace::new(1, "");
    let since = keyspace.now();
    let directory = |path| json!({"type": "bind", "source": path, "mountPoint": path, "node": 1, "since": since});
    keyspace
        .put(&LOCATIONS.key(db(1)), &json!({"volumes": [directory("/cache"), directory("/rows")]}));
    keyspace.put(&VOLUME_DATA.key((1, "/rows")), &json!({"hasBackup": true}));

    for (is_removed, expected) in [(false, 2), (true, 1)] {
        if is_removed {
            keyspace.delete(&OBJECTS.key(db(1).object()));
        }
        keyspace.plan(|plan| plan.release_directories(&db(1)).unwrap());

        let known = keyspace.plan(|plan| plan.read(&LOCATIONS.key(db(1))).unwrap().unwrap());
        assert_eq!(known.volumes.len(), expected);
        assert_eq!(known.volumes.last().unwrap().source, "/rows");
    }
}
