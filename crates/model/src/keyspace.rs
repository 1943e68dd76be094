//! Where things lie in the keyspace: keys built and taken apart in one place.
//!
//! Elements never contain `/` (definitions with such names are refused), except that the prefix of
//! an object is two elements, prefix and version.
//!
//! Values are JSON.
//!
//! | key | value | written by |
//! | --- | --- | --- |
//! | `/smr/object/<prefix>/<version>/<kind>/<group>/<name>` | definition, uid, generation, home node; confidential values and variables encrypted | who applies |
//! | `/smr/history/<object>/<generation>` | the same record, last 10 generations and those that replicas still run; of secrets and the like the versions that were in use | who applies |
//! | `/smr/name/<kind>/<name>` | which object has a name on the engines | who applies |
//! | `/smr/restart/<group>/<name>/<index>` | token of the last restart that was asked for | users |
//! | `/smr/replica-stop/<group>/<name>` | `StoppedReplicas`: which replicas `smrctl stop` has stopped | users |
//! | `/smr/replica/<group>/<name>/<index>` | `Assignment`: node or reason, generation | leader |
//! | `/smr/rollout/<group>/<name>` | `Rollout`: from, to, state, what was changed | leader; users by compare-and-set |
//! | `/smr/service-address/<group>/<name>` | `ServiceAddresses`: the virtual address of an object in each of its networks; only objects with `endpoint: vip` have one | who applies; leader |
//! | `/smr/service-address-former/<group>/<name>` | `FormerServiceAddresses`: what an object had until it was removed; kept for a day | who removes; leader |
//! | `/smr/gitops/<group>/<name>` | `GitopsStatus`: what a repository says beside what is stored; values of variables encrypted | leader |
//! | `/smr/gitops-request/<group>/<name>/<action>` | that somebody wants a refresh or a sync | who asks; the leader removes it |
//! | `/smr/alert/<object>`, `/smr/alert-receivers` | something that is wrong, and who was told of it; how receivers do | leader |
//! | `/smr/location/<group>/<name>/<index>` | `ReplicaVolumes`: which node has which volume of a replica | agent of that node, before anything is written to it |
//! | `/smr/volume-claim/<slot>` | nothing; its revision orders the first claims of a volume | the agent that claims |
//! | `/smr/project/<group>` | objects that a Compose project had when it was applied last, and those before that still exist | who applies |
//! | `/smr/health/<id>` | verdict on a node, only on change | leader |
//! | `/smr/status/containers/<group>/<name>/<index>/<id>` | status of a replica on a node | agent of that node; of removed nodes, the leader removes it |
//! | `/smr/node/<id>` | version, addresses, labels, capacity | that node |
//! | `/smr/member/<id>`, `/smr/instance/<id>`, `/smr/trust/<id>` | name, addresses, key, epoch; run of the process; trusted authorities | join, that node |
//! | `/smr/removed/<id>` | a removed member; the id is never used again | administrators |
//! | `/smr/forked/<id>` | when a member was found to be a cluster of its own; nobody believes it that others were removed | who hears it |
//! | `/smr/ground/<id>` | what a host needs for itself: addresses, routers, name servers, ports, data directory; objects are compared with it | that node |
//! | `/smr/inventory/<id>` | `Inventory`: networks and volumes that a node has not, or not as written | agent of that node |
//! | `/smr/volumes/<id>` | `NodeVolumes`: the named volumes of a node's engine, and what was found out for a search | agent of that node; `volume forget` marks what does not count |
//! | `/smr/image/<name>` | `PushedImage`: which image a tag means that somebody pushed to the cluster | who pushes |
//! | `/smr/node-settings/<id>`, `/smr/cluster/settings` | availability, labels; voters, rebalance, down_after | administrators |
//! | `/smr/token/<id>`, `/smr/certificate/<serial>`, `/smr/revoked/<serial>` | join tokens (without their keys), issued and revoked certificates | administrators, join, nodes |
//! | `/smr/dashboard-link/<id>` | whom a link signs in at the dashboard, and whether that is done; the id is a keyed digest of its code | who asks for it; the node that is shown it |
//! | `/coreos.com/network/config`, `/coreos.com/network/subnets/<subnet>` | the overlay's range; who leases which part (`cluster` and networks with driver `overlay`), with its key, flannel's JSON | first node, `net set`; that node |
//! | `/smr/mesh/<id>` | `smr_mesh::LinkReport`: whom a node does not reach, and where it sees others than their leases say | that node |
//! | `/smr/mesh-keys/<id>`, `/smr/mesh-rotate/<id>` | how much of a change of keys a node has applied; that it is asked for another key | that node; administrators |
//! | `/smr/cluster/id`, `/smr/cluster/recovered`, `/smr/cluster/authorities` | id; recovery mark; authorities, keys sealed | founder, administrators |
//! | `/smr/event/<id>/<slot>` | events of one transaction; 2048 slots per node, the oldest is written over | who does something |
//!
//! A revision is given to every transaction that changes something. History is kept for `store.keep_revisions` revisions; an older watch or event stream
//! is told `compacted` and starts over. How the keyspace lies in ordered storage is in `smr-state`'s `layout.rs`; entries, snapshots and backups carry
//! a format number.

