//! Methods for members, tokens, certificates, rollouts and placement, one per route.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::{Method, header};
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
    VolumeForgotten, VolumeList, VolumePlace, VolumePlaced, routes,
};

use crate::{
    Client, Error,
    api::{YAML, escape},
    upload::with_body,
};

impl Client {
    /// Returns the cluster's members and leader.
    pub async fn cluster(&self) -> Result<ClusterStatus, Error> {
        self.read(routes::CLUSTER, &()).await
    }

    /// Returns the state of the container network, as seen by the contacted node.
    pub async fn network(&self) -> Result<NetworkStatus, Error> {
        self.json(self.request(Method::GET, routes::NETWORK)).await
    }

    /// Traces the path of a packet from the contacted node to a name, node or address.
    pub async fn trace(&self, host: &str) -> Result<NetworkTrace, Error> {
        let path = routes::NETWORK_TRACE.replace("{host}", &escape(host));
        self.json(self.request(Method::GET, &path)).await
    }

    /// Checks a new network range for conflicts on the contacted node.
    pub async fn network_fit(&self, range: &NetworkRange) -> Result<NetworkFit, Error> {
        self.json(self.request(Method::GET, routes::NETWORK_FIT).query(range)).await
    }

    /// Changes the network range, or reports the effects in a dry run.
    pub async fn change_network(&self, change: &NetworkChange) -> Result<NetworkChanged, Error> {
        self.json(self.request(Method::POST, routes::NETWORK_CHANGE).json(change)).await
    }

    /// Rotates the WireGuard keys of nodes.
    pub async fn rotate_keys(&self, request: &KeyRotationRequest) -> Result<KeyRotation, Error> {
        self.json(self.request(Method::POST, routes::NETWORK_KEYS).json(request)).await
    }

    /// Returns what a host checks before it joins. Older nodes reject this request.
    pub async fn join_requirements(&self) -> Result<JoinRequirements, Error> {
        self.json(self.request(Method::GET, routes::CLUSTER_JOIN)).await
    }

    /// Joins the cluster, authenticated as an administrator or by a join token.
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, Error> {
        self.json(self.request(Method::POST, routes::CLUSTER_JOIN).json(request)).await
    }

    /// Transfers leadership to another voter.
    pub async fn transfer(&self, request: &TransferRequest) -> Result<ClusterStatus, Error> {
        self.json(self.request(Method::POST, routes::CLUSTER_TRANSFER).json(request)).await
    }

    /// Has a member probe the cluster ports of a host that is about to join.
    pub async fn reach(&self, request: &ReachRequest) -> Result<ReachResponse, Error> {
        self.json(self.request(Method::POST, routes::REACH).json(request)).await
    }

    /// Returns the cluster settings.
    pub async fn settings(&self) -> Result<ClusterSettings, Error> {
        self.read(routes::CLUSTER_SETTINGS, &()).await
    }

    /// Updates cluster settings and returns all of them.
    pub async fn patch_settings(
        &self,
        patch: &ClusterSettingsPatch,
    ) -> Result<ClusterSettings, Error> {
        self.json(self.request(Method::PATCH, routes::CLUSTER_SETTINGS).json(patch)).await
    }

    /// Lists the nodes of the cluster.
    pub async fn nodes(&self) -> Result<NodeList, Error> {
        self.read(routes::NODES, &()).await
    }

    /// Returns a node by id or name.
    pub async fn node(&self, node: &str) -> Result<NodeView, Error> {
        self.read(&node_path(node), &()).await
    }

    /// Updates the administrator-managed fields of a node, given by id or name.
    pub async fn patch_node(&self, node: &str, patch: &NodePatch) -> Result<NodeView, Error> {
        self.json(self.request(Method::PATCH, &node_path(node)).json(patch)).await
    }

    /// Permanently removes a node, given by id or name, and returns its last state. Removing a
    /// ready node requires `force`.
    pub async fn remove_node(&self, node: &str, force: bool) -> Result<NodeRemoved, Error> {
        let request = self.request(Method::DELETE, &node_path(node));
        self.json(request.query(&NodeRemoveQuery { force })).await
    }

