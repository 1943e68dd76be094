//! Releases of a site whose Compose file has no more than it needs.

use std::thread;

use anyhow::Result;
use smr_integration::{Cluster, Rig, wait};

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
