//! The node's identity: its keys, certificates and cluster, and certificate renewal.
//!
//! The cluster's CAs are stored in the keyspace, with their keys encrypted by the data key that
//! every member has on disk. A node can therefore renew its certificate from its local copy,
//! without any other node. Its own key never changes, because it identifies the node to the
//! cluster.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use smr_cluster_admin::{ControlExt as _, open_retired_keys};
use smr_config::Config;
use smr_control::{Control, Reflector};
use smr_keyspace::{AUTHORITIES, CLUSTER_ID};
use smr_pki::{
    Authority, AuthoritySet, ContextStore, Credentials, DataKey, LocalAdmin, MemberKeys, NodeKey,
    NodeOutcome, RevocationList, SealedAuthorities, Subject, TlsMaterial, ensure_local_admin,
    ensure_private_dir, generate_local_admin, local_api,
};
use smr_store::Store;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::data_dir::{DATA_KEY, NodeRecord};

/// File with the node's private key.
pub(crate) const NODE_KEY: &str = "node.key";
/// File with the node's key, certificate and trusted CAs.
pub(crate) const NODE_BUNDLE: &str = "node.pem";
/// File with the founder's CA key, until it is stored in the keyspace.
const AUTHORITY_KEY: &str = "ca.key";
/// File with the trusted CA certificates, for other programs.
const AUTHORITY_CERTS: &str = "ca.crt";
/// Minimum delay before repeating a renewal that had no effect.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Interval for polling the wall clock, which may be adjusted; timers also stop during suspend.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// User name in the local admin context.
const LOCAL_USER: &str = "admin";

/// Keys and certificates of the node.
pub(crate) struct Identity {
    pub(crate) record: NodeRecord,
    /// An ID that is unique to this run of the node.
    pub(crate) instance: String,
    pub(crate) tls: Arc<TlsMaterial>,
    /// TLS material for the peer listener. It has no revocation list, so that a revoked node can
    /// connect and learn why it is rejected.
    pub(crate) peer_tls: Arc<TlsMaterial>,
    pub(crate) data_key: Arc<DataKey>,
    pub(crate) revoked: RevocationList,
    /// Members accepted by their key alone, on outgoing and on incoming connections.
    pub(crate) outgoing_keys: MemberKeys,
    pub(crate) incoming_keys: MemberKeys,
    pub(crate) key: NodeKey,
    subject: Subject,
    dir: PathBuf,
    config: Config,
    credentials: Mutex<Credentials>,
}

impl Identity {
    /// Loads the keys and certificates, creating any that are missing. A restricted worker passes the
    /// key of its mirror.
    pub(crate) fn open(
        config: &Config,
        record: NodeRecord,
        store: &Store,
        mirror_key: Option<Arc<DataKey>>,
    ) -> anyhow::Result<Self> {
        let dir = config.data.dir.join("pki");
        ensure_private_dir(&dir)?;
        let data_key = mirror_key.map_or_else(|| load_data_key(&dir, &record, store), Ok)?;
        let key = NodeKey::load_or_create(&dir.join(NODE_KEY))?;

        let subject = member_subject(config, &record)?;
        let bundle = dir.join(NODE_BUNDLE);
        let credentials = match authorities(config, &record, store, &data_key)? {
            Some(set) => {
                let (credentials, outcome) = set.certify(
                    &key,
                    &bundle,
                    &subject,
                    config.certificates.node,
                    Timestamp::now(),
                )?;
                if outcome == NodeOutcome::Issued {
                    tracing::info!(until = %credentials.validity().not_after,
                        "node certificate issued");
                }
                credentials
            }
            // The node has just joined; the CAs arrive with the replicated state.
            None => Credentials::load(&bundle)?.with_context(|| {
                format!(
                    "`{}` is missing; empty the data directory and join the cluster again",
                    bundle.display()
                )
            })?,
        };

        let revoked = RevocationList::new();
        let (callees, callers) = (MemberKeys::default(), MemberKeys::default());
        let tls = TlsMaterial::new(&credentials)?.with_revocation(revoked.clone());
        Ok(Self {
            tls: Arc::new(tls.with_members(callees.clone())),
            peer_tls: Arc::new(TlsMaterial::new(&credentials)?.with_members(callers.clone())),
            outgoing_keys: callees,
            incoming_keys: callers,
            instance: format!("{}-{}", Timestamp::now().as_nanosecond(), std::process::id()),
            data_key,
            revoked,
            record,
            key,
            subject,
            dir,
            config: config.clone(),
            credentials: Mutex::new(credentials),
        })
    }

