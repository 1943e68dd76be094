//! The operator's shell. Everything that it does is recorded as a script.

use std::{
    collections::BTreeMap,
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{Docker, DockerPrograms, DockerVersion, Output, Rig, compose};

use crate::{
    hosts::Engines,
    judge::{Rule, Violation},
    registry::ADDRESS,
};

/// After this many seconds, a command counts as hung.
const COMMAND_TIMEOUT: &str = "100";
/// The exit code of `timeout` for a command that it ended.
const TIMED_OUT: i32 = 124;

pub(crate) struct Operator<'rig> {
    pub(crate) rig: &'rig Rig,
    /// The working directory of all commands.
    dir: PathBuf,
    docker: DockerPrograms,
    /// The host on which commands run.
    entry: AtomicU32,
    record: Mutex<Record>,
    started: Instant,
    engines: Engines,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Record {
    pub(crate) script: String,
    /// The commands with their times and output.
    pub(crate) transcript: String,
    /// The exit codes, and the services after each step.
    pub(crate) seen: Vec<String>,
    files: BTreeMap<String, String>,
}

impl<'rig> Operator<'rig> {
    pub(crate) fn new(rig: &'rig Rig, engines: Engines) -> Result<Self> {
        let (dir, plugins) = (rig.dir().join("work"), rig.dir().join("docker/cli-plugins"));
        fs::create_dir_all(&dir)?;
        fs::create_dir_all(&plugins)?;
        symlink(compose::Version::Newer.program()?, plugins.join("docker-compose"))?;
        symlink(compose::Version::Newer.buildx()?, plugins.join("docker-buildx"))?;
        let docker = DockerVersion::V28.programs(&|line| println!("{line}"))?;
        let (entry, record) = (AtomicU32::new(1), Mutex::default());
        Ok(Self { rig, dir, docker, entry, record, started: Instant::now(), engines })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn entry(&self) -> u32 {
        self.entry.load(Relaxed)
    }

    pub(crate) fn move_to(&self, host: u32) {
        self.entry.store(host, Relaxed);
    }

    /// Returns a client of the cluster's Docker API.
    pub(crate) fn cluster_api(&self) -> Docker {
        let host = &self.rig[self.entry()];
        if self.is_on_swarm() {
            host.docker().clone()
        } else {
            Docker::new(&host.dir().join("node/docker.sock"))
        }
    }

    pub(crate) fn is_on_swarm(&self) -> bool {
        self.engines == Engines::Swarm
    }

    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds lines to the script without running them.
    pub(crate) fn note(&self, lines: &str) {
        let dir = self.dir.to_string_lossy();
        self.record().script +=
            &format!("{}\n", lines.replace(ADDRESS, "$REGISTRY").replace(&*dir, "$PWD"));
        self.log(lines);
    }

    fn log(&self, text: &str) {
        let time = jiff::Timestamp::now().strftime("%T%.3f");
        self.record().transcript +=
            &format!("{time} {:5.1} {text}\n", self.started.elapsed().as_secs_f32());
    }

    /// Records something that happens to a machine, which a script cannot do.
    pub(crate) fn by_hand(&self, what: &str) {
        self.note(&format!("by_hand '{what}'"));
    }

    pub(crate) fn write(&self, path: &str, text: &str) -> Result<()> {
        let known = self.record().files.insert(path.to_owned(), text.to_owned());
        if known.is_some_and(|known| known == text) {
            return Ok(());
        }
        let place = self.dir.join(path);
        fs::create_dir_all(place.parent().context("a file has a directory")?)?;
        fs::write(place, text)?;
        match text.trim().parse::<u32>() {
            Ok(version) => self.note(&format!("echo {version} | put {path}")),
            Err(_) => self.note(&format!("put {path} <<END\n{text}END")),
        }
        Ok(())
    }

    /// Runs a shell line that changes nothing, and leaves it out of the script.
    pub(crate) fn look(&self, line: &str) -> Result<Output> {
        self.look_on(self.entry(), line)
    }

    /// Makes `smrctl` reach this host's node by its public address, as from another machine.
    pub(crate) fn connect_laptop(&self, number: u32) -> Result<()> {
        let host = &self.rig[number];
        self.by_hand(&format!("Give the laptop a context for n{number}"));
        let line = format!(
            "smr user create laptop --role admin --api {}:1443 --config {}/node/smr.toml | \
             smrctl --home $HOME/laptop context import -y --name laptop",
            host.address(),
            host.dir().display()
        );
        check_success(&line, &self.look_on(number, &line)?)
    }

    fn look_on(&self, number: u32, line: &str) -> Result<Output> {
        let host = &self.rig[number];
        let node = host.dir().join("node");
        let mut command = host.command("timeout");
        command.env("PATH", env::var_os("PATH").unwrap_or_default());
        self.docker.put_on_path(&mut command);
        let line = format!("PATH={}/bin:$PATH; {line}", node.display());
        command.args([COMMAND_TIMEOUT, "sh", "-c", &line]).current_dir(&self.dir);
        for name in ["SUDO_USER", "SMR_CONFIG", "SMR_CONTEXT", "SMR_HOME", "DOCKER_CONTEXT"] {
            command.env_remove(name);
        }
        command
            .envs(Some(("SMR_HOME", node.join("home/laptop"))).filter(|(_, home)| home.exists()));
        for role in ["AUTHOR", "COMMITTER"] {
            command
                .env(format!("GIT_{role}_NAME"), "drill")
                .env(format!("GIT_{role}_EMAIL"), "drill@test");
        }
        let output = command
            .env("HOME", node.join("home"))
            .env("NO_COLOR", "1")
            .env("DOCKER_CONFIG", self.rig.dir().join("docker"))
            .env("DOCKER_HOST", format!("unix://{}", self.cluster_api().socket().display()))
            .output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = output.status.code().unwrap_or(-1);
        Ok(Output { code, stdout: text(&output.stdout), stderr: text(&output.stderr) })
    }

    /// Runs a shell line. Only a command that hangs is an error.
    pub(crate) fn run(&self, line: &str) -> Result<Output> {
        self.note(line);
        let output = self.look(line)?;
        self.log(&format!("exit code {}\n{}{}", output.code, output.stdout, output.stderr));
        if line.starts_with("docker ") {
            self.record().seen.push(format!("`{line}` exits with {}", output.code));
        }
        let hung = || Violation::new(Rule::Hang, format!("`{line}` ran for {COMMAND_TIMEOUT} s"));
        ensure!(output.code != TIMED_OUT, hung());
        Ok(output)
    }

    /// Runs a shell line that must succeed.
    pub(crate) fn must(&self, line: &str) -> Result<()> {
        check_success(line, &self.run(line)?)
    }
}

pub(crate) fn check_success(line: &str, output: &Output) -> Result<()> {
    let lines: Vec<&str> = output.stderr.lines().collect();
    let end = lines[lines.len().saturating_sub(4)..].join(" / ");
    let detail = format!("`{line}` exited with {}: {end}", output.code);
    ensure!(output.code == 0, Violation::new(Rule::Refusal, detail));
    Ok(())
}
