//! Test fixtures: web and mail servers that record what they receive, and a node's object API.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use smr_alerts::Alerting;
use smr_config::{Config, Host};
use smr_control::{Control, Options};
use smr_pki::{Authority, DataKey, ExposeSecret as _, Subject};
use smr_store::Store;
use tempfile::TempDir;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader,
    },
    net::TcpListener,
    sync::mpsc,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

/// The timeout for expected events.
const PATIENCE: Duration = Duration::from_secs(30);
const DAY: Duration = Duration::from_hours(24);

/// The messages that a server received.
pub(crate) struct Received(mpsc::UnboundedReceiver<String>);

impl Received {
    /// Returns the next request or mail in full.
    pub(crate) async fn next(&mut self) -> String {
        timeout(PATIENCE, self.0.recv()).await.expect("a message comes").expect("the server runs")
    }

    /// Returns whether there is no unread message.
    pub(crate) fn is_empty(&mut self) -> bool {
        self.0.try_recv().is_err()
    }
}

/// Starts a web server that computes each response from the full request.
pub(crate) async fn web(
    answer: impl Fn(&str) -> String + Send + Sync + 'static,
) -> (SocketAddr, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, received) = mpsc::unbounded_channel();
    let answer = Arc::new(answer);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (sender, answer) = (sender.clone(), Arc::clone(&answer));
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let (mut request, mut length) = (String::new(), 0);
                loop {
                    let start = request.len();
                    stream.read_line(&mut request).await.unwrap();
                    let line = request[start..].trim().to_ascii_lowercase();
                    if let Some(value) = line.strip_prefix("content-length:") {
                        length = value.trim().parse().unwrap();
                    }
                    if line.is_empty() {
                        break;
                    }
                }
                let mut body = vec![0; length];
                stream.read_exact(&mut body).await.unwrap();
                request.push_str(std::str::from_utf8(&body).unwrap());
                let answer = answer(&request);
                sender.send(request).unwrap();
                stream.write_all(answer.as_bytes()).await.unwrap();
            });
        }
    });
    (address, Received(received))
}

/// Builds an HTTP response with this status and body.
pub(crate) fn answer(status: &str, text: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
        text.len()
    )
}

/// The TLS mode of a mail server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encryption {
    None,
    StartTls,
    Tls,
}

/// Returns the TLS of a server on `localhost`, and the certificate of its new CA.
fn acceptor() -> (TlsAcceptor, String) {
    let now = jiff::Timestamp::now();
    let authority = Authority::create(DAY, now).unwrap();
    let credentials = authority.issue(&Subject::node("mail", &[], &[]).unwrap(), DAY, now).unwrap();
    let bundle = credentials.bundle();
    let key = PrivateKeyDer::from_pem_slice(bundle.expose_secret().as_bytes()).unwrap();
    let chain = CertificateDer::from_pem_slice(credentials.certificate_pem().as_bytes()).unwrap();
    let provider = smr_pki::provider();
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![chain], key)
        .unwrap();
    (TlsAcceptor::from(Arc::new(tls)), authority.certificate_pem())
}

/// Starts a TLS front for a server. Returns its address and the certificate to trust for it.
pub(crate) async fn behind_tls(server: SocketAddr) -> (SocketAddr, String) {
    let (acceptor, authority) = acceptor();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut stream, &mut server).await;
        }
    });
    (address, authority)
}

/// Starts a mail server. Also returns the certificate to trust for it.
pub(crate) async fn mail(encryption: Encryption) -> (SocketAddr, Received, String) {
    let (acceptor, authority) = acceptor();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (sender, acceptor) = (sender.clone(), acceptor.clone());
            tokio::spawn(async move {
                match encryption {
                    Encryption::None => session(stream, sender, true).await,
                    Encryption::Tls => {
                        let Ok(stream) = acceptor.accept(stream).await else { return };
                        session(stream, sender, true).await;
                    }
                    Encryption::StartTls => {
                        plain_part(&mut stream).await;
                        let Ok(stream) = acceptor.accept(stream).await else { return };
                        session(stream, sender, false).await;
                    }
                }
            });
        }
    });
    (address, Received(received), authority)
}

/// Handles the plaintext exchange before STARTTLS.
async fn plain_part(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    let mut stream = BufReader::new(stream);
    stream.write_all(b"220 mail ready\r\n").await.unwrap();
    let mut line = String::new();
    while stream.read_line(&mut line).await.unwrap() > 0 {
        let is_last = line.starts_with("STARTTLS");
        let output: &[u8] =
            if is_last { b"220 go on\r\n" } else { b"250-mail\r\n250 STARTTLS\r\n" };
        stream.write_all(output).await.unwrap();
        if is_last {
            return;
        }
        line.clear();
    }
}

/// Receives one mail and records the client's lines.
async fn session(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    sender: mpsc::UnboundedSender<String>,
    greets: bool,
) {
    let mut stream = BufReader::new(stream);
    if greets {
        stream.write_all(b"220 mail ready\r\n").await.unwrap();
    }
    let (mut all, mut is_text) = (String::new(), false);
    loop {
        let start = all.len();
        if stream.read_line(&mut all).await.unwrap_or(0) == 0 {
            return;
        }
        let output: &[u8] = match all[start..].trim_end() {
            "." if is_text => {
                sender.send(all.clone()).unwrap();
                is_text = false;
                if all.contains("<unconfirmed@") {
                    continue;
                }
                b"250 queued\r\n"
            }
            _ if is_text => continue,
            line if line.starts_with("EHLO") => b"250-mail\r\n250 AUTH PLAIN\r\n",
            line if line.starts_with("AUTH") => b"235 welcome\r\n",
            line if line.contains("<nobody@") => b"550 no such user\r\n",
            line if line.contains("<stalled@") => continue,
            "DATA" => {
                is_text = true;
                b"354 go on\r\n"
            }
            "QUIT" => b"221 bye\r\n",
            _ => b"250 fine\r\n",
        };
        if stream.write_all(output).await.is_err() {
            return;
        }
    }
}

/// The leader of a single-node cluster.
pub(crate) struct Node {
    pub(crate) control: Control,
    pub(crate) dir: TempDir,
}

impl Node {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| ()).await
    }

    pub(crate) async fn start_with(configure: fn(&mut smr_store::Options)) -> Self {
        smr_pki::install_provider();
        let dir = TempDir::new().unwrap();
        let mut options = smr_store::Options::new(dir.path().join("store"));
        configure(&mut options);
        let store = Store::open(options).await.unwrap();
        store.leadership().wait_for(|it| it.is_me && it.ready).await.unwrap();
        let options = Options { node_id: 1, node_name: "node-1".to_owned() };
        Self { control: Control::new(store, DataKey::from_bytes(&[7; 32]), options), dir }
    }

    /// Creates the alerting service from these lines of `smr.toml`.
    pub(crate) fn alerting(&self, config: &str) -> Alerting {
        let host = Host { hostname: "box".to_owned(), home: "/root".into() };
        let config = Config::parse(config, "smr.toml", &host).unwrap_or_else(|it| panic!("{it}"));
        Alerting::new(self.control.clone(), config.alerts)
    }

    /// Writes a file and returns its path.
    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}
