//! Disaster recovery. When two of three nodes are lost for good, the third serves its local data,
//! recovers alone on request, and accepts new members. When one of three is damaged, the others
//! repair it and are not harmed by anything done to it.

use std::{fs, process::Output, time::Duration};

use smr_integration::{Cluster, Node, Rig, wait};

const OBJECTS: &str = "
kind: secret
meta: {group: keep, name: key}
spec: {data: {value: a2VwdA==}}
---
kind: network
meta: {group: keep, name: wire}
spec: {driver: overlay}
---
kind: containers
meta: {group: keep, name: box}
spec:
  image: smr-examples/busybox
  tag: '1'
  entrypoint: [sleep, '3600']
  stopTimeout: 1s
  replicas: 3
  spread: {spread: uniform}
---
kind: containers
meta: {group: keep, name: home}
spec: {image: smr-examples/busybox, tag: '1', entrypoint: [sleep, '3600'], stopTimeout: 1s}
---
kind: containers
meta: {group: keep, name: bound}
spec:
  image: smr-examples/busybox
  tag: '1'
  entrypoint: [sleep, '3600']
  stopTimeout: 1s
  spread: {spread: specific, agents: [2]}
  networks: [{group: keep, name: wire}]
";

/// A definition that needs a container name and a network that the previous node left behind.
const GLOBAL: &str = "
kind: network
meta: {group: keep, name: wire}
spec: {driver: overlay}
---
kind: containers
meta: {group: keep, name: box}
spec:
  image: smr-examples/busybox
  tag: '1'
  entrypoint: [sleep, '3600']
  stopTimeout: 1s
  replicas: 2
  spread: {spread: uniform}
  placement: {constraints: ['node.name==n2']}
  networks: [{group: keep, name: wire}]
";

/// Forms a cluster with `box` on every node, `home` on the node it was applied at, and `bound` on
/// the second.
fn form(rig: &Rig) -> Cluster<'_> {
    let cluster = Cluster::form(rig, "").unwrap();
    cluster[1].apply(OBJECTS).unwrap();
    wait_each_once(&cluster);
    cluster
}

/// Waits until all replicas are running and no moved replica has a leftover container.
fn wait_each_once(cluster: &Cluster<'_>) {
    let five = |found: &[(String, u32)]| found.len() == 5;
    let what = "five running containers";
    cluster.wait_running(what, "keep-", Duration::from_secs(60), five).unwrap();
}

/// Asserts that the node runs everything that can run without the others, and explains why the rest
/// does not.
fn has_everything(node: &Node) {
    let revealed = node.ok(&["get", "secret/keep/key", "--reveal"]).unwrap();
    assert!(revealed.contains("a2VwdA=="), "{revealed}");
    let found = wait("box and home to run here", Duration::from_secs(60), || {
        let found = node.containers("keep-").map_err(|error| format!("{error:#}"))?;
        let running = |name: &str| {
            found.iter().filter(|it| it.name.starts_with(name) && it.state == "running").count()
        };
        match (running("keep-box"), running("keep-home")) {
            (3, 1) => Ok(found),
            counts => Err(format!("{counts:?}: {found:?}")),
        }
    });
    let found = found.unwrap_or_else(|error| panic!("{error:#}\n{}", node.log()));
    assert!(!found.iter().any(|it| it.name.starts_with("keep-bound")), "{found:?}");
    let pending = node.ok(&["ps"]).unwrap();
    assert!(pending.lines().any(|it| it.contains("bound") && it.contains("pending")), "{pending}");
    node.apply("kind: configuration\nmeta: {group: keep, name: new}\nspec: {data: {a: b}}\n")
        .unwrap();
}

fn container(node: &Node, prefix: &str) -> Vec<String> {
    let found = node.containers(prefix).unwrap();
    found.into_iter().map(|it| it.id).collect()
}

fn recover(node: &Node, more: &[&str]) -> Output {
    let config = node.dir().join("smr.toml").to_string_lossy().into_owned();
    let mut command = node.program("smr");
    command.args(["recover", "--survivor", "--config", &config]).args(more);
    command.output().unwrap()
}

fn shown(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

fn restore(node: &Node, file: &str, phrase: &str, more: &[&str]) -> Output {
    let config = node.dir().join("smr.toml").to_string_lossy().into_owned();
    let mut command = node.program("smr");
    command.args(["backup", "restore", file, "--config", &config, "--passphrase-file", phrase]);
    command.args(more).output().unwrap()
}

/// Corrupts the write-ahead log at a position that is followed by intact records.
fn damage(node: &Node) {
    let logs = fs::read_dir(node.data_dir().join("store/wal")).unwrap();
    let mut logs: Vec<_> = logs.map(|it| it.unwrap().path()).collect();
    logs.retain(|path| path.extension().is_some_and(|it| it == "wal"));
    let log = logs.iter().min().unwrap();
    let mut bytes = fs::read(log).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end / 2] ^= 0xff;
    fs::write(log, bytes).unwrap();
}

