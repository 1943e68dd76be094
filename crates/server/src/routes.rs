//! The table of routes.

mod alerts;
mod certificates;
mod cluster;
mod dashboard;
mod exec;
mod gitops;
mod images;
mod network;
mod node;
mod objects;
mod placement;
mod programs;
mod reached;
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
    JoinRequest, JoinResponse, KeyRotation, KeyRotationRequest, LogQuery, NetworkChange,
    NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace, NodeList, NodePatch,
    NodeRemoveQuery, NodeRemoved, NodeView, Object, ObjectList, ObjectQuery, PackApply,
    PlacementExplanation, PlacementPlan, ProgramInfo, ProgramQuery, ReplicaDetail, ReplicaList,
    ReplicaQuery, RestartQuery, RestartResponse, RevokeRequest, RevokeResponse, RolloutQuery,
    RolloutResponse, RolloutView, RotateRequest, StopResponse, StoredImageList, StreamItem,
    TokenCreate, TokenCreated, TokenInfo, TokenList, TransferRequest, UsageList, UsageQuery,
    UserCreate, UserCreated, Version, VolumeForget, VolumeForgotten, VolumeList, VolumePlace,
    VolumePlaced, WatchQuery, routes,
};

use crate::route::{
    Access::{self, Admin, Change, Lead, Read, Run},
    Route,
};

const DOCUMENTS: &str = "application/yaml";
const MERGE_PATCH: &str = "application/merge-patch+json";

/// Returns every route of the control API.
pub(crate) fn table() -> Vec<Route> {
    let parts = [
        objects(),
        replicas(),
        images(),
        cluster(),
        certificates(),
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
            .summary("Apply YAML or JSON documents; all are checked before the first is written")
            .query::<ApplyQuery>()
            .body(DOCUMENTS)
            .json::<ApplyResponse>(),
        Route::new(Change, M::POST, routes::APPLY_PACKS, "apply_packs", || {
            post(objects::apply_packs)
        })
        .summary("Apply packs as registries have them, if they are signed as the cluster asks")
        .query::<ApplyQuery>()
        .takes::<PackApply>()
        .json::<ApplyResponse>(),
        Route::new(Change, M::POST, routes::REMOVE, "remove", || post(objects::remove))
            .summary("Delete every object of YAML or JSON documents")
            .query::<DeleteQuery>()
            .body(DOCUMENTS)
            .json::<DeleteResponse>(),
        Route::new(Read, M::GET, routes::OBJECTS, "list_objects", || get(objects::list))
            .summary("List objects; `reveal` is for administrators")
            .query::<ObjectQuery>()
            .stored()
            .json::<ObjectList>(),
        Route::new(Read, M::GET, routes::OBJECT, "get_object", || get(objects::find))
            .summary("Get an object; `reveal` is for administrators")
            .query::<ObjectQuery>()
            .stored()
            .json::<Object>(),
        Route::new(Change, M::PATCH, routes::OBJECT, "patch_object", || patch(objects::patch))
            .summary("Change an object by a JSON merge patch (RFC 7396) of its definition")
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
            .stored()
            .json::<ReplicaList>(),
        Route::new(Read, M::GET, routes::REPLICA, "get_replica", || get(replicas::find))
            .summary("Get everything known about a replica, by its generated name")
            .stored()
            .json::<ReplicaDetail>(),
        Route::new(Change, M::POST, routes::RESTART, "restart_replica", || post(replicas::restart))
            .summary(
                "Restart a replica, or one after the other all replicas of the object of that name",
            )
            .query::<RestartQuery>()
            .json::<RestartResponse>(),
        Route::new(Change, M::POST, routes::STOP, "stop_replica", || post(replicas::stop))
            .summary("Stop a replica, or all replicas of the object of that name, until they are started")
            .json::<StopResponse>(),
        Route::new(Change, M::POST, routes::START, "start_replica", || post(replicas::start))
            .summary("Start a stopped replica, or all replicas of the object of that name")
            .json::<StopResponse>(),
        Route::new(Read, M::GET, routes::LOGS, "read_logs", || get(replicas::logs))
            .summary("Read the log of a container, as a stream of frames")
            .query::<LogQuery>()
            .media(routes::MULTIPLEXED),
        Route::new(Read, M::GET, routes::DEBUG, "read_debug_log", || get(replicas::debug))
            .summary("Read the reconciler's own log about a replica")
            .query::<LogQuery>(),
        Route::new(Run, M::GET, routes::EXEC, "exec", || get(exec::exec))
            .summary("Run a command in a container, over a websocket (HTTP/1.1)")
            .query::<ExecQuery>()
            .media("application/octet-stream"),
        Route::new(Run, M::GET, routes::RUN, "run", || get(exec::one_off))
            .summary("Run a command in a new container beside a replica, over a websocket (HTTP/1.1)")
            .query::<ExecQuery>()
            .media("application/octet-stream"),
        Route::new(Read, M::GET, routes::USAGE, "get_usage", || get(replicas::usage))
            .summary("Tell the processors and the memory that nodes and replicas use")
            .query::<UsageQuery>()
            .json::<UsageList>(),
        Route::new(Read, M::GET, routes::IMAGES, "list_images", || get(replicas::images))
            .summary("List the images replicas use")
            .stored()
            .json::<ImageList>(),
        Route::new(Read, M::GET, routes::EVENTS, "list_events", || get(streams::events))
            .summary("List events; with `follow`, stream them as lines (`StreamItem`)")
            .query::<EventQuery>()
            .stored()
            .json::<EventList>(),
        Route::new(Read, M::GET, routes::WATCH, "watch", || get(streams::watch))
            .summary("Stream objects, replica statuses, nodes and rollouts as they change")
            .query::<WatchQuery>()
            .stored()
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
        .summary("Tell what this node has of an image that is about to be pushed")
        .takes::<ImagePush>()
        .json::<ImagePushPlan>(),
        Route::new(Change, M::PUT, routes::IMAGES_PUSHED, "push_image", || put(images::push))
            .summary("Push an image to this node, as an archive; any node that needs it copies it")
            .query::<ImagePushQuery>()
            .body("application/x-tar")
            .json::<ImagePushed>()
            .patient(),
        Route::new(Change, M::DELETE, routes::IMAGES_PUSHED, "forget_image", || {
            delete(images::forget)
        })
        .summary("Let a tag that was pushed mean again what it means at its registry")
        .query::<ImageForget>()
        .json::<ImageForgotten>(),
    ]
}

