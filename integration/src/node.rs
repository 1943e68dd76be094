//! The real binary running as a node in a [`Lab`], and its command-line client.

use std::{
    fs,
    ops::Deref,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Child,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use crate::{
    Client, Lab, NodeForm, ReadySocket, docker::Container, node_image, process, ready::tail, wait,
};

/// The startup timeout for a node. The product's target is half a second.
const NODE_START: Duration = Duration::from_secs(60);

/// Debian's paths of libfaketime.
const FAKETIME: &[&str] = &[
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
];

/// A node with its directory, configuration, log and process. Its home directory, and thus its
/// contexts, are in the lab.
pub struct Node<'lab> {
    lab: &'lab Lab,
    client: Client,
    child: Option<Child>,
    /// The socket on which the started node reports readiness.
    ready: Option<ReadySocket>,
    /// Environment variables of the node's process, not of its client.
    variables: Vec<(String, String)>,
    /// How the node runs from its next start on.
    pub form: NodeForm,
    /// A path, and where only the node sees it from its next start on. Hosts share one file system.
    pub mount: Option<[PathBuf; 2]>,
}

impl Deref for Node<'_> {
    type Target = Client;

    /// Exposes the client's methods on the node.
    fn deref(&self) -> &Client {
        &self.client
    }
}

/// Returns the binary under test: `SMR_BIN`, or `smr` in the test's target directory.
pub fn smr_binary() -> Result<PathBuf> {
    built_binary("smr", "SMR_BIN")
}

/// Returns the client without a node: `SMR_BIN_CLIENT`, or `smrctl` in the test's target directory.
pub fn client_binary() -> Result<PathBuf> {
    built_binary("smrctl", "SMR_BIN_CLIENT")
}

fn built_binary(name: &str, variable: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(variable) {
        return fs::canonicalize(&path).with_context(|| format!("{variable}={}", path.display()));
    }
    let own = std::env::current_exe()?;
    // How deep a test's program lies below the binaries depends on the version of cargo.
    own.ancestors()
        .skip(1)
        .map(|folder| folder.join(name))
        .find(|path| path.is_file())
        .with_context(|| {
            format!("no `{name}` binary: run `cargo build --workspace` first, or set {variable}")
        })
}

/// Returns the binary built as a later version: `SMR_BIN_NEXT`, or the `smr-next` example next to
/// [`smr_binary`].
pub fn next_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("SMR_BIN_NEXT") {
        return fs::canonicalize(&path).with_context(|| format!("SMR_BIN_NEXT={}", path.display()));
    }
    let path = smr_binary()?.with_file_name("examples").join("smr-next");
    let build = || "no `smr-next`: run `cargo build -p smr --examples`, or set SMR_BIN_NEXT";
    fs::canonicalize(&path).with_context(build)
}

/// Returns the path of libfaketime, from Debian's `faketime` package.
pub fn clock_library() -> Result<&'static str> {
    let library = FAKETIME.iter().find(|path| Path::new(path).exists());
    library.copied().context("no libfaketime: install the package `faketime`")
}

/// Returns the lines of `smr.toml` that give a node its own socket, because all hosts share `/run`.
/// Released binaries do not know them.
fn docker_api_section(dir: &Path) -> String {
    format!("[docker_api]\nsocket = \"{}/docker.sock\"\n\n", dir.display())
}

impl<'lab> Node<'lab> {
    /// Prepares a node of the binary under test and starts it. `extra` is appended to its `smr.toml`.
    pub fn start(lab: &'lab Lab, extra: &str) -> Result<Self> {
        Self::start_binary(lab, &smr_binary()?, extra)
    }

    /// Like [`start`](Self::start), with a specific binary.
    pub fn start_binary(lab: &'lab Lab, binary: &Path, extra: &str) -> Result<Self> {
        let mut node = Self::prepare(lab, binary, extra)?;
        node.restart()?;
        Ok(node)
    }

