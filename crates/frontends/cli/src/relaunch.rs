//! Restarts a running node the way it was started: through its systemd unit, through its
//! container's engine, or with the arguments and environment of its process.

use std::{
    ffi::{OsStr, OsString},
    fs,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_config::Config;
use smr_engine::NodeContainer;

use super::{
    block_on,
    manager::{background, container},
};
use crate::lock_file::NodeProcess;

/// Environment variables that are specific to one process or must not be passed on.
const DROPPED_VARIABLES: [&str; 5] =
    ["NOTIFY_SOCKET", "INVOCATION_ID", "JOURNAL_STREAM", "SMR_JOIN_TOKEN", "LISTEN_FDS"];

/// The launch parameters of a running process.
#[derive(Debug)]
pub(crate) struct LaunchParameters {
    /// The path of its binary.
    pub program: PathBuf,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    directory: PathBuf,
    unit: Option<Unit>,
    /// The container that was created to run it, if any.
    pub container: Option<NodeContainer>,
}

/// A systemd unit.
#[derive(Debug, PartialEq, Eq)]
struct Unit {
    name: String,
    is_user_unit: bool,
}

impl LaunchParameters {
    /// Reads the launch parameters of process `pid`.
    pub(crate) fn from_pid(pid: i32, config: &Config) -> Result<Self, Error> {
        let proc = PathBuf::from(format!("/proc/{pid}"));
        let read = |name: &str| {
            let path = proc.join(name);
            fs::read(&path).map_err(|source| Error::Read { path, source })
        };
        let link = |name: &str| {
            let path = proc.join(name);
            fs::read_link(&path).map_err(|source| Error::Read { path, source })
        };
        Ok(Self {
            program: without_deleted(link("exe")?),
            arguments: arguments(&read("cmdline")?),
            environment: environment(&read("environ")?),
            directory: link("cwd")?,
            unit: Unit::from_main_pid(pid),
            container: block_on(async { Ok(container::container_of_node(config, pid).await) })?,
        })
    }
}

/// Stops the process, starts it again and waits until it reports readiness. Containers keep
/// running.
pub(crate) fn restart(
    settings: &Settings,
    launched: &LaunchParameters,
    process: &NodeProcess,
    config: &Config,
    timeout: Duration,
) -> Result<(), Error> {
    let data = &config.data.dir;
    if let Some(container) = &launched.container {
        settings.printer.note("restarting the node's container");
        return block_on(async { Ok(container.restart(timeout).await?) });
    }
    if let Some(unit) = &launched.unit {
        settings.printer.note(format_args!("restarting {}", unit.name));
        return unit.systemctl("restart", &[]);
    }
    settings.printer.note(format_args!("stopping process {}", process.pid));
    if !process.stop(timeout)? {
        return Err(Error::WaitTimeout {
            what: "stopped".to_owned(),
            seconds: timeout.as_secs(),
            missing: vec![format!("process {} is still running", process.pid)],
        });
    }
    start(settings, launched, data, timeout)
}

/// Stops a process, through its unit if it has one, because systemd would otherwise restart it.
/// Returns whether it exited in time.
pub(crate) fn stop(process: &NodeProcess, timeout: Duration) -> Result<bool, Error> {
    let Some(unit) = Unit::from_main_pid(process.pid) else { return process.stop(timeout) };
    unit.systemctl("stop", &["--no-block"])?;
    process.wait(timeout)
}

/// Starts a node that is not running, with its previous launch parameters.
pub(crate) fn start(
    settings: &Settings,
    launched: &LaunchParameters,
    data: &Path,
    timeout: Duration,
) -> Result<(), Error> {
    if let Some(unit) = &launched.unit {
        return unit.systemctl("restart", &[]);
    }
    let log = data.join("smr.log");
    settings.printer.note(format_args!("restarting the node; its log is in {}", log.display()));
    let mut command = tokio::process::Command::new(&launched.program);
    command.arg0("smr").args(&launched.arguments);
    command.env_clear().envs(launched.environment.iter().map(|(name, value)| (name, value)));
    command.current_dir(&launched.directory);
    block_on(background::launch(command, &log, timeout))
}

impl Unit {
    /// Returns the unit whose main process is `pid`.
    fn from_main_pid(pid: i32) -> Option<Self> {
        let cgroup = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        unit(&cgroup).filter(|unit| unit.main_process() == Some(pid))
    }

    /// Returns the unit's main process. Being in the cgroup is not enough, because a process
    /// inherits its parent's unit.
    fn main_process(&self) -> Option<i32> {
        let output = self
            .command("show")
            .args(["--property=MainPID", "--value", &self.name])
            .output()
            .ok()?;
        String::from_utf8_lossy(&output.stdout).trim().parse().ok()
    }

    fn systemctl(&self, verb: &str, options: &[&str]) -> Result<(), Error> {
        let failed = |source: Box<dyn std::error::Error + Send + Sync>| Error::Start { source };
        let output = self
            .command(verb)
            .args(options)
            .arg(&self.name)
            .output()
            .map_err(|source| failed(Box::new(source)))?;
        if output.status.success() {
            return Ok(());
        }
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(failed(format!("systemctl {verb} {}: {message}", self.name).into()))
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new("systemctl");
        if self.is_user_unit {
            command.arg("--user");
        }
        command.arg(verb);
        command
    }
}

/// Extracts the unit from the contents of `/proc/PID/cgroup`.
fn unit(cgroup: &str) -> Option<Unit> {
    let path = cgroup.lines().find_map(|line| line.strip_prefix("0::"))?;
    let name = path.rsplit('/').next().filter(|name| name.ends_with(".service"))?;
    Some(Unit { name: name.to_owned(), is_user_unit: path.contains("/user@") })
}

/// Strips the ` (deleted)` suffix that the kernel adds when a running binary is replaced.
fn without_deleted(path: PathBuf) -> PathBuf {
    match path.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(name) => OsStr::from_bytes(name).into(),
        None => path,
    }
}

