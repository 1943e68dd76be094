//! A clean machine whose installations are isolated from all others.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
    sync::OnceLock,
};

use smr_integration::{Lab, Output, smr_binary};

/// The directories that smr may write to.
const FOLDERS: [&str; 5] = ["/etc/smr", "/var/lib/smr", "/usr/local/bin", "/root", "/run"];

/// A machine with Docker.
pub(crate) struct Machine {
    pub(super) lab: Lab,
    /// The UID of a non-root user, and the GID of the engine's socket.
    user: Option<(u32, u32)>,
}

impl Machine {
    /// Creates a clean machine. If no lab is possible, prints the reason and returns `None`.
    pub(crate) fn require() -> Option<Self> {
        if !Lab::is_supported(&["tar", "etcdctl"]) {
            return None;
        }
        let lab = Lab::with_private_mounts(&FOLDERS).unwrap();
        let machine = Self { lab, user: None };
        let shims = machine.lab.dir().join("shims");
        fs::create_dir(&shims).unwrap();
        // Stub `sudo`: root does not need it, and minimal machines lack it.
        fs::write(shims.join("sudo"), "#!/bin/sh\nexec \"$@\"\n").unwrap();
        fs::set_permissions(shims.join("sudo"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(machine.lab.dir().join("work")).unwrap();
        Some(machine)
    }

    /// Switches to a non-root user in the `docker` group.
    pub(crate) fn for_user(mut self) -> Self {
        const USER: u32 = 4321;
        const GROUP: u32 = 4322;
        let socket = self.lab.docker().socket();
        std::os::unix::fs::chown(socket, None, Some(GROUP)).unwrap();
        fs::set_permissions(socket, fs::Permissions::from_mode(0o660)).unwrap();
        std::os::unix::fs::chown(self.lab.dir().join("work"), Some(USER), Some(USER)).unwrap();
        self.user = Some((USER, GROUP));
        self
    }

    /// Connects machines as 10.77.9.1, 10.77.9.2 and so on, and gives them these host names.
    pub(crate) fn connect<const N: usize>(machines: [&Self; N], hosts: &str) {
        machines[0].as_root(
            "ip link add cable type bridge; iptables -A FORWARD -i cable -o cable -j ACCEPT",
        );
        for other in machines[1..].iter().map(|it| it.lab.namespace()) {
            machines[0].as_root(&format!(
                "ip link add to{other} master cable up type veth peer cable netns {other}"
            ));
        }
        for (machine, number) in machines.into_iter().zip(1..) {
            let names = machine.lab.dir().join("hosts");
            fs::write(&names, format!("127.0.0.1 localhost\n{hosts}")).unwrap();
            machine.as_root(&format!(
                "ip address add 10.77.9.{number}/24 dev cable; ip link set cable up
                 mount --bind {} /etc/hosts",
                names.display()
            ));
        }
    }

    /// Runs shell commands as root, regardless of the configured user.
    pub(crate) fn as_root(&self, lines: &str) {
        let output = self.lab.command("sh").args(["-ec", lines]).output().unwrap();
        assert!(output.status.success(), "{lines}\n{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns the underlying lab.
    pub(crate) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Puts the release files into the working directory.
    pub(crate) fn release(&self) {
        static RELEASE: OnceLock<tempfile::TempDir> = OnceLock::new();
        let release = RELEASE.get_or_init(|| {
            let folder = tempfile::tempdir().unwrap();
            let program = smr_binary().unwrap();
            let mut command = Command::new(program.with_file_name("xtask"));
            command.args(["dist", "--program"]).arg(&program).arg("--out").arg(folder.path());
            let output = command.output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            folder
        });
        for entry in fs::read_dir(release.path()).unwrap().flatten() {
            fs::copy(entry.path(), self.lab.dir().join("work").join(entry.file_name())).unwrap();
        }
    }

    /// Runs bash commands exactly as documented, stopping at the first failure.
    pub(crate) fn run(&self, lines: &str) -> Output {
        let dir = self.lab.dir().display();
        let mut command = match self.user {
            None => Command::new("bash"),
            Some((user, group)) => {
                let mut command = Command::new("setpriv");
                command.args(["--reuid", &user.to_string(), "--regid", &user.to_string()]);
                command.args(["--groups", &group.to_string(), "bash"]);
                command
            }
        };
        let home = if self.user.is_some() { format!("{dir}/work") } else { "/root".to_owned() };
        command
            .args(["-c", "cd \"$0\" && set -eo pipefail && eval \"$1\""])
            .arg(format!("{dir}/work"))
            .arg(lines)
            .env_clear()
            .env("HOME", home)
            .env("PATH", format!("{dir}/shims:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"))
            .stdin(Stdio::null());
        let output = self.lab.wrap(&command).output().unwrap();
        Output {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs commands that must succeed, and returns their stdout.
    pub(crate) fn ok(&self, lines: &str) -> String {
        let output = self.run(lines);
        assert_eq!(output.code, 0, "{lines}\n{}{}", output.stdout, output.stderr);
        output.stdout
    }

    /// Returns a listing of everything that smr could leave behind.
    pub(crate) fn state(&self) -> String {
        self.ok(
            "ls -A /etc/smr /var/lib/smr /usr/local/bin /root /etc/systemd/system
             docker ps --all --quiet; docker network ls --format '{{.Name}}' | sort; docker volume ls --quiet
             ip -brief link | cut -d' ' -f1 | grep -v ^veth; nft list tables | grep smr || true
             ip rule; ip route show table all proto 153",
        )
    }
}
