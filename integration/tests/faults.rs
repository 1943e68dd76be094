//! Faults of a single machine: clock jumps, a copied data directory, repeated crashes. The other
//! nodes continue, and the affected one reports the problem.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

const SIX: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: six, name: sleepers}
spec:
  image: busybox
  tag: latest
  replicas: 6
  spread: {spread: uniform}
  args: [sleep, '3600']
  stopSignal: SIGKILL
";

/// Returns an object of about `bytes` bytes.
fn large(name: &str, bytes: usize) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: configuration\nmeta: {{group: large, name: {name}}}\n\
         spec: {{data: {{text: '{}'}}}}\n",
        "x".repeat(bytes)
    )
}

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
}

fn copy(from: &Path, to: &Path) {
    run("cp", &["-a", "--", from.to_str().unwrap(), to.to_str().unwrap()]);
}

fn others(host: u32) -> [u32; 2] {
    match host {
        1 => [2, 3],
        2 => [1, 3],
        _ => [1, 2],
    }
}

/// Returns a node's view of the time, from its latest log line.
fn time_of(cluster: &Cluster<'_>, number: u32) -> Timestamp {
    let log = cluster[number].log();
    let stamps = log.lines().rev().filter_map(|line| line.split_whitespace().next()?.parse().ok());
    stamps.take(1).next().unwrap()
}

#[test]
fn an_older_copy_of_a_data_directory_is_refused() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let own = cluster[3].data_dir();
    cluster.node(3).stop().unwrap();
    copy(&own, &own.with_extension("old"));
    cluster.node(3).restart().unwrap();
    cluster[3].apply(SIX).unwrap();
    cluster.node(3).stop().unwrap();
    fs::rename(&own, own.with_extension("new")).unwrap();
    fs::rename(own.with_extension("old"), &own).unwrap();
    let printed = refused(&mut cluster, 3);
    assert!(printed.contains("the data directory of node `3` is a copy"), "{printed}");
    cluster[1].ok(&["ps"]).unwrap();

    // The correct data directory still works.
    fs::remove_dir_all(&own).unwrap();
    fs::rename(own.with_extension("new"), &own).unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
}

/// Starts a node that must refuse to run, and returns its log output.
fn refused(cluster: &mut Cluster<'_>, number: u32) -> String {
    let before = cluster[number].log().len();
    cluster.node(number).spawn().unwrap();
    wait_ended(cluster, number);
    cluster[number].log().split_off(before)
}

/// Waits until a node has exited on its own.
fn wait_ended(cluster: &mut Cluster<'_>, number: u32) {
    wait("the node to end", LIMIT, || {
        if cluster.node(number).is_running() { Err("it runs".to_owned()) } else { Ok(()) }
    })
    .unwrap();
    cluster.node(number).kill().unwrap();
}

#[test]
fn a_name_that_is_taken_is_refused_at_join() {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let mut cluster = Cluster::prepare(&rig, "").unwrap();
    cluster.bootstrap().unwrap();
    let config = cluster[2].dir().join("smr.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("name = \"n2\"", "name = \"n1\"")).unwrap();
    let printed = refused(&mut cluster, 2);
    assert!(printed.contains("the name `n1` is already in use by node `1`"), "{printed}");
    // The failed attempt did not consume the token.
    fs::write(&config, text).unwrap();
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
}

/// A small file system mounted at the data directory of a node that has not started yet.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn of(rig: &Rig, number: u32) -> Self {
        let path = rig[number].dir().join("node/data");
        fs::create_dir_all(&path).unwrap();
        let at = path.to_str().unwrap();
        run("mount", &["-t", "tmpfs", "-o", "size=192m,mode=0700", "small-disk", at]);
        Self(path)
    }

    /// Fills the file system completely.
    fn fill(&self) {
        let free =
            Command::new("df").args(["--output=avail", "-B1"]).arg(&self.0).output().unwrap();
        let free = String::from_utf8(free.stdout).unwrap();
        let bytes = free.lines().last().unwrap().trim();
        run("fallocate", &["-l", bytes, self.0.join("filler").to_str().unwrap()]);
    }

    fn free(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run("umount", &["--lazy", self.0.to_str().unwrap()]);
    }
}

/// Writes enough data to require a new log file.
fn write_much(cluster: &Cluster<'_>, through: u32, name: &str) {
    for number in 0..100 {
        cluster[through].apply(&large(&format!("{name}{number}"), 200_000)).unwrap();
    }
}

