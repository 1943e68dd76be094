//! The table of routes.

mod alerts;
mod certificates;
mod cluster;
mod dashboard;
mod exec;
mod gitops;
mod http_routes;
mod images;
mod network;
mod node;
mod objects;
mod placement;
mod programs;
mod reach;
mod reachability;
mod relayed;
mod replicas;
mod streams;
mod volumes;

use axum::routing::{delete, get, patch, post, put};
use http::Method;
use smr_wire::{
    AlertList, AlertTest, ApplyQuery, ApplyResponse, AuthoritiesInfo, CertificateAnswer,
    CertificateList, CertificateRequest, ClusterSettings, ClusterSettingsPatch, ClusterStatus,
    DashboardLink, DashboardLinkCreate, DeleteQuery, DeleteResponse, EventList, EventQuery,
    ExecQuery, GitopsCommit, GitopsCommitted, GitopsList, GitopsRequested, GitopsView, Health,
    ImageForget, ImageForgotten, ImageList, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed,
    JoinRequest, JoinRequirements, JoinResponse, KeyRotation, KeyRotationRequest, LogQuery,
    NetworkChange, NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace, NodeList,
    NodePatch, NodeRemoveQuery, NodeRemoved, NodeView, Object, ObjectList, ObjectQuery, PackApply,
    PlacementExplanation, PlacementPlan, ProgramInfo, ProgramQuery, PurgeResponse, ReachRequest,
    ReachResponse, ReplicaDetail, ReplicaList, ReplicaQuery, RestartQuery, RestartResponse,
    RevokeRequest, RevokeResponse, RollbackRequest, RollbackResponse, RolloutQuery,
    RolloutResponse, RolloutView, RotateRequest, StopResponse, StoredImageList, StreamItem,
    TokenCreate, TokenCreated, TokenInfo, TokenList, TransferRequest, UsageList, UsageQuery,
    UserCreate, UserCreated, Version, VolumeForget, VolumeForgotten, VolumeList, VolumePlace,
    VolumePlaced, WatchQuery, routes,
};

use crate::route::{
    Access::{self, Admin, AdminOrNode, Change, Read, Run},
    Route,
};

const YAML_MEDIA_TYPE: &str = "application/yaml";
const MERGE_PATCH: &str = "application/merge-patch+json";

/// Returns every route of the control API.
pub(crate) fn table() -> Vec<Route> {
    let parts = [
        objects(),
        replicas(),
        images(),
        cluster(),
        certificates(),
        http_routes::table(),
        placement(),
        repositories(),
        alerts(),
        node(),
    ];
    parts.into_iter().flatten().collect()
}

fn objects() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Change, M::POST, routes::APPLY, "apply", || post(objects::apply))
            .summary("Apply YAML or JSON documents; all are validated before any is written")
            .query::<ApplyQuery>()
            .body(YAML_MEDIA_TYPE)
            .json::<ApplyResponse>(),
        Route::new(Change, M::POST, routes::APPLY_PACKS, "apply_packs", || {
            post(objects::apply_packs)
        })
        .summary("Apply packs from registries, subject to the cluster's signature policy")
        .query::<ApplyQuery>()
        .json_body::<PackApply>()
        .json::<ApplyResponse>(),
        Route::new(Change, M::POST, routes::REMOVE, "remove", || post(objects::remove))
            .summary("Delete the objects defined in YAML or JSON documents")
            .query::<DeleteQuery>()
            .body(YAML_MEDIA_TYPE)
            .json::<DeleteResponse>(),
        Route::new(Read, M::GET, routes::OBJECTS, "list_objects", || get(objects::list))
            .summary("List objects; `reveal` requires the admin role")
            .query::<ObjectQuery>()
            .keyspace_read()
            .json::<ObjectList>(),
        Route::new(Read, M::GET, routes::OBJECT, "get_object", || get(objects::find))
            .summary("Get an object; `reveal` requires the admin role")
            .query::<ObjectQuery>()
            .keyspace_read()
            .json::<Object>(),
        Route::new(Change, M::PATCH, routes::OBJECT, "patch_object", || patch(objects::patch))
            .summary("Update an object's definition with a JSON merge patch (RFC 7396)")
            .query::<objects::PatchQuery>()
            .body(MERGE_PATCH)
            .json::<ApplyResponse>(),
        Route::new(Change, M::DELETE, routes::OBJECT, "delete_object", || delete(objects::delete))
            .summary("Delete an object")
            .query::<DeleteQuery>()
            .json::<DeleteResponse>(),
    ]
}

