//! `bench ship`: from a changed line until the new version answers, in an image of 200 MB
//! and in a project with several replicas.

mod project;

use std::{
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use smr_integration::{
    Cluster, Developer, Rig,
    figures::{Target, comparison, table},
    wait,
};

use super::{
    hosts::{LIMIT, say_load},
    swarm::Swarm,
};

const ROUNDS: u32 = 3;
/// The hosts: a node, a Swarm manager with the registry, and the developer's machine.
const NODE: u32 = 1;
const SWARM: u32 = 2;
const LAPTOP: u32 = 3;

const COMPOSE: &str = "services:
  web:
    build: .
    image: $IMAGE
    command: httpd -f -h /www
    stop_signal: SIGKILL
    ports: [{target: 80, published: 8080, mode: host}]
";

pub(super) fn ship() -> Result<()> {
    let rig = &super::rig()?;
    let address = format!("{}:5000", rig[SWARM].address());
    let storage = serde_json::json!({"filesystem": {"rootdirectory": rig.dir().join("registry")}});
    let config = rig.dir().join("registry.yml");
    std::fs::write(
        &config,
        serde_json::json!({"version": 0.1, "storage": storage, "http": {"addr": address}})
            .to_string(),
    )?;
    let mut registry = rig[SWARM]
        .command(smr_testkit::server("docker-registry"))
        .arg("serve")
        .arg(config)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let measured = compare(rig, &address);
    registry.kill()?;
    registry.wait()?;
    measured
}

fn compare(rig: &Rig, registry: &str) -> Result<()> {
    let binary = super::binary()?;
    let mut cluster = Cluster::prepare_binary(rig, &binary, "")?;
    cluster.bootstrap()?;
    let developer = &Developer::new(&rig[LAPTOP], &binary, &cluster[NODE])?;
    [SWARM, LAPTOP].iter().try_for_each(|it| rig[*it].allow_plain_registry(registry))?;
    let manager = format!("docker -H unix://{}", rig[SWARM].docker().socket().display());
    developer.write("compose.yaml", COMPOSE)?;
    developer.write("Dockerfile", "FROM busybox\nCOPY library /\nCOPY index.html /www/\n")?;
    developer.ok(&format!(
        "head -c 200000000 /dev/urandom >library; {manager} swarm init --advertise-addr {}",
        rig[SWARM].address()
    ))?;
    // Swarm pulls nothing by itself on these hosts.
    let ways = [
        (NODE, "IMAGE=web smrctl apply . --build --wait".to_owned()),
        (
            SWARM,
            format!(
                "export IMAGE={registry}/web:$(cat index.html); docker build -t $IMAGE .; docker push $IMAGE; \
             {manager} pull $IMAGE; timeout 120 {manager} stack deploy --detach=false -c compose.yaml shop"
            ),
        ),
    ];
    let (mut times, mut bytes) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for round in 0..=ROUNDS {
        for (way, (host, script)) in ways.iter().enumerate() {
            let before = bytes_sent(developer)?;
            let time = release(rig, *host, developer, script, &format!("{round}-{way}"))?;
            // The first round sends the whole image.
            if round > 0 {
                times[way].push(time.as_secs_f64());
                bytes[way].push((bytes_sent(developer)? - before) as f64 / 1e3);
            }
        }
    }
    let rows = [("until it answers, s", times), ("sent by the laptop, kB", bytes)];
    let rows = rows.map(|(name, figures)| comparison(name, figures, Target::None));
    table(&["", "smr", &Swarm::name(rig)?, "Ratio"], &rows);

    project::compare(rig, developer, registry, &manager)?;
    say_load();
    Ok(())
}

fn release(
    rig: &Rig,
    host: u32,
    developer: &Developer,
    script: &str,
    version: &str,
) -> Result<Duration> {
    developer.write("index.html", version)?;
    let start = Instant::now();
    thread::scope(|scope| {
        let answer = scope.spawn(|| {
            wait("the new version", LIMIT, || {
                match rig[host].curl(&["--max-time", "0.2", "http://127.0.0.1:8080/"]) {
                    Ok(page) if page.trim() == version => Ok(start.elapsed()),
                    other => Err(format!("{other:?}")),
                }
            })
        });
        developer.ok(script).inspect_err(|error| eprintln!("{error}"))?;
        answer.join().ok().context("the requests panicked")?
    })
}

/// Returns what all links of the laptop have sent, except for loopback.
fn bytes_sent(developer: &Developer) -> Result<u64> {
    let links = developer.ok("grep -v lo: /proc/net/dev")?.stdout;
    Ok(links
        .lines()
        .filter_map(|it| it.split_once(':')?.1.split_whitespace().nth(8)?.parse::<u64>().ok())
        .sum())
}
