//! The only writer of shared storage fails over, and never runs twice.

use std::{fs, time::Duration};

use smr_integration::{Cluster, Rig, pace, wait};

use crate::backups::wait_output;

const LIMIT: Duration = Duration::from_mins(1);

/// All hosts see the rig's directory. Each container appends its own id five times a second.
fn writer(share: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: busybox\n  tag: latest\n  \
         placement: {{strategy: spread, constraints: ['node.id==~3']}}\n  stopSignal: SIGKILL\n  \
         args: [sh, -c, 'read id </proc/sys/kernel/random/uuid; while sleep 0.2; do echo $id >>/data/writers; done']\n  \
         volumes: ['{share}:/data']\n  movable: [/data]\n  \
         jobs: [{{name: write, cron: '@yearly', command: 'while sleep 0.2; do cp /data/writers /data/seen-by-job; done'}}]\n"
    )
}

fn start(rig: &Rig) -> Cluster<'_> {
    let cluster = Cluster::form(rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let share = rig.dir().join("share");
    fs::create_dir(&share).unwrap();
    cluster[1].apply(&writer(share.to_str().unwrap())).unwrap();
    wait_writers(rig, 1);
    assert_eq!(cluster.running("shop-db-").unwrap()[0].1, 3);
    cluster
}

/// Waits until the writer has changed at least `count - 1` times, and returns the writers in order.
fn wait_writers(rig: &Rig, count: usize) -> Vec<String> {
    wait("a container to write", LIMIT, || {
        let text = fs::read_to_string(rig.dir().join("share/writers")).unwrap_or_default();
        let mut writers: Vec<String> = text.lines().map(str::to_owned).collect();
        let is_steady = writers.iter().filter(|it| Some(*it) == writers.last()).count() > 5;
        writers.dedup();
        if is_steady && writers.len() >= count { Ok(writers) } else { Err(format!("{writers:?}")) }
    })
    .unwrap()
}

#[test]
fn a_partitioned_node_stops_its_writer_before_another_starts() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = start(&rig);
    // Each host has its own build of the image, and a writer runs only that of its release.
    for (count, agents) in [(1, "3"), (3, "1, 2, 3")] {
        let copies = format!(
            "kind: containers\nmeta: {{group: shop, name: copies}}\nspec: {{image: busybox, tag: latest, \
             replicas: {count}, spread: {{spread: specific, agents: [{agents}]}}, args: [sleep, '3600'], \
             stopSignal: SIGKILL}}\n"
        );
        cluster[1].apply(&copies).unwrap();
        cluster
            .wait_running("the image's copies", "shop-copies-", LIMIT, |it| it.len() == count)
            .unwrap();
    }
    cluster[1].ok(&["job", "run", "shop/db/write"]).unwrap();
    let seen_by_job = || {
        fs::read_to_string(rig.dir().join("share/seen-by-job")).map_err(|error| error.to_string())
    };
    wait("the job to write", LIMIT, seen_by_job).unwrap();
    rig.cut(3).unwrap();
    let writers = wait_writers(&rig, 2);
    assert_eq!(writers.len(), 2, "two containers wrote in turns: {writers:?}");
    assert!(!seen_by_job().unwrap().contains(&writers[1]), "the job wrote beside the successor");
}

#[test]
fn a_writer_stays_on_a_node_whose_smr_is_stopped() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = start(&rig);
    cluster.node(3).stop().unwrap();
    wait_output(&cluster[1], &["ps", "-o", "json"], "still writes to", true).unwrap();
    assert_eq!(cluster[3].containers("shop-db-").unwrap().len(), 1);
}

#[test]
fn a_writer_stays_on_a_node_whose_engine_has_crashed() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = start(&rig);
    rig[3].kill_dockerd().unwrap();
    wait_output(&cluster[1], &["ps", "-o", "json"], "still writes to", true).unwrap();
    // By the time that the engine returns, a failover is overdue.
    pace(Duration::from_secs(22));
    assert_eq!(wait_writers(&rig, 1).len(), 1);
    rig[3].start_dockerd().unwrap();
    cluster.wait_ready().unwrap();
    wait_output(&cluster[1], &["ps", "-o", "json"], "still writes to", false).unwrap();
    cluster
        .wait_running("the writer on its node", "shop-db-", LIMIT, |found| found.len() == 1)
        .unwrap();
    assert_eq!(cluster.running("shop-db-").unwrap()[0].1, 3);
}
