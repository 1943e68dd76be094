//! Plans of small projects. `smr-sim` crashes the machine after every command.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options};
use smr_model::{
    Creator, Definition, DirectoryMount, DirectorySource, Kind, Neighbour, NeighbourMount,
    ObjectKey, PortBinding, PublishedPort, SourceName, Spec, spec::ContainersSpec,
};
use smr_wire::{NodeNeighbours, TakeOverPhase};

use crate::*;

fn anonymous() -> String {
    "9d".repeat(32)
}

/// Converts a file as a laptop does, which has none of its directories.
fn convert(text: &str) -> (Vec<Definition>, Vec<DirectoryMount>) {
    let files = MemoryFiles([("compose.yaml".into(), text.into())].into());
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = smr_compose::load(&["compose.yaml".into()], &options, &files);
    let converted = smr_compose::convert(&project, ConvertOptions::default(), &files, &mut report);

    let parse = |definition: &smr_compose::Definition| {
        let lines: Vec<_> = definition.lines.iter().map(|line| &*line.text).collect();
        smr_model::parse(&lines.join("\n"), &SourceName::new("test")).documents.remove(0).definition
    };
    let directories = converted.iter().flat_map(|it| it.directories.clone()).collect();
    (converted.iter().map(parse).collect(), directories)
}

fn container(service: &str, mounts: &[(&str, &str)]) -> Neighbour {
    let mount = |(source, target): &(&str, &str)| NeighbourMount {
        source: (*source).to_owned(),
        target: (*target).to_owned(),
        read_only: false,
    };
    Neighbour {
        id: service.to_owned(),
        name: format!("shop-{service}-1"),
        is_running: true,
        image: "app:1".to_owned(),
        image_id: "sha256:1".to_owned(),
        creator: Creator::Compose {
            project: "shop".into(),
            service: service.into(),
            directory: "/srv/shop".into(),
        },
        mounts: mounts.iter().map(mount).collect(),
        networks: ["shop_default".to_owned()].into(),
        ..Neighbour::default()
    }
}

fn node(containers: Vec<Neighbour>) -> NodeNeighbours {
    NodeNeighbours { node_id: 2, node: "n2".to_owned(), containers, ..NodeNeighbours::default() }
}

fn plan(file: &str, containers: Vec<Neighbour>, tagged: &str) -> Plan {
    let (definitions, directories) = convert(file);
    let inspect = |container: &Neighbour| {
        let waits = if container.id == "web" { "db:service_healthy:false" } else { "" };
        let config = json!({"Image": "app:1", "Env": ["KEY=secret"], "Labels": {"com.docker.compose.depends_on": waits}});
        (container.id.clone(), json!({"Config": config}))
    };

    let project = ComposeProject {
        name: "shop",
        definitions: &definitions,
        directories: &directories,
        inspections: &containers.iter().map(inspect).collect(),
        node: &node(containers),
        networks: &[json!({"Name": "shop_default"})],
        image_ids: &[("app:1".to_owned(), tagged.to_owned())].into(),
    };
    project.plan()
}

#[test]
fn every_kind_of_data_is_kept_and_dependents_stop_first() {
    let file = "services:\n  db: {image: 'app:1', volumes: ['named:/named', './data:/data', '/srv/fixed:/fixed']}\n  \
        web: {image: 'app:1', environment: {KEY: ''}}\n  new: {image: 'other:1'}\nvolumes: {named: {}}\n";
    let mounts = [
        ("shop_named", "/named"),
        ("/srv/shop/data", "/data"),
        ("/srv/fixed", "/fixed"),
        (&*anonymous(), "/of-image"),
    ];
    let Plan { mut record, lines, refusals } =
        plan(file, vec![container("db", &mounts), container("web", &[])], "sha256:2");

    assert_eq!(refusals, []);
    assert_eq!(
        record.kept.directories["data"],
        DirectorySource::Host { node: 2, path: "/srv/shop/data".into() }
    );
    let kept = KeptService {
        anonymous_volumes: [("/of-image".into(), anonymous())].into(),
        image_id: Some("sha256:1".into()),
        has_chosen_ports: true,
        ..KeptService::default()
    };
    assert_eq!(record.kept.services["db"], kept);
    assert_eq!(record.volume_nodes, [("shop_named".to_owned(), 2)].into());
    assert_eq!(record.new_images, ["other:1".to_owned()].into());
    assert!(
        lines.contains(&"web: `KEY` differs from the running container's".to_owned()),
        "{lines:?}"
    );
    assert!(!lines.concat().contains("secret"));

    (record.phase, record.runner) = (TakeOverPhase::Parking, record.node);
    let [db, web] = &record.containers[..] else { panic!("{record:?}") };
    assert_eq!(record.batches()[1..3], [vec![Command::Stop(web)], vec![Command::Stop(db)]]);
    assert!(db.is_awaited && !web.is_awaited);
}

