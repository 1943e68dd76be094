//! A server with real TLS, a real store and a fake node.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use jiff::Timestamp;
use smr_client::Client;
use smr_cluster_admin::{ControlExt as _, MemberFacts, Registration};
use smr_control::{
    Actor, AlertReceivers, Backups, Control, ExecInput, ExecOutput, ExecSession, Images, LogChunk,
    NetworkControl, NodeState, Options, Programs, ReplicaStreams, Report, Repositories,
    ResourceUsage, Runtime,
};
use smr_model::{ReplicaKey, ReplicaState, ReplicaStatus};
use smr_pki::{
    Alpn, Authority, AuthoritySet, Credentials, DataKey, ExposeSecret as _, RevocationList, Role,
    Subject, TlsMaterial, client_config,
};
use smr_server::{Server, ServerConfig};
use smr_store::Store;
use smr_wire::{
    AlertTest, ApiError, ApplyQuery, ApplyResponse, ExecQuery, GitopsCommit, GitopsCommitted,
    Health, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed, LogQuery, NetworkChange,
    NetworkChanged, NetworkFit, NetworkRange, NetworkStatus, NetworkTrace, PackApply, ProgramInfo,
    ProgramQuery, StoredImageList, TrialEnd, UsageList, UsageQuery, Version, Warning,
};
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) struct Lab {
    pub(crate) control: Control,
    pub(crate) authority: Authority,
    pub(crate) runtime: Arc<Pretend>,
    pub(crate) server: Server,
    pub(crate) address: SocketAddr,
    pub(crate) revoked: RevocationList,
    #[allow(dead_code, reason = "only the webhook tests read it; it is removed on drop")]
    pub(crate) dir: TempDir,
}

/// A fake node without containers.
#[derive(Default)]
pub(crate) struct Pretend {
    /// Notified when a backup starts.
    pub(crate) begun: Notify,
    /// Lets the backup finish.
    pub(crate) finish: Notify,
    /// Targets of the requested leadership transfers.
    pub(crate) transfers: Mutex<Vec<Option<u64>>>,
}

pub(crate) async fn lab() -> Lab {
    lab_with(|_| ()).await
}

/// Starts the first node of a cluster with one replica.
pub(crate) async fn lab_with(change: impl FnOnce(&mut ServerConfig)) -> Lab {
    let lab = lab_over(true, change).await;
    let report = Report { put: vec![status()], ..Report::default() };
    lab.control.replicas().report(report).await.unwrap();
    let authorities = AuthoritySet::new(lab.authority.clone());
    assert!(lab.control.admin().init_authorities(&authorities).await.unwrap());
    let facts = MemberFacts {
        name: "node-1".to_owned(),
        peer: "192.0.2.1:9212".to_owned(),
        api: lab.url(""),
        key_id: "founder".to_owned(),
        epoch: 1,
        instance: "first".to_owned(),
    };
    let founded = lab.control.admin().register_founder(&facts, Timestamp::now()).await.unwrap();
    assert!(matches!(founded, Registration::Registered(_)));
    lab
}

/// Starts a node with an empty store. Without `bootstrap`, it waits for a leader to send the state.
pub(crate) async fn lab_over(bootstrap: bool, change: impl FnOnce(&mut ServerConfig)) -> Lab {
    let dir = TempDir::new().unwrap();
    let mut options = smr_store::Options::new(dir.path().join("data"));
    options.bootstrap = bootstrap;
    let store = Store::open(options).await.unwrap();
    let options = Options { node_id: 1, node_name: "node-1".to_owned() };
    let control = Control::new(store, DataKey::from_bytes(&[7; 32]), options);
    let authority = Authority::create(DAY * 3650, Timestamp::now()).unwrap();
    let node = Subject::node("node-1", &[], &[]).unwrap();
    let credentials = authority.issue(&node, DAY, Timestamp::now()).unwrap();
    let revoked = RevocationList::new();
    let mut config = ServerConfig::new(vec!["127.0.0.1:0".parse().unwrap()]);
    config.revoked = revoked.clone();
    change(&mut config);
    let runtime = Arc::new(Pretend::default());
    let tls = TlsMaterial::new(&credentials).unwrap().with_revocation(revoked.clone());
    let tls = tls.server_config().unwrap();
    let server =
        Server::start(config, tls, control.clone(), runtime.all(), smr_server::Relays::default())
            .await
            .unwrap();
    let address = server.addresses()[0];
    Lab { control, authority, runtime, server, address, revoked, dir }
}