/// Starts a node that must refuse to run, and returns its log output.
fn refuses_to_start(cluster: &mut Cluster<'_>, number: u32) -> String {
    let before = cluster[number].log().len();
    cluster.node(number).spawn().unwrap();
    wait("the node to end", Duration::from_secs(30), || {
        if cluster.node(number).is_running() { Err(cluster[number].log()) } else { Ok(()) }
    })
    .unwrap();
    cluster.node(number).kill().unwrap();
    cluster[number].log().split_off(before)
}

/// The second of three nodes is damaged, is refused a restore next to the others, comes back as a
/// stale copy that claims all others were removed, and finally rejoins.
fn a_damaged_member_harms_nobody(cluster: &mut Cluster<'_>, file: &str, phrase: &str) {
    let lines = cluster[2].ok(&["context", "export", "--api", "localhost:1443"]).unwrap();
    let words: Vec<&str> = lines.split_whitespace().collect();
    let own = cluster[1].ok(&["context", "import", "--name", "of-two", words[0], words[1]]);
    own.unwrap();
    cluster[1].ok(&["context", "switch", "n1"]).unwrap();
    cluster[1].ok(&["--context", "of-two", "get", "secret/keep/key", "--reveal"]).unwrap();

    cluster.node(2).stop().unwrap();
    damage(&cluster[2]);
    let message = refuses_to_start(cluster, 2);
    assert!(
        message.contains("is corrupt at offset") && message.contains("smrctl node rm n2"),
        "{message}"
    );
    assert!(!message.contains("backup"), "{message}");
    let record = cluster[2].data_dir().join("node.json");
    let before = fs::read(&record).unwrap();
    let refused = restore(&cluster[2], file, phrase, &["--force"]);
    assert!(!refused.status.success(), "{}", shown(&refused));
    let text = shown(&refused);
    assert!(text.contains("so quorum is not lost") && text.contains("smrctl node rm n2"), "{text}");
    assert_eq!(fs::read(&record).unwrap(), before, "nothing was changed");
    fs::write(&record, "{").unwrap();
    let message = refuses_to_start(cluster, 2);
    assert!(
        message.contains("node.json` is damaged") && !message.contains("restore it"),
        "{message}"
    );

    // An older version restores it anyway, with its original key and ID.
    let (data, aside) = (cluster[2].data_dir(), cluster[2].dir().join("aside"));
    fs::rename(&data, &aside).unwrap();
    let restored = restore(&cluster[2], file, phrase, &[]);
    assert!(restored.status.success(), "{}", shown(&restored));
    for name in ["node.key", "node.pem"] {
        fs::copy(aside.join("pki").join(name), data.join("pki").join(name)).unwrap();
    }
    cluster.node(2).restart().unwrap();
    wait("the others to find out", Duration::from_secs(60), || {
        let events = cluster[1].ok(&["events", "--no-follow"]).map_err(|it| format!("{it:#}"))?;
        if events.contains("runs as a separate cluster") { Ok(()) } else { Err(events) }
    })
    .unwrap();
    cluster.wait_ready_of(&[1, 3], &[1, 3]).unwrap();
    assert!(cluster.node(1).is_running() && cluster.node(3).is_running());
    // The others still remember it after all of them restart.
    for number in [1, 3] {
        cluster.node(number).kill().unwrap();
    }
    cluster.node(1).spawn().unwrap();
    cluster.node(3).spawn().unwrap();
    cluster.node(1).wait_ready().unwrap();
    cluster.node(3).wait_ready().unwrap();
    cluster.wait_ready_of(&[1, 3], &[1, 3]).unwrap();

    cluster.node(2).stop().unwrap();
    let removed = cluster[1].ok(&["node", "rm", "n2", "--force"]).unwrap();
    assert!(removed.contains("revoked: "), "{removed}");
    let out = cluster[1].smrctl(&["--context", "of-two", "get", "secret/keep/key", "--reveal"]);
    assert_ne!(out.unwrap().code, 0, "the administrators of the removed machine are out");
    for dir in [&data, &aside] {
        fs::remove_dir_all(dir).unwrap();
    }
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
    // The node has a new ID.
    cluster[1].apply(&OBJECTS.replace("agents: [2]", "agents: [4]")).unwrap();
    wait_each_once(cluster);
}

