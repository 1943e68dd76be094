//! Rollouts keep replicas serving. The tests of `placement` cover the order of a rollout; only the
//! events of real engines show that no old container stops before its successor is ready.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};
use smr_integration::{Cluster, Rig, docker::encode, wait};

const LIMIT: Duration = Duration::from_mins(1);
/// The time before a container of [`web`] can serve.
const WARM_UP: Duration = Duration::from_secs(1);
const WEB: &str = "containers/six/web";

/// Returns six replicas that take a while to become ready. Changing `say` triggers a rollout.
fn web(say: &str, more: &str) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: six, name: web}}\n\
         spec:\n  image: busybox\n  tag: latest\n  replicas: 6\n  spread: {{spread: uniform}}\n  \
         envs: ['SAY={say}']\n  stopSignal: SIGKILL\n  {more}\n  \
         args: [sh, -c, 'sleep 1; touch /tmp/ready; exec sleep 3600']\n  \
         readiness: [{{command: [test, -e, /tmp/ready]}}]\n"
    )
}

fn formed(rig: &Rig) -> Cluster<'_> {
    let cluster = Cluster::form(rig, "").unwrap();
    cluster[1].apply(&web("one", "")).unwrap();
    cluster
}

/// Returns the output of `rollout status`.
fn rollout(cluster: &Cluster<'_>) -> Value {
    let text = cluster[2].ok(&["rollout", "status", WEB, "--output", "json"]).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Waits until the rollout to the stored definition is in this state.
fn wait_state(cluster: &Cluster<'_>, state: &str) -> Value {
    wait(&format!("a rollout that is {state}"), LIMIT, || {
        let view = rollout(cluster);
        let found = &view["rollout"];
        let is_current = found["to"] == view["generation"] || state == "rolled_back";
        if is_current && found["state"] == state { Ok(view) } else { Err(found.to_string()) }
    })
    .unwrap()
}

/// Returns the index and `SAY` value of each container. A replica being updated may appear twice.
fn said(rig: &Rig) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for host in rig.hosts() {
        for container in host.docker().containers(&json!({"label": ["smr.group=six"]})).unwrap() {
            // The container may be removed between the list and the inspect.
            let Ok(inside) = host.docker().inspect(&container.id) else { continue };
            let mut environment = inside["Config"]["Env"].as_array().unwrap().iter();
            let say = environment.find_map(|it| it.as_str()?.strip_prefix("SAY="));
            let index = container.labels["smr.index"].clone();
            found.push((index, say.unwrap_or_default().to_owned()));
        }
    }
    found.sort();
    found
}

/// Asserts that there are exactly six containers, all with this `SAY` value.
fn all_say(rig: &Rig, say: &str) {
    let wanted: Vec<_> = (1..=6).map(|index| (index.to_string(), say.to_owned())).collect();
    assert_eq!(said(rig), wanted);
}

/// A snapshot of the running containers, from which engine events are replayed.
struct Moment {
    nanos: i64,
    /// The replica index of each container, by container ID.
    running: BTreeMap<String, String>,
}

fn now() -> i64 {
    i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos()).unwrap()
}

impl Moment {
    fn note(rig: &Rig) -> Self {
        let nanos = now();
        let filter = json!({"label": ["smr.group=six"], "status": ["running"]});
        let all = rig.hosts().iter().flat_map(|host| host.docker().containers(&filter).unwrap());
        Self { nanos, running: all.map(|it| (it.id, it.labels["smr.index"].clone())).collect() }
    }

