//! Serves the dashboard to remote browsers, as configured in `[dashboard]`.
//!
//! Its requests go to this node's control API in-process, as the user who created the sign-in link,
//! so the usual access checks apply.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use anyhow::Context as _;
use async_trait::async_trait;
use jiff::Timestamp;
use smr_client::Client;
use smr_cluster_admin::ControlExt as _;
use smr_config::{Config, Dashboard};
use smr_control::Control;
use smr_dashboard::{
    ApiCluster, ClusterSession, DashboardListener, Names, ServingNode, to_api_error,
};
use smr_keyspace::AUTHORITIES;
use smr_pki::{Pass, PassKey, RevocationList};
use smr_server::InProcessApi;
use smr_wire::{ApiError, Code};

use crate::{
    identity::Identity, join::api_url, listen::bind_addresses, web_certificate::CertificateFiles,
};

/// The hint shown when a browser's session is no longer valid.
const SIGN_IN_HINT: &str =
    "create a new link with `smrctl dashboard --at` and open it in this browser";

/// Loads the `[dashboard]` certificate, if one is configured. Called early, so that a configuration
/// error prevents startup.
pub(crate) fn certificate(config: &Dashboard) -> anyhow::Result<Option<Arc<CertificateFiles>>> {
    if config.listen.is_empty() {
        if config.files.is_some() || !config.names.is_empty() {
            tracing::warn!("`[dashboard]` is configured but not enabled; set `dashboard.listen`");
        }
        return Ok(None);
    }
    let files = config.files.as_ref().map(CertificateFiles::open).transpose();
    Ok(files.context("cannot serve the dashboard")?.map(Arc::new))
}

/// The running dashboard server.
pub(crate) struct DashboardServer {
    listener: DashboardListener,
    /// The dashboard's URL, as published in [`smr_model::NodeStatus::dashboard`].
    pub(crate) url: String,
}

impl DashboardServer {
    /// Starts the dashboard, if it is configured.
    ///
    /// # Errors
    /// Fails if an address cannot be bound.
    pub(crate) fn start(
        config: &Config,
        files: Option<Arc<CertificateFiles>>,
        identity: &Identity,
        control: &Control,
        api: &InProcessApi,
    ) -> anyhow::Result<Option<Self>> {
        let listen = bind_addresses(&config.dashboard.listen);
        if listen.is_empty() {
            return Ok(None);
        }
        let tls: smr_dashboard::Tls = match files.clone() {
            Some(files) => Arc::new(move || files.current(Instant::now()).server_config()),
            None => {
                let own = identity.tls.web_config()?;
                Arc::new(move || Arc::clone(&own))
            }
        };
        let is_own = files.is_none();
        let names = NodeNames {
            configured: config.dashboard.names.clone(),
            ips: config.node.ips.iter().map(IpAddr::to_string).collect(),
            own: identity.credentials().names(),
            files,
        };
        let host =
            host(config, names.current().first().filter(|_| !is_own || names.is_configured()));
        let backend = DashboardBackend {
            control: control.clone(),
            revoked: identity.revoked.clone(),
            api: api.clone(),
            url: api_url(config),
            names,
            key: Mutex::default(),
        };
        let version = smr_wire::program_version().to_owned();
        let listener = DashboardListener::start(backend, version, &listen, tls)
            .context("cannot serve the dashboard (`dashboard.listen`)")?;
        let port = listener.addresses().first().map_or(0, SocketAddr::port);
        let url = format!("https://{host}:{port}");
        tracing::info!(%url, "serving the dashboard");
        if is_own {
            tracing::warn!(
                "the dashboard uses the node's own certificate, so browsers will show a warning; set \
                 `dashboard.certificate` and `dashboard.key` to a trusted certificate and its key"
            );
        }
        Ok(Some(Self { listener, url }))
    }

    /// Stops the dashboard.
    pub(crate) async fn shutdown(self) {
        self.listener.shutdown().await;
    }
}

/// Returns the default host for links: a name that the certificate is valid for, or else the node's
/// peer address.
fn host(config: &Config, name: Option<&str>) -> String {
    let in_address = |host: &str| match host.parse() {
        Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
        _ => host.to_owned(),
    };
    if let Some(name) = name {
        return in_address(name);
    }
    let peer = config.cluster.address.rsplit_once(':').map_or("", |(host, _)| host);
    let ip = peer.trim_matches(['[', ']']).parse::<IpAddr>();
    if !peer.is_empty() && peer != "localhost" && !ip.is_ok_and(|ip| ip.is_loopback()) {
        return peer.to_owned();
    }
    config.dashboard.listen.first().map_or_else(String::new, |it| in_address(&it.ip().to_string()))
}