    /// Returns information about the binary of a node, given by id or name.
    pub async fn program(&self, node: &str) -> Result<ProgramInfo, Error> {
        self.get(&program_path(node), &()).await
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
        let request = self.request(Method::PUT, &program_path(node)).query(query);
        let request = request.header(header::CONTENT_TYPE, "application/octet-stream");
        let client = self.with_response_timeout(UPLOAD_TIMEOUT);
        client.json(request.body(reqwest::Body::wrap_stream(body))).await
    }

    /// Confirms or rolls back the trial binary of a node, given by id or name.
    pub async fn end_trial(&self, node: &str, end: TrialEnd) -> Result<ProgramInfo, Error> {
        let path = routes::NODE_PROGRAM_TRIAL.replace("{end}", end.as_str());
        let path = path.replace("{node}", &escape(node));
        self.json(self.request(Method::POST, &path)).await
    }

    /// Creates a join token.
    pub async fn create_token(&self, params: &TokenCreate) -> Result<TokenCreated, Error> {
        self.json(self.request(Method::POST, routes::TOKENS).json(params)).await
    }

    /// Creates a key and a certificate for a user.
    pub async fn create_user(&self, request: &UserCreate) -> Result<UserCreated, Error> {
        self.json(self.request(Method::POST, routes::USERS).json(request)).await
    }

    /// Creates a link that signs a browser in to a node's dashboard.
    pub async fn create_dashboard_link(
        &self,
        request: &DashboardLinkCreate,
    ) -> Result<DashboardLink, Error> {
        self.json(self.request(Method::POST, routes::DASHBOARD_LINKS).json(request)).await
    }

    /// Lists join tokens.
    pub async fn tokens(&self) -> Result<TokenList, Error> {
        self.read(routes::TOKENS, &()).await
    }

    /// Deletes a join token by its id.
    pub async fn delete_token(&self, id: &str) -> Result<TokenInfo, Error> {
        let path = routes::TOKEN.replace("{id}", &escape(id));
        self.json(self.request(Method::DELETE, &path)).await
    }

    /// Lists issued certificates.
    pub async fn certificates(&self) -> Result<CertificateList, Error> {
        self.read(routes::CERTIFICATES, &()).await
    }

    /// Renews the calling node's certificate. For nodes only.
    pub async fn renew(&self, request: &CertificateRequest) -> Result<CertificateAnswer, Error> {
        self.json(self.request(Method::POST, routes::CERTIFICATES).json(request)).await
    }

    /// Revokes a certificate by serial number, or all certificates of a node or user by name.
    pub async fn revoke(
        &self,
        serial_or_name: &str,
        request: &RevokeRequest,
    ) -> Result<RevokeResponse, Error> {
        let path = routes::CERTIFICATE_REVOKE.replace("{serial}", &escape(serial_or_name));
        self.json(self.request(Method::POST, &path).json(request)).await
    }

    /// Returns the cluster's CAs and which nodes trust them.
    pub async fn authorities(&self) -> Result<AuthoritiesInfo, Error> {
        self.read(routes::CLUSTER_AUTHORITIES, &()).await
    }

    /// Runs one step of a CA rotation.
    pub async fn rotate(&self, request: &RotateRequest) -> Result<AuthoritiesInfo, Error> {
        self.json(self.request(Method::POST, routes::CLUSTER_AUTHORITIES).json(request)).await
    }

    /// Returns the rollout state and history of a `containers` object.
    pub async fn rollout(&self, group: &str, name: &str) -> Result<RolloutView, Error> {
        self.read(&object_path(routes::ROLLOUT, group, name), &()).await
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
        let path = object_path(routes::ROLLOUT_ACTION, group, name);
        let path = path.replace("{action}", action.as_str());
        self.json(self.request(Method::POST, &path).query(&RolloutQuery { to })).await
    }

    /// Returns objects or projects to an earlier release.
    pub async fn roll_back(&self, request: &RollbackRequest) -> Result<RollbackResponse, Error> {
        self.json(self.request(Method::POST, routes::ROLLBACK).json(request)).await
    }

    /// Erases the earlier versions of a secret, configuration or resource.
    pub async fn purge(&self, key: &smr_model::ObjectKey) -> Result<PurgeResponse, Error> {
        self.json(self.request(Method::POST, routes::PURGE).json(key)).await
    }

    /// Lists Git repositories and their sync status.
    pub async fn gitops(&self) -> Result<GitopsList, Error> {
        self.read(routes::GITOPS, &()).await
    }

