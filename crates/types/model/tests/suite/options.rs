//! The table of container options.

use smr_model::spec::{CONTAINER_OPTIONS, EngineOptions, OptionChange, OptionField, OptionName};

#[test]
fn every_option_is_stored_under_its_name() {
    assert_eq!(serde_json::to_string(&EngineOptions::default()).unwrap(), "{}");
    for option in CONTAINER_OPTIONS {
        let stored = serde_json::to_value(option.example()).unwrap();
        assert_eq!(stored.as_object().unwrap().keys().collect::<Vec<_>>(), [&option.name()]);
    }
}

#[test]
fn no_row_asks_for_a_conversion_that_does_not_exist() {
    for option in CONTAINER_OPTIONS {
        let [docker, compose, swarm] =
            [option.docker, option.compose, option.swarm].map(|it| matches!(it, OptionName::At(_)));
        assert!(docker || !swarm, "{}", option.name());
        assert!(!(matches!(option.field, OptionField::Map(..)) && (docker || compose)));
        assert_ne!(option.docker, OptionName::Absent, "{} would have no effect", option.name());
    }
}

#[test]
fn only_limits_with_code_to_update_them_change_in_place() {
    let mut in_place = Vec::new();
    for option in CONTAINER_OPTIONS {
        let mut options = option.example();
        options.clear_limits();
        assert_eq!(options == EngineOptions::default(), option.change == OptionChange::InPlace);
        in_place.extend((option.change == OptionChange::InPlace).then(|| option.name()));
    }
    let updated =
        ["pidsLimit", "memorySwap", "cpuShares", "cpuset", "networkOptions", "updatedLimits"];
    assert_eq!(in_place, updated, "see `OptionChange::InPlace`");
}