#[test]
fn a_stopped_service_of_another_profile_keeps_its_anonymous_volume() {
    let tools = Neighbour { is_running: false, ..container("tools", &[(&anonymous(), "/data")]) };
    let record =
        plan("services: {db: {image: 'app:1'}}", vec![container("db", &[]), tools], "sha256:1")
            .record;

    assert_eq!(record.kept.services["tools"].anonymous_volumes["/data"], anonymous());
}

#[test]
fn the_copy_of_a_private_file_keeps_its_owner_and_mode() {
    let mut kept = KeptService::default();
    kept.record_file("/key", (999, 999), 0o600);
    kept.record_file("/public", (999, 999), 0o644);

    let file = |path: &str| smr_model::spec::ResourceMount {
        mount_point: path.to_owned(),
        ..Default::default()
    };
    let mut spec =
        ContainersSpec { resources: vec![file("/key"), file("/public")], ..Default::default() };
    kept.keep_files_private(&mut spec);

    let modes =
        spec.resources.into_iter().map(|it| it.permissions.map(|it| (it.owner, it.permissions)));
    assert_eq!(modes.collect::<Vec<_>>(), [Some((Some(999), Some(0o600))), None]);
}

#[test]
fn what_would_be_left_behind_or_stay_down_is_refused() {
    let stranger = |mounts| Neighbour { creator: Creator::Other, ..container("other", mounts) };
    let second = Neighbour { id: "second".into(), ..container("db", &[]) };
    let alone = Neighbour { networks: [].into(), ..stranger(&[("shop_data", "/x")]) };
    let id = anonymous();

    for (fields, containers, expected) in [
        (
            "",
            vec![container("db", &[("/srv/data", "/data")])],
            "which the file does not mount there",
        ),
        (
            "volumes: ['data:/data']",
            vec![container("db", &[(&id, "/data")])],
            "which the file does not mount there",
        ),
        (
            "volumes: ['data:/data']",
            vec![container("db", &[("old_data", "/data")])],
            "which the file does not mount there",
        ),
        (
            "volumes: ['./data:/data']",
            vec![container("db", &[("shop_data", "/data")])],
            "which the file does not mount there",
        ),
        ("", vec![container("db", &[(&id, "/data")]), second], "has its own anonymous volume"),
        ("", vec![container("db", &[]), container("gone", &[])], "is no service of the file"),
        ("", vec![container("db", &[]), stranger(&[])], "needs the name of the network"),
        (
            "volumes: ['data:/data']",
            vec![container("db", &[("shop_data", "/data")]), alone],
            "writes to `shop_data` too",
        ),
    ] {
        let file =
            format!("services: {{db: {{image: 'app:1', {fields}}}}}\nvolumes: {{data: {{}}}}\n");
        let refusals = plan(&file, containers, "sha256:1").refusals;
        assert!(
            refusals.len() == 1 && refusals[0].message.contains(expected),
            "{fields}: {refusals:?}"
        );
    }
}

