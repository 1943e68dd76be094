//! A systemd machine boots and later loses power. The workload and all acknowledged writes survive.

#![expect(clippy::print_stderr, reason = "how long each step takes is half of the result")]

use std::time::Instant;

use serde_json::Value;
use smr_integration::{
    Rig,
    vm::{Contents, Guest, Release, Shell, SystemContainer},
};

use crate::platform::vm_support::{LIMIT, WORKLOAD, enabled};

const NUMBER: u32 = 70;

/// A script that writes objects one at a time and prints the name of each acknowledged one.
const WRITER: &str = r"number=0
while :; do
    number=$((number + 1))
    printf 'prefix: simplecontainer.io/v1\nkind: configuration\nmeta: {group: shop, name: c%s}\nspec: {data: {a: b}}\n' \
        $number >/tmp/object.yaml
    smrctl apply /tmp/object.yaml >/dev/null 2>&1 && echo c$number
done
";

/// Runs the scenario. `again` power-cycles the machine.
fn survives<M: Shell>(mut machine: M, again: impl FnOnce(M) -> M) {
    let begun = Instant::now();
    let tell = |what: &str| eprintln!("{:5.1} s: {what}", begun.elapsed().as_secs_f64());
    // This waits for the start that is already in progress.
    machine.sh("systemctl start smr").unwrap();
    tell("the node is ready");
    machine.sh("smrctl apply /root/web.yaml --wait --timeout 5m").unwrap();
    tell("the workload runs");

    // Before systemd 253, `ProtectClock=` blocks `/dev/net/tun` unless the unit allows it.
    let status = machine.sh("smrctl net status --output json").unwrap();
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["carries"], true, "{status}");

    // The power fails while objects are written.
    machine.sh("sh /root/writer >/run/written 2>&1 &").unwrap();
    let written = machine.until("cat /run/written", "c3\n", LIMIT).unwrap();
    let mut machine = again(machine);
    tell("the power was off and is on again");

    machine.sh("systemctl start smr").unwrap();
    tell("the node is ready again");
    let stored = machine.sh("smrctl list configuration -g shop -o name").unwrap();
    for name in written.lines() {
        assert!(stored.lines().any(|line| line.ends_with(&format!("/{name}"))), "{name}: {stored}");
    }
    let page = "docker exec shop-web-1 wget -q -O - http://localhost";
    assert_eq!(machine.until(page, "started\nstarted\n", LIMIT).unwrap(), "started\nstarted\n");
    tell("the workload is back");
}

fn contents(rig: &Rig) -> Contents {
    let mut contents = enabled(rig.dir(), "");
    contents.files.push(("root/web.yaml".to_owned(), WORKLOAD.to_owned()));
    contents.files.push(("root/writer".to_owned(), WRITER.to_owned()));
    contents
}

#[test]
fn after_a_power_cut_the_workload_is_back_and_nothing_acknowledged_is_lost() {
    if !SystemContainer::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(0) else { return };
    let contents = contents(&rig);
    let machine = SystemContainer::start(&rig, NUMBER, Release::Bookworm, &contents).unwrap();
    survives(machine, |mut machine| {
        machine.power_cycle(&rig).unwrap();
        machine
    });
}

/// In a VM the kernel dies too, so unflushed data is lost.
#[test]
fn a_kernel_that_loses_its_power_loses_nothing_acknowledged_either() {
    if !Guest::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(0) else { return };
    let guest = Guest::new(&rig, NUMBER, Release::Bookworm).unwrap();
    survives(guest.boot(&contents(&rig)).unwrap(), |vm| {
        vm.cut_power();
        guest.boot(&Contents::default()).unwrap()
    });
}
