//! The manual's recipe for keepalived keeps a floating address on a node that serves.

use std::{process::Command, time::Duration};

use anyhow::Result;
use smr_integration::{Cluster, Rig, images::image_name, in_network, wait};

use crate::moving_in::Shell;

const LIMIT: Duration = Duration::from_mins(2);
/// The number of the visitor's machine, and that of the floating address.
const VISITOR: u32 = 9;
const FLOATING: u32 = 100;

const SHOP: &str = "
services:
  web:
    image: busybox:latest
    command: httpd -f -h /etc
    stop_signal: SIGKILL
    deploy: {mode: global}
    x-routes: [{host: shop.test, tls: 'off'}]
";

/// Returns the Compose file of the manual. Tests have no network, so an image with the same packages
/// stands for its build.
fn recipe(address: &str) -> String {
    let manual = include_str!("../../docs/reference/entrances.md");
    let section = manual.split_once("\n## keepalived\n").unwrap().1;
    let file = section.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0;

    let image = format!("image: {}", image_name("keepalived"));
    file.replace("build: .", &image).replace("192.0.2.100", address)
}

/// Waits until exactly one of these hosts has the address, and the site answers there. Returns that host.
fn holder(rig: &Rig, visitor: u32, hosts: &[u32]) -> Result<u32> {
    let address = rig.address_of(FLOATING);
    let has_address = |host: &u32| {
        let mut list = Command::new("ip");
        list.args(["-o", "address", "show", "to", &address]);
        !in_network(rig[*host].namespace(), || list.output().unwrap()).stdout.is_empty()
    };

    wait("one holder that serves", LIMIT, || {
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "-m", "2", "-H", "Host: shop.test"]);
        curl.arg(format!("http://{address}/hostname"));
        let answer = in_network(visitor, || curl.output().unwrap());

        match Vec::from_iter(hosts.iter().copied().filter(has_address))[..] {
            [only] if answer.status.success() => Ok(only),
            ref holders => Err(format!("on {holders:?}: {answer:?}")),
        }
    })
}

#[test]
fn the_floating_address_leaves_a_node_that_is_drained_stops_serving_or_dies() -> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    let visitor = rig.add_bare_machine(VISITOR)?;
    rig.hosts().iter().try_for_each(|host| host.image("keepalived"))?;
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;

    let shell = Shell::new(&rig[1], &cluster[1])?;
    for (project, file) in [("shop", SHOP), ("floating", &recipe(&rig.address_of(FLOATING)))] {
        shell.write(project, file)?;
        shell.run(project, "smrctl apply . --wait")?;
    }
    let all = [1, 2, 3];
    let others = |host| Vec::from_iter(all.into_iter().filter(|it| *it != host));
    let drained = holder(&rig, visitor, &all)?;

    shell.run(".", &format!("smrctl node drain n{drained} --wait"))?;
    let stopped = holder(&rig, visitor, &others(drained))?;
    assert_eq!(holder(&rig, visitor, &all)?, stopped);
    shell.run(".", &format!("smrctl node uncordon n{drained}"))?;
    cluster.wait_running("keepalived", "floating-", LIMIT, |it| it.len() == 3)?;
    cluster.wait_voters(3)?;

    // Its keepalived still runs, so only the check of the health path can move the address.
    cluster.node(stopped).kill()?;
    let dead = holder(&rig, visitor, &others(stopped))?;
    cluster.node(stopped).restart()?;
    cluster.wait_ready()?;
    assert_eq!(holder(&rig, visitor, &all)?, dead, "a node that returns leaves the address alone");

    rig.cut(dead)?;
    cluster.node(dead).kill()?;
    rig[dead].power_off()?;
    holder(&rig, visitor, &others(dead)).map(drop)
}
