//! Restricted workers on real hosts.

mod conversion;
mod failures;
mod isolation;
mod recovery;
mod running;

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use smr_integration::{Cluster, Lab, Node, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Unknown names go to a closed port of the rig instead of the machine's resolver.
const NO_UPSTREAM: &str = "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n";

/// Forms a cluster with workers. The first `managers` hosts are its managers.
fn form<'rig>(rig: &'rig Rig, managers: u32, extra: &str) -> Result<Cluster<'rig>> {
    let mut cluster = Cluster::prepare(rig, &format!("{extra}{NO_UPSTREAM}"))?;
    join(&mut cluster, managers)?;
    Ok(cluster)
}

/// Starts the prepared nodes, all but the first `managers` as workers.
pub(crate) fn join(cluster: &mut Cluster<'_>, managers: u32) -> Result<()> {
    cluster.bootstrap()?;
    let token =
        cluster[1].ok(&["token", "create", "--role", "worker", "--uses", "9", "--quiet"])?;
    let all: Vec<u32> = (1..=cluster.nodes().len() as u32).collect();
    for &number in &all[1..] {
        if number > managers {
            fs::write(cluster[number].dir().with_file_name("token"), &token)?;
        }
        cluster.node(number).restart()?;
    }
    cluster.wait_ready_of(&[1], &all)
}

/// Returns a web server on a node. It serves the secret `vault/NAME` at `/secret` and a random id
/// from its volume at `/data/id`, on the overlay and on a published port.
fn site(name: &str, node: u32, port: u16) -> String {
    format!(
        "
kind: secret
meta: {{group: vault, name: {name}}}
spec: {{data: {{value: secret-of-{name}}}}}
---
kind: volume
meta: {{group: {name}, name: {name}-data}}
spec: {{driver: local}}
---
kind: containers
meta: {{group: {name}, name: web}}
spec:
  image: busybox
  tag: latest
  entrypoint: [sh, -c]
  args:
    - test -s /www/data/id || cat /proc/sys/kernel/random/uuid > /www/data/id;
      echo $KEY > /www/secret; echo started; exec httpd -f -h /www
  envs: ['KEY=(( lookup \"secret/vault/{name}:value\" ))', MARK=variable-of-{name}]
  spread: {{spread: specific, agents: [{node}]}}
  networks: [{{group: internal, name: cluster}}]
  volumes: [{{type: volume, name: {name}-data, mountPoint: /www/data}}]
  ports: [{{container: '80', host: '{port}', mode: ingress}}]
  readiness: [{{tcp: '80'}}]
  stopSignal: SIGKILL
"
    )
}

/// Waits until `url`, requested from a host, answers with `expected`.
fn wait_page(from: &Lab, url: &str, expected: &str) -> Result<()> {
    wait(&format!("`{expected}` at {url}"), LIMIT, || match from.curl(&["-m", "2", url]) {
        Ok(page) if page.trim() == expected => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

/// Returns the start times of a host's running containers, by name and id.
fn started(host: &Lab) -> BTreeMap<String, Value> {
    let running = host.docker().containers(&json!({"status": ["running"]})).unwrap();
    let start = |id: &str| host.docker().inspect(id).unwrap()["State"]["StartedAt"].clone();
    running.iter().map(|it| (format!("{} {}", it.name, it.id), start(&it.id))).collect()
}

/// Returns all files below a directory with their contents.
fn files(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let read = |entry: fs::DirEntry| match entry.path() {
        path if path.is_dir() => files(&path),
        path => fs::read(&path).map(|it| (path.display().to_string(), it)).into_iter().collect(),
    };
    fs::read_dir(dir).into_iter().flatten().flatten().flat_map(read).collect()
}

/// Waits until a node runs as a restricted worker, or as a manager.
fn wait_restricted(node: &Node, is_restricted: bool) -> Result<()> {
    wait("the node's new role", LIMIT, || {
        let listed = node.smrctl(&["list"]).unwrap();
        let has_role = if is_restricted {
            listed.stderr.contains("is a restricted worker, not a manager")
        } else {
            listed.code == 0
        };
        let has_key = node.data_dir().join("pki/data.key").exists();
        if has_role && has_key != is_restricted { Ok(()) } else { Err(listed.stderr) }
    })
    .with_context(|| node.log())
}

/// Runs a subcommand of `smr` with the node's configuration, and returns what it printed.
pub(crate) fn smr(node: &Node, arguments: &[&str]) -> Result<String> {
    let config = node.dir().join("smr.toml");
    let output = node.program("smr").args(arguments).env("SMR_CONFIG", config).output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "smr {arguments:?}: {text}");
    Ok(text)
}
