//! Layout of the keyspace. All keys are built and parsed here.
//!
//! Path elements never contain `/` (validation rejects such names). An object's prefix takes two
//! elements, prefix and version.
//!
//! Values are JSON.
//!
//! | key | value | written by |
//! | --- | --- | --- |
//! | `/smr/object/<prefix>/<version>/<kind>/<group>/<name>` | definition, uid, generation, the node it was applied at; confidential values and variables are encrypted | apply |
//! | `/smr/history/<object>/<generation>` | the same record for the last 10 generations and any that replicas still run; for secrets and similar kinds, the versions that were in use | apply |
//! | `/smr/name/<kind>/<name>` | the object that owns a name on the engines | apply |
//! | `/smr/route-claim` | empty; its revision serializes the changes that claim a route, or port 80 or 443 | apply |
//! | `/smr/restart/<group>/<name>/<index>` | token of the last restart request | users |
//! | `/smr/replica-stop/<group>/<name>` | `StoppedReplicas`: replicas stopped by `smrctl stop` | users |
//! | `/smr/replica-hold/<group>/<name>` | uids by name of the objects that must be removed before this one writes to their volume | apply; the leader deletes it |
//! | `/smr/run/<group>/<name>/<index>` | `RunState`: requested starts and stops of a kept container | users |
//! | `/smr/put/<group>/<name>/<number>` | encrypted archives that a Docker client put into a container before its first start | users |
//! | `/smr/replica/<group>/<name>/<index>` | `Assignment`: node or reason, generation | leader |
//! | `/smr/rollout/<group>/<name>` | `Rollout`: from, to, state, updated replicas | leader; users by compare-and-set |
//! | `/smr/service-address/<group>/<name>` | `ServiceAddresses`: the virtual address of an object in each of its networks; only for `endpoint: vip` | apply; leader |
//! | `/smr/service-address-former/<group>/<name>` | `FormerServiceAddresses`: addresses of a removed object; kept for a day | remove; leader |
//! | `/smr/gitops/<group>/<name>` | `GitopsStatus`: the repository compared with the stored objects; variable values are encrypted | leader |
//! | `/smr/gitops-request/<group>/<name>/<action>` | a pending refresh or sync request | users; the leader deletes it |
//! | `/smr/alert/<object>`, `/smr/alert-receivers` | an alert and the receivers notified of it; status of the receivers | leader |
//! | `/smr/location/<group>/<name>/<index>` | `ReplicaVolumes`: the node of each volume of a replica | agent of that node, before the first write to the volume |
//! | `/smr/volume-claim/<slot>` | empty; its revision serializes the first claims of a volume | the claiming agent |
//! | `/smr/project-name/<group>` | name of the Compose project that has the group, and its objects | apply, GitOps |
//! | `/smr/project/<group>` | objects of a Compose project at its last apply, plus earlier ones that still exist | apply |
//! | `/smr/health/<id>` | health of a node, written only on change | leader |
//! | `/smr/status/containers/<group>/<name>/<index>/<id>` | status of a replica on a node | agent of that node; the leader deletes those of removed nodes |
//! | `/smr/node/<id>` | version, addresses, labels, capacity | that node |
//! | `/smr/member/<id>`, `/smr/instance/<id>`, `/smr/trust/<id>` | name, addresses, key, epoch; process instance; trusted CAs | join, that node |
//! | `/smr/removed/<id>` | tombstone of a removed member; the id is never reused | administrators |
//! | `/smr/forked/<id>` | when a member was found to have formed its own cluster; its claims that other members were removed are ignored | the node that detects it |
//! | `/smr/ground/<id>` | resources reserved for the host: addresses, routers, name servers, ports, data directory; objects are checked against them | that node |
//! | `/smr/inventory/<id>` | `Inventory`: networks and volumes that are missing on a node or differ from their definitions | agent of that node |
//! | `/smr/volumes/<id>` | `NodeVolumes`: the named volumes of a node's engine, and results of volume searches | agent of that node; `volume forget` marks volumes to ignore |
//! | `/smr/image/<name>` | `PushedImage`: the image behind a tag that was pushed to the cluster | image push |
//! | `/smr/pulled-image/<name>` | `PushedImage`: the image behind a tag that `docker pull` fetched | Docker clients |
//! | `/smr/node-settings/<id>`, `/smr/cluster/settings` | availability, labels; voters, rebalance, down_after | administrators |
//! | `/smr/cluster/swarm` | the settings of `docker swarm`, and its encrypted join tokens | administrators |
//! | `/smr/token/<id>`, `/smr/certificate/<serial>`, `/smr/revoked/<serial>` | join tokens (without their keys), issued and revoked certificates | administrators, join, nodes |
//! | `/smr/site/<host>` | the certificate of a route's host, the order in progress with its challenge, and past attempts; keys are encrypted | leader |
//! | `/smr/site-renewal/<host>` | empty; a pending request for a new certificate | users; the leader deletes it |
//! | `/smr/acme/settings`, `/smr/acme/account/<digest>`, `/smr/cluster/web-authority` | ACME settings; the account at a directory; the CA for private host names; keys are encrypted | administrators; leader; leader |
//! | `/smr/dashboard-link/<id>` | the user that a dashboard link signs in, and whether it was used; the id is a keyed digest of its code | the requesting user; the node that redeems it |
//! | `/coreos.com/network/config`, `/coreos.com/network/subnets/<subnet>` | the overlay's range; subnet leases (`cluster` and networks with driver `overlay`) with the holder's key, in flannel's JSON | first node, `net set`; that node |
//! | `/smr/mesh/<id>` | `smr_mesh::LinkReport`: peers that a node cannot reach, and peer endpoints that differ from their leases | that node |
//! | `/smr/mesh-keys/<id>`, `/smr/mesh-rotate/<id>` | a node's progress in applying a key rotation; a request to rotate its key | that node; administrators |
//! | `/smr/cluster/id`, `/smr/cluster/recovered`, `/smr/cluster/authorities` | id; recovery marker; CAs with encrypted keys | first node, administrators |
//! | `/smr/event/<id>/<slot>` | events of one transaction; a ring of 2048 slots per node | the acting node |
//!
//! Every transaction that changes something gets a revision. History is kept for
//! `store.keep_revisions` revisions; a watch or event stream that is further behind receives
//! `compacted` and starts over. `layout.rs` in `smr-state` describes how the keyspace maps to
//! ordered storage. Entries, snapshots and backups carry a format number.

