//! Debian with systemd and Docker on the host kernel, run by `systemd-nspawn`.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use super::{Contents, Release, Shell, folder, last_lines, possible};
use crate::{Docker, Rig, images, process, wait};

/// The boot timeout on a busy host. On an idle one, booting takes 2 s.
const BOOT: Duration = Duration::from_mins(1);

const PROGRAM: &str = "systemd-nspawn";

/// A drop-in that remounts all cgroup hierarchies writable. The engine creates cgroups in each, but
/// systemd can write only to its own.
const GROUPS: &str = "[Service]
ExecStartPre=/bin/sh -c 'grep \" cgroup \" /proc/mounts | while read -r from point rest; do \
    mount -o remount,bind,rw $point; done'
";

/// A running system container. Dropping it stops it and discards its changes.
pub struct SystemContainer {
    number: u32,
    dir: PathBuf,
    groups: Vec<PathBuf>,
    child: Option<Child>,
    /// The host PID of the container's init process.
    init: u32,
}

impl SystemContainer {
    /// Returns whether this host can run a container of this release, building its tree if
    /// necessary. If not, prints the reason.
    ///
    /// # Panics
    /// If it cannot and `SMR_LAB=required` is set.
    pub fn possible(release: Release) -> bool {
        let say = |line: &str| eprintln!("{line}");
        possible(&[PROGRAM, "mmdebstrap"], || {
            images::prepare("busybox", &say)?;
            release.tree(&say).map(drop)
        })
    }

    /// Starts a container with these files on the rig, and waits until systemd has started all
    /// enabled units. `number` must not be that of an existing host.
    pub fn start(rig: &Rig, number: u32, release: Release, contents: &Contents) -> Result<Self> {
        let machine =
            Self::start_from(rig, number, &release.tree(&|line| eprintln!("{line}"))?, contents)?;
        images::install(&machine.engine(), "busybox", &|line| eprintln!("{line}"))?;
        Ok(machine)
    }

    /// Like [`start`](Self::start), for any root tree, and without an image.
    pub(super) fn start_from(
        rig: &Rig,
        number: u32,
        tree: &Path,
        contents: &Contents,
    ) -> Result<Self> {
        let dir = folder(rig, number)?;
        let name = format!("vm{number}");
        // Tests in one process have a rig each, and may use the same numbers.
        let rig_name = rig.dir().file_name().context("a rig has a directory")?.display();
        let groups = control_groups(&format!("smr-lab-{rig_name}-{name}"))?;
        let mut machine = Self { number, dir, groups, child: None, init: 0 };
        let root = machine.mount(tree)?;
        contents.write_to(&root)?;
        fs::write(root.join("etc/hostname"), format!("{name}\n"))?;
        let settings = root.join("etc/systemd/system/docker.service.d");
        fs::create_dir_all(&settings)?;
        fs::write(settings.join("groups.conf"), GROUPS)?;
        machine.boot(rig)?;
        Ok(machine)
    }

    /// Returns a client for its Docker engine.
    pub fn engine(&self) -> Docker {
        Docker::new(Path::new(&format!("/proc/{}/root/run/docker.sock", self.init)))
    }

    /// Returns the host PID of its init process, which holds its namespaces.
    pub fn namespace(&self) -> u32 {
        self.init
    }

    /// Waits for the end of a shutdown or a reboot. It stays off until [`power_cycle`](Self::power_cycle).
    pub fn wait_until_off(&mut self, limit: Duration) -> Result<()> {
        let init = self.init;
        wait("the machine to shut down", limit, || {
            if process::alive(init) { Err(String::new()) } else { Ok(()) }
        })
        .with_context(|| self.console())?;
        self.init = 0;
        self.end();
        Ok(())
    }

    /// Kills all its processes and boots it again with the same files.
    pub fn power_cycle(&mut self, rig: &Rig) -> Result<()> {
        self.end();
        rig.unplug(self.number);
        self.boot(rig)
    }

    /// Mounts an in-memory overlay on the release's tree. The engine's data is kept outside it,
    /// since the engine cannot run overlays on an overlay.
    fn mount(&self, tree: &Path) -> Result<PathBuf> {
        let [layers, root] = ["layers", "root"].map(|name| self.dir.join(name));
        for folder in [&layers, &root, &self.dir.join("docker")] {
            fs::create_dir_all(folder)?;
        }
        // The default size is half the memory, which on a small host looks like a full disk.
        run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=8g", "smr-lab"]).arg(&layers))?;
        let [upper, work] = ["upper", "work"].map(|name| layers.join(name));
        fs::create_dir(&upper)?;
        fs::create_dir(&work)?;
        let [lower, upper, work] = [tree, &upper, &work].map(Path::display);
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        run(Command::new("mount").args(["-t", "overlay", "smr-lab", "-o", &options]).arg(&root))?;
        Ok(root)
    }

