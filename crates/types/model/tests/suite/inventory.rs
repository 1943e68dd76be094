//! What a node reports about the networks and volumes that it made.

use smr_model::{Inventory, Kind, Made, MadeState, ObjectKey};

fn inventory() -> Inventory {
    let made = |kind, group: &str, name: &str, state, message: &str| Made {
        object: ObjectKey::new(kind, group, name),
        state,
        message: message.to_owned(),
    };
    let items = vec![
        made(Kind::Network, "shop", "back", MadeState::Failed, "no room"),
        made(Kind::Volume, "shop-a", "b", MadeState::Removing, "in use"),
    ];
    Inventory { revision: 7, items, ..Inventory::default() }
}

#[test]
fn unlisted_objects_are_ready_up_to_the_inventory_revision() {
    let of = |name: &str, revision| {
        let key = ObjectKey::new(Kind::Network, "shop", name);
        let inventory = inventory();
        let (state, why) = inventory.state_of(&key, revision);
        (state, why.to_owned())
    };
    assert_eq!(of("back", 7), (MadeState::Failed, "no room".to_owned()));
    assert_eq!(of("front", 7), (MadeState::Ready, String::new()));
    assert_eq!(of("front", 8), (MadeState::Making, String::new()));
}

#[test]
fn leftovers_of_an_object_are_identified_by_their_engine_name() {
    let volume = |group: &str, name: &str| ObjectKey::new(Kind::Volume, group, name);
    let inventory = inventory();
    assert_eq!(inventory.leftover_reason(&volume("shop-a", "b"), 7), Some("in use"));
    assert_eq!(inventory.leftover_reason(&volume("shop", "a-b"), 7), Some("in use"));
    assert_eq!(inventory.leftover_reason(&volume("shop", "c"), 7), None);
    assert_eq!(inventory.leftover_reason(&volume("shop", "c"), 9), Some(""));
    assert_eq!(inventory.state_of(&volume("shop-a", "b"), 7).0, MadeState::Ready, "made again");
}
