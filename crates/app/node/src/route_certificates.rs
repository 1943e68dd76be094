//! Gives the route certificate controller access to the host's resolver and to the other nodes.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use smr_certificates::{Controller, LETS_ENCRYPT, Options, Surroundings};
use smr_config::Config;
use smr_control::Control;
use smr_model::Health;
use smr_peer::Peers;

/// The environment variable that disables the default CA. `.cargo/config.toml` sets it for tests.
const NO_DEFAULT_CA: &str = "SMR_NO_DEFAULT_CA";
/// The delay before polling a lagging or unreachable node again.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns the certificate controller, wrapped for the leader to run.
pub(crate) fn controller(
    config: &Config,
    control: &Control,
    peers: &Peers,
) -> smr_leader::Controller {
    // Tests and development builds must never create accounts or orders at a real CA by accident.
    let has_default = !cfg!(debug_assertions) && std::env::var_os(NO_DEFAULT_CA).is_none();
    let controller = Controller::new(Options {
        control: control.clone(),
        surroundings: Arc::new(NodeSurroundings { control: control.clone(), peers: peers.clone() }),
        default_directory: has_default.then(|| LETS_ENCRYPT.to_owned()),
        dns_hook: config.acme.dns_hook.clone(),
    });
    Arc::new(move |term| {
        let controller = controller.clone();
        Box::pin(async move { controller.run(term).await })
    })
}

struct NodeSurroundings {
    control: Control,
    peers: Peers,
}

#[async_trait::async_trait]
impl Surroundings for NodeSurroundings {
    async fn has_address(&self, host: &str) -> bool {
        tokio::net::lookup_host((host, 0)).await.is_ok_and(|mut found| found.next().is_some())
    }

    /// Waits for the DNS revision of each peer. A node whose DNS server has reached `revision` also
    /// has the challenge in its copy of the keyspace, which its proxy watches.
    async fn wait_for_nodes(&self, revision: u64) {
        let others = match self.ready_peers() {
            Ok(others) => others,
            Err(error) => {
                return tracing::warn!(%error, "cannot list the nodes that answer challenges");
            }
        };
        let wait = |node| async move {
            while !self
                .peers
                .wait_for_dns_revision(node, revision)
                .await
                .is_ok_and(|it| it >= revision)
            {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        join_all(others.into_iter().map(wait)).await;
    }
}

impl NodeSurroundings {
    fn ready_peers(&self) -> Result<Vec<u64>, smr_control::Error> {
        let health = self.control.nodes().node_health()?;
        let is_ready = |id: &u64| health.get(id).is_none_or(|it| it.state == Health::Ready);
        let members = self.control.nodes().members()?.into_iter().map(|member| member.id);
        Ok(members.filter(|id| *id != self.control.node_id() && is_ready(id)).collect())
    }
}
