//! Containers and acknowledged objects survive a node crash at any moment.

use std::{slice, time::Duration};

use smr_integration::{Lab, Node, wait};

use crate::writer::Writer;

const LIMIT: Duration = Duration::from_mins(1);

const THREE: &str = "
prefix: simplecontainer.io/v1
kind: containers
meta: {group: keep, name: three}
spec:
  image: busybox
  tag: latest
  replicas: 3
  args: [sleep, '3600']
  stopSignal: SIGKILL
";

mod main_flow {
    use super::*;

    #[test]
    fn a_killed_node_finds_its_containers_again() {
        let Some(lab) = Lab::require() else { return };
        let mut node = Node::start(&lab, "").unwrap();
        let stranger = lab.docker().run("stranger", "busybox:latest", &["sleep", "3600"]).unwrap();
        node.apply(THREE).unwrap();
        let before = node.wait_running("keep-three-", 3, LIMIT).unwrap();

        node.kill().unwrap();
        node.restart().unwrap();
        wait_for_row(&node, "keep-three-3", "running");
        assert_eq!(node.containers("keep-three-").unwrap(), before, "same ids after kill -9");

        node.stop().unwrap();
        assert_eq!(node.containers("keep-three-").unwrap(), before, "stopping the node stops none");
        node.restart().unwrap();
        wait_for_row(&node, "keep-three-1", "running");
        assert_eq!(node.containers("keep-three-").unwrap(), before, "same ids after a restart");

        node.ok(&["remove", "containers/keep/three", "--wait"]).unwrap();
        assert_eq!(node.containers("keep-").unwrap(), []);
        let state = lab.docker().inspect("stranger").unwrap();
        assert_eq!(state["Id"], stranger.as_str());
        assert_eq!(state["State"]["Running"], true, "what smr did not make, it does not touch");
    }
}

#[test]
fn a_container_that_vanishes_while_the_node_is_down_is_recreated() {
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, "").unwrap();
    node.apply(THREE).unwrap();
    let before = node.wait_running("keep-three-", 3, LIMIT).unwrap();
    node.kill().unwrap();
    lab.docker().remove("keep-three-2").unwrap();
    node.restart().unwrap();
    let after = node.wait_running("keep-three-", 3, LIMIT).unwrap();
    assert_eq!((&before[0], &before[2]), (&after[0], &after[2]), "the others are untouched");
    assert_ne!(before[1].id, after[1].id);
}

fn wait_for_row(node: &Node, replica: &str, state: &str) {
    wait(&format!("{replica} {state} in `ps`"), LIMIT, || {
        let text = node.ok(&["ps"]).map_err(|error| format!("{error:#}"))?;
        let found = text.lines().any(|line| line.contains(replica) && line.contains(state));
        if found { Ok(()) } else { Err(text) }
    })
    .unwrap();
}

#[test]
fn every_acknowledged_object_survives_kills_in_a_stream_of_applies() {
    let Some(lab) = Lab::require() else { return };
    let kills = smr_testkit::size(15, 100);
    let mut node = Node::start(&lab, "").unwrap();
    let writer = Writer::start(slice::from_ref(&node));
    for kill in 0..kills {
        // Kill the node with a write in progress, at a point that varies between rounds.
        writer.wait_for(kill % 4 + 1);
        node.kill().unwrap();
        node.restart().unwrap();
    }
    writer.assert_nothing_lost(&[node]);
}