use crate::{Kind, ObjectKey, ReplicaKey};

/// Every object.
pub const OBJECTS: &str = "/smr/object/";
/// Status of every replica.
pub const STATUSES: &str = "/smr/status/containers/";
/// Every node.
pub const NODES: &str = "/smr/node/";
/// Every restart token.
pub const RESTARTS: &str = "/smr/restart/";
/// The stopped replicas of every object that has some.
pub const STOPS: &str = "/smr/replica-stop/";
/// Every assignment of a replica to a node.
pub const ASSIGNMENTS: &str = "/smr/replica/";
/// Former definitions of objects, by generation.
pub const HISTORY: &str = "/smr/history/";
/// Where the data of every replica are.
pub const LOCATIONS: &str = "/smr/location/";
/// Every rollout.
pub const ROLLOUTS: &str = "/smr/rollout/";
/// The virtual addresses of every `containers` object that has some.
pub const SERVICE_ADDRESSES: &str = "/smr/service-address/";
/// The virtual addresses that objects had until they were removed.
pub const FORMER_SERVICE_ADDRESSES: &str = "/smr/service-address-former/";
/// What is known of every repository.
pub const GITOPS: &str = "/smr/gitops/";
/// What was asked of repositories and is not done yet.
pub const GITOPS_REQUESTS: &str = "/smr/gitops-request/";
/// Everything that is wrong, or was lately.
pub const ALERTS: &str = "/smr/alert/";
/// Who is told of alerts.
pub const ALERT_RECEIVERS: &str = "/smr/alert-receivers";
/// The leader's verdict on every node.
pub const HEALTH: &str = "/smr/health/";
/// What administrators say about nodes.
pub const NODE_SETTINGS: &str = "/smr/node-settings/";
/// Every member of the cluster.
pub const MEMBERS: &str = "/smr/member/";
/// Every member that was removed; the ids are never used again.
pub const REMOVED: &str = "/smr/removed/";
/// Every member that became a cluster of its own.
pub const FORKED: &str = "/smr/forked/";
/// Every join token.
pub const TOKENS: &str = "/smr/token/";
/// Every certificate that was issued, by serial.
pub const CERTIFICATES: &str = "/smr/certificate/";
/// Serials of revoked certificates.
pub const REVOKED: &str = "/smr/revoked/";
/// Which authorities nodes say they trust.
pub const TRUST: &str = "/smr/trust/";
/// Which run of its process registered a member last.
pub const INSTANCES: &str = "/smr/instance/";
/// The id of the cluster.
pub const CLUSTER_ID: &str = "/smr/cluster/id";
/// When a member went on alone, after a recovery or with a backup: written once, never removed.
pub const CLUSTER_RECOVERED: &str = "/smr/cluster/recovered";
/// The authorities of the cluster, keys sealed.
pub const AUTHORITIES: &str = "/smr/cluster/authorities";
/// Settings of the cluster.
pub const CLUSTER_SETTINGS: &str = "/smr/cluster/settings";
/// Every slot of every node's ring of events.
pub const EVENTS: &str = "/smr/event/";
/// Names on the engine, each with the key of the object that has it.
pub const NAMES: &str = "/smr/name/";
/// What every node has applied of the WireGuard keys of others.
pub const KEYS_APPLIED: &str = "/smr/mesh-keys/";
/// Nodes that somebody asked for another WireGuard key.
pub const KEY_REQUESTS: &str = "/smr/mesh-rotate/";
/// What every node needs for itself.
pub const GROUNDS: &str = "/smr/ground/";
/// What became of networks and volumes on every node.
pub const INVENTORIES: &str = "/smr/inventory/";
/// The named volumes of every node's engine.
pub const VOLUMES: &str = "/smr/volumes/";
/// What tags mean that were pushed to the cluster.
pub const IMAGES: &str = "/smr/image/";
/// Every link to the dashboard of a node.
pub const DASHBOARD_LINKS: &str = "/smr/dashboard-link/";
/// Number of slots in a node's ring of events; the oldest slot is written over.
pub const EVENT_SLOTS: u64 = 2048;

