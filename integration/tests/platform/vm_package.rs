//! The Debian package under a real systemd: an upgrade from the last release, and a purge.

use std::path::PathBuf;

use smr_integration::{
    Rig, released_binary, smr_binary,
    vm::{Contents, Release, Shell as _, SystemContainer},
};

use crate::platform::vm_support::{WORKLOAD, package};

const NUMBER: u32 = 70;

/// A script that lists everything a package could leave behind, except logs, caches and Debian's
/// own records.
const STATE: &str = r"find / -xdev \( -path /proc -o -path /sys -o -path /dev -o -path /tmp -o -path /run/systemd \
    -o -path /var/log -o -path /var/cache -o -path /var/lib/dpkg -o -path /var/lib/docker -o -path /var/lib/containerd \
    -o -path /var/lib/systemd -o -path /var/lib/apt -o -path /root \) -prune -o -print | sort
find /root; find /run/smr; find /run -type s
docker ps -a --format 'container {{.Names}}'; docker network ls --format 'network {{.Name}}'
ip -o link | cut -d: -f2 | sort; ip rule; ip -6 rule; ip route show table all | grep -v 'proto kernel' | sort
nft list tables | sort; iptables-save | grep -v '^[#:]' | sort
systemctl list-unit-files --no-legend --no-pager; systemctl --failed --no-legend --no-pager
";

fn contents(packages: &[(PathBuf, &str)]) -> Contents {
    let copy = |(file, name): &(PathBuf, &str)| (file.clone(), format!("root/{name}"));
    Contents {
        copies: packages.iter().map(copy).collect(),
        files: vec![("root/web.yaml".to_owned(), WORKLOAD.to_owned())],
        ..Contents::default()
    }
}

/// Installs the last release, runs a workload, and upgrades to the current version.
fn upgrade(machine: &mut SystemContainer) {
    let container = "docker inspect -f '{{.Id}} {{.State.StartedAt}} {{.RestartCount}}' shop-web-1";
    machine.sh("dpkg -i /root/released.deb").unwrap();
    machine.sh("systemctl start smr; smrctl apply /root/web.yaml --wait").unwrap();
    let before = machine.sh(container).unwrap();
    let program = "sha256sum </proc/$(systemctl show --value -p MainPID smr)/exe";
    let released = machine.sh(program).unwrap();

    machine.sh("dpkg -i /root/smr.deb && systemctl is-active smr").unwrap();
    assert_ne!(machine.sh(program).unwrap(), released);
    // The definition is unchanged, so `--wait` must not wait for anything.
    machine.sh("smrctl apply /root/web.yaml --wait").unwrap();
    assert_eq!(machine.sh(container).unwrap(), before);
    let page = machine.sh("docker exec shop-web-1 wget -q -O - http://localhost").unwrap();
    assert_eq!(page, "started\n");
}

/// Installs, runs a workload, and purges.
fn purge(machine: &mut SystemContainer) {
    let before = machine.sh(STATE).unwrap();
    machine.sh("dpkg -i /root/smr.deb; systemctl start smr").unwrap();
    machine.sh("smrctl apply /root/web.yaml --wait").unwrap();
    let volume = machine.sh("docker volume ls -q").unwrap();
    assert_ne!(machine.sh(STATE).unwrap(), before);

    let output = machine.sh("DEBIAN_FRONTEND=noninteractive apt-get -y purge smr").unwrap();
    let after = machine.sh(STATE).unwrap();
    let only = |one: &str, other: &str| {
        let lines = one.lines().filter(|line| !other.lines().any(|it| it == *line));
        lines.collect::<Vec<_>>().join("\n")
    };
    let (left, gone) = (only(&after, &before), only(&before, &after));
    assert!(left.is_empty() && gone.is_empty(), "left:\n{left}\ngone:\n{gone}\n{output}");

    // Volumes belong to the user: they are kept, and their names are printed.
    assert_eq!(machine.sh("docker volume ls -q").unwrap(), volume);
    for name in volume.split_whitespace() {
        assert!(output.contains(name), "{name}: {output}");
    }
    assert!(!volume.is_empty());
}

#[test]
fn a_purge_leaves_nothing_but_volumes_which_it_lists() {
    if !SystemContainer::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(0) else { return };
    let contents = contents(&[(package(rig.dir(), &smr_binary().unwrap(), "0.1.0"), "smr.deb")]);
    purge(&mut SystemContainer::start(&rig, NUMBER, Release::Bookworm, &contents).unwrap());
}

mod from_170e024 {
    use super::*;

    #[test]
    fn an_upgrade_of_the_package_keeps_containers_running() {
        if !SystemContainer::possible(Release::Bookworm) {
            return;
        }
        let Some(rig) = Rig::require(0) else { return };
        let released = package(rig.dir(), &released_binary("170e024").unwrap(), "0.0.1");
        let new = package(rig.dir(), &smr_binary().unwrap(), "0.1.0");
        let contents = contents(&[(released, "released.deb"), (new, "smr.deb")]);
        upgrade(&mut SystemContainer::start(&rig, NUMBER, Release::Bookworm, &contents).unwrap());
    }
}