fn replicas() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::REPLICAS, "list_replicas", || get(replicas::list))
            .summary("List the statuses of replicas")
            .query::<ReplicaQuery>()
            .keyspace_read()
            .json::<ReplicaList>(),
        Route::new(Read, M::GET, routes::REPLICA, "get_replica", || get(replicas::find))
            .summary("Get the details of a replica by its generated name")
            .keyspace_read()
            .json::<ReplicaDetail>(),
        Route::new(Change, M::POST, routes::RESTART, "restart_replica", || post(replicas::restart))
            .summary("Restart a replica, or all replicas of the named object one at a time")
            .query::<RestartQuery>()
            .json::<RestartResponse>(),
        Route::new(Change, M::POST, routes::STOP, "stop_replica", || post(replicas::stop))
            .summary("Stop a replica, or all replicas of the named object, until started again")
            .json::<StopResponse>(),
        Route::new(Change, M::POST, routes::START, "start_replica", || post(replicas::start))
            .summary("Start a stopped replica, or all replicas of the named object")
            .json::<StopResponse>(),
        Route::new(Read, M::GET, routes::LOGS, "read_logs", || get(replicas::logs))
            .summary("Read the log of a container, as a stream of frames")
            .query::<LogQuery>()
            .media(routes::MULTIPLEXED),
        Route::new(Read, M::GET, routes::DEBUG, "read_debug_log", || get(replicas::debug))
            .summary("Read the reconciler's log for a replica")
            .query::<LogQuery>(),
        Route::new(Run, M::GET, routes::EXEC, "exec", || get(exec::exec))
            .summary("Run a command in a container, over a websocket (HTTP/1.1)")
            .query::<ExecQuery>()
            .media("application/octet-stream"),
        Route::new(Run, M::GET, routes::RUN, "run", || get(exec::one_off))
            .summary(
                "Run a command in a new container alongside a replica, over a websocket (HTTP/1.1)",
            )
            .query::<ExecQuery>()
            .media("application/octet-stream"),
        Route::new(Change, M::GET, routes::FILES, "get_files", || get(relayed::get_files))
            .summary("Read a file or directory of a container as a tar archive")
            .query::<smr_wire::FilesQuery>()
            .media(relayed::TAR),
        Route::new(Change, M::PUT, routes::FILES, "put_files", || put(relayed::put_files))
            .summary("Unpack a tar archive in a directory of a container")
            .query::<smr_wire::FilesQuery>()
            .body(relayed::TAR)
            .no_timeout(),
        Route::new(Change, M::GET, routes::PORT, "connect_port", || get(relayed::port))
            .summary("Connect to a TCP port of a container, over a websocket (HTTP/1.1)")
            .query::<smr_wire::PortQuery>()
            .media("application/octet-stream"),
        Route::new(Read, M::GET, routes::USAGE, "get_usage", || get(replicas::usage))
            .summary("Get the CPU and memory usage of nodes and replicas")
            .query::<UsageQuery>()
            .json::<UsageList>(),
        Route::new(Read, M::GET, routes::IMAGES, "list_images", || get(replicas::images))
            .summary("List the images replicas use")
            .keyspace_read()
            .json::<ImageList>(),
        Route::new(Read, M::GET, routes::EVENTS, "list_events", || get(streams::events))
            .summary("List events; with `follow`, stream them as lines (`StreamItem`)")
            .query::<EventQuery>()
            .keyspace_read()
            .json::<EventList>(),
        Route::new(Read, M::GET, routes::WATCH, "watch", || get(streams::watch))
            .summary("Stream objects, replica statuses, nodes and rollouts as they change")
            .query::<WatchQuery>()
            .keyspace_read()
            .lines::<StreamItem>(routes::NDJSON),
    ]
}

