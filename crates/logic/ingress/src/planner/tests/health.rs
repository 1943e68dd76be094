//! Tests of replicas whose health check fails after they became ready.

use smr_endpoints::Condition;

use super::*;

fn make_unhealthy(cluster: &mut Cluster, index: u32, node: u64) {
    let key = ReplicaKey::new("shop", "web", index);
    let local = cluster.local.get_mut(&node).unwrap();
    local.set_condition(&key, Some(Condition::Unhealthy));
    let status = json!({"serving": local.replicas[&key], "ports": exposed(80).ingress,
        "routePorts": {HOST: 80}, "ready": true, "container": {"health": "unhealthy"}});
    cluster.put(STATUSES.path((&key, node)), &status);
}

#[test]
fn an_unhealthy_replica_gets_clients_only_while_none_is_healthy() {
    let mut cluster = Cluster::default();
    cluster.define("web", None);
    cluster.start("web", 1, 1, 80);
    cluster.start("web", 2, 2, 80);
    make_unhealthy(&mut cluster, 2, 2);
    for entry in 1..=3 {
        assert_eq!(cluster.plan(entry).routes[0].backends.len(), 1);
        assert_eq!([0, 1].map(|client| cluster.connect(entry, client)), [container(1, 80); 2]);
    }
    make_unhealthy(&mut cluster, 1, 1);
    assert_eq!(cluster.plan(3).routes[0].backends.len(), 2);
    assert_eq!(cluster.targets(3).entry, [node(1), node(2)]);
}
