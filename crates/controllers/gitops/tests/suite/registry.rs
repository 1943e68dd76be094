//! A registry on a free local port.

use std::{path::PathBuf, process::Stdio, time::Duration};

use serde_json::json;
use smr_registry::{Client, Options, Reference};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};

/// The startup timeout. Startup takes about 0.1 s on an idle machine.
const START: Duration = Duration::from_secs(60);

/// A `docker-registry` process without authentication, killed on drop.
pub(crate) struct Registry {
    /// The registry name: address and port.
    pub(crate) name: String,
    dir: TempDir,
    child: Child,
}

impl Registry {
    /// Starts a registry. If the binary is missing, prints the reason and returns `None`, or panics
    /// with `SMR_LAB=required`.
    pub(crate) async fn start() -> Option<Self> {
        if !smr_testkit::require_programs(&["docker-registry"]) {
            return None;
        }
        // Install the crypto provider, as `main` does.
        smr_pki::install_provider();
        let dir = TempDir::new().unwrap();
        // Let the OS pick a free port.
        let (name, child) = run(&dir, "127.0.0.1:0").await;
        Some(Self { name, dir, child })
    }

    /// Stops the registry, so that connections are refused.
    pub(crate) async fn stop(&mut self) {
        self.child.kill().await.unwrap();
    }

    /// Restarts the registry with the same address and storage.
    pub(crate) async fn resume(&mut self) {
        (_, self.child) = run(&self.dir, &self.name).await;
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&self.name, None, &Options::default()).unwrap()
    }

    /// Returns a reference to a pack in this registry.
    pub(crate) fn reference(&self, rest: &str) -> Reference {
        format!("{}/{rest}", self.name).parse().unwrap()
    }

    /// Returns the path of a blob's file.
    pub(crate) fn blob(&self, digest: &str) -> PathBuf {
        let hex = digest.trim_start_matches("sha256:");
        let blobs = self.dir.path().join("storage/docker/registry/v2/blobs/sha256");
        blobs.join(&hex[..2]).join(hex).join("data")
    }
}

async fn run(dir: &TempDir, address: &str) -> (String, Child) {
    let config = json!({
        "version": 0.1,
        "storage": {"filesystem": {"rootdirectory": dir.path().join("storage")}},
        "http": {"addr": address},
    });
    // JSON is valid YAML.
    let file = dir.path().join("config.yml");
    std::fs::write(&file, config.to_string()).unwrap();
    let mut command = Command::new(smr_testkit::server("docker-registry"));
    command.arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    let listening = async {
        loop {
            let line = log.next_line().await.unwrap().expect("the registry ended");
            if let Some((_, rest)) = line.split_once("listening on ") {
                return rest.split(['"', ' ', ',']).next().unwrap().to_owned();
            }
        }
    };
    let name = tokio::time::timeout(START, listening).await.expect("the registry does not listen");
    // Drain the log, or the process blocks once the pipe is full.
    tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
    (name, child)
}
