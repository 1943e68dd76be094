//! Upgrades to the current binary: node by node from the previous release, and in one step from
//! older ones. Containers keep running; volumes, networks and objects are unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::symlink,
    path::Path,
    time::Duration,
};

use serde_json::{Value, json};
use smr_integration::{Client, Cluster, Lab, Node, Rig, released_binary, smr_binary, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Definitions that cover the most common container features and some others.
const OBJECTS: &str = "
kind: secret
meta: {group: old, name: key}
spec: {data: {value: not-on-a-list}}
---
kind: configuration
meta: {group: old, name: settings}
spec: {data: {color: green}}
---
kind: resource
meta: {group: old, name: pages}
spec: {data: {index.html: 'it is (( .color ))'}}
---
kind: network
meta: {group: old, name: back}
spec: {driver: bridge}
---
kind: volume
meta: {group: old, name: data}
spec: {driver: local}
---
kind: containers
meta: {group: old, name: db, labels: {tier: back}}
spec:
  image: busybox
  tag: latest
  entrypoint: [sh, -c]
  args: ['test -s /data/made || cat /proc/sys/kernel/random/uuid > /data/made; exec sleep 3600']
  configurations: [{group: old, name: settings}]
  envs: ['KEY=(( lookup \"secret/old/key:value\" ))', 'ME=(( .name ))']
  resources: [{group: old, name: pages, key: index.html, mountPoint: /www/index.html}]
  networks: [{group: old, name: back}, {group: internal, name: cluster}]
  volumes: [{type: volume, name: data, mountPoint: /data}]
  ports: [{container: '80', host: '8099'}]
  readiness: [{command: [test, -s, /data/made]}]
  memory: 64MiB
  stopSignal: SIGKILL
initContainer:
  image: busybox
  tag: latest
  entrypoint: ['true']
---
kind: containers
meta: {group: old, name: web}
spec:
  image: busybox
  tag: latest
  replicas: 3
  spread: {spread: uniform}
  args: [sleep, '3600']
  networks: [{group: internal, name: cluster}]
  stopSignal: SIGKILL
";

/// Has the fields that later versions convert differently: ports, restart policies and mounts.
const COMPOSE: &str = "
name: old
x-common: &common {image: 'busybox:latest', command: [sleep, '3600'], stop_signal: SIGKILL}
services:
  web:
    <<: *common
    ports: ['8098:80', {target: 81, published: '8097', mode: host}, '127.0.0.1:8096:82']
    volumes: ['./page.html:/www/index.html:ro']
    depends_on: {db: {condition: service_healthy}}
  db:
    <<: *common
    volumes: ['data:/data', './files:/files']
    secrets: [key]
    environment: {A: b}
    healthcheck: {test: [CMD, 'true'], interval: 1s}
    restart: unless-stopped
  worker:
    <<: *common
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
      rollback_config: {parallelism: 2}
volumes: {data: {}}
secrets: {key: {file: ./page.html}}
";

/// The state of a host that an upgrade must preserve.
#[derive(Debug, PartialEq, Eq)]
struct Kept {
    /// Container IDs with their start times.
    containers: BTreeMap<String, String>,
    /// Network IDs.
    networks: BTreeSet<String>,
    volumes: BTreeSet<String>,
}

fn on(host: &Lab) -> Kept {
    let docker = host.docker();
    let ask = |path: &str| -> Value {
        let answer = docker.connect().request("GET", path, None).unwrap();
        serde_json::from_slice(&answer.body).unwrap()
    };
    let ours = docker.containers(&json!({"label": ["smr.group=old"]})).unwrap();
    let started =
        |id: &str| ask(&format!("/containers/{id}/json"))["State"]["StartedAt"].to_string();
    let each = |list: &Value, field: &str| {
        let items = list.as_array().into_iter().flatten();
        items.map(|item| item[field].to_string()).collect::<BTreeSet<_>>()
    };
    Kept {
        containers: ours
            .iter()
            .map(|it| (format!("{} {}", it.name, it.id), started(&it.id)))
            .collect(),
        networks: each(&ask("/networks"), "Id"),
        volumes: each(&ask("/volumes")["Volumes"], "Name"),
    }
}

/// Returns all objects with their secrets revealed, and the data that the database wrote at its
/// first start.
fn told(by: &Client) -> (BTreeMap<String, Value>, String) {
    let names = by.ok(&["list", "--output", "name"]).unwrap();
    let object = |name: &str| {
        let text = by.ok(&["get", name, "--reveal", "--output", "json"]).unwrap();
        (name.to_owned(), serde_json::from_str(&text).unwrap())
    };
    let made = by.ok(&["exec", "containers/old/old-db-1", "--", "cat", "/data/made"]).unwrap();
    assert!(made.trim().len() > 30, "{made}");
    (names.lines().map(object).collect(), made)
}

/// Returns the metric names of a host's node.
fn metrics(host: &Lab) -> BTreeSet<String> {
    let fetched =
        host.command("curl").args(["-sf", "http://127.0.0.1:9443/metrics"]).output().unwrap();
    let text = String::from_utf8(fetched.stdout).unwrap();
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned).collect()
}

