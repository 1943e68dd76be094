//! Scheduled jobs on real hosts.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{Client, Cluster, Lab, Node, Rig, pace, wait};

const LIMIT: Duration = Duration::from_secs(90);

/// Returns a job that is due once a year, and runs a shell command.
fn yearly(name: &str, options: &str, command: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: ops, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  \
         args: [sh, -c, '{command}']\n  stopTimeout: 1s\n  schedule: {{cron: '@yearly', {options}}}\n"
    )
}

fn runs(client: &Client, job: &str) -> Result<Vec<Value>> {
    let history: Value = serde_json::from_str(&client.ok(&["job", "history", job, "-o", "json"])?)?;
    Ok(history["runs"].as_array().cloned().unwrap_or_default())
}

/// Waits until the runs of a job have these states, and returns them.
fn wait_states(client: &Client, job: &str, expected: &[&str]) -> Result<Vec<Value>> {
    wait(&format!("{expected:?} of {job}"), LIMIT, || {
        let runs = runs(client, job).map_err(|it| it.to_string())?;
        let is_there =
            runs.iter().map(|it| it["state"].as_str().unwrap()).eq(expected.iter().copied());
        if is_there { Ok(runs) } else { Err(format!("{runs:?}")) }
    })
    .with_context(|| client.log())
}

fn wait_alert(client: &Client, job: &str, is_active: bool) -> Result<()> {
    wait("the alert", LIMIT, || {
        let alerts = client.ok(&["alerts"]).map_err(|it| it.to_string())?;
        if alerts.contains(&format!("job/{job}")) == is_active { Ok(()) } else { Err(alerts) }
    })
}

mod main_flow {
    use super::*;

    #[test]
    fn a_job_runs_on_request_with_its_exit_code_log_timeout_and_alert() -> Result<()> {
        let Some(lab) = Lab::require() else { return Ok(()) };
        let node = Node::start(&lab, "[alerts]\nafter = \"1s\"\n")?;
        for (wrong, expected) in [
            ("0 25 * * *", "spec.schedule.cron"),
            ("@daily', timeZone: 'Mars", "unknown time zone"),
        ] {
            let refused =
                node.apply(&yearly("report", "", "true").replace("@yearly", wrong)).unwrap_err();
            assert!(refused.to_string().contains(expected), "{refused}");
        }
        node.apply(&yearly("report", "history: 2", "echo out; echo err >&2; exit 3"))?;
        assert!(node.ok(&["ps"])?.contains("scheduled") && node.containers("ops-")?.is_empty());
        assert_eq!(node.smrctl(&["job", "run", "ops/report", "--wait"])?.code, 3);
        let log = node.smrctl(&["job", "logs", "ops/report"])?;
        assert_eq!((log.stdout.as_str(), log.stderr.as_str()), ("out\n", "err\n"));
        wait_alert(&node, "ops/report", true)?;

        node.apply(&yearly("report", "history: 2, timeout: 1s", "sleep 600"))?;
        let slow = node.smrctl(&["job", "run", "ops/report", "--wait"])?;
        assert!(slow.code != 0 && slow.stdout.contains("longer than 1s"), "{slow:?}");
        node.apply(&yearly("report", "history: 2", "true"))?;
        node.ok(&["job", "pause", "ops/report"])?;
        node.ok(&["job", "run", "ops/report", "--wait"])?;
        assert!(node.ok(&["job", "ls"])?.contains("paused"));
        wait_states(&node, "ops/report", &["failed", "completed"])?;
        wait_alert(&node, "ops/report", false)?;
        assert!(
            node.smrctl(&["job", "logs", "ops/report", "--run", "1"])?
                .stderr
                .contains("no kept run 1")
        );
        assert!(node.smrctl(&["job", "run", "ops/other"])?.stderr.contains("does not exist"));
        Ok(())
    }
}

#[test]
fn a_run_outlives_an_apply_and_a_restart_of_smr_but_not_its_object() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    let command = "echo begun; until test -e /end; do sleep 0.1; done";
    let start = |node: &Node, name: &str| {
        node.ok(&["job", "run", "ops/slow"])?;
        wait(name, LIMIT, || lab.container_pid(name).map_err(|it| it.to_string()))
    };
    node.apply(&yearly("slow", "", command))?;
    let pid = start(&node, "ops-slow-1.job-1")?;
    assert_eq!(node.smrctl(&["job", "run", "ops/slow", "--wait"])?.code, 1);
    node.apply(&yearly("slow", "", &format!("{command}; true")))?;
    node.kill()?;
    node.restart()?;
    assert_eq!(node.ok(&["job", "logs", "ops/slow"])?, "begun\n");
    assert_eq!(lab.container_pid("ops-slow-1.job-1")?, pid);
    fs::write(format!("/proc/{pid}/root/end"), "")?;
    wait_states(&node, "ops/slow", &["completed", "skipped"])?;

    start(&node, "ops-slow-1.job-3")?;
    node.ok(&["job", "cancel", "ops/slow"])?;
    assert_eq!(
        wait_states(&node, "ops/slow", &["completed", "skipped", "failed"])?[2]["cancelled"],
        true
    );
    start(&node, "ops-slow-1.job-4")?;
    node.ok(&["remove", "containers/ops/slow", "--wait"])?;
    wait("the run and its logs to go", LIMIT, || {
        let logs = fs::read_dir(node.data_dir())
            .unwrap()
            .flatten()
            .filter(|it| it.path().extension().is_some_and(|it| it == "runs"));
        let left = (
            node.containers("ops-").unwrap().len(),
            logs.flat_map(|it| fs::read_dir(it.path()).unwrap()).count(),
        );
        if left == (0, 0) { Ok(()) } else { Err(format!("{left:?}")) }
    })?;
    assert_eq!(node.ok(&["job", "ls", "-o", "name"])?, "");
    Ok(())
}

