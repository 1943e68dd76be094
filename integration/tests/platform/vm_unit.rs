//! The systemd unit under a real systemd: stopping, restarting and sandboxing of a node.

use serde_json::Value;
use smr_integration::{
    Cluster, Rig, next_binary,
    vm::{Contents, Release, Shell as _, SystemContainer, stripped},
    wait,
};

use crate::platform::vm_support::{LIMIT, by_hand};

const NUMBER: u32 = 70;

/// The maximum exposure score from `systemd-analyze`, out of 10.
const EXPOSURE: f64 = 4.1;

/// Starts a machine with the product installed but not started.
fn machine(rig: &Rig, release: Release, contents: &Contents) -> SystemContainer {
    let mut machine = SystemContainer::start(rig, NUMBER, release, contents).unwrap();
    machine.sh("systemctl daemon-reload").unwrap();
    machine
}

/// Returns one property of the unit.
fn show(machine: &mut SystemContainer, property: &str) -> String {
    machine.sh(&format!("systemctl show --value -p {property} smr")).unwrap().trim().to_owned()
}

/// Waits until the unit is in this state.
fn wait_state(machine: &mut SystemContainer, state: &str) {
    let line = "systemctl show --value -p SubState smr; systemctl status --no-pager smr || true";
    machine.until(line, &format!("{state}\n"), LIMIT).unwrap();
}

fn the_service_stays_down_only_after_a_deliberate_stop(release: Release) {
    let Some(rig) = Rig::require(0) else { return };
    let mut machine = machine(&rig, release, &by_hand(rig.dir(), ""));
    machine.sh("systemctl start smr").unwrap();

    let first = show(&mut machine, "MainPID");
    machine.sh(&format!("kill -9 {first}")).unwrap();
    let again = "systemctl show -p NRestarts -p SubState smr | tr '\\n' ' '";
    machine.until(again, "NRestarts=1 SubState=running", LIMIT).unwrap();
    assert_ne!(show(&mut machine, "MainPID"), first);

    // A unit that systemd restarts goes through `auto-restart`, never `dead`.
    machine.sh("smr stop").unwrap();
    wait_state(&mut machine, "dead");
    assert_eq!(show(&mut machine, "Result"), "success");
    machine.sh("systemctl start smr && smrctl node ls").unwrap();
}

fn a_start_may_outlast_the_systemd_timeout_and_fail_repeatedly(release: Release) {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let settings = format!(
        "[node]\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n[cluster]\nlisten = [\"0.0.0.0:9212\"]\n\
         join = [\"https://{}:1443\"]\ntoken_file = \"/tmp/token\"\n",
        rig.address_of(NUMBER),
        rig[1].address()
    );
    let mut contents = by_hand(rig.dir(), &settings);
    // Shorten the timeouts to speed up the test.
    let quick = "[Service]\nTimeoutStartSec=3\nRestartSec=100ms\nRestartSteps=0\n";
    contents
        .files
        .push(("etc/systemd/system/smr.service.d/quick.conf".to_owned(), quick.to_owned()));
    let mut machine = machine(&rig, release, &contents);

    // There is no token yet. By default, systemd gives up after five failures.
    machine.sh("systemctl start smr || true").unwrap();
    wait("more failures than systemd allows by default", LIMIT, || {
        let failures = show(&mut machine, "NRestarts");
        if failures.parse::<u32>().unwrap() > 6 { Ok(()) } else { Err(failures) }
    })
    .unwrap();

    // Now there is a token, but the cluster is unreachable.
    rig.cut(1).unwrap();
    let token = cluster[1].ok(&["token", "create", "--uses", "1", "--quiet"]).unwrap();
    machine
        .sh(&format!("umask 077; echo '{}' >/tmp/new; mv /tmp/new /tmp/token", token.trim()))
        .unwrap();
    // In microseconds.
    let waited = "began=$(systemctl show --value -p ExecMainStartTimestampMonotonic smr); \
                  read up rest </proc/uptime; echo $((${up%.*} * 1000000 - began))";
    wait("a start to take more than twice as long as systemd waits", LIMIT, || {
        let time = machine.sh(waited).unwrap();
        if time.trim().parse::<i64>().unwrap() > 7_000_000 { Ok(()) } else { Err(time) }
    })
    .unwrap();
    assert_eq!(show(&mut machine, "SubState"), "start");
    let joining = show(&mut machine, "MainPID");
    rig.join(1).unwrap();
    wait_state(&mut machine, "running");
    assert_eq!(show(&mut machine, "MainPID"), joining);
    let nodes = cluster[1].ok(&["node", "ls"]).unwrap();
    assert!(nodes.contains(&rig.address_of(NUMBER)), "{nodes}");
}