/// Waits until a node exposes all its previous metrics; some appear only with their first sample.
fn wait_metrics(host: &Lab, before: &BTreeSet<String>) {
    wait("the metrics of before", LIMIT, || {
        let now = metrics(host);
        // A refusal before the upgrade, such as a handshake that timed out, need not recur.
        let gone: Vec<_> =
            before.difference(&now).filter(|name| !name.contains("_refused_total")).collect();
        if gone.is_empty() { Ok(()) } else { Err(format!("{gone:?} are gone")) }
    })
    .unwrap();
}

fn a_single_node_of_the_release_is_upgraded_in_place(release: &str) {
    let Some(lab) = Lab::require() else { return };
    let extra = "[telemetry]\nlisten = [\"127.0.0.1:9443\"]\n";
    let mut node = Node::prepare(&lab, &released_binary(release).unwrap(), extra).unwrap();
    node.install_private_binary(&released_binary(release).unwrap()).unwrap();
    node.restart().unwrap();
    node.apply(OBJECTS).unwrap();
    // Restart a replica under the release, so that it has a restart token. The new version must see
    // that the token matches the container's, and not recreate it.
    let before = on(&lab).containers;
    node.ok(&["restart", "containers/old/old-db-1"]).unwrap();
    wait("the restarted container", LIMIT, || {
        let answer = node.smrctl(&["exec", "containers/old/old-db-1", "--", "true"]).unwrap();
        let is_new = on(&lab).containers != before;
        if is_new && answer.code == 0 { Ok(()) } else { Err(answer.stderr) }
    })
    .unwrap();
    node.ok(&["events", "--wait", "running", "--resource", "containers/old/old-db-1"]).unwrap();
    let (kept, message, counted) = (on(&lab), told(&node), metrics(&lab));

    // Upgrade as a package does: stop, replace the binary, start.
    node.stop().unwrap();
    node.install_current_programs().unwrap();
    node.restart().unwrap();
    node.apply(OBJECTS).unwrap();
    assert_eq!(told(&node), message);
    assert_eq!(on(&lab), kept);
    wait_metrics(&lab, &counted);
    // A recreated container finds its data.
    node.apply(&OBJECTS.replace("64MiB", "65MiB")).unwrap();
    assert_eq!(told(&node).1, message.1);
}

/// Starts three nodes of a release, which run [`OBJECTS`].
fn cluster_of<'rig>(rig: &'rig Rig, release: &str) -> Cluster<'rig> {
    let released = released_binary(release).unwrap();
    let extra = "[telemetry]\nlisten = [\"127.0.0.1:9443\"]\n";
    let cluster = Cluster::prepare_binary(rig, &released, extra).unwrap();
    for node in cluster.nodes() {
        node.install_private_binary(&released).unwrap();
    }

    let cluster = cluster.start().unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(OBJECTS).unwrap();
    cluster
}

fn a_cluster_of_the_release_is_upgraded_in_one_step(release: &str) {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = cluster_of(&rig, release);
    let hosts = || rig.hosts().iter().map(|host| on(host)).collect::<Vec<_>>();
    let (kept, message) = (hosts(), told(&cluster[1]));

    cluster.upgrade_at_once().unwrap();
    cluster[2].apply(OBJECTS).unwrap();

    for number in 1..=3 {
        assert_eq!(told(&cluster[number]), message, "at node {number}");
    }
    assert_eq!(hosts(), kept);
}

fn the_release_and_the_current_binary_refuse_each_other(release: &str) {
    const REFUSAL: &str = "is older than smr";
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = cluster_of(&rig, release);
    let smrctl = |node: &Node<'_>, binary: &Path, line: &str| {
        let link = node.dir().join("bin/smrctl");
        fs::remove_file(&link).unwrap();
        symlink(binary, link).unwrap();
        node.smrctl(&line.split(' ').collect::<Vec<_>>()).unwrap()
    };
    let (old, new) = (released_binary(release).unwrap(), smr_binary().unwrap());

    for line in ["ps", "remove configuration/old/settings", "exec containers/old/old-db-1 -- true"]
    {
        let refused = smrctl(&cluster[1], &new, line);
        assert!(refused.code != 0 && refused.stderr.contains(REFUSAL), "{line}: {refused:?}");
    }
    assert_eq!(smrctl(&cluster[1], &old, "get configuration/old/settings").code, 0);

    for number in 1..=3 {
        cluster.node(number).stop().unwrap();
    }
    for number in 1..=2 {
        cluster[number].install_current_programs().unwrap();
        cluster.node(number).spawn().unwrap();
    }
    for number in 1..=2 {
        cluster.node(number).wait_ready().unwrap();
    }
    let refused = smrctl(&cluster[1], &old, "ps");
    assert!(refused.code != 0 && refused.stderr.contains(REFUSAL), "{refused:?}");

    cluster.node(3).spawn().unwrap();
    wait("the refusal in the log of a current node", LIMIT, || {
        let log = cluster[1].log() + &cluster[2].log();
        if log.contains(&format!("node `n3` {REFUSAL}")) { Ok(()) } else { Err(log) }
    })
    .unwrap();
}