impl Lab {
    pub(crate) fn user(&self, role: Role) -> Credentials {
        user(&self.authority, role, DAY)
    }

    pub(crate) fn client(&self, role: Role) -> reqwest::Client {
        client(&self.user(role))
    }

    /// Returns the typed API client for a role.
    pub(crate) fn api(&self, role: Role) -> Client {
        self.api_with(&self.user(role))
    }

    pub(crate) fn api_with(&self, credentials: &Credentials) -> Client {
        Client::with_credentials(&self.url(""), credentials, smr_client::Options::default())
            .unwrap()
    }

    /// Reloads the revocation list from the keyspace, as a real node does.
    pub(crate) fn follow_revocations(&self) {
        self.revoked.replace(self.control.admin().revoked_serials().unwrap());
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.address)
    }
}

pub(crate) fn user(authority: &Authority, role: Role, life: Duration) -> Credentials {
    let subject = match role {
        Role::Node => Subject::node("node-2", &[], &[]).unwrap(),
        Role::Join => Subject::joiner("none").unwrap(),
        role => Subject::user("kim", role).unwrap(),
    };
    authority.issue(&subject, life, Timestamp::now()).unwrap()
}

pub(crate) fn client(credentials: &Credentials) -> reqwest::Client {
    let tls = client_config(credentials, Alpn::Http).unwrap();
    reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap()
}

/// Returns a client that trusts the server but presents no certificate.
pub(crate) fn client_without_certificate(lab: &Lab) -> reqwest::Client {
    smr_pki::install_provider();
    let authority = lab.authority.certificate_pem();
    let root = reqwest::Certificate::from_pem(authority.as_bytes()).unwrap();
    reqwest::Client::builder().tls_certs_only([root]).build().unwrap()
}

pub(crate) fn bundle(credentials: &Credentials) -> String {
    credentials.bundle().expose_secret().to_owned()
}

fn status() -> ReplicaStatus {
    serde_json::from_value(serde_json::json!({
        "key": {"group": "g", "name": "web", "index": 1},
        "node": "node-1", "nodeId": 1, "state": ReplicaState::Running,
        "since": "2026-01-01T00:00:00Z", "ready": true, "generation": 1,
    }))
    .unwrap()
}

impl Pretend {
    pub(crate) fn all(self: &Arc<Self>) -> Runtime {
        Runtime {
            node: self.clone(),
            replicas: self.clone(),
            network: self.clone(),
            backups: self.clone(),
            programs: self.clone(),
            images: self.clone(),
            repositories: self.clone(),
            alerts: self.clone(),
            usage: self.clone(),
            history: self.clone(),
            take_overs: self.clone(),
        }
    }
}

#[async_trait]
impl smr_control::TakeOvers for Pretend {
    async fn begin(
        &self,
        _: smr_wire::TakeOverRequest,
        _: smr_wire::ApplyQuery,
        actor: smr_control::Actor,
    ) -> Result<smr_wire::TakeOverView, ApiError> {
        Ok(smr_wire::TakeOverView { name: actor.name, ..Default::default() })
    }

    async fn hand_back(
        &self,
        _: &str,
        _: bool,
        _: smr_control::Actor,
    ) -> Result<smr_wire::TakeOverView, ApiError> {
        Ok(smr_wire::TakeOverView::default())
    }

    async fn renew_lease(
        &self,
        _: smr_wire::TakeOverLease,
    ) -> Result<smr_wire::TakeOverLeaseState, ApiError> {
        Ok(smr_wire::TakeOverLeaseState::default())
    }
}

#[async_trait]
impl NodeState for Pretend {
    async fn wait_until_settled(&self, _: u64) {}