    /// Returns the sync status of one repository, per object.
    pub async fn gitops_of(&self, group: &str, name: &str) -> Result<GitopsView, Error> {
        self.read(&object_path(routes::GITOPS_ONE, group, name), &()).await
    }

    /// Requests a refresh or sync of a repository.
    pub async fn request_gitops(
        &self,
        group: &str,
        name: &str,
        action: GitopsAction,
    ) -> Result<GitopsRequested, Error> {
        let path = object_path(routes::GITOPS_ACTION, group, name);
        self.json(self.request(Method::POST, &path.replace("{action}", action.as_str()))).await
    }

    /// Removes a `gitops` object but keeps the objects synced from its repository.
    pub async fn release_gitops(&self, group: &str, name: &str) -> Result<GitopsRequested, Error> {
        let path = object_path(routes::GITOPS_ACTION, group, name);
        self.json(self.request(Method::POST, &path.replace("{action}", routes::GITOPS_RELEASE)))
            .await
    }

    /// Changes a definition in its repository.
    pub async fn commit_gitops(
        &self,
        group: &str,
        name: &str,
        change: &GitopsCommit,
    ) -> Result<GitopsCommitted, Error> {
        let path = object_path(routes::GITOPS_COMMIT, group, name);
        self.json(self.request(Method::POST, &path).json(change)).await
    }

    /// Lists active alerts and the state of their receivers.
    pub async fn alerts(&self) -> Result<AlertList, Error> {
        self.read(routes::ALERTS, &()).await
    }

    /// Sends a test message to every receiver of alerts.
    pub async fn test_alerts(&self) -> Result<AlertTest, Error> {
        self.json(self.request(Method::POST, routes::ALERTS_TEST)).await
    }

    /// Returns the CPU and memory usage of nodes and replicas.
    pub async fn usage(&self, query: &UsageQuery) -> Result<UsageList, Error> {
        self.json(self.request(Method::GET, routes::USAGE).query(query)).await
    }

    /// Lists the volumes that hold replica data, and their nodes.
    pub async fn volumes(&self) -> Result<VolumeList, Error> {
        self.read(routes::VOLUMES, &()).await
    }

    /// Declares which node holds the data of a volume.
    pub async fn place_volume(&self, placement: &VolumePlace) -> Result<VolumePlaced, Error> {
        self.json(self.request(Method::POST, routes::VOLUMES).json(placement)).await
    }

    /// Forgets the data location of one replica or of all replicas of an object.
    pub async fn forget_volumes(
        &self,
        group: &str,
        replica: &str,
        volume: Option<String>,
    ) -> Result<VolumeForgotten, Error> {
        let path = routes::VOLUMES_OF;
        let path = path.replace("{group}", &escape(group)).replace("{replica}", &escape(replica));
        self.json(self.request(Method::DELETE, &path).query(&VolumeForget { volume })).await
    }

    /// Explains replica placement. `name` is a `containers` object or the generated name of one
    /// replica.
    pub async fn explain(&self, group: &str, name: &str) -> Result<PlacementExplanation, Error> {
        self.read(&object_path(routes::EXPLAIN, group, name), &()).await
    }

    /// Returns where the replicas defined in `body` would be placed, without applying them.
    pub async fn plan(&self, query: &ApplyQuery, body: String) -> Result<PlacementPlan, Error> {
        let request = self.reading_request(Method::POST, routes::PLAN).query(query);
        self.json(with_body(request.header(header::CONTENT_TYPE, YAML), body)).await
    }
}

/// Timeout for uploading a binary to a node.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(10);

fn program_path(node: &str) -> String {
    routes::NODE_PROGRAM.replace("{node}", &escape(node))
}

fn node_path(node: &str) -> String {
    routes::NODE.replace("{node}", &escape(node))
}

fn object_path(route: &str, group: &str, name: &str) -> String {
    route.replace("{group}", &escape(group)).replace("{name}", &escape(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_in_their_path_segment() {
        assert_eq!(node_path("a/b"), "/api/v1/nodes/a%2Fb");
        assert_eq!(object_path(routes::ROLLOUT, "{name}", "x"), "/api/v1/rollouts/%7Bname%7D/x");
        let path = object_path(routes::ROLLOUT_ACTION, "g", "{action}");
        assert_eq!(path, "/api/v1/rollouts/g/%7Baction%7D/{action}");
    }
}