    /// Persists the cluster ID in the node record once it is known.
    pub(crate) fn remember_cluster(&self, cluster: &str) -> anyhow::Result<()> {
        if self.record.cluster == cluster {
            return Ok(());
        }
        let record = NodeRecord { cluster: cluster.to_owned(), ..self.record.clone() };
        record.save(&self.config.data.dir)
    }

    /// Returns the ID of the node's public key.
    pub(crate) fn key_id(&self) -> String {
        self.key.id()
    }

    /// Stores the founder's CA in the keyspace, encrypted, and removes its key from disk.
    pub(crate) async fn store_authorities(&self, control: &Control) -> anyhow::Result<()> {
        let path = self.dir.join(AUTHORITY_KEY);
        if !path.exists() {
            return Ok(());
        }
        if stored_authorities(control.store(), &self.data_key)?.is_none() {
            let lifetime = self.config.certificates.authority;
            let authority = Authority::load_or_create(&self.dir, lifetime, Timestamp::now())?;
            let set = AuthoritySet::new(authority);
            control
                .admin()
                .init_authorities(&set)
                .await
                .context("cannot store the certificate authority")?;
        }
        std::fs::remove_file(&path).with_context(|| format!("cannot remove `{}`", path.display()))
    }

    /// Ensures that a local admin context exists, so that `smrctl` works for the user running the
    /// node.
    pub(crate) fn ensure_local_context(
        &self,
        control: &Control,
        bound: &[SocketAddr],
    ) -> anyhow::Result<()> {
        let Some(api) = local_api(bound) else { return Ok(()) };
        let Some(set) = stored_authorities(control.store(), &self.data_key)? else {
            return Ok(());
        };
        let dir = &self.config.contexts.dir;
        let contexts = ContextStore::open(dir);
        let admin = LocalAdmin {
            context: &self.record.name,
            node: self.record.id,
            user: LOCAL_USER,
            api: &api,
            lifetime: self.config.certificates.user,
        };
        // Replace a context from this host's previous membership, which was revoked with that node.
        let own = contexts.get(admin.context).ok().and_then(|it| it.credentials().ok());
        if let Some(own) = own
            && control.admin().is_revoked_with_issuer(&own.identity().serial)?
        {
            contexts.save(&generate_local_admin(set.active(), admin, Timestamp::now())?)?;
        }
        if ensure_local_admin(&contexts, set.active(), admin, Timestamp::now())? {
            tracing::info!(context = %self.record.name, dir = %dir.display(),
                "wrote the local context");
        }
        Ok(())
    }

