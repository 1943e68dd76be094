//! Visitors find a node that serves: the address hook names those, and the others refuse them.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use smr_integration::{Cluster, Rig, wait};

use super::{LIMIT, curl, rig_with_client, wait_for_text};

const HEALTH: &[&str] = &["http://node/.well-known/smr/health"];
const PAGE: &[&str] = &["http://shop.test/hostname"];

/// A hook that records its arguments. It fails while the file `fail` exists, and waits while `hold` does.
struct Hook(PathBuf);

impl Hook {
    fn install(rig: &Rig) -> Self {
        let dir = rig.dir().join("hook");
        fs::create_dir(&dir).unwrap();
        let script = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >>begun
[ ! -e fail ] || exit 3
while [ -e hold ]; do sleep 0.1; done
echo "$*" >>done
"#;
        fs::write(dir.join("run"), script).unwrap();
        fs::set_permissions(dir.join("run"), fs::Permissions::from_mode(0o755)).unwrap();
        Self(dir)
    }

    fn config(&self) -> String {
        format!("[http]\naddress_hook = \"{}/run\"\n", self.0.display())
    }

    fn set(&self, switch: &str, is_on: bool) {
        let file = self.0.join(switch);
        if is_on { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }

    /// Waits until the last call in a record has the addresses of these hosts, in this order.
    fn wait_for(&self, record: &str, rig: &Rig, hosts: &[u32]) {
        let expected = Vec::from_iter(hosts.iter().map(|it| rig[*it].address())).join(" ");
        wait(&format!("`{expected}` in `{record}`"), LIMIT, || {
            let calls = fs::read_to_string(self.0.join(record)).unwrap_or_default();
            if calls.lines().last() == Some(&expected) { Ok(()) } else { Err(calls) }
        })
        .unwrap();
    }
}

fn status(cluster: &Cluster<'_>, node: u32) -> String {
    cluster[node].smrctl(&["status", "-o", "json"]).unwrap().stdout
}

fn deploy(cluster: &Cluster<'_>, host: u32) {
    let text = format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: busybox\n  tag: latest\n  \
         spread: {{spread: specific, agents: [{host}]}}\n  args: [httpd, -f, -h, /etc]\n  stopSignal: SIGKILL\n  \
         routes: [{{host: shop.test, tls: 'off'}}]\n"
    );
    cluster[1].apply(&text).unwrap();
}

#[test]
fn the_address_hook_follows_drains_and_the_loss_of_the_leader() {
    let Some(rig) = Rig::require(3) else { return };
    let hook = Hook::install(&rig);
    let mut cluster = Cluster::form(&rig, &hook.config()).unwrap();
    cluster.wait_voters(3).unwrap();
    hook.wait_for("done", &rig, &[1, 2, 3]);

    hook.set("hold", true);
    cluster[1].ok(&["node", "drain", "n2"]).unwrap();
    hook.wait_for("begun", &rig, &[1, 3]);
    let said = cluster[1].smrctl(&["node", "drain", "n2", "--wait", "--timeout", "3s"]).unwrap();
    assert!(said.code != 0 && said.stderr.contains("address hook"), "{}", said.stderr);
    assert!(!cluster[1].ok(&["events", "--no-follow"]).unwrap().contains("no replicas remain"));

    hook.set("hold", false);
    cluster[1].ok(&["node", "drain", "n2", "--wait"]).unwrap();
    hook.wait_for("done", &rig, &[1, 3]);
    cluster[1].ok(&["node", "uncordon", "n2"]).unwrap();
    let mut order = vec![1, 3, 2];
    hook.wait_for("done", &rig, &order);

    cluster.wait_voters(3).unwrap();
    let lost = cluster.leader(1).unwrap();
    cluster.node(lost).kill().unwrap();
    order.retain(|host| *host != lost);
    hook.wait_for("done", &rig, &order);

    cluster.node(lost).restart().unwrap();
    order.push(lost);
    hook.wait_for("done", &rig, &order);
}

#[test]
fn a_failing_address_hook_is_a_problem_and_does_not_keep_a_drain_from_ending() {
    let Some(rig) = Rig::require(2) else { return };
    let hook = Hook::install(&rig);
    let cluster = Cluster::form(&rig, &hook.config()).unwrap();
    hook.wait_for("done", &rig, &[1, 2]);

    hook.set("fail", true);
    cluster[1].ok(&["node", "drain", "n2", "--wait"]).unwrap();
    wait_for_text("exit status: 3", || Ok(status(&cluster, 1)));

    hook.set("fail", false);
    let label =
        |value| cluster[1].ok(&["node", "label", "n1", &format!("io.smr.public-address={value}")]);
    label("shop.test").unwrap_err();
    label("192.0.2.1,2001:db8::1").unwrap();
    let done = || fs::read_to_string(hook.0.join("done")).map_err(|error| error.to_string());
    wait_for_text("192.0.2.1 2001:db8::1\n", done);
    wait_for_text("\"problems\": []", || Ok(status(&cluster, 1)));
}

#[test]
fn a_node_that_is_cut_off_refuses_visitors_unless_it_can_serve_them() {
    let Some((rig, client)) = rig_with_client() else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    deploy(&cluster, 1);
    let serves =
        |host| wait_for_text("200", || curl(client, &rig, host, &[&["-i"], PAGE].concat()));
    serves(3);

    // No node reaches another, so none has a quorum.
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        rig.cut_pair(one, other).unwrap();
    }
    for host in [2, 3] {
        wait("a refused connection", LIMIT, || match curl(client, &rig, host, PAGE) {
            Err(error) if error.starts_with("curl: (7)") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
        curl(client, &rig, host, HEALTH).unwrap_err();
    }
    assert_eq!(curl(client, &rig, 1, HEALTH).unwrap(), "ok\n");
    curl(client, &rig, 1, &[&["--fail"], PAGE].concat()).unwrap();

    rig.heal().unwrap();
    serves(2);
    serves(3);
}

#[test]
fn a_node_without_an_overlay_path_leaves_the_list_although_it_follows_the_leader() {
    let Some((rig, client)) = rig_with_client() else { return };
    let hook = Hook::install(&rig);
    let cluster = Cluster::form(&rig, &hook.config()).unwrap();
    deploy(&cluster, 1);
    hook.wait_for("done", &rig, &[1, 2, 3]);

    for host in 1..=3 {
        rig.block_port(host, "udp", 51820).unwrap();
    }
    for host in [2, 3] {
        let _ = curl(client, &rig, host, PAGE);
    }
    hook.wait_for("done", &rig, &[1]);
}
