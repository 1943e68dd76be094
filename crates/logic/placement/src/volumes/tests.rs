//! Placement of replicas whose volumes already exist, or are created by several replicas at once.

use smr_model::{LocatedVolume, SourceName, parse};

use super::*;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn nodes(count: u64) -> Vec<VolumeNode> {
    let node = |id| VolumeNode { id, name: format!("n{id}"), is_up: true };
    (1..=count).map(node).collect()
}

fn list(revision: u64, volumes: &[(&str, Option<bool>)]) -> Option<NodeVolumes> {
    let listed = |(name, has_data): &(&str, Option<bool>)| {
        ((*name).to_owned(), ListedVolume { has_data: *has_data, is_forgotten: false })
    };
    Some(NodeVolumes {
        revision,
        volumes: volumes.iter().map(listed).collect(),
        ..NodeVolumes::default()
    })
}

fn definition(spec: &str) -> Definition {
    let text = format!(
        "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: x\n  tag: '1'\n{spec}"
    );
    let parsed = parse(&text, &SourceName::new("test.yaml"));
    assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
    parsed.documents.into_iter().next().unwrap().definition
}

const DATA: &str =
    "  placement: {strategy: spread}\n  volumes: [{type: volume, name: data, mountPoint: /d}]\n";

fn record(directory: &mut VolumeDirectory, object: &str, index: u32, source: &str, node: u64) {
    let volume = LocatedVolume {
        is_discarded: false,
        facts: smr_model::VolumeFacts::default(),
        kind: VolumeOrigin::Volume,
        source: source.to_owned(),
        mount_point: "/d".to_owned(),
        name: String::new(),
        node,
        since: at(0),
    };
    let key = ReplicaKey::new("shop", object, index);
    directory.set_record(&key, None, Some(&ReplicaVolumes { volumes: vec![volume] }));
}

/// Queries the directory for replica `index`, with an optional search in progress.
fn ask(
    directory: &VolumeDirectory,
    definition: &Definition,
    index: u32,
    search: Option<&VolumeSearch>,
    nodes: &[VolumeNode],
    now: i64,
) -> VolumePlacement {
    let key = ReplicaKey::new("shop", "db", index);
    let it =
        UnlocatedReplica { key: &key, definition, home: 1, search, node: None, pinned_to: None };
    directory.place(it, nodes, 10, at(now))
}

/// Returns the result after every node has answered the search.
fn answered(directory: &VolumeDirectory, definition: &Definition, index: u32) -> VolumePlacement {
    let asked = ask(directory, definition, index, None, &nodes(3), 0);
    ask(directory, definition, index, asked.search.as_ref(), &nodes(3), 1)
}

fn said(verdict: &VolumePlacement) -> String {
    verdict.blocked_reason.as_ref().map(|it| it.message.clone()).unwrap_or_default()
}

#[test]
fn an_existing_volume_is_found_once_all_nodes_have_reported() {
    let mut directory = VolumeDirectory::default();
    for node in 1..=3 {
        directory.set_list(node, list(5, &[]));
    }
    let data = definition(DATA);
    let asked = ask(&directory, &data, 1, None, &nodes(3), 0);
    let search = asked.search.clone().unwrap();
    assert_eq!((search.revision, search.volumes.as_slice()), (10, &["data".to_owned()][..]));
    assert_eq!(said(&asked), "searching for the volume `data` on n1, n2, n3");
    // The volume was created after the last list and before the search.
    directory.set_list(1, list(11, &[]));
    directory.set_list(2, list(12, &[("data", Some(false))]));
    let open = ask(&directory, &data, 1, Some(&search), &nodes(3), 1);
    assert_eq!(said(&open), "searching for the volume `data` on n3");
    assert_eq!(open.search.as_ref(), Some(&search), "the same search goes on");
    directory.set_list(3, list(11, &[("data", Some(true))]));
    let found = ask(&directory, &data, 1, Some(&search), &nodes(3), 1);
    assert_eq!((found.data_on, found.blocked_reason, found.search), (Some(3), None, None));
    directory.set_list(3, list(13, &[("data", Some(false))]));
    let none = ask(&directory, &data, 1, Some(&search), &nodes(3), 1);
    assert_eq!(
        (none.data_on, none.creates_volumes),
        (None, vec!["data".to_owned()]),
        "all are empty"
    );
}

