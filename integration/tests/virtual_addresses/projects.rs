//! Compose services get a virtual address by default, unless a member runs an older version.

use smr_integration::{Cluster, Lab, Node, Rig, released_binary, wait};

use super::LIMIT;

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

mod from_170e024 {
    use super::*;

    #[test]
    fn a_project_works_by_names_while_a_member_is_older() {
        let Some(rig) = Rig::require(2) else { return };
        let mut cluster = Cluster::prepare(&rig, "").unwrap();
        cluster[1].install_private_binary(&released_binary("170e024").unwrap()).unwrap();
        cluster.bootstrap().unwrap();
        cluster.node(2).restart().unwrap();
        cluster.wait_ready().unwrap();
        let project = "name: shop\nservices:\n  app:\n    image: busybox:latest\n    \
            command: [httpd, -f, -p, '8000', -h, /etc]\n    stop_signal: SIGKILL\n    deploy: {mode: global}\n";
        let file = cluster[2].file("compose.yaml", project).unwrap();
        let applied = cluster[2].smrctl(&["apply", &file, "--wait"]).unwrap();
        assert_eq!(applied.code, 0, "{applied:?}");
        assert!(applied.stderr.contains("no virtual IP because node `n1`"), "{applied:?}");
        let running = cluster.wait_running("both replicas", "shop-app-", LIMIT, |it| it.len() == 2);
        for (container, host) in running.unwrap() {
            wait(&format!("an answer in {container}"), LIMIT, || {
                let get = ["timeout", "5", "wget", "-qO-", "http://app:8000/hosts"];
                let answer = rig[host].docker().exec(&container, &get).unwrap().output;
                if answer.contains("localhost") { Ok(()) } else { Err(answer) }
            })
            .unwrap();
        }
    }
}
