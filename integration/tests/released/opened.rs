//! The current binary running on a release's files: a node without an engine, on free ports, in a
//! temporary directory. It needs neither root nor a lab.

use std::{
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Child, Command, Output},
    time::Duration,
};

use serde_json::Value;
use smr_integration::{ReadySocket, clock_library, process, smr_binary};
use tempfile::TempDir;

use super::answers::Answers;

/// A timeout that is long compared with anything waited for here.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// The files that a release wrote.
#[derive(Clone, Copy)]
pub(crate) struct Fixtures {
    /// The name of the release and of its directory.
    pub(crate) release: &'static str,
    /// The day after they were written, when nothing has expired, in libfaketime's format.
    pub(crate) time: &'static str,
}

impl Fixtures {
    pub(crate) fn file(self, name: &str) -> PathBuf {
        root().join("integration/tests/released").join(self.release).join(name)
    }
}

/// Returns the root of the checkout, which may differ from the one that the tests were built in.
pub(crate) fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.parent().unwrap().to_owned()
}

/// A fake time for processes, in libfaketime's format.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    time: &'static str,
    library: &'static str,
}

impl Clock {
    /// Ten years after the first release.
    pub(crate) const LATE: &str = "@2036-12-21 12:00:00";

    /// Creates a clock at `time`. If libfaketime is missing, returns `None`, or panics with
    /// `SMR_LAB=required`.
    pub(crate) fn at(time: &'static str) -> Option<Self> {
        smr_testkit::require(clock_library()).map(|library| Self { time, library })
    }
}

/// A directory with the binary's symlinks, a configuration and data.
pub(crate) struct ReleasedDataNode {
    pub(crate) fixtures: Fixtures,
    dir: TempDir,
    clock: Clock,
    child: Option<Child>,
}

impl ReleasedDataNode {
    pub(crate) fn prepare(fixtures: Fixtures, clock: Clock) -> Self {
        let dir = TempDir::new().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("bin")).unwrap();
        fs::create_dir(at("home")).unwrap();
        let program = smr_binary().unwrap();
        for name in ["smr", "smrctl"] {
            symlink(&program, at("bin").join(name)).unwrap();
        }
        let config = format!(
            "[node]\nname = \"old\"\n\
             [api]\nlisten = [\"127.0.0.1:0\"]\n\
             [cluster]\nlisten = [\"127.0.0.1:0\"]\n\
             [overlay]\nenabled = false\n\
             [dns]\nenabled = false\n\
             [etcd]\nenabled = false\n\
             [data]\ndir = \"{0}/data\"\n\
             [telemetry]\nlisten = [\"127.0.0.1:0\"]\n\
             [docker]\nhost = \"unix://{0}/no-engine\"\n",
            dir.path().display()
        );
        fs::write(at("smr.toml"), config).unwrap();
        Self { fixtures, dir, clock, child: None }
    }

    /// Unpacks a release archive into the directory.
    pub(crate) fn unpack(&self, archive: &str) {
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(self.fixtures.file(archive)).arg("-C").arg(self.dir.path());
        assert!(tar.status().unwrap().success(), "{tar:?}");
    }

    /// Returns whether the clock is long after the release.
    pub(crate) fn is_late(&self) -> bool {
        self.clock.time == Clock::LATE
    }

    /// Removes a subdirectory.
    pub(crate) fn remove(&self, folder: &str) {
        fs::remove_dir_all(self.dir.path().join(folder)).unwrap();
    }

    /// Starts the node and waits until it is ready.
    pub(crate) fn start(&mut self) {
        let ready = ReadySocket::bind(&self.dir.path().join("ready")).unwrap();
        let log = fs::File::create(self.log_path()).unwrap();
        let mut command = self.program("smr");
        command.arg("start").env("NOTIFY_SOCKET", ready.path());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let mut child = command.spawn().unwrap();
        let outcome = ready.wait(&mut child, &self.log_path(), LIMIT);
        self.child = Some(child);
        outcome.unwrap();
    }

    /// Builds a command for one of the binary's names, with this directory's home and clock.
    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.dir.path().join("bin").join(name));
        command
            .env("HOME", self.dir.path().join("home"))
            .env("SMR_CONFIG", self.dir.path().join("smr.toml"))
            .env("NO_COLOR", "1")
            .env_remove("SUDO_USER")
            .env_remove("SMR_CONTEXT")
            .env_remove("SMR_HOME")
            .current_dir(self.dir.path());
        command
            .env("LD_PRELOAD", self.clock.library)
            .env("FAKETIME", self.clock.time)
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command
    }

    /// Runs a `smrctl` command line, replacing `OBJECTS` with the release's objects file.
    pub(crate) fn smrctl(&self, line: &str) -> Output {
        self.output("smrctl", line)
    }

    fn output(&self, name: &str, line: &str) -> Output {
        let objects = self.fixtures.file("objects.yaml").display().to_string();
        let words = line.split_whitespace().map(|word| match word {
            "OBJECTS" => objects.as_str(),
            word => word,
        });
        self.program(name).args(words).output().unwrap()
    }

    /// Runs a command line that must succeed, and returns its stdout.
    pub(crate) fn run(&self, name: &str, line: &str) -> String {
        let output = self.output(name, line);
        assert!(output.status.success(), "{name} {line}: {output:?}\n{}", self.log());
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        self.run("smrctl", line)
    }

    /// Returns the JSON output of command lines; one value per line becomes a list. Some commands
    /// exit nonzero because there is no engine.
    pub(crate) fn answers<'a>(&self, lines: impl Iterator<Item = &'a str>) -> Answers {
        let answer = |line: &str| {
            let output = self.smrctl(line);
            let read = |text: &str| serde_json::from_str::<Value>(text);
            let text = String::from_utf8_lossy(&output.stdout);
            let each = || text.lines().map(read).collect::<Result<Vec<_>, _>>().map(Value::Array);
            read(&text)
                .or_else(|_| each())
                .unwrap_or_else(|error| panic!("{line}: {error}: {output:?}"))
        };
        lines.map(|line| (line.to_owned(), answer(line))).collect()
    }

    /// Returns the address of the node's control API.
    pub(crate) fn api(&self) -> String {
        let contexts = self.ok("context ls --output json");
        let contexts: Value = serde_json::from_str(&contexts).unwrap();
        let own = contexts.as_array().unwrap().iter().find(|it| it["name"] == "old").unwrap();
        own["api"].as_str().unwrap().trim_start_matches("https://").to_owned()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("smr.log")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }
}

impl Drop for ReleasedDataNode {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = process::stop(child.id(), LIMIT);
            let _ = child.wait();
        }
    }
}