/// The key of what a tag means; `name` is the full one, as [`crate::full_image_name`] has it.
pub fn image(name: &str) -> String {
    // No name of an image has a `!`, and no element of a key a `/`.
    format!("{IMAGES}{}", name.replace('/', "!"))
}

/// The key of an object.
pub fn object(key: &ObjectKey) -> String {
    format!("{OBJECTS}{}/{}/{}/{}", key.prefix, key.kind, key.group, key.name)
}

/// The object a key belongs to.
pub fn parse_object(key: &str) -> Option<ObjectKey> {
    let elements: [&str; 5] = elements(key.strip_prefix(OBJECTS)?)?;
    let [prefix, version, kind, group, name] = elements;
    let kind = Kind::ALL.into_iter().find(|k| k.as_str() == kind)?;
    Some(ObjectKey {
        prefix: format!("{prefix}/{version}"),
        kind,
        group: group.to_owned(),
        name: name.to_owned(),
    })
}

/// The longest common start of the keys of objects that may match; what is `None` matches all.
pub fn objects_prefix(prefix: Option<&str>, kind: Option<Kind>, group: Option<&str>) -> String {
    let mut text = OBJECTS.to_owned();
    let kind = kind.map(Kind::as_str);
    for element in [prefix, kind, group] {
        let Some(element) = element else { break };
        text.push_str(element);
        text.push('/');
    }
    text
}

/// The key of the status a node has of a replica. A replica that moves has one on each of the two nodes
/// for a while; the one of the node it is assigned to counts.
pub fn status(replica: &ReplicaKey, node: u64) -> String {
    format!("{STATUSES}{}/{node}", replica_path(replica))
}

/// The replica and the node a status key belongs to.
pub fn parse_status(key: &str) -> Option<(ReplicaKey, u64)> {
    let (replica, node) = key.strip_prefix(STATUSES)?.rsplit_once('/')?;
    Some((parse_replica(replica)?, node.parse().ok()?))
}

/// The start of the keys of the statuses of a replica.
pub fn statuses_of(replica: &ReplicaKey) -> String {
    format!("{STATUSES}{}/", replica_path(replica))
}

/// The key of a replica's assignment.
pub fn assignment(replica: &ReplicaKey) -> String {
    format!("{ASSIGNMENTS}{}", replica_path(replica))
}

