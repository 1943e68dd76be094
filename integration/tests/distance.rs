//! Clusters whose servers are far apart, behind routers, or on narrow links.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use smr_integration::{Client, Cluster, Lab, Link, Rig, wait};

use crate::moves::docker;

const LIMIT: Duration = Duration::from_mins(2);

/// Returns `far/NAME` on these nodes. `/` is its host name, and `/large` has 300 kB.
fn web(name: &str, nodes: &str, fields: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: far, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  stopSignal: SIGKILL\n  \
         args: [sh, -c, 'mkdir -p /w; hostname | tee /w/index.html; head -c 300000 /dev/urandom >/w/large; exec httpd -f -h /w']\n  \
         replicas: {}\n  spread: {{spread: specific, agents: [{nodes}]}}\n  networks: [{{group: internal, name: cluster}}]\n  \
         routes: [{{host: {name}.test, port: '80', tls: 'off'}}]\n  {fields}\n",
        nodes.split(',').count()
    )
}

fn visit(host: &Lab, name: &str, path: &str) -> Result<String> {
    let (header, url) = (format!("Host: {name}.test"), format!("http://127.0.0.1{path}"));
    let output = if path == "/" { "-" } else { "/dev/null" };
    Ok(host.curl(&["--fail", "-m", "8", "-o", output, "-H", &header, &url])?.trim().to_owned())
}

fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    wait(what, LIMIT, || attempt().map_err(|error| format!("{error:#}")))
}

fn write(client: &Client) -> Result<()> {
    eventually("a write", || client.ok(&["node", "label", "n1", "seen=yes"]).map(drop))
}

#[test]
fn voters_400_ms_apart_replicate_and_survive_the_loss_of_the_third() -> Result<()> {
    let Some(rig) = Rig::require_in_memory(3) else { return Ok(()) };
    rig.set_link(3, Link::far(400))?;
    let cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;

    // More entries than one message carries.
    for number in 0..80 {
        cluster[1].ok(&["node", "label", "n1", &format!("number={number}")])?;
    }
    cluster[3].ok(&["ps"])?;

    rig.cut(1)?;
    write(&cluster[3])?;
    cluster.wait_ready_of(&[2, 3], &[2, 3])
}

#[test]
fn a_worker_800_ms_away_joins_and_returns_after_an_outage() -> Result<()> {
    let Some(rig) = Rig::require_in_memory(2) else { return Ok(()) };
    rig.set_link(2, Link::far(800))?;
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;

    rig.cut(2)?;
    cluster.wait_ready_of(&[1], &[1])?;
    rig.join(2)?;
    cluster.wait_ready_of(&[1], &[1, 2])
}

#[test]
fn workers_behind_two_routers_serve_run_commands_and_move_data_also_from_a_new_address()
-> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    for host in [2, 3] {
        rig.put_behind_nat(host, &[])?;
    }
    let mut cluster = Cluster::prepare(&rig, "")?;
    for host in [2, 3] {
        // Two homes have the same private address.
        cluster[host].reconfigure(|text| text.replace(&rig[host].address(), "192.168.78.2"))?;
    }
    rig[2].enable_ufw()?;
    crate::workers::join(&mut cluster, 1)?;
    let manager = &cluster[1];

    manager.apply(&web("home", "2", ""))?;
    manager.apply(&web("other", "3", ""))?;
    assert_eq!(eventually("the page", || visit(&rig[1], "home", "/"))?, "far-home-1");
    assert_eq!(eventually("the log", || manager.ok(&["logs", "far/home"]))?.trim(), "far-home-1");

    let call =
        ["exec", "far/other", "--", "timeout", "3", "wget", "-qO-", "cluster.far.home.private"];
    assert_eq!(eventually("a relay between the homes", || manager.ok(&call))?.trim(), "far-home-1");

    // The image is in no registry.
    docker(&rig[1], &["tag", "busybox:latest", "own:latest"])?;
    let data = crate::moves::files("db", "data", "").replace("busybox", "own");
    manager.apply(&data)?;
    manager.ok(&["exec", "shop/db", "--", "sh", "-c", "echo kept >/data/row"])?;
    for node in ["n2", "n1"] {
        manager.ok(&["volume", "move", "shop/db", node, "--wait"])?;
        assert_eq!(manager.ok(&["exec", "shop/db", "--", "cat", "/data/row"])?.trim(), "kept");
    }

    let refusal = manager.ok(&["node", "promote", "n3"]).unwrap_err().to_string();
    assert!(refusal.contains("cannot become a manager"), "{refusal}");

    let before = docker(&rig[2], &["ps", "-q", "-f", "name=far-home"])?;
    rig.change_nat_address(2, 22)?;
    eventually("the page", || visit(&rig[1], "home", "/"))?;
    eventually("a command", || manager.ok(&["exec", "far/home", "--", "true"]))?;
    assert_eq!(docker(&rig[2], &["ps", "-q", "-f", "name=far-home"])?, before);
    Ok(())
}

