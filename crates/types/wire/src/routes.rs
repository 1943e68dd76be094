//! The paths of the control API. `{kind}/{group}/{name}` identify an object; the query parameter
//! `prefix` selects a non-default prefix. Every `GET` of stored data accepts `stale=true`
//! ([`crate::ReadQuery`]).

/// `POST`: apply YAML or JSON documents ([`crate::ApplyQuery`] → [`crate::ApplyResponse`]).
pub const APPLY: &str = "/api/v1/apply";
/// `POST`: apply packs as they are in registries ([`crate::PackApply`] → [`crate::ApplyResponse`]).
pub const APPLY_PACKS: &str = "/api/v1/apply/packs";
/// `GET`: list objects ([`crate::ObjectQuery`] → [`crate::ObjectList`]).
pub const OBJECTS: &str = "/api/v1/objects";
/// `GET` one ([`crate::Object`]), `PATCH` (JSON merge patch, RFC 7396), `DELETE`
/// ([`crate::DeleteResponse`]).
pub const OBJECT: &str = "/api/v1/objects/{kind}/{group}/{name}";
/// `POST`: delete every object of the documents in the body, as `apply` would read them.
pub const REMOVE: &str = "/api/v1/remove";
/// `GET`: statuses of replicas ([`crate::ReplicaQuery`] → [`crate::ReplicaList`]).
pub const REPLICAS: &str = "/api/v1/replicas";
/// `GET`: one replica by its generated name ([`crate::ReplicaDetail`]).
pub const REPLICA: &str = "/api/v1/replicas/{group}/{replica}";
/// `POST`: restart a replica, or all replicas of an object ([`crate::RestartResponse`]).
pub const RESTART: &str = "/api/v1/replicas/{group}/{replica}/restart";
/// `POST`: stop a replica, or all replicas of an object, until they are started ([`crate::StopResponse`]).
pub const STOP: &str = "/api/v1/replicas/{group}/{replica}/stop";
/// `POST`: start stopped replicas ([`crate::StopResponse`]).
pub const START: &str = "/api/v1/replicas/{group}/{replica}/start";
/// `GET`: container log as a stream of frames ([`crate::LogQuery`]).
pub const LOGS: &str = "/api/v1/replicas/{group}/{replica}/logs";
/// Response header of [`LOGS`]: a comma-separated list of the filter parameters that this node
/// supports. Older nodes ignore `until` and `find` and do not send the header.
pub const LOG_FILTERS_HEADER: &str = "smr-log-parameters";
/// `GET`: the reconciler's own log about a replica, text lines ([`crate::LogQuery`]).
pub const DEBUG: &str = "/api/v1/replicas/{group}/{replica}/debug";
/// `GET`, websocket: run a command ([`crate::ExecQuery`]).
pub const EXEC: &str = "/api/v1/replicas/{group}/{replica}/exec";
/// `GET`, websocket: run a command in a new container beside a replica ([`crate::ExecQuery`]).
pub const RUN: &str = "/api/v1/replicas/{group}/{replica}/run";
/// `GET` and `PUT`: files of a container as a tar archive ([`crate::FilesQuery`]).
pub const FILES: &str = "/api/v1/replicas/{group}/{replica}/files";
/// `GET`, websocket: a TCP connection to a port of a container ([`crate::PortQuery`]), with the
/// messages of [`EXEC`].
pub const PORT: &str = "/api/v1/replicas/{group}/{replica}/port";
/// `GET`: events; newline-delimited JSON when `follow=true` ([`crate::EventQuery`]).
pub const EVENTS: &str = "/api/v1/events";
/// `GET`: changes of objects, replica statuses, nodes and rollouts, newline-delimited JSON
/// ([`crate::WatchQuery`] → [`crate::StreamItem`]).
pub const WATCH: &str = "/api/v1/watch";
/// `GET`: nodes ([`crate::NodeList`]).
pub const NODES: &str = "/api/v1/nodes";
/// A node by id or name. `GET` ([`crate::NodeView`]), `PATCH` ([`crate::NodePatch`] →
/// [`crate::NodeView`]), `DELETE` ([`crate::NodeRemoveQuery`] to [`crate::NodeRemoved`]).
pub const NODE: &str = "/api/v1/nodes/{node}";
/// A node's binary. `GET` ([`crate::ProgramInfo`]), `PUT`: upload a new one
/// ([`crate::ProgramQuery`] → [`crate::ProgramInfo`]); the node restarts with it.
pub const NODE_PROGRAM: &str = "/api/v1/nodes/{node}/program";
/// `POST`: `confirm` or `undo` a node's new binary ([`crate::TrialEnd`] → [`crate::ProgramInfo`]).
pub const NODE_PROGRAM_TRIAL: &str = "/api/v1/nodes/{node}/program/{end}";
/// `GET`: download the binary that the receiving node runs.
pub const PROGRAM_FILE: &str = "/api/v1/program";
/// `POST`: probe the cluster ports of a host that is about to join ([`crate::ReachRequest`] →
/// [`crate::ReachResponse`]).
pub const REACH: &str = "/api/v1/reach";
/// `GET`: members and leader ([`crate::ClusterStatus`]).
pub const CLUSTER: &str = "/api/v1/cluster";
/// `POST`: become a member, as an administrator or with a join token ([`crate::JoinRequest`] →
/// [`crate::JoinResponse`]). `GET`: the [`crate::JoinRequirements`].
pub const CLUSTER_JOIN: &str = "/api/v1/cluster/join";
/// `POST`: transfer leadership to another voter ([`crate::TransferRequest`] →
/// [`crate::ClusterStatus`]).
pub const CLUSTER_TRANSFER: &str = "/api/v1/cluster/transfer";
/// `GET` and `PATCH` the settings of the cluster ([`crate::ClusterSettingsPatch`] →
/// [`crate::ClusterSettings`]).
pub const CLUSTER_SETTINGS: &str = "/api/v1/cluster/settings";
/// The cluster's CAs. `GET` ([`crate::AuthoritiesInfo`]), `POST`: perform a rotation step
/// ([`crate::RotateRequest`] → [`crate::AuthoritiesInfo`]).
pub const CLUSTER_AUTHORITIES: &str = "/api/v1/cluster/authorities";
/// Join tokens. `GET` ([`crate::TokenList`]), `POST` ([`crate::TokenCreate`] →
/// [`crate::TokenCreated`]).
pub const TOKENS: &str = "/api/v1/tokens";
/// `DELETE`: delete and invalidate a join token by id ([`crate::TokenInfo`]).
pub const TOKEN: &str = "/api/v1/tokens/{id}";
/// `GET`: issued certificates ([`crate::CertificateList`]). `POST` by a node: renew its certificate
/// ([`crate::CertificateRequest`] → [`crate::CertificateAnswer`]).
pub const CERTIFICATES: &str = "/api/v1/certificates";
/// `POST`: issue a key and certificate for a user ([`crate::UserCreate`] → [`crate::UserCreated`]).
pub const USERS: &str = "/api/v1/users";
/// `POST`: revoke a certificate by serial, or all certificates of a node or user by name
/// ([`crate::RevokeRequest`] → [`crate::RevokeResponse`]).
pub const CERTIFICATE_REVOKE: &str = "/api/v1/certificates/{serial}/revoke";
/// `GET`: HTTP routes with their replicas and certificates ([`crate::RouteList`]).
pub const ROUTES: &str = "/api/v1/routes";
/// `POST`: get a new certificate for the host of a route now ([`crate::RouteRenewal`]).
pub const ROUTE_RENEW: &str = "/api/v1/routes/{host}/renew";
/// `GET`: the root certificate of the cluster's web CA ([`crate::WebRoot`]).
pub const WEB_ROOT: &str = "/api/v1/cluster/web-root";
/// `GET` and `PATCH` the ACME settings ([`crate::AcmeSettingsPatch`] → [`crate::AcmeSettings`]).
pub const ACME_SETTINGS: &str = "/api/v1/cluster/acme";
/// `GET`: CPU and memory usage of nodes and replicas ([`crate::UsageQuery`] →
/// [`crate::UsageList`]).
pub const USAGE: &str = "/api/v1/usage";
/// `GET`: images used by replicas ([`crate::ImageList`]).
pub const IMAGES: &str = "/api/v1/images";
/// `GET`: the images on the engines of all nodes ([`crate::StoredImageList`]).
pub const IMAGES_STORED: &str = "/api/v1/images/stored";
/// `POST`: check which parts of an image this node already has ([`crate::ImagePush`] →
/// [`crate::ImagePushPlan`]). `PUT`: push a `docker save` archive ([`crate::ImagePushQuery`] →
/// [`crate::ImagePushed`]). `DELETE`: forget a pushed tag ([`crate::ImageForget`] →
/// [`crate::ImageForgotten`]).
pub const IMAGES_PUSHED: &str = "/api/v1/images/pushed";
/// `GET`: rollout status and history of an object ([`crate::RolloutView`]).
pub const ROLLOUT: &str = "/api/v1/rollouts/{group}/{name}";
/// `POST`: `pause`, `resume`, `promote` or `undo` ([`crate::RolloutAction`], [`crate::RolloutQuery`]
/// → [`crate::RolloutResponse`]).
pub const ROLLOUT_ACTION: &str = "/api/v1/rollouts/{group}/{name}/{action}";
/// `POST`: return objects or projects to an earlier release ([`crate::RollbackRequest`] →
/// [`crate::RollbackResponse`]).
pub const ROLLBACK: &str = "/api/v1/rollback";
/// `POST`: erase the versions of an object that earlier releases keep ([`smr_model::ObjectKey`] →
/// [`crate::PurgeResponse`]).
pub const PURGE: &str = "/api/v1/purge";
/// `GET`: repositories and how the cluster compares with them ([`crate::GitopsList`]).
pub const GITOPS: &str = "/api/v1/gitops";
/// `GET`: one repository with its objects ([`crate::GitopsView`]).
pub const GITOPS_ONE: &str = "/api/v1/gitops/{group}/{name}";
/// `POST`: `refresh` or `sync` ([`crate::GitopsAction`] → [`crate::GitopsRequested`]).
pub const GITOPS_ACTION: &str = "/api/v1/gitops/{group}/{name}/{action}";
/// The action that deletes a `gitops` object but keeps the objects it created.
pub const GITOPS_RELEASE: &str = "release";
/// `POST`: change a definition in the repository ([`crate::GitopsCommit`] → [`crate::GitopsCommitted`]).
pub const GITOPS_COMMIT: &str = "/api/v1/gitops/{group}/{name}/commits";
/// `GET`: active alerts and their notification state ([`crate::AlertList`]).
pub const ALERTS: &str = "/api/v1/alerts";
/// `POST`: send a test message to every receiver of alerts ([`crate::AlertTest`]).
pub const ALERTS_TEST: &str = "/api/v1/alerts/test";
/// `GET`: why replicas are where they are ([`crate::PlacementExplanation`]); the name is that of a
/// `containers` object or of one replica.
pub const EXPLAIN: &str = "/api/v1/explain/{group}/{name}";
/// `POST`: where the documents in the body would go, without applying them
/// ([`crate::ApplyQuery`] → [`crate::PlacementPlan`]).
pub const PLAN: &str = "/api/v1/plan";
/// `GET`: volumes with replica data, and their nodes ([`crate::VolumeList`]). `POST`: record which
/// node has a volume's data ([`crate::VolumePlace`] → [`crate::VolumePlaced`]).
pub const VOLUMES: &str = "/api/v1/volumes";
/// `DELETE`: forget the data location of a replica, or of all replicas of an object, without
/// deleting the volumes ([`crate::VolumeForget`] → [`crate::VolumeForgotten`]).
pub const VOLUMES_OF: &str = "/api/v1/volumes/{group}/{replica}";
/// `GET`: the container network as seen from this node ([`crate::NetworkStatus`]).
pub const NETWORK: &str = "/api/v1/network";
/// `GET`: the route of a packet from this node to a name, node or address
/// ([`crate::NetworkTrace`]).
pub const NETWORK_TRACE: &str = "/api/v1/network/trace/{host}";
/// `GET`: this node's conflicts with a new network range ([`crate::NetworkRange`] →
/// [`crate::NetworkFit`]).
pub const NETWORK_FIT: &str = "/api/v1/network/fit";
/// `POST`: change the network's range ([`crate::NetworkChange`] → [`crate::NetworkChanged`]).
pub const NETWORK_CHANGE: &str = "/api/v1/network/change";
/// `POST`: rotate the WireGuard keys of nodes ([`crate::KeyRotationRequest`] →
/// [`crate::KeyRotation`]).
pub const NETWORK_KEYS: &str = "/api/v1/network/rotate-keys";
/// `POST`: create a sign-in link for a node's dashboard ([`crate::DashboardLinkCreate`] →
/// [`crate::DashboardLink`]).
pub const DASHBOARD_LINKS: &str = "/api/v1/dashboard/links";
/// `GET`: health of the node and its components ([`crate::Health`]).
pub const HEALTH: &str = "/api/v1/health";
/// `GET`: versions ([`crate::Version`]).
pub const VERSION: &str = "/api/v1/version";
/// `GET`: an online backup, as one file.
pub const BACKUP: &str = "/api/v1/backup";
/// Request header of [`BACKUP`]: a lock that the caller derives from a passphrase. The data key is
/// stored in the backup under this lock.
pub const BACKUP_LOCK: &str = "smr-backup-lock";
/// `GET`: the OpenAPI description of this API.
pub const OPENAPI: &str = "/api/v1/openapi.json";
/// `GET`: returns 200 to any client with a valid certificate; used to test a context.
pub const CONNECT: &str = "/connect";

/// Media type of newline-delimited JSON streams.
pub const NDJSON: &str = "application/x-ndjson";
/// Media type of log streams: frames of one byte stream id (1 stdout, 2 stderr), three zero
/// bytes, a four-byte big-endian length and the payload, as the Docker API has them.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
