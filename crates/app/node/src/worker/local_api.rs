//! The credentials of a restricted worker's control API.
//!
//! The worker cannot issue an administrator's certificate of the cluster. For `smr status` and a
//! drain, it has a CA of its own, which no other node trusts.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use jiff::Timestamp;
use smr_config::Config;
use smr_pki::{
    Authority, ContextStore, LocalAdmin, Subject, TlsMaterial, TrustBundle, ensure_local_admin,
    local_api,
};

use super::MIRROR;
use crate::identity::Identity;

pub(crate) struct LocalApi {
    authority: Authority,
    tls: TlsMaterial,
    member: Arc<TlsMaterial>,
    name: String,
    /// The address for the local context, once the API listens.
    api: OnceLock<Option<String>>,
    config: Config,
}

impl LocalApi {
    pub(crate) fn open(config: &Config, identity: &Identity) -> anyhow::Result<Self> {
        let (lifetime, now) = (config.certificates.authority, Timestamp::now());
        let authority = Authority::load_or_create(&config.data.dir.join(MIRROR), lifetime, now)?;
        let (name, mut ips) = (identity.record.name.clone(), config.node.ips.clone());
        ips.extend(config.api.listen.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()));
        let credentials = authority.issue(&Subject::node(&name, &[], &ips)?, lifetime, now)?;
        let tls = TlsMaterial::new(&credentials)?.with_revocation(identity.revoked.clone());
        let (member, config) = (Arc::clone(&identity.tls), config.clone());
        let local = Self { authority, tls, member, name, api: OnceLock::new(), config };
        local.refresh(identity.credentials().authorities())?;
        Ok(local)
    }

    pub(crate) fn server_config(&self) -> anyhow::Result<Arc<rustls::ServerConfig>> {
        Ok(self.tls.worker_server_config(&self.member)?)
    }

    /// Writes the local context for these addresses of the API.
    pub(crate) fn listens_on(&self, bound: &[SocketAddr]) -> anyhow::Result<()> {
        let _ = self.api.set(local_api(bound));
        self.refresh(&self.member.trust())
    }

    /// Admits the managers of a cluster with these CAs, and renews the local context if it is due.
    pub(crate) fn refresh(&self, cluster: &TrustBundle) -> anyhow::Result<()> {
        let both = self.authority.trust().to_pem() + &cluster.to_pem();
        self.tls.reload_trust(&TrustBundle::from_pem(&both, "the trusted CAs")?)?;
        if let Some(Some(api)) = self.api.get() {
            let lifetime = self.config.certificates.user;
            // No member has this id, so the certificate is not revoked with one.
            let admin = LocalAdmin { context: &self.name, node: 0, user: "admin", api, lifetime };
            let contexts = ContextStore::open(&self.config.contexts.dir);
            ensure_local_admin(&contexts, &self.authority, admin, Timestamp::now())?;
        }
        Ok(())
    }
}