    fn boot(&mut self, rig: &Rig) -> Result<()> {
        let notify = self.dir.join("notify");
        let _ = fs::remove_file(&notify);
        let socket = UnixDatagram::bind(&notify)?;
        socket.set_read_timeout(Some(Duration::from_millis(100)))?;
        let log = fs::File::options().create(true).append(true).open(self.dir.join("console"))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--", "sh", "-c"]);
        // The shell joins the cgroups and then execs the program.
        command.arg("while [ \"$1\" != -- ]; do echo $$ >\"$1\"; shift; done; shift; exec \"$@\"");
        command.arg("sh").args(self.groups.iter().map(|group| group.join("cgroup.procs")));
        command
            .args(["--", &smr_testkit::server(PROGRAM)])
            .args(["--quiet", "--boot", "--register=no", "--keep-unit"])
            .args([
                "--private-network",
                "--resolv-conf=off",
                "--timezone=off",
                "--notify-ready=yes",
            ])
            .arg(format!("--machine=vm{}", self.number))
            // System calls that runc needs.
            .arg("--system-call-filter=add_key keyctl bpf")
            .arg(format!("--bind={}:/var/lib/docker", self.dir.join("docker").display()))
            .arg("--directory")
            .arg(self.dir.join("root"))
            .args(["systemd.condition-first-boot=no", "systemd.show_status=0"])
            // Ignored by systemd. Leftovers of a killed test are found by this directory.
            .arg(format!("smr.lab={}", self.dir.display()))
            .env("NOTIFY_SOCKET", &notify)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.child = Some(command.spawn().with_context(|| format!("cannot run `{PROGRAM}`"))?);
        self.wait_ready(&socket)?;
        rig.plug(self.number, self.init)
    }

    /// Waits for systemd's readiness notification and for nspawn to report the init PID.
    fn wait_ready(&mut self, socket: &UnixDatagram) -> Result<()> {
        let (mut message, mut is_ready) = ([0; 4096], false);
        let (child, init) = (&mut self.child, &mut self.init);
        wait("systemd to be ready", BOOT, || {
            if let Ok(length) = socket.recv(&mut message) {
                for line in String::from_utf8_lossy(&message[..length]).lines() {
                    is_ready |= line == "READY=1";
                    let process = line.strip_prefix("X_NSPAWN_LEADER_PID=");
                    *init = process.and_then(|it| it.parse().ok()).unwrap_or(*init);
                }
            }
            let state = child.as_mut().map(Child::try_wait);
            if is_ready && *init != 0 { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .with_context(|| self.console())
    }

    /// Kills init, which takes all other processes with it. Killing only nspawn would leave init
    /// running.
    fn end(&mut self) {
        if self.init != 0 {
            let _ = process::signal(self.init, "KILL");
            let gone = || if process::alive(self.init) { Err(String::new()) } else { Ok(()) };
            let _ = wait("the machine's first process to end", BOOT, gone);
        }
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.init = 0;
    }
}

impl Shell for SystemContainer {
    fn run(&mut self, line: &str) -> Result<(i32, String)> {
        let output = Command::new("nsenter")
            .args(["--all", "--target", &self.init.to_string(), "--", "env", "-i", "HOME=/root"])
            .arg("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .args(["sh", "-c", &format!("exec 2>&1\n{line}")])
            .stdin(Stdio::null())
            .output()?;
        let code = output.status.code().context("the machine ended")?;
        Ok((code, String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    fn console(&self) -> String {
        last_lines(&self.dir.join("console"))
    }
}

impl Drop for SystemContainer {
    fn drop(&mut self) {
        // Docker containers are in cgroups outside the machine's, so stop them explicitly.
        if self.init != 0 {
            let _ = self.run(
                "export DOCKER_HOST=unix:///run/docker.sock
                systemctl stop smr; docker rm -f $(docker ps -aq); systemctl stop docker",
            );
        }
        self.end();
        for group in &self.groups {
            remove_group(group);
        }
        for mount in ["root", "layers"] {
            let _ = Command::new("umount").arg("-l").arg(self.dir.join(mount)).output();
        }
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Creates dedicated cgroups in every hierarchy that systemd uses. Two systemd instances in one
/// cgroup would claim each other's services.
fn control_groups(name: &str) -> Result<Vec<PathBuf>> {
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let mut groups = Vec::new();
    for line in mounts.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let [_, point, kind, options, ..] = fields[..] else { continue };
        if kind == "cgroup2" || (kind == "cgroup" && options.contains("name=systemd")) {
            let group = Path::new(point).join(name);
            fs::create_dir_all(&group).with_context(|| format!("create `{}`", group.display()))?;
            groups.push(group);
        }
    }
    if groups.is_empty() {
        bail!("there are no control groups for systemd");
    }
    Ok(groups)
}

/// Removes a cgroup recursively, except for parts that still have processes.
fn remove_group(group: &Path) {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_group(&entry.path());
        }
    }
    let _ = fs::remove_dir(group);
}
