//! Releases of a site whose Compose file has no more than it needs.

use std::thread;

use anyhow::Result;
use smr_integration::{Cluster, Lab, Node, Rig, wait};

use super::{CLIENT, LIMIT, curl, wait_for_text};
use crate::moves::docker;

const SITE: &str = "name: shop
services:
  web:
    image: exposed:1
    stop_signal: SIGKILL
    command: [sh, -c, 'echo $V | tee /index.html; sleep $DELAY; exec httpd -f -p $BIND:8000 -h /']
    networks: [common]
    x-routes: [shop.test]
networks: {common: {external: true}}
";
const HEALTH_CHECK: &str =
    "healthcheck: {test: 'wget -qO- 127.0.0.1:8000', interval: 1s}\n    x-routes";

#[test]
fn a_site_answers_through_a_slow_start_a_release_on_loopback_and_a_drain() -> Result<()> {
    let Some(mut rig) = Rig::require(2) else { return Ok(()) };
    let visitor = rig.add_bare_machine(CLIENT)?;
    docker(&rig[2], &["create", "--name", "maker", "--expose", "8000", "busybox", "true"])?;
    docker(&rig[2], &["commit", "maker", "exposed:1"])?;
    let cluster = Cluster::form(&rig, "")?;
    let client = &cluster[1];
    client.apply("kind: network\nmeta: {group: edge, name: common}\nspec: {driver: overlay}\n")?;
    let release = |text: &str, version, delay, address| {
        let text = text.replace("$V", version).replace("$DELAY", delay).replace("$BIND", address);
        client.smrctl(&["apply", &client.file("compose.yaml", &text)?, "--wait"])
    };
    let page = || curl(visitor, &rig, 1, &["--insecure", "--fail", "https://shop.test/"]);
    client.ok(&["node", "cordon", "n1"])?;
    assert_eq!(release(SITE, "first", "0", "0.0.0.0")?.code, 0);
    wait_for_text("first", page);

    thread::scope(|scope| {
        let changes = scope.spawn(|| {
            assert_eq!(release(SITE, "slow", "20", "0.0.0.0")?.code, 0);
            let failed =
                release(&SITE.replace("x-routes", HEALTH_CHECK), "local", "0", "127.0.0.1")?;
            assert_eq!(failed.code, 1);
            assert!(
                failed.stderr.contains("8000 of the route") && failed.stderr.contains("| local"),
                "{failed:?}"
            );
            client.ok(&["node", "uncordon", "n1"])?;
            client.ok(&["node", "drain", "n2", "--wait"])
        });
        wait("the changes", 4 * LIMIT, || {
            let text = page().expect("no request is lost");
            if changes.is_finished() { Ok(()) } else { Err(text) }
        })?;
        changes.join().unwrap()
    })?;
    wait_for_text("slow", page);
    Ok(())
}

#[test]
fn the_previous_container_does_not_answer_the_health_check_of_the_next() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    for (port, code) in [(80, 0), (81, 1)] {
        let text = format!(
            "name: shop\nservices: {{web: {{image: busybox, stop_signal: SIGKILL, command: httpd -f -p {port} -h /etc, \
             healthcheck: {{test: 'wget -qO- http://web/hostname', interval: 3s}}}}}}"
        );
        let applied = node.smrctl(&["apply", &node.file("compose.yaml", &text)?, "--wait"])?;
        assert_eq!((applied.code, &*applied.stdout), (code, ""), "{applied:?}");
    }
    Ok(())
}

#[test]
fn a_replica_leaves_a_node_whose_firewall_was_flushed() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let text =
        "name: shop\nservices: {web: {image: busybox, stop_signal: SIGKILL, command: sleep 600}}";
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", text)?, "--wait"])?;
    assert!(rig[2].command("nft").args(["flush", "ruleset"]).status()?.success());
    cluster[1].ok(&["scale", "shop/web", "2"])?;
    wait("the report", LIMIT, || {
        let health = cluster[2].smrctl(&["health"]).unwrap();
        if health.code != 0 && health.stderr.contains("restart docker") {
            Ok(())
        } else {
            Err(health.stdout)
        }
    })?;
    cluster.wait_running("both on n1", "shop-web", LIMIT, |found| {
        found.iter().filter(|it| it.1 == 1).count() == 2
    })?;
    assert!(cluster[1].ok(&["events", "--past"])?.contains("could not start there"));
    Ok(())
}

#[test]
fn an_address_on_a_bridge_of_the_host_survives_a_rename() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    for host in rig.hosts() {
        docker(host, &["network", "create", "proxy"])?;
    }
    let cluster = Cluster::form(&rig, "")?;
    let text = "name: shop\nnetworks: {proxy: {external: true}}\nservices:\n  \
        proxy: &all {image: busybox, stop_signal: SIGKILL, command: httpd -f -h /etc, networks: [proxy]}\n  \
        web: {<<: *all, networks: {proxy: {aliases: [backend]}}}";
    cluster[1].ok(&["apply", &cluster[1].file("compose.yaml", text)?, "--wait"])?;
    let in_proxy = |script: &str| docker(&rig[1], &["exec", "shop-proxy-1", "sh", "-c", script]);
    assert_eq!(in_proxy("wget -qO- web/hostname")?, "shop-web-1");
    let cached = in_proxy("ping -c 1 backend | head -1 | tr '()' '  ' | awk '{print $3}'")?;
    let renamed = cluster[1].file("compose.yaml", &text.replace("web:", "app:"))?;
    cluster[1].ok(&["apply", &renamed, "--wait", "--remove-orphans"])?;
    wait_for_text("shop-app-1", || {
        in_proxy(&format!("timeout 2 wget -qO- {cached}/hostname")).map_err(|it| it.to_string())
    });
    Ok(())
}

#[test]
fn a_crash_soon_after_the_health_check_fails_the_wait_and_a_synced_file_repairs_it() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let release = |tag: u32, script: &str| {
        let text = format!(
            "kind: resource\nmeta: {{group: shop, name: files}}\nspec: {{data: {{run: '{script}'}}}}\n---\n\
             kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: busybox\n  stopSignal: SIGKILL\n  \
             args: [sh, /files/run, '{tag}']\n  readiness: [{{name: up, command: ['true']}}]\n  update: {{monitor: 8s}}\n  \
             volumes: [{{type: volume, name: files, mountPoint: /files, seed: files, syncSeed: true}}]\n"
        );
        let file = node.file("web.yaml", &text)?;
        anyhow::Ok(
            node.program("smrctl")
                .args(["apply", &file, "--wait"])
                .env_remove("SMR_MONITOR")
                .output()?,
        )
    };
    assert!(release(1, "sleep 600")?.status.success());
    let failed = release(2, "cd /files; [ -e ran ] || sleep 2; touch ran; false")?;
    assert_eq!(failed.status.code(), Some(1), "{failed:?}");
    wait_for_text("backoff", || node.ok(&["ps"]).map_err(|it| it.to_string()));
    let repaired = release(2, "sleep 600")?;
    assert!(repaired.status.success(), "{repaired:?}");
    Ok(())
}
