//! The release of three replicas and a worker, whose health check has the default settings.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{
    Cluster, Developer, Rig,
    figures::{Target, comparison, table},
};

use super::{ROUNDS, Registry, docker};
use crate::bench::{binary, swarm::Swarm};

/// The hosts: a node, a Swarm manager with the registry, and the developer's machine.
const NODE: u32 = 1;
const SWARM: u32 = 2;
const LAPTOP: u32 = 3;

const OTHER_IMAGES: u32 = 200;
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

const COMPOSE: &str = "name: site
x-app: &app
  build: .
  image: $IMAGE
  stop_signal: SIGKILL
services:
  web:
    <<: *app
    command: httpd -f -h /www
    healthcheck: {test: 'wget -qO- http://127.0.0.1/'}
    x-routes: [{host: site.test, tls: 'off', port: 80}]
    ports: [{target: 80, published: 8081}]
    deploy: {replicas: 3, update_config: {order: start-first}}
  worker:
    <<: *app
    command: sleep 3600
";

pub(super) fn compare() -> Result<()> {
    let (rig, binary) = (&Rig::start(LAPTOP)?, binary()?);
    let registry = Registry::start(rig, SWARM)?;
    let mut cluster = Cluster::prepare_binary(rig, &binary, "")?;
    cluster.bootstrap()?;

    let developer = &Developer::new(&rig[LAPTOP], &binary, &cluster[NODE])?;
    let manager = docker(rig, SWARM);
    developer.ok(&format!("{manager} swarm init --advertise-addr {}", rig[SWARM].address()))?;
    measure(rig, developer, &registry.address, &manager)
}

fn measure(rig: &Rig, developer: &Developer, registry: &str, manager: &str) -> Result<()> {
    developer.write("compose.yaml", COMPOSE)?;
    developer.write("Dockerfile", "FROM busybox\nCOPY index.html /www/\n")?;
    let ours = |version: &str| {
        release(rig, NODE, developer, "IMAGE=site smrctl apply . --build --wait", version)
    };
    // Swarm refuses the name of a project.
    let deploy = format!(
        "export IMAGE={registry}/site:$(cat index.html); docker build -t $IMAGE .; docker push $IMAGE; \
         {manager} pull $IMAGE; sed 1d compose.yaml | timeout 300 {manager} stack deploy --detach=false -c - site"
    );
    let theirs = |version: &str| release(rig, SWARM, developer, &deploy, version);

    ours("first")?;
    theirs("first")?;
    let (mut few, mut swarm, mut many, mut lost) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for round in 0..ROUNDS {
        let (seconds, failed) = ours(&format!("few-{round}"))?;
        few.push(seconds);
        lost += failed;
        swarm.push(theirs(&format!("swarm-{round}"))?.0);
    }

    let node = docker(rig, NODE);
    developer.ok(&format!(
        "for n in $(seq {OTHER_IMAGES}); do echo $n >n; tar c n | {node} import - other:$n; done"
    ))?;
    for round in 0..ROUNDS {
        let (seconds, failed) = ours(&format!("many-{round}"))?;
        many.push(seconds);
        lost += failed;
    }

    let row = comparison("until all replicas answer, s", [few.clone(), swarm], Target::AtMost(0.2));
    table(&["", "smr", &Swarm::name(rig)?, "Ratio"], &[row]);
    let row = comparison("until all replicas answer, s", [many, few], Target::AtMost(1.2));
    table(&["", &format!("{OTHER_IMAGES} more images"), "without them", "Ratio"], &[row]);
    ensure!(lost == 0, "{lost} requests failed during the releases of smr");
    Ok(())
}

/// Returns the seconds until the old version's last answer, and the number of failed requests.
fn release(
    rig: &Rig,
    host: u32,
    developer: &Developer,
    script: &str,
    version: &str,
) -> Result<(f64, u32)> {
    developer.write("index.html", version)?;
    let url = if host == NODE { "http://127.0.0.1/" } else { "http://127.0.0.1:8081/" };
    let (start, is_done) = (Instant::now(), AtomicBool::new(false));

    thread::scope(|scope| {
        let visitor = scope.spawn(|| {
            // A short run of new answers may have missed an old replica.
            const ENOUGH_NEW_ANSWERS: u32 = 20;
            let (mut last_other, mut new_answers, mut failed) = (Duration::ZERO, 0, 0);

            while !is_done.load(Relaxed) || (new_answers < ENOUGH_NEW_ANSWERS && failed < 100) {
                match rig[host].curl(&["--fail", "--max-time", "5", "-H", "Host: site.test", url]) {
                    Ok(page) if page.trim() == version => new_answers += 1,
                    answer => {
                        (last_other, new_answers) = (start.elapsed(), 0);
                        failed += u32::from(answer.is_err() || is_done.load(Relaxed));
                    }
                }
                thread::sleep(REQUEST_INTERVAL);
            }
            (last_other.as_secs_f64(), failed)
        });

        let deployed = developer.ok(script);
        is_done.store(true, Relaxed);
        deployed?;
        visitor.join().ok().context("the requests panicked")
    })
}
