//! Options of Docker's API take effect or are reported.

use std::time::Duration;

use smr_integration::{Client, Cluster, DockerVersion, Rig, wait};

use crate::docker::networks_volumes::ok;

const LIMIT: Duration = Duration::from_secs(30);

fn eventually(client: &Client, script: &str) {
    let run =
        || client.docker_ok(&["exec", "web", "sh", "-c", script]).map_err(|it| it.to_string());
    wait(script, LIMIT, run).unwrap();
}

#[test]
fn options_take_effect_in_place_or_become_events() {
    let Some(rig) = Rig::require_on(&[DockerVersion::V28, DockerVersion::V28]) else { return };
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    let cluster = Cluster::form(&rig, "").unwrap();
    let one: &Client = &cluster[1];
    let run = "run -d --stop-signal KILL -e constraint:node==";

    ok(one, "network create --subnet 192.0.2.0/24 back");
    ok(one, &format!("{run}n2 --name db --network back busybox sleep 600"));
    ok(one, &format!("{run}n1 --name web --mac-address 02:00:00:00:00:42 busybox sleep 600"));
    let process = ok(one, "inspect -f {{.State.Pid}} web");
    ok(one, "network connect --link-local-ip 169.254.7.7 --link db:store back web");
    eventually(one, "ip addr | grep 02:00:00:00:00:42 && ip addr | grep 169.254.7.7/");
    eventually(one, "nslookup store && ping -c 1 store");
    ok(one, "rm --link web/store");
    eventually(one, "! nslookup store && ping -c 1 db");
    assert_eq!(ok(one, "inspect -f {{.State.Pid}} web"), process);
    let events = one.ok(&["events", "--past"]).unwrap();
    assert!(events.contains("192.0.2.0/24"), "{events}");

    // More updates without a change than the history has generations.
    ok(one, "service create -d --no-resolve-image --replicas 0 --name polled -e A=1 busybox");
    let variables = |spec: &str| {
        ok(
            one,
            &format!("service inspect -f {{{{.{spec}.TaskTemplate.ContainerSpec.Env}}}} polled"),
        )
    };
    let update = || ok(one, "service update -d --env-add A=2 polled");
    update();
    assert_eq!(variables("PreviousSpec"), "[A=1]");
    for _ in 0..11 {
        update();
    }
    assert_eq!(variables("PreviousSpec"), "[A=2]");
    ok(one, "service rollback -d polled");
    assert_eq!([variables("Spec"), variables("PreviousSpec")], ["[A=1]", "[A=2]"]);
}
