//! `machine add`: one host, many hosts, and interruptions.

use smr_integration::{
    process,
    vm::{Shell as _, SystemContainer, server},
    wait,
};

use super::laptop::{LIMIT, Laptop, PASSWORD};

/// Prints the processes of the services, and when each file that `machine add` writes was changed.
const STATE: &str = "systemctl show -p MainPID smr docker
    stat -c '%n %z' /etc/smr/* /etc/docker/* /usr/local/bin/* /etc/systemd/system/smr.service /var/lib/dpkg/status";

/// Repeats a command, which is interrupted at a new point each time, until it has passed them all.
/// Returns the points.
fn run_with_cuts(laptop: &Laptop, command: &str) -> String {
    laptop.ok(": >cuts");
    let mut cuts = String::new();
    loop {
        let (code, printed) = laptop.run(&format!(
            ": >task; PATH=~/cutting:$PATH {command} 2>&1 | tee -a printed
            exit ${{PIPESTATUS[0]}}"
        ));
        let before = std::mem::replace(&mut cuts, laptop.ok("cat cuts"));
        if cuts == before {
            assert_eq!(code, 0, "{printed}\nafter these cuts:\n{cuts}");
            return cuts;
        }
        assert!(code == 137 || printed.contains("was lost"), "{printed}\nat the last of:\n{cuts}");
        assert!(cuts.lines().count() < 100, "the points never repeat:\n{cuts}");
    }
}

#[test]
fn a_bare_server_becomes_a_cluster_with_one_command() {
    let Some(laptop) = Laptop::require() else { return };
    let mut host = laptop.rent(1);
    let printed = laptop.ok("smrctl machine add first --host root@10.77.0.1");
    assert!(printed.ends_with("first is ready at 10.77.0.1\n"), "{printed}");
    laptop.wait_for_nodes(&["first"]);
    assert_eq!(host.sh("systemctl is-enabled smr docker").unwrap(), "enabled\nenabled\n");
}

#[test]
fn machines_are_added_from_a_file_and_a_second_run_changes_nothing() {
    let Some(laptop) = Laptop::require_with_client() else { return };
    let mut hosts = [1, 2, 3].map(|number| laptop.rent(number));
    laptop.write(
        "machines.toml",
        r#"machine = [
            { name = "a", host = "root@10.77.0.1" },
            { name = "b", host = "root@10.77.0.2", labels = { zone = "west" } },
            { name = "c", host = "asked@10.77.0.3", role = "worker" },
        ]"#,
    );
    let add = format!("smrctl machine add --file machines.toml --program /opt/release {PASSWORD}");

    let plan = laptop.ok(&format!("{add} --plan"));
    assert_eq!(plan.matches("install Docker").count(), 3, "{plan}");
    for host in &mut hosts {
        host.sh("! ls -d /etc/smr && ! command -v docker && ! find /root /home | grep smr")
            .unwrap();
    }

    // One host that fails does not keep the others from joining.
    server::refuse_root(&mut hosts[1]).unwrap();
    let (code, printed) = laptop.run(&add);
    assert!(code == 1 && printed.contains("1 of 3 machines failed: b\n"), "{printed}");
    laptop.wait_for_nodes(&["a", "c"]);
    laptop.ok("sed -i s/root@10.77.0.2/admin@10.77.0.2/ machines.toml");
    laptop.ok(&add);
    laptop.wait_for_nodes(&["a", "b", "c"]);
    let settings = "{{.Spec.Role}} {{.Status.Addr}}";
    laptop.until(
        &format!("eval $(smrctl env); docker node inspect -f '{settings}' a b c"),
        "manager 10.77.0.1\nmanager 10.77.0.2\nworker 10.77.0.3",
    );
    assert!(laptop.ok("smrctl node ls -o json").contains(r#""zone": "west""#));

    let state = |hosts: &mut [SystemContainer; 3]| hosts.each_mut().map(|it| it.sh(STATE).unwrap());
    let before = state(&mut hosts);
    let printed = laptop.ok(&add);
    assert_eq!(printed.matches("; nothing changed\n").count(), 3, "{printed}");
    assert_eq!(state(&mut hosts), before);

    // Another administrator has only the context, and finds the machines in the cluster.
    let other = "context=$(smrctl context export); export SMR_HOME=~/other; mkdir -p other
        smrctl context import $context >/dev/null 2>&1";
    laptop.until(&format!("{other}\nsmrctl machine ssh b 'whoami; hostname'"), "admin\nvm2");

    // Reboot, upgrade and remove the added machines.
    let restart = format!("smrctl machine restart c {PASSWORD}");
    std::thread::scope(|scope| {
        let restarted = scope.spawn(|| laptop.ok(&restart));
        let init = hosts[2].namespace();
        let is_down = || if process::alive(init) { Err("it runs".to_owned()) } else { Ok(()) };
        wait("the host to shut down", LIMIT, is_down).unwrap();
        hosts[2].power_cycle(&laptop.rig).unwrap();
        restarted.join().unwrap();
    });
    laptop.wait_for_nodes(&["a", "b", "c"]);
    laptop.ok(&format!("smrctl machine upgrade c {PASSWORD}"));
    laptop.wait_for_nodes(&["a", "b", "c"]);
    laptop.ok(&format!("smrctl machine rm --yes c {PASSWORD}"));
    laptop.wait_for_nodes(&["a", "b"]);
    hosts[2].sh("! systemctl is-active smr && ! ls /var/lib/smr/node.json").unwrap();
}

#[test]
fn the_same_command_continues_after_a_cut_at_every_step() {
    let Some(laptop) = Laptop::require() else { return };
    let mut hosts = [1, 2].map(|number| laptop.rent(number));
    laptop.ok("mkdir cutting; install /dev/null cutting/ssh");
    laptop.write("cutting/ssh", include_str!("cutting_ssh.sh"));

    let first = run_with_cuts(&laptop, "smrctl machine add a --host root@10.77.0.1");
    // After a dropped connection, the host finishes its task, so only its first step is cut.
    // With `crash`, every step is.
    for point in ["part of the binary", "installing /usr/local/bin/smr", "smr.toml", "user create"]
    {
        assert!(first.contains(point), "no cut at `{point}`:\n{first}");
    }
    laptop.wait_for_nodes(&["a"]);

    laptop.ok("touch crash");
    let second = run_with_cuts(&laptop, "smrctl machine add b --host admin@10.77.0.2");
    for point in ["part of the binary", "installing Docker", "\nlisten ", "joining the cluster"] {
        assert!(second.contains(point), "no cut at `{point}`:\n{second}");
    }
    laptop.wait_for_nodes(&["a", "b"]);
    let printed = laptop.ok("cat printed");
    assert!(printed.contains("sending the rest of smr"), "{printed}");

    // No token can still be used, and none is on a disk, in a log or in the output. A client that is
    // killed right after sending a plan leaves that in `/run/user`, with a token that the next run revokes.
    let tokens = laptop.ok("smrctl token ls -o json");
    assert!(!tokens.contains(r#""valid""#), "{tokens}");
    let tokens = laptop.ok("cat tokens");
    assert_ne!(tokens, "");
    for host in &mut hosts {
        assert_eq!(host.sh("dpkg --audit").unwrap(), "");
        let journal = host.sh("journalctl --no-pager").unwrap();
        for token in tokens.lines() {
            assert!(!journal.contains(token) && !printed.contains(token));
            let places = "/etc/smr /root /home /tmp /run/smr-prepare /var/log";
            assert_eq!(host.run(&format!("grep -rlsF -e '{token}' {places}")).unwrap().1, "");
        }
    }
}