#[test]
fn a_leader_with_a_private_address_serves_a_member_outside_also_after_its_restart() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    cluster[1].ok(&["cluster", "transfer", "n2"])?;

    // Only what n2 has begun is answered, as behind the gateway of a cloud network.
    let rules = rig[2].dir().join("private.nft");
    let rule = format!("ip saddr {} ct state new drop", rig[3].address());
    fs::write(
        &rules,
        format!(
            "table inet private {{\n chain in {{\n type filter hook prerouting priority 0; {rule}\n }}\n}}\n"
        ),
    )?;
    ensure!(rig[2].command("nft").arg("-f").arg(rules).status()?.success());

    cluster.node(1).stop()?;
    cluster.node(3).stop()?;
    cluster.node(3).restart()?;
    eventually("n2 to lead", || cluster[2].ok(&["cluster", "transfer", "n2"]))?;

    write(&cluster[3])?;
    cluster.wait_ready_of(&[3], &[2, 3])
}

#[test]
fn a_server_with_only_ipv6_is_told_why_it_cannot_join_a_cluster_with_ipv4() -> Result<()> {
    let Some(rig) = Rig::require_in_memory(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "join_timeout = \"2s\"\n")?;
    cluster.bootstrap()?;
    ensure!(
        rig[2].command("ip").args(["-4", "address", "flush", "dev", "eth0"]).status()?.success()
    );

    let refusal = format!("{:#}", cluster.node(2).restart().unwrap_err());
    assert!(refusal.contains("this host has no IPv4 route"), "{refusal}");
    Ok(())
}

#[test]
fn large_responses_cross_a_narrow_link_that_passes_no_fragments() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    ensure!(rig[2].command("ip").args(["link", "set", "eth0", "mtu", "1280"]).status()?.success());
    rig.drop_fragments()?;

    let cluster = Cluster::form(&rig, "")?;
    for (name, node) in [("wide", "1"), ("narrow", "2")] {
        cluster[1].apply(&web(name, node, ""))?;
    }

    for (host, own, other) in [(1, "wide", "narrow"), (2, "narrow", "wide")] {
        eventually("a small response", || visit(&rig[host], other, "/"))?;
        visit(&rig[host], other, "/large")?;

        let (client, url) = (format!("far-{own}-1"), format!("cluster.far.{other}.private/large"));
        docker(&rig[host], &["exec", &client, "timeout", "20", "wget", "-qO", "/dev/null", &url])?;

        // A ping has no segments to shrink, like UDP. The largest are fragments in the container already.
        for size in ["1240", "1380", "4000"] {
            let name = format!("cluster.far.{other}.private");
            docker(&rig[host], &["exec", &client, "ping", "-c1", "-W10", "-s", size, &name])?;
        }
    }
    Ok(())
}

#[test]
fn a_route_stays_with_the_near_replica_until_that_is_gone() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    rig.set_link(2, Link::far(150))?;
    let cluster = Cluster::form(&rig, "")?;
    cluster[1].apply(&web("web", "1, 2", ""))?;

    let near = docker(&rig[1], &["ps", "--format", "{{.Names}}", "-f", "name=far-web"])?;
    let is_near = || Ok::<_, anyhow::Error>(visit(&rig[1], "web", "/")? == near);
    eventually("20 requests in a row to stay", || {
        ensure!((0..20).all(|_| is_near().unwrap_or(false)), "one went far");
        Ok(())
    })?;

    for number in [1, 2] {
        let peers = cluster[number].ok(&["net", "peers", "-o", "json"])?;
        let micros =
            serde_json::from_str::<serde_json::Value>(&peers)?[0]["roundTripMicros"].as_u64();
        assert!(micros >= Some(140_000), "{peers}");
    }

    docker(&rig[1], &["pause", &near])?;
    eventually("the far replica", || {
        ensure!(!is_near()?);
        Ok(())
    })
}
