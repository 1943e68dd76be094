//! New replicas whose volume has the name of a removed one.

use smr_keyspace::VOLUME_REMOVALS;

use super::*;

#[test]
fn a_new_replica_waits_until_a_live_node_has_deleted_its_volume() {
    for options in ["", ", readOnly: true"] {
        let mut cluster = Cluster::new(1);
        let row = VOLUME_REMOVALS.path((1, "data"));
        cluster.put(row.clone(), &"any value");

        let mount =
            format!("  volumes: [{{type: volume, name: data, mountPoint: /data{options}}}]\n");
        cluster.define("web", 1, &mount);
        cluster.settle();
        let waiting = cluster.assignment(&web(1));
        assert_eq!(waiting.node, None);
        assert!(waiting.reason.as_ref().unwrap().message.contains("n1 has yet to delete"));

        cluster.controller.apply(&row, None, cluster.now);
        cluster.settle();
        assert_eq!(cluster.place(1).0, Some(1));
    }
}

#[test]
fn the_last_status_of_a_down_node_does_not_pin_a_new_replica_to_removed_data() {
    for name in ["data", "renamed"] {
        let mut cluster = Cluster::new(3);
        cluster.list(3, &[]);

        // What remains of the removed service, whose node cannot withdraw its status.
        cluster.report(1, 3, 1, ReplicaState::Running);
        let (since, cause) = (cluster.now, Some(DownCause::Silence));
        let health = NodeHealth { state: Health::Down, since, cause, message: String::new() };
        cluster.put(HEALTH.path(3), &health);
        cluster.put(VOLUME_REMOVALS.path((3, "data")), &"any value");
        cluster.settle();

        let mount = format!("  volumes: [{{type: volume, name: {name}, mountPoint: /data}}]\n");
        cluster.define("web", 1, &mount);
        cluster.settle();
        cluster.list(2, &[]);
        cluster.settle();
        assert_eq!(cluster.place(1).0, Some(1), "{:?}", cluster.assignment(&web(1)));
    }
}
