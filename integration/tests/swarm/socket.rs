//! Services that mount the Docker socket, as Traefik and Portainer do.

use std::time::Duration;

use smr_integration::{Client, Rig, wait};

use super::services::{expect, form, ok};

const LIMIT: Duration = Duration::from_secs(60);

/// Starts a service that mounts the socket. Returns the `docker` option that reaches the socket
/// through the mounts of its container.
fn start(client: &Client, name: &str, option: &str) -> String {
    let mount = "type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock";
    let create = "service create -d --no-resolve-image --stop-signal KILL";
    ok(client, &format!("{create} --name {name} {option} --mount {mount} busybox sleep 600"));
    expect(client, &format!("service ls -f name={name} --format {{{{.Replicas}}}}"), "1/1");
    let id = ok(client, &format!("ps -q -f label=com.docker.swarm.service.name={name}"));
    let socket = ok(client, &format!("exec {id} readlink -f /var/run/docker.sock"));
    let process = ok(client, &format!("inspect -f {{{{.State.Pid}}}} {id}"));
    format!("-H unix:///proc/{process}/root{socket}")
}

#[test]
fn a_mounted_socket_has_a_role_sends_swarm_events_and_survives_a_restart() {
    let Some(rig) = Rig::require(1) else { return };
    let mut cluster = form(&rig);
    let one = &cluster[1];
    ok(one, &format!("swarm init --advertise-addr {}", rig[1].address()));
    let viewer = start(one, "proxy", "--container-label io.smr.docker-socket=viewer");
    let operator = start(one, "updater", "--label a=b");
    let refusal = |line: String| {
        let output = one.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(output.stderr.contains("role"), "{line}: {}{}", output.stdout, output.stderr);
    };
    refusal(format!("{viewer} service update -d --label-add c=d updater"));
    refusal(format!("{operator} node update --label-add c=d n1"));
    ok(one, &format!("{operator} service update -d --label-add c=d updater"));
    let one_off =
        ["run", "containers/docker/proxy", "--", "readlink", "-f", "/var/run/docker.sock"];
    assert_eq!(
        one.ok(&one_off).unwrap().trim(),
        "/.smr-socket/docker.sock",
        "a one-off container has the engine's socket"
    );
    let format = "{{.Action}}:{{.Actor.Attributes.name}}";
    wait("the events of the services", LIMIT, || {
        let events = ok(
            one,
            &format!("{viewer} events --since 10m --until 0s -f type=service --format {format}"),
        );
        let is_complete = ["create:proxy", "update:updater"].iter().all(|it| events.contains(it));
        if is_complete { Ok(()) } else { Err(events) }
    })
    .unwrap();

    // The paths name the processes, so they work only if no container was restarted.
    cluster.node(1).restart().unwrap();
    for socket in [viewer, operator] {
        expect(
            &cluster[1],
            &format!("{socket} service ls --format {{{{.Name}}}}"),
            "proxy\nupdater",
        );
    }
}