    async fn transfer(&self, to: Option<u64>) -> Result<(), ApiError> {
        self.transfers.lock().unwrap().push(to);
        Ok(())
    }

    async fn health(&self) -> Health {
        Health { ok: true, ..Health::default() }
    }

    async fn ping_members(&self) -> BTreeMap<u64, String> {
        [(2, "no connection within 1s".to_owned())].into()
    }

    fn version(&self) -> Version {
        Version { version: "0.1.0".into(), node: "node-1".into(), ..Version::default() }
    }
}

#[async_trait]
impl ReplicaStreams for Pretend {
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        _: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
        let chunk = |stderr, text: String| Ok(LogChunk { stderr, data: text.into() });
        let past =
            [chunk(false, format!("{}\n", replica.generated_name())), chunk(true, "!\n".into())];
        let past = stream::iter(past);
        if query.follow {
            return Ok(past.chain(stream::pending()).boxed());
        }
        Ok(past.boxed())
    }

    async fn debug_log(
        &self,
        _: &ReplicaKey,
        _: &LogQuery,
        _: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError> {
        Ok(stream::iter([Bytes::from_static(b"started\n")]).boxed())
    }

    async fn run(
        &self,
        key: &ReplicaKey,
        query: &ExecQuery,
        _: bool,
    ) -> Result<ExecSession, ApiError> {
        self.exec(key, query, false).await
    }

    /// Echoes its input in uppercase until EOF, then exits with code 3.
    async fn exec(&self, _: &ReplicaKey, _: &ExecQuery, _: bool) -> Result<ExecSession, ApiError> {
        let (input, received) = mpsc::channel(8);
        let output = stream::unfold(Some(received), |received| async move {
            let mut received = received?;
            match received.recv().await {
                Some(ExecInput::Data(data)) => {
                    let data = data.to_ascii_uppercase().into();
                    Some((ExecOutput::Stdout(data), Some(received)))
                }
                Some(ExecInput::Resize(size)) => {
                    let text = format!("{}x{}", size.width, size.height);
                    Some((ExecOutput::Stderr(text.into()), Some(received)))
                }
                Some(ExecInput::Eof) | None => Some((ExecOutput::Exit(3), None)),
            }
        });
        Ok(ExecSession { input, output: output.boxed() })
    }
}

#[async_trait]
impl NetworkControl for Pretend {
    async fn status(&self) -> Result<NetworkStatus, ApiError> {
        Ok(NetworkStatus::default())
    }

    async fn trace(&self, host: &str) -> Result<NetworkTrace, ApiError> {
        Ok(NetworkTrace { host: host.to_owned(), ..NetworkTrace::default() })
    }

    async fn check_guards(&self, _: &str) -> Result<smr_wire::GuardCheck, ApiError> {
        Ok(smr_wire::GuardCheck::default())
    }

    async fn check_route_ports(&self, _: bool) -> Result<smr_wire::RoutePortCheck, ApiError> {
        Ok(smr_wire::RoutePortCheck::default())
    }

    async fn check_range(&self, _: &NetworkRange) -> Result<NetworkFit, ApiError> {
        Ok(NetworkFit::default())
    }

    async fn change(&self, change: &NetworkChange, _: &Actor) -> Result<NetworkChanged, ApiError> {
        Ok(NetworkChanged { to: change.to.clone(), ..NetworkChanged::default() })
    }
}

#[async_trait]
impl Backups for Pretend {
    async fn backup(&self, _: Option<&str>) -> Result<tokio::fs::File, ApiError> {
        self.begun.notify_one();
        self.finish.notified().await;
        let file = tempfile::tempfile().unwrap();
        Ok(tokio::fs::File::from_std(file))
    }
}

#[async_trait]
impl Repositories for Pretend {
    async fn commit(
        &self,
        group: &str,
        name: &str,
        _: &GitopsCommit,
        _: &Actor,
    ) -> Result<GitopsCommitted, ApiError> {
        let file = format!("{group}/{name}.yaml");
        Ok(GitopsCommitted { commit: smr_wire::GitCommit::default(), file })
    }