fn cluster() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::CLUSTER, "get_cluster", || get(cluster::status))
            .summary("Tell who is in the cluster and who leads")
            .stored()
            .json::<ClusterStatus>(),
        Route::new(Access::Join, M::POST, routes::CLUSTER_JOIN, "join", || post(cluster::join))
            .summary("Become a member, as an administrator or with a join token")
            .takes::<JoinRequest>()
            .json::<JoinResponse>(),
        Route::new(Lead, M::POST, routes::CLUSTER_TRANSFER, "transfer", || post(cluster::transfer))
            .summary("Hand the lead to another voter")
            .takes::<TransferRequest>()
            .json::<ClusterStatus>(),
        Route::new(Read, M::GET, routes::CLUSTER_SETTINGS, "get_settings", || {
            get(cluster::settings)
        })
        .summary("Get the settings of the cluster")
        .stored()
        .json::<ClusterSettings>(),
        Route::new(Admin, M::PATCH, routes::CLUSTER_SETTINGS, "patch_settings", || {
            patch(cluster::patch_settings)
        })
        .summary("Change settings of the cluster")
        .takes::<ClusterSettingsPatch>()
        .json::<ClusterSettings>(),
        Route::new(Read, M::GET, routes::NODES, "list_nodes", || get(cluster::nodes))
            .summary("List nodes")
            .stored()
            .json::<NodeList>(),
        Route::new(Read, M::GET, routes::NODE, "get_node", || get(cluster::node))
            .summary("Get a node, by id or name")
            .stored()
            .json::<NodeView>(),
        Route::new(Admin, M::PATCH, routes::NODE, "patch_node", || patch(cluster::patch_node))
            .summary("Change availability, labels or role of a node")
            .takes::<NodePatch>()
            .json::<NodeView>(),
        Route::new(Admin, M::DELETE, routes::NODE, "remove_node", || delete(cluster::remove_node))
            .summary("Remove a node for good; the answer is what it was")
            .query::<NodeRemoveQuery>()
            .json::<NodeRemoved>(),
        Route::new(Lead, M::GET, routes::NODE_PROGRAM, "get_program", || get(programs::get))
            .summary("Get which program a node runs, and whether it can be given another one")
            .json::<ProgramInfo>(),
        Route::new(Lead, M::PUT, routes::NODE_PROGRAM, "put_program", || put(programs::put))
            .summary("Give a node another program, on trial; containers go on running")
            .query::<ProgramQuery>()
            .body("application/octet-stream")
            .json::<ProgramInfo>()
            .patient(),
        Route::new(Lead, M::POST, routes::NODE_PROGRAM_TRIAL, "end_trial", || post(programs::end))
            .summary("Keep the program a node was given, or go back: `confirm` or `undo`")
            .json::<ProgramInfo>(),
    ]
}

