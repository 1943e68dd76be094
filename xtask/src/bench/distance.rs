//! Benchmarks commands, transfers and routes over 150 ms, compared with the link itself.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{
    Cluster, Lab, Link, Rig,
    figures::{Summary, Target, comparison, table},
    wait,
};

use super::binary;

const ROUND_TRIP: Duration = Duration::from_millis(150);
const ROUNDS: usize = 3;
const BYTES: u64 = 60_000_000;
/// The host that is far from the others. It is also the user's laptop.
const FAR: u32 = 3;

const PROJECT: &str = "name: shop
services:
  web:
    image: busybox:latest
    command: [sh, -c, 'mkdir -p /w/cgi-bin; hostname | tee /w/index.html; printf ''#!/bin/sh\\nhead -c $$CONTENT_LENGTH >/dev/null; echo; echo ok'' >/w/cgi-bin/up; chmod +x /w/cgi-bin/up; exec httpd -f -h /w']
    stop_signal: SIGKILL
    x-routes: [{host: all.test, port: 80}]
    deploy: {mode: global}
  db:
    image: busybox:latest
    command: [sh, -c, 'echo started; exec sleep 9999']
    stop_signal: SIGKILL
    volumes: ['data:/data']
volumes: {data: {}}
";

fn seconds<T>(action: impl FnOnce() -> Result<T>) -> Result<f64> {
    let start = Instant::now();
    action()?;
    Ok(start.elapsed().as_secs_f64())
}

