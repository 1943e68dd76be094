//! The examples, as a user applies them.

use std::{path::PathBuf, time::Duration};

use smr_integration::{Lab, Node, wait};

mod main_flow {
    use super::*;

    #[test]
    fn the_shop_answers_through_all_its_parts() {
        if !Lab::is_supported(&[]) {
            return;
        }
        let lab = Lab::with_private_mounts(&["/var/tmp"]).unwrap();
        for image in ["nginx", "app", "postgres", "redis", "restic"] {
            lab.image(image).unwrap();
        }
        let node = Node::start(&lab, "").unwrap();
        node.ok(&["apply", &example("shop"), "--wait"]).unwrap();

        let first = lab.curl(&["-f", "http://127.0.0.1:8090/stock"]).unwrap();
        assert!(first.contains("STOCK\napples: 12\npears: 7\nplums: 30"), "{first}");
        let second = lab.curl(&["-f", "http://127.0.0.1:8090/stock"]).unwrap();
        assert_ne!(first.lines().next(), second.lines().next(), "the cache counts");
        for verb in ["backup", "check"] {
            node.ok(&["volume", verb, "shop/db", "--wait"]).unwrap();
        }

        // A second request follows the one that removes the network.
        node.apply("kind: configuration\nmeta: {group: shop, name: more}\nspec: {data: {a: b}}\n")
            .unwrap();
        node.ok(&["remove", &example("shop"), "configuration/shop/more", "--volumes", "--wait"])
            .unwrap();
        assert_eq!(node.containers("shop-").unwrap(), []);
    }
}

#[test]
fn applying_a_pack_twice_changes_nothing() {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.ok(&["apply", &example("pack"), "--wait"]).unwrap();
    let before = node.wait_running("hello-", 1, Duration::from_secs(30)).unwrap();
    let page = || lab.curl(&["-f", "http://127.0.0.1:8080/"]).map_err(|error| format!("{error:#}"));
    let page = wait("the page", Duration::from_secs(10), page).unwrap();
    assert!(page.starts_with("Hello from hello-web-1 on node "), "{page}");

    node.ok(&["apply", &example("pack"), "--wait"]).unwrap();
    assert_eq!(node.containers("hello-").unwrap(), before);
}

fn example(name: &str) -> String {
    let path = PathBuf::from("../examples").join(name);
    path.canonicalize().unwrap().to_string_lossy().into_owned()
}

#[test]
fn a_new_version_behind_nginx_is_reached_without_a_restart_of_nginx() {
    let Some(lab) = Lab::require() else { return };
    for image in ["nginx", "app", "postgres", "redis"] {
        lab.image(image).unwrap();
    }
    let node = Node::start(&lab, "").unwrap();
    node.ok(&["apply", &example("compose"), "--wait"]).unwrap();
    let page = || lab.curl(&["-f", "--max-time", "10", "http://127.0.0.1:8091/"]);
    let first = page().unwrap();
    assert!(first.starts_with("version 1, visit ") && first.contains("PostgreSQL"), "{first}");
    let nginx = node.containers("visits-web-").unwrap();

    node.ok(&["apply", &example("compose"), "--set", "VERSION=2", "--wait"]).unwrap();
    // nginx resolved `app` only once, at startup.
    for _ in 0..10 {
        let answer = page().unwrap();
        assert!(answer.starts_with("version 2, visit "), "{answer}");
    }
    assert_eq!(node.containers("visits-web-").unwrap(), nginx);
}
