//! Tests of the tables as a whole.

use smr_model::{Kind, ObjectKey, ReplicaKey};
use smr_state::{KeyRange, KeyValue, Op};

use super::*;

#[test]
fn no_two_tables_overlap() {
    for (index, table) in TABLES.iter().enumerate() {
        for other in &TABLES[..index] {
            assert!(!table.range().overlaps(&other.range()), "{} {}", table.prefix, other.prefix);
        }
    }
}

#[test]
fn keys_are_written_as_every_release_wrote_them() {
    let (object, replica) = (ObjectKey::new(Kind::Secret, "g", "n"), ReplicaKey::new("g", "n", 12));
    let image = "docker.io/library/web:1".to_owned();
    for (key, stored) in [
        (OBJECTS.path(&object), "/smr/object/simplecontainer.io/v1/secret/g/n"),
        (HISTORY.path((&object, 7)), "/smr/history/simplecontainer.io/v1/secret/g/n/0000000007"),
        (STATUSES.path((&replica, 3)), "/smr/status/containers/g/n/12/3"),
        (KEPT_FILES.path((("g", "n"), 4)), "/smr/put/g/n/004"),
        (STOPS.path(("g", "n")), "/smr/replica-stop/g/n"),
        (NAMES.path((Kind::Containers, "=web")), "/smr/name/containers/=web"),
        (PULLED_IMAGES.path(image), "/smr/pulled-image/docker.io!library!web:1"),
        (EVENTS.path((7, 3)), "/smr/event/7/00003"),
        (ALERTS.path("containers/g/n"), "/smr/alert/containers/g/n"),
        (GITOPS_REQUESTS.path((("g", "n"), "sync")), "/smr/gitops-request/g/n/sync"),
        (SWARM_TOKENS.path("worker"), "/smr/cluster/swarm/token/worker"),
        (SWARM.to_string(), "/smr/cluster/swarm"),
        (volume_claim("ab").into(), "/smr/volume-claim/33"),
        (NETWORK_CONFIG.to_string(), smr_mesh::CONFIG_KEY),
        (SUBNETS.path("10.10.1.0-24"), &format!("{}10.10.1.0-24", smr_mesh::SUBNETS_PREFIX)),
    ] {
        assert_eq!(key, stored);
        assert_eq!(TABLES.iter().filter(|table| table.owns(stored)).count(), 1, "{stored}");
    }
}

#[test]
fn invalid_keys_are_rejected() {
    for rest in ["secret/g", "nope/g/n", "secret//n", "secret/g/n/", "secret/g/n/x"] {
        assert_eq!(OBJECTS.parse(&format!("/smr/object/a/b/{rest}")), None, "{rest}");
    }
    assert_eq!(STATUSES.parse("/smr/status/containers/g/n/x/1"), None);
    assert_eq!(EVENTS.parse("/smr/event/1"), None);
    assert_eq!(SERVICE_ADDRESSES.parse("/smr/service-address-former/g/n"), None);
    assert!(!TABLES.iter().any(|table| table.owns("/smr/event/1/3")));
}

#[test]
fn spans_stop_at_the_first_unknown_element() {
    let objects = |prefix, kind, group| OBJECTS.selecting(prefix, kind, group).prefix();
    assert_eq!(objects(None, Some(Kind::Secret), Some("g")), "/smr/object/");
    assert_eq!(objects(Some("p/v"), None, Some("g")), "/smr/object/p/v/");
    assert_eq!(objects(Some("p/v"), Some(Kind::Secret), Some("g")), "/smr/object/p/v/secret/g/");
}

#[test]
fn a_spanning_range_has_every_table_in_any_order() {
    let range = spanning(&[SITES.prefix(), WEB_AUTHORITY.as_str(), SITE_RENEWALS.prefix()]);
    for key in [SITES.path("~"), SITE_RENEWALS.path("a"), WEB_AUTHORITY.to_string()] {
        assert!(range.contains(&key), "{key}");
    }
    assert!(!range.contains(&ALERTS.path("a")) && !range.contains(&TOKENS.path("a")));
}

#[test]
fn an_object_takes_only_its_own_rows_with_it() {
    let prefix = |text: &str| Op::delete_range(KeyRange::prefix(text));
    let mut object = ObjectKey::new(Kind::Containers, "g", "n");
    let expected = [
        prefix("/smr/restart/g/n/"),
        prefix("/smr/history/simplecontainer.io/v1/containers/g/n/"),
        prefix("/smr/put/g/n/"),
        Op::delete("/smr/rollout/g/n"),
        Op::delete("/smr/unchanged-update/g/n"),
        Op::delete("/smr/replica-stop/g/n"),
        prefix("/smr/run/g/n/"),
        prefix("/smr/schedule/g/n/"),
        Op::delete("/smr/image-check/g/n"),
        prefix("/smr/job-run/g/n/"),
    ];
    assert_eq!(removals(&object).collect::<Vec<_>>(), expected);

    object.prefix = "other.io/v1".to_owned();
    let history = prefix("/smr/history/other.io/v1/containers/g/n/");
    assert_eq!(removals(&object).collect::<Vec<_>>(), [history]);
    assert_eq!(removals(&ObjectKey::new(Kind::Secret, "g", "n")).count(), 0);
}

#[test]
fn an_unreadable_row_is_not_absent_and_is_counted_once_per_write() {
    let mut kv = KeyValue { key: HEALTH.path(7), value: b"[".to_vec(), ..KeyValue::default() };
    assert!(matches!(HEALTH.row(&kv.key, None), Some((7, Row::Deleted))));
    for (revision, count) in [(1, 1), (1, 1), (2, 2)] {
        kv.mod_revision = revision;
        assert!(matches!(HEALTH.row(&kv.key, Some(&kv)), Some((7, Row::Unreadable(_)))));
        assert_eq!(unreadable_rows(), count);
    }
}