fn certificates() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Admin, M::GET, routes::TOKENS, "list_tokens", || get(certificates::tokens))
            .summary("List join tokens, without their secrets")
            .stored()
            .json::<TokenList>(),
        Route::new(Admin, M::POST, routes::USERS, "create_user", || {
            post(certificates::create_user)
        })
        .summary("Make a certificate for a user; its key is in this answer and nowhere else")
        .takes::<UserCreate>()
        .json::<UserCreated>(),
        Route::new(Admin, M::POST, routes::TOKENS, "create_token", || {
            post(certificates::create_token)
        })
        .summary("Make a join token; its text is in this answer and nowhere else")
        .takes::<TokenCreate>()
        .json::<TokenCreated>(),
        Route::new(Admin, M::DELETE, routes::TOKEN, "delete_token", || {
            delete(certificates::delete_token)
        })
        .summary("Delete a join token; nodes that joined with it stay")
        .json::<TokenInfo>(),
        Route::new(Read, M::POST, routes::DASHBOARD_LINKS, "create_dashboard_link", || {
            post(dashboard::create_link)
        })
        .summary("Make a link that signs a browser in at the dashboard of a node, once")
        .takes::<DashboardLinkCreate>()
        .json::<DashboardLink>(),
        Route::new(Admin, M::GET, routes::CERTIFICATES, "list_certificates", || {
            get(certificates::list)
        })
        .summary("List issued certificates")
        .stored()
        .json::<CertificateList>(),
        Route::new(Access::Node, M::POST, routes::CERTIFICATES, "renew_certificate", || {
            post(certificates::renew)
        })
        .summary("Have the key of the asking node signed anew")
        .takes::<CertificateRequest>()
        .json::<CertificateAnswer>(),
        Route::new(Admin, M::POST, routes::CERTIFICATE_REVOKE, "revoke_certificate", || {
            post(certificates::revoke)
        })
        .summary("Refuse a certificate by its serial number, or all of a node or user by name")
        .takes::<RevokeRequest>()
        .json::<RevokeResponse>(),
        Route::new(Admin, M::GET, routes::CLUSTER_AUTHORITIES, "get_authorities", || {
            get(certificates::authorities)
        })
        .summary("Get the authorities of the cluster and who trusts them")
        .stored()
        .json::<AuthoritiesInfo>(),
        Route::new(Admin, M::POST, routes::CLUSTER_AUTHORITIES, "rotate_authority", || {
            post(certificates::rotate)
        })
        .summary("Take a step of replacing the authority")
        .takes::<RotateRequest>()
        .json::<AuthoritiesInfo>(),
    ]
}