fn a_cluster_of_the_release_is_upgraded_node_by_node(release: &str) {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = cluster_of(&rig, release);
    let hosts = || rig.hosts().iter().map(|host| on(host)).collect::<Vec<_>>();
    let (kept, message, counted) = (hosts(), told(&cluster[1]), metrics(&rig[1]));

    let new = smr_binary().unwrap();
    let new = new.to_str().unwrap();
    // Each version leads a mixed cluster in turn.
    let first = format!("n{}", cluster.leader(1).unwrap() % 3 + 1);
    cluster[1].ok(&["upgrade", new, "--node", &first]).unwrap();
    cluster.wait_ready().unwrap();
    cluster[1].ok(&["cluster", "transfer", &first]).unwrap();
    let extra = "kind: configuration\nmeta: {group: mixed, name: NAME}\nspec: {data: {a: b}}\n";
    for number in 1..=3 {
        cluster[number].apply(&extra.replace("NAME", &format!("by-{number}"))).unwrap();
        cluster[number].ok(&["remove", &format!("configuration/mixed/by-{number}")]).unwrap();
        assert_eq!(told(&cluster[number]), message, "at node {number}");
    }
    assert_eq!(hosts(), kept);
    // So far the clients were those of the release. The current one upgrades the other nodes.
    let link = cluster[2].dir().join("bin/smrctl");
    fs::remove_file(&link).unwrap();
    symlink(new, link).unwrap();
    cluster[2].ok(&["upgrade", new]).unwrap();
    cluster.wait_ready().unwrap();

    assert_eq!(hosts(), kept);
    for number in 1..=3 {
        assert_eq!(told(&cluster[number]), message, "at node {number}");
    }
    wait_metrics(&rig[1], &counted);
    // A restart does not revert to the release.
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    assert_eq!(hosts(), kept);
}

fn a_compose_file_of_the_release_is_applied_again(release: &str) {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::prepare(&lab, &released_binary(release).unwrap(), "").unwrap();
    node.install_private_binary(&released_binary(release).unwrap()).unwrap();
    node.restart().unwrap();
    fs::create_dir(node.dir().join("files")).unwrap();
    node.file("files/a", "a").unwrap();
    node.file("page.html", "page").unwrap();
    let file = node.file("compose.yaml", COMPOSE).unwrap();
    node.ok(&["apply", "--wait", &file]).unwrap();
    let kept = on(&lab);
    assert_eq!(kept.containers.len(), 4);

    node.stop().unwrap();
    node.install_current_programs().unwrap();
    node.restart().unwrap();
    let printed = node.ok(&["apply", "--wait", &file]).unwrap();
    assert_eq!(on(&lab), kept, "{printed}");
}

/// Generates the tests for a release: the one for all releases, and those named.
macro_rules! tests {
    ($module:ident, $release:literal $(, $more:ident)*) => {
        mod $module {
            #[test]
            fn a_single_node_of_the_release_is_upgraded_in_place() {
                super::a_single_node_of_the_release_is_upgraded_in_place($release);
            }

            $(#[test]
            fn $more() {
                super::$more($release);
            })*
        }
    };
}

tests!(from_170e024, "170e024", a_cluster_of_the_release_is_upgraded_in_one_step);
// This release copied the files of a project. Applying it again mounts the originals, in a new container.
tests!(from_aa79796, "aa79796", a_cluster_of_the_release_is_upgraded_in_one_step);
tests!(
    from_198f035,
    "198f035",
    a_cluster_of_the_release_is_upgraded_in_one_step,
    a_compose_file_of_the_release_is_applied_again
);
tests!(
    from_6f08f85,
    "6f08f85",
    a_cluster_of_the_release_is_upgraded_in_one_step,
    a_compose_file_of_the_release_is_applied_again
);
tests!(
    from_5864003,
    "5864003",
    a_cluster_of_the_release_is_upgraded_in_one_step,
    a_compose_file_of_the_release_is_applied_again,
    the_release_and_the_current_binary_refuse_each_other
);
tests!(
    from_7f7816c,
    "7f7816c",
    a_cluster_of_the_release_is_upgraded_node_by_node,
    a_compose_file_of_the_release_is_applied_again
);