#[test]
fn a_volume_on_several_nodes_is_reported_with_the_command_to_run() {
    let mut directory = VolumeDirectory::default();
    directory.set_list(1, list(11, &[("data", Some(true))]));
    directory.set_list(2, list(11, &[("data", Some(true))]));
    directory.set_list(3, list(11, &[]));
    let verdict = answered(&directory, &definition(DATA), 1);
    assert_eq!(
        said(&verdict),
        "several nodes have a volume `data`: n1, n2; run `smrctl volume place data NODE` to specify which node has the data"
    );
    assert!(verdict.search.is_some(), "nodes go on looking");
}

#[test]
fn a_down_node_uses_its_last_list_and_one_without_a_list_is_waited_for() {
    let mut directory = VolumeDirectory::default();
    directory.set_list(1, list(11, &[]));
    directory.set_list(2, list(3, &[("data", None)]));
    let mut nodes = nodes(3);
    nodes[1].is_up = false;
    let data = definition(DATA);
    let search = ask(&directory, &data, 1, None, &nodes, 0).search;
    let waits = ask(&directory, &data, 1, search.as_ref(), &nodes, 1);
    assert_eq!(
        (said(&waits).as_str(), waits.wake_at),
        ("searching for the volume `data` on n3", Some(at(30)))
    );
    let late = ask(&directory, &data, 1, search.as_ref(), &nodes, 30);
    assert!(said(&late).starts_with("n3 has never reported whether it has the volume `data`"));
    assert_eq!(late.wake_at, None);
    // A live node that has reported before but does not answer this search.
    directory.set_list(3, list(4, &[]));
    assert_eq!(ask(&directory, &data, 1, search.as_ref(), &nodes, 9).data_on, None);
    assert_eq!(ask(&directory, &data, 1, search.as_ref(), &nodes, 10).data_on, Some(2));
}

#[test]
fn volume_records_take_precedence_over_engine_lists() {
    let mut directory = VolumeDirectory::default();
    directory.set_list(1, list(11, &[("data", Some(true))]));
    record(&mut directory, "former", 1, "data", 3);
    let found = ask(&directory, &definition(DATA), 1, None, &nodes(3), 0);
    assert_eq!((found.data_on, found.search), (Some(3), None), "nobody is asked");
    // A user chose to start the replica without this data.
    let mut forgotten = list(11, &[("data", Some(true))]).unwrap();
    forgotten.volumes.get_mut("data").unwrap().is_forgotten = true;
    directory.set_list(3, Some(forgotten));
    directory.set_list(2, list(11, &[]));
    assert_eq!(answered(&directory, &definition(DATA), 1).data_on, Some(1));
    record(&mut directory, "other", 1, "data", 2);
    record(&mut directory, "third", 1, "data", 1);
    let several = ask(&directory, &definition(DATA), 1, None, &nodes(3), 0);
    assert!(said(&several).starts_with("several nodes have a volume `data`: n1, n2;"));
}

#[test]
fn replicas_on_separate_nodes_take_over_the_volume_of_their_index() {
    let mut directory = VolumeDirectory::default();
    for (index, node) in [(1, 2), (2, 3)] {
        record(&mut directory, "former", index, "data", node);
    }
    let apart = definition(&format!("  replicas: 3\n{DATA}"));
    let on = |index| ask(&directory, &apart, index, None, &nodes(3), 0).data_on;
    assert_eq!([on(1), on(2), on(3)], [Some(2), Some(3), None]);
    // A replica that shares such a volume is placed by its other rules alone.
    assert_eq!(
        ask(&directory, &definition(DATA), 1, None, &nodes(3), 0),
        VolumePlacement::default()
    );
    let global = DATA.replace("spread}", "global}");
    assert_eq!(
        ask(&directory, &definition(&global), 1, None, &nodes(3), 0),
        VolumePlacement::default()
    );
}