#[test]
fn a_command_in_the_replica_outlives_a_restart_of_smr_and_has_its_exit_code() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    node.apply(
        "kind: containers\nmeta: {group: ops, name: db}\nspec: {image: busybox, tag: latest, args: [sleep, '600'], jobs: \
         [{name: a, cron: '@yearly', in: replica, command: 'touch /begun; until test -e /end; do sleep 0.1; done; exit 3'}]}",
    )?;
    let root = format!("/proc/{}/root", lab.container_pid("ops-db-1")?);
    node.ok(&["job", "run", "ops/db/a"])?;
    wait("its start", LIMIT, || {
        fs::metadata(format!("{root}/begun")).map_err(|error| error.to_string())
    })?;
    node.kill()?;
    node.restart()?;
    node.ok(&["run", "containers/ops/db", "--", "sleep", "1"])?;
    node.ok(&["job", "run", "ops/db/a"])?;
    wait_states(&node, "ops/db/a", &["running", "skipped"])?;
    fs::write(format!("{root}/end"), "")?;
    assert_eq!(wait_states(&node, "ops/db/a", &["failed", "skipped"])?[0]["exitCode"], 3);
    Ok(())
}

#[test]
fn compose_files_stacks_and_docker_run_have_jobs_also_on_a_restricted_worker() -> Result<()> {
    const PROJECT: &str = r#"
name: shop
x-common: &common
  image: busybox:latest
  stop_signal: SIGKILL
  deploy: {placement: {constraints: [node.role == worker]}}
services:
  web:
    <<: *common
    command: [sh, -c, "echo kept > /data/file; echo own > /file; sleep 3600"]
    volumes: ["data:/data"]
    environment: {KEY: value}
    x-jobs: [{name: beside, cron: "@daily", command: "cat /data/file; echo $$KEY"}]
    labels: {io.smr.jobs.ignored.cron: "@daily", io.smr.jobs.ignored.command: "true"}
  report:
    <<: *common
    command: [echo, report]
    x-schedule: "@yearly"
volumes: {data: {}}
"#;
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let manager = &cluster[1];
    manager
        .ok(&["apply", &manager.file("compose.yaml", PROJECT)?, "--wait"])
        .with_context(|| cluster[2].log())?;
    let inside = [
        "-l",
        "io.smr.jobs.inside.cron=@daily",
        "-l",
        "io.smr.jobs.inside.in=replica",
        "-l",
        "io.smr.jobs.inside.command=cat /file",
    ];
    let container =
        ["-e", "constraint:node==n2", "busybox", "sh", "-c", "echo own > /file; sleep 3600"];
    manager.docker_ok(&[&["run", "-d", "--name", "tool"], &inside[..], &container].concat())?;
    let service = [
        "--name",
        "tick",
        "--update-monitor",
        "1ms",
        "-l",
        "io.smr.schedule=@yearly",
        "busybox",
        "echo",
        "tick",
    ];
    manager.docker_ok(&[&["service", "create", "-q"], &service[..]].concat())?;

    let mut logs = Vec::new();
    for job in manager.ok(&["job", "ls", "-o", "name"])?.lines() {
        manager.ok(&["job", "run", job, "--wait"]).with_context(|| cluster[2].log())?;
        logs.push(manager.ok(&["job", "logs", job])?);
    }
    logs.sort();
    assert_eq!(logs, ["kept\nvalue\n", "own\n", "report\n", "tick\n"]);
    assert_eq!(runs(manager, "shop/report")?[0]["node"], "n2");
    assert!(
        manager
            .docker(&["run", "-l", "io.smr.schedule=@daily", "busybox"])?
            .stderr
            .contains("needs a service")
    );

    for (command, scheduled) in [(&["stop", "-t", "0", "tool"][..], 3), (&["start", "tool"], 4)] {
        manager.docker_ok(command)?;
        smr_integration::wait("the next runs", std::time::Duration::from_secs(60), || {
            let jobs = manager.ok(&["job", "ls", "-o", "json"]).map_err(|it| it.to_string())?;
            if jobs.matches(r#""next": ""#).count() == scheduled { Ok(()) } else { Err(jobs) }
        })?;
    }
    Ok(())
}

#[test]
fn a_job_runs_once_a_minute_while_the_leader_loses_power_around_due_times() -> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    // Each run sends its minute to a machine that stays up.
    let witness = rig.add_bare_machine(9)?;
    let listener =
        smr_integration::in_network(witness, || std::net::TcpListener::bind("0.0.0.0:9000"))?;
    let file = rig.dir().join("minutes");
    let mut minutes = fs::File::create(&file)?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut line = String::new();
            let _ =
                std::io::BufRead::read_line(&mut std::io::BufReader::new(&mut stream), &mut line);
            std::io::Write::write_all(&mut minutes, line.as_bytes()).unwrap();
        }
    });
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let command = format!("expr $(date +%s) / 60 | nc {} 9000", rig.address_of(9));
    let job = yearly("tick", "", &command).replace("@yearly", "* * * * *");
    cluster[1].apply(&(job + "  spread: {spread: uniform}\n"))?;
    let now = || jiff::Timestamp::now().as_millisecond();
    let first = (now() + 5000) / 60_000 + 1;
    // Before the due time with the job's own node, and just as the leader stores the run.
    for (minute, offset, hosts_job) in [(first, -1000, true), (first + 1, 2, false)] {
        let replicas: Value = serde_json::from_str(&cluster[1].ok(&["ps", "-o", "json"])?)?;
        let host = replicas[0]["nodeId"].as_u64().context("a replica")? as u32;
        let leader = if hosts_job { host } else { host % 3 + 1 };
        if cluster.leader(1)? != leader {
            cluster[1].ok(&["cluster", "transfer", &format!("n{leader}")])?;
        }
        pace(Duration::from_millis((minute * 60_000 + offset - now()).max(0) as u64));
        rig.cut(leader)?;
        cluster.node(leader).kill()?;
        rig[leader].power_off()?;
        wait("the minute's run", LIMIT, || {
            let text = fs::read_to_string(&file).unwrap();
            if text.contains(&minute.to_string()) { Ok(()) } else { Err(text) }
        })
        .with_context(|| format!("{:?}", runs(&cluster[leader % 3 + 1], "ops/tick")))?;
        rig.join(leader)?;
        rig[leader].start_dockerd()?;
        cluster.node(leader).restart()?;
        cluster.wait_ready()?;
    }
    let mut counts = BTreeMap::new();
    fs::read_to_string(&file)?
        .lines()
        .for_each(|it| *counts.entry(it.to_owned()).or_insert(0) += 1);
    assert!(counts.values().all(|count| *count == 1), "{counts:?}");
    wait_states(&cluster[1], "ops/tick", &vec!["completed"; counts.len()]).map(drop)
}