/// The replica an assignment key belongs to.
pub fn parse_assignment(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(ASSIGNMENTS)?)
}

/// The key that tells where the data of a replica are.
pub fn location(replica: &ReplicaKey) -> String {
    format!("{LOCATIONS}{}", replica_path(replica))
}

/// The replica a key of [`LOCATIONS`] belongs to.
pub fn parse_location(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(LOCATIONS)?)
}

/// The start of the keys of the former definitions of an object.
pub fn history_of(key: &ObjectKey) -> String {
    format!("{HISTORY}{}/{}/{}/{}/", key.prefix, key.kind, key.group, key.name)
}

/// The key of the definition an object had at a generation.
pub fn history(key: &ObjectKey, generation: u64) -> String {
    format!("{}{generation:010}", history_of(key))
}

/// The object and the generation a key of a former definition belongs to.
pub fn parse_history(key: &str) -> Option<(ObjectKey, u64)> {
    let (object, generation) = key.strip_prefix(HISTORY)?.rsplit_once('/')?;
    Some((parse_object(&format!("{OBJECTS}{object}"))?, generation.parse().ok()?))
}

/// The key of the rollout of a `containers` object.
pub fn rollout(group: &str, name: &str) -> String {
    format!("{ROLLOUTS}{group}/{name}")
}