#[test]
fn replicas_that_share_a_volume_go_where_the_first_one_is() {
    let mut directory = VolumeDirectory::default();
    record(&mut directory, "db", 2, "data", 3);
    record(&mut directory, "db", 1, "data", 2);
    let shared = DATA.replace("mountPoint", "shared: true, mountPoint");
    let shared = definition(&format!("  replicas: 3\n{shared}"));
    assert_eq!(ask(&directory, &shared, 3, None, &nodes(3), 0).data_on, Some(2));
    let apart = definition(&format!("  replicas: 3\n{DATA}"));
    assert_eq!(ask(&directory, &apart, 3, None, &nodes(3), 0), VolumePlacement::default());
}

#[test]
fn an_external_volume_has_to_be_somewhere() {
    let mut directory = VolumeDirectory::default();
    for node in 1..=3 {
        directory.set_list(node, list(11, &[]));
    }
    let external = definition(&DATA.replace("mountPoint", "external: true, mountPoint"));
    let missing = answered(&directory, &external, 1);
    assert!(said(&missing).starts_with("external volume `data` not found on any node"));
    directory.set_list(2, list(12, &[("data", Some(false))]));
    assert_eq!(answered(&directory, &external, 1).data_on, Some(2), "empty, and there");
}

#[test]
fn volumes_on_different_nodes_are_named() {
    let mut directory = VolumeDirectory::default();
    record(&mut directory, "a", 1, "data", 1);
    record(&mut directory, "b", 1, "log", 2);
    let both = DATA.replace("}]", "}, {type: volume, name: log, mountPoint: /l}]");
    let verdict = ask(&directory, &definition(&both), 1, None, &nodes(3), 0);
    assert!(
        said(&verdict).starts_with("its volumes are on different nodes: `data` on n1, `log` on n2")
    );
}

#[test]
fn no_search_is_made_when_there_is_no_choice() {
    let directory = VolumeDirectory::default();
    let verdict = ask(&directory, &definition(DATA), 1, None, &nodes(1), 0);
    assert_eq!((verdict.blocked_reason, verdict.creates_volumes), (None, vec!["data".to_owned()]));
}

#[test]
fn a_removed_record_is_forgotten() {
    let mut directory = VolumeDirectory::default();
    record(&mut directory, "former", 1, "data", 3);
    let key = ReplicaKey::new("shop", "former", 1);
    let volume = LocatedVolume {
        is_discarded: false,
        facts: smr_model::VolumeFacts::default(),
        kind: VolumeOrigin::Volume,
        source: "data".to_owned(),
        mount_point: "/d".to_owned(),
        name: String::new(),
        node: 3,
        since: at(0),
    };
    let before = ReplicaVolumes { volumes: vec![volume] };
    directory.set_record(&key, Some(&before), None);
    assert!(directory.recorded.is_empty());
}

#[test]
fn a_volume_backed_by_a_directory_stays_on_the_node_of_the_apply() {
    let text = "kind: volume\nmeta: {group: shop, name: data}\nspec: {driver_opts: {o: bind, device: /srv}}";
    let volume = parse(text, &SourceName::new("test.yaml")).documents.remove(0).definition;
    let mut directory = VolumeDirectory::default();
    directory.set_object(volume.key(), Some(volume));
    let verdict = ask(&directory, &definition(DATA), 1, None, &nodes(3), 0);
    assert_eq!((verdict.data_on, verdict.blocked_reason), (Some(1), None));
}

#[test]
fn the_volume_of_a_plugin_is_searched_for_unless_it_is_shared() {
    let text =
        "kind: volume\nmeta: {group: shop, name: data}\nspec: {driver: plugin, engineName: data}\n";
    let object = parse(text, &SourceName::new("test.yaml")).documents.remove(0).definition;
    let mut directory = VolumeDirectory::default();
    directory.set_object(object.key(), Some(object.clone()));
    for node in 1..=3 {
        directory.set_list(node, list(11, &[]));
    }
    let data = definition(DATA);
    directory.set_list(2, list(11, &[("data", Some(true))]));
    assert_eq!(answered(&directory, &data, 1).data_on, Some(2));

    directory.set_list(
        2,
        list(11, &[]).map(|it| NodeVolumes { shared: ["data".to_owned()].into(), ..it }),
    );
    assert_eq!(answered(&directory, &data, 1), VolumePlacement::default());
    directory.set_object(object.key(), None);
    assert_eq!(answered(&directory, &data, 1).data_on, Some(2), "the other engines do not know it");
}
