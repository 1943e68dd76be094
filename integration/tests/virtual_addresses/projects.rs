//! Compose services get a virtual address by default.

use smr_integration::{Lab, Node};

#[test]
fn the_example_is_released_as_its_readme_says() {
    let Some(lab) = Lab::require() else { return };
    for image in ["nginx", "app", "postgres", "redis"] {
        lab.image(image).unwrap();
    }
    let node = Node::start(&lab, "").unwrap();
    let example = std::fs::canonicalize("../examples/compose").unwrap();
    let example = example.to_str().unwrap();
    node.ok(&["apply", example, "--wait"]).unwrap();
    let page = || lab.curl(&["http://127.0.0.1:8091/"]).unwrap();
    let proxy = || lab.docker().inspect("visits-web-1").unwrap()["State"]["StartedAt"].clone();
    let (first, started) = (page(), proxy());
    assert!(first.starts_with("version 1, visit 1\nserved by PostgreSQL"), "{first}");
    node.ok(&["apply", example, "--set", "VERSION=2", "--wait"]).unwrap();
    let second = page();
    assert!(second.starts_with("version 2, visit 2\nserved by PostgreSQL"), "{second}");
    assert_eq!(proxy(), started, "nginx keeps the address that it resolved at its start");
}
