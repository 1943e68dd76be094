//! Which fields need a feature, and which nodes have it.

use smr_model::{DEFINITIONS_VERSION, Feature, OlderNode, SourceName, Support, parse};

fn new(text: &str) -> Vec<String> {
    let parsed = parse(text, &SourceName::new("test.yaml"));
    assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
    parsed
        .documents
        .into_iter()
        .flat_map(|it| it.definition.fields_requiring(Feature::NewFields))
        .collect()
}

#[test]
fn only_fields_unknown_to_the_first_release_are_new() {
    let containers = "kind: containers\nmeta: {group: a, name: b}\nspec:\n  image: x\n  ";
    let old = "tag: '1'\n  dependencies: [{group: a, name: c}]\n  volumes: [{type: volume, name: d, \
                   mountPoint: /d}]\n  readiness: [{tcp: '80'}]\n";
    assert!(new(&format!("{containers}{old}")).is_empty());
    let some = "capDrop: [ALL]\n  dependencies: [{group: a, name: c, condition: started}]\n  volumes: [{type: \
                    files, name: d, mountPoint: /d}]\n  aliases: [x]\n";
    assert_eq!(
        new(&format!("{containers}{some}")),
        ["spec.capDrop", "spec.aliases", "spec.dependencies[0].condition", "spec.volumes[0].type"]
    );
    let volume = "kind: volume\nmeta: {group: a, name: b}\nspec: {engineName: a_b}\n";
    assert_eq!(new(volume), ["spec.engineName"]);
}

#[test]
fn the_fields_of_docker_run_need_their_version() {
    let fields = |rest: &str| {
        let text = format!("kind: containers\nmeta: {{group: a, name: b{rest}");
        let (definitions, _) = parse(&text, &SourceName::new("f")).into_result().unwrap();
        definitions[0].fields_requiring(Feature::DockerApi).join(" ")
    };
    assert_eq!(fields("}\nspec: {image: x, tty: true, extraHosts: {a: 10.0.0.1}}"), "");
    let all = ", annotations: {a: b}}\nspec: {image: x, keepContainer: true, hostConfig: {BlkioWeight: 300}, \
                   placement: {replaces: c, constraints: [labels.a==b]}, extraHosts: {a: '10.0.0.1,::1'}, \
                   ports: [{container: 80, host: 8000-8010}], networks: [{name: n, aliases: [x]}], \
                   volumes: [{type: volume, name: d, mountPoint: /d, noCopy: true}]}";
    let expected = "meta.annotations spec.keepContainer spec.hostConfig spec.placement.replaces \
                        spec.networks[0].aliases spec.volumes[0].noCopy spec.extraHosts spec.ports \
                        spec.placement.constraints";
    assert_eq!(fields(all), expected);
}

#[test]
fn hooks_shared_volumes_and_fixed_addresses_need_their_version() {
    let text = "kind: containers\nmeta: {group: a, name: b}\nspec: {image: x, volumesFrom: [{name: c}], \
                postStart: [{command: [a]}], preStop: [{command: [a]}], healthcheck: {retries: 1}, \
                networkOptions: {lan: {IPv4Address: 192.0.2.5}}}";
    let (definitions, _) = parse(text, &SourceName::new("f")).into_result().unwrap();

    assert_eq!(
        definitions[0].fields_requiring(Feature::SafeDefaults).join(" "),
        "spec.volumesFrom spec.postStart spec.preStop spec.healthcheck spec.networkOptions"
    );
}

#[test]
fn stored_levels_keep_their_meaning() {
    let levels: Vec<_> = Feature::ALL.iter().map(|it| it.level()).collect();
    assert!(levels.starts_with(&[0, 1, 1, 1, 1, 2, 3, 4, 5, 6, 7, 8]) && levels.is_sorted());
    assert_eq!(levels.last(), Some(&DEFINITIONS_VERSION));
}

#[test]
fn a_node_has_what_its_status_reports_and_blocks_nothing_without_one() {
    let lacks = |status: &str| {
        let mut support = Support::default();
        assert!(support.set(2, Some(serde_json::from_str(status).unwrap())));
        assert!(!support.set(2, Some(serde_json::from_str(status).unwrap())));
        let lacking: Vec<_> =
            Feature::ALL.iter().copied().filter(|it| !support.has(2, *it)).collect();
        for feature in &lacking {
            assert_eq!(support.require(*feature), Err(OlderNode("old".to_owned())));
        }
        assert!(support.set(2, None));
        assert!(Feature::ALL.iter().all(|it| support.has(2, *it) && support.require(*it).is_ok()));
        lacking
    };
    let from =
        |first: Feature| Feature::ALL.iter().copied().filter(|it| *it >= first).collect::<Vec<_>>();
    assert_eq!(lacks(r#"{"name": "old"}"#), from(Feature::RollingRestarts));
    assert_eq!(
        lacks(r#"{"name": "old", "rollsRestarts": true}"#),
        from(Feature::EncryptedVariables)
    );
    let status = r#"{"name": "old", "rollsRestarts": true, "encryptsVariables": true,
        "listsVolumes": true, "definitions": 6}"#;
    assert_eq!(lacks(status), from(Feature::Releases));
}