use crate::{Kind, ObjectKey, ReplicaKey};

/// Prefix of all objects.
pub const OBJECTS: &str = "/smr/object/";
/// Prefix of replica statuses.
pub const STATUSES: &str = "/smr/status/containers/";
/// Prefix of node statuses.
pub const NODES: &str = "/smr/node/";
/// Prefix of restart tokens.
pub const RESTARTS: &str = "/smr/restart/";
/// Prefix of the per-object sets of stopped replicas.
pub const STOPS: &str = "/smr/replica-stop/";
/// Prefix of the writers that objects wait for.
pub const HOLDS: &str = "/smr/replica-hold/";
/// Prefix of the run states of kept containers.
pub const RUNS: &str = "/smr/run/";
/// Prefix of replica assignments.
pub const ASSIGNMENTS: &str = "/smr/replica/";
/// Prefix of previous object definitions, by generation.
pub const HISTORY: &str = "/smr/history/";
/// Prefix of the volume locations of replicas.
pub const LOCATIONS: &str = "/smr/location/";
/// Prefix of rollouts.
pub const ROLLOUTS: &str = "/smr/rollout/";
/// Prefix of the virtual addresses of `containers` objects.
pub const SERVICE_ADDRESSES: &str = "/smr/service-address/";
/// Prefix of the virtual addresses of removed objects.
pub const FORMER_SERVICE_ADDRESSES: &str = "/smr/service-address-former/";
/// Prefix of repository statuses.
pub const GITOPS: &str = "/smr/gitops/";
/// Prefix of pending refresh and sync requests.
pub const GITOPS_REQUESTS: &str = "/smr/gitops-request/";
/// Prefix of active and recently resolved alerts.
pub const ALERTS: &str = "/smr/alert/";
/// Key of the status of alert receivers.
pub const ALERT_RECEIVERS: &str = "/smr/alert-receivers";
/// Prefix of node health records.
pub const HEALTH: &str = "/smr/health/";
/// Prefix of node settings.
pub const NODE_SETTINGS: &str = "/smr/node-settings/";
/// Prefix of cluster members.
pub const MEMBERS: &str = "/smr/member/";
/// Prefix of the tombstones of removed members, whose ids are never reused.
pub const REMOVED: &str = "/smr/removed/";
/// Prefix of members that formed their own cluster.
pub const FORKED: &str = "/smr/forked/";
/// Prefix of join tokens.
pub const TOKENS: &str = "/smr/token/";
/// Prefix of issued certificates, by serial.
pub const CERTIFICATES: &str = "/smr/certificate/";
/// Prefix of revoked certificates, by serial.
pub const REVOKED: &str = "/smr/revoked/";
/// Prefix of the CAs that each node reports as trusted.
pub const TRUST: &str = "/smr/trust/";
/// Prefix of the process instance that last registered each member.
pub const INSTANCES: &str = "/smr/instance/";
/// Key of the cluster id.
pub const CLUSTER_ID: &str = "/smr/cluster/id";
/// Key of the time at which a member formed a new cluster, by recovery or from a backup. Written
/// once and never deleted.
pub const CLUSTER_RECOVERED: &str = "/smr/cluster/recovered";
/// Key of the cluster's CAs, with encrypted private keys.
pub const AUTHORITIES: &str = "/smr/cluster/authorities";
/// Key of the cluster settings.
pub const CLUSTER_SETTINGS: &str = "/smr/cluster/settings";
/// Key of the settings that only Swarm clients use.
pub const SWARM: &str = "/smr/cluster/swarm";
/// Prefix of all nodes' event rings.
pub const EVENTS: &str = "/smr/event/";
/// Prefix of engine name reservations. Each holds the key of the owning object.
pub const NAMES: &str = "/smr/name/";
/// Key whose revision serializes the changes that claim a route, or port 80 or 443.
pub const ROUTE_CLAIM: &str = "/smr/route-claim";
/// Prefix of each node's progress in applying its peers' WireGuard keys.
pub const KEYS_APPLIED: &str = "/smr/mesh-keys/";
/// Prefix of WireGuard key rotation requests.
pub const KEY_REQUESTS: &str = "/smr/mesh-rotate/";
/// Prefix of the resources that each node reserves for its host.
pub const HOST_RESERVATIONS: &str = "/smr/ground/";
/// Prefix of the per-node status of networks and volumes.
pub const INVENTORIES: &str = "/smr/inventory/";
/// Prefix of the per-node lists of named volumes.
pub const VOLUMES: &str = "/smr/volumes/";
/// Prefix of image tags pushed to the cluster.
pub const IMAGES: &str = "/smr/image/";
/// Prefix of the certificate records of route hosts.
pub const SITES: &str = "/smr/site/";
/// Prefix of pending requests to renew a host's certificate.
pub const SITE_RENEWALS: &str = "/smr/site-renewal/";
/// Key of the cluster's ACME settings.
pub const ACME_SETTINGS: &str = "/smr/acme/settings";
/// Key of the CA for private host names, with its encrypted private key.
pub const WEB_AUTHORITY: &str = "/smr/cluster/web-authority";
/// Prefix of dashboard sign-in links.
pub const DASHBOARD_LINKS: &str = "/smr/dashboard-link/";
/// Number of slots in a node's event ring; the oldest slot is overwritten.
pub const EVENT_SLOTS: u64 = 2048;

