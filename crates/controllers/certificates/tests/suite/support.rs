//! A single-node cluster with a controller, and listeners that answer its challenges.

use std::{
    net::TcpListener as StdListener,
    path::PathBuf,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use jiff::Timestamp;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};
use smr_certificates::{
    Controller, Options, Pem, Served, Surroundings, certificate_statuses, change_acme_settings,
    watch_served,
};
use smr_control::{Actor, Control, Reflector};
use smr_integration::{Pebble, PebbleOptions};
use smr_keyspace::own_range;
use smr_pki::{DataKey, Role};
use smr_store::Store;
use smr_wire::{AcmeSettingsPatch, CertificateProblem, EventQuery};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    sync::watch,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

const LIMIT: Duration = Duration::from_secs(60);

type ServedWatch = watch::Receiver<Arc<Served>>;

/// Name resolution and a barrier that the test controls.
pub(crate) struct Network {
    pub(crate) unresolved: Mutex<Vec<&'static str>>,
    /// While true, the barrier does not complete.
    pub(crate) is_held: watch::Sender<bool>,
    served: ServedWatch,
}

#[async_trait::async_trait]
impl Surroundings for Network {
    async fn has_address(&self, host: &str) -> bool {
        !self.unresolved.lock().unwrap().contains(&host)
    }

    async fn wait_for_nodes(&self, revision: u64) {
        self.served.clone().wait_for(|served| served.revision >= revision).await.unwrap();
        self.is_held.subscribe().wait_for(|is_held| !is_held).await.unwrap();
    }
}

pub(crate) struct Cluster {
    pub(crate) control: Control,
    pub(crate) network: Arc<Network>,
    pub(crate) dir: TempDir,
}

pub(crate) fn admin() -> Actor {
    Actor { name: "kim".to_owned(), role: Role::Admin }
}

