//! Tests of replicas that stay on a drained or lost node.

use smr_model::{
    Availability, Health, ReasonCode,
    spec::{ContainersSpec, Reschedule},
};
use smr_scheduler::{KeptContainer, Node, Replica, Scheduler, schedule};

use crate::support::*;

fn down(node: Node) -> Node {
    Node { health: Health::Down, down_since: Some(now()), ..node }
}

#[test]
fn a_kept_container_stays_through_a_drain_and_moves_when_its_node_is_lost() {
    use KeptContainer::{Created, Stopped};
    let kept = ContainersSpec { keep_container: true, ..placed(1, |_| {}) };
    let decide = |first: &Node, spec: &ContainersSpec, kept| {
        let web = object("web", spec).with_replicas(vec![Replica { kept, ..on(1, 1) }]);
        let placement = schedule(&cluster(vec![first.clone(), node(2)], vec![web]));
        let decision = &placement.decisions[&key("web", 1)];
        assert_eq!(decision.node() == Some(1), decision.reason().is_some());
        decision.reason().map(|reason| reason.code.clone())
    };
    let drained = Node { availability: Availability::Drain, ..node(1) };
    let stopped = Node { stops_all: true, ..drained.clone() };
    for (first, container, expected) in [
        (&drained, Some(Created), Some(ReasonCode::NodeDrained)),
        (&drained, None, None),
        (&stopped, Some(Created), Some(ReasonCode::StoppedByDrain)),
        (&down(stopped.clone()), Some(Stopped), Some(ReasonCode::StoppedByDrain)),
        (&down(drained.clone()), Some(Created), Some(ReasonCode::NodeUnavailable)),
        // Uncordoned before it has booted.
        (&down(node(1)), Some(Stopped), Some(ReasonCode::StoppedByDrain)),
        (&down(node(1)), Some(Created), None),
    ] {
        assert_eq!(decide(first, &kept, container), expected, "{first:?} {container:?}");
    }
    let always = ContainersSpec { reschedule: Reschedule::Always, ..kept };
    let allowed =
        ContainersSpec { keep_container: true, ..placed(1, |it| it.move_on_drain = true) };
    for spec in [always, allowed] {
        assert_eq!(decide(&drained, &spec, Some(Created)), None);
    }
}

#[test]
fn a_replica_keeps_its_lost_node_until_another_one_fits() {
    let ssd = |id| labelled(id, "disk", "ssd");
    let spec = placed(1, |it| it.constraints = vec!["node.labels.disk==ssd".to_owned()]);
    let beside = placed(1, |it| it.affinity = vec!["containers/shop/web".to_owned()]);
    let workloads = [("app", &beside), ("web", &spec)]
        .map(|(name, spec)| object(name, spec).with_replicas(vec![on(1, 1)]));
    let mut scheduler =
        Scheduler::from_cluster(&cluster(vec![down(ssd(1)), node(2)], workloads.to_vec()));
    scheduler.settle(now());
    assert_eq!(scheduler.replicas_on(1), [key("app", 1), key("web", 1)]);
    scheduler.set_node(ssd(2));
    scheduler.settle(now());
    assert_eq!(scheduler.replicas_on(2), [key("app", 1), key("web", 1)]);
    // A node that would not fit on its return is not waited for.
    let unfit = shown(&cluster(vec![down(node(1)), node(2)], workloads[1..].to_vec()));
    assert!(unfit.starts_with("web-1 (2 nodes: "), "{unfit}");
}

#[test]
fn only_replicas_that_can_move_use_up_the_limit() {
    let ready = |index| Replica { is_ready: true, ..on(index, 1) };
    let nodes = |replicas| {
        let web = object("web", &placed(3, |_| {})).with_replicas(replicas).with_max_moves(Some(1));
        let drained = Node { availability: Availability::Drain, ..node(1) };
        let decisions = schedule(&cluster(vec![drained, node(2)], vec![web])).decisions;
        decisions.values().filter_map(|it| it.node()).collect::<Vec<_>>()
    };
    assert_eq!(
        nodes(vec![Replica { data_on: Some(1), ..ready(1) }, ready(2), ready(3)]),
        [1, 2, 1]
    );
    assert_eq!(
        nodes(vec![ready(1), on(2, 1), on(3, 1)]),
        [1, 2, 2],
        "the only ready one goes last"
    );
}