    /// Returns the minimum number of replicas with a warmed-up container since the snapshot. It
    /// replays engine events, so no moment is missed.
    fn fewest_served(self, rig: &Rig) -> usize {
        let mut changes: Vec<(i64, String, Option<String>)> = Vec::new();
        for host in rig.hosts() {
            for event in events(host.docker(), self.nanos) {
                let actor = &event["Actor"];
                let id = actor["ID"].as_str().unwrap().to_owned();
                let index = actor["Attributes"]["smr.index"].as_str().unwrap().to_owned();
                let at = event["timeNano"].as_i64().unwrap();
                let ready = at + i64::try_from(WARM_UP.as_nanos()).unwrap();
                match event["Action"].as_str().unwrap() {
                    "start" => changes.push((ready, id, Some(index))),
                    _ => changes.push((at, id, None)),
                }
            }
        }
        changes.sort();
        let mut serving = self.running;
        let mut ended = BTreeSet::new();
        let count =
            |serving: &BTreeMap<String, String>| serving.values().collect::<BTreeSet<_>>().len();
        let mut fewest = count(&serving);
        let until = now();
        for (_, id, begun) in changes.into_iter().filter(|(at, ..)| *at <= until) {
            match begun {
                // The container may have exited before its warm-up ended.
                Some(index) if !ended.contains(&id) => drop(serving.insert(id, index)),
                Some(_) => {}
                None => {
                    serving.remove(&id);
                    ended.insert(id);
                }
            }
            fewest = fewest.min(count(&serving));
        }
        fewest
    }
}

/// Returns the engine's start and exit events for the test's containers after `since`.
fn events(docker: &smr_integration::Docker, since: i64) -> Vec<Value> {
    let filters = json!({"type": ["container"], "event": ["start", "die"],
        "label": ["smr.group=six"]});
    let time = |nanos: i64| format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000);
    let path = format!(
        "/events?since={}&until={}&filters={}",
        time(since),
        time(now()),
        encode(&filters.to_string())
    );
    let answer = docker.connect().request("GET", &path, None).unwrap();
    let text = String::from_utf8(answer.body).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

mod main_flow {
    use super::*;

    #[test]
    fn a_rolling_update_and_its_undo_keep_every_replica_served() {
        let Some(rig) = Rig::require(3) else { return };
        let cluster = formed(&rig);
        all_say(&rig, "one");
        let before = Moment::note(&rig);
        cluster[1].apply(&web("two", "")).unwrap();
        wait_state(&cluster, "completed");
        all_say(&rig, "two");
        assert_eq!(before.fewest_served(&rig), 6, "during the change");

        let before = Moment::note(&rig);
        cluster[2].ok(&["rollout", "undo", WEB]).unwrap();
        cluster[2].ok(&["rollout", "status", WEB, "--wait"]).unwrap();
        wait_state(&cluster, "completed");
        all_say(&rig, "one");
        assert_eq!(before.fewest_served(&rig), 6, "during the undoing");
        let history = cluster[3].ok(&["rollout", "history", WEB, "--output", "name"]).unwrap();
        assert_eq!(history.lines().collect::<Vec<_>>(), ["3", "2", "1"]);

        // Parallel updates also keep every replica served.
        let before = Moment::note(&rig);
        cluster[1].apply(&web("three", "update: {parallelism: 3}")).unwrap();
        wait_state(&cluster, "completed");
        all_say(&rig, "three");
        assert_eq!(before.fewest_served(&rig), 6, "three at a time");
        // With stop-first, one replica at a time is unavailable.
        let before = Moment::note(&rig);
        cluster[1].apply(&web("four", "update: {order: stop-first}")).unwrap();
        wait_state(&cluster, "completed");
        all_say(&rig, "four");
        assert_eq!(before.fewest_served(&rig), 5, "stop-first");
    }
}

#[test]
fn draining_a_node_moves_its_replicas_without_a_gap() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = formed(&rig);
    let before = Moment::note(&rig);
    cluster[1].ok(&["node", "drain", "n3", "--wait"]).unwrap();
    assert!(cluster[3].containers("six-").unwrap().is_empty());
    let six =
        |found: &[(String, u32)]| found.len() == 6 && found.iter().all(|(_, host)| *host != 3);
    cluster.wait_running("six on hosts 1 and 2", "six-", LIMIT, six).unwrap();
    assert_eq!(before.fewest_served(&rig), 6);
}

