//! Alerts fire when a replica cannot start and resolve when it can.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::Duration,
};

use serde_json::Value;
use smr_integration::{Client, Cluster, Lab, Node, Rig, smr_binary, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// One replica that cannot start without the object it looks up.
const WEB: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: shop, name: web}
spec:
  image: busybox
  tag: latest
  args: [sleep, '3600']
  stopSignal: SIGKILL
  configurations: [{group: shop, name: late}]
";

const LATE: &str = "
prefix: simplecontainer.io/v1
kind: configuration
meta: {group: shop, name: late}
spec: {data: {a: b}}
";

/// Reads and answers one webhook request.
fn take(stream: TcpStream, sender: &Sender<Value>) {
    let mut stream = BufReader::new(stream);
    let mut length = 0;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).unwrap();
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        if line.trim().is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).unwrap();
    let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    stream.get_mut().write_all(answer).unwrap();
    sender.send(serde_json::from_slice(&body).unwrap()).unwrap();
}

/// Starts a webhook receiver in the node's network namespace. Returns its port and a channel of
/// messages.
pub(crate) fn receiver(node: &Client, address: &str) -> (u16, Receiver<Value>) {
    let bind = || {
        node.enter().unwrap();
        TcpListener::bind(address).unwrap()
    };
    // Use a separate thread, since entering a namespace is permanent.
    let listener = thread::scope(|scope| scope.spawn(bind).join().unwrap());
    let port = listener.local_addr().unwrap().port();
    let (sender, received) = channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            take(stream, &sender);
        }
    });
    (port, received)
}

#[test]
fn a_replica_that_cannot_start_sends_one_alert_and_one_resolution() {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::prepare(&lab, &smr_binary().unwrap(), "").unwrap();
    let (port, received) = receiver(&node, "127.0.0.1:0");
    let config = format!(
        "[alerts]\nafter = \"1s\"\nwaiting = \"2s\"\nquiet = \"2s\"\n\
         [alerts.receivers.ops]\ntype = \"webhook\"\nurl = \"http://127.0.0.1:{port}/\"\n"
    );
    node.reconfigure(|text| format!("{text}{config}")).unwrap();
    node.restart().unwrap();
    let output = node.ok(&["alerts", "test"]).unwrap();
    assert!(output.contains("responded with 200 OK"), "{output}");
    assert_eq!(received.recv_timeout(LIMIT).unwrap()["test"], true);

    let web = node.file("web.yaml", WEB).unwrap();
    node.ok(&["apply", &web]).unwrap();
    let begun = received.recv_timeout(LIMIT).unwrap();
    assert_eq!(begun["title"], "shop/web-1: pending", "{begun}");
    let reason = begun["begun"][0]["reason"].as_str().unwrap();
    assert!(reason.contains("`configuration/shop/late` does not exist"), "{reason}");
    let listed = node.ok(&["alerts"]).unwrap();
    assert!(listed.contains("containers/shop/shop-web-1"), "{listed}");

    let late = node.file("late.yaml", LATE).unwrap();
    node.ok(&["apply", &late]).unwrap();
    let ended = received.recv_timeout(LIMIT).unwrap();
    assert_eq!(ended["title"], "shop/web-1: resolved", "{ended}");
    assert!(received.try_recv().is_err(), "and nothing else");
    let listed = node.ok(&["alerts", "--output", "name"]).unwrap();
    assert_eq!(listed, "");
}

/// Counts the alerts in this list (`begun` or `ended`) whose object starts with `object`.
fn count(messages: &[Value], list: &str, object: &str) -> usize {
    let alerts = messages.iter().filter_map(|message| message[list].as_array()).flatten();
    alerts.filter(|it| it["object"].as_str().is_some_and(|name| name.starts_with(object))).count()
}