/// Waits until a write succeeds, which needs a leader other than the third node. Returns the
/// applied file.
fn write_without_third(cluster: &Cluster<'_>) -> String {
    let path = cluster[1].file("one.yaml", &large("one", 10)).unwrap();
    wait("a write", LIMIT, || {
        let applied = cluster[1].smrctl(&["apply", &path]).unwrap();
        if applied.code == 0 { Ok(()) } else { Err(applied.stderr) }
    })
    .unwrap();
    assert_ne!(cluster.leader(1).unwrap(), 3);
    path
}

/// A freezable file system mounted at the data directory of a node that has not started yet.
struct OwnDisk(PathBuf);

impl OwnDisk {
    fn of(rig: &Rig, number: u32) -> Self {
        let path = rig[number].dir().join("node/data");
        let image = rig[number].dir().join("disk");
        fs::create_dir_all(&path).unwrap();
        fs::File::create(&image).unwrap().set_len(512 << 20).unwrap();
        run("mkfs.ext4", &["-q", image.to_str().unwrap()]);
        run("mount", &["-o", "loop", image.to_str().unwrap(), path.to_str().unwrap()]);
        let disk = Self(path);
        run("chmod", &["0700", disk.0.to_str().unwrap()]);
        fs::remove_dir(disk.0.join("lost+found")).unwrap();
        disk
    }

    /// Freezes the file system, so that all writes block.
    fn freeze(&self) -> Frozen {
        // A separate process thaws it even if this one is killed: processes blocked on the disk
        // could not exit otherwise.
        let script = "trap '' TERM INT; fsfreeze -f \"$0\" && echo; cat; fsfreeze -u \"$0\"";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(&self.0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut frozen = Frozen(command.spawn().unwrap());
        let printed = BufReader::new(frozen.0.stdout.as_mut().unwrap()).lines().next();
        assert!(printed.is_some(), "`{}` cannot be frozen", self.0.display());
        frozen
    }
}

impl Drop for OwnDisk {
    fn drop(&mut self) {
        run("umount", &["--lazy", self.0.to_str().unwrap()]);
    }
}

/// A guard that keeps a disk frozen. Create it after the cluster, so that it is dropped first.
struct Frozen(Child);

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

#[test]
fn a_node_removed_before_its_first_start_is_notified() {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let mut cluster = Cluster::prepare(&rig, "").unwrap();
    cluster.bootstrap().unwrap();
    // The advertised address is unreachable, so the leader cannot send the state.
    let config = cluster[2].dir().join("smr.toml");
    let text = fs::read_to_string(&config).unwrap();
    let wrong = "listen = [\"0.0.0.0:9212\"]\naddress = \"10.77.0.99:9212\"";
    fs::write(&config, text.replace("listen = [\"0.0.0.0:9212\"]", wrong)).unwrap();
    cluster.node(2).spawn().unwrap();
    wait("the node to wait", LIMIT, || {
        let log = cluster[2].log();
        if log.contains("waiting for the leader") { Ok(()) } else { Err(log) }
    })
    .unwrap();
    cluster[1].ok(&["node", "rm", "n2", "--force"]).unwrap();
    wait_ended(&mut cluster, 2);
    let printed = cluster[2].log();
    assert!(printed.contains("was removed from the cluster by"), "{printed}");
}

#[test]
fn a_node_that_dies_again_and_again_disturbs_no_leader() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let leader = cluster.leader(1).unwrap();
    let victim = others(leader)[1];
    let term = cluster.status(leader).unwrap()["term"].clone();
    for number in 0..5 {
        cluster.node(victim).kill().unwrap();
        cluster[leader].apply(&large(&format!("dead{number}"), 10)).unwrap();
        cluster.node(victim).spawn().unwrap();
        cluster[leader].apply(&large(&format!("back{number}"), 10)).unwrap();
        if number % 2 == 0 {
            cluster.node(victim).wait_ready().unwrap();
        }
    }
    cluster.node(victim).restart().unwrap();
    cluster.wait_ready().unwrap();
    assert_eq!(cluster.status(leader).unwrap()["term"], term);
    let stored = cluster[victim].ok(&["list", "configuration", "--output", "name"]).unwrap();
    assert_eq!(stored.lines().count(), 10, "{stored}");
}