    async fn apply_packs(
        &self,
        packs: PackApply,
        query: &ApplyQuery,
        _: &Actor,
    ) -> Result<ApplyResponse, ApiError> {
        let source = query.source.clone().unwrap_or_default();
        let message = format!("{source}: {} packs with {:?}", packs.packs.len(), packs.set);
        Ok(ApplyResponse { warnings: vec![Warning { message }], ..ApplyResponse::default() })
    }
}

#[async_trait]
impl AlertReceivers for Pretend {
    async fn problems(&self, _: Option<&str>) -> Result<Vec<smr_wire::Alert>, ApiError> {
        Ok(Vec::new())
    }

    async fn add(
        &self,
        name: &str,
        _: smr_wire::ReceiverSpec,
        _: bool,
    ) -> Result<smr_wire::ReceiverChanged, ApiError> {
        Ok(smr_wire::ReceiverChanged { name: name.to_owned(), ..Default::default() })
    }

    fn unnotified(&self, _: &[smr_wire::AlertReceiver]) -> Option<String> {
        None
    }

    async fn test(&self) -> Result<AlertTest, ApiError> {
        let answer = smr_wire::AlertAnswer {
            receiver: "ops".to_owned(),
            kind: "webhook".to_owned(),
            ok: false,
            message: "responded with 401 Unauthorized".to_owned(),
            text: "hunter2 has expired".to_owned(),
        };
        Ok(AlertTest { node: "node-1".to_owned(), answers: vec![answer] })
    }
}

#[async_trait]
impl smr_control::History for Pretend {
    fn lines(&self, _: smr_wire::LinesQuery) -> Result<smr_control::log_lines::Lines, ApiError> {
        Ok(Box::pin(futures_util::stream::empty()))
    }

    async fn usage(&self, _: &smr_wire::PastUsageQuery) -> Result<smr_wire::PastUsage, ApiError> {
        Ok(Default::default())
    }

    fn latest_samples(&self) -> Vec<smr_control::ReplicaSample> {
        Vec::new()
    }

    async fn audit(&self, _: &smr_wire::AuditQuery) -> Result<smr_wire::AuditList, ApiError> {
        Ok(Default::default())
    }

    fn record(&self, _: smr_wire::AuditEntry) {}
}

#[async_trait]
impl ResourceUsage for Pretend {
    async fn usage(&self, _: &UsageQuery) -> Result<UsageList, ApiError> {
        Ok(UsageList::default())
    }
}

#[async_trait]
impl Programs for Pretend {
    async fn program(&self, node: u64) -> Result<ProgramInfo, ApiError> {
        Ok(ProgramInfo { node: node.to_string(), ..ProgramInfo::default() })
    }

    async fn put_program(
        &self,
        node: u64,
        query: &ProgramQuery,
        mut body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ProgramInfo, ApiError> {
        let mut length = 0;
        while let Some(piece) = body.next().await {
            length += piece?.len();
        }
        let (node, path) = (node.to_string(), format!("{length} bytes"));
        Ok(ProgramInfo { node, path, sha256: query.sha256.clone(), ..ProgramInfo::default() })
    }

    async fn end_trial(&self, node: u64, end: TrialEnd) -> Result<ProgramInfo, ApiError> {
        let (node, note) = (node.to_string(), Some(end.as_str().to_owned()));
        Ok(ProgramInfo { node, note, ..ProgramInfo::default() })
    }
}

#[async_trait]
impl Images for Pretend {
    async fn stored(&self) -> Result<StoredImageList, ApiError> {
        Ok(StoredImageList::default())
    }

    async fn plan(&self, _: &ImagePush) -> Result<ImagePushPlan, ApiError> {
        Ok(ImagePushPlan::default())
    }

    async fn push(
        &self,
        query: &ImagePushQuery,
        _: &Actor,
        mut archive: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ImagePushed, ApiError> {
        let mut length = 0;
        while let Some(piece) = archive.next().await {
            length += piece?.len();
        }
        let (image, digest) = (query.image.clone(), format!("{length} bytes"));
        Ok(ImagePushed { image, digest, ..ImagePushed::default() })
    }
}
