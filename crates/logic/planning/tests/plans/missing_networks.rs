//! A network that does not exist.

use smr_planning::{ApplyRequest, Error, Precondition, Rows as _};

use crate::{Map, NETWORK, definitions, shop, web, web_key};

fn from_files(text: &str) -> ApplyRequest {
    ApplyRequest { is_from_files: true, ..ApplyRequest::new(definitions(text)) }
}

#[test]
fn a_file_that_newly_names_a_missing_network_gets_a_warning() {
    let warns = |map: &Map, text: &str| {
        let warnings = map.plan_request(&from_files(text)).unwrap().response.warnings;
        warnings.iter().any(|it| it.message.contains("`front` does not exist"))
    };

    let mut map = Map::default();
    assert!(warns(&map, &web("one")));
    assert!(!warns(&map, &format!("{}---\n{NETWORK}", web("one"))));
    map.apply(&web("one"));
    assert!(!warns(&map, &web("two")));
}

#[test]
fn an_edit_that_adds_a_missing_network_is_refused() {
    let map = shop();
    let row = map.get(&smr_keyspace::OBJECTS.key(web_key())).unwrap().unwrap();
    let edit = |network: &str| {
        let mut request = from_files(&web("two").replace("front", network));
        request.preconditions.push(Precondition::Revision(web_key(), row.mod_revision));
        map.plan_request(&request).map(drop)
    };

    edit("cluster").unwrap();
    let Err(Error::Invalid { details }) = edit("fornt") else { panic!("it was accepted") };
    assert_eq!(details[0].path, "spec.networks[0]");
}
