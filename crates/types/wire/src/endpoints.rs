//! Every endpoint of the control API. The server's router, its authorization, the API description,
//! the client and the dashboard's allowlist all derive from these rows.
//!
//! A row's comment is its summary in the API description, and its name is the operation ID. See
//! [`Route`] for the columns. `{kind}/{group}/{name}` identify an object.

use serde_json::Value;
use smr_model::ObjectKey;

#[allow(clippy::wildcard_imports, reason = "the rows name nearly every type of this crate")]
use crate::{
    content::{Binary, Frames, Json, LargeJson, Lines, MergePatch, Tar, Text, Yaml},
    endpoint::endpoints,
    *,
};

endpoints! {
    // Objects

    /// Apply YAML or JSON documents; all are validated before any is written.
    APPLY: Post "/api/v1/apply",
        access: Operator, stale: false, timeout: true,
        query: ApplyQuery, body: Yaml, response: Json<ApplyResponse>;

    /// Apply packs from registries, subject to the cluster's signature policy.
    APPLY_PACKS: Post "/api/v1/apply/packs",
        access: Operator, stale: false, timeout: true,
        query: ApplyQuery, body: LargeJson<PackApply>, response: Json<ApplyResponse>;

    /// Delete the objects defined in YAML or JSON documents.
    REMOVE: Post "/api/v1/remove",
        access: Operator, stale: false, timeout: true,
        query: DeleteQuery, body: Yaml, response: Json<DeleteResponse>;

    /// List objects; `reveal` requires the admin role.
    LIST_OBJECTS: Get "/api/v1/objects",
        access: Viewer, stale: true, timeout: true,
        query: ObjectQuery, body: (), response: Json<ObjectList>;

    /// Get an object; `reveal` requires the admin role.
    GET_OBJECT: Get "/api/v1/objects/{kind}/{group}/{name}",
        access: Viewer, stale: true, timeout: true,
        query: ObjectQuery, body: (), response: Json<Object>;

    /// Update an object's definition with a JSON merge patch (RFC 7396).
    PATCH_OBJECT: Patch "/api/v1/objects/{kind}/{group}/{name}",
        access: Operator, stale: false, timeout: true,
        query: PatchQuery, body: MergePatch, response: Json<ApplyResponse>;

    /// Delete an object.
    DELETE_OBJECT: Delete "/api/v1/objects/{kind}/{group}/{name}",
        access: Operator, stale: false, timeout: true,
        query: DeleteQuery, body: (), response: Json<DeleteResponse>;

    // Moving in from Compose and Swarm

    /// List the containers on the nodes' engines that are not the cluster's.
    LIST_NEIGHBOURS: Get "/api/v1/neighbours",
        access: Admin, stale: false, timeout: true,
        query: (), body: (), response: Json<NeighbourList>;

    /// Begin to replace the containers of a Compose project or of Swarm services with replicas.
    TAKE_OVER: Post "/api/v1/take-overs",
        access: AdminOrNode, stale: false, timeout: true,
        query: ApplyQuery, body: LargeJson<TakeOverRequest>, response: Json<TakeOverView>;

    /// Get the progress of a take-over.
    GET_TAKE_OVER: Get "/api/v1/take-overs/{name}",
        access: Admin, stale: true, timeout: true,
        query: (), body: (), response: Json<TakeOverView>;

    /// Begin to return the services of a take-over to their Swarm.
    HAND_BACK: Post "/api/v1/take-overs/{name}/hand-back",
        access: Admin, stale: false, timeout: true,
        query: HandBackQuery, body: (), response: Json<TakeOverView>;

    /// Renew or end the lease of a take-over on the node of its old containers, which undoes it when the lease expires.
    RENEW_TAKE_OVER_LEASE: Post "/api/v1/take-over-leases",
        access: Node, stale: false, timeout: true,
        query: (), body: LargeJson<TakeOverLease>, response: Json<TakeOverLeaseState>;

    // Replicas, events and watches

    /// List the statuses of replicas.
    LIST_REPLICAS: Get "/api/v1/replicas",
        access: Viewer, stale: true, timeout: true,
        query: ReplicaQuery, body: (), response: Json<ReplicaList>;

    /// Get the details of a replica by its generated name.
    GET_REPLICA: Get "/api/v1/replicas/{group}/{replica}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ReplicaDetail>;

    /// Restart a replica, or all replicas of the named object one at a time.
    RESTART_REPLICA: Post "/api/v1/replicas/{group}/{replica}/restart",
        access: Operator, stale: false, timeout: true,
        query: RestartQuery, body: (), response: Json<RestartResponse>;

    /// Stop a replica, or all replicas of the named object, until started again.
    STOP_REPLICA: Post "/api/v1/replicas/{group}/{replica}/stop",
        access: Operator, stale: false, timeout: true,
        query: crate::StopQuery, body: (), response: Json<StopResponse>;

    /// Start a stopped replica, or all replicas of the named object.
    START_REPLICA: Post "/api/v1/replicas/{group}/{replica}/start",
        access: Operator, stale: false, timeout: true,
        query: (), body: (), response: Json<StopResponse>;

    /// Read the log of a container, as a stream of frames.
    READ_LOGS: Get "/api/v1/replicas/{group}/{replica}/logs",
        access: Viewer, stale: false, timeout: true,
        query: LogQuery, body: (), response: Frames;

    /// Read the reconciler's log for a replica.
    READ_DEBUG_LOG: Get "/api/v1/replicas/{group}/{replica}/debug",
        access: Viewer, stale: false, timeout: true,
        query: LogQuery, body: (), response: Text;

    /// Run a command in a container, over a websocket (HTTP/1.1).
    EXEC: Get "/api/v1/replicas/{group}/{replica}/exec",
        access: OperatorOrNode, stale: false, timeout: true,
        query: ExecQuery, body: (), response: Binary;

    /// Run a command in a new container alongside a replica, over a websocket (HTTP/1.1).
    RUN: Get "/api/v1/replicas/{group}/{replica}/run",
        access: OperatorOrNode, stale: false, timeout: true,
        query: ExecQuery, body: (), response: Binary;

    /// Prepare a command from the files of a project; what that needs lasts as long as the response.
    PREPARE_ONE_OFF: Post "/api/v1/one-offs/{group}/{name}",
        access: Operator, stale: false, timeout: true,
        query: ApplyQuery, body: Yaml, response: Lines<StreamItem>;

    /// Read a file or directory of a container as a tar archive.
    GET_FILES: Get "/api/v1/replicas/{group}/{replica}/files",
        access: Operator, stale: false, timeout: true,
        query: FilesQuery, body: (), response: Tar;

    /// Unpack a tar archive in a directory of a container.
    PUT_FILES: Put "/api/v1/replicas/{group}/{replica}/files",
        access: Operator, stale: false, timeout: false,
        query: FilesQuery, body: Tar, response: Text;

    /// Connect to a TCP port of a container, over a websocket (HTTP/1.1).
    CONNECT_PORT: Get "/api/v1/replicas/{group}/{replica}/port",
        access: Operator, stale: false, timeout: true,
        query: PortQuery, body: (), response: Binary;

    /// Get the CPU and memory usage of nodes and replicas.
    GET_USAGE: Get "/api/v1/usage",
        access: Viewer, stale: false, timeout: true,
        query: UsageQuery, body: (), response: Json<UsageList>;

    /// Get up to a day of usage, requests and errors.
    GET_PAST_USAGE: Get "/api/v1/usage/past",
        access: Viewer, stale: false, timeout: true,
        query: crate::PastUsageQuery, body: (), response: Json<crate::PastUsage>;

    /// Read the merged logs of replicas, one line per frame.
    READ_LINES: Get "/api/v1/logs",
        access: Viewer, stale: false, timeout: true,
        query: crate::LinesQuery, body: (), response: Frames;

    /// List who has changed, entered or revealed what.
    READ_AUDIT: Get "/api/v1/audit",
        access: AdminOrNode, stale: false, timeout: true,
        query: crate::AuditQuery, body: (), response: Json<crate::AuditList>;

    /// List what is wrong now, by the rules of alerts but without their delays.
    LIST_PROBLEMS: Get "/api/v1/problems",
        access: Viewer, stale: true, timeout: true,
        query: GroupQuery, body: (), response: Json<AlertList>;

    /// List what would not survive the loss of a node, by project.
    LIST_SURVIVAL: Get "/api/v1/survival",
        access: Viewer, stale: true, timeout: true,
        query: GroupQuery, body: (), response: Json<crate::SurvivalList>;

    /// List the images replicas use.
    LIST_IMAGES: Get "/api/v1/images",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ImageList>;

    /// List the newer images and tags that registries last reported for each service.
    LIST_IMAGE_CHECKS: Get "/api/v1/images/checks",
        access: Viewer, stale: false, timeout: true,
        query: crate::ImageCheckQuery, body: (), response: Json<crate::ImageCheckList>;

    /// Ask registries for newer images and tags, and store their answers.
    CHECK_IMAGES: Post "/api/v1/images/checks",
        access: Operator, stale: false, timeout: false,
        query: crate::ImageCheckQuery, body: (), response: Json<crate::ImageCheckList>;

    /// List events; with `follow`, stream them as lines (`StreamItem`).
    LIST_EVENTS: Get "/api/v1/events",
        access: Viewer, stale: true, timeout: true,
        query: EventQuery, body: (), response: Json<EventList>;

    /// Stream objects, replica statuses, nodes and rollouts as they change.
    WATCH: Get "/api/v1/watch",
        access: Viewer, stale: true, timeout: true,
        query: WatchQuery, body: (), response: Lines<StreamItem>;

    // Pushed images

    /// List the images on the engines of all nodes.
    LIST_STORED_IMAGES: Get "/api/v1/images/stored",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<StoredImageList>;

    /// List the images of releases that are in no registry, and the nodes that have yet to copy them.
    LIST_KEPT_IMAGES: Get "/api/v1/images/kept",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<crate::KeptImageList>;

    /// List the images that were built for a project, so that an apply can release them in another.
    LIST_BUILDS: Get "/api/v1/images/builds",
        access: Viewer, stale: false, timeout: true,
        query: crate::BuildQuery, body: (), response: Json<crate::BuildList>;

    /// Check which parts of an image this node already has before a push.
    PLAN_IMAGE_PUSH: Post "/api/v1/images/pushed",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<ImagePush>, response: Json<ImagePushPlan>;

    /// Push an image archive to this node; other nodes copy it as needed.
    PUSH_IMAGE: Put "/api/v1/images/pushed",
        access: Operator, stale: false, timeout: false,
        query: ImagePushQuery, body: Tar, response: Json<ImagePushed>;

    /// Forget a pushed tag, so that it resolves to the registry's image again.
    FORGET_IMAGE: Delete "/api/v1/images/pushed",
        access: Operator, stale: false, timeout: true,
        query: ImageForget, body: (), response: Json<ImageForgotten>;

    // Members and their binaries

    /// Get the cluster's members and leader.
    GET_CLUSTER: Get "/api/v1/cluster",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ClusterStatus>;

    /// Get the leader's address and the overlay's range, which a host checks before it joins.
    GET_JOIN_REQUIREMENTS: Get "/api/v1/cluster/join",
        access: Join, stale: false, timeout: true,
        query: (), body: (), response: Json<JoinRequirements>;

    /// Join the cluster, as an administrator or with a join token.
    JOIN: Post "/api/v1/cluster/join",
        access: Join, stale: false, timeout: true,
        query: (), body: Json<JoinRequest>, response: Json<JoinResponse>;

    /// Transfer leadership to another voter.
    TRANSFER: Post "/api/v1/cluster/transfer",
        access: AdminOrNode, stale: false, timeout: true,
        query: (), body: Json<TransferRequest>, response: Json<ClusterStatus>;

    /// Probe the cluster's ports of a host that is about to join.
    REACH_HOST: Post "/api/v1/reach",
        access: AdminOrNode, stale: false, timeout: true,
        query: (), body: Json<ReachRequest>, response: Json<ReachResponse>;

    /// Get the settings of the cluster.
    GET_SETTINGS: Get "/api/v1/cluster/settings",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ClusterSettings>;

    /// Change settings of the cluster.
    PATCH_SETTINGS: Patch "/api/v1/cluster/settings",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<ClusterSettingsPatch>, response: Json<ClusterSettings>;

    /// List nodes.
    LIST_NODES: Get "/api/v1/nodes",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<NodeList>;

    /// Get a node, by id or name.
    GET_NODE: Get "/api/v1/nodes/{node}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<NodeView>;

    /// Change availability, labels or role of a node.
    PATCH_NODE: Patch "/api/v1/nodes/{node}",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<NodePatch>, response: Json<NodeView>;

    /// Remove a node permanently and return its last state.
    REMOVE_NODE: Delete "/api/v1/nodes/{node}",
        access: Admin, stale: false, timeout: true,
        query: NodeRemoveQuery, body: (), response: Json<NodeRemoved>;

    /// Get the binary a node runs, and whether it can be upgraded.
    GET_PROGRAM: Get "/api/v1/nodes/{node}/program",
        access: AdminOrNode, stale: false, timeout: true,
        query: (), body: (), response: Json<ProgramInfo>;

    /// Upload a new binary to a node, pending confirmation; containers keep running.
    PUT_PROGRAM: Put "/api/v1/nodes/{node}/program",
        access: AdminOrNode, stale: false, timeout: false,
        query: ProgramQuery, body: Binary, response: Json<ProgramInfo>;

    /// Download the binary that this node runs.
    DOWNLOAD_PROGRAM: Get "/api/v1/program",
        access: Admin, stale: false, timeout: true,
        query: (), body: (), response: Binary;

    /// Confirm or roll back a node's upgrade: `confirm` or `undo`.
    END_TRIAL: Post "/api/v1/nodes/{node}/program/{end}",
        access: AdminOrNode, stale: false, timeout: true,
        query: (), body: (), response: Json<ProgramInfo>;

    // Tokens, users and certificates

    /// List join tokens, without their secrets.
    LIST_TOKENS: Get "/api/v1/tokens",
        access: Admin, stale: true, timeout: true,
        query: (), body: (), response: Json<TokenList>;

    /// Create a user certificate; the private key is returned only in this response.
    CREATE_USER: Post "/api/v1/users",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<UserCreate>, response: Json<UserCreated>;

    /// Issue a new key and certificate with the name and role of the calling user.
    RENEW_USER: Post "/api/v1/users/renew",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<UserCreated>;

    /// Revoke all certificates of a user, except the one that the request comes with.
    REVOKE_USER: Post "/api/v1/users/{name}/revoke",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<RevokeRequest>, response: Json<RevokeResponse>;

    /// Create a join token; the token is returned only in this response.
    CREATE_TOKEN: Post "/api/v1/tokens",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<TokenCreate>, response: Json<TokenCreated>;

    /// Delete a join token; nodes that joined with it remain members.
    DELETE_TOKEN: Delete "/api/v1/tokens/{id}",
        access: Admin, stale: false, timeout: true,
        query: (), body: (), response: Json<TokenInfo>;

    /// Create a one-time sign-in link for a node's dashboard.
    CREATE_DASHBOARD_LINK: Post "/api/v1/dashboard/links",
        access: Viewer, stale: false, timeout: true,
        query: (), body: Json<DashboardLinkCreate>, response: Json<DashboardLink>;

    /// List issued certificates.
    LIST_CERTIFICATES: Get "/api/v1/certificates",
        access: Admin, stale: true, timeout: true,
        query: (), body: (), response: Json<CertificateList>;

    /// Renew the certificate of the calling node.
    RENEW_CERTIFICATE: Post "/api/v1/certificates",
        access: Node, stale: false, timeout: true,
        query: (), body: Json<CertificateRequest>, response: Json<CertificateAnswer>;

    /// Revoke a certificate by serial number, or all certificates of a node or user by name.
    REVOKE_CERTIFICATE: Post "/api/v1/certificates/{serial}/revoke",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<RevokeRequest>, response: Json<RevokeResponse>;

    /// Get the cluster's certificate authorities and who trusts them.
    GET_AUTHORITIES: Get "/api/v1/cluster/authorities",
        access: Admin, stale: true, timeout: true,
        query: (), body: (), response: Json<AuthoritiesInfo>;

    /// Perform a step of a CA rotation.
    ROTATE_AUTHORITY: Post "/api/v1/cluster/authorities",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<RotateRequest>, response: Json<AuthoritiesInfo>;

    /// Show the data key's id and the progress of its rotation.
    GET_DATA_KEY: Get "/api/v1/cluster/data-key",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<DataKeyInfo>;

    /// Start replacing the data key.
    ROTATE_DATA_KEY: Post "/api/v1/cluster/data-key",
        access: Admin, stale: false, timeout: true,
        query: (), body: (), response: Json<DataKeyInfo>;

    // HTTP routes

    /// List HTTP routes with their ready replicas and certificates.
    LIST_ROUTES: Get "/api/v1/routes",
        access: Viewer, stale: true, timeout: true,
        query: GroupQuery, body: (), response: Json<RouteList>;

    /// Get a new certificate for the host of a route now, or retry a failed order.
    RENEW_ROUTE: Post "/api/v1/routes/{host}/renew",
        access: Operator, stale: false, timeout: true,
        query: (), body: (), response: Json<RouteRenewal>;

    /// Ask the auth servers of a host's routes whether they admit a visitor without credentials.
    CHECK_GUARDS: Post "/api/v1/routes/{host}/check",
        access: Operator, stale: false, timeout: true,
        query: (), body: (), response: Json<GuardCheck>;

    /// Get the root certificate of the CA for private host names.
    GET_WEB_ROOT: Get "/api/v1/cluster/web-root",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<WebRoot>;

    /// Get the ACME settings, without the key of the account binding.
    GET_ACME: Get "/api/v1/cluster/acme",
        access: Admin, stale: true, timeout: true,
        query: (), body: (), response: Json<AcmeSettings>;

    /// Change the ACME settings; failed orders are retried at once.
    PATCH_ACME: Patch "/api/v1/cluster/acme",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<AcmeSettingsPatch>, response: Json<AcmeSettings>;

    // Rollouts, placement and volumes

    /// Get the status of a rollout and the previous definitions.
    GET_ROLLOUT: Get "/api/v1/rollouts/{group}/{name}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<RolloutView>;

    /// Pause, resume, promote or undo a rollout.
    CHANGE_ROLLOUT: Post "/api/v1/rollouts/{group}/{name}/{action}",
        access: Operator, stale: false, timeout: true,
        query: RolloutQuery, body: (), response: Json<RolloutResponse>;

    /// List scheduled jobs with their next and last runs.
    LIST_JOBS: Get "/api/v1/jobs",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<JobList>;

    /// List the runs of a job; `-` names an object's own schedule.
    GET_JOB: Get "/api/v1/jobs/{group}/{name}/{job}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<JobHistory>;

    /// Run, pause, resume or cancel a job.
    CHANGE_JOB: Post "/api/v1/jobs/{group}/{name}/{job}",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<JobRequest>, response: Json<JobResponse>;

    /// List the backups, checks, restores and copies that are kept.
    LIST_OPERATIONS: Get "/api/v1/operations",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<OperationList>;

    /// Start a move, a restore, or a listing of snapshots. Backups and checks are runs of jobs.
    START_OPERATION: Post "/api/v1/operations",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<DataRequest>, response: Json<OperationView>;

    /// Back up or restore the services of a project together.
    START_PROJECT_OPERATION: Post "/api/v1/project-operations",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<ProjectDataRequest>, response: Json<OperationList>;

    /// Fail over to a copy of volumes, or delete one.
    CHANGE_COPY: Post "/api/v1/copies",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<CopyRequest>, response: Json<CopyView>;

    /// Get the leader's verdicts on the services, replicas and releases that a client waits for.
    GET_VERDICTS: Post "/api/v1/verdicts",
        access: Viewer, stale: false, timeout: true,
        query: (), body: Json<VerdictRequest>, response: Json<VerdictList>;

    /// List the Compose projects, each with its newest release.
    LIST_PROJECTS: Get "/api/v1/projects",
        access: Viewer, stale: true, timeout: true,
        query: GroupQuery, body: (), response: Json<ProjectList>;

    /// Get the objects and the last releases of a Compose project.
    GET_PROJECT: Get "/api/v1/projects/{name}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ProjectView>;

    /// Delete the objects of a Compose project; its volumes only with `volumes`.
    DELETE_PROJECT: Delete "/api/v1/projects/{name}",
        access: Operator, stale: false, timeout: true,
        query: DeleteQuery, body: (), response: Json<DeleteResponse>;

    /// List the names of the variables that the cluster stores for a Compose project.
    LIST_VARIABLES: Get "/api/v1/projects/{name}/variables",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ProjectVariables>;

    /// Get those variables with their values; the audit log records it.
    GET_VARIABLE_VALUES: Get "/api/v1/projects/{name}/variables/values",
        access: Operator, stale: false, timeout: true,
        query: (), body: (), response: Json<ProjectVariables>;

    /// Store and remove variables of a Compose project; its next apply releases them.
    PATCH_VARIABLES: Patch "/api/v1/projects/{name}/variables",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<VariablesPatch>, response: Json<VariablesChanged>;

    /// Plan or carry out a stop, start, backup, restore or change of variables of a project.
    ACT_ON_PROJECT: Post "/api/v1/projects/{name}/actions",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<ProjectActionRequest>, response: Json<ProjectPlan>;

    /// Get the backups of a project that its action `listBackups` has found.
    LIST_PROJECT_BACKUPS: Get "/api/v1/projects/{name}/backups",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<ProjectBackupList>;

    /// Return objects or projects to their last good release.
    ROLL_BACK: Post "/api/v1/rollback",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<RollbackRequest>, response: Json<RollbackResponse>;

    /// Erase the earlier versions of a secret, configuration or resource.
    PURGE_VERSIONS: Post "/api/v1/purge",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<ObjectKey>, response: Json<PurgeResponse>;

    /// Explain the placement of an object or replica.
    EXPLAIN_PLACEMENT: Get "/api/v1/explain/{group}/{name}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<PlacementExplanation>;

    /// Preview replica placement for documents without applying them.
    PLAN_PLACEMENT: Post "/api/v1/plan",
        access: Operator, stale: true, timeout: true,
        query: ApplyQuery, body: Yaml, response: Json<PlacementPlan>;

    /// List the volumes that hold replica data, and their nodes.
    LIST_VOLUMES: Get "/api/v1/volumes",
        access: Viewer, stale: true, timeout: true,
        query: GroupQuery, body: (), response: Json<VolumeList>;

    /// Set which node holds a volume's data.
    PLACE_VOLUME: Post "/api/v1/volumes",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<VolumePlace>, response: Json<VolumePlaced>;

    /// Forget the location of a replica's data, so that it starts on another node without the data.
    FORGET_VOLUMES: Delete "/api/v1/volumes/{group}/{replica}",
        access: Operator, stale: false, timeout: true,
        query: VolumeForget, body: (), response: Json<VolumeForgotten>;

    /// Choose between the project's and the service's version of files that both have changed.
    RESOLVE_FILES: Post "/api/v1/files/{group}/{name}",
        access: Operator, stale: false, timeout: true,
        query: (), body: Json<FileResolve>, response: Json<FileResolved>;

    // Repositories

    /// List Git repositories and their sync status.
    LIST_GITOPS: Get "/api/v1/gitops",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<GitopsList>;

    /// Get the sync status of each object in a repository.
    GET_GITOPS: Get "/api/v1/gitops/{group}/{name}",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<GitopsView>;

    /// Fetch (`refresh`) or apply (`sync`) a repository, or remove its `gitops` object and keep the
    /// objects it created (`release`).
    REQUEST_GITOPS: Post "/api/v1/gitops/{group}/{name}/{action}",
        access: Operator, stale: false, timeout: true,
        query: (), body: (), response: Json<GitopsRequested>;

    /// Change a definition in its repository.
    COMMIT_GITOPS: Post "/api/v1/gitops/{group}/{name}/commits",
        access: Operator, stale: false, timeout: false,
        query: (), body: Json<GitopsCommit>, response: Json<GitopsCommitted>;

    // Alerts

    /// List active alerts and the receivers that were notified.
    LIST_ALERTS: Get "/api/v1/alerts",
        access: Viewer, stale: true, timeout: true,
        query: (), body: (), response: Json<AlertList>;

    /// Send a test message to every alert receiver.
    TEST_ALERTS: Post "/api/v1/alerts/test",
        access: OperatorOrNode, stale: false, timeout: false,
        query: (), body: (), response: Json<AlertTest>;

    /// Test an alert receiver, and store it in the cluster if it accepts the message.
    PUT_RECEIVER: Put "/api/v1/alerts/receivers/{name}",
        access: Admin, stale: false, timeout: false,
        query: ReceiverQuery, body: Json<ReceiverSpec>, response: Json<ReceiverChanged>;

    /// Remove an alert receiver from the cluster.
    DELETE_RECEIVER: Delete "/api/v1/alerts/receivers/{name}",
        access: Admin, stale: false, timeout: true,
        query: (), body: (), response: Json<ReceiverChanged>;

    // The node and its network

    /// Check the node's health; returns 503 if it is unhealthy.
    GET_HEALTH: Get "/api/v1/health",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<Health>;

    /// Get the status of the overlay network on this node.
    GET_NETWORK: Get "/api/v1/network",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<NetworkStatus>;

    /// Trace the path of a packet from this node to a name, node or address.
    TRACE_NETWORK: Get "/api/v1/network/trace/{host}",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<NetworkTrace>;

    /// Check this node for conflicts with a new overlay address range.
    FIT_NETWORK: Get "/api/v1/network/fit",
        access: Viewer, stale: false, timeout: true,
        query: NetworkRange, body: (), response: Json<NetworkFit>;

    /// Check whether the hosts' firewalls close the ports of routes.
    CHECK_ROUTE_PORTS: Get "/api/v1/network/route-ports",
        access: Viewer, stale: false, timeout: true,
        query: RoutePortQuery, body: (), response: Json<RoutePortCheck>;

    /// Change the address range of the overlay network.
    CHANGE_NETWORK: Post "/api/v1/network/change",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<NetworkChange>, response: Json<NetworkChanged>;

    /// Rotate the WireGuard keys of nodes.
    ROTATE_KEYS: Post "/api/v1/network/rotate-keys",
        access: Admin, stale: false, timeout: true,
        query: (), body: Json<KeyRotationRequest>, response: Json<KeyRotation>;

    /// Get version information.
    GET_VERSION: Get "/api/v1/version",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<Version>;

    /// Create and download a backup.
    CREATE_BACKUP: Get "/api/v1/backup",
        access: Admin, stale: false, timeout: false,
        query: (), body: (), response: Binary;

    /// Get this API description.
    GET_OPENAPI: Get "/api/v1/openapi.json",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Json<Value>;

    /// Test a certificate.
    CONNECT: Get "/connect",
        access: Viewer, stale: false, timeout: true,
        query: (), body: (), response: Text;
}