#[test]
fn a_changed_secret_and_a_restart_keep_every_replica_served() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let secret = |say: &str| {
        let meta = "meta: {group: six, name: words}";
        format!("kind: secret\n{meta}\nspec: {{data: {{say: {say}}}}}\n")
    };
    let web = web(r#"(( lookup "secret/six/words:say" ))"#, "update: {onFailure: rollback}")
        .replace("sleep 1;", "[ $SAY != bad ] || exit 7; sleep 1;");
    cluster[1].apply(&format!("{}---\n{web}", secret("one"))).unwrap();
    all_say(&rig, "one");

    let before = Moment::note(&rig);
    cluster[2].apply(&secret("two")).unwrap();
    wait_state(&cluster, "completed");
    all_say(&rig, "two");
    // A bad secret reaches only the first replica, which is rolled back to the previous value.
    let path = cluster[3].file("bad.yaml", &secret("bad")).unwrap();
    let applied = cluster[3].smrctl(&["apply", &path, "--wait"]).unwrap();
    assert_eq!(applied.code, 1, "{applied:?}");
    wait_state(&cluster, "rolled_back");
    all_say(&rig, "two");
    assert_eq!(before.fewest_served(&rig), 6, "while the secret changed");

    cluster[3].apply(&secret("three")).unwrap();
    wait_state(&cluster, "completed");
    all_say(&rig, "three");
    let before = Moment::note(&rig);
    let former = before.running.clone();
    cluster[2].ok(&["restart", WEB]).unwrap();
    wait_state(&cluster, "completed");
    let after = Moment::note(&rig).running;
    assert!(after.len() == 6 && after.keys().all(|id| !former.contains_key(id)), "{after:?}");
    assert_eq!(before.fewest_served(&rig), 6, "during the restart");
}

#[test]
fn a_change_waits_when_paused_and_tries_a_canary_first() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let web = |say, more| web(say, more).replace("[test, -e, /tmp/ready]", "['true']");
    cluster[1].apply(&web("one", "")).unwrap();

    let path = cluster[1].file("two.yaml", &web("two", "update: {monitor: 2s}")).unwrap();
    cluster[1].ok(&["apply", &path]).unwrap();
    wait("a replica that is changed", LIMIT, || {
        let found = said(&rig);
        if found.iter().any(|(_, say)| say == "two") { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .unwrap();
    cluster[3].ok(&["rollout", "pause", WEB]).unwrap();
    let at_rest = |view: &Value| {
        let replicas = view["replicas"].as_array().unwrap();
        replicas.iter().all(|it| it["ready"] == true && it["generation"] == it["wanted"])
    };
    let view = wait("replicas at rest", LIMIT, || {
        let view = wait_state(&cluster, "paused");
        if at_rest(&view) { Ok(view) } else { Err(view["replicas"].to_string()) }
    })
    .unwrap();
    let new = view["replicas"].as_array().unwrap().iter().filter(|it| it["wanted"] == 2).count();
    assert!((1..6).contains(&new), "some are changed, some are not: {view}");
    let back = cluster[2].smrctl(&["rollout", "undo", WEB]).unwrap();
    assert!(back.code == 0 && back.stderr.contains("still paused"), "{back:?}");
    cluster[2].ok(&["rollout", "undo", WEB]).unwrap();
    cluster[2].ok(&["rollout", "resume", WEB]).unwrap();
    wait_state(&cluster, "completed");
    all_say(&rig, "two");

    cluster[1].apply(&web("three", "update: {canary: 2}")).unwrap();
    wait_state(&cluster, "canary");
    let three = said(&rig).into_iter().filter(|(_, say)| say == "three").count();
    assert_eq!(three, 2, "{:?}", said(&rig));
    cluster[2].ok(&["rollout", "promote", WEB]).unwrap();
    wait_state(&cluster, "completed");
    all_say(&rig, "three");
}