/// Group and name of the `containers` object a rollout key belongs to.
pub fn parse_rollout(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(ROLLOUTS)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// The key of the virtual addresses of a `containers` object.
pub fn service_addresses(group: &str, name: &str) -> String {
    format!("{SERVICE_ADDRESSES}{group}/{name}")
}

/// Group and name of the `containers` object whose virtual addresses a key has.
pub fn parse_service_addresses(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(SERVICE_ADDRESSES)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// The key of the virtual addresses that a `containers` object had until it was removed.
pub fn former_service_addresses(group: &str, name: &str) -> String {
    format!("{FORMER_SERVICE_ADDRESSES}{group}/{name}")
}

/// Group and name of the `containers` object whose former virtual addresses a key has.
pub fn parse_former_service_addresses(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(FORMER_SERVICE_ADDRESSES)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// The key of what is known of the repository of a `gitops` object.
pub fn gitops(group: &str, name: &str) -> String {
    format!("{GITOPS}{group}/{name}")
}

/// Group and name of the `gitops` object a key of [`GITOPS`] belongs to.
pub fn parse_gitops(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(GITOPS)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// The key of an action that was asked of a repository.
pub fn gitops_request(group: &str, name: &str, action: &str) -> String {
    format!("{GITOPS_REQUESTS}{group}/{name}/{action}")
}

/// Group and name of the `gitops` object, and the action, of a key of [`GITOPS_REQUESTS`].
pub fn parse_gitops_request(key: &str) -> Option<(String, String, &str)> {
    let [group, name, action] = elements(key.strip_prefix(GITOPS_REQUESTS)?)?;
    Some((group.to_owned(), name.to_owned(), action))
}

/// The key of the alert about an object.
pub fn alert(object: &str) -> String {
    format!("{ALERTS}{object}")
}

/// The key of a node's health.
pub fn health(id: u64) -> String {
    format!("{HEALTH}{id}")
}

/// The key of a node's settings.
pub fn node_settings(id: u64) -> String {
    format!("{NODE_SETTINGS}{id}")
}

/// The key of a member.
pub fn member(id: u64) -> String {
    format!("{MEMBERS}{id}")
}

/// The key of the list of what a Compose project is made of.
pub fn project(group: &str) -> String {
    format!("/smr/project/{group}")
}

/// The key that tells that a member was removed.
pub fn removed(id: u64) -> String {
    format!("{REMOVED}{id}")
}

/// The key that tells that a member became a cluster of its own.
pub fn forked(id: u64) -> String {
    format!("{FORKED}{id}")
}

/// The node at the end of a key of [`HEALTH`], [`NODE_SETTINGS`], [`MEMBERS`] or [`REMOVED`].
pub fn parse_id(prefix: &str, key: &str) -> Option<u64> {
    key.strip_prefix(prefix)?.parse().ok()
}

/// The key that reserves a name on the engine for one object of a kind.
pub fn engine_name(kind: Kind, name: &str) -> String {
    format!("{NAMES}{kind}/{name}")
}

/// The key of what a node says it trusts.
pub fn trust(id: u64) -> String {
    format!("{TRUST}{id}")
}

/// The key of the run of its process that registered a member last.
pub fn instance(id: u64) -> String {
    format!("{INSTANCES}{id}")
}

/// The key of what a node has applied of the WireGuard keys of others.
pub fn keys_applied(id: u64) -> String {
    format!("{KEYS_APPLIED}{id}")
}

/// The key that asks a node for another WireGuard key.
pub fn key_request(id: u64) -> String {
    format!("{KEY_REQUESTS}{id}")
}

/// The key of what a node needs for itself.
pub fn ground(id: u64) -> String {
    format!("{GROUNDS}{id}")
}

/// The key of what became of networks and volumes on a node.
pub fn inventory(id: u64) -> String {
    format!("{INVENTORIES}{id}")
}

/// The key of the named volumes of a node's engine.
pub fn volumes(id: u64) -> String {
    format!("{VOLUMES}{id}")
}

/// The key that the first claim of a volume writes, so that two nodes cannot both succeed. Volumes share 256 such keys, which
/// therefore need no garbage collection. All versions must compute the same one.
pub fn volume_claim(volume: &str) -> String {
    let slot = volume.bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    format!("/smr/volume-claim/{slot}")
}

/// The key of a join token.
pub fn token(id: &str) -> String {
    format!("{TOKENS}{id}")
}

/// The key of a link to the dashboard of a node.
pub fn dashboard_link(id: &str) -> String {
    format!("{DASHBOARD_LINKS}{id}")
}

/// The key of an issued certificate; the serial is hexadecimal.
pub fn certificate(serial: &str) -> String {
    format!("{CERTIFICATES}{serial}")
}

/// The key that tells that a certificate is revoked; the serial is hexadecimal.
pub fn revoked(serial: &str) -> String {
    format!("{REVOKED}{serial}")
}

/// The key of a replica's restart token.
pub fn restart(replica: &ReplicaKey) -> String {
    format!("{RESTARTS}{}", replica_path(replica))
}

/// The start of the keys of the restart tokens of an object's replicas.
pub fn restarts_of(group: &str, name: &str) -> String {
    format!("{RESTARTS}{group}/{name}/")
}

/// The replica a restart key belongs to.
pub fn parse_restart(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(RESTARTS)?)
}

/// The key that says which replicas of a `containers` object are stopped.
pub fn stop(group: &str, name: &str) -> String {
    format!("{STOPS}{group}/{name}")
}

/// The `containers` object that a key of [`STOPS`] belongs to.
pub fn parse_stop(key: &str) -> Option<ObjectKey> {
    let [group, name] = elements(key.strip_prefix(STOPS)?)?;
    Some(ObjectKey::new(Kind::Containers, group, name))
}

/// The key of a node.
pub fn node(id: u64) -> String {
    format!("{NODES}{id}")
}

/// The node a key belongs to.
pub fn parse_node(key: &str) -> Option<u64> {
    key.strip_prefix(NODES)?.parse().ok()
}

/// The start of the keys of a node's ring of events.
pub fn events_of(node: u64) -> String {
    format!("{EVENTS}{node}/")
}

/// The key of a slot in a node's ring of events.
pub fn event(node: u64, slot: u64) -> String {
    format!("{EVENTS}{node}/{:05}", slot % EVENT_SLOTS)
}

/// Node and slot of a key in a ring of events.
pub fn parse_event(key: &str) -> Option<(u64, u64)> {
    let [node, slot] = elements(key.strip_prefix(EVENTS)?)?;
    Some((node.parse().ok()?, slot.parse().ok()?))
}

fn replica_path(replica: &ReplicaKey) -> String {
    format!("{}/{}/{}", replica.group, replica.name, replica.index)
}

fn parse_replica(path: &str) -> Option<ReplicaKey> {
    let [group, name, index] = elements(path)?;
    Some(ReplicaKey::new(group, name, index.parse().ok()?))
}

fn elements<const N: usize>(path: &str) -> Option<[&str; N]> {
    let mut parts = path.split('/');
    let mut found = [""; N];
    for element in &mut found {
        *element = parts.next().filter(|part| !part.is_empty())?;
    }
    parts.next().is_none().then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_back_as_what_they_were_built_from() {
        let mut key = ObjectKey::new(Kind::Secret, "shop", "db");
        assert_eq!(object(&key), "/smr/object/simplecontainer.io/v1/secret/shop/db");
        assert_eq!(parse_object(&object(&key)).unwrap(), key);
        key.prefix = "traefik.io/v1".to_owned();
        assert_eq!(parse_object(&object(&key)).unwrap(), key);

        let replica = ReplicaKey::new("a-b", "c", 12);
        assert_eq!(status(&replica, 3), "/smr/status/containers/a-b/c/12/3");
        assert_eq!(parse_status(&status(&replica, 3)).unwrap(), (replica.clone(), 3));
        assert_eq!(parse_assignment(&assignment(&replica)).unwrap(), replica);
        assert_eq!(parse_location(&location(&replica)).unwrap(), replica);
        assert_eq!(parse_history(&history(&key, 7)).unwrap(), (key.clone(), 7));
        assert_eq!(parse_rollout(&rollout("g", "n")).unwrap(), ("g".to_owned(), "n".to_owned()));
        let service = ("g".to_owned(), "n".to_owned());
        let (present, former) = (service_addresses("g", "n"), former_service_addresses("g", "n"));
        assert_eq!(parse_service_addresses(&present), Some(service.clone()));
        assert_eq!(parse_former_service_addresses(&former), Some(service));
        assert_eq!(parse_service_addresses(&former), None);
        assert_eq!(parse_id(MEMBERS, &member(3)), Some(3));
        assert_eq!(parse_id(TRUST, &trust(3)), Some(3));
        assert_eq!(parse_id(INSTANCES, &instance(3)), Some(3));
        assert_eq!(parse_restart(&restart(&replica)).unwrap(), replica);
        assert!(restart(&replica).starts_with(&restarts_of("a-b", "c")));

        assert_eq!(parse_node(&node(7)), Some(7));
        assert_eq!(event(7, 3), "/smr/event/7/00003");
        assert_eq!(parse_event(&event(7, EVENT_SLOTS + 3)), Some((7, 3)));
    }

    #[test]
    fn what_is_no_such_key_is_none() {
        for key in
            ["/smr/object/a/b/secret/g", "/smr/object/a/b/nope/g/n", "/smr/object/a/b/secret//n"]
        {
            assert_eq!(parse_object(key), None, "{key}");
        }
        assert_eq!(parse_status("/smr/status/containers/g/n/x"), None);
        assert_eq!(parse_event("/smr/event/1"), None);
    }

    #[test]
    fn list_prefixes_stop_at_the_first_unknown_element() {
        let all = |p, k, g| objects_prefix(p, k, g);
        assert_eq!(all(None, Some(Kind::Secret), Some("g")), OBJECTS);
        assert_eq!(all(Some("p/v"), None, Some("g")), "/smr/object/p/v/");
        assert_eq!(all(Some("p/v"), Some(Kind::Secret), Some("g")), "/smr/object/p/v/secret/g/");
    }
}