/// Returns the key of a pushed image tag. `name` must come from [`crate::full_image_name`].
pub fn image(name: &str) -> String {
    // Key elements cannot contain `/`, and image names never contain `!`.
    format!("{IMAGES}{}", name.replace('/', "!"))
}

/// Returns the key of an object.
pub fn object(key: &ObjectKey) -> String {
    format!("{OBJECTS}{}/{}/{}/{}", key.prefix, key.kind, key.group, key.name)
}

/// Parses an object key.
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

/// Returns the longest key prefix that covers all matching objects. `None` matches anything.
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

/// Returns the key of a replica's status on a node. While a replica moves, it has a status on both
/// nodes; the one on the assigned node is authoritative.
pub fn status(replica: &ReplicaKey, node: u64) -> String {
    format!("{STATUSES}{}/{node}", replica_path(replica))
}

/// Parses a status key into replica and node id.
pub fn parse_status(key: &str) -> Option<(ReplicaKey, u64)> {
    let (replica, node) = key.strip_prefix(STATUSES)?.rsplit_once('/')?;
    Some((parse_replica(replica)?, node.parse().ok()?))
}

/// Returns the key prefix of a replica's statuses.
pub fn statuses_of(replica: &ReplicaKey) -> String {
    format!("{STATUSES}{}/", replica_path(replica))
}

/// Returns the key of a replica's assignment.
pub fn assignment(replica: &ReplicaKey) -> String {
    format!("{ASSIGNMENTS}{}", replica_path(replica))
}

/// Parses an assignment key.
pub fn parse_assignment(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(ASSIGNMENTS)?)
}

/// Returns the key of a replica's volume locations.
pub fn location(replica: &ReplicaKey) -> String {
    format!("{LOCATIONS}{}", replica_path(replica))
}

/// Parses a key under [`LOCATIONS`].
pub fn parse_location(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(LOCATIONS)?)
}

