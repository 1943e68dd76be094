//! A running container joins and leaves networks any number of times.

use std::time::Duration;

use smr_integration::{Client, Cluster, DockerVersion, Rig, wait};

use crate::docker::networks_volumes::ok;

const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_container_joins_again_after_it_left_and_after_a_join_that_failed() {
    let Some(rig) = Rig::require_on(&[DockerVersion::V28, DockerVersion::V28]) else { return };
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    let cluster = Cluster::form(&rig, "").unwrap();
    let one: &Client = &cluster[1];
    let run = "run -d --stop-signal KILL -e constraint:node==";
    ok(one, "network create back");
    ok(one, &format!("{run}n2 --name db --network back busybox sleep 600"));
    ok(one, &format!("{run}n1 --name web --cap-add NET_ADMIN busybox sleep 600"));
    let process = ok(one, "inspect -f {{.State.Pid}} web");
    let join_and_leave = || {
        ok(one, "network connect back web");
        let ping = || one.docker_ok(&["exec", "web", "ping", "-c1", "-W1", "db"]);
        wait("an answer of db", LIMIT, || ping().map_err(|it| it.to_string())).unwrap();
        ok(one, "network disconnect back web");
    };
    let fail_twice = |options: &[&str]| {
        for _ in 0..2 {
            let arguments = [&["network", "connect"], options, &["back", "web"]].concat();
            assert_ne!(one.docker(&arguments).unwrap().code, 0, "{options:?}");
            let networks = &rig[1].docker().inspect("web").unwrap()["NetworkSettings"]["Networks"];
            assert!(options.is_empty() || networks["back"].is_null(), "{networks}");
            assert!(!ok(one, "inspect -f {{.NetworkSettings.Networks}} web").contains("back:"));
            assert!(!ok(one, "network inspect back").contains("\"web\""));
        }
    };

    for _ in 0..3 {
        join_and_leave();
    }

    fail_twice(&[
        "--driver-opt",
        "com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.none=1",
    ]);
    join_and_leave();

    // The engine refuses every address that a route of the container covers.
    ok(one, "exec web ip route add 10.0.0.0/8 dev eth0");
    fail_twice(&[]);
    ok(one, "exec web ip route del 10.0.0.0/8 dev eth0");
    join_and_leave();

    ok(one, "network disconnect bridge web");
    assert_eq!(ok(one, "inspect -f {{.NetworkSettings.Networks}} web"), "map[]");
    join_and_leave();
    assert_eq!(ok(one, "inspect -f {{.State.Pid}} web"), process);
}

#[test]
fn names_resolve_after_the_first_network_is_removed_and_on_an_internal_one() {
    let Some(rig) = Rig::require_on(&[DockerVersion::V28, DockerVersion::V28]) else { return };
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    let cluster = Cluster::form(&rig, "").unwrap();
    let one: &Client = &cluster[1];
    let run = |node: &str, name: &str, network: &str| {
        let options = format!("-e constraint:node=={node} --name {name} --network {network}");
        ok(one, &format!("run -d --stop-signal KILL {options} busybox sleep 600"));
    };
    let reaches = |from: &str, name: &str| {
        let ping = || one.docker_ok(&["exec", from, "ping", "-c1", "-W1", name]);
        wait(name, LIMIT, || ping().map_err(|it| it.to_string())).unwrap();
    };
    for network in ["first", "back", "--internal closed"] {
        ok(one, &format!("network create {network}"));
    }

    run("n2", "db", "back");
    for (name, network) in [("web", "first"), ("own", "first --dns 192.0.2.53")] {
        run("n1", name, network);
        ok(one, &format!("network connect back {name}"));
        ok(one, &format!("network disconnect first {name}"));
    }
    ok(one, "network rm first");
    wait("the engine's network to go", LIMIT, || {
        let listed = rig[1].docker_cli().args(["network", "ls"]).output().unwrap().stdout;
        let listed = String::from_utf8_lossy(&listed).into_owned();
        if listed.contains("first") { Err(listed) } else { Ok(()) }
    })
    .unwrap();
    reaches("web", "db");
    reaches("own", "db");

    run("n2", "vault", "closed");
    run("n1", "clerk", "closed");
    reaches("clerk", "vault");
}