fn shell(host: &Lab, line: &str) -> Result<String> {
    let mut command = host.command("sh");
    command.env("DOCKER_HOST", format!("unix://{}", host.docker().socket().display()));

    let output = command.args(["-ec", line]).current_dir(host.dir()).output()?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn distance(rig: &Rig) -> Result<()> {
    let cluster = Cluster::form_binary(rig, &binary()?, "")?;
    let project = rig[FAR].dir().join("shop");
    fs::create_dir(&project)?;
    fs::write(project.join("compose.yaml"), PROJECT)?;

    let context = cluster[1].ok(&[
        "user",
        "create",
        "laptop",
        "--role",
        "admin",
        "--api",
        &format!("{}:1443", rig[1].address()),
    ])?;
    cluster[FAR].ok(&["context", "import", "--name", "laptop", context.trim()])?;
    let project = project.display().to_string();
    cluster[FAR].ok(&["--context", "laptop", "apply", &project, "--wait"])?;

    rig.set_link(FAR, Link { round_trip: ROUND_TRIP, megabits: Some(50) })?;
    traffic_at_rest(rig, &cluster)?;
    commands(&cluster, &project)?;
    transfers(rig, &cluster)?;
    near_replica(rig)
}

fn traffic_at_rest(rig: &Rig, cluster: &Cluster<'_>) -> Result<()> {
    const PERIOD: Duration = Duration::from_mins(1);
    let bytes = |host: &Lab| -> Result<f64> {
        Ok(shell(host, "awk '/^ *eth0:/ {print $2 + $10}' /proc/net/dev")?.trim().parse()?)
    };

    let leader = cluster.leader(1)?;
    let hosts = [("the leader", &rig[leader]), ("another manager", &rig[leader % 3 + 1])];
    let before = [bytes(hosts[0].1)?, bytes(hosts[1].1)?];
    smr_integration::pace(PERIOD);

    let mut rows = Vec::new();
    for ((name, host), before) in hosts.into_iter().zip(before) {
        let daily = (bytes(host)? - before) / PERIOD.as_secs_f64() * 86_400e-6;
        rows.push(vec![name.to_owned(), format!("{daily:.0}")]);
    }
    table(&["At rest", "MB a day, sent and received"], &rows);
    Ok(())
}

/// A command's own time on the server's side of the link is not one of its round trips.
fn commands(cluster: &Cluster<'_>, project: &str) -> Result<()> {
    let commands: [(&[&str], f64); 5] = [
        (&["ps"], 3.0),
        (&["status"], 4.0),
        (&["logs", "shop/db"], 6.0),
        (&["exec", "shop/db", "--", "true"], 6.0),
        (&["apply", project, "--wait"], 7.0),
    ];

    let mut rows = Vec::new();
    for (words, target) in commands {
        let round = |_| {
            let near = seconds(|| cluster[1].ok(words))?;
            let far = seconds(|| cluster[FAR].ok(&[&["--context", "laptop"], words].concat()))?;
            Ok(((far - near) / ROUND_TRIP.as_secs_f64()).round())
        };
        let trips = Summary::from_results((0..ROUNDS).map(round).collect::<Result<Vec<_>>>()?);
        let verdict = Target::AtMost(target).verdict(trips.median);
        rows.push(vec![format!("`{}`", words[0]), format!("{trips:.0}{verdict}")]);
    }
    table(&["Command", "Round trips"], &rows);
    Ok(())
}

fn transfers(rig: &Rig, cluster: &Cluster<'_>) -> Result<()> {
    let (near, far) = (&rig[1], &rig[FAR]);
    let file = far.dir().join("big");
    io::copy(&mut File::open("/dev/urandom")?.take(BYTES), &mut File::create(&file)?)?;

    let replica = shell(
        far,
        "docker ps -q -f name=shop-web | xargs docker inspect -f '{{.Name}}' | tr -d '/\\n'",
    )?;
    shell(
        far,
        &format!(
            "docker cp big {replica}:/w/big; docker run -d --name plain --network host -v $PWD/big:/big busybox httpd -f -p 8099"
        ),
    )?;
    let plain = seconds(|| {
        near.curl(&[
            "-m",
            "300",
            "--fail",
            "--retry",
            "3",
            "--retry-connrefused",
            "-o",
            "/dev/null",
            &format!("http://{}:8099/big", far.address()),
        ])
    })?;

    let copy = near.dir().join("copy").display().to_string();
    let cp = seconds(|| cluster[1].ok(&["cp", &format!("shop/{replica}:/w/big"), &copy]))?;

    shell(far, "tar -c big | docker import - big:1")?;
    let host = format!("unix://{}", far.docker().socket().display());
    let push = || {
        let mut command = cluster[FAR].program("smrctl");
        let output = command
            .env("DOCKER_HOST", &host)
            .args(["--context", "laptop", "image", "push", "big:1"])
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    let image = seconds(push)?;

    shell(near, &format!("docker cp {copy} shop-db-1:/data/big"))?;
    let id = cluster[1].ok(&["volume", "move", "shop/db", "n3", "--wait"])?;
    let log = cluster[1].ok(&["operation", "logs", id.lines().next().unwrap_or_default()])?;
    let first_pass = log.split("the pass took ").nth(1).and_then(|it| it.split(' ').next());
    let moved: f64 = first_pass.with_context(|| log.clone())?.parse()?;

    let entry = format!("all.test:443:{}", near.address());
    let body = format!("@{}", file.display());
    let upload = seconds(|| {
        far.curl(&[
            "-m",
            "300",
            "--fail",
            "-k",
            "--resolve",
            &entry,
            "--data-binary",
            &body,
            "https://all.test/cgi-bin/up",
        ])
    })?;

    let rate = |seconds: f64| [BYTES as f64 * 8e-6 / seconds];
    let rows = [
        ("`cp` from a far node", cp),
        ("`image push`", image),
        ("a move", moved),
        ("an upload through a route", upload),
    ]
    .map(|(name, seconds)| comparison(name, [rate(seconds), rate(plain)], Target::AtLeast(0.8)));
    table(&["Mbit/s", "smr", "plain TCP", "Ratio"], &rows);
    Ok(())
}

/// Compares a route with two far replicas and a near one to the same route with those two stopped.
fn near_replica(rig: &Rig) -> Result<()> {
    let request = || {
        let arguments = [
            "--fail",
            "-k",
            "-o",
            "/dev/null",
            "-w",
            "%{time_total}",
            "--resolve",
            "all.test:443:127.0.0.1",
            "https://all.test/",
        ];
        Ok(rig[FAR].curl(&arguments)?.parse::<f64>()? * 1000.0)
    };
    let median = || {
        Ok::<_, anyhow::Error>(
            Summary::from_results((0..100).map(|_| request()).collect::<Result<Vec<_>>>()?).median,
        )
    };
    let with_far = median()?;

    for host in [1, 2] {
        shell(&rig[host], "docker ps -q -f name=shop-web | xargs docker pause")?;
    }
    wait("the near replica", Duration::from_mins(1), || {
        request().map_err(|error| error.to_string())
    })?;

    let row = comparison("median request", [[with_far], [median()?]], Target::AtMost(1.2));
    table(&["Milliseconds", "two far replicas", "the near one alone", "Ratio"], &[row]);
    Ok(())
}