fn the_overlay_and_an_upgrade_work_with_the_privileges_of_the_unit(release: Release) {
    let Some(rig) = Rig::require(0) else { return };
    let mut contents = by_hand(rig.dir(), "");
    let next = rig.dir().join("smr-next");
    stripped(&next_binary().unwrap(), &next).unwrap();
    contents.programs.push((next, "root/smr-next".to_owned()));
    let file = |name: &str, text: &str| (format!("root/{name}"), text.to_owned());
    contents.files.push(file("web.yaml", TWO_NETWORKS));
    let mut machine = machine(&rig, release, &contents);
    machine.sh("systemctl start smr").unwrap();

    let exposure = machine.sh("systemd-analyze security --no-pager smr").unwrap();
    let (_, level) = exposure.rsplit_once("smr.service: ").unwrap();
    let level: f64 = level.split(' ').next().unwrap().parse().unwrap();
    assert!(level <= EXPOSURE, "{exposure}");

    machine.sh("smrctl apply /root/web.yaml --wait").unwrap();
    let status = machine.sh("smrctl net status --output json").unwrap();
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["carries"], true, "{status}");
    // The unit lets the node share the socket of Docker's API with the group.
    let modes = machine.sh("stat -c '%a %G' /run/smr /run/smr/docker.sock").unwrap();
    assert_eq!(modes.trim(), "755 root\n660 docker");
    // The node can add a route inside the container's network namespace.
    let routes = "docker exec shop-web-1 ip route";
    machine.until(routes, "10.10.0.0/16 via", LIMIT).unwrap();
    let container = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' shop-web-1";
    let before = machine.sh(container).unwrap();

    let process = show(&mut machine, "MainPID");
    let version = machine.sh("/root/smr-next version --client").unwrap();
    let output = machine.sh("smrctl upgrade /root/smr-next").unwrap();
    assert_eq!(machine.sh("smr version --client").unwrap(), version, "{output}");
    assert_eq!(show(&mut machine, "MainPID"), process, "{output}");
    assert_eq!(show(&mut machine, "SubState"), "running");
    assert_eq!(machine.sh(container).unwrap(), before);

    // The sandbox denied nothing, not even operations whose failure the node tolerates.
    let log = machine.sh("journalctl --no-pager -u smr").unwrap();
    let refused = |line: &&str| {
        ["denied", "not permitted", "Read-only file system"].iter().any(|word| line.contains(word))
    };
    let lines: Vec<&str> = log.lines().filter(refused).collect();
    assert!(lines.is_empty(), "{}", lines.join("\n"));
}

/// A container whose default route does not lead to the other nodes.
const TWO_NETWORKS: &str = "prefix: simplecontainer.io/v1
kind: network
meta: {group: shop, name: aaa}
spec: {driver: bridge}
---
prefix: simplecontainer.io/v1
kind: containers
meta: {group: shop, name: web}
spec:
  image: smr-examples/busybox
  tag: \"1\"
  replicas: 1
  networks: [{group: shop, name: aaa}, {group: internal, name: cluster}]
  args: [httpd, -f, -p, '80']
  stopSignal: SIGKILL
";

/// Generates one test per Debian release.
macro_rules! tests {
    ($($suite:ident $release:ident),*) => {$(
        mod $suite {
            use crate::platform::vm_unit::{self, Release, SystemContainer};

            #[test]
            fn the_service_stays_down_only_after_a_deliberate_stop() {
                if SystemContainer::possible(Release::$release) {
                    vm_unit::the_service_stays_down_only_after_a_deliberate_stop(Release::$release);
                }
            }

            #[test]
            fn a_start_may_outlast_the_systemd_timeout_and_fail_repeatedly() {
                if SystemContainer::possible(Release::$release) {
                    vm_unit::a_start_may_outlast_the_systemd_timeout_and_fail_repeatedly(Release::$release);
                }
            }

            #[test]
            fn the_overlay_and_an_upgrade_work_with_the_privileges_of_the_unit() {
                if SystemContainer::possible(Release::$release) {
                    vm_unit::the_overlay_and_an_upgrade_work_with_the_privileges_of_the_unit(Release::$release);
                }
            }
        }
    )*};
}

tests!(debian_13 Trixie);

tests!(debian_12 Bookworm);
