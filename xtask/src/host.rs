//! Finds this machine's Docker engine, or starts one if none responds.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use smr_integration::{Docker, DockerVersion, process, wait};

use crate::{apt, paths::dev, run::say};

/// Docker's default socket.
const DEFAULT_SOCKET: &str = "/var/run/docker.sock";
/// The default socket of a cluster's Docker API.
const CLUSTER_SOCKET: &str = "/run/smr/docker.sock";

/// Returns the socket from `DOCKER_HOST`, or the default one. After `smrctl env` that variable
/// names the cluster, so its previous value counts.
pub(crate) fn socket() -> Result<PathBuf> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let mut host = variable("DOCKER_HOST");
    if host.is_some() && host == variable("SMR_DOCKER_HOST") {
        host = variable("SMR_PREVIOUS_DOCKER_HOST");
    }
    let Some(host) = host else { return Ok(DEFAULT_SOCKET.into()) };
    match host.strip_prefix("unix://") {
        Some(CLUSTER_SOCKET) => Ok(DEFAULT_SOCKET.into()),
        Some(path) => Ok(path.into()),
        None => bail!("DOCKER_HOST is `{host}`; only `unix://PATH` is served here"),
    }
}

/// Returns this machine's engine, starting and recording one if none responds. If `version` is set,
/// a running engine must have been started here with that version.
pub(crate) fn engine(version: Option<DockerVersion>) -> Result<Docker> {
    let docker = Docker::new(&socket()?);
    let name = version.map_or_else(String::new, |version| version.to_string());
    let started = dev().join("docker/version");
    if docker.is_responsive() {
        let ours = running_pid(&pid_file(), "dockerd").is_some();
        if version.is_some() && !(ours && fs::read_to_string(&started).is_ok_and(|it| it == name)) {
            bail!(
                "another Docker engine answers on `{}`; stop it (`cargo xtask down` if it was started here) to have version {name}",
                docker.socket().display()
            );
        }
        return Ok(docker);
    }
    if !apt::is_root() {
        bail!(
            "no Docker engine answers on `{}`; start it, or run this command as root",
            docker.socket().display()
        );
    }
    let programs = version.map(|version| version.programs(&say)).transpose()?;
    say(&format!("starting dockerd on {}", docker.socket().display()));
    let dir = dev().join("docker");
    fs::create_dir_all(&dir)?;
    fs::write(started, &name)?;
    // An older engine cannot read a newer one's data.
    let data = if name.is_empty() { "data".to_owned() } else { format!("data-{name}") };
    fs::write(dir.join("daemon.json"), "{}")?;
    let log = dir.join("dockerd.log");
    let out = fs::File::options().create(true).append(true).open(&log)?;
    let mut command = Command::new("setsid");
    command
        .arg("dockerd")
        .args(["--config-file".into(), dir.join("daemon.json")])
        .args(["--data-root".into(), dir.join(data)])
        .args(["--exec-root", "/run/smr-dev-docker"])
        .args(["--pidfile".into(), pid_file()])
        .args(["-H", &format!("unix://{}", docker.socket().display())])
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out);
    if let Some(programs) = &programs {
        programs.configure_engine(&mut command);
    }
    let _ = fs::remove_file(pid_file());
    let mut child = command.spawn().context("cannot run dockerd")?;
    wait("dockerd to answer", Duration::from_mins(1), || match child.try_wait() {
        Ok(None) if docker.is_responsive() => Ok(()),
        Ok(None) => Err("no answer".to_owned()),
        ended => Err(format!("it ended: {ended:?}")),
    })
    .with_context(|| format!("dockerd did not start; its log is `{}`", log.display()))?;
    Ok(docker)
}

/// Stops the engine that [`engine`] started and returns whether there was one.
pub(crate) fn stop_engine() -> Result<bool> {
    let Some(pid) = running_pid(&pid_file(), "dockerd") else { return Ok(false) };
    process::stop(pid, Duration::from_secs(30))?;
    Ok(true)
}

/// Returns the PID in a file if that process is running and its command line contains `word`. A
/// stale PID may have been reused.
pub(crate) fn running_pid(file: &Path, word: &str) -> Option<u32> {
    let pid: u32 = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let command = String::from_utf8_lossy(&command).replace('\0', " ");
    (process::alive(pid) && command.contains(word)).then_some(pid)
}

fn pid_file() -> PathBuf {
    dev().join("docker/dockerd.pid")
}
