//! What `machine add` says when it cannot continue. Each problem is created on a real host.

use smr_integration::vm::{Shell as _, SystemContainer, server};
use smr_model::pattern::trusted_regex;

use super::laptop::{LIMIT, Laptop, PASSWORD};

/// Answers like the engine of Docker 19.03.
const OLD_ENGINE: &str = r#"use IO::Socket::UNIX;
$server = IO::Socket::UNIX->new(Local => "/run/docker.sock", Listen => 5) or die;
while ($client = $server->accept) {
    sysread $client, $request, 4096;
    print $client qq(HTTP/1.0 200 OK\r\n\r\n{"Version":"19.03.8"});
    close $client;
}"#;

/// Checks that a command failed with this error, in which `*` stands for one word.
#[track_caller]
fn assert_error((code, printed): (i32, String), expected: &str) {
    let pattern = format!("(?m)^{}\n\\z", regex::escape(expected).replace(r"\*", r"\S+"));
    assert!(trusted_regex(&pattern).is_match(&printed), "{printed}\nexpected:\n{expected}");
    assert_eq!(code, 1, "{printed}");
}

/// Runs `machine add` while the host has a problem.
fn add_with(laptop: &Laptop, host: &mut SystemContainer, cause: &str, cure: &str) -> (i32, String) {
    host.sh(cause).unwrap();
    let result = laptop.run("smrctl machine add a --host root@10.77.0.1");
    host.sh(cure).unwrap();
    result
}

#[test]
fn a_failed_login_is_explained() {
    let Some(laptop) = Laptop::require() else { return };
    let mut host = laptop.rent(1);
    let add = |rest: &str| laptop.run(&format!("smrctl machine add a --host {rest}"));

    laptop.ok("ssh-keygen -q -t ed25519 -N '' -f wrong");
    assert_error(
        add("root@10.77.0.1 --key wrong"),
        "error: `root@10.77.0.1` did not accept the login\n  \
         root@10.77.0.1: Permission denied (publickey,password).\n  \
         keys that ssh tries: /home/plain/wrong\n\
         hint: choose a key with `--key FILE`, or install yours with `ssh-copy-id root@10.77.0.1`",
    );
    assert_error(
        add(&format!("plain@10.77.0.1 {PASSWORD}")),
        "error: `plain` cannot become root on `10.77.0.1`\n  \
         plain is not in the sudoers file.\n\
         hint: log in as root with `--host root@10.77.0.1`, or as root run `usermod -aG sudo plain` (the group is \
         `wheel` on Fedora, RHEL and Arch)",
    );
    assert_error(
        add("asked@10.77.0.1"),
        "error: `sudo` on `asked@10.77.0.1` needs a password\n\
         hint: run the command in a terminal, or use `--sudo-password-file FILE`",
    );
    laptop.write("password", "not-the-password");
    let (code, printed) = add(&format!("asked@10.77.0.1 {PASSWORD}"));
    assert!(code == 1 && printed.contains("did not accept the password"), "{printed}");
    assert!(!printed.contains("not-the-password"), "{printed}");

    server::refuse_root(&mut host).unwrap();
    assert_error(
        add("root@10.77.0.1"),
        "error: `root@10.77.0.1` does not run commands\n  \
         Please login as the user \"admin\" rather than the user \"root\".\n\
         hint: use `--host admin@10.77.0.1`",
    );

    let key = "/etc/ssh/ssh_host_ed25519_key";
    let fingerprint = format!("ssh-keygen -lf {key} | cut -d ' ' -f 2");
    let old = host.sh(&fingerprint).unwrap();
    host.sh(&format!("rm {key}; ssh-keygen -q -t ed25519 -N '' -f {key}; systemctl restart ssh"))
        .unwrap();
    let new = host.sh(&fingerprint).unwrap();
    assert_error(
        add("admin@10.77.0.1"),
        &format!(
            "error: the host key of `admin@10.77.0.1` has changed\n  expected {old}  offered  {new}\
             hint: another machine may be answering at this address; if the host was reinstalled, run \
             `ssh-keygen -R '10.77.0.1'`, then add it again"
        ),
    );
    assert_eq!(laptop.ok("smrctl machine ls -q"), "");
}