fn images() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::IMAGES_STORED, "list_stored_images", || {
            get(images::stored)
        })
        .summary("List the images on the engines of all nodes")
        .json::<StoredImageList>(),
        Route::new(Change, M::POST, routes::IMAGES_PUSHED, "plan_image_push", || {
            post(images::plan)
        })
        .summary("Check which parts of an image this node already has before a push")
        .json_body::<ImagePush>()
        .json::<ImagePushPlan>(),
        Route::new(Change, M::PUT, routes::IMAGES_PUSHED, "push_image", || put(images::push))
            .summary("Push an image archive to this node; other nodes copy it as needed")
            .query::<ImagePushQuery>()
            .body("application/x-tar")
            .json::<ImagePushed>()
            .no_timeout(),
        Route::new(Change, M::DELETE, routes::IMAGES_PUSHED, "forget_image", || {
            delete(images::forget)
        })
        .summary("Forget a pushed tag, so that it resolves to the registry's image again")
        .query::<ImageForget>()
        .json::<ImageForgotten>(),
    ]
}

fn cluster() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::CLUSTER, "get_cluster", || get(cluster::status))
            .summary("Get the cluster's members and leader")
            .keyspace_read()
            .json::<ClusterStatus>(),
        Route::new(Access::Join, M::GET, routes::CLUSTER_JOIN, "get_join_requirements", || {
            get(cluster::join_requirements)
        })
        .summary(
            "Get the leader's address and the overlay's range, which a host checks before it joins",
        )
        .json::<JoinRequirements>(),
        Route::new(Access::Join, M::POST, routes::CLUSTER_JOIN, "join", || post(cluster::join))
            .summary("Join the cluster, as an administrator or with a join token")
            .json_body::<JoinRequest>()
            .json::<JoinResponse>(),
        Route::new(AdminOrNode, M::POST, routes::CLUSTER_TRANSFER, "transfer", || {
            post(cluster::transfer)
        })
        .summary("Transfer leadership to another voter")
        .json_body::<TransferRequest>()
        .json::<ClusterStatus>(),
        Route::new(AdminOrNode, M::POST, routes::REACH, "reach_host", || post(reach::reach))
            .summary("Probe the cluster's ports of a host that is about to join")
            .json_body::<ReachRequest>()
            .json::<ReachResponse>(),
        Route::new(Read, M::GET, routes::CLUSTER_SETTINGS, "get_settings", || {
            get(cluster::settings)
        })
        .summary("Get the settings of the cluster")
        .keyspace_read()
        .json::<ClusterSettings>(),
        Route::new(Admin, M::PATCH, routes::CLUSTER_SETTINGS, "patch_settings", || {
            patch(cluster::patch_settings)
        })
        .summary("Change settings of the cluster")
        .json_body::<ClusterSettingsPatch>()
        .json::<ClusterSettings>(),
        Route::new(Read, M::GET, routes::NODES, "list_nodes", || get(cluster::nodes))
            .summary("List nodes")
            .keyspace_read()
            .json::<NodeList>(),
        Route::new(Read, M::GET, routes::NODE, "get_node", || get(cluster::node))
            .summary("Get a node, by id or name")
            .keyspace_read()
            .json::<NodeView>(),
        Route::new(Admin, M::PATCH, routes::NODE, "patch_node", || patch(cluster::patch_node))
            .summary("Change availability, labels or role of a node")
            .json_body::<NodePatch>()
            .json::<NodeView>(),
        Route::new(Admin, M::DELETE, routes::NODE, "remove_node", || delete(cluster::remove_node))
            .summary("Remove a node permanently and return its last state")
            .query::<NodeRemoveQuery>()
            .json::<NodeRemoved>(),
        Route::new(AdminOrNode, M::GET, routes::NODE_PROGRAM, "get_program", || get(programs::get))
            .summary("Get the binary a node runs, and whether it can be upgraded")
            .json::<ProgramInfo>(),
        Route::new(AdminOrNode, M::PUT, routes::NODE_PROGRAM, "put_program", || put(programs::put))
            .summary("Upload a new binary to a node, pending confirmation; containers keep running")
            .query::<ProgramQuery>()
            .body("application/octet-stream")
            .json::<ProgramInfo>()
            .no_timeout(),
        Route::new(Admin, M::GET, routes::PROGRAM_FILE, "download_program", || get(programs::file))
            .summary("Download the binary that this node runs")
            .media("application/octet-stream"),
        Route::new(AdminOrNode, M::POST, routes::NODE_PROGRAM_TRIAL, "end_trial", || {
            post(programs::end)
        })
        .summary("Confirm or roll back a node's upgrade: `confirm` or `undo`")
        .json::<ProgramInfo>(),
    ]
}

