//! The `docker` command against the cluster, compared with the same command against one engine.

use std::{
    io,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use smr_integration::{Cluster, Docker, Rig, cpu, docker};

use super::{
    hosts::{form_cluster, say_load},
    plain::in_parallel,
    stats::{median, ms, ratio, s, table, verdict},
};
use crate::{options, run::output};

/// Places a container on the node whose engine is the baseline.
const ON_FIRST: &str = "constraint:node==n1";
/// The maximum ratio of `ps` and of `logs` to the engine's own time.
const RATIO_LIMIT: f64 = 1.1;
/// The maximum time that the cluster adds to `run -d`.
const ADDED_LIMIT_MS: f64 = 30.0;
/// How often memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// `--containers` is the length of the list. `--megabytes` is the size of the timed log; the
/// transfers whose memory is measured are 10/3 of that.
pub(super) fn docker(words: &[&str]) -> Result<()> {
    let [count, megabytes] = options::parse(words, ["--containers", "--megabytes"])?;
    let count = count.map_or(Ok(1000), |it| it.parse()).context("`--containers` needs a number")?;
    let megabytes = megabytes.map_or(Ok(60), |it| it.parse::<u64>());
    let bytes = megabytes.context("`--megabytes` needs a number")? * 1_000_000;
    super::prepare()?;
    let rig = Rig::start(3).context("cannot start a rig")?;
    let cluster = form_cluster(&rig, "")?;
    say_load();
    run_detached(&rig, &cluster)?;
    logs(&rig, &cluster, bytes)?;
    memory(&cluster, bytes / 3 * 10)?;
    list(&rig, &cluster, count)
}

/// Runs the commands in turn, `rounds` times, and returns the median time of each.
fn compare<const N: usize>(
    rounds: usize,
    mut commands: [Command; N],
    after_round: impl Fn() -> Result<()>,
) -> Result<[Duration; N]> {
    let mut times = [const { Vec::new() }; N];
    for _ in 0..rounds {
        for (command, times) in commands.iter_mut().zip(&mut times) {
            let start = Instant::now();
            let status = command.stdout(Stdio::null()).status()?;
            ensure!(status.success(), "{command:?} failed");
            times.push(start.elapsed());
        }
        after_round()?;
    }
    Ok(times.map(|times| median(&times)))
}

fn with(mut command: Command, arguments: &[&str]) -> Command {
    command.args(arguments);
    command
}

fn run_detached(rig: &Rig, cluster: &Cluster<'_>) -> Result<()> {
    let run = |command, name, network| {
        with(
            command,
            &[
                "run",
                "-d",
                "--name",
                name,
                "--network",
                network,
                "-e",
                ON_FIRST,
                "--stop-signal",
                "KILL",
                "busybox",
                "sleep",
                "600",
            ],
        )
    };
    // A container that finds others by name is on a user-defined network, as the cluster's are.
    output(&mut with(rig[1].docker_cli(), &["network", "create", "named"]))?;
    let commands = [
        run(rig[1].docker_cli(), "bridged", "bridge"),
        run(rig[1].docker_cli(), "plain", "named"),
        run(cluster[1].docker_command(), "local", "bridge"),
        run(cluster[2].docker_command(), "remote", "bridge"),
    ];
    let [bridged, engine, local, remote] = compare(21, commands, || {
        rig[1].docker().remove("bridged")?;
        rig[1].docker().remove("plain")?;
        cluster[1].docker_ok(&["rm", "-f", "local", "remote"]).map(drop)
    })?;
    let row = |name: &str, time: Duration| {
        let added = |base: Duration| (time.as_secs_f64() - base.as_secs_f64()) * 1e3;
        vec![
            name.to_owned(),
            ms(time),
            format!("{:.2}", added(bridged)),
            verdict(added(engine), ADDED_LIMIT_MS),
        ]
    };
    let baseline =
        |name: &str, time| vec![name.to_owned(), ms(time), "-".to_owned(), "-".to_owned()];
    let rows = [
        baseline("the engine, default bridge", bridged),
        baseline("the engine, user-defined network", engine),
        row("cluster, same node", local),
        row("cluster, another node", remote),
    ];
    table(&["`run -d`", "Median", "Added ms, to the bridge", "To the user-defined network"], &rows);
    Ok(())
}

/// Runs a container on the first node that logs `bytes` in lines of `width`, and then runs `more`.
fn write_log(
    cluster: &Cluster<'_>,
    name: &str,
    bytes: u64,
    width: usize,
    more: &str,
) -> Result<()> {
    let script = format!("yes {} | head -c {bytes}; {more}", "x".repeat(width - 1));
    // Without the option, the node would rotate the log.
    let log = ["--log-driver", "json-file", "--log-opt", "max-size=100g"];
    let run = [
        &["run", "-d", "--name", name, "-e", ON_FIRST][..],
        &log,
        &["busybox", "sh", "-c", &script],
    ];
    cluster[1].docker_ok(&run.concat())?;
    ensure!(cluster[1].docker_ok(&["wait", name])? == "0", "`{name}` failed");
    Ok(())
}

fn logs(rig: &Rig, cluster: &Cluster<'_>, bytes: u64) -> Result<()> {
    write_log(cluster, "talker", bytes, 100, "true")?;
    let clients = [rig[1].docker_cli(), cluster[1].docker_command(), cluster[2].docker_command()];
    let [engine, local, remote] =
        compare(3, clients.map(|it| with(it, &["logs", "talker"])), || Ok(()))?;
    let row = |name: &str, time| {
        vec![name.to_owned(), s(time), verdict(ratio(time, engine), RATIO_LIMIT)]
    };
    let rows = [
        vec!["the engine".to_owned(), s(engine), "-".to_owned()],
        row("cluster, same node", local),
        row("cluster, another node", remote),
    ];
    println!();
    table(&[&format!("`logs` of {} MB", bytes / 1_000_000), "Median", "Ratio"], &rows);
    cluster[1].docker_ok(&["rm", "talker"]).map(drop)
}

/// Transfers `bytes` through two nodes and reports how much their resident memory grows.
fn memory(cluster: &Cluster<'_>, bytes: u64) -> Result<()> {
    write_log(cluster, "large", bytes, 1000, &format!("head -c {bytes} /dev/zero >/file"))?;
    let pids = [cluster[2].pid(), cluster[1].pid()];
    let resident = move || pids.map(|pid| cpu::resident_bytes(pid).unwrap_or(0));
    let mut rows = Vec::new();
    for arguments in [&["logs", "large"][..], &["cp", "large:/file", "-"]] {
        let before = resident();
        let (done, is_done) = mpsc::channel::<()>();
        let sampler = thread::spawn(move || {
            let mut most = before;
            while is_done.recv_timeout(SAMPLE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                most.iter_mut().zip(resident()).for_each(|(most, now)| *most = now.max(*most));
            }
            most
        });
        let mut child =
            with(cluster[2].docker_command(), arguments).stdout(Stdio::piped()).spawn()?;
        let received = io::copy(&mut child.stdout.take().context("no output")?, &mut io::sink())?;
        drop(done);
        ensure!(
            child.wait()?.success() && received >= bytes,
            "received {received} of {bytes} bytes"
        );
        let most = sampler.join().ok().context("the sampler panicked")?;
        let growth = |node: usize| format!("{:.1} MB", (most[node] - before[node]) as f64 / 1e6);
        rows.push(vec![format!("`{}`", arguments[0]), growth(0), growth(1)]);
    }
    println!();
    table(
        &[&format!("Memory growth for {} MB", bytes / 1_000_000), "Asked node", "Container's node"],
        &rows,
    );
    cluster[1].docker_ok(&["rm", "large"]).map(drop)
}

fn list(rig: &Rig, cluster: &Cluster<'_>, count: usize) -> Result<()> {
    in_parallel(&Docker::new(&cluster[1].docker_socket()), count, |connection, index| {
        let labels = json!({"com.example.index": index.to_string()});
        let body = json!({"Image": "busybox", "Cmd": ["sleep", "600"], "Env": [ON_FIRST], "Labels": labels});
        docker::call(connection, "POST", "/containers/create", Some(&body)).map(drop)
    })?;
    for client in [rig[1].docker_cli(), cluster[1].docker_command()] {
        let listed = output(&mut with(client, &["ps", "-aq"]))?.lines().count();
        ensure!(listed == count, "{listed} of {count} containers are listed");
    }
    let clients = [rig[1].docker_cli(), cluster[1].docker_command()];
    let [engine, ours] = compare(21, clients.map(|it| with(it, &["ps", "-a"])), || Ok(()))?;
    let rows = [
        vec!["the engine".to_owned(), ms(engine), "-".to_owned()],
        vec!["cluster".to_owned(), ms(ours), verdict(ratio(ours, engine), RATIO_LIMIT)],
    ];
    println!();
    table(&[&format!("`ps -a` of {count} containers"), "Median", "Ratio"], &rows);
    Ok(())
}