#[test]
fn a_new_leader_resolves_an_alert_that_the_lost_one_fired() {
    const PORT: u16 = 9999;
    let Some(rig) = Rig::require(3) else { return };
    let address = format!("{}:{PORT}", rig.hosts()[0].address());
    let config = format!(
        "[alerts]\nafter = \"1s\"\nwaiting = \"1s\"\nquiet = \"2s\"\n\
     [alerts.receivers.ops]\ntype = \"webhook\"\nurl = \"http://{address}/\"\n"
    );
    let mut cluster = Cluster::form(&rig, &config).unwrap();
    cluster.wait_voters(3).unwrap();
    let (_, received) = receiver(&cluster[1], &address);
    let leader = cluster.leader(1).unwrap();
    let other = leader % 3 + 1;
    let output = cluster[other].ok(&["alerts", "test"]).unwrap();
    assert!(output.contains("responded with 200 OK"), "the leader is asked: {output}");
    let mut messages = vec![received.recv_timeout(LIMIT).unwrap()];
    let web = cluster[other].file("web.yaml", WEB).unwrap();
    cluster[other].ok(&["apply", &web]).unwrap();
    while count(&messages, "begun", "containers/shop/") == 0 {
        messages.push(received.recv_timeout(LIMIT).unwrap());
    }
    // If the leader failed before recording the notification, its successor would send it again.
    wait("the message to be noted", LIMIT, || {
        let text = cluster[other].ok(&["alerts", "--output", "json"]);
        let list = text.map_err(|error| format!("{error:#}"))?;
        let alerts: Value = serde_json::from_str(&list).unwrap_or_default();
        let state = &alerts["items"][0]["told"]["ops"]["state"];
        if state == "begin" { Ok(()) } else { Err(list) }
    })
    .unwrap();
    cluster.node(leader).kill().unwrap();
    while count(&messages, "begun", "node/") == 0 {
        messages.push(received.recv_timeout(LIMIT).unwrap());
    }
    let late = cluster[other].file("late.yaml", LATE).unwrap();
    cluster[other].ok(&["apply", &late]).unwrap();
    while count(&messages, "ended", "containers/shop/") == 0 {
        messages.push(received.recv_timeout(LIMIT).unwrap());
    }
    assert_eq!(count(&messages, "begun", "containers/shop/"), 1, "{messages:?}");
    assert_eq!(count(&messages, "begun", "node/"), 1, "{messages:?}");
    assert_ne!(messages.first().unwrap()["node"], messages.last().unwrap()["node"]);
}

#[test]
fn the_survivor_of_two_servers_notifies_a_receiver_that_was_added_from_a_laptop() {
    let Some(rig) = Rig::require_in_memory(2) else { return };
    let config = "[alerts]\nafter = \"1s\"\nwaiting = \"3s\"\nquiet = \"2s\"\n";
    let mut cluster = Cluster::form(&rig, config).unwrap();
    let address = format!("{}:9999", rig.address_of(2));
    let (_, received) = receiver(&cluster[2], &address);
    assert!(cluster[1].ok(&["status"]).unwrap().contains("Note: nobody is notified"));

    let added =
        cluster[2].ok(&["alerts", "add", "ops", &format!("http://{address}/hunter2")]).unwrap();
    assert_eq!(added, "receiver/ops: added as `webhook`; test: responded with 200 OK\n");
    assert_eq!(received.recv_timeout(LIMIT).unwrap()["test"], true);
    wait("the leader to use it", LIMIT, || {
        let status = cluster[1].ok(&["status"]).unwrap();
        if status.contains("Note:") { Err(status) } else { Ok(()) }
    })
    .unwrap();
    for command in ["alerts", "audit", "status"] {
        assert!(!cluster[1].ok(&[command, "-o", "json"]).unwrap().contains("hunter2"), "{command}");
    }

    cluster.node(1).kill().unwrap();
    let message = received.recv_timeout(LIMIT).unwrap();
    assert_eq!((&message["title"], &message["node"]), (&"cluster: no quorum".into(), &"n2".into()));

    cluster.node(1).restart().unwrap();
    assert_eq!(received.recv_timeout(LIMIT).unwrap()["title"], "cluster: resolved");

    cluster[1].ok(&["alerts", "rm", "ops"]).unwrap();
    assert!(cluster[1].ok(&["alerts", "rm", "ops"]).is_err(), "it is gone");
}