/// Returns the arguments for a background restart, without the binary's name. Drops `--token-file
/// -`, which is only needed once.
fn arguments(cmdline: &[u8]) -> Vec<OsString> {
    let words = cmdline.split(|byte| *byte == 0).skip(1).map(<[u8]>::to_vec);
    let mut words: Vec<OsString> = words.map(OsString::from_vec).collect();
    // The last argument is also NUL-terminated.
    words.pop();
    if let Some(at) = words.windows(2).position(|pair| pair == ["--token-file", "-"]) {
        words.drain(at..at + 2);
    }
    words.retain(|word| word != "--token-file=-");
    if !words.iter().any(|word| word == "--detached") {
        words.push("--detached".into());
    }
    words
}

fn environment(environ: &[u8]) -> Vec<(OsString, OsString)> {
    let pair = |entry: &[u8]| {
        let at = entry.iter().position(|byte| *byte == b'=')?;
        let (name, value) = (&entry[..at], &entry[at + 1..]);
        let kept = !DROPPED_VARIABLES.iter().any(|not| not.as_bytes() == name);
        kept.then(|| (OsString::from_vec(name.to_vec()), OsString::from_vec(value.to_vec())))
    };
    environ.split(|byte| *byte == 0).filter_map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_relaunched_as_it_was_started() {
        let words = |text: &str| {
            let words = arguments(text.replace(' ', "\0").as_bytes());
            words
                .iter()
                .map(|word| word.to_string_lossy().into_owned())
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(words("smr start --name a "), "start --name a --detached");
        assert_eq!(words("smr start --detached "), "start --detached");
        assert_eq!(words("smr start --token-file - --name a "), "start --name a --detached");
        let environment = environment(b"HOME=/root\0NOTIFY_SOCKET=/x\0SMR_JOIN_TOKEN=t\0A=b=c\0");
        let names: Vec<_> = environment.iter().map(|(n, v)| (n.to_str(), v.to_str())).collect();
        assert_eq!(names, [(Some("HOME"), Some("/root")), (Some("A"), Some("b=c"))]);
        assert_eq!(without_deleted("/bin/smr (deleted)".into()), Path::new("/bin/smr"));
    }

    #[test]
    fn a_unit_is_a_service_and_not_a_session() {
        let unit =
            |path: &str| unit(&format!("0::{path}\n")).map(|unit| (unit.name, unit.is_user_unit));
        assert_eq!(unit("/system.slice/smr.service"), Some(("smr.service".to_owned(), false)));
        assert_eq!(
            unit("/user.slice/user-1.slice/user@1.service/app.slice/smr.service"),
            Some(("smr.service".to_owned(), true))
        );
        assert_eq!(unit("/user.slice/user-0.slice/session-3.scope"), None);
        assert_eq!(unit("/"), None);
    }

    #[test]
    fn this_process_can_be_read() {
        let pid = std::process::id().cast_signed();
        let host = smr_config::Host { hostname: "h".to_owned(), home: "/root".into() };
        let mut config = Config::defaults(&host);
        config.docker.host = "/nonexistent".to_owned();
        let launched = LaunchParameters::from_pid(pid, &config).unwrap();
        assert_eq!(launched.program, std::env::current_exe().unwrap());
        assert_eq!(launched.unit, None);
        assert_eq!(launched.directory, std::env::current_dir().unwrap());
    }
}