#[test]
fn a_job_on_a_shared_host_path_runs_on_another_node_once_its_own_is_lost() -> Result<()> {
    let Some(rig) = Rig::require_on(&[smr_integration::DockerVersion::V26; 3]) else {
        return Ok(());
    };
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    // Each host has built its own, and a replica that writes data takes no other image than its release's.
    let image = rig.dir().join("image.tar");
    rig[1].docker_cli().args(["save", "busybox:latest", "-o"]).arg(&image).output()?;
    for host in rig.hosts() {
        host.docker_cli().args(["load", "-i"]).arg(&image).output()?;
    }
    let share = rig.dir().join("share");
    fs::create_dir(&share)?;
    let volume = format!(
        "  volumes: [{{type: bind, hostPath: {}, mountPoint: /share, movable: true}}]\n",
        share.display()
    );
    cluster[1].apply(
        &(yearly("tick", "", "echo run >> /share/runs")
            + &volume
            + "  spread: {spread: uniform}\n"),
    )?;
    cluster[1].ok(&["job", "run", "ops/tick", "--wait"])?;
    let lost = runs(&cluster[1], "ops/tick")?[0]["nodeId"].as_u64().context("its node")? as u32;
    cluster.node(lost).kill()?;
    rig[lost].power_off()?;
    let other = &cluster[lost % 3 + 1];
    wait("a leader", LIMIT, || other.ok(&["job", "ls"]).map_err(|it| it.to_string()))?;
    other
        .ok(&["job", "run", "ops/tick", "--wait"])
        .with_context(|| format!("{:?}", other.ok(&["ps", "-o", "json"])))?;
    assert_eq!(fs::read_to_string(share.join("runs"))?, "run\nrun\n");
    Ok(())
}

#[test]
fn a_job_with_its_own_entrypoint_starts_no_second_server() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    node.apply(
        "kind: containers\nmeta: {group: ops, name: db}\nspec:\n  image: busybox\n  tag: latest\n  stopSignal: SIGKILL\n  \
         entrypoint: [sh, -c, 'exec sleep 3600']\n  \
         jobs: [{name: clean, cron: '@yearly', timeout: 30s, entrypoint: [], command: 'exit 7'}]\n",
    )?;
    assert_eq!(node.smrctl(&["job", "run", "ops/db/clean", "--wait"])?.code, 7);
    Ok(())
}