#[test]
fn a_leader_with_a_stalled_disk_is_replaced_and_its_replicas_run_elsewhere() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let disk = OwnDisk::of(&rig, 3);
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(SIX).unwrap();
    cluster.wait_running("six replicas", "six-", LIMIT, |found| found.len() == 6).unwrap();
    cluster[1].ok(&["cluster", "transfer", "n3"]).unwrap();
    assert_eq!(cluster.leader(3).unwrap(), 3);

    let frozen = disk.freeze();
    let path = write_without_third(&cluster);
    wait("the node to be down", LIMIT, || {
        let list = cluster.node_list(1).map_err(|error| format!("{error:#}"))?;
        let node = list.iter().find(|node| node["name"] == "n3").ok_or("it is not listed")?;
        let message = node["health"]["message"].as_str().unwrap_or_default();
        let is_told = message.starts_with("its disk has not responded for");
        if is_told { Ok(()) } else { Err(node.to_string()) }
    })
    .unwrap();
    // The stalled node cannot learn that its replicas were rescheduled.
    let elsewhere = |found: &[(String, u32)]| found.iter().filter(|(_, at)| *at != 3).count() == 6;
    cluster.wait_running("six elsewhere", "six-", LIMIT, elsewhere).unwrap();
    for arguments in [&["apply", &path][..], &["ps"]] {
        let refused = cluster[3].smrctl(arguments).unwrap();
        assert!(refused.stderr.contains("disk has not responded for"), "{refused:?}");
    }

    drop(frozen);
    cluster.wait_ready().unwrap();
    cluster[3].apply(&large("after", 10)).unwrap();
    let stored = cluster[3].ok(&["list", "configuration", "--output", "name"]).unwrap();
    assert_eq!(stored.lines().count(), 2, "{stored}");
    let on_third = |found: &[(String, u32)]| found.iter().filter(|(_, at)| *at == 3).count();
    let once = |found: &[(String, u32)]| found.len() == 6 && on_third(found) == 2;
    cluster.wait_running("six, each once", "six-", LIMIT, once).unwrap();
}

#[test]
fn a_full_disk_on_one_node_stops_no_other_node() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let disk = SmallDisk::of(&rig, 3);
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    disk.fill();
    write_much(&cluster, 1, "full");
    // The node cannot persist what it receives, and exits with an error.
    wait_ended(&mut cluster, 3);
    let log = cluster[3].log();
    assert!(log.contains("No space left") || log.contains("no space left"), "{log}");
    disk.free();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster[3].apply(&large("after", 10)).unwrap();
    let stored = cluster[3].ok(&["list", "configuration", "--output", "name"]).unwrap();
    assert_eq!(stored.lines().count(), 101, "{stored}");
}

#[test]
fn a_clock_jump_disturbs_nothing() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::prepare(&rig, "[telemetry]\nlog_level = \"debug\"\n").unwrap();
    // Issue the certificates well in the past, since ones from the future are rejected.
    for number in 1..=3 {
        cluster.node(number).set_clock(-2 * 3600).unwrap();
    }
    cluster.bootstrap().unwrap();
    for number in 2..=3 {
        cluster.node(number).restart().unwrap();
    }
    cluster.wait_ready().unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(SIX).unwrap();
    let placed =
        cluster.wait_running("six replicas", "six-", LIMIT, |found| found.len() == 6).unwrap();
    let ids = |cluster: &Cluster<'_>| {
        let containers = cluster.nodes().iter().map(|node| node.containers("six-").unwrap());
        containers.flatten().map(|it| it.id).collect::<Vec<_>>()
    };
    let before = ids(&cluster);
    let leader = cluster.leader(1).unwrap();
    let follower = others(leader)[0];
    let term = cluster.status(leader).unwrap()["term"].clone();
    for node in cluster.nodes() {
        node.move_clock(0).unwrap();
    }
    for victim in [follower, leader] {
        for hours in [1, -1, 0] {
            cluster.node(victim).move_clock(hours * 3600).unwrap();
            let wanted = SignedDuration::from_hours(hours);
            wait("the node to live in another time", LIMIT, || {
                let path = cluster[victim].file("tick.yaml", &large("tick", 10)).unwrap();
                let applied = cluster[victim].smrctl(&["apply", &path]).unwrap();
                assert_eq!(applied.code, 0, "{applied:?}");
                let away = time_of(&cluster, victim).duration_since(Timestamp::now()) - wanted;
                if away.abs() < SignedDuration::from_mins(1) {
                    Ok(())
                } else {
                    Err(away.to_string())
                }
            })
            .unwrap();
            cluster.wait_ready().unwrap();
            let word = format!("h{}", hours + 1);
            cluster[victim].apply(&large(&word, 10)).unwrap();
            cluster[others(victim)[0]].apply(&large(&word, 20)).unwrap();
        }
    }
    let status: Value = cluster.status(leader).unwrap();
    assert_eq!(status["term"], term, "nobody was disturbed");
    assert_eq!(ids(&cluster), before, "no container was touched");
    // Scale down and up while one node's clock is an hour ahead.
    cluster.node(follower).move_clock(3600).unwrap();
    cluster[1].apply(&SIX.replace("replicas: 6", "replicas: 3")).unwrap();
    cluster.wait_running("three", "six-", LIMIT, |found| found.len() == 3).unwrap();
    cluster[1].apply(SIX).unwrap();
    cluster.wait_running("the same six", "six-", LIMIT, |found| found == placed).unwrap();
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let disk = SmallDisk::of(&rig, 3);
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].ok(&["cluster", "transfer", "n3"]).unwrap();
    assert_eq!(cluster.leader(3).unwrap(), 3);
    disk.fill();
    write_without_third(&cluster);
    write_much(&cluster, 1, "full");
    assert_ne!(cluster.leader(1).unwrap(), 3);
    wait_ended(&mut cluster, 3);
    disk.free();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster[3].apply(&large("after", 10)).unwrap();
}

