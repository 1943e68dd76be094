//! Which fields need a feature, and which nodes have it.

use smr_model::{
    DEFINITIONS_VERSION, Feature, OlderNode, PREVIOUS_LEVEL, SourceName, Support, parse,
};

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
fn a_node_has_what_its_level_says_and_blocks_nothing_without_a_status() {
    let mut support = Support::default();
    let mut require = |level: Option<u32>| {
        let status = level.map(|level| serde_json::json!({"name": "n2", "definitions": level}));
        support.set(2, status.map(|it| serde_json::from_value(it).unwrap()));
        support.require(Feature::SafeDefaults)
    };

    assert_eq!(require(Some(PREVIOUS_LEVEL)), Err(OlderNode("n2".to_owned())));
    assert_eq!(require(None), Ok(()));
    assert_eq!(require(Some(DEFINITIONS_VERSION)), Ok(()));
}
