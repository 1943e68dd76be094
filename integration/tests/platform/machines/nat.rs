//! Nodes whose addresses only their own network can reach.

use smr_integration::vm::Shell as _;

use super::laptop::Laptop;

#[test]
fn a_host_in_another_network_is_refused_early_and_joins_after_the_named_fix() {
    let Some(mut laptop) = Laptop::require() else { return };
    let [mut a, mut b] = [1, 2].map(|number| laptop.rent(number));
    a.sh("ip addr add 10.99.0.1/32 dev lo").unwrap();
    for outside in [&mut b, &mut laptop.system] {
        outside.sh("ip route add unreachable 10.99.0.0/16").unwrap();
    }
    laptop.ok("smrctl machine add a --host root@10.77.0.1 --address 10.99.0.1");

    let (add, fix) =
        ("smrctl machine add b --host root@10.77.0.2", "smrctl machine add a --address 10.77.0.1");
    let (code, printed) = laptop.run(add);
    assert!(code == 1 && printed.contains(&format!("run `{fix}`")), "{printed}");
    b.sh("! command -v docker && ! command -v smr").unwrap();

    laptop.ok(fix);
    laptop.ok(add);
    laptop.wait_for_nodes(&["a", "b"]);
}

#[test]
fn a_restricted_worker_is_drained_started_and_removed_through_a_manager() {
    let Some(laptop) = Laptop::require() else { return };
    let _hosts = [1, 2].map(|number| laptop.rent(number));
    laptop.ok("smrctl machine add a --host root@10.77.0.1");
    laptop.ok("smrctl machine add home --host root@10.77.0.2 --role worker");
    let is_drained = || laptop.ok("smrctl node inspect home -o json").contains("\"drain\"");

    assert_eq!(laptop.ok("smrctl machine ls -q --filter state=running"), "a\nhome\n");
    let worker = laptop.ok("smrctl machine ls --filter swarm=worker");
    assert!(worker.contains("home") && worker.contains("tcp://"), "{worker}");
    laptop.ok("smrctl machine stop home");
    assert!(is_drained());
    laptop.ok("smrctl machine start home");
    assert!(!is_drained());

    laptop.ok("smrctl machine rm home --yes");
    laptop.wait_for_nodes(&["a"]);
}