/// Returns the key prefix of an object's history.
pub fn history_of(key: &ObjectKey) -> String {
    format!("{HISTORY}{}/{}/{}/{}/", key.prefix, key.kind, key.group, key.name)
}

/// Returns the key of an object's definition at a generation.
pub fn history(key: &ObjectKey, generation: u64) -> String {
    format!("{}{generation:010}", history_of(key))
}

/// Parses a history key into object and generation.
pub fn parse_history(key: &str) -> Option<(ObjectKey, u64)> {
    let (object, generation) = key.strip_prefix(HISTORY)?.rsplit_once('/')?;
    Some((parse_object(&format!("{OBJECTS}{object}"))?, generation.parse().ok()?))
}

/// Returns the key of the rollout of a `containers` object.
pub fn rollout(group: &str, name: &str) -> String {
    format!("{ROLLOUTS}{group}/{name}")
}

/// Parses a rollout key into group and name.
pub fn parse_rollout(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(ROLLOUTS)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// Returns the key of the virtual addresses of a `containers` object.
pub fn service_addresses(group: &str, name: &str) -> String {
    format!("{SERVICE_ADDRESSES}{group}/{name}")
}

/// Parses a virtual address key into group and name.
pub fn parse_service_addresses(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(SERVICE_ADDRESSES)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// Returns the key of the virtual addresses of a removed `containers` object.
pub fn former_service_addresses(group: &str, name: &str) -> String {
    format!("{FORMER_SERVICE_ADDRESSES}{group}/{name}")
}

/// Parses a key under [`FORMER_SERVICE_ADDRESSES`] into group and name.
pub fn parse_former_service_addresses(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(FORMER_SERVICE_ADDRESSES)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// Returns the key of a `gitops` object's status.
pub fn gitops(group: &str, name: &str) -> String {
    format!("{GITOPS}{group}/{name}")
}

/// Parses a key under [`GITOPS`] into group and name.
pub fn parse_gitops(key: &str) -> Option<(String, String)> {
    let [group, name] = elements(key.strip_prefix(GITOPS)?)?;
    Some((group.to_owned(), name.to_owned()))
}

/// Returns the key of a pending request for a `gitops` object.
pub fn gitops_request(group: &str, name: &str, action: &str) -> String {
    format!("{GITOPS_REQUESTS}{group}/{name}/{action}")
}

/// Parses a key under [`GITOPS_REQUESTS`] into group, name and action.
pub fn parse_gitops_request(key: &str) -> Option<(String, String, &str)> {
    let [group, name, action] = elements(key.strip_prefix(GITOPS_REQUESTS)?)?;
    Some((group.to_owned(), name.to_owned(), action))
}

/// Returns the key of the alert about an object.
pub fn alert(object: &str) -> String {
    format!("{ALERTS}{object}")
}

/// Returns the key of a node's health.
pub fn health(id: u64) -> String {
    format!("{HEALTH}{id}")
}

/// Returns the key of a node's settings.
pub fn node_settings(id: u64) -> String {
    format!("{NODE_SETTINGS}{id}")
}

/// Returns the key of a member.
pub fn member(id: u64) -> String {
    format!("{MEMBERS}{id}")
}

/// Returns the key of a Compose project's object list.
pub fn project(group: &str) -> String {
    format!("/smr/project/{group}")
}

/// Returns the key that says which Compose project has a group.
pub fn project_name(group: &str) -> String {
    format!("/smr/project-name/{group}")
}

/// Returns the key of a removed member's tombstone.
pub fn removed(id: u64) -> String {
    format!("{REMOVED}{id}")
}

/// Returns the key that marks a member as having formed its own cluster.
pub fn forked(id: u64) -> String {
    format!("{FORKED}{id}")
}

/// Parses the node id from a key under [`HEALTH`], [`NODE_SETTINGS`], [`MEMBERS`] or [`REMOVED`].
pub fn parse_id(prefix: &str, key: &str) -> Option<u64> {
    key.strip_prefix(prefix)?.parse().ok()
}

/// Returns the key that reserves a name on the engine for one object of a kind.
pub fn engine_name(kind: Kind, name: &str) -> String {
    format!("{NAMES}{kind}/{name}")
}

/// Returns the key of the CAs that a node reports as trusted.
pub fn trust(id: u64) -> String {
    format!("{TRUST}{id}")
}

/// Returns the key of the process instance that last registered a member.
pub fn instance(id: u64) -> String {
    format!("{INSTANCES}{id}")
}

/// Returns the key of a node's progress in applying its peers' WireGuard keys.
pub fn keys_applied(id: u64) -> String {
    format!("{KEYS_APPLIED}{id}")
}

/// Returns the key of a request to rotate a node's WireGuard key.
pub fn key_request(id: u64) -> String {
    format!("{KEY_REQUESTS}{id}")
}

/// Returns the key of the resources that a node reserves for its host.
pub fn host_reservations(id: u64) -> String {
    format!("{HOST_RESERVATIONS}{id}")
}

/// Returns the key of a node's network and volume status.
pub fn inventory(id: u64) -> String {
    format!("{INVENTORIES}{id}")
}

/// Returns the key of the named volumes of a node's engine.
pub fn volumes(id: u64) -> String {
    format!("{VOLUMES}{id}")
}

/// Returns the key that the first claim of a volume writes, so that two nodes cannot both succeed.
/// Volumes hash onto 256 such keys, which therefore need no garbage collection. All versions must
/// compute the same key.
pub fn volume_claim(volume: &str) -> String {
    let slot = volume.bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    format!("/smr/volume-claim/{slot}")
}

/// Returns the key of a host's certificate record.
pub fn site(host: &str) -> String {
    format!("{SITES}{host}")
}

/// Returns the key of a request to renew a host's certificate.
pub fn site_renewal(host: &str) -> String {
    format!("{SITE_RENEWALS}{host}")
}

/// Returns the key of an ACME account; `digest` identifies its directory and binding.
pub fn acme_account(digest: &str) -> String {
    format!("/smr/acme/account/{digest}")
}

/// Returns the key of a join token.
pub fn token(id: &str) -> String {
    format!("{TOKENS}{id}")
}

/// Returns the key of a dashboard sign-in link.
pub fn dashboard_link(id: &str) -> String {
    format!("{DASHBOARD_LINKS}{id}")
}

/// Returns the key of an issued certificate; the serial is hexadecimal.
pub fn certificate(serial: &str) -> String {
    format!("{CERTIFICATES}{serial}")
}

/// Returns the key that marks a certificate as revoked; the serial is hexadecimal.
pub fn revoked(serial: &str) -> String {
    format!("{REVOKED}{serial}")
}

/// Returns the key of a replica's restart token.
pub fn restart(replica: &ReplicaKey) -> String {
    format!("{RESTARTS}{}", replica_path(replica))
}

/// Returns the key prefix of an object's restart tokens.
pub fn restarts_of(group: &str, name: &str) -> String {
    format!("{RESTARTS}{group}/{name}/")
}

/// Parses a restart token key.
pub fn parse_restart(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(RESTARTS)?)
}

/// Returns the key of a kept container's run state.
pub fn run(replica: &ReplicaKey) -> String {
    format!("{RUNS}{}", replica_path(replica))
}

/// Returns the key prefix of an object's run states.
pub fn runs_of(group: &str, name: &str) -> String {
    format!("{RUNS}{group}/{name}/")
}

/// Parses a key under [`RUNS`].
pub fn parse_run(key: &str) -> Option<ReplicaKey> {
    parse_replica(key.strip_prefix(RUNS)?)
}

/// Returns the key of a `containers` object's stopped replicas.
pub fn stop(group: &str, name: &str) -> String {
    format!("{STOPS}{group}/{name}")
}

/// Parses a key under [`STOPS`].
pub fn parse_stop(key: &str) -> Option<ObjectKey> {
    let [group, name] = elements(key.strip_prefix(STOPS)?)?;
    Some(ObjectKey::new(Kind::Containers, group, name))
}

/// Returns the key of the writers that an object waits for.
pub fn hold(group: &str, name: &str) -> String {
    format!("{HOLDS}{group}/{name}")
}

/// Parses a key under [`HOLDS`].
pub fn parse_hold(key: &str) -> Option<ObjectKey> {
    let [group, name] = elements(key.strip_prefix(HOLDS)?)?;
    Some(ObjectKey::new(Kind::Containers, group, name))
}

/// Returns the key of a node.
pub fn node(id: u64) -> String {
    format!("{NODES}{id}")
}

/// Parses a node key.
pub fn parse_node(key: &str) -> Option<u64> {
    key.strip_prefix(NODES)?.parse().ok()
}

/// Returns the key prefix of a node's event ring.
pub fn events_of(node: u64) -> String {
    format!("{EVENTS}{node}/")
}

/// Returns the key of a slot in a node's event ring.
pub fn event(node: u64, slot: u64) -> String {
    format!("{EVENTS}{node}/{:05}", slot % EVENT_SLOTS)
}

/// Parses an event key into node id and slot.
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
    fn keys_round_trip() {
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
    fn invalid_keys_are_rejected() {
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
