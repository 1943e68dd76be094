//! Test registries: a real one on a free local port, and a mock.

mod canned;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use smr_registry::{Client, Credential, Digest, Options, Reference};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};

pub(crate) use canned::Canned;

/// The startup timeout. Startup takes about 0.1 s on an idle machine.
const START: Duration = Duration::from_secs(60);

/// The access mode of a registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No authentication.
    Open,
    /// Requires the user `me` with the password `s3cret`.
    Private,
    /// TLS with a self-signed certificate.
    Encrypted,
}

/// A `docker-registry` process, killed on drop.
pub(crate) struct Registry {
    /// The registry name: address and port.
    pub(crate) name: String,
    dir: TempDir,
    _child: Child,
}

impl Registry {
    /// Starts a registry. If a binary is missing, prints the reason and returns `None`, or panics
    /// with `SMR_LAB=required`.
    pub(crate) async fn start(kind: Kind) -> Option<Self> {
        let special = match kind {
            Kind::Open => None,
            Kind::Private => Some("htpasswd"),
            Kind::Encrypted => Some("openssl"),
        };
        if !smr_testkit::require_programs(&[&["docker-registry"], special.as_slice()].concat()) {
            return None;
        }
        prepare();
        let started = tokio::time::timeout(START, Self::run(kind)).await;
        Some(started.expect("the registry does not listen"))
    }

    async fn run(kind: Kind) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let storage = dir.path().join("storage");
        let mut config = serde_json::json!({
            "version": 0.1,
            "storage": {"filesystem": {"rootdirectory": storage}},
            // Let the OS pick a free port.
            "http": {"addr": "127.0.0.1:0"},
        });
        if kind == Kind::Encrypted {
            let [key, certificate] = make_certificate(dir.path()).await;
            config["http"]["tls"] = serde_json::json!({"key": key, "certificate": certificate});
        }
        if kind == Kind::Private {
            let passwords = dir.path().join("htpasswd");
            let mut htpasswd = Command::new("htpasswd");
            run(htpasswd.arg("-Bbc").arg(&passwords).args(["me", "s3cret"])).await;
            config["auth"] = serde_json::json!({"htpasswd": {"realm": "lab", "path": passwords}});
        }
        let file = dir.path().join("config.yml");
        fs::write(&file, config.to_string()).unwrap();
        let mut child = Command::new(smr_testkit::server("docker-registry"))
            .arg("serve")
            .arg(file)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut message = String::new();
        let name = loop {
            let line = log.next_line().await.unwrap();
            let line = line.unwrap_or_else(|| panic!("the registry ended:\n{message}"));
            if let Some((_, rest)) = line.split_once("listening on ") {
                break rest.split(['"', ' ', ',']).next().unwrap().to_owned();
            }
            message.push_str(&line);
            message.push('\n');
        };
        // Drain the log, or the process blocks once the pipe is full.
        tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
        Self { name, dir, _child: child }
    }

    /// Returns a client with this password.
    pub(crate) fn client(&self, password: Option<&str>) -> Client {
        client(&self.name, password)
    }

    /// Returns a reference to a pack in this registry.
    pub(crate) fn reference(&self, rest: &str) -> Reference {
        format!("{}/{rest}", self.name).parse().unwrap()
    }

    /// Returns the certificate of a TLS registry.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        fs::read(self.dir.path().join("certificate.pem")).unwrap()
    }

    /// Returns the path of a blob's file.
    pub(crate) fn blob(&self, digest: &Digest) -> PathBuf {
        let hex = digest.as_str().trim_start_matches("sha256:");
        let blobs = self.dir.path().join("storage/docker/registry/v2/blobs/sha256");
        blobs.join(&hex[..2]).join(hex).join("data")
    }
}

/// Generates a key and a self-signed certificate for loopback.
async fn make_certificate(dir: &Path) -> [PathBuf; 2] {
    let [config, key, certificate] =
        ["openssl.cnf", "key.pem", "certificate.pem"].map(|name| dir.join(name));
    let text = "[req]\ndistinguished_name = name\nx509_extensions = extensions\nprompt = no\n[name]\n\
                CN = lab\n[extensions]\nsubjectAltName = IP:127.0.0.1\n";
    fs::write(&config, text).unwrap();
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt"]);
    openssl.args(["ec_paramgen_curve:prime256v1", "-config"]).arg(config);
    run(openssl.arg("-keyout").arg(&key).arg("-out").arg(&certificate)).await;
    [key, certificate]
}

/// Runs a command and asserts that it succeeds.
async fn run(command: &mut Command) {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Returns a client for a local registry, as the user `me` or anonymous.
pub(crate) fn client(registry: &str, password: Option<&str>) -> Client {
    prepare();
    let credential =
        password.map(|password| Credential { username: "me".into(), password: password.into() });
    let options = Options { timeout: Duration::from_secs(20), ..Options::default() };
    Client::new(registry, credential, &options).unwrap()
}

/// Installs the crypto provider, as `main` does.
fn prepare() {}

/// Creates a directory with a small pack.
pub(crate) fn pack(version: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("definitions")).unwrap();
    let about = format!("name: dashboard\nversion: {version}\n");
    fs::write(dir.path().join("Pack.yaml"), about).unwrap();
    let definition = "kind: containers\nprefix: {{ .prefix }}\n";
    fs::write(dir.path().join("definitions/web.yaml"), definition).unwrap();
    dir
}
