//! A node's part in the removal of a volume.

use smr_keyspace::{CLUSTER_RECOVERED, SEEDED_FILES, VOLUME_REMOVALS, VOLUMES};
use smr_model::{Kind, NodeVolumes, ObjectKey, VolumeContents};

use super::*;
use crate::StartVerdict;

/// Records that node 1 must delete a volume, and returns the revision of that.
fn record(keyspace: &mut Keyspace, name: &str, is_outdated: bool) -> u64 {
    let list = json!({"revision": 1, "volumes": {name: {"isForgotten": true}}});
    keyspace.put(&VOLUMES.key(1), &list);

    let object = ObjectKey::new(Kind::Volume, "g", name);
    let removal = json!({"object": object, "isOutdated": is_outdated});
    keyspace.put(&VOLUME_REMOVALS.key((1, name)), &removal);
    keyspace.revision()
}

fn is_due(keyspace: &mut Keyspace, name: &str) -> bool {
    keyspace.plan(|plan| plan.is_due_for_removal(name).unwrap())
}

#[test]
fn a_removal_never_takes_data_that_may_be_newer() {
    let mut keyspace = Keyspace::new(1, "");
    assert!(!is_due(&mut keyspace, "old"));
    record(&mut keyspace, "old", false);
    assert!(is_due(&mut keyspace, "old"));

    record(&mut keyspace, "data-1", false);
    assert!(!is_due(&mut keyspace, "data-1"), "a replica has claimed it since");

    keyspace.commit(Txn::new().then(CLUSTER_RECOVERED.put_raw("2026-01-01T00:00:00Z")));
    assert!(!is_due(&mut keyspace, "old"), "the row comes from a backup of the cluster");
}

#[test]
fn nothing_starts_on_a_volume_until_its_removal_has_ended() {
    let mut keyspace = Keyspace::new(1, "");
    let (seen, now) = (record(&mut keyspace, "old", false), keyspace.now());
    let judge = |keyspace: &mut Keyspace| {
        keyspace.plan(|plan| plan.judge_start(&db(1), "old", VolumeContents::Unread, now).unwrap())
    };
    assert!(matches!(judge(&mut keyspace), StartVerdict::Refused(_)));

    keyspace.plan(|plan| plan.end_removal("old", seen, true).unwrap());
    assert_eq!(judge(&mut keyspace), StartVerdict::Allowed);
}

#[test]
fn a_volume_that_stays_is_found_again_unless_it_is_outdated() {
    for (is_deleted, is_outdated, expected) in
        [(true, false, None), (false, false, Some(false)), (false, true, Some(true))]
    {
        let mut keyspace = Keyspace::new(1, "");
        let seen = record(&mut keyspace, "old", is_outdated);
        keyspace.plan(|plan| plan.end_removal("old", seen, is_deleted).unwrap());

        let rows = keyspace.range(VOLUMES.query()).unwrap();
        let list: NodeVolumes = VOLUMES.decode(&rows[0]).unwrap();
        assert_eq!(list.volumes.get("old").map(|it| it.is_forgotten), expected);
    }
}

#[test]
fn the_record_of_a_volumes_files_lasts_as_long_as_the_volume() {
    for is_deleted in [true, false] {
        let mut keyspace = Keyspace::new(1, "");
        keyspace.put(&SEEDED_FILES.key((1, "old")), &json!({}));
        let seen = record(&mut keyspace, "old", false);
        keyspace.plan(|plan| plan.end_removal("old", seen, is_deleted).unwrap());

        assert_eq!(keyspace.range(SEEDED_FILES.query()).unwrap().is_empty(), is_deleted);
    }
}

#[test]
fn nothing_starts_on_a_copy_that_its_node_may_not_delete() {
    let mut keyspace = Keyspace::new(1, "");
    let (names, now) = (["a", "b", "deleted"], keyspace.now());
    let volume =
        |name: &str| smr_model::CopiedVolume { source: name.to_owned(), is_directory: false };
    let set = smr_model::DataSet { volumes: names.map(volume).into(), ..Default::default() };
    let copy = smr_model::VolumeCopy::begun(CopyState::Standby, set, None, now);

    for name in names {
        let object = ObjectKey::new(Kind::Volume, "g", name);
        let removal = json!({"object": object, "isOutdated": true, "copy": [db(1), copy]});
        keyspace.put(&VOLUME_REMOVALS.key((1, name)), &removal);
        let seen = keyspace.revision();
        keyspace.plan(|plan| plan.end_removal(name, seen, name == "deleted").unwrap());
    }

    let is_refused = names.map(|name| {
        let verdict = keyspace
            .plan(|plan| plan.judge_start(&db(1), name, VolumeContents::Unread, now).unwrap());
        matches!(verdict, StartVerdict::Refused(_))
    });
    assert_eq!(is_refused, [true, true, false]);
    assert_eq!(keyspace.plan(|plan| plan.copies().unwrap())[0].copy.state, CopyState::Diverged);
}

#[test]
fn a_removed_node_keeps_only_the_file_records_that_a_restore_needs() {
    let mut keyspace = Keyspace::new(1, "");
    for place in [(1, "data-1"), (1, "unclaimed"), (2, "of-a-member")] {
        keyspace.put(&SEEDED_FILES.key(place), &json!({}));
    }
    keyspace.is_second_node = true;
    keyspace.commit(Txn::new().then(MEMBERS.key(1).delete()));
    keyspace.plan(|plan| plan.collect_file_records().unwrap());

    let left = SEEDED_FILES.keys(&keyspace.range(SEEDED_FILES.query()).unwrap());
    assert_eq!(left, [(1, "data-1".to_owned()), (2, "of-a-member".to_owned())]);
}
