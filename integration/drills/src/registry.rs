//! The registry that a drill publishes its images to.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use smr_integration::{images, in_namespace, memory::Catalog, wait};

/// The number of the machine that has the registry and the clients of the applications.
pub(crate) const OUTSIDE: u32 = 100;
pub(crate) const ADDRESS: &str = "10.77.0.100:5000";
pub(crate) const REPOSITORY: &str = "10.77.0.100:5000/drill";

const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

pub(crate) enum Registry {
    Memory(Arc<Catalog>),
    Real(Server),
}

/// A `docker-registry` process, killed on drop.
pub(crate) struct Server {
    child: Child,
    namespace: u32,
    dir: PathBuf,
    /// The descriptors of the layers that all images share.
    layers: Vec<Value>,
}

fn digest(bytes: impl AsRef<[u8]>) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

impl Registry {
    /// Points a tag at an image of `app.sh` with these variables and volumes.
    pub(crate) fn publish(
        &self,
        tag: &str,
        variables: &[String],
        volume: Option<&str>,
    ) -> Result<()> {
        let path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin".to_owned();
        let mut config = json!({"Env": ([variables, &[path]].concat()), "Cmd": ["/app", "serve"]});
        if let Some(path) = volume {
            config["Volumes"] = json!({path: {}});
        }
        match self {
            Self::Real(server) => server.push(tag, &config)?,
            Self::Memory(catalog) => catalog.push(REPOSITORY, tag, config),
        }
        Ok(())
    }
}

impl Server {
    /// Starts a registry in the network namespace of a process.
    pub(crate) fn start(namespace: u32, dir: &Path) -> Result<Self> {
        let dir = dir.join("registry");
        fs::create_dir_all(&dir)?;
        let storage = json!({"filesystem": {"rootdirectory": dir.join("storage")}});
        let config = json!({"version": 0.1, "storage": storage, "http": {"addr": ADDRESS}});
        fs::write(dir.join("config.yml"), config.to_string())?;
        let mut command = in_namespace(namespace, smr_testkit::server("docker-registry"));
        command
            .arg("serve")
            .arg(dir.join("config.yml"))
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = command.spawn().context("cannot run docker-registry")?;
        let mut server = Self { child, namespace, dir, layers: Vec::new() };
        wait("the registry", Duration::from_secs(30), || {
            server.curl(&[&format!("http://{ADDRESS}/v2/")]).map_err(|error| error.to_string())
        })?;
        let (script, mut layer) = (include_bytes!("../app.sh"), tar::Builder::new(Vec::new()));
        let mut header = tar::Header::new_gnu();
        header.set_size(script.len() as u64);
        header.set_mode(0o755);
        layer.append_data(&mut header, "app", script.as_slice())?;
        // Not busybox first: the hosts have that layer under another digest, and Docker's containerd
        // store then pulls an image that it cannot inspect.
        for layer in [layer.into_inner()?, fs::read(images::root_archive("busybox", &|_| ())?)?] {
            let layer = server.upload("application/vnd.oci.image.layer.v1.tar", &layer)?;
            server.layers.push(layer);
        }
        Ok(server)
    }

    fn push(&self, tag: &str, config: &Value) -> Result<()> {
        let layers: Vec<&Value> = self.layers.iter().map(|layer| &layer["digest"]).collect();
        let config = json!({
            "os": "linux", "architecture": ARCHITECTURE, "config": config,
            "rootfs": {"type": "layers", "diff_ids": layers},
        });
        let kind = "application/vnd.oci.image.config.v1+json";
        let config = self.upload(kind, config.to_string().as_bytes())?;
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": self.layers});
        let url = format!("http://{ADDRESS}/v2/drill/manifests/{tag}");
        self.put(&url, MANIFEST, manifest.to_string().as_bytes())
    }

    /// Uploads a blob and returns its descriptor.
    fn upload(&self, kind: &str, blob: &[u8]) -> Result<Value> {
        let uploads = format!("http://{ADDRESS}/v2/drill/blobs/uploads/");
        let place = self.curl(&["-X", "POST", "-w", "%header{location}", &uploads])?;
        let digest = digest(blob);
        self.put(&format!("{place}&digest={digest}"), "application/octet-stream", blob)?;
        Ok(json!({"mediaType": kind, "digest": digest, "size": blob.len()}))
    }

    fn put(&self, url: &str, kind: &str, body: &[u8]) -> Result<()> {
        let file = self.dir.join("upload");
        fs::write(&file, body)?;
        let (kind, body) = (format!("Content-Type: {kind}"), format!("@{}", file.display()));
        self.curl(&["-X", "PUT", "-H", &kind, "--data-binary", &body, url]).map(drop)
    }

    fn curl(&self, arguments: &[&str]) -> Result<String> {
        let mut curl = in_namespace(self.namespace, "curl");
        let output = curl.args(["-fsS", "--noproxy", "*", "-m", "60"]).args(arguments).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
