//! Rolling upgrades of a cluster under load, with rollback of a bad version. Containers are
//! unaffected.

use std::{
    convert::Infallible,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Rig, docker::encode, next_binary, smr_binary, wait};
use smr_wire::{Code, ProgramInfo, ProgramQuery};

use crate::{api, writer::under_load};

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
  readiness: [{command: ['true']}]
";

/// A setting that the test renames in a binary, so that this version rejects it.
const SETTING: &str = "election_timeout";

/// Forms three voters, each with its own binary, and six replicas. A long `down_after` keeps
/// replicas in place during slow restarts; other tests cover rescheduling.
fn with_six(rig: &Rig) -> Cluster<'_> {
    let patient = "election_timeout = \"1s\"\ndown_after = \"1m\"\n";
    let mut cluster = Cluster::prepare(rig, patient).unwrap();
    for number in 1..=3 {
        cluster.node(number).install_private_binary(&smr_binary().unwrap()).unwrap();
    }
    cluster.bootstrap().unwrap();
    for number in 2..=3 {
        cluster.node(number).restart().unwrap();
    }
    cluster.wait_ready().unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(SIX).unwrap();
    let all = |found: &[(String, u32)]| found.len() == 6;
    cluster.wait_running("six replicas", "six-", LIMIT, all).unwrap();
    cluster
}

/// Returns the state that must not change: node PIDs and replica containers.
fn untouched(cluster: &Cluster<'_>) -> (Vec<u32>, Vec<(String, String)>) {
    let containers = cluster.nodes().iter().flat_map(|node| node.containers("six-").unwrap());
    let containers = containers.map(|it| (it.name, it.id)).collect();
    (cluster.nodes().iter().map(|node| node.pid()).collect(), containers)
}

/// Returns the engines' container start and exit events after `since`.
fn engine_events(rig: &Rig, since: SystemTime) -> Vec<Value> {
    let seconds = |time: SystemTime| {
        let nanos = SystemTime::UNIX_EPOCH;
        let elapsed = time.duration_since(nanos).unwrap();
        format!("{}.{:09}", elapsed.as_secs(), elapsed.subsec_nanos())
    };
    let filters =
        json!({"type": ["container"], "event": ["start", "die"], "label": ["smr.group=six"]});
    let path = format!(
        "/events?since={}&until={}&filters={}",
        seconds(since),
        seconds(SystemTime::now()),
        encode(&filters.to_string())
    );
    let found = rig.hosts().iter().map(|host| {
        let answer = host.docker().connect().request("GET", &path, None).unwrap();
        let text = String::from_utf8(answer.body).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>()
    });
    found.flatten().collect()
}

fn versions(cluster: &Cluster<'_>) -> Vec<String> {
    let nodes = cluster.node_list(1).unwrap();
    nodes.iter().map(|node| node["version"].as_str().unwrap().to_owned()).collect()
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

/// Builds a version that does not recognize a setting that every node has.
fn forgetful(dir: &Path) -> PathBuf {
    let mut program = fs::read(next_binary().unwrap()).unwrap();
    let places: Vec<usize> = memchr::memmem::find_iter(&program, SETTING).collect();
    assert!(!places.is_empty(), "the setting is named in the program");
    for at in places {
        program[at..at + 8].copy_from_slice(b"campaign");
    }
    let path = dir.join("forgetful");
    fs::write(&path, program).unwrap();
    path
}

/// Uploads a binary that the node rolls back after `seconds` unless it is confirmed.
fn give(client: &Client, node: &str, program: &Path, seconds: u64) -> ProgramInfo {
    let sha256 = sha256(program);
    let bytes = bytes::Bytes::from(fs::read(program).unwrap());
    api::within(client, async |api| {
        let pieces = stream::iter([Ok::<_, Infallible>(bytes)]).boxed();
        let query = ProgramQuery { sha256, confirm: Some(seconds) };
        api.put_program(node, &query, pieces).await.unwrap()
    })
}

fn sha256(path: &Path) -> String {
    let output = std::process::Command::new("sha256sum").arg(path).output().unwrap();
    String::from_utf8(output.stdout).unwrap()[..64].to_owned()
}

/// Waits until a node runs the binary with this digest and its trial state equals `on_trial`.
fn wait_for(client: &Client, node: &str, sha256: &str, on_trial: bool) -> ProgramInfo {
    wait("the program", LIMIT, || {
        let found = api::within(client, async |api| api.program(node).await);
        match found {
            Ok(it) if it.sha256 == sha256 && it.previous_version.is_some() == on_trial => Ok(it),
            other => Err(format!("{other:?}")),
        }
    })
    .unwrap()
}

#[test]
fn an_upgrade_of_all_nodes_under_load_disturbs_no_container() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = with_six(&rig);
    let next = text(&next_binary().unwrap());
    let old = versions(&cluster)[0].clone();
    let (before, begun) = (untouched(&cluster), SystemTime::now());
    let plan = cluster[1].ok(&["upgrade", &next, "--dry-run", "--output", "json"]).unwrap();
    let plan: Value = serde_json::from_str(&plan).unwrap();
    let leader = format!("n{}", cluster.leader(1).unwrap());
    assert_eq!(plan["nodes"][2]["node"], leader.as_str(), "who leads comes last: {plan}");
    assert_eq!(versions(&cluster), [&*old, &*old, &*old], "nothing was done");

    under_load(&mut cluster, |cluster, _| {
        // Run a mixed-version cluster with each version as the leader in turn.
        let first = plan["nodes"][0]["node"].as_str().unwrap();
        cluster[1].ok(&["upgrade", &next, "--node", first]).unwrap();
        let mixed = versions(cluster);
        assert_eq!(mixed.iter().filter(|it| **it == old).count(), 2, "{mixed:?}");
        cluster[2].ok(&["cluster", "transfer", first]).unwrap();
        cluster[3].apply(&SIX.replace("3600", "3601").replace("six", "seven")).unwrap();
        cluster.wait_ready().unwrap();

        let message = cluster[2].smrctl(&["upgrade", &next, "--output", "json"]).unwrap();
        assert_eq!(message.code, 0, "{}{}", message.stdout, message.stderr);
        let report: Value = serde_json::from_str(&message.stdout).unwrap();
        let actions: Vec<&Value> =
            report["nodes"].as_array().unwrap().iter().map(|it| &it["action"]).collect();
        assert_eq!(actions, ["upgraded", "upgraded", "unchanged"], "{report}");
    });
    cluster.wait_ready().unwrap();
    let now = versions(&cluster);
    assert!(now.iter().all(|it| *it == now[0] && *it != old), "{now:?}");
    assert_eq!(untouched(&cluster), before);
    let events = engine_events(&rig, begun);
    assert!(events.is_empty(), "{events:?}");
    // The upgrade is confirmed, so it survives a restart.
    cluster.node(2).restart().unwrap();
    assert_eq!(versions(&cluster), now);
    let started = cluster[3].ok(&["events", "--past", "--output", "wide"]).unwrap();
    assert!(started.contains(&format!("running v{}", now[0])), "{started}");
}

