//! The user's computer. It is a container too, because `ssh` ignores `HOME` and would otherwise use
//! the keys and known hosts of the user who runs the tests.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    net::TcpListener,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use smr_integration::{
    Rig, client_binary, clock_library, in_network, smr_binary,
    vm::{Contents, Shell as _, SystemContainer, server, stripped},
    wait,
};

use crate::platform::packages::release::publish;

pub(crate) const NUMBER: u32 = 100;
pub(crate) const LIMIT: Duration = Duration::from_mins(2);
/// The flag with which the user `asked` becomes root.
pub(crate) const PASSWORD: &str = "--sudo-password-file password";

/// A computer with `smrctl`, `docker`, `ssh` and `curl`, used by someone who is not root.
pub(crate) struct Laptop {
    pub(crate) system: SystemContainer,
    public_key: String,
    pub(crate) rig: Rig,
}

impl Laptop {
    /// Starts a laptop on a new network, or returns `None` if this machine cannot.
    pub(crate) fn require() -> Option<Self> {
        Self::with(&[(smr_binary().unwrap(), "usr/local/bin/smrctl")])
    }

    /// Starts a laptop that gets `smrctl` from the `install.sh` of a release on a web server.
    pub(crate) fn require_from_release() -> Option<Self> {
        let mut laptop = Self::with(&[])?;
        let address = (laptop.rig.address_of(NUMBER), 8000);
        let listener = in_network(laptop.system.namespace(), || TcpListener::bind(address));
        let url = publish(laptop.rig.dir().join("dist"), listener.unwrap());
        laptop.system.sh(&format!("curl -fsSL {url}/install.sh | sh")).unwrap();
        Some(laptop)
    }

    /// Starts a laptop whose `smrctl` has no node, as on macOS. A release is in `/opt/release`.
    pub(crate) fn require_with_client() -> Option<Self> {
        Self::with(&[
            (client_binary().unwrap(), "usr/local/bin/smrctl"),
            (smr_binary().unwrap(), "opt/release/smr"),
        ])
    }

    fn with(programs: &[(PathBuf, &str)]) -> Option<Self> {
        let rig = server::possible().then(|| Rig::require(0))??;
        let strip = |(program, place): &(PathBuf, &str)| {
            let copy = rig.dir().join(place.replace('/', "-"));
            stripped(program, &copy).unwrap();
            (copy, (*place).into())
        };
        let contents = Contents {
            programs: programs.iter().map(strip).collect(),
            copies: vec![(clock_library().unwrap().into(), "usr/lib/libfaketime.so".into())],
            ..Contents::default()
        };
        let mut system = server::start(&rig, NUMBER, "", &contents).unwrap();
        system.sh("dpkg-deb --extract /srv/packages/docker-cli_*.deb /").unwrap();
        let mut laptop = Self { system, public_key: String::new(), rig };
        laptop.write("password", server::PASSWORD);
        let key = "ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub";
        laptop.public_key = laptop.ok(key).trim().to_owned();
        Some(laptop)
    }

    /// Starts a bare server at `10.77.0.NUMBER` that accepts the laptop's key.
    pub(crate) fn rent(&self, number: u32) -> SystemContainer {
        server::start(&self.rig, number, &self.public_key, &Contents::default()).unwrap()
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--all", "--target", &self.system.namespace().to_string(), "--"])
            .args([
                "setpriv",
                "--reuid=plain",
                "--regid=plain",
                "--clear-groups",
                "setsid",
                "--wait",
            ])
            .args([
                "env",
                "-i",
                "HOME=/home/plain",
                "USER=plain",
                "SHELL=/bin/bash",
                "SMR_MONITOR=0s",
            ])
            .args(["PATH=/home/plain/bin:/usr/local/bin:/usr/bin", "bash", "-e", "-c"])
            .arg(format!("exec 2>&1; cd\n{script}"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command
    }

    /// Runs a script, and returns its exit code and all that it printed.
    pub(crate) fn run(&self, script: &str) -> (i32, String) {
        let output = self.command(script).output().unwrap();
        (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a script that must succeed.
    #[track_caller]
    pub(crate) fn ok(&self, script: &str) -> String {
        let (code, printed) = self.run(script);
        assert_eq!(code, 0, "{script}\n{printed}");
        printed
    }

    /// Runs a script, calls `then` when it has printed `text`, and lets it finish.
    #[track_caller]
    pub(crate) fn run_and(&self, script: &str, text: &str, then: impl FnOnce()) -> (i32, String) {
        let mut child = self.command(script).spawn().unwrap();
        let (mut output, mut printed) =
            (BufReader::new(child.stdout.take().unwrap()), String::new());
        while !printed.contains(text) && output.read_line(&mut printed).unwrap() > 0 {}
        if printed.contains(text) {
            then();
        }
        output.read_to_string(&mut printed).unwrap();
        let code = child.wait().unwrap().code().unwrap_or(-1);
        assert!(printed.contains(text), "no `{text}` from {script}\n{printed}");
        (code, printed)
    }

    /// Waits until a script prints `expected`, apart from the width of spaces.
    #[track_caller]
    pub(crate) fn until(&self, script: &str, expected: &str) {
        let look = || match self.run(script) {
            (0, printed) if squeeze(&printed) == expected => Ok(()),
            (code, printed) => Err(format!("exit code {code}\n{printed}")),
        };
        wait(&format!("`{script}` to print\n{expected}\n"), LIMIT, look).unwrap();
    }

    /// Writes a file in the home directory.
    pub(crate) fn write(&self, path: &str, text: &str) {
        self.ok(&format!("cat >{path} <<'END-OF-FILE'\n{text}\nEND-OF-FILE"));
    }

    /// Waits until the cluster of the current context has exactly these nodes, all of them ready.
    #[track_caller]
    pub(crate) fn wait_for_nodes(&self, names: &[&str]) {
        let lines: Vec<_> = names.iter().map(|name| format!("{name} Ready Active")).collect();
        let format = "{{.Hostname}} {{.Status}} {{.Availability}}";
        self.until(
            &format!("eval $(smrctl env); docker node ls --format '{format}'"),
            &lines.join("\n"),
        );
    }
}

/// Separates the words of each line by one space.
pub(crate) fn squeeze(text: &str) -> String {
    let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.collect::<Vec<_>>().join("\n")
}
