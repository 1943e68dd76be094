//! The data types of the control API: requests, responses and the error envelope.
//!
//! Start reading at [`endpoints`], then [`ApplyResponse`] and [`ErrorBody`]. This crate depends on
//! no HTTP library; `server` and `client` both use its types.

mod access;
mod alerts;
mod certificates;
mod changes;
mod cluster;
pub mod content;
mod dashboard;
mod endpoint;
pub mod endpoints;
mod error;
mod exec;
mod field_change;
mod gitops;
mod history;
mod http_routes;
mod image_checks;
mod images;
mod jobs;
mod log_cursor;
mod network;
mod node;
mod objects;
mod placement;
mod project_actions;
mod reach;
mod releases;
mod replicas;
mod rollout;
pub mod routes;
mod secret;
mod stream;
mod summary;
mod survival;
mod take_overs;
mod upgrade;
mod usage;
mod users;
mod variables;
mod volumes;

pub use access::Access;
pub use alerts::{
    Alert, AlertAnswer, AlertList, AlertReceiver, AlertTest, LastNotification, NotificationState,
    ReceiverChanged, ReceiverQuery, ReceiverSpec,
};
pub use certificates::{
    AuthoritiesInfo, AuthorityInfo, CertificateAnswer, CertificateInfo, CertificateList,
    CertificateRequest, RevokeRequest, RevokeResponse, RotateAction, RotateRequest, RotationState,
    TrustInfo, UserCreate, UserCreated,
};
pub use changes::{ChangeSubject, ChangedService, Loss, ServiceChange};
pub use cluster::{
    ClusterSettings, ClusterSettingsPatch, ClusterStatus, DataKeyInfo, DataKeyState, JoinRequest,
    JoinRequirements, JoinResponse, MemberInfo, Rebalance, TokenCreate, TokenCreated, TokenInfo,
    TokenList, TokenState, TransferRequest, WorkerTrust,
};
pub use dashboard::{DashboardLink, DashboardLinkCreate};
pub use endpoint::{Endpoint, Method, Route};
pub use error::{ApiError, Code, ErrorBody, ErrorDetail, Parameter};
pub use exec::{ExecControl, ExecQuery, Resize};
pub use gitops::{
    GitCommit, GitopsAction, GitopsCommit, GitopsCommitted, GitopsList, GitopsObject,
    GitopsObjectState, GitopsRequest, GitopsRequested, GitopsState, GitopsStatus, GitopsSync,
    GitopsView, PRUNE_LABEL,
};
pub use history::{
    AuditEntry, AuditList, AuditQuery, LineKind, LinesQuery, LogLine, LogScope, PastUsage,
    PastUsageQuery, UsagePeriod,
};
pub use http_routes::{
    AcmeSettings, AcmeSettingsPatch, CertificateProblem, CertificateProblemCode, CertificateSource,
    GuardCheck, RouteCertificate, RouteList, RouteRenewal, RouteView, WebRoot,
};
pub use image_checks::{ImageCheckList, ImageCheckQuery, ImageCheckView};
pub use images::{
    BuildList, BuildQuery, BuiltImage, ImageForget, ImageForgotten, ImagePush, ImagePushPlan,
    ImagePushQuery, ImagePushed, KeptImage, KeptImageList, StoredImage, StoredImageList,
};
pub use jobs::{
    BackupState, DataAction, DataRequest, JobAction, JobHistory, JobList, JobRequest, JobResponse,
    JobView, OperationList, OperationView, PartSnapshot, ProjectDataRequest, ProjectRestoreParts,
};
pub use log_cursor::LogCursor;
pub use network::{
    ClosedRoutePort, KeyRotation, KeyRotationRequest, NetworkChange, NetworkChanged, NetworkDns,
    NetworkFit, NetworkLease, NetworkPeer, NetworkPort, NetworkRange, NetworkService,
    NetworkStatus, NetworkSubnet, NetworkTrace, PortServer, RoutePortCheck, RoutePortQuery,
    TraceStep,
};
pub use node::{
    BackupInfo, Health, HealthCheck, NodeList, NodePatch, NodeRemoveQuery, NodeRemoved, NodeView,
    RaftRole, StoreInfo, Version,
};
pub use objects::{
    ApplyAction, ApplyQuery, ApplyResponse, ApplyResult, DeleteQuery, DeleteResponse, FieldChange,
    Object, ObjectList, ObjectQuery, PackApply, PatchQuery, ReadQuery, Warning,
};
pub use placement::{
    FilterRefusal, NodeVerdict, PlacedReplica, PlacementExplanation, PlacementPlan, PlanAction,
    PlannedReplica,
};
pub use project_actions::{
    ListedBackup, ProjectAction, ProjectActionRequest, ProjectBackupList, ProjectPlan,
    dependency_name, in_start_order,
};
pub use reach::{ReachOutcome, ReachRequest, ReachResponse, ReachResult};
pub use releases::{
    AppliedRelease, AwaitedRemoval, AwaitedService, BrokenReplica, ObjectVerdict, ProjectList,
    ProjectView, ServiceVerdict, UnreachableReplica, VerdictList, VerdictRequest,
};
pub use replicas::{
    FilesQuery, GroupQuery, Image, ImageList, LogQuery, PortQuery, ReplicaDetail, ReplicaList,
    ReplicaQuery, RestartQuery, RestartResponse, StopQuery, StopResponse,
};
pub use rollout::{
    HistoryEntry, PurgeResponse, ReleaseOutcome, RollbackRequest, RollbackResponse, RollbackResult,
    RolloutAction, RolloutQuery, RolloutReplica, RolloutResponse, RolloutView,
};
pub use secret::Secret;
pub use stream::{EventList, EventQuery, StreamItem, WatchEvent, WatchKind, WatchQuery, Watched};
pub use summary::{
    Level, NodeSummary, ProjectSummary, ReadyCount, ServiceSummary, Standing, Summary,
    SummaryInput, SummaryService, Totals,
};
pub use survival::{ProjectSurvival, RiskCause, SurvivalList, SurvivalRisk};
pub use take_overs::{
    HandBackQuery, NeighbourList, NodeNeighbours, SwarmServices, TakeOverLease, TakeOverLeaseState,
    TakeOverPhase, TakeOverRequest, TakeOverView,
};
pub use upgrade::{
    ProgramInfo, ProgramQuery, TrialEnd, program_commit, program_version, set_program_version,
    version_label,
};
pub use usage::{NodeUsage, ReplicaUsage, SilentNode, UsageList, UsageQuery, UsageSample};
pub use users::{UserInfo, UserList};
pub use variables::{
    ProjectVariable, ProjectVariables, VariableAssignment, VariablesChanged, VariablesPatch,
};
pub use volumes::{
    CopyAction, CopyRequest, CopyView, FileResolve, FileResolved, VolumeForget, VolumeForgotten,
    VolumeList, VolumePlace, VolumePlaced, VolumeView,
};