    /// Renews certificates before they expire and whenever the CAs change, until `stop`. Open
    /// connections are unaffected; new ones use the new certificate.
    pub(crate) async fn run_renewal(
        self: Arc<Self>,
        control: Control,
        bound: Vec<SocketAddr>,
        stop: CancellationToken,
    ) {
        let store = control.store().clone();
        let mut changes = Reflector::new(&store, [AUTHORITIES.range()]);
        loop {
            let outcome = self.renew(&control, &bound).await;
            if let Err(error) = &outcome {
                tracing::error!(error = format!("{error:#}"), "failed to renew certificates");
            }
            let is_due = || self.renew_at() <= Timestamp::now();
            let not_before =
                if is_due() { Instant::now() + RENEWAL_RETRY_DELAY } else { Instant::now() };
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(CLOCK_POLL_INTERVAL) => {
                        // A rotation of the CA waits for the report that may have failed.
                        let retries = outcome.is_err() && control.nodes().leader().is_some();
                        if (retries || is_due()) && Instant::now() >= not_before {
                            break;
                        }
                    }
                    () = changes.changed() => break,
                }
            }
        }
    }

    fn renew_at(&self) -> Timestamp {
        self.credentials().renew_at()
    }

    /// Returns the node's key and current certificate.
    pub(crate) fn credentials(&self) -> Credentials {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn renew(&self, control: &Control, bound: &[SocketAddr]) -> anyhow::Result<()> {
        let Some(set) = stored_authorities(control.store(), &self.data_key)? else { return Ok(()) };
        let lifetime = self.config.certificates.node;
        let now = Timestamp::now();
        let (credentials, _) =
            set.certify(&self.key, &self.dir.join(NODE_BUNDLE), &self.subject, lifetime, now)?;
        self.install(&credentials)?;
        self.ensure_local_context(control, bound)?;
        // These records are for administrators and for tracking CA rotation.
        control.admin().record_certificate(credentials.identity(), now).await?;
        crate::node_status::record_local(&self.config, control).await;
        control
            .admin()
            .report_trust(credentials.authorities(), &credentials.identity().serial)
            .await?;
        Ok(())
    }

    /// Presents this certificate and trusts its CAs, from now on and after a restart.
    pub(crate) fn install(&self, credentials: &Credentials) -> anyhow::Result<()> {
        let before = self.credentials();
        if credentials.identity().serial != before.identity().serial
            || credentials.authorities() != before.authorities()
        {
            credentials.save(&self.dir.join(NODE_BUNDLE))?;
            // Update the trusted CAs first, then this node's own certificate.
            for tls in [&self.tls, &self.peer_tls] {
                tls.reload_trust(credentials.authorities())?;
                tls.reload(credentials)?;
            }
            tracing::info!(until = %credentials.validity().not_after, "certificates renewed");
            *self.credentials.lock().unwrap_or_else(PoisonError::into_inner) = credentials.clone();
        }
        self.write_authorities(credentials)
    }

    /// Returns a request for a certificate of the node's key.
    pub(crate) fn signing_request(&self) -> anyhow::Result<String> {
        Ok(self.key.request(&self.subject)?)
    }

    fn write_authorities(&self, credentials: &Credentials) -> anyhow::Result<()> {
        let (path, pem) = (self.dir.join(AUTHORITY_CERTS), credentials.authorities().to_pem());
        if std::fs::read(&path).is_ok_and(|existing| existing == pem.as_bytes()) {
            return Ok(());
        }
        Ok(smr_pki::write_private(&path, pem.as_bytes())?)
    }
}

/// Returns the names and addresses that the node's certificate must have.
fn member_subject(config: &Config, record: &NodeRecord) -> anyhow::Result<Subject> {
    let mut ips = config.node.ips.clone();
    ips.extend(config.api.listen.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()));
    let mut domains = config.node.domains.clone();
    // The certificate must include the address that other nodes dial.
    if let Some((host, _)) = config.cluster.address.rsplit_once(':') {
        match host.trim_matches(['[', ']']).parse() {
            Ok(ip) => ips.push(ip),
            Err(_) if host.is_empty() => {}
            Err(_) => domains.push(host.to_owned()),
        }
    }
    Ok(Subject::member(&record.name, record.id, &domains, &ips)?)
}

/// Loads a manager's data key, or creates that of a new cluster.
fn load_data_key(dir: &Path, record: &NodeRecord, store: &Store) -> anyhow::Result<Arc<DataKey>> {
    let data_key = dir.join(DATA_KEY);
    // A new key could not decrypt the stored secrets and would change every container's digest.
    let is_encrypted = record.joined || !store.range(&CLUSTER_ID.query())?.kvs.is_empty();
    if !data_key.exists() && is_encrypted {
        bail!(
            "`{0}` is missing, and the stored data is encrypted with it; restore it from your copy of `pki`, or \
                 create a new key and lose the values of all secrets: `head -c 32 /dev/urandom > {0}`",
            data_key.display()
        );
    }
    let data_key = DataKey::load_or_create(&data_key)?;
    open_retired_keys(store, &data_key)?;
    Ok(Arc::new(data_key))
}

