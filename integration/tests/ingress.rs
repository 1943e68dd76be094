//! Clients outside the cluster reach replicas through every node: by published ports, and by host
//! names over HTTPS. Adjacent hosts run different Docker versions, so all three are covered.

mod acme;
mod changes;
mod drains;
mod entrances;
mod guards;
mod ports;
mod releases;
mod routes;
mod tls;
mod traefik;
mod traefik_labels;

use std::{
    net::{SocketAddr, TcpListener, TcpStream},
    process::Command,
    time::Duration,
};

use smr_integration::{Cluster, Rig, in_network, wait};

const LIMIT: Duration = Duration::from_mins(2);
/// The client timeout. A port or route without a ready replica holds clients for ten seconds.
const PATIENCE: Duration = Duration::from_secs(15);
/// The number of the client's machine, which is on the switch but not in the cluster.
const CLIENT: u32 = 9;

/// Starts three hosts and the client's machine. Returns the PID of the client's network namespace.
fn rig_with_client() -> Option<(Rig, u32)> {
    let mut rig = Rig::require(3)?;
    let client = rig.add_bare_machine(CLIENT).unwrap();
    Some((rig, client))
}

/// Returns the first code block in a section of the HTTPS guide.
fn guide_block(heading: &str) -> &'static str {
    let section =
        include_str!("../../docs/https.md").split_once(&format!("\n## {heading}\n")).unwrap().1;
    section.split("```").nth(1).unwrap().split_once('\n').unwrap().1
}

fn socket_address(rig: &Rig, host: u32, port: u16) -> SocketAddr {
    SocketAddr::new(rig[host].address().parse().unwrap(), port)
}

/// Returns idle containers on Docker's default bridge, whose network namespaces host the test's
/// sockets. `more` has further lines of the specification.
fn idle_containers(name: &str, nodes: &[u32], more: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  replicas: {}\n  \
         spread: {{spread: specific, agents: {nodes:?}}}\n  args: [sleep, '3600']\n  stopSignal: SIGKILL\n  {more}\n---\n",
        nodes.len()
    )
}

/// Applies containers whose routes the test itself will listen on, so that `--wait` would not end.
fn apply_before_listening(client: &smr_integration::Client, text: &str) {
    client.ok(&["apply", &client.file("idle.yaml", text).unwrap()]).unwrap();

    let replicas = text.lines().filter_map(|line| line.strip_prefix("  replicas: "));
    let wanted: usize = replicas.map(|count| count.parse::<usize>().unwrap()).sum();
    wait("the replicas", LIMIT, || {
        let listed = client.ok(&["ps", "-o", "json"]).map_err(|error| error.to_string())?;
        if listed.matches("\"ready\": true").count() >= wanted { Ok(()) } else { Err(listed) }
    })
    .unwrap();
}

/// Returns the first connection that sends something. A node checks a route's port with one that does not.
fn accept_request(server: &TcpListener) -> TcpStream {
    server.incoming().flatten().find(|it| it.peek(&mut [0]).is_ok_and(|count| count > 0)).unwrap()
}

/// Runs `curl` in a network namespace, with every host name leading to one host of the rig.
fn curl(namespace: u32, rig: &Rig, host: u32, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("curl");
    command.args(["-sS", "--noproxy", "*", "--max-time", "20", "--connect-to"]);
    command.arg(format!("::{}:", rig[host].address())).args(arguments);
    let output = in_network(namespace, || command.output().unwrap());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Waits until `check` returns a text that contains `expected`, and returns that text.
fn wait_for_text(expected: &str, mut check: impl FnMut() -> Result<String, String>) -> String {
    wait(&format!("`{expected}`"), LIMIT, || {
        check().and_then(|text| if text.contains(expected) { Ok(text) } else { Err(text) })
    })
    .unwrap()
}

/// Waits until `net status` on a node contains this text.
fn wait_for_net_status(cluster: &Cluster<'_>, node: u32, expected: &str) {
    wait_for_text(expected, || {
        cluster[node].ok(&["net", "status", "-o", "json"]).map_err(|error| error.to_string())
    });
}