impl Cluster {
    pub(crate) async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path().join("store"))).await.unwrap();
        store.leadership().wait_for(|it| it.ready).await.unwrap();
        let options = smr_control::Options { node_id: 1, node_name: "node-1".to_owned() };
        let control = Control::new(store, DataKey::from_bytes(&[7; 32]), options);
        let served = watch_served(control.clone(), CancellationToken::new());
        let network =
            Network { unresolved: Mutex::default(), is_held: watch::Sender::new(false), served };
        Self { control, network: Arc::new(network), dir }
    }

    /// Starts a controller that has no default directory.
    pub(crate) fn lead(&self, dns_hook: Option<PathBuf>) -> JoinHandle<()> {
        let controller = Controller::new(Options {
            control: self.control.clone(),
            surroundings: self.network.clone(),
            default_directory: None,
            dns_hook,
        });
        let term = self.control.store().status().term;
        tokio::spawn(async move { controller.run(term).await })
    }

    /// Starts pebble and selects it as the CA. A port that is not open closes every connection.
    pub(crate) async fn pebble(
        &self,
        [is_http_open, is_tls_open]: [bool; 2],
        lifetime: Duration,
    ) -> Option<Pebble<'static>> {
        let [http, tls] = [(); 2].map(|()| StdListener::bind("127.0.0.1:0").unwrap());
        let port = |listener: &StdListener| listener.local_addr().unwrap().port();
        let options =
            PebbleOptions { lifetime, ..PebbleOptions::loopback(port(&http), port(&tls)) };
        let pebble = Pebble::require(self.dir.path(), &|program| Command::new(program), &options)?;
        let served = |is_open: bool| is_open.then(|| self.network.served.clone());
        tokio::spawn(answer_http(asynchronous(http), served(is_http_open)));
        tokio::spawn(answer_tls(asynchronous(tls), served(is_tls_open)));
        let patch = AcmeSettingsPatch {
            directory: Some(pebble.directory().to_owned()),
            ca: Some(std::fs::read_to_string(pebble.ca_file()).unwrap()),
            ..AcmeSettingsPatch::default()
        };
        change_acme_settings(&self.control, &patch, &admin()).await.unwrap();
        Some(pebble)
    }

    pub(crate) async fn apply(&self, documents: &str) {
        self.control.objects().apply(documents, "test.yaml", false, &admin()).await.unwrap();
    }

    /// Applies `containers/shop/web` with these routes.
    pub(crate) async fn route(&self, routes: &str) {
        let spec = format!("{{image: web, tag: \"1\", routes: [{routes}]}}");
        self.apply(&format!("kind: containers\nmeta: {{group: shop, name: web}}\nspec: {spec}\n"))
            .await;
    }

    /// Waits until `select` finds something in what the node serves.
    pub(crate) async fn served<T>(&self, select: impl Fn(&Served) -> Option<T>) -> T {
        let mut served = self.network.served.clone();
        let waited = tokio::time::timeout(LIMIT, served.wait_for(|it| select(it).is_some())).await;
        let found = waited.ok().and_then(|it| select(&it.unwrap()));
        found.unwrap_or_else(|| panic!("still serving {:?}", self.network.served.borrow()))
    }

    /// Waits until `host` has a certificate other than `previous`.
    pub(crate) async fn certificate(&self, host: &str, previous: Option<&Pem>) -> Pem {
        self.served(|it| it.hosts.get(host)?.clone().ok().filter(|pem| Some(pem) != previous)).await
    }

    /// Waits until `check` finds something in the keyspace.
    pub(crate) async fn stored<T>(&self, check: impl Fn(&Control) -> Option<T>) -> T {
        let mut changes = Reflector::new(self.control.store(), [own_range()]);
        let found = async {
            loop {
                changes.changed().await;
                if let Some(found) = check(&self.control) {
                    return found;
                }
            }
        };
        tokio::time::timeout(LIMIT, found).await.unwrap()
    }

    pub(crate) async fn problem(&self, host: &str) -> CertificateProblem {
        self.stored(|it| certificate_statuses(it, Timestamp::now()).unwrap().remove(host)?.problem)
            .await
    }

    /// Returns the types of the events about certificates, oldest first.
    pub(crate) async fn events(&self) -> Vec<String> {
        let events = self.control.events().list(&EventQuery::default()).await.unwrap().items;
        events.into_iter().map(|it| it.kind).filter(|it| it.starts_with("certificate_")).collect()
    }

    pub(crate) fn assert_no_plain_key(&self) {
        for kv in self.control.store().list("/").unwrap().kvs {
            let value = String::from_utf8_lossy(&kv.value);
            assert!(!value.contains("PRIVATE KEY") && !value.contains("key_pkcs8"), "{}", kv.key);
        }
    }
}

fn asynchronous(listener: StdListener) -> TcpListener {
    listener.set_nonblocking(true).unwrap();
    TcpListener::from_std(listener).unwrap()
}

async fn answer_http(listener: TcpListener, served: Option<ServedWatch>) {
    while let Ok((stream, _)) = listener.accept().await {
        let Some(served) = &served else { continue };
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let token = head.split(' ').nth(1).unwrap().rsplit('/').next().unwrap();
        let body = served.borrow().http_challenges.get(token).cloned().unwrap_or_default();
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

async fn answer_tls(listener: TcpListener, served: Option<ServedWatch>) {
    while let Ok((stream, _)) = listener.accept().await {
        let challenge = |it: &ServedWatch| it.borrow().alpn_challenges.values().next().cloned();
        let Some(pem) = served.as_ref().and_then(challenge) else { continue };
        let provider = smr_pki::provider();
        let key = PrivateKeyDer::from_pem_slice(pem.key.expose().as_bytes()).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(pem.chain.as_bytes()).unwrap()];
        let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = vec![b"acme-tls/1".to_vec()];
        // The CA hangs up as soon as it has the certificate.
        let _ = tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await;
    }
}