    /// Writes the configuration and creates the binary symlinks, without starting anything.
    pub fn prepare(lab: &'lab Lab, binary: &Path, extra: &str) -> Result<Self> {
        let dir = lab.dir().join("node");
        fs::create_dir_all(dir.join("home"))?;
        fs::create_dir_all(dir.join("bin"))?;
        for name in ["smr", "smrctl", "smrmgr"] {
            let link = dir.join("bin").join(name);
            if !link.exists() {
                symlink(binary, &link)?;
            }
        }
        // Secrets are mounted only from memory, and the lab is on a disk.
        let secrets = dir.join("secrets");
        if fs::create_dir(&secrets).is_ok() {
            let mut mount = lab.command("mount");
            let is_mounted =
                mount.args(["-t", "tmpfs", "smr-secrets"]).arg(secrets).status()?.success();
            ensure!(is_mounted, "cannot mount a tmpfs for secrets");
        }
        let is_current = smr_binary().is_ok_and(|current| current == binary);
        let docker_api = if is_current { docker_api_section(&dir) } else { String::new() };
        let config = format!(
            "[data]\ndir = \"{}/data\"\n\n{docker_api}[docker]\nhost = \"unix://{}\"\n\n{extra}",
            dir.display(),
            lab.docker().socket().display()
        );
        fs::write(dir.join("smr.toml"), config)?;
        let client = Client::new(lab.namespace(), dir);
        Ok(Self {
            lab,
            client,
            child: None,
            ready: None,
            variables: Vec::new(),
            // An engine in memory runs no processes.
            form: if lab.is_in_memory() { NodeForm::Native } else { NodeForm::selected() },
            mount: None,
        })
    }

    /// Gives the node a private copy of `binary` from its next start on, and returns its path. The
    /// client binary is unchanged.
    pub fn install_private_binary(&self, binary: &Path) -> Result<PathBuf> {
        let place = self.dir().join("bin/smr");
        fs::remove_file(&place)?;
        fs::copy(binary, &place)?;
        if binary != smr_binary()? {
            self.reconfigure(|text| text.replace(&docker_api_section(self.dir()), ""))?;
        }
        Ok(place)
    }

    /// Edits the configuration, effective at the next start.
    pub fn reconfigure(&self, change: impl FnOnce(&str) -> String) -> Result<()> {
        let file = self.dir().join("smr.toml");
        let text = fs::read_to_string(&file)?;
        fs::write(&file, change(&text))?;
        Ok(())
    }

    /// Removes the stopped node's network setup from its host.
    pub fn purge(&self) -> Result<()> {
        let config = self.dir().join("smr.toml");
        let mut command = self.program("smr");
        let output = command.args(["stop", "--purge", "--config"]).arg(config).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Starts or restarts the node and waits until it is ready.
    pub fn restart(&mut self) -> Result<()> {
        if self.child.is_some() {
            self.stop()?;
        }
        self.spawn()?;
        self.wait_ready()
    }

    /// Starts the node without waiting for anything.
    pub fn spawn(&mut self) -> Result<()> {
        let out = fs::File::options().create(true).append(true).open(self.log_path())?;
        let mut command = match self.form {
            NodeForm::Native => {
                let mut command = self.program_with_mount("smr", self.mount.as_ref());
                command.envs(self.variables.clone());
                command
            }
            form => form.container(self.lab, self.dir(), &self.variables, self.mount.as_ref())?,
        };
        // An earlier socket removes its file when it is dropped.
        self.ready = None;
        // Only now is an earlier container gone, which would report to this socket too.
        self.ready = Some(ReadySocket::bind(&self.dir().join("ready"))?);
        command
            .args(["start", "--config"])
            .arg(self.dir().join("smr.toml"))
            .env("NOTIFY_SOCKET", self.dir().join("ready"))
            .stdout(out.try_clone()?)
            .stderr(out);
        self.child = Some(command.spawn().context("cannot run smr")?);
        Ok(())
    }

    /// Sets an environment variable of the node from its next start on.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Offsets the node's wall clock by `seconds` from its next start on.
    /// [`move_clock`](Self::move_clock) changes the offset later. The monotonic clock is
    /// unaffected.
    pub fn set_clock(&mut self, seconds: i64) -> Result<()> {
        let library = clock_library()?;
        let clock = self.dir().join("clock").to_string_lossy().into_owned();
        let variables = [
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", clock.as_str()),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_DONT_RESET", "1"),
        ];
        self.variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        self.move_clock(seconds)
    }