#[test]
fn a_version_that_does_not_start_is_rolled_back_and_the_upgrade_stops() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = with_six(&rig);
    let (before, begun, old) = (untouched(&cluster), SystemTime::now(), versions(&cluster));
    let program = text(&forgetful(cluster[1].dir()));
    let message = cluster[1].smrctl(&["upgrade", &program]).unwrap();
    assert_eq!(message.code, 1, "{}{}", message.stdout, message.stderr);
    assert!(
        message.stderr.contains("rolled back to the previous binary; unchanged: "),
        "{}",
        message.stderr
    );
    cluster.wait_ready().unwrap();
    assert_eq!(versions(&cluster), old);
    assert_eq!(untouched(&cluster), before);
    let events = engine_events(&rig, begun);
    assert!(events.is_empty(), "{events:?}");
    let reported = cluster[3].ok(&["events", "--past", "--output", "wide"]).unwrap();
    assert!(reported.contains("upgrade_failed"), "{reported}");

    // A binary for another architecture is also rejected without any change.
    let mut other = fs::read(smr_binary().unwrap()).unwrap();
    other[18] = if cfg!(target_arch = "aarch64") { 62 } else { 183 };
    let path = cluster[1].dir().join("other");
    fs::write(&path, other).unwrap();
    let message = cluster[1].smrctl(&["upgrade", &text(&path)]).unwrap();
    assert!(message.code == 1 && message.stderr.contains("no binary for "), "{}", message.stderr);
    let message = cluster[1].smrctl(&["upgrade", "/etc/hostname"]).unwrap();
    assert!(
        message.code == 1 && message.stderr.contains("not a Linux binary"),
        "{}",
        message.stderr
    );
    let message = cluster[1].smrctl(&["upgrade", "--image", "smr:2"]).unwrap();
    assert!(message.code == 2 && message.stderr.contains("smr agent drain"), "{}", message.stderr);
    assert_eq!(untouched(&cluster), before);
}

#[test]
fn an_unconfirmed_or_crashing_binary_is_rolled_back() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = with_six(&rig);
    let (next, before) = (next_binary().unwrap(), untouched(&cluster));
    let (old, new) = (sha256(&smr_binary().unwrap()), sha256(&next));

    // Upload through another node, which stays available. The trial is long enough to observe on a
    // busy machine.
    let given = give(&cluster[1], "n2", &next, 30);
    assert_eq!(given.sha256, new);
    wait_for(&cluster[1], "n2", &new, true);
    let again = api::within(&cluster[1], async |api| {
        let query = ProgramQuery { sha256: new.clone(), confirm: None };
        api.put_program("n2", &query, stream::empty::<Result<_, Infallible>>().boxed()).await
    });
    assert_eq!(again.unwrap_err().code(), Some(Code::Conflict), "one at a time");
    let back = wait_for(&cluster[1], "n2", &old, false);
    assert!(back.undone.unwrap().contains("was not confirmed within"));
    cluster.wait_ready().unwrap();
    assert_eq!(untouched(&cluster), before);

    // After a power cut during the trial, the node starts with the previous binary.
    give(&cluster[1], "n3", &next, 300);
    wait_for(&cluster[1], "n3", &new, true);
    cluster.node(3).kill().unwrap();
    cluster.node(3).restart().unwrap();
    let back = wait_for(&cluster[1], "n3", &old, false);
    assert!(back.undone.unwrap().contains("exited before the upgrade was confirmed"));
    cluster.wait_ready().unwrap();
    assert_eq!(untouched(&cluster).1, before.1);

    // A truncated or altered upload is rejected.
    let refused = api::within(&cluster[1], async |api| {
        let query = ProgramQuery { sha256: new.clone(), confirm: None };
        let pieces = stream::iter([Ok::<_, Infallible>(bytes::Bytes::from_static(b"\x7fELF"))]);
        api.put_program("n2", &query, pieces.boxed()).await.unwrap_err()
    });
    assert!(refused.to_string().contains("SHA-256 mismatch"), "{refused}");
}