/// Returns the CAs that issue the node's certificate, or `None` if the node has just joined or is
/// a restricted worker.
fn authorities(
    config: &Config,
    record: &NodeRecord,
    store: &Store,
    data_key: &DataKey,
) -> anyhow::Result<Option<AuthoritySet>> {
    if record.worker {
        return Ok(None);
    }
    if let Some(set) = stored_authorities(store, data_key)? {
        return Ok(Some(set));
    }
    if record.joined {
        return Ok(None);
    }
    let dir = config.data.dir.join("pki");
    let lifetime = config.certificates.authority;
    Ok(Some(AuthoritySet::new(Authority::load_or_create(&dir, lifetime, Timestamp::now())?)))
}

/// Returns the CAs in the local copy of the keyspace.
fn stored_authorities(store: &Store, data_key: &DataKey) -> anyhow::Result<Option<AuthoritySet>> {
    let Some(kv) = store.range(&AUTHORITIES.query())?.kvs.pop() else { return Ok(None) };
    let encrypted: SealedAuthorities =
        smr_keyspace::decode(&kv).context("the stored certificate authorities are corrupt")?;
    let set = encrypted.decrypt(data_key).context(
        "cannot decrypt the stored certificate authorities; check that `pki/data.key` belongs to this cluster",
    )?;
    Ok(Some(set))
}

/// Returns the record of a node that founds its own cluster.
pub(crate) fn founder_record(config: &Config, id: u64) -> NodeRecord {
    NodeRecord {
        id,
        name: config.node.name.clone(),
        cluster: String::new(),
        joined: false,
        epoch: 0,
        alone: false,
        restored_without: None,
        worker: false,
        members: std::collections::BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path) -> Config {
        let file = dir.join("smr.toml");
        let data = dir.join("data");
        std::fs::write(&file, format!("[data]\ndir = \"{}\"\n", data.display())).unwrap();
        let host = smr_config::Host { hostname: "n".to_owned(), home: dir.to_owned() };
        Config::load(&file, &host).unwrap()
    }

    async fn store(config: &Config) -> Store {
        Store::open(smr_store::Options::new(config.data.dir.join("store"))).await.unwrap()
    }

    fn control(store: &Store, identity: &Identity) -> Control {
        let options = smr_control::Options { node_id: 1, node_name: "n".to_owned() };
        Control::new(store.clone(), Arc::clone(&identity.data_key), options)
    }

    #[tokio::test]
    async fn a_lost_data_key_is_not_replaced_by_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let store = store(&config).await;
        let open = || Identity::open(&config, founder_record(&config, 1), &store, None);
        store.put(CLUSTER_ID.as_str(), "c").await.unwrap();
        let key = config.data.dir.join("pki/data.key");
        let Err(error) = open() else { panic!("a new key was made") };
        assert!(error.to_string().contains("data.key` is missing"), "{error}");
        assert!(!key.exists());
        store.shutdown().await;
    }

    #[tokio::test]
    async fn the_ca_key_is_removed_from_disk_and_the_node_key_never_changes() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let store = store(&config).await;
        let identity = Identity::open(&config, founder_record(&config, 1), &store, None).unwrap();
        let key = config.data.dir.join("pki/ca.key");
        assert!(key.exists(), "until it is stored it is nowhere else");
        identity.store_authorities(&control(&store, &identity)).await.unwrap();
        assert!(!key.exists());

        let again = Identity::open(&config, founder_record(&config, 1), &store, None).unwrap();
        assert_eq!(again.key_id(), identity.key_id());
        let serial = |it: &Identity| it.credentials().identity().serial.clone();
        assert_eq!(serial(&again), serial(&identity), "a good certificate is kept");
        // A lost certificate is reissued for the same key by the stored CA.
        std::fs::remove_file(config.data.dir.join("pki/node.pem")).unwrap();
        let anew = Identity::open(&config, founder_record(&config, 1), &store, None).unwrap();
        assert_ne!(serial(&anew), serial(&identity));
        assert_eq!(anew.key_id(), identity.key_id());
        store.shutdown().await;
    }
}
