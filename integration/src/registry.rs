//! A real image registry on the loopback interface of a [`Lab`].

use std::{
    fs,
    io::Write as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::{Lab, docker::encode, process, ready::tail, wait};

/// The registry's address. Engines use plain HTTP for this host name.
pub const ADDRESS: &str = "localhost:5000";

/// The media types of what engines push: that depends on their image store.
const MANIFESTS: &str = "application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json";

/// Binaries required in addition to those of a lab.
const PROGRAMS: &[&str] = &["docker-registry", "htpasswd"];

/// The startup timeout. Startup takes about 0.1 s on an idle machine.
const START: Duration = Duration::from_secs(30);

/// A running registry, killed on drop. Pushed images survive [`stop`](Self::stop).
pub struct Registry<'lab> {
    lab: &'lab Lab,
    dir: PathBuf,
    private: bool,
    child: Option<Child>,
}

impl<'lab> Registry<'lab> {
    /// Starts a registry that is open, or restricted to `user` (name and password). If a binary is
    /// missing, prints the reason and returns `None`, or panics with `SMR_LAB=required`.
    ///
    /// # Panics
    /// If the registry fails to start although the prerequisites are met.
    pub fn require(lab: &'lab Lab, user: Option<(&str, &str)>) -> Option<Self> {
        if !smr_testkit::require_programs(PROGRAMS) {
            return None;
        }
        Some(
            Self::start(lab, user)
                .unwrap_or_else(|error| panic!("cannot start a registry: {error:#}")),
        )
    }

    fn start(lab: &'lab Lab, user: Option<(&str, &str)>) -> Result<Self> {
        let dir = lab.dir().join("registry");
        fs::create_dir_all(dir.join("storage"))?;
        let mut config = json!({
            "version": 0.1,
            "log": {"level": "info", "accesslog": {"disabled": false}},
            "storage": {"filesystem": {"rootdirectory": dir.join("storage")}},
            "http": {"addr": ":5000"},
        });
        if let Some((name, password)) = user {
            let mut hash = Command::new("htpasswd");
            let line = with_input(hash.args(["-niBC", "5", name]), password)?;
            fs::write(dir.join("htpasswd"), line)?;
            config["auth"] = json!({"htpasswd": {"realm": "lab", "path": dir.join("htpasswd")}});
        }
        // JSON is valid YAML.
        fs::write(dir.join("config.yml"), config.to_string())?;
        let mut registry = Self { lab, dir, private: user.is_some(), child: None };
        registry.resume()?;
        if let Some((name, password)) = user {
            let login = ["login", "--username", name, "--password-stdin", ADDRESS];
            with_input(registry.docker_cli().args(login), password)?;
        }
        Ok(registry)
    }