#[test]
fn a_clone_on_another_machine_is_refused() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster.node(3).stop().unwrap();
    let own = cluster[3].data_dir();
    fs::remove_dir_all(&own).unwrap();
    // A copy taken while the original runs, as when a machine is cloned. Its start count is one
    // higher.
    copy(&cluster[2].data_dir(), &own);
    let printed = refused(&mut cluster, 3);
    assert!(printed.contains("is a copy: the original runs at"), "{printed}");
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    // The original restarted after the copy was taken, so both have the same start count.
    cluster.node(2).stop().unwrap();
    fs::remove_dir_all(&own).unwrap();
    copy(&cluster[2].data_dir(), &own);
    cluster.node(2).restart().unwrap();
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    let printed = refused(&mut cluster, 3);
    assert!(printed.contains("the data directory of node `2` is a copy"), "{printed}");
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    cluster[2].apply(&large("still", 10)).unwrap();
}

#[test]
fn an_older_copy_of_a_data_directory_cannot_elect_a_leader() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let own = cluster[3].data_dir();
    cluster.node(3).stop().unwrap();
    copy(&own, &own.with_extension("old"));
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster.node(3).stop().unwrap();
    fs::remove_dir_all(&own).unwrap();
    fs::rename(own.with_extension("old"), &own).unwrap();
    // No leader can be elected: two of three nodes are up, and one of them is a stale copy.
    cluster.node(1).kill().unwrap();
    wait("nobody to lead", LIMIT, || {
        let path = cluster[2].file("lost.yaml", &large("lost", 10)).unwrap();
        let applied = cluster[2].smrctl(&["apply", &path]).unwrap();
        if applied.code == 0 { Err("it was applied".to_owned()) } else { Ok(()) }
    })
    .unwrap();
    let printed = refused(&mut cluster, 3);
    assert!(printed.contains("the data directory of node `3` is a copy"), "{printed}");
    let path = cluster[2].file("lost.yaml", &large("lost", 10)).unwrap();
    assert_ne!(cluster[2].smrctl(&["apply", &path]).unwrap().code, 0);
    cluster.node(1).restart().unwrap();
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
}

#[test]
fn a_moved_node_is_found_and_a_waiting_node_reports_why() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster.node(3).stop().unwrap();
    cluster.wait_ready_of(&[1, 2], &[1, 2]).unwrap();
    let config = cluster[3].dir().join("smr.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("0.0.0.0:9212", "0.0.0.0:9300")).unwrap();
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    cluster[3].apply(SIX).unwrap();
    cluster.wait_voters(3).unwrap();

    for number in 1..=3 {
        cluster.node(number).stop().unwrap();
    }
    let before = cluster[3].log().len();
    cluster.node(3).spawn().unwrap();
    wait("it to say what it waits for", LIMIT, || {
        let log = cluster[3].log().split_off(before);
        let printed =
            log.contains("no contact with a cluster leader") && log.contains("node `1` at `");
        if printed { Ok(()) } else { Err(log) }
    })
    .unwrap();
    for number in 1..=2 {
        cluster.node(number).restart().unwrap();
    }
    cluster.wait_ready().unwrap();
}
