//! Tests of records from older versions, of shared storage, and of the notes about both.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_model::{SourceName, is_scale_only, parse};

use super::*;
use crate::{DeployFacts, claim_note, deploy_notes, failover_delay};

const DATA: &str = "volumes: [{type: volume, name: data, mountPoint: /data}]";

fn definition(fields: &str) -> Definition {
    let text = format!(
        "kind: containers\nmeta: {{group: shop, name: db}}\nspec: {{image: i, tag: '1', {fields}}}\n"
    );
    parse(&text, &SourceName::new("test")).documents.remove(0).definition
}

/// Returns the record of one volume on node 2.
fn record(kind: &str, source: &str, path: &str, facts: &Value) -> ReplicaVolumes {
    let volume = json!({"type": kind, "source": source, "mountPoint": path, "node": 2,
        "since": "2026-01-01T00:00:00Z", "facts": facts});
    serde_json::from_value(json!({"volumes": [volume]})).unwrap()
}

fn shared() -> ReplicaVolumes {
    record("volume", "data", "/data", &json!({"rule": 1, "scope": "shared"}))
}

fn is_pinned(known: &ReplicaVolumes, fields: &str) -> bool {
    data_on(Some(known), &definition(fields), || Some(2)).is_some()
}

fn notes(wanted: &str, stored: Option<&str>, recorded: &ReplicaVolumes) -> String {
    let objects = BTreeMap::new();
    let facts =
        DeployFacts { objects: &objects, is_shared: &|_| false, recorded, image_volumes: &[] };
    deploy_notes(&definition(wanted), stored.map(definition).as_ref(), &facts).concat()
}

#[test]
fn what_an_older_version_recorded_keeps_its_behaviour() {
    let scratch = record("image", "shop-db-1.tmp", "/tmp", &json!({}));
    assert!(is_pinned(&scratch, "") && !is_pinned(&scratch, "movable: [/tmp]"));
    assert!(notes("user: a", Some(""), &scratch).ends_with("`io.smr.movable=/tmp`"));
    assert_eq!(notes("", Some(""), &scratch), "");

    assert!(is_pinned(&record("volume", "data", "/data", &json!({"scope": "shared"})), DATA));
    let mut of_compose =
        record("volume", "data", "/data", &json!({"scope": "shared", "isConverted": true}));
    let mut moved = of_compose.volumes[0].clone();
    (moved.node, moved.facts.rule) = (3, 1);
    of_compose.claim(&[VolumeClaim { volume: moved, movable: true }]).unwrap();
    assert!(!is_pinned(&of_compose, DATA));
    assert_eq!(failover_delay(&of_compose, &definition(DATA)), None, "also after a move");
}

#[test]
fn two_mistakes_of_older_versions_are_corrected_at_once() {
    let zone = record("bind", "/etc/localtime", "/etc/localtime", &json!({}));
    assert!(!is_pinned(&zone, "volumes: ['/etc/localtime:/etc/localtime:ro']"));

    let disk = "volumes: [{type: bind, hostPath: /run/media/db, mountPoint: /data, movable: true}]";
    let driver = "volumes: [{type: volume, name: data, mountPoint: /data, movable: true}]";
    for is_converted in [true, false] {
        let facts = json!({"scope": "delegated", "isConverted": is_converted});
        assert_eq!(
            is_pinned(&record("bind", "/run/media/db", "/data", &facts), disk),
            is_converted
        );
        assert_eq!(is_pinned(&record("volume", "data", "/data", &facts), driver), is_converted);
    }
}

#[test]
fn an_unchanged_compose_file_equals_its_older_conversion() {
    let is_same = |wanted: &str, is_converted: bool| {
        let stored = "placement: {strategy: spread}, volumes: [{hostPath: /run/db, mountPoint: /data, movable: true}]";
        let (Spec::Containers(wanted, _), Spec::Containers(stored, _)) =
            (definition(wanted).spec, definition(stored).spec)
        else {
            unreachable!()
        };
        is_same_service(
            &wanted,
            &stored,
            &record("bind", "/run/db", "/data", &json!({"isConverted": is_converted})),
        )
    };
    assert!(is_same("volumes: ['/run/db:/data']", true));
    assert!(!is_same("volumes: ['/run/db:/data']", false), "the user has removed the mark");
    assert!(!is_same("volumes: ['/run/db:/data'], user: a", true));
}