/// The host names under which browsers may reach the dashboard.
struct NodeNames {
    configured: Vec<String>,
    ips: Vec<String>,
    /// Names in the node's own certificate, which is used if no files are configured.
    own: Vec<String>,
    files: Option<Arc<CertificateFiles>>,
}

impl NodeNames {
    fn is_configured(&self) -> bool {
        !self.configured.is_empty()
    }

    fn current(&self) -> Names {
        let names = match &self.files {
            _ if self.is_configured() => self.configured.clone(),
            Some(files) => files.current(Instant::now()).names().to_vec(),
            None => self.own.clone(),
        };
        Names::new(names.into_iter().chain(self.ips.iter().cloned()))
    }
}

/// The node's backend for the dashboard.
struct DashboardBackend {
    control: Control,
    revoked: RevocationList,
    api: InProcessApi,
    /// Address of the control API, for display.
    url: String,
    names: NodeNames,
    /// The cached pass key, with the revision of the CA set it was derived from.
    key: Mutex<Option<(PassKey, u64)>>,
}

impl DashboardBackend {
    fn key(&self) -> Result<PassKey, ApiError> {
        let stored = self.control.revision_of(&AUTHORITIES)?;
        let mut known = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((key, since)) = &*known
            && *since == stored
        {
            return Ok(key.clone());
        }
        let (key, since) = self.control.admin().pass_key()?;
        *known = Some((key.clone(), since));
        Ok(key)
    }
}

#[async_trait]
impl ServingNode for DashboardBackend {
    fn names(&self) -> Arc<Names> {
        Arc::new(self.names.current())
    }

    fn context(&self, requested: &str) -> Result<String, ApiError> {
        let own = self.control.node_name();
        // Accept any member's name: several nodes may share one host name.
        if requested == "-"
            || requested == own
            || self.control.nodes().find_member(requested).is_ok()
        {
            return Ok(if requested == "-" { own } else { requested }.to_owned());
        }
        let message = format!("cluster `{requested}` not found");
        let hint = format!("on this node, page URLs start with `/{own}/`");
        Err(ApiError::new(Code::NotFound, message).hint(hint))
    }

    async fn sign_in(&self, code: &str, page: &str) -> Result<String, ApiError> {
        let pass = self.control.admin().use_dashboard_link(code, page, Timestamp::now()).await?;
        Ok(pass.sign(&self.key()?))
    }

    fn verify_token(&self, token: &str) -> Result<Pass, ApiError> {
        let deny = |why: String| ApiError::new(Code::Unauthenticated, why).hint(SIGN_IN_HINT);
        let pass = Pass::read(token, &self.key()?);
        let pass = pass.ok_or_else(|| deny("this browser is not signed in".to_owned()))?;
        if self.revoked.is_revoked(&pass.serial) {
            let message = format!(
                "this browser was signed in by `{}`, whose certificate is revoked",
                pass.user
            );
            return Err(deny(message));
        }
        if Timestamp::now() > pass.until {
            return Err(deny("this browser's session has expired".to_owned()));
        }
        Ok(pass)
    }

    fn open(&self, pass: &Pass) -> Result<ClusterSession, ApiError> {
        let (api, identity) = (self.api.clone(), pass.identity());
        let connect = Arc::new(move || api.connect(identity.clone()));
        let client = Client::in_process(&self.url, connect, smr_client::Options::default());
        Ok(ClusterSession {
            cluster: Arc::new(ApiCluster(client.map_err(to_api_error)?)),
            api: self.url.clone(),
            user: pass.user.clone(),
            role: pass.role.to_string(),
            expires: pass.until,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_name_the_node_as_others_reach_it() {
        let home = smr_config::Host { hostname: "box".to_owned(), home: "/root".into() };
        let host = |text: &str, name| {
            let text = format!("{text}\n[dashboard]\nlisten = [\"[::]:8443\"]");
            host(&Config::parse(&text, "x", &home).unwrap(), name)
        };
        let domains = "[node]\ndomains = [\"n1.example.com\"]";
        assert_eq!(host(domains, None), "n1.example.com");
        assert_eq!(host(domains, Some("smr.example.com")), "smr.example.com");
        assert_eq!(host("", Some("2001:db8::1")), "[2001:db8::1]");
        assert_eq!(host("[node]\nips = [\"192.0.2.7\"]", None), "192.0.2.7");
        assert_eq!(host("", None), "[::]", "whoever makes the link knows an address");
    }
}