fn service(fields: &str) -> ContainersSpec {
    let (definitions, _) = convert(&format!(
        "services: {{db: {{image: 'app:1', {fields}}}}}\nvolumes: {{data: {{}}}}\n"
    ));
    let Spec::Containers(spec, _) = &definitions.last().unwrap().spec else {
        panic!("{definitions:?}")
    };
    (**spec).clone()
}

#[test]
fn an_anonymous_volume_stays_until_the_file_mounts_something_else() {
    let kept = KeptService {
        anonymous_volumes: [("/data".into(), anonymous())].into(),
        ..KeptService::default()
    };
    let sources = |fields| {
        let mut spec = service(fields);
        kept.mount_volumes("db", &mut spec, |name| name == "data").ok()?;
        Some(spec.volumes.into_iter().map(|mount| mount.name).collect::<String>())
    };

    assert_eq!(sources(""), Some(anonymous()));
    assert_eq!(sources("volumes: [/data]"), Some(anonymous()));
    assert_eq!(sources("volumes: ['data:/data']").unwrap(), "data");
    assert_eq!(sources("tmpfs: [/data], scale: 2").unwrap(), "");
    assert_eq!(sources("scale: 2"), None);
}

#[test]
fn data_requires_the_old_node_only_during_the_take_over() {
    let rules = |fields, is_taking_over| {
        let mut spec = service(fields);
        KeptService::keep_on_node(&mut spec, 2, false, is_taking_over);
        spec.placement.unwrap_or_default().constraints.concat()
    };

    assert_eq!(
        [true, false].map(|it| rules("volumes: ['data:/data']", it)),
        ["node.id==2", "node.id==~2"]
    );
    assert_eq!([true, false].map(|it| rules("", it)), ["node.id==~2"; 2]);
    assert_eq!(rules("scale: 3", false), "");
}

#[test]
fn a_project_or_port_of_a_neighbour_is_refused_and_a_silent_node_is_a_warning() {
    let port = PublishedPort {
        container: 80,
        protocol: "tcp".into(),
        address: String::new(),
        host: Some(80),
    };
    let running = node(vec![Neighbour { ports: vec![port], ..container("web", &[]) }]);
    let stopped = node(vec![Neighbour { is_running: false, ..container("web", &[]) }]);
    let parked =
        Neighbour { name: "shop-web-1.before-smr".into(), ..stopped.containers[0].clone() };
    let silent = NodeNeighbours { error: "it is down".into(), ..node(Vec::new()) };

    let key = ObjectKey::new(Kind::Containers, "blog", "web");
    let binding = PortBinding {
        container: 80,
        protocol: smr_model::Protocol::Tcp,
        host: Some(80),
        host_ip: String::new(),
        host_range: None,
    };
    let of_port = |is_on_every_node| Claims {
        ports: vec![PortClaim { service: key.clone(), binding: binding.clone(), is_on_every_node }],
        ..Claims::default()
    };
    let of_route = |port| Claims {
        first_route: Some((key.clone(), [("n2".into(), [port].into())].into())),
        ..Claims::default()
    };
    let project = Claims { projects: vec!["shop".into()], ..Claims::default() };

    for (claims, nodes, expected) in [
        (project.clone(), vec![running.clone()], (1, 0)),
        (project.clone(), vec![stopped, silent], (1, 1)),
        (project, vec![node(vec![parked])], (0, 0)),
        (of_port(true), vec![running.clone(), node(Vec::new())], (1, 0)),
        (of_port(false), vec![running.clone(), node(Vec::new())], (0, 1)),
        (of_port(false), vec![running.clone()], (1, 0)),
        (of_route(80), vec![running.clone()], (1, 0)),
        (of_route(8080), vec![running], (0, 0)),
    ] {
        let findings = claims.check(&nodes);
        assert_eq!(
            (findings.refusals.len(), findings.warnings.len()),
            expected,
            "{claims:?} {findings:?}"
        );
    }
}