#[test]
fn only_a_sole_writer_that_fails_over_is_waited_for() {
    let seconds =
        |fields: &str| failover_delay(&shared(), &definition(fields)).map(|it| it.as_secs());
    assert_eq!(seconds(DATA), Some(20));
    assert_eq!(seconds(&format!("{DATA}, stopTimeout: 1s")), Some(20));
    assert_eq!(seconds(&format!("{DATA}, stopTimeout: 1m")), Some(70));
    for other in ["replicas: 2", "reschedule: never", "placement: {strategy: global}"] {
        assert_eq!(seconds(&format!("{DATA}, {other}")), None, "{other}");
    }
    assert_eq!(seconds(&DATA.replace("/data}", "/data, readOnly: true}")), None);
}

#[test]
fn a_writer_stays_on_a_node_whose_smr_was_stopped() {
    let mut known = shared();
    let claims = [VolumeClaim {
        volume: LocatedVolume { node: 3, ..known.volumes[0].clone() },
        movable: true,
    }];
    known.volumes[0].facts.is_held = true;
    assert!(is_pinned(&known, DATA) && is_pinned(&known, &format!("{DATA}, movable: [/data]")));
    assert!(known.claim(&claims).is_err());
    known.volumes[0].facts.is_held = false;
    assert_eq!(known.claim(&claims), Ok(true));
    assert_eq!(known.volumes[0].facts.scope, Some(VolumeScope::Shared));
}

#[test]
fn shared_storage_is_never_created_on_another_node() {
    let must_exist = |known: ReplicaVolumes, fields: &str, kind, source: &str| {
        let locations =
            VolumeLocations::new(1, known, Some(&definition(fields)), |_| String::new());
        let mount = Mount {
            kind,
            source: source.to_owned(),
            target: "/data".to_owned(),
            ..Mount::default()
        };
        let mut spec = EngineSpec { mounts: vec![mount], ..EngineSpec::default() };
        locations.prepare(Role::Main, &mut spec);
        spec.mounts[0].must_exist && spec.mounts[0].is_share
    };
    assert!(must_exist(shared(), DATA, MountKind::Volume, "data"));
    let none = ReplicaVolumes::default;
    assert!(must_exist(
        none(),
        "volumes: ['/nas:/data'], movable: [/data/]",
        MountKind::Bind,
        "/nas"
    ));
    let disposable = "volumes: [{type: bind, hostPath: /nas, mountPoint: /data, movable: true}]";
    assert!(!must_exist(none(), disposable, MountKind::Bind, "/nas"));
}

#[test]
fn a_pin_is_announced_once() {
    let none = ReplicaVolumes::default();
    assert_eq!(
        notes(DATA, None, &none),
        "`shop/db` does not fail over: it writes to the volume `data` at `/data`. For a copy on another node, add \
         `x-standby` to a Compose file, `standby` to a definition, or else the label `io.smr.standby.every=5m`. If \
         that data is disposable or on every node, add the label `io.smr.movable=/data`"
    );
    assert_eq!(notes(&format!("{DATA}, user: a"), Some(DATA), &none), "");
    assert_ne!(notes(DATA, Some(&format!("{DATA}, movable: [/data]")), &none), "");
    assert_eq!(notes(&format!("{DATA}, reschedule: never"), None, &none), "");
    assert!(notes(DATA, None, &shared()).contains("`reschedule: never`"));

    let declared = record("image", "shop-db-1.data", "/data", &json!({"rule": 1}));
    let note = claim_note(&definition(""), &none, &declared).unwrap();
    assert!(note.contains("its image declares a volume at `/data`"), "{note}");
    assert_eq!(claim_note(&definition(""), &declared, &declared), None);
    assert_eq!(claim_note(&definition("movable: [/data]"), &none, &declared), None);

    let named = record("volume", "data", "/data", &json!({"rule": 1}));
    assert_eq!(claim_note(&definition(DATA), &none, &named), None, "the apply has said it");
    let in_stack = definition(&format!("{DATA}, labels: {{com.docker.stack.namespace: shop}}"));
    assert!(claim_note(&in_stack, &none, &named).is_some());
}

#[test]
fn a_database_is_never_called_disposable() {
    let none = ReplicaVolumes::default();
    let note = notes(&DATA.replace("/data", "/var/lib/postgresql/data"), None, &none);
    assert!(note.contains("`x-standby`") && !note.contains("movable"), "{note}");
}

#[test]
fn the_services_of_a_project_do_not_each_announce_their_pins() {
    let (objects, recorded) = (BTreeMap::new(), &ReplicaVolumes::default());
    let facts =
        DeployFacts { objects: &objects, is_shared: &|_| false, recorded, image_volumes: &[] };
    assert_eq!(crate::project_notes(&definition(DATA), None, &facts).concat(), "");
}

#[test]
fn changing_what_is_movable_needs_no_rollout() {
    for fields in ["movable: [/data]", "labels: {io.smr.movable: /data}"] {
        assert!(is_scale_only(&definition(DATA), &definition(&format!("{DATA}, {fields}"))));
    }
}
