//! Tests of the import from a Swarm.

use serde_json::json;
use smr_model::{SourceName, parse, spec::ContainersSpec};

use super::*;

/// Returns a swarm with one service of the stack `app`, whose slots last ran on these nodes.
fn swarm(sources: &[&str], nodes: &[&str]) -> Swarm {
    let mount = |(index, source): (usize, &&str)| {
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        json!({ "Type": kind, "Source": source, "Target": format!("/m{index}") })
    };
    let mounts: Vec<Value> = sources.iter().enumerate().map(mount).collect();
    let spec = json!({
        "Name": "app_db", "Labels": { STACK_LABEL: "app" }, "Mode": { "Replicated": { "Replicas": nodes.len() } },
        "TaskTemplate": { "ContainerSpec": { "Image": "db:1", "Mounts": mounts } },
        "EndpointSpec": { "Ports": [{ "TargetPort": 80 }] },
    });
    let task = |slot: usize, node: &str, year: u32| {
        json!({
            "ServiceID": "s1", "Slot": slot + 1, "NodeID": node, "CreatedAt": format!("{year}-01-01T00:00:00Z"),
            "Status": { "ContainerStatus": { "ContainerID": "c" } },
        })
    };
    let endpoint = json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": 30007 }] });
    let node = |id: &str| json!({ "ID": id, "Description": { "Hostname": format!("host-{id}") } });
    Swarm {
        services: vec![json!({ "ID": "s1", "Spec": spec, "Endpoint": endpoint })],
        tasks: nodes
            .iter()
            .enumerate()
            .flat_map(|(slot, id)| [task(slot, id, 2021), task(slot, "old", 2020)])
            .collect(),
        nodes: ["a", "b", "old"].map(node).into(),
        ..Swarm::default()
    }
}

fn imported_spec(swarm: &Swarm) -> ContainersSpec {
    let imported = convert(swarm);
    assert_eq!(imported.errors, [""; 0]);
    let text = &imported.files["service-app_db.yaml"];
    let mounts = &swarm.services[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"];
    assert_eq!(text.contains(DOCKER_REQUEST), !items(mounts).is_empty(), "{text}");
    let mut parsed = parse(text, &SourceName::new("imported.yaml"));
    assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
    let Spec::Containers(spec, _) = parsed.documents.remove(0).definition.spec else {
        panic!("{text}")
    };
    *spec
}

#[test]
fn a_volume_that_exists_once_must_be_found() {
    for (source, nodes, is_shared) in [
        ("app_data", &["a"][..], false),
        ("app_data", &["a", "a"], true),
        ("app_data", &[], false),
        ("data-{{.Task.Slot}}", &["a", "b"], false),
    ] {
        let spec = imported_spec(&swarm(&[source], nodes));
        assert_eq!(
            (spec.volumes[0].external, spec.volumes[0].shared),
            (true, is_shared),
            "{source} {nodes:?}"
        );
        assert_eq!(spec.ports[0].host, "30007");
    }
}

#[test]
fn data_that_cannot_be_searched_for_constrains_the_service_to_its_last_nodes() {
    let spec = imported_spec(&swarm(&["app_data"], &["b", "a", "b"]));
    assert_eq!(spec.placement.unwrap().constraints, ["node.name==/^(host-a|host-b)$/"]);
    assert!(spec.spread.is_some() && !spec.volumes[0].external);
    for source in ["/srv/data", "data-{{.Node.Hostname}}"] {
        let spec = imported_spec(&swarm(&[source], &["b"]));
        assert_eq!(spec.placement.unwrap().constraints, ["node.name==host-b"]);
    }
    for sources in [&["app_data", "data-{{.Task.Slot}}"][..], &["data-{{.Node.ID}}"]] {
        let refused = convert(&swarm(sources, &["a", "b"]));
        assert!(
            refused.files.is_empty() && refused.errors[0].contains("`app_db` was not imported")
        );
    }
}

#[test]
fn a_secret_without_a_value_gets_a_command_and_no_placeholder() {
    let spec = json!({ "Name": "app_key", "Labels": { STACK_LABEL: "app", "note": "it's" } });
    let mut swarm =
        Swarm { secrets: vec![json!({ "ID": "k1", "Spec": spec })], ..Swarm::default() };
    let imported = convert(&swarm);
    assert!(imported.files.is_empty());
    let command = r"docker secret create --label com.docker.stack.namespace=app --label note='it'\''s' app_key FILE";
    assert!(imported.notes[0].ends_with(command), "{}", imported.notes[0]);
    swarm.secret_values.insert("k1".to_owned(), b"hunter2".to_vec());
    let imported = convert(&swarm);
    assert!(imported.files["secrets.yaml"].contains("hunter2") && imported.notes.is_empty());
}
