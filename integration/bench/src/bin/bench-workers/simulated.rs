//! A worker without an agent or a listener: it joins, follows its feed, and sends heartbeats.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use smr_client::{Client, Options};
use smr_keyspace::NODES;
use smr_model::NodeRole;
use smr_peer::{Peers, PeersConfig, RegisterRequest, Run, Timeouts};
use smr_pki::{Context, DataKey, ExpectedPeer, NodeKey, Subject, TlsMaterial};
use smr_store::{KeyRange, Store, Txn};
use smr_wire::{Code, JoinRequest, JoinResponse};
use smr_workers::{Link, LinkOptions, MirrorKeys};

use crate::nodes::{LIMIT, until};

/// The default of `cluster.join_timeout`.
const JOIN_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct Simulated {
    pub(crate) id: u64,
    link: Arc<Link>,
    store: Store,
}

impl Simulated {
    /// Joins the cluster, and starts the worker.
    pub(crate) async fn join(endpoint: Context, dir: PathBuf, number: usize) -> Result<Self> {
        let (name, peer) = (format!("s{number}"), format!("127.0.0.1:{}", 25_000 + number));
        let key = NodeKey::load_or_create(&dir.join("keys").join(&name))?;
        let request = JoinRequest {
            request: key.request(&Subject::node(&name, &[], &[])?)?,
            name: Some(name.clone()),
            domains: Vec::new(),
            ips: Vec::new(),
            peer: peer.clone(),
            api: String::new(),
            role: Some(NodeRole::Worker),
            version: smr_wire::program_version().to_owned(),
            feature_level: smr_model::DEFINITIONS_VERSION,
        };
        let joined = request_join(&endpoint, &request).await?;
        let tls = TlsMaterial::new(&key.complete(&joined.certificate, &joined.authorities)?)?;
        let (id, run) = (joined.id, Run { epoch: 1, instance: name.clone() });
        let peers = Peers::new(PeersConfig {
            cluster: joined.cluster,
            id,
            tls: Arc::new(move |id| tls.peer_client_config(ExpectedPeer::Node(id))),
            timeouts: Timeouts::default(),
            run: Some(run.clone()),
        });
        peers.set_members(
            joined
                .members
                .into_iter()
                .filter(|it| !it.restricted)
                .map(|it| (it.id, it.peer))
                .collect(),
        );
        let keys = MirrorKeys { variables: DataKey::random()?, secrets: DataKey::random()? };
        let (link, feed) = Link::open(LinkOptions { node_id: id, keys, file: None });
        let status = json!({
            "id": id, "name": name, "addresses": [], "version": request.version, "engine": "none", "engineReady": true,
            "os": "linux", "arch": "x86_64", "cpus": 4, "memory": 1_u64 << 33, "startedAt": jiff::Timestamp::now(),
        });
        let (store, status) = (link.store(), NODES.key(id).put(&serde_json::from_value(status)?));
        tokio::spawn(feed(peers, RegisterRequest { run, peer, api: String::new() }));
        let started = Instant::now();
        while let Err(error) = store.txn(Txn::new().then(status.clone())).await {
            ensure!(started.elapsed() < LIMIT, "{name} cannot report: {error}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(Self { id, link, store })
    }

    pub(crate) fn manager(&self) -> Option<u64> {
        self.link.manager()
    }

    /// Returns a future that ends with the next change of these keys in the mirror.
    pub(crate) fn arrival(
        &self,
        keys: KeyRange,
    ) -> Result<impl Future<Output = Result<()>> + use<>> {
        let mut watch = self.store.watch(keys, None)?;
        Ok(async move {
            tokio::time::timeout(Duration::from_secs(30), watch.next())
                .await
                .ok()
                .flatten()
                .context("a change has not arrived")??;
            Ok(())
        })
    }

    /// Waits until the worker has a feed from another manager than `lost`.
    pub(crate) async fn resumed(&self, lost: u64) -> Result<()> {
        until("a worker to resume", async || {
            ensure!(self.manager().is_some_and(|it| it != lost), "it has no new manager");
            Ok(())
        })
        .await
    }
}

/// Sends the requests of a joining node, and gives up where it would.
async fn request_join(endpoint: &Context, request: &JoinRequest) -> Result<JoinResponse> {
    let started = Instant::now();
    loop {
        let client = Client::new(endpoint, Options::default())?;
        let attempt = async {
            client.join_requirements().await?;
            client.join(request).await
        };
        let error = match attempt.await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let is_temporary = error.code().is_none_or(|it: Code| it.status() > 500);
        ensure!(is_temporary && started.elapsed() < JOIN_TIMEOUT, "a worker cannot join: {error}");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