fn certificates() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Admin, M::GET, routes::TOKENS, "list_tokens", || get(certificates::tokens))
            .summary("List join tokens, without their secrets")
            .keyspace_read()
            .json::<TokenList>(),
        Route::new(Admin, M::POST, routes::USERS, "create_user", || {
            post(certificates::create_user)
        })
        .summary("Create a user certificate; the private key is returned only in this response")
        .json_body::<UserCreate>()
        .json::<UserCreated>(),
        Route::new(Admin, M::POST, routes::TOKENS, "create_token", || {
            post(certificates::create_token)
        })
        .summary("Create a join token; the token is returned only in this response")
        .json_body::<TokenCreate>()
        .json::<TokenCreated>(),
        Route::new(Admin, M::DELETE, routes::TOKEN, "delete_token", || {
            delete(certificates::delete_token)
        })
        .summary("Delete a join token; nodes that joined with it remain members")
        .json::<TokenInfo>(),
        Route::new(Read, M::POST, routes::DASHBOARD_LINKS, "create_dashboard_link", || {
            post(dashboard::create_link)
        })
        .summary("Create a one-time sign-in link for a node's dashboard")
        .json_body::<DashboardLinkCreate>()
        .json::<DashboardLink>(),
        Route::new(Admin, M::GET, routes::CERTIFICATES, "list_certificates", || {
            get(certificates::list)
        })
        .summary("List issued certificates")
        .keyspace_read()
        .json::<CertificateList>(),
        Route::new(Access::Node, M::POST, routes::CERTIFICATES, "renew_certificate", || {
            post(certificates::renew)
        })
        .summary("Renew the certificate of the calling node")
        .json_body::<CertificateRequest>()
        .json::<CertificateAnswer>(),
        Route::new(Admin, M::POST, routes::CERTIFICATE_REVOKE, "revoke_certificate", || {
            post(certificates::revoke)
        })
        .summary(
            "Revoke a certificate by serial number, or all certificates of a node or user by name",
        )
        .json_body::<RevokeRequest>()
        .json::<RevokeResponse>(),
        Route::new(Admin, M::GET, routes::CLUSTER_AUTHORITIES, "get_authorities", || {
            get(certificates::authorities)
        })
        .summary("Get the cluster's certificate authorities and who trusts them")
        .keyspace_read()
        .json::<AuthoritiesInfo>(),
        Route::new(Admin, M::POST, routes::CLUSTER_AUTHORITIES, "rotate_authority", || {
            post(certificates::rotate)
        })
        .summary("Perform a step of a CA rotation")
        .json_body::<RotateRequest>()
        .json::<AuthoritiesInfo>(),
    ]
}

fn placement() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::ROLLOUT, "get_rollout", || get(placement::rollout))
            .summary("Get the status of a rollout and the previous definitions")
            .keyspace_read()
            .json::<RolloutView>(),
        Route::new(Change, M::POST, routes::ROLLOUT_ACTION, "change_rollout", || {
            post(placement::change_rollout)
        })
        .summary("Pause, resume, promote or undo a rollout")
        .query::<RolloutQuery>()
        .json::<RolloutResponse>(),
        Route::new(Change, M::POST, routes::ROLLBACK, "roll_back", || post(placement::roll_back))
            .summary("Return objects or projects to their last good release")
            .json_body::<RollbackRequest>()
            .json::<RollbackResponse>(),
        Route::new(Change, M::POST, routes::PURGE, "purge_versions", || post(placement::purge))
            .summary("Erase the earlier versions of a secret, configuration or resource")
            .json_body::<smr_model::ObjectKey>()
            .json::<PurgeResponse>(),
        Route::new(Read, M::GET, routes::EXPLAIN, "explain_placement", || get(placement::explain))
            .summary("Explain the placement of an object or replica")
            .keyspace_read()
            .json::<PlacementExplanation>(),
        Route::new(Change, M::POST, routes::PLAN, "plan_placement", || post(placement::plan))
            .summary("Preview replica placement for documents without applying them")
            .query::<ApplyQuery>()
            .keyspace_read()
            .body(YAML_MEDIA_TYPE)
            .json::<PlacementPlan>(),
        Route::new(Read, M::GET, routes::VOLUMES, "list_volumes", || get(volumes::list))
            .summary("List the volumes that hold replica data, and their nodes")
            .keyspace_read()
            .json::<VolumeList>(),
        Route::new(Change, M::POST, routes::VOLUMES, "place_volume", || post(volumes::place))
            .summary("Set which node holds a volume's data")
            .json_body::<VolumePlace>()
            .json::<VolumePlaced>(),
        Route::new(Change, M::DELETE, routes::VOLUMES_OF, "forget_volumes", || {
            delete(volumes::forget)
        })
        .summary("Forget the location of a replica's data, so that it starts on another node without the data")
        .query::<VolumeForget>()
        .json::<VolumeForgotten>(),
    ]
}

