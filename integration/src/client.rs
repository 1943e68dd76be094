//! The command-line client in a [`Lab`](crate::Lab), with its own home directory.

use std::{
    fs,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{lab::in_namespace, ready::tail};

/// A runner for the binary under each of its names. Clones remain usable in other threads while the
/// node is killed and restarted.
#[derive(Debug, Clone)]
pub struct Client {
    namespace: u32,
    dir: PathBuf,
}

/// The output and exit code of a command.
#[derive(Debug, Clone)]
pub struct Output {
    /// Exit code; -1 when it was killed.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Client {
    pub(crate) fn new(namespace: u32, dir: PathBuf) -> Self {
        Self { namespace, dir }
    }

    /// Returns the PID of the process that holds the lab's network namespace.
    pub(crate) fn namespace(&self) -> u32 {
        self.namespace
    }

    /// Returns the directory with `smr.toml`, `smr.log`, `data` and `home`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the socket on which the node serves Docker's API for the cluster.
    pub fn docker_socket(&self) -> PathBuf {
        self.dir.join("docker.sock")
    }

    /// Returns the `docker` command on the node's host, pointed at the cluster.
    pub fn docker_command(&self) -> Command {
        let mut command = in_namespace(self.namespace, "docker");
        command.env("HOME", self.dir.join("home")).env_remove("DOCKER_CONTEXT");
        command.env("DOCKER_HOST", format!("unix://{}", self.docker_socket().display()));
        command
    }

    /// Runs `docker` against the cluster.
    pub fn docker(&self, arguments: &[&str]) -> Result<Output> {
        let output = self.docker_command().args(arguments).output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = output.status.code().unwrap_or(-1);
        Ok(Output { code, stdout: text(&output.stdout), stderr: text(&output.stderr) })
    }

    /// Runs `docker` against the cluster and returns its trimmed output. Fails unless it succeeds.
    pub fn docker_ok(&self, arguments: &[&str]) -> Result<String> {
        let Output { code, stdout, stderr } = self.docker(arguments)?;
        anyhow::ensure!(code == 0, "`docker {}` exited with {code}: {stderr}", arguments.join(" "));
        Ok(stdout.trim().to_owned())
    }

    /// Returns the node's log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.dir.join("smr.log")
    }

    /// Builds a command for one of the binary's names, to run in the lab with the node's home
    /// directory.
    pub fn program(&self, name: &str) -> Command {
        self.program_with_mount(name, None)
    }

    pub(crate) fn program_with_mount(&self, name: &str, mount: Option<&[PathBuf; 2]>) -> Command {
        let program = self.dir.join("bin").join(name);
        let mut command = in_namespace(self.namespace, &program);
        if let Some(paths) = mount {
            let script = r#"mount --bind "$0" "$1" && shift && exec "$@""#;
            command = in_namespace(self.namespace, "unshare");
            command.args(["--mount", "sh", "-c", script]).args(paths).arg(program);
        }
        command
            .env("HOME", self.dir.join("home"))
            .env("NO_COLOR", "1")
            // Otherwise hundreds of tests would wait five seconds each.
            .env("SMR_MONITOR", "0s")
            .env_remove("SUDO_USER")
            .env_remove("SMR_CONFIG")
            .env_remove("SMR_CONTEXT")
            .env_remove("SMR_HOME")
            .current_dir(&self.dir);
        command
    }

    /// Permanently moves the calling thread into the lab's network namespace.
    pub fn enter(&self) -> Result<()> {
        let link = fs::File::open(format!("/proc/{}/ns/net", self.namespace))?;
        let network = Some(LinkNameSpaceType::Network);
        Ok(move_into_link_name_space(link.as_fd(), network)?)
    }

    /// Changes the four small objects of this `writer` `count` times. Each time takes a revision, and a
    /// slot of events that is about as large as one of a rollout.
    pub fn repeat_writes(&self, writer: u32, count: usize) -> Result<()> {
        for number in 0..count {
            let object = |(kind, name)| {
                format!(
                    "---\nkind: {kind}\nmeta: {{group: written, name: {name}{writer}}}\nspec: {{data: {{key: v{number}}}}}\n"
                )
            };
            // Only a change of the resource is also one of the events that Docker's API retains.
            let kinds = ["configuration", "configuration", "configuration", "resource"];
            let objects: String = kinds.into_iter().zip('a'..).map(object).collect();
            self.ok(&["apply", &self.file("written.yaml", &objects)?])?;
        }
        Ok(())
    }

    /// Runs `smrctl` with these arguments.
    pub fn smrctl(&self, arguments: &[&str]) -> Result<Output> {
        let output = self.program("smrctl").args(arguments).output()?;
        Ok(Output {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Runs `smrctl` and returns its stdout. Fails on a nonzero exit code.
    pub fn ok(&self, arguments: &[&str]) -> Result<String> {
        let output = self.smrctl(arguments)?;
        if output.code != 0 {
            bail!(
                "smrctl {}: exit code {}: {}{}\nnode log:\n{}",
                arguments.join(" "),
                output.code,
                output.stdout,
                output.stderr,
                tail(&self.log_path())
            );
        }
        Ok(output.stdout)
    }

    /// Writes `yaml` to a file in the lab and returns its path.
    pub fn file(&self, name: &str, yaml: &str) -> Result<String> {
        let path = self.dir.join(name);
        fs::write(&path, yaml)?;
        Ok(path.to_string_lossy().into_owned())
    }

    /// Applies definitions and waits until all their objects are ready.
    pub fn apply(&self, yaml: &str) -> Result<String> {
        let path = self.file("apply.yaml", yaml)?;
        self.ok(&["apply", &path, "--wait"])
    }
}