fn placement() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::ROLLOUT, "get_rollout", || get(placement::rollout))
            .summary("Get how a change reaches the replicas, and former definitions")
            .stored()
            .json::<RolloutView>(),
        Route::new(Change, M::POST, routes::ROLLOUT_ACTION, "change_rollout", || {
            post(placement::change_rollout)
        })
        .summary("Pause, resume, promote or undo a rollout")
        .query::<RolloutQuery>()
        .json::<RolloutResponse>(),
        Route::new(Read, M::GET, routes::EXPLAIN, "explain_placement", || get(placement::explain))
            .summary("Explain why replicas are where they are, by object or replica")
            .stored()
            .json::<PlacementExplanation>(),
        Route::new(Change, M::POST, routes::PLAN, "plan_placement", || post(placement::plan))
            .summary("Tell where the replicas of documents would go, without applying them")
            .query::<ApplyQuery>()
            .stored()
            .body(DOCUMENTS)
            .json::<PlacementPlan>(),
        Route::new(Read, M::GET, routes::VOLUMES, "list_volumes", || get(volumes::list))
            .summary("List volumes with data of replicas, and the nodes that have them")
            .stored()
            .json::<VolumeList>(),
        Route::new(Change, M::POST, routes::VOLUMES, "place_volume", || post(volumes::place))
            .summary("Say which node has the data of a volume")
            .takes::<VolumePlace>()
            .json::<VolumePlaced>(),
        Route::new(Change, M::DELETE, routes::VOLUMES_OF, "forget_volumes", || {
            delete(volumes::forget)
        })
        .summary("Forget where the data of a replica are, so that it starts elsewhere without them")
        .query::<VolumeForget>()
        .json::<VolumeForgotten>(),
    ]
}

fn repositories() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::GITOPS, "list_gitops", || get(gitops::list))
            .summary("List Git repositories and how the cluster compares with them")
            .stored()
            .json::<GitopsList>(),
        Route::new(Read, M::GET, routes::GITOPS_ONE, "get_gitops", || get(gitops::find))
            .summary("Get how the cluster compares with one repository, object by object")
            .stored()
            .json::<GitopsView>(),
        Route::new(Change, M::POST, routes::GITOPS_ACTION, "request_gitops", || {
            post(gitops::request)
        })
        .summary("Have a repository looked at or applied (`refresh`, `sync`), or remove its object and keep what it made (`release`)")
        .json::<GitopsRequested>(),
        Route::new(Change, M::POST, routes::GITOPS_COMMIT, "commit_gitops", || {
            post(gitops::commit)
        })
        .summary("Change a definition in its repository")
        .takes::<GitopsCommit>()
        .json::<GitopsCommitted>()
        .patient(),
    ]
}

fn alerts() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::ALERTS, "list_alerts", || get(alerts::list))
            .summary("List what is wrong now, and who was told of it")
            .stored()
            .json::<AlertList>(),
        Route::new(Run, M::POST, routes::ALERTS_TEST, "test_alerts", || post(alerts::test))
            .summary("Send a test message to every receiver of alerts")
            .json::<AlertTest>()
            .patient(),
    ]
}

fn node() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::HEALTH, "get_health", || get(node::health))
            .summary("Tell whether the node works; the status is 503 when it does not")
            .json::<Health>(),
        Route::new(Read, M::GET, routes::NETWORK, "get_network", || get(node::network))
            .summary("Get the network between containers, as this node has it")
            .json::<NetworkStatus>(),
        Route::new(Read, M::GET, routes::NETWORK_TRACE, "trace_network", || get(node::trace))
            .summary("Tell the way of a packet from this node to a name, node or address")
            .json::<NetworkTrace>(),
        Route::new(Read, M::GET, routes::NETWORK_FIT, "fit_network", || get(network::fit))
            .summary("Tell what on this node is in the way of another range for the network")
            .query::<NetworkRange>()
            .json::<NetworkFit>(),
        Route::new(Admin, M::POST, routes::NETWORK_CHANGE, "change_network", || {
            post(network::change)
        })
        .summary("Give the network between containers another range")
        .takes::<NetworkChange>()
        .json::<NetworkChanged>(),
        Route::new(Admin, M::POST, routes::NETWORK_KEYS, "rotate_keys", || {
            post(network::rotate_keys)
        })
        .summary("Give nodes other WireGuard keys")
        .takes::<KeyRotationRequest>()
        .json::<KeyRotation>(),
        Route::new(Read, M::GET, routes::VERSION, "get_version", || get(node::version))
            .summary("Tell versions")
            .json::<Version>(),
        Route::new(Admin, M::GET, routes::BACKUP, "create_backup", || get(node::backup))
            .summary("Make a backup and read it")
            .media("application/octet-stream")
            .patient(),
        Route::new(Read, M::GET, routes::OPENAPI, "get_openapi", || get(node::openapi))
            .summary("Read this description")
            .json::<serde_json::Value>(),
        Route::new(Read, M::GET, routes::CONNECT, "connect", || get(node::connect))
            .summary("Test a certificate"),
    ]
}
