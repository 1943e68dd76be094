//! Under systemd, a shutdown of the machine drains its node, and a restart of the service does not.

use std::time::Duration;

use serde_json::Value;
use smr_integration::{
    Rig,
    vm::{Release, Shell as _, SystemContainer},
};

use crate::platform::vm_support::{LIMIT, by_hand};

const NUMBERS: [u32; 3] = [74, 75, 76];

/// Less than the limit of a drain, so a machine that waits for that is not off in time.
const OFF_LIMIT: Duration = Duration::from_secs(80);

/// Returns a service whose command is this script.
fn service(name: &str, fields: &str, script: &str) -> String {
    format!(
        "---\nkind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  \
         image: smr-examples/busybox\n  tag: '1'\n  networks: [{{group: internal, name: cluster}}]\n  \
         entrypoint: [sh, -c]\n  args: ['{script}']\n  {fields}\n"
    )
}

/// `db` has a standby on the second machine. `member` has data that stays, and calls the third machine when it
/// gets its stop signal.
fn shop() -> String {
    let volume = |name| format!("volumes: [{{type: volume, name: {name}, mountPoint: /data}}]");
    let serve = "mkdir -p /www; echo hello >/www/index.html; exec httpd -f -p 80 -h /www";
    let hand_over = "trap \"wget -q -O /data/answer http://cluster.shop-peer-1.private; exit\" TERM; \
                     sleep 9999 & wait";
    let standby = "standby: {node: vm75, every: 1h, failoverAfter: 1m}";
    let killed = "stopSignal: SIGKILL";
    [
        service(
            "db",
            &format!("{killed}\n  {}\n  {standby}", volume("db")),
            "touch /data/rows; exec sleep 9999",
        ),
        service("member", &volume("member"), hand_over),
        service(
            "peer",
            &format!("{killed}\n  placement: {{constraints: [node.name==vm76]}}"),
            serve,
        ),
        service(
            "web",
            &format!("{killed}\n  replicas: 3\n  placement: {{strategy: spread}}"),
            serve,
        ),
    ]
    .concat()
}

/// Starts a machine and its node, which joins the first one if it gets a token.
fn start(rig: &Rig, number: u32, token: Option<&str>) -> SystemContainer {
    let join = token.map_or_else(String::new, |_| {
        let first = rig.address_of(NUMBERS[0]);
        format!("join = [\"https://{first}:1443\"]\ntoken_file = \"/etc/smr/token\"\n")
    });
    let settings = format!(
        "[node]\nname = \"vm{number}\"\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n[cluster]\nlisten = [\"0.0.0.0:9212\"]\n{join}",
        rig.address_of(number)
    );
    let mut contents = by_hand(rig.dir(), &settings);
    contents.files.extend(token.map(|it| ("etc/smr/token".to_owned(), it.to_owned())));
    contents.files.push(("root/shop.yaml".to_owned(), shop()));

    let mut machine = SystemContainer::start(rig, number, Release::Bookworm, &contents).unwrap();
    machine.sh("systemctl start smr").unwrap();
    machine
}

/// Reboots machines at once, and leaves them off.
fn shut_down(machines: &mut [SystemContainer]) {
    for machine in &mut *machines {
        // The shutdown may end the shell too.
        let _ = machine.run("reboot");
    }
    for machine in machines {
        machine.wait_until_off(OFF_LIMIT).unwrap();
    }
}

fn boot(rig: &Rig, machines: &mut [SystemContainer]) {
    for machine in &mut *machines {
        machine.power_cycle(rig).unwrap();
    }
    for machine in machines {
        machine.sh("systemctl start --no-block smr").unwrap();
    }
}

/// Waits until the nodes have these availabilities.
fn wait_for(machine: &mut SystemContainer, expected: &[&str]) {
    smr_integration::wait("the availability of the nodes", LIMIT, || {
        let listed = machine.sh("smrctl node ls -o json").map_err(|it| format!("{it:#}"))?;
        let nodes: Value = serde_json::from_str(&listed).map_err(|it| it.to_string())?;
        let nodes = nodes.as_array().or(nodes["items"].as_array()).ok_or(listed.clone())?;
        let found: Vec<_> =
            nodes.iter().map(|it| it["availability"].as_str().unwrap_or("active")).collect();
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .unwrap();
}

const RUNNING: &str = "docker ps --no-trunc --format '{{.Names}} {{.ID}}' -f name=shop- | sort";

#[test]
fn a_reboot_drains_unless_no_other_node_can_help_and_a_restart_of_the_service_does_not() {
    if !SystemContainer::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(0) else { return };

    // A single server.
    let mut machines = vec![start(&rig, NUMBERS[0], None)];
    shut_down(&mut machines);
    boot(&rig, &mut machines);
    wait_for(&mut machines[0], &["active"]);

    let token = machines[0].sh("smrctl token create --uses 2 --quiet").unwrap();
    machines.extend(NUMBERS[1..].iter().map(|number| start(&rig, *number, Some(token.trim()))));
    machines[0].sh("smrctl apply /root/shop.yaml --wait --timeout 5m").unwrap();
    machines[0].until("smrctl volume ls | grep ' standby '", "vm75", LIMIT).unwrap();
    machines[0].sh("docker exec shop-db-1 sh -c 'echo after the update >/data/rows'").unwrap();

    // A restart of the service.
    let before = machines[0].sh(RUNNING).unwrap();
    machines[0].sh("systemctl restart smr").unwrap();
    let events = machines[1].until("smrctl events --no-follow -o json", "shop", LIMIT).unwrap();
    assert!(!events.contains("node_changed"), "{events}");
    let is_pinned =
        |line: &&str| line.starts_with("shop-db-1 ") || line.starts_with("shop-member-1 ");
    let after = machines[0].sh(RUNNING).unwrap();
    assert_eq!(
        before.lines().filter(is_pinned).filter(|it| after.contains(it)).count(),
        2,
        "{after}"
    );

    // A reboot of the leader.
    machines[0]
        .until("smrctl cluster transfer vm74; smrctl cluster status", "vm74", LIMIT)
        .unwrap();
    machines[0].until(RUNNING, "shop-web-", LIMIT).unwrap();
    machines[0].until("smrctl apply /root/shop.yaml --wait --timeout 1m", "", LIMIT).unwrap();
    shut_down(&mut machines[..1]);
    wait_for(&mut machines[1], &["drain", "active", "active"]);
    machines[1].until("docker exec shop-db-1 cat /data/rows", "after the update", LIMIT).unwrap();

    boot(&rig, &mut machines[..1]);
    wait_for(&mut machines[1], &["active"; 3]);
    machines[0].until("docker exec shop-member-1 cat /data/answer", "hello", LIMIT).unwrap();
    machines[0].until(RUNNING, "shop-web-", LIMIT).unwrap();

    // All servers at once. A user's cordon outlasts that.
    machines[0].sh("smrctl node cordon vm76").unwrap();
    shut_down(&mut machines);
    boot(&rig, &mut machines);
    wait_for(&mut machines[0], &["active", "active", "pause"]);
    machines[0]
        .until("smrctl exec containers/shop/shop-db-1 -- cat /data/rows", "after the update", LIMIT)
        .unwrap();
}