#[test]
fn one_survivor_of_three_continues_with_all_data() {
    let Some(rig) = Rig::require_in_memory(3) else { return };
    let mut cluster = form(&rig);

    // Recovery is refused while the node is running or could continue normally.
    let runs = recover(&cluster[3], &["--yes"]);
    assert!(!runs.status.success(), "{}", shown(&runs));
    assert!(shown(&runs).contains("a node is already running in"), "{}", shown(&runs));
    cluster.node(3).stop().unwrap();
    let needless = recover(&cluster[3], &["--yes"]);
    assert!(!needless.status.success(), "{}", shown(&needless));
    assert!(shown(&needless).contains("so quorum is not lost"), "{}", shown(&needless));
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    // On a slow machine, the node may have been down long enough to lose its replicas.
    wait_each_once(&cluster);

    cluster.node(1).kill().unwrap();
    cluster.node(2).kill().unwrap();
    cluster.node(3).stop().unwrap();
    let own = container(&cluster[3], "keep-");
    let before = fs::read(cluster[3].data_dir().join("node.json")).unwrap();
    let asked = recover(&cluster[3], &[]);
    let text = shown(&asked);
    assert_eq!(asked.status.code(), Some(2), "nobody is there to say yes: {text}");
    assert_eq!(text.matches("cannot be queried").count(), 2, "{text}");
    assert!(text.contains("May be lost") && text.contains("--yes"), "{text}");
    assert_eq!(fs::read(cluster[3].data_dir().join("node.json")).unwrap(), before);

    let done = recover(&cluster[3], &["--yes"]);
    assert!(done.status.success(), "{}", shown(&done));
    cluster.node(3).restart().unwrap();
    let three = &cluster[3];
    has_everything(three);
    for id in own {
        assert!(container(three, "keep-").contains(&id), "containers of this node keep running");
    }
    let nodes = three.ok(&["node", "ls"]).unwrap();
    assert!(nodes.contains("n3") && !nodes.contains("n1") && !nodes.contains("n2"), "{nodes}");

    // With empty data directories, the others join as new members.
    let token = three.ok(&["token", "create", "--quiet"]).unwrap();
    fs::write(cluster[2].dir().parent().unwrap().join("token"), token).unwrap();
    let two = cluster.node(2);
    fs::remove_dir_all(two.data_dir()).unwrap();
    let config = two.dir().join("smr.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace(&rig[1].address(), &rig[3].address())).unwrap();
    let left = container(&cluster[2], "keep-");
    assert!(!left.is_empty(), "what ran there runs on without a node");
    let stranger = rig[2].docker().run("stranger", "smr-examples/busybox:1", &["sleep", "3600"]);
    let stranger = stranger.unwrap();
    cluster.node(2).restart().unwrap();
    cluster.wait_ready_of(&[2, 3], &[2, 3]).unwrap();
    // Leftover containers and networks are recognized by their labels and removed.
    let now = container(&cluster[2], "");
    assert!(!left.iter().any(|id| now.contains(id)) && now.contains(&stranger), "{now:?}");
    let events = cluster[3].ok(&["events", "--no-follow"]).unwrap();
    let mut cleaned = events.lines().filter(|it| it.contains("from when this machine was node 2"));
    assert!(cleaned.any(|it| it.contains("wire")), "{events}");
    cluster[2].apply(GLOBAL).unwrap();
}

#[test]
fn a_backup_of_three_nodes_becomes_one_node() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    let phrase = rig[1].dir().join("phrase");
    fs::write(&phrase, "correct horse battery").unwrap();
    let phrase = phrase.to_string_lossy().into_owned();
    let file = rig[1].dir().join("cluster.backup").to_string_lossy().into_owned();
    // Any node can create the backup, not only the leader.
    let mut create = cluster[2].program("smr");
    let created = create.args(["backup", "create", &file, "--passphrase-file", &phrase]).output();
    let created = created.unwrap();
    assert!(created.status.success(), "{}", shown(&created));
    a_damaged_member_harms_nobody(&mut cluster, &file, &phrase);
    cluster[1].ok(&["remove", "secret/keep/key"]).unwrap();
    for number in 1..=3 {
        cluster.node(number).kill().unwrap();
    }

    let own = container(&cluster[1], "keep-");
    let restored = restore(&cluster[1], &file, &phrase, &["--force"]);
    assert!(restored.status.success(), "{}", shown(&restored));
    cluster.node(1).restart().unwrap();
    let one = &cluster[1];
    has_everything(one);
    for id in own {
        assert!(container(one, "keep-").contains(&id), "containers of this node keep running");
    }
    let nodes = one.ok(&["node", "ls"]).unwrap();
    assert!(nodes.contains("n1") && !nodes.contains("n2") && !nodes.contains("n3"), "{nodes}");
}
