//! `smrctl` without a node: the binary that also builds for macOS.

use std::{os::unix::process::CommandExt as _, process::Command};

use smr_integration::{client_binary, images, vm::Shell as _};

use super::laptop::Laptop;

const WEB: &str = "kind: containers
meta: {group: shop, name: web}
spec: {image: nginx, replicas: 2, placement: {maxPerNode: 1}}";

#[test]
fn the_client_fails_under_the_names_with_which_a_node_tries_a_binary() {
    for (name, works) in
        [("smrctl", true), ("./smrctl-0.1", true), ("smrmgr", false), ("/usr/bin/smr.new", false)]
    {
        let mut command = Command::new(client_binary().unwrap());
        let output = command.arg0(name).args(["version", "--client"]).output().unwrap();
        assert_eq!(output.status.success(), works, "{name}: {output:?}");
    }
}

#[test]
fn the_client_sends_a_linux_binary_and_applies() {
    let Some(laptop) = Laptop::require_with_client() else { return };
    let mut hosts = [1, 2].map(|number| laptop.rent(number));
    let first = "smrctl machine add a --host root@10.77.0.1";
    for (flag, expected) in
        [("", "hint: add `--program smr-"), ("--program /usr/local/bin/smrctl", "only the client")]
    {
        let (code, printed) = laptop.run(&format!("{first} {flag}"));
        assert!(code == 1 && printed.contains(expected), "{printed}");
        hosts[0].sh("! ls /usr/local/bin/smr && ! command -v docker").unwrap();
    }
    laptop.ok(&format!("{first} --program /opt/release"));
    // The second host gets the binary of the first.
    laptop.ok("smrctl machine add b --host root@10.77.0.2");
    laptop.wait_for_nodes(&["a", "b"]);

    for host in &hosts {
        images::install_as(&host.engine(), "nginx", "nginx:latest", &|_| {}).unwrap();
    }
    laptop.write("web.yaml", WEB);
    laptop.ok("smrctl apply web.yaml --wait");
    laptop.until("smrctl ps | grep -c running", "2");
}

#[test]
fn a_binary_that_runs_only_on_the_laptop_is_replaced_by_that_of_a_node() {
    let Some(mut laptop) = Laptop::require_with_client() else { return };
    let _hosts = [1, 2].map(|number| laptop.rent(number));
    // Like a build of Nix, it names a loader that other machines lack.
    let relink = "sed '0,/ld-linux-/s//ld-local-/' /opt/release/smr >/usr/local/bin/smrctl
        for loader in /lib*/ld-linux-*; do ln -s $loader $(echo $loader | sed s/linux/local/); done";
    laptop.system.sh(relink).unwrap();
    let first = "smrctl machine add a --host root@10.77.0.1";
    let (code, printed) = laptop.run(first);
    assert!(code == 1 && printed.contains("the binary does not run"), "{printed}");
    laptop.ok(&format!("{first} --program /opt/release"));
    laptop.ok("smrctl machine add b --host root@10.77.0.2");
    laptop.wait_for_nodes(&["a", "b"]);
}
