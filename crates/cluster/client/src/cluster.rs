//! Methods for members, tokens, certificates, rollouts and placement, one per route.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use smr_wire::{
    AlertList, AlertTest, ApplyQuery, AuthoritiesInfo, CertificateAnswer, CertificateList,
    CertificateRequest, ClusterSettings, ClusterSettingsPatch, ClusterStatus, DashboardLink,
    DashboardLinkCreate, GitopsAction, GitopsCommit, GitopsCommitted, GitopsList, GitopsRequested,
    GitopsView, JoinRequest, JoinRequirements, JoinResponse, KeyRotation, KeyRotationRequest,
    NetworkChange, NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace, NodeList,
    NodePatch, NodeRemoveQuery, NodeRemoved, NodeView, PlacementExplanation, PlacementPlan,
    ProgramInfo, ProgramQuery, PurgeResponse, ReachRequest, ReachResponse, RevokeRequest,
    RevokeResponse, RollbackRequest, RollbackResponse, RolloutAction, RolloutQuery,
    RolloutResponse, RolloutView, RotateRequest, TokenCreate, TokenCreated, TokenInfo, TokenList,
    TransferRequest, TrialEnd, UsageList, UsageQuery, UserCreate, UserCreated, VolumeForget,
    VolumeForgotten, VolumeList, VolumePlace, VolumePlaced, endpoints, routes,
};

use crate::{Client, Error};

impl Client {
    /// Returns the cluster's members and leader.
    pub async fn cluster(&self) -> Result<ClusterStatus, Error> {
        self.call(&endpoints::GET_CLUSTER, [], &(), ()).await
    }

    /// Returns the state of the container network, as seen by the contacted node.
    pub async fn network(&self) -> Result<NetworkStatus, Error> {
        self.call(&endpoints::GET_NETWORK, [], &(), ()).await
    }

    /// Traces the path of a packet from the contacted node to a name, node or address.
    pub async fn trace(&self, host: &str) -> Result<NetworkTrace, Error> {
        self.call(&endpoints::TRACE_NETWORK, [host], &(), ()).await
    }

    /// Checks a new network range for conflicts on the contacted node.
    pub async fn network_fit(&self, range: &NetworkRange) -> Result<NetworkFit, Error> {
        self.call(&endpoints::FIT_NETWORK, [], range, ()).await
    }

    /// Changes the network range, or reports the effects in a dry run.
    pub async fn change_network(&self, change: &NetworkChange) -> Result<NetworkChanged, Error> {
        self.call(&endpoints::CHANGE_NETWORK, [], &(), change).await
    }

    /// Rotates the WireGuard keys of nodes.
    pub async fn rotate_keys(&self, request: &KeyRotationRequest) -> Result<KeyRotation, Error> {
        self.call(&endpoints::ROTATE_KEYS, [], &(), request).await
    }

    /// Returns what a host checks before it joins.
    pub async fn join_requirements(&self) -> Result<JoinRequirements, Error> {
        self.call(&endpoints::GET_JOIN_REQUIREMENTS, [], &(), ()).await
    }

    /// Joins the cluster, authenticated as an administrator or by a join token.
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, Error> {
        self.call(&endpoints::JOIN, [], &(), request).await
    }

    /// Transfers leadership to another voter.
    pub async fn transfer(&self, request: &TransferRequest) -> Result<ClusterStatus, Error> {
        self.call(&endpoints::TRANSFER, [], &(), request).await
    }

    /// Has a member probe the cluster ports of a host that is about to join.
    pub async fn reach(&self, request: &ReachRequest) -> Result<ReachResponse, Error> {
        self.call(&endpoints::REACH_HOST, [], &(), request).await
    }

    /// Returns the cluster settings.
    pub async fn settings(&self) -> Result<ClusterSettings, Error> {
        self.call(&endpoints::GET_SETTINGS, [], &(), ()).await
    }

    /// Updates cluster settings and returns all of them.
    pub async fn patch_settings(
        &self,
        patch: &ClusterSettingsPatch,
    ) -> Result<ClusterSettings, Error> {
        self.call(&endpoints::PATCH_SETTINGS, [], &(), patch).await
    }

    /// Lists the nodes of the cluster.
    pub async fn nodes(&self) -> Result<NodeList, Error> {
        self.call(&endpoints::LIST_NODES, [], &(), ()).await
    }

    /// Returns a node by id or name.
    pub async fn node(&self, node: &str) -> Result<NodeView, Error> {
        self.call(&endpoints::GET_NODE, [node], &(), ()).await
    }

