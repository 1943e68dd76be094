//! Every table of the keyspace.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Assignment, Event, FormerServiceAddresses, Inventory, Kind, Member, NodeHealth, NodeSettings,
    NodeStatus, NodeVolumes, ObjectKey, ReplicaKey, ReplicaStatus, ReplicaVolumes, Rollout,
    ServiceAddresses, StartState, StoppedReplicas,
};
use smr_state::{KeyRange, Op};
use smr_wire::{Alert, AlertReceiver, ClusterSettings, GitopsRequest};

use crate::{
    Group, ImageName, KeysApplied, Layout, Padded, ProjectName, Raw, RemovedMember,
    RotationRequest, RowKey, Rules, Service, Table, Text,
    WorkerView::{Nothing, Own, Projected, Whole},
    Writer::{Admin, AnyNode, Leader, NodeInKey, User},
};

/// Declares each table as `NAME[key form]: value = prefix { rules }`, and lists it in [`TABLES`].
/// Without a key form it has one row, and is the [`RowKey`] of that row.
macro_rules! tables {
    (@item $(#[$doc:meta])* $name:ident[$key:ty]: $value:ty = $prefix:literal) => {
        $(#[$doc])* pub const $name: Table<$key, $value> = Table::new($prefix);
    };
    (@item $(#[$doc:meta])* $name:ident: $value:ty = $key:literal) => {
        $(#[$doc])* pub static $name: RowKey<$value> = RowKey::new($key);
    };
    (@layout [$key:ty]) => { Layout::table::<$key> };
    (@layout) => { Layout::single };
    ($($(#[$doc:meta])* $name:ident $([$key:ty])?: $value:ty = $prefix:literal { $($rules:tt)* })*) => {
        $(tables!(@item $(#[$doc])* $name $([$key])?: $value = $prefix);)*

        /// Every table.
        pub static TABLES: &[Layout] = &[$(tables!(@layout $([$key])?)($prefix, Rules { $($rules)* })),*];
    };
}

tables! {
    // Objects, and what users request for them.

    /// Objects: definition, uid, generation, and the node that it was applied at.
    OBJECTS[ObjectKey]: Raw = "/smr/object/" {
        writers: &[User, Leader], worker: Projected, encrypted: &["/sealed"],
        removed_with: None,
    }
    /// The token of the last request to restart a replica, as text.
    RESTARTS[ReplicaKey]: Raw = "/smr/restart/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// The records of objects by generation: the last ten, and any that replicas still use. Nodes
    /// add the images that they run.
    HISTORY[(ObjectKey, Padded<10>)]: Raw = "/smr/history/" {
        writers: &[User, Leader, AnyNode], worker: Projected, encrypted: &["/sealed"],
        removed_with: Some(Kind::Containers),
    }
    /// Archives that a Docker client put into a container before its first start, in order.
    KEPT_FILES[(Service, Padded<3>)]: Raw = "/smr/put/" {
        writers: &[User], worker: Own, encrypted: &[""],
        removed_with: Some(Kind::Containers),
    }
    /// Rollouts: from, to, state and updated replicas.
    ROLLOUTS[Service]: Rollout = "/smr/rollout/" {
        writers: &[Leader, User], worker: Nothing, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// The revision of a service that a Swarm client last updated without a change, and the time.
    UNCHANGED_UPDATES[Service]: (u64, Timestamp) = "/smr/unchanged-update/" {
        writers: &[User], worker: Nothing, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// The replicas that `smrctl stop` has stopped.
    STOPS[Service]: StoppedReplicas = "/smr/replica-stop/" {
        writers: &[User], worker: Projected, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// The requested starts and stops of kept containers.
    RUNS[ReplicaKey]: StartState = "/smr/run/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// How far each schedule of an object has got, by the name of its job.
    SCHEDULES[(Service, Text)]: smr_model::JobState = "/smr/schedule/" {
        writers: &[Leader, User], worker: Nothing, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// What a registry last said about the tag of each service, and its update in progress.
    IMAGE_CHECKS[Service]: smr_model::ImageCheck = "/smr/image-check/" {
        writers: &[Leader, User], worker: Nothing, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// Empty. It exists once the messages are gone that older versions stored unmasked about runs.
    RUNS_MASKED: Raw = "/smr/runs-masked" {
        writers: &[Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Empty. It exists once logins are masked in the errors that 0.6 stored.
    LOGINS_MASKED: Raw = "/smr/logins-masked" {
        writers: &[Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The runs of a replica, by number and job. A node claims one before it starts it.
    JOB_RUNS[(ReplicaKey, (Padded<10>, Text))]: smr_model::JobRun = "/smr/job-run/" {
        writers: &[Leader, User, AnyNode], worker: Own, encrypted: &[],
        removed_with: Some(Kind::Containers),
    }
    /// By group, the restore that keeps a project's containers stopped.
    PROJECT_RESTORES[Text]: smr_model::ProjectRestore = "/smr/replica-restore/" {
        writers: &[Leader], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// Uids by name of the objects that must be removed before this one writes to their volume. One of
    /// another group is `GROUP/NAME`.
    HOLDS[Service]: BTreeMap<String, String> = "/smr/replica-hold/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// Names on the engines. Each holds the key of the object that owns it, as text.
    NAMES[(Kind, Text)]: Raw = "/smr/name/" {
        writers: &[User], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Empty. Its revision serializes the claims of a route, of port 80 or 443, and of assigned ports.
    ROUTE_CLAIM: Raw = "/smr/route-claim" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// By group, the objects of a Compose project at its last apply, and earlier ones that exist.
    PROJECTS[Text]: BTreeSet<ObjectKey> = "/smr/project/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By group, what the relative directories of a Compose project have become.
    DIRECTORIES[Text]: smr_model::ProjectDirectories = "/smr/project-directories/" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// By group, the variables that users have stored for a Compose project.
    VARIABLES[Text]: smr_model::SealedVariables = "/smr/project-variables/" {
        writers: &[User], worker: Nothing, encrypted: &["/sealed"],
        removed_with: None,
    }
    /// By group, the variables that had a value at the last apply of a Compose project.
    APPLIED_VARIABLES[Text]: smr_model::AppliedVariables = "/smr/project-variables-applied/" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// By name, the last take-over from Compose or Swarm, encrypted. Later applies of a project read what it kept.
    TAKE_OVERS[Text]: String = "/smr/take-over/" {
        writers: &[Admin], worker: Nothing, encrypted: &[""],
        removed_with: None,
    }
    /// By group, the Compose project that has it.
    PROJECT_NAMES[Text]: ProjectName = "/smr/project-name/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By group, the current release of a Compose project.
    RELEASES[Text]: smr_model::ProjectRelease = "/smr/project-release/" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// By group and number, the last releases before it.
    PAST_RELEASES[(Group, Padded<10>)]: smr_model::ProjectRelease = "/smr/project-release-past/" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The leader's verdict on the current generation of each service.
    VERDICTS[Service]: smr_model::GenerationStatus = "/smr/generation-status/" {
        writers: &[Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The images behind tags that were pushed to the cluster.
    IMAGES[ImageName]: Raw = "/smr/image/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The images behind tags that `docker pull` fetched. Those in [`IMAGES`] were pushed.
    PULLED_IMAGES[ImageName]: Raw = "/smr/pulled-image/" {
        writers: &[User], worker: Own, encrypted: &[],
        removed_with: None,
    }

    // Replicas and their volumes and addresses.

    /// The node and generation of each replica, or why it has no node.
    ASSIGNMENTS[ReplicaKey]: Assignment = "/smr/replica/" {
        writers: &[Leader], worker: Projected, encrypted: &[],
        removed_with: None,
    }
    /// The status of a replica on a node. While a replica moves, it has one on both nodes; that on
    /// the assigned node is authoritative.
    STATUSES[(ReplicaKey, u64)]: ReplicaStatus = "/smr/status/containers/" {
        writers: &[NodeInKey], worker: Projected, encrypted: &[],
        removed_with: None,
    }
    /// The node of each volume of a replica, recorded before the first write to the volume.
    LOCATIONS[ReplicaKey]: ReplicaVolumes = "/smr/location/" {
        writers: &[AnyNode, Leader, User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The copies of volumes, by the first replica that uses them and the node with the copy.
    COPIES[(ReplicaKey, u64)]: smr_model::VolumeCopy = "/smr/volume-copy/" {
        writers: &[Leader, User, NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By node and the name of their first volume, the diverged copies that have made way for a standby.
    ASIDE_COPIES[(u64, Text)]: smr_model::AsideCopy = "/smr/volume-aside/" {
        writers: &[Leader, User, Admin, NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By node and volume name or host path, the identity and condition of the data there.
    VOLUME_DATA[(u64, Text)]: smr_model::VolumeData = "/smr/volume-data/" {
        writers: &[Leader, User, NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By node and name, the volumes that a node has yet to delete. Nothing uses them there until it has.
    VOLUME_REMOVALS[(u64, Text)]: smr_model::VolumeRemoval = "/smr/volume-removal/" {
        writers: &[User, Leader, Admin, NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// By node and volume name or host path, the project's files there. The row moves with the data.
    SEEDED_FILES[(u64, Text)]: smr_model::FileRecord = "/smr/seeded-files/" {
        writers: &[Leader, User, NodeInKey], worker: Own, encrypted: &["/sealed"],
        removed_with: None,
    }
    /// The single files that a replica's containers may write to, and what they have written. That is
    /// data, so it outlasts its object.
    REPLICA_FILES[ReplicaKey]: smr_model::FileRecord = "/smr/replica-files/" {
        writers: &[AnyNode, Leader, User], worker: Own, encrypted: &["/sealed"],
        removed_with: None,
    }
    /// Empty. Their revisions serialize the first claims of a volume: see [`volume_claim`].
    VOLUME_CLAIMS[u64]: Raw = "/smr/volume-claim/" {
        writers: &[AnyNode], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The named volumes of a node's engine, and the results of volume searches.
    VOLUMES[u64]: NodeVolumes = "/smr/volumes/" {
        writers: &[NodeInKey, Leader, User], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The networks and volumes that are missing on a node or differ from their definitions.
    INVENTORIES[u64]: Inventory = "/smr/inventory/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The virtual address of an object in each of its networks; only for `endpoint: vip`.
    SERVICE_ADDRESSES[Service]: ServiceAddresses = "/smr/service-address/" {
        writers: &[User, Leader], worker: Projected, encrypted: &[],
        removed_with: None,
    }
    /// The virtual addresses of removed objects, kept for a day.
    FORMER_SERVICE_ADDRESSES[Service]: FormerServiceAddresses = "/smr/service-address-former/" {
        writers: &[User, Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }

    // Nodes.

    /// Members: name, addresses, key and epoch.
    MEMBERS[u64]: Member = "/smr/member/" {
        writers: &[Admin, NodeInKey], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// The process that last registered each member, as text.
    INSTANCES[u64]: Raw = "/smr/instance/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// Node statuses: version, addresses, labels and capacity.
    NODES[u64]: NodeStatus = "/smr/node/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The availability and labels of nodes.
    NODE_SETTINGS[u64]: NodeSettings = "/smr/node-settings/" {
        writers: &[Admin, Leader], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The health of nodes, written only when it changes.
    HEALTH[u64]: NodeHealth = "/smr/health/" {
        writers: &[Leader], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// What each node sees going wrong. A node without troubles has no row.
    TROUBLES[u64]: smr_model::NodeTroubles = "/smr/troubles/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// The addresses, ports and paths that a host needs; objects are checked against them.
    HOST_RESERVATIONS[u64]: Raw = "/smr/ground/" {
        writers: &[NodeInKey], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The tombstones of removed members, whose ids are never reused.
    REMOVED[u64]: RemovedMember = "/smr/removed/" {
        writers: &[Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// When a member was found to have formed its own cluster. Its claims that other members were
    /// removed are ignored.
    FORKED[u64]: Timestamp = "/smr/forked/" {
        writers: &[AnyNode], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Empty. The restricted workers that have yet to follow the cluster after its recovery. Until they do, they
    /// may report what has happened to their data since the restored state.
    REJOINING[u64]: Raw = "/smr/rejoining/" {
        writers: &[Admin, AnyNode], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The events of one transaction each, in a ring of [`EVENT_SLOTS`] slots per node.
    EVENTS[(u64, Padded<5>)]: Vec<Event> = "/smr/event/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }

    // The cluster, and who may use it.

    /// The cluster's id, as text.
    CLUSTER_ID: Raw = "/smr/cluster/id" {
        writers: &[Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// The time at which a member formed a new cluster by recovery or from a backup, as text.
    CLUSTER_RECOVERED: Raw = "/smr/cluster/recovered" {
        writers: &[Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// The cluster's settings.
    CLUSTER_SETTINGS: ClusterSettings = "/smr/cluster/settings" {
        writers: &[Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// The settings that only Swarm clients use.
    SWARM: Raw = "/smr/cluster/swarm" {
        writers: &[Admin, Leader], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// By role, the join tokens that Swarm clients see.
    SWARM_TOKENS[Text]: String = "/smr/cluster/swarm/token/" {
        writers: &[Admin], worker: Nothing, encrypted: &[""],
        removed_with: None,
    }
    /// The cluster's CAs.
    AUTHORITIES: Raw = "/smr/cluster/authorities" {
        writers: &[Admin, Leader], worker: Projected, encrypted: &["/active/key", "/next/key"],
        removed_with: None,
    }
    /// Which data key is in use, once it has been rotated, and the earlier keys.
    DATA_KEY: Raw = "/smr/cluster/data-key" {
        writers: &[Admin, Leader], worker: Nothing, encrypted: &["/retired"],
        removed_with: None,
    }
    /// The data keys that each manager has.
    DATA_KEY_REPORTS[u64]: Raw = "/smr/data-key/" {
        writers: &[NodeInKey], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The CAs that each node trusts.
    TRUST[u64]: Raw = "/smr/trust/" {
        writers: &[NodeInKey], worker: Own, encrypted: &[],
        removed_with: None,
    }
    /// Join tokens by id, without their keys.
    TOKENS[Text]: Raw = "/smr/token/" {
        writers: &[Admin], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Issued certificates, by hexadecimal serial.
    CERTIFICATES[Text]: Raw = "/smr/certificate/" {
        writers: &[Admin, AnyNode], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Revoked certificates, by hexadecimal serial.
    REVOKED[Text]: Raw = "/smr/revoked/" {
        writers: &[Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// Sign-in links, by a keyed digest of their code: the user, and whether the link was used.
    DASHBOARD_LINKS[Text]: Raw = "/smr/dashboard-link/" {
        writers: &[AnyNode], worker: Nothing, encrypted: &[],
        removed_with: None,
    }

    // The overlay. `smr-mesh` encodes its values, and two tables have flannel's keys.

    /// The overlay's range.
    NETWORK_CONFIG: Raw = "/coreos.com/network/config" {
        writers: &[AnyNode, Admin], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// Leases by subnet, with the holder's address and key.
    SUBNETS[Text]: Raw = "/coreos.com/network/subnets/" {
        writers: &[AnyNode, Leader], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// The peers that a node cannot reach, and endpoints that differ from their leases.
    LINK_REPORTS[u64]: Raw = "/smr/mesh/" {
        writers: &[NodeInKey], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// Each node's progress in applying its peers' keys.
    KEYS_APPLIED[u64]: KeysApplied = "/smr/mesh-keys/" {
        writers: &[NodeInKey], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// Pending requests to rotate a node's key.
    KEY_REQUESTS[u64]: RotationRequest = "/smr/mesh-rotate/" {
        writers: &[Admin], worker: Own, encrypted: &[],
        removed_with: None,
    }

    // GitOps, alerts, and the certificates of routes.

    /// By the group and name of a `gitops` object, its repository compared with the stored objects.
    GITOPS[Service]: Raw = "/smr/gitops/" {
        writers: &[Leader], worker: Nothing, encrypted: &["/sealed"],
        removed_with: None,
    }
    /// Pending requests for a `gitops` object, by action.
    GITOPS_REQUESTS[(Service, Text)]: GitopsRequest = "/smr/gitops-request/" {
        writers: &[User], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// Active and recently resolved alerts, by the object that they are about.
    ALERTS[Text]: Alert = "/smr/alert/" {
        writers: &[Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The status of the receivers of alerts.
    ALERT_RECEIVERS: Vec<AlertReceiver> = "/smr/alert-receivers" {
        writers: &[Leader], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// By name, the receivers that administrators have added, each an encrypted `ReceiverSpec`.
    RECEIVER_SPECS[Text]: String = "/smr/alert-receiver-spec/" {
        writers: &[Admin], worker: Nothing, encrypted: &[""],
        removed_with: None,
    }
    /// The nodes to which `http.address_hook` leads visitors, and whether it works.
    ADDRESS_HOOK: smr_model::AddressHookState = "/smr/address-hook" {
        writers: &[Leader], worker: Whole, encrypted: &[],
        removed_with: None,
    }
    /// By host, its certificate, the order in progress with its challenge, and past attempts.
    SITES[Text]: Raw = "/smr/site/" {
        writers: &[Leader], worker: Projected, encrypted: &["/certificate/key", "/order/key"],
        removed_with: None,
    }
    /// Empty. By host, a pending request for a new certificate.
    SITE_RENEWALS[Text]: Raw = "/smr/site-renewal/" {
        writers: &[User], worker: Nothing, encrypted: &[],
        removed_with: None,
    }
    /// The cluster's ACME settings.
    ACME_SETTINGS: Raw = "/smr/acme/settings" {
        writers: &[Admin], worker: Nothing, encrypted: &["/eabKey"],
        removed_with: None,
    }
    /// ACME accounts, by a digest of their directory and binding.
    ACME_ACCOUNTS[Text]: Raw = "/smr/acme/account/" {
        writers: &[Leader], worker: Nothing, encrypted: &["/credentials"],
        removed_with: None,
    }
    /// The CA for private host names.
    WEB_AUTHORITY: Raw = "/smr/cluster/web-authority" {
        writers: &[Leader], worker: Nothing, encrypted: &["/key"],
        removed_with: None,
    }
}

/// The number of slots in a node's event ring; the oldest slot is overwritten.
pub const EVENT_SLOTS: u64 = 2048;

/// The same for a restricted worker.
pub const WORKER_EVENT_SLOTS: u64 = 256;

/// Returns the table of a key.
pub fn table_of(key: &str) -> Option<&'static Layout> {
    TABLES.iter().find(|it| {
        if it.prefix.ends_with('/') { key.starts_with(it.prefix) } else { key == it.prefix }
    })
}

/// The start of the keys of [`NETWORK_CONFIG`] and [`SUBNETS`].
pub const FLANNEL_PREFIX: &str = "/coreos.com/network/";

/// Returns the range of [`NETWORK_CONFIG`] and [`SUBNETS`].
pub fn flannel_range() -> KeyRange {
    KeyRange::prefix(FLANNEL_PREFIX)
}

/// Returns the range of all other tables.
pub fn own_range() -> KeyRange {
    KeyRange::prefix("/smr/")
}

/// Returns the key that the first claim of a volume writes, so that two nodes cannot both succeed.
/// Volumes hash onto 256 such keys, which therefore need no garbage collection. All versions must
/// compute the same key.
pub fn volume_claim(volume: &str) -> RowKey<Raw> {
    let slot = volume.bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    VOLUME_CLAIMS.key(u64::from(slot))
}

/// Returns the operations that delete the rows which are [removed with](Rules::removed_with) an
/// object.
pub fn removals(object: &ObjectKey) -> impl Iterator<Item = Op> {
    TABLES.iter().filter_map(|table| table.removed_with(object)).map(Op::delete_range)
}