#[test]
fn only_a_neighbour_with_the_same_image_on_the_same_data_is_a_second_writer() {
    let listed = |labels: Value, image: &str, volume: &str| {
        json!({"Names": ["/name"], "State": "running", "Image": image, "ImageID": image, "Labels": labels,
            "Mounts": [{"Type": "volume", "Name": volume, "RW": true}]})
    };
    let replica = listed(
        json!({"managed": "smr", "smr.role": "main", "smr.group": "shop", "smr.name": "db"}),
        "postgres:15",
        "data",
    );
    let count =
        |image, volume| second_writers(&json!([replica, listed(Value::Null, image, volume)])).len();

    assert_eq!(
        [count("postgres:16", "data"), count("postgres:15", "other"), count("busybox", "data")],
        [1, 0, 0]
    );
}

#[test]
fn swarms_anonymous_volumes_are_held_before_their_service_is_removed() {
    let creator = Creator::Swarm { stack: "shop".into(), service: "shop_db".into() };
    let nodes = [node(vec![Neighbour { creator, ..container("db", &[(&anonymous(), "/data")]) }])];
    let request = smr_wire::SwarmServices {
        manager: 1,
        specs: vec![json!({"Name": "shop_db"})],
        jobs: Vec::new(),
    };
    let Plan { record, refusals, .. } =
        SwarmServices { request: &request, nodes: &nodes, networks: &[] }.plan();

    assert_eq!((refusals, record.nodes()), (Vec::new(), [1, 2].into()));
    assert_eq!(record.volume_nodes, BTreeMap::from([(anonymous(), 2)]));
    assert_eq!(record.batches(), [vec![Command::HoldVolumes(&record.holders[0])]]);
}

#[test]
fn compose_is_told_only_of_data_that_it_would_not_find() {
    let config = json!({"name": "shop", "volumes": {"named": {"name": "shop_named"}}, "services": {"my_db": {"volumes": [
        {"type": "volume", "source": "named", "target": "/named"}, {"type": "bind", "source": "/srv/shop/data", "target": "/data"}]}}});
    let text = |mounts: &[(&str, &str)]| {
        let used = mounts.iter().map(|(source, target)| UsedMount {
            object: "my-db".to_owned(),
            source: (*source).to_owned(),
            target: (*target).to_owned(),
            is_read_only: false,
        });
        HandBack { config: &config }.override_file(&used.collect::<Vec<_>>())
    };

    assert_eq!(text(&[("shop_named", "/named"), ("/srv/shop/data", "/data")]), Ok(None));
    assert!(text(&[("one", "/own"), ("two", "/own")]).is_err());

    let written = text(&[("shop-db-data", "/data"), ("/srv/$x", "/y")]).unwrap().unwrap();
    assert!(
        written.contains(r#"{type: volume, source: "kept-shop-db-data", target: "/data"}"#),
        "{written}"
    );
    assert!(
        written.contains(r#""kept-shop-db-data": {external: true, name: "shop-db-data"}"#),
        "{written}"
    );
    assert!(written.contains(r#"{type: bind, source: "/srv/$$x", target: "/y"}"#), "{written}");
}

#[test]
fn a_hand_back_names_a_changed_variable_and_refuses_an_emptied_one() {
    let running = json!({"Config": {"Env": ["PATH=/bin", "KEY=a$b"]}});
    let changes = |value: &str| {
        let config = json!({"name": "shop", "services": {"db": {"environment": {"KEY": value}}}});
        HandBack { config: &config }.changed_variables("db", &running).map(|lines| lines.len()).ok()
    };

    assert_eq!(["a$$b", "other", ""].map(changes), [Some(0), Some(1), None]);
}

#[test]
fn an_anonymous_volume_that_an_override_file_names_is_kept_without_that_file() {
    let id = anonymous();
    let file = format!(
        "services: {{db: {{image: 'app:1', volumes: ['old:/data']}}}}\nvolumes: {{old: {{external: true, name: {id}}}}}\n"
    );
    let record = plan(&file, vec![container("db", &[(&id, "/data")])], "sha256:1").record;

    assert_eq!(record.kept.services["db"].anonymous_volumes["/data"], id);
}