    /// Changes the clock offset of a running node. It takes effect within a second.
    pub fn move_clock(&self, seconds: i64) -> Result<()> {
        let file = self.dir().join("clock");
        fs::write(file.with_extension("new"), format!("{seconds:+}\n"))?;
        Ok(fs::rename(file.with_extension("new"), file)?)
    }

    /// Waits until the started node reports that it is ready.
    pub fn wait_ready(&mut self) -> Result<()> {
        let (Some(ready), Some(mut child)) = (self.ready.take(), self.child.take()) else {
            bail!("the node was not started");
        };
        let outcome = ready.wait(&mut child, &self.log_path(), NODE_START);
        self.child = Some(child);
        outcome
    }

    /// Returns the PID of the node.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn pid(&self) -> u32 {
        if self.form != NodeForm::Native {
            return self.lab.container_pid(node_image::NAME).expect("the node's container runs");
        }
        self.child.as_ref().expect("`pid` is called only while the node is running").id()
    }

    /// Returns whether the node's process is running.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
            || (self.form != NodeForm::Native && self.lab.container_pid(node_image::NAME).is_ok())
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        if self.form != NodeForm::Native {
            self.lab.docker_cli().args(["kill", node_image::NAME]).output()?;
        }
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and waits for the node to exit. Fails unless it exits successfully.
    pub fn stop(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        // `docker run` ends with a restart of the engine, and then passes no signal on.
        if self.form != NodeForm::Native && child.try_wait()?.is_some() {
            self.lab.docker_cli().args(["stop", node_image::NAME]).output()?;
            return Ok(());
        }
        process::signal(child.id(), "TERM")?;
        let status = wait("the node to stop", Duration::from_secs(30), || match child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        });
        let Ok(status) = status else {
            child.kill()?;
            child.wait()?;
            bail!("the node did not stop within 30 s of SIGTERM\n{}", tail(&self.log_path()));
        };
        if !status.success() {
            bail!("the node stopped with {status}\n{}", tail(&self.log_path()));
        }
        Ok(())
    }

    /// Returns the node's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir().join("data")
    }

    /// Lists the lab's containers whose name starts with `prefix`, sorted by name.
    pub fn containers(&self, prefix: &str) -> Result<Vec<Container>> {
        let mut containers = self.lab.docker().containers(&json!({}))?;
        containers.retain(|container| container.name.starts_with(prefix));
        Ok(containers)
    }

    /// Waits until exactly `count` containers with this prefix exist and all are running, and
    /// returns them.
    pub fn wait_running(
        &self,
        prefix: &str,
        count: usize,
        limit: Duration,
    ) -> Result<Vec<Container>> {
        let what = format!("{count} running containers named `{prefix}*`");
        wait(&what, limit, || {
            let found = self.containers(prefix).map_err(|error| error.to_string())?;
            let running = found.iter().filter(|container| container.state == "running").count();
            if found.len() == count && running == count {
                return Ok(found);
            }
            let states: Vec<String> =
                found.iter().map(|it| format!("{} {}", it.name, it.state)).collect();
            Err(format!("{running} of {} run: {}", found.len(), states.join(", ")))
        })
        .with_context(|| format!("node log:\n{}", tail(&self.log_path())))
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        // The log is deleted with the lab. Nextest shows this only if the test fails.
        if std::env::var_os("NEXTEST").is_some() {
            eprintln!("`{}` ends with:\n{}", self.log_path().display(), tail(&self.log_path()));
        }
        if let Err(error) = self.kill() {
            eprintln!("node `{}`: {error:#}", self.dir().display());
        }
    }
}
