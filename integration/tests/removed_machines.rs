//! After each way of removing a machine and the steps in `docs/security.md`, no key in a copy of
//! its files gives access, except the data key.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use jiff::Timestamp;
use smr_client::{Client, Error, Options};
use smr_integration::{Cluster, Node, Rig, wait};
use smr_keyspace::AUTHORITIES;
use smr_pki::{
    Context, Credentials, DataKey, ExposeSecret as _, JoinToken, Role, SealedAuthorities, Subject,
    TrustBundle,
};
use smr_store::Store;
use smr_wire::Code;

const LIMIT: Duration = Duration::from_mins(1);
const ROUTE: &str = "
kind: containers
meta: {group: shop, name: web}
spec: {image: busybox, tag: latest, args: [httpd, -f], stopSignal: SIGKILL, routes: [shop.test]}
";

/// Everything that can be read from the files of a machine, with the help of its data key.
struct Keys {
    /// All private keys, PEM, wherever they were found.
    private: BTreeSet<String>,
    /// The certificates in its files.
    certificates: Vec<Credentials>,
    /// Its join tokens, and a certificate forged with the CA's key.
    until_rotation: Vec<Credentials>,
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Copies the files of a stopped node, and reads every key in them.
fn read_keys(node: &Node<'_>, id: u64) -> Keys {
    let copy = tempfile::tempdir().unwrap();
    let sources = [node.data_dir(), node.dir().join("home")];
    assert!(
        Command::new("cp").arg("-a").args(sources).arg(copy.path()).status().unwrap().success()
    );
    let paths = files(copy.path()).into_iter().chain([node.dir().with_file_name("token")]);
    let texts = paths.filter(|path| path.is_file()).filter_map(|it| fs::read_to_string(it).ok());
    let mut texts: Vec<String> = texts.collect();
    let contexts = smr_pki::ContextStore::open(copy.path().join("home/.smrctl/contexts"));
    for name in contexts.list().unwrap() {
        texts.push(contexts.get(&name).unwrap().bundle().expose_secret().to_owned());
    }

    let data_key = DataKey::load(&copy.path().join("data/pki/data.key")).unwrap().unwrap();
    let records = block_on(async {
        let mut options = smr_store::Options::new(copy.path().join("data/store"));
        (options.node_id, options.bootstrap) = (id, false);
        let store = Store::open(options).await.unwrap();
        let records = store.list("/").unwrap().kvs;
        store.shutdown().await;
        records
    });
    let (now, mut until_rotation) = (Timestamp::now(), Vec::new());
    for kv in records {
        if kv.key == AUTHORITIES.as_str() {
            let sealed: SealedAuthorities = serde_json::from_slice(&kv.value).unwrap();
            let set = sealed.decrypt(&data_key).unwrap();
            texts.push(set.active().key().to_pem().expose_secret().to_owned());
            let subject = Subject::user("forged", Role::Admin).unwrap();
            until_rotation.push(set.issue(&subject, LIMIT * 60, now).unwrap());
        }
        let value = String::from_utf8_lossy(&kv.value);
        let plain = value.split('"').filter_map(|text| data_key.decrypt(&kv.key, text).ok());
        texts.extend(plain.map(|it| String::from_utf8_lossy(it.expose_secret()).into_owned()));
    }
    let tokens = texts.iter().filter_map(|text| JoinToken::parse(text.trim(), now).ok());
    until_rotation.extend(tokens.map(|token| token.credentials().clone()));
    let pem = smr_model::pattern::trusted_regex("-----BEGIN PRIVATE KEY-----[^-]+");
    let private = texts.iter().flat_map(|text| pem.find_iter(text));
    Keys {
        private: private.map(|found| found.as_str().to_owned()).collect(),
        certificates: texts.iter().filter_map(|it| Credentials::from_bundle(it, "").ok()).collect(),
        until_rotation,
    }
}

/// Returns whether the node's API authenticates the holder of `credentials`.
fn is_accepted(node: &Node<'_>, credentials: &Credentials) -> bool {
    // The client must trust the node, so that a failure is the node's decision.
    let trusted = fs::read_to_string(node.data_dir().join("pki/ca.crt")).unwrap();
    let trusted = TrustBundle::from_pem(&trusted, "ca.crt").unwrap();
    let bundle = credentials.clone().with_authorities(trusted).bundle();
    let context = Context::new("copy", "localhost:1443", bundle).unwrap();
    let host: &smr_integration::Client = node;
    let request = || {
        host.enter().unwrap();
        block_on(async { Client::new(&context, Options::default()).unwrap().nodes().await })
    };
    match std::thread::scope(|scope| scope.spawn(request).join().unwrap()) {
        Ok(_) => true,
        Err(Error::Tls { .. } | Error::Lost { .. }) => false,
        Err(error) if error.code() == Some(Code::Unauthenticated) => false,
        Err(error) if error.code() == Some(Code::Forbidden) => true,
        Err(error) => panic!("{error:?}"),
    }
}

fn wait_until_rejected(node: &Node<'_>, all: &[Credentials]) {
    for credentials in all {
        let accepted = || Err(format!("{:?} is accepted", credentials.identity()));
        let check = || if is_accepted(node, credentials) { accepted() } else { Ok(()) };
        wait("the rejection", LIMIT, check).unwrap();
    }
}

/// Waits until the output of `smrctl` satisfies `check`.
fn wait_for(node: &Node<'_>, line: &str, check: impl Fn(&str) -> bool) {
    let arguments: Vec<&str> = line.split(' ').collect();
    let seen = wait(line, LIMIT, || {
        let output = node.ok(&arguments).map_err(|error| format!("{error:#}"))?;
        if check(&output) { Ok(()) } else { Err(output) }
    });
    seen.unwrap();
}

/// Runs `smr` with the node's configuration, and returns its notes.
fn smr(node: &Node<'_>, line: &str) -> String {
    let output = node.program("smr").args(line.split(' ')).args(["--config", "smr.toml"]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Copies the files of the second of two nodes, lets `remove` remove it, and tries the copy.
fn check_removal(remove: impl FnOnce(&mut Cluster<'_>)) {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster[1].apply(ROUTE).unwrap();
    cluster[1].docker_ok(&["swarm", "join-token", "worker"]).unwrap();
    let issued =
        |count| move |events: &str| events.matches("shop.test: valid until").count() == count;
    wait_for(&cluster[2], "events --no-follow", issued(1));
    let has_second = |peers: &str| peers.contains("\"n2\"");
    wait_for(&cluster[1], "net peers --output json", has_second);
    cluster.node(2).stop().unwrap();
    let copy = read_keys(&cluster[2], 2);
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().unwrap();
    // Node and administrator; two tokens and the forgery; those two, both CAs and the route.
    assert!(copy.certificates.len() >= 2 && copy.until_rotation.len() >= 3);
    assert!(copy.private.len() >= 5);
    for credentials in copy.certificates.iter().chain(&copy.until_rotation) {
        assert!(is_accepted(&cluster[1], credentials), "{:?}", credentials.identity());
    }

    remove(&mut cluster);
    let first = &cluster[1];
    wait_until_rejected(first, &copy.certificates);
    wait_for(first, "net peers --output json", |peers| !peers.contains("publicKey"));
    let rotated = first.smrctl(&["cert", "rotate-ca", "--force"]).unwrap();
    assert!(rotated.code == 0 && rotated.stderr.contains("the data key"), "{rotated:?}");
    wait_until_rejected(first, &copy.until_rotation);
    first.ok(&["cert", "rotate-ca", "routes"]).unwrap();
    wait_for(first, "events --no-follow", issued(2));
    cluster.node(1).stop().unwrap();
    let current = read_keys(&cluster[1], 1);
    assert!(current.private.len() >= 5 && current.private.is_disjoint(&copy.private));
}

#[test]
fn after_node_rm() {
    check_removal(|cluster| {
        cluster.node(2).stop().unwrap();
        wait_for(&cluster[1], "node rm n2", |_| true);
    });
}

#[test]
fn after_node_rm_of_a_running_node() {
    check_removal(|cluster| drop(cluster[1].ok(&["node", "rm", "--force", "n2"]).unwrap()));
}

#[test]
fn after_docker_node_rm() {
    check_removal(|cluster| {
        cluster[1].docker_ok(&["node", "demote", "n2"]).unwrap();
        cluster[1].docker_ok(&["node", "rm", "--force", "n2"]).unwrap();
    });
}

#[test]
fn after_docker_swarm_leave() {
    check_removal(|cluster| drop(cluster[2].docker_ok(&["swarm", "leave", "--force"]).unwrap()));
}

#[test]
fn after_a_recovery() {
    check_removal(|cluster| {
        cluster.node(2).kill().unwrap();
        cluster.node(1).stop().unwrap();
        let notes = smr(&cluster[1], "recover --survivor --yes --force");
        assert!(notes.contains("credentials of node 2"), "{notes}");
        cluster.node(1).restart().unwrap();
    });
}

#[test]
fn after_a_restore() {
    check_removal(|cluster| {
        cluster[1]
            .program("smr")
            .args(["backup", "create", "saved", "--no-passphrase"])
            .output()
            .unwrap();
        cluster.node(2).kill().unwrap();
        cluster.node(1).stop().unwrap();
        let notes = smr(&cluster[1], "backup restore saved --force");
        assert!(notes.contains("administrator certificates"), "{notes}");
        cluster.node(1).restart().unwrap();
    });
}