fn repositories() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::GITOPS, "list_gitops", || get(gitops::list))
            .summary("List Git repositories and their sync status")
            .keyspace_read()
            .json::<GitopsList>(),
        Route::new(Read, M::GET, routes::GITOPS_ONE, "get_gitops", || get(gitops::find))
            .summary("Get the sync status of each object in a repository")
            .keyspace_read()
            .json::<GitopsView>(),
        Route::new(Change, M::POST, routes::GITOPS_ACTION, "request_gitops", || {
            post(gitops::request)
        })
        .summary("Fetch (`refresh`) or apply (`sync`) a repository, or remove its `gitops` object and keep the \
            objects it created (`release`)")
        .json::<GitopsRequested>(),
        Route::new(Change, M::POST, routes::GITOPS_COMMIT, "commit_gitops", || {
            post(gitops::commit)
        })
        .summary("Change a definition in its repository")
        .json_body::<GitopsCommit>()
        .json::<GitopsCommitted>()
        .no_timeout(),
    ]
}

fn alerts() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::ALERTS, "list_alerts", || get(alerts::list))
            .summary("List active alerts and the receivers that were notified")
            .keyspace_read()
            .json::<AlertList>(),
        Route::new(Run, M::POST, routes::ALERTS_TEST, "test_alerts", || post(alerts::test))
            .summary("Send a test message to every alert receiver")
            .json::<AlertTest>()
            .no_timeout(),
    ]
}

fn node() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::HEALTH, "get_health", || get(node::health))
            .summary("Check the node's health; returns 503 if it is unhealthy")
            .json::<Health>(),
        Route::new(Read, M::GET, routes::NETWORK, "get_network", || get(node::network))
            .summary("Get the status of the overlay network on this node")
            .json::<NetworkStatus>(),
        Route::new(Read, M::GET, routes::NETWORK_TRACE, "trace_network", || get(node::trace))
            .summary("Trace the path of a packet from this node to a name, node or address")
            .json::<NetworkTrace>(),
        Route::new(Read, M::GET, routes::NETWORK_FIT, "fit_network", || get(network::fit))
            .summary("Check this node for conflicts with a new overlay address range")
            .query::<NetworkRange>()
            .json::<NetworkFit>(),
        Route::new(Admin, M::POST, routes::NETWORK_CHANGE, "change_network", || {
            post(network::change)
        })
        .summary("Change the address range of the overlay network")
        .json_body::<NetworkChange>()
        .json::<NetworkChanged>(),
        Route::new(Admin, M::POST, routes::NETWORK_KEYS, "rotate_keys", || {
            post(network::rotate_keys)
        })
        .summary("Rotate the WireGuard keys of nodes")
        .json_body::<KeyRotationRequest>()
        .json::<KeyRotation>(),
        Route::new(Read, M::GET, routes::VERSION, "get_version", || get(node::version))
            .summary("Get version information")
            .json::<Version>(),
        Route::new(Admin, M::GET, routes::BACKUP, "create_backup", || get(node::backup))
            .summary("Create and download a backup")
            .media("application/octet-stream")
            .no_timeout(),
        Route::new(Read, M::GET, routes::OPENAPI, "get_openapi", || get(node::openapi))
            .summary("Get this API description")
            .json::<serde_json::Value>(),
        Route::new(Read, M::GET, routes::CONNECT, "connect", || get(node::connect))
            .summary("Test a certificate"),
    ]
}
