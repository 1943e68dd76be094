//! The passes of a move, the time of a failover, and which replicas move together.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde_json::json;
use smr_model::{ReplicaKey, SourceName};

use crate::{Candidate, DataSet, Failover, Member, NextPass, Refusal, data_set, next_pass};

#[test]
fn a_move_stops_its_replicas_once_another_pass_would_gain_little() {
    let after = |seconds: &[u64]| {
        let times: Vec<_> = seconds.iter().copied().map(Duration::from_secs).collect();
        next_pass(&times, Duration::from_secs(30))
    };
    assert_eq!(after(&[]), NextPass::Live);
    assert_eq!(after(&[1]), NextPass::Last);
    assert_eq!(after(&[20, 9]), NextPass::Live);
    assert_eq!(after(&[20, 10]), NextPass::Last);
    assert_eq!(after(&[900, 300, 100, 40, 15]), NextPass::Last);
    assert_eq!(after(&[31; 4]), NextPass::Live);
    assert_eq!(after(&[31; 5]), NextPass::GiveUp(Duration::from_secs(31)));
}

#[test]
fn a_standby_takes_over_only_if_it_is_recent_and_the_writer_has_stopped() {
    let time = |second| Timestamp::from_second(second).unwrap();
    let failover = Failover {
        down_since: time(1000),
        as_of: time(940),
        after: Duration::from_secs(30),
        max_loss: Duration::from_secs(60),
        stop_time: Duration::from_secs(20),
    };
    assert_eq!(failover.due(), Some(time(1030)));
    assert_eq!(Failover { after: Duration::ZERO, ..failover }.due(), Some(time(1020)));
    assert_eq!(Failover { as_of: time(939), ..failover }.due(), None);
    assert_eq!(Failover { after: Duration::MAX, ..failover }.due(), None);
}

/// Returns the set of the replica `a`. Each replica has a name, a node, and mounts like `/srv/x:ro`.
fn set_of(replicas: &[(&str, u64, &[&str])]) -> Result<DataSet, Refusal> {
    let mut records = BTreeMap::new();
    let mut candidates = BTreeMap::new();
    for (name, node, mounts) in replicas {
        let describe = |mount: &&str| {
            let path = mount.trim_end_matches(":ro");
            (
                json!({"type": "bind", "hostPath": path, "mountPoint": path, "readOnly": path != *mount}),
                json!({"type": "bind", "source": path, "mountPoint": path, "node": node, "since": Timestamp::UNIX_EPOCH}),
            )
        };
        let (declared, located): (Vec<_>, Vec<_>) = mounts.iter().map(describe).unzip();
        let text = json!({"kind": "containers", "meta": {"group": "g", "name": name},
            "spec": {"image": "busybox", "tag": "1", "volumes": declared}});
        let mut parsed = smr_model::parse(&text.to_string(), &SourceName::new("test"));
        let key = ReplicaKey::new("g", *name, 1);
        let member = Member { key: key.clone(), uid: String::new(), generation: 1 };
        records.insert(key.clone(), serde_json::from_value(json!({"volumes": located})).unwrap());
        candidates
            .insert(key, Candidate { member, definition: parsed.documents.remove(0).definition });
    }
    let candidate = |key: &ReplicaKey| candidates.get(key).cloned();
    Ok(data_set(&ReplicaKey::new("g", "a", 1), &records, &candidate, &|_| false)?.unwrap().1)
}

#[test]
fn replicas_move_together_if_a_chain_of_written_directories_connects_them() {
    let set = set_of(&[
        ("a", 1, &["/srv/x", "/srv/config:ro"]),
        ("b", 1, &["/srv/x:ro", "/srv/y"]),
        ("c", 1, &["/srv/y"]),
        ("elsewhere", 2, &["/srv/x"]),
        ("reader", 1, &["/srv/config:ro"]),
    ])
    .unwrap();
    let names: Vec<_> = set.members.iter().map(|member| &member.key.name).collect();
    assert_eq!(names, ["a", "b", "c"]);
    assert_eq!(set.sources().collect::<Vec<_>>(), ["/srv/x", "/srv/y"]);
    assert!(set.overlaps("/srv") && set.overlaps("/srv/x/logs") && !set.overlaps("/srv/xy"));
}

#[test]
fn nested_directories_are_refused() {
    let (reason, _) = set_of(&[("a", 1, &["/srv/x", "/srv/x/logs"])]).unwrap_err();
    assert_eq!(reason, "`/srv/x/logs` is inside another of its host directories");
}