    /// Starts the registry with its existing storage.
    pub fn resume(&mut self) -> Result<()> {
        let log = self.log_path();
        let out = fs::File::options().create(true).append(true).open(&log)?;
        let mut child = self
            .lab
            .command(smr_testkit::server("docker-registry"))
            .arg("serve")
            .arg(self.dir.join("config.yml"))
            .stdout(out.try_clone()?)
            .stderr(out)
            .spawn()
            .context("cannot run docker-registry")?;
        let expected = if self.private { "401" } else { "200" };
        let url = format!("http://{ADDRESS}/v2/");
        let answered = wait("the registry to answer", START, || match child.try_wait() {
            Ok(None) => {
                let status = self.lab.curl(&["-o", "/dev/null", "-w", "%{http_code}", &url]);
                match status {
                    Ok(status) if status == expected => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            }
            ended => Err(format!("it ended: {ended:?}")),
        });
        self.child = Some(child);
        answered.with_context(|| tail(&log))
    }

    /// Stops the registry, so that connections are refused.
    pub fn stop(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Suspends the registry, so that it accepts connections but does not respond, until
    /// [`thaw`](Self::thaw).
    pub fn freeze(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Resumes a frozen registry.
    pub fn thaw(&self) -> Result<()> {
        self.signal("CONT")
    }

    /// Returns the registry's log, which includes one line per request.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Builds an image with `version` in `/version`, pushes it as `name` (such as `pull/app:1`),
    /// removes it from the engine, and returns the full reference. The engine has the image
    /// briefly, so call this before anything needs it.
    pub fn push(&self, name: &str, version: &str) -> Result<String> {
        self.push_from("busybox:latest", name, version)
    }

    /// Like [`push`](Self::push), on top of another image of the engine.
    pub fn push_from(&self, base: &str, name: &str, version: &str) -> Result<String> {
        let reference = format!("{ADDRESS}/{name}");
        let docker = self.lab.docker();
        let maker = docker.run(
            "registry-maker",
            base,
            &["sh", "-c", &format!("echo {version} >/version")],
        )?;
        docker.call("POST", &format!("/containers/{maker}/wait"), None)?;
        let (repository, tag) = reference.rsplit_once(':').context("a name without a tag")?;
        let path =
            format!("/commit?container={maker}&repo={}&tag={}", encode(repository), encode(tag));
        docker.call("POST", &path, Some(&json!({})))?;
        docker.remove(&maker)?;
        with_input(self.docker_cli().args(["push", "--quiet", &reference]), "")?;
        docker.call("DELETE", &format!("/images/{reference}"), None)?;
        Ok(reference)
    }

    /// Points `tag` at the image `name` (such as `pull/app:1`) in the registry, without involving
    /// the engine, and returns the digest. Works only for open registries.
    pub fn tag(&self, name: &str, tag: &str) -> Result<String> {
        let (repository, old) = name.rsplit_once(':').context("a name without a tag")?;
        let url = |tag: &str| format!("http://{ADDRESS}/v2/{repository}/manifests/{tag}");
        let manifest = self.dir.join("manifest.json");
        let file = manifest.to_string_lossy();
        let accept = format!("Accept: {MANIFESTS}");
        let get = ["-f", "-H", &accept, "-w", "%{content_type}", "-o", &file, &url(old)];
        let (kind, body) = (format!("Content-Type: {}", self.lab.curl(&get)?), format!("@{file}"));
        let put = ["-fi", "-X", "PUT", "-H", &kind, "--data-binary", &body, &url(tag)];
        let answer = self.lab.curl(&put)?;
        let digest = answer.lines().find_map(|line| {
            let (header, value) = line.split_once(':')?;
            header.eq_ignore_ascii_case("docker-content-digest").then(|| value.trim().to_owned())
        });
        digest.with_context(|| format!("no digest in the answer: {answer}"))
    }

    /// Deletes a manifest or a layer, as a garbage collection does.
    pub fn delete(&self, digest: &str) -> Result<()> {
        let hex = digest.strip_prefix("sha256:").context("not a digest")?;
        let blobs = self.dir.join("storage/docker/registry/v2/blobs/sha256");
        Ok(fs::remove_dir_all(blobs.join(&hex[..2]).join(hex))?)
    }

    /// Returns the digest of the top layer of the image that was last given a [`tag`](Self::tag).
    pub fn top_layer(&self) -> Result<String> {
        let manifest: serde_json::Value =
            serde_json::from_slice(&fs::read(self.dir.join("manifest.json"))?)?;
        let top = manifest["layers"].as_array().and_then(|it| it.last()?["digest"].as_str());
        Ok(top.context("no layer")?.to_owned())
    }

    /// Pulls with the Docker client, logged in as the registry's user.
    pub fn pull(&self, reference: &str) -> Result<()> {
        with_input(self.docker_cli().args(["pull", "--quiet", reference]), "").map(drop)
    }

    /// Builds a `docker` command with a separate configuration that holds this registry's
    /// credentials.
    fn docker_cli(&self) -> Command {
        let mut command = self.lab.docker_cli();
        command.arg("--config").arg(self.dir.join("client"));
        command
    }

    fn signal(&self, name: &str) -> Result<()> {
        let child = self.child.as_ref().context("the registry does not run")?;
        process::signal(child.id(), name)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("registry.log")
    }
}

impl Drop for Registry<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            eprintln!("registry `{}`: {error:#}", self.dir.display());
        }
    }
}

/// Runs a command with `input` on stdin and returns its stdout.
fn with_input(command: &mut Command, input: &str) -> Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run `{}`", command.get_program().display()))?;
    // Stdin is dropped at the end of this statement, which signals EOF.
    child.stdin.take().context("no standard input")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let program = command.get_program().display();
        bail!("`{program}` ended with {}: {}", output.status, message.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