#[test]
fn an_unfit_host_is_refused_before_anything_is_installed() {
    let Some(laptop) = Laptop::require() else { return };
    let host = &mut laptop.rent(1);

    let uname = "printf '#!/bin/sh\\n/bin/uname $1 | sed s/x86_64/armv7l/' >/usr/local/bin/uname
        chmod +x /usr/local/bin/uname";
    assert_error(
        add_with(&laptop, host, uname, "rm /usr/local/bin/uname"),
        "error: `root@10.77.0.1` is not supported: it runs Linux on armv7l\n\
         hint: use 64-bit Linux with systemd on x86-64 or ARM64; docs/install.md has other ways to install a node",
    );
    let small_home = "mkdir -p /root/.cache; mount -t tmpfs -o size=10m small /root/.cache";
    assert_error(
        add_with(&laptop, host, small_home, "umount /root/.cache"),
        "error: no room for the binary in `/root/.cache/smr` on `root@10.77.0.1`\n\
         hint: free * MB there, then run the same command again",
    );
    assert_error(
        add_with(
            &laptop,
            host,
            "mount -t tmpfs -o size=1000000k small /var/lib",
            "umount /var/lib",
        ),
        "error: on `root@10.77.0.1`: `/var/lib` has 1024 MB free, and a node needs 2000 MB\n\
         hint: free 976 MB there, or enlarge the disk",
    );
    // The containers share the real clock, so it is the client's that is wrong.
    let late = "LD_PRELOAD=/usr/lib/libfaketime.so FAKETIME=-3630 FAKETIME_DONT_FAKE_MONOTONIC=1";
    assert_error(
        laptop.run(&format!("{late} smrctl machine add a --host root@10.77.0.1")),
        "error: on `root@10.77.0.1`: the host's clock is * minutes ahead of the client's\n\
         hint: certificates need the right time; run `sudo timedatectl set-ntp true` where it is wrong",
    );
    host.sh("! command -v dockerd && ! command -v smr && ! ls -d /etc/smr").unwrap();

    // Only the binary is installed before Docker is checked, because a hint says to run it.
    assert_error(
        add_with(&laptop, host, "install -D /bin/true /snap/bin/docker", "rm -r /snap"),
        "error: on `root@10.77.0.1`: Docker is installed as a snap, which cannot mount the host's directories\n\
         hint: `sudo snap remove docker` removes it with its containers and volumes; then run this command again, or \
         `sudo apt-get install docker.io`",
    );
    host.sh(&format!(
        "cat >/run/old.pl <<'END'\n{OLD_ENGINE}\nEND\nsystemd-run --unit=old perl /run/old.pl"
    ))
    .unwrap();
    host.until("curl -s --unix-socket /run/docker.sock http://engine/version", "19.03", LIMIT)
        .unwrap();
    assert_error(
        add_with(&laptop, host, "true", "systemctl stop old; rm /run/docker.sock"),
        "error: on `root@10.77.0.1`: Docker 19.03.8 is too old; a node needs 20.10 or newer\n\
         hint: run `sudo smrmgr prepare --upgrade docker` on the host, or upgrade Docker's packages; that restarts its \
         containers",
    );
    host.sh("! command -v dockerd && ! ls -d /etc/smr").unwrap();
}

#[test]
fn a_host_that_cannot_join_is_explained_and_joins_after_the_fix() {
    let Some(laptop) = Laptop::require() else { return };
    let [_first, mut second] = [1, 2].map(|number| laptop.rent(number));
    laptop.ok("smrctl machine add a --host root@10.77.0.1");
    let add = "smrctl machine add b --host root@10.77.0.2";

    assert_error(
        laptop.run(
            "SMR_HOME=~/other; mkdir other; cp -r .smrctl other; rm -r other/.smrctl/machines
            export SMR_HOME; smrctl machine add a --host root@10.77.0.2",
        ),
        "error: the cluster already has a node named `a`, and it is not on this host\n\
         hint: choose another name, or run `smrctl node rm a` if that node is gone",
    );

    let (code, printed) = laptop.run_and(add, "installing Docker", || {
        second.until("cat /var/log/smr-prepare.log", "Unpacking", LIMIT).unwrap();
        second.sh("kill $(ss -Htnp 'sport = :22' | grep -oP 'pid=\\K\\d+')").unwrap();
    });
    assert!(
        code == 1 && printed.contains("error: the connection to `root@10.77.0.2` was lost\n"),
        "{printed}"
    );
    let hint = "hint: an installation of packages continues on the host; run the same command again to resume\n";
    assert!(printed.ends_with(hint), "{printed}");
    second.until("systemctl is-active docker", "active", LIMIT).unwrap();

    laptop.rig.cut_pair(1, 2).unwrap();
    let (code, printed) = laptop.run(add);
    let error = "this host cannot reach the leader `a` at `10.77.0.1:9212` (timed out), so it has not joined\n\
        hint: open TCP port 9212 of `a`;";
    assert!(code == 1 && printed.contains(error), "{printed}");
    laptop.rig.heal().unwrap();

    // Like Oracle's images, the host rejects whatever no rule accepts.
    let firewall = "for rule in '-i lo' '-m conntrack --ctstate ESTABLISHED' '-p tcp --dport 22' \
            '-p tcp --dport 1443' '-p udp --dport 51820'; do iptables -A INPUT $rule -j ACCEPT; done
        iptables -A INPUT -j REJECT";
    second.sh(firewall).unwrap();
    assert_error(
        laptop.run(add),
        "error: the cluster cannot reach `b`, so it has not joined\n  \
         10.77.0.2:9212 from a: refused\n\
         hint: the host's firewall closes the node's ports; repeat the command with `--fix`, or after \
         running this there:\n  \
         sudo smrmgr prepare --open-firewall\n\
         behind a home router, forward those ports, or add the host \
         with `--role worker`, which needs none",
    );
    laptop.wait_for_nodes(&["a"]);
    second.sh("smrmgr prepare --open-firewall").unwrap();
    second.sh("iptables -S INPUT | grep -- '--dport 9212' && iptables -F INPUT").unwrap();

    laptop.ok("smrctl machine create b --host root@10.77.0.2");
    assert_error(
        laptop.run(add),
        "error: on `root@10.77.0.2`: this host is node `b` of another cluster (`*`)\n\
         hint: `sudo smrmgr uninstall --force` on the host removes the node and its containers, and keeps their \
         volumes; if that cluster has other nodes, also run `smrctl node rm b` on one of them",
    );
    second.sh("smrmgr uninstall --force").unwrap();
    laptop.ok(add);
    laptop.wait_for_nodes(&["a", "b"]);
}