    /// Updates the administrator-managed fields of a node, given by id or name.
    pub async fn patch_node(&self, node: &str, patch: &NodePatch) -> Result<NodeView, Error> {
        self.call(&endpoints::PATCH_NODE, [node], &(), patch).await
    }

    /// Permanently removes a node, given by id or name, and returns its last state. Removing a
    /// ready node requires `force`.
    pub async fn remove_node(&self, node: &str, force: bool) -> Result<NodeRemoved, Error> {
        self.call(&endpoints::REMOVE_NODE, [node], &NodeRemoveQuery { force }, ()).await
    }

    /// Returns information about the binary of a node, given by id or name.
    pub async fn program(&self, node: &str) -> Result<ProgramInfo, Error> {
        self.call(&endpoints::GET_PROGRAM, [node], &(), ()).await
    }

    /// Uploads a new binary to a node, given by id or name. The node runs it on trial until
    /// [`Client::end_trial`].
    pub async fn put_program<E>(
        &self,
        node: &str,
        query: &ProgramQuery,
        body: BoxStream<'static, Result<Bytes, E>>,
    ) -> Result<ProgramInfo, Error>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        let client = self.with_response_timeout(UPLOAD_TIMEOUT);
        client.call(&endpoints::PUT_PROGRAM, [node], query, reqwest::Body::wrap_stream(body)).await
    }

    /// Confirms or rolls back the trial binary of a node, given by id or name.
    pub async fn end_trial(&self, node: &str, end: TrialEnd) -> Result<ProgramInfo, Error> {
        self.call(&endpoints::END_TRIAL, [node, end.as_str()], &(), ()).await
    }

    /// Creates a join token.
    pub async fn create_token(&self, params: &TokenCreate) -> Result<TokenCreated, Error> {
        self.call(&endpoints::CREATE_TOKEN, [], &(), params).await
    }

    /// Creates a key and a certificate for a user.
    pub async fn create_user(&self, request: &UserCreate) -> Result<UserCreated, Error> {
        self.call(&endpoints::CREATE_USER, [], &(), request).await
    }

    /// Creates a new key and certificate for the calling user.
    pub async fn renew_user(&self) -> Result<UserCreated, Error> {
        self.call(&endpoints::RENEW_USER, [], &(), ()).await
    }

    /// Revokes all certificates of a user, except the caller's.
    pub async fn revoke_user(
        &self,
        name: &str,
        request: &RevokeRequest,
    ) -> Result<RevokeResponse, Error> {
        self.call(&endpoints::REVOKE_USER, [name], &(), request).await
    }

    /// Creates a link that signs a browser in to a node's dashboard.
    pub async fn create_dashboard_link(
        &self,
        request: &DashboardLinkCreate,
    ) -> Result<DashboardLink, Error> {
        self.call(&endpoints::CREATE_DASHBOARD_LINK, [], &(), request).await
    }

    /// Lists join tokens.
    pub async fn tokens(&self) -> Result<TokenList, Error> {
        self.call(&endpoints::LIST_TOKENS, [], &(), ()).await
    }

    /// Deletes a join token by its id.
    pub async fn delete_token(&self, id: &str) -> Result<TokenInfo, Error> {
        self.call(&endpoints::DELETE_TOKEN, [id], &(), ()).await
    }

    /// Lists issued certificates.
    pub async fn certificates(&self) -> Result<CertificateList, Error> {
        self.call(&endpoints::LIST_CERTIFICATES, [], &(), ()).await
    }

    /// Renews the calling node's certificate. For nodes only.
    pub async fn renew(&self, request: &CertificateRequest) -> Result<CertificateAnswer, Error> {
        self.call(&endpoints::RENEW_CERTIFICATE, [], &(), request).await
    }

    /// Revokes a certificate by serial number, or all certificates of a node or user by name.
    pub async fn revoke(
        &self,
        serial_or_name: &str,
        request: &RevokeRequest,
    ) -> Result<RevokeResponse, Error> {
        self.call(&endpoints::REVOKE_CERTIFICATE, [serial_or_name], &(), request).await
    }

    /// Returns the cluster's CAs and which nodes trust them.
    pub async fn authorities(&self) -> Result<AuthoritiesInfo, Error> {
        self.call(&endpoints::GET_AUTHORITIES, [], &(), ()).await
    }

    /// Runs one step of a CA rotation.
    pub async fn rotate(&self, request: &RotateRequest) -> Result<AuthoritiesInfo, Error> {
        self.call(&endpoints::ROTATE_AUTHORITY, [], &(), request).await
    }

    /// Returns the data key's id and the progress of its rotation.
    pub async fn data_key(&self) -> Result<smr_wire::DataKeyInfo, Error> {
        self.call(&endpoints::GET_DATA_KEY, [], &(), ()).await
    }

    /// Starts replacing the data key.
    pub async fn rotate_data_key(&self) -> Result<smr_wire::DataKeyInfo, Error> {
        self.call(&endpoints::ROTATE_DATA_KEY, [], &(), ()).await
    }

    /// Lists the scheduled jobs.
    pub async fn jobs(&self) -> Result<smr_wire::JobList, Error> {
        self.call(&endpoints::LIST_JOBS, [], &(), ()).await
    }

    /// Lists the backups, checks and restores that are kept.
    pub async fn operations(&self) -> Result<smr_wire::OperationList, Error> {
        self.call(&endpoints::LIST_OPERATIONS, [], &(), ()).await
    }

    /// Starts a restore, or a listing of snapshots.
    pub async fn start_operation(
        &self,
        request: &smr_wire::DataRequest,
    ) -> Result<smr_wire::OperationView, Error> {
        self.call(&endpoints::START_OPERATION, [], &(), request).await
    }

    /// Starts a backup or a restore of a project, and returns its parts.
    pub async fn start_project_operation(
        &self,
        request: &smr_wire::ProjectDataRequest,
    ) -> Result<smr_wire::OperationList, Error> {
        self.call(&endpoints::START_PROJECT_OPERATION, [], &(), request).await
    }

    /// Fails over to a copy of volumes, or deletes one.
    pub async fn change_copy(
        &self,
        request: &smr_wire::CopyRequest,
    ) -> Result<smr_wire::CopyView, Error> {
        self.call(&endpoints::CHANGE_COPY, [], &(), request).await
    }

    /// Returns a job with its runs.
    pub async fn job(&self, key: &smr_model::JobKey) -> Result<smr_wire::JobHistory, Error> {
        self.call(&endpoints::GET_JOB, [&key.group, &key.name, &key.job], &(), ()).await
    }

    /// Runs, pauses, resumes or cancels a job.
    pub async fn change_job(
        &self,
        key: &smr_model::JobKey,
        action: smr_wire::JobAction,
    ) -> Result<smr_wire::JobResponse, Error> {
        self.call(
            &endpoints::CHANGE_JOB,
            [&key.group, &key.name, &key.job],
            &(),
            &smr_wire::JobRequest { action },
        )
        .await
    }

    /// Returns the rollout state and history of a `containers` object.
    pub async fn rollout(&self, group: &str, name: &str) -> Result<RolloutView, Error> {
        self.call(&endpoints::GET_ROLLOUT, [group, name], &(), ()).await
    }

    /// Pauses, resumes, promotes or undoes a rollout. `to` is the target generation for
    /// [`RolloutAction::Undo`].
    pub async fn change_rollout(
        &self,
        group: &str,
        name: &str,
        action: RolloutAction,
        to: Option<u64>,
    ) -> Result<RolloutResponse, Error> {
        let query = RolloutQuery { to };
        self.call(&endpoints::CHANGE_ROLLOUT, [group, name, action.as_str()], &query, ()).await
    }

    /// Returns the leader's verdicts on what a wait is about.
    pub async fn verdicts(
        &self,
        request: &smr_wire::VerdictRequest,
    ) -> Result<smr_wire::VerdictList, Error> {
        self.call(&endpoints::GET_VERDICTS, [], &(), request).await
    }

    /// Returns a Compose project with its releases.
    pub async fn project(&self, name: &str) -> Result<smr_wire::ProjectView, Error> {
        self.call(&endpoints::GET_PROJECT, [name], &(), ()).await
    }

    /// Lists the Compose projects, each with its newest release.
    pub async fn projects(&self) -> Result<smr_wire::ProjectList, Error> {
        self.list_of_group(
            |it| async move { self.call(&endpoints::LIST_PROJECTS, [], &it, ()).await },
        )
        .await
    }

    /// Deletes the objects of a Compose project.
    pub async fn delete_project(
        &self,
        name: &str,
        query: &smr_wire::DeleteQuery,
    ) -> Result<smr_wire::DeleteResponse, Error> {
        self.call(&endpoints::DELETE_PROJECT, [name], query, ()).await
    }

    /// Returns objects or projects to an earlier release.
    pub async fn roll_back(&self, request: &RollbackRequest) -> Result<RollbackResponse, Error> {
        self.call(&endpoints::ROLL_BACK, [], &(), request).await
    }

    /// Erases the earlier versions of a secret, configuration or resource.
    pub async fn purge(&self, key: &smr_model::ObjectKey) -> Result<PurgeResponse, Error> {
        self.call(&endpoints::PURGE_VERSIONS, [], &(), key).await
    }

    /// Lists Git repositories and their sync status.
    pub async fn gitops(&self) -> Result<GitopsList, Error> {
        self.call(&endpoints::LIST_GITOPS, [], &(), ()).await
    }

    /// Returns the sync status of one repository, per object.
    pub async fn gitops_of(&self, group: &str, name: &str) -> Result<GitopsView, Error> {
        self.call(&endpoints::GET_GITOPS, [group, name], &(), ()).await
    }

    /// Requests a refresh or sync of a repository.
    pub async fn request_gitops(
        &self,
        group: &str,
        name: &str,
        action: GitopsAction,
    ) -> Result<GitopsRequested, Error> {
        self.call(&endpoints::REQUEST_GITOPS, [group, name, action.as_str()], &(), ()).await
    }

    /// Removes a `gitops` object but keeps the objects synced from its repository.
    pub async fn release_gitops(&self, group: &str, name: &str) -> Result<GitopsRequested, Error> {
        self.call(&endpoints::REQUEST_GITOPS, [group, name, routes::GITOPS_RELEASE], &(), ()).await
    }

    /// Changes a definition in its repository.
    pub async fn commit_gitops(
        &self,
        group: &str,
        name: &str,
        change: &GitopsCommit,
    ) -> Result<GitopsCommitted, Error> {
        self.call(&endpoints::COMMIT_GITOPS, [group, name], &(), change).await
    }

    /// Lists active alerts and the state of their receivers.
    pub async fn alerts(&self) -> Result<AlertList, Error> {
        self.call(&endpoints::LIST_ALERTS, [], &(), ()).await
    }

    /// Sends a test message to every receiver of alerts.
    pub async fn test_alerts(&self) -> Result<AlertTest, Error> {
        self.call(&endpoints::TEST_ALERTS, [], &(), ()).await
    }

    /// Tests a receiver of alerts, and stores it in the cluster.
    pub async fn put_receiver(
        &self,
        name: &str,
        query: &smr_wire::ReceiverQuery,
        spec: &smr_wire::ReceiverSpec,
    ) -> Result<smr_wire::ReceiverChanged, Error> {
        self.call(&endpoints::PUT_RECEIVER, [name], query, spec).await
    }

    /// Removes a receiver of alerts from the cluster.
    pub async fn delete_receiver(&self, name: &str) -> Result<smr_wire::ReceiverChanged, Error> {
        self.call(&endpoints::DELETE_RECEIVER, [name], &(), ()).await
    }

    /// Returns the CPU and memory usage of nodes and replicas.
    pub async fn usage(&self, query: &UsageQuery) -> Result<UsageList, Error> {
        self.call(&endpoints::GET_USAGE, [], query, ()).await
    }

    /// Lists the volumes that hold replica data, and their nodes.
    pub async fn volumes(&self) -> Result<VolumeList, Error> {
        self.list_of_group(
            |it| async move { self.call(&endpoints::LIST_VOLUMES, [], &it, ()).await },
        )
        .await
    }

    /// Declares which node holds the data of a volume.
    pub async fn place_volume(&self, placement: &VolumePlace) -> Result<VolumePlaced, Error> {
        self.call(&endpoints::PLACE_VOLUME, [], &(), placement).await
    }

    /// Forgets the data location of one replica or of all replicas of an object.
    pub async fn forget_volumes(
        &self,
        group: &str,
        replica: &str,
        volume: Option<String>,
    ) -> Result<VolumeForgotten, Error> {
        self.call(&endpoints::FORGET_VOLUMES, [group, replica], &VolumeForget { volume }, ()).await
    }

    /// Explains replica placement. `name` is a `containers` object or the generated name of one
    /// replica.
    pub async fn explain(&self, group: &str, name: &str) -> Result<PlacementExplanation, Error> {
        self.call(&endpoints::EXPLAIN_PLACEMENT, [group, name], &(), ()).await
    }

    /// Returns where the replicas defined in `body` would be placed, without applying them.
    pub async fn plan(&self, query: &ApplyQuery, body: String) -> Result<PlacementPlan, Error> {
        self.call(&endpoints::PLAN_PLACEMENT, [], query, body).await
    }
}

/// Timeout for uploading a binary to a node.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(10);
