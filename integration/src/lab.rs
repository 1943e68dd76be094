//! A lab: a private Docker host made of a network namespace with its own dockerd.
//!
//! The namespace isolates ports, bridges and firewall rules, so any number of labs can run
//! alongside the machine's own Docker. Each lab has one directory in `/tmp/smr-lab`, named after
//! the process that created it. Leftovers of a killed run are removed by the next one.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::{
    DebianPackage, Docker, DockerPrograms, DockerVersion, cpu, images,
    memory::{Catalog, MemoryEngine},
    node_image, process,
    ready::tail,
    wait,
};

/// The parent directory of all labs. Short, because socket paths are limited to 108 bytes.
pub(crate) const ROOT: &str = "/tmp/smr-lab";

/// The startup timeout for dockerd. Startup takes about 0.5 s on an idle machine.
const DOCKERD_START: Duration = Duration::from_mins(1);

/// The marker file of a lab directory that was kept on purpose.
const KEEP: &str = "keep";

/// The binaries that the harness runs.
const PROGRAMS: &[&str] =
    &["dockerd", "docker", "ip", "nsenter", "unshare", "setpriv", "umount", "curl", "readelf"];

/// A running Docker host. Dropping it stops and removes everything; `SMR_LAB_KEEP=1` keeps the
/// directory with the logs.
pub struct Lab {
    dir: PathBuf,
    /// The process that keeps the namespace alive while dockerd is not running.
    holder: Child,
    dockerd: Mutex<Option<Child>>,
    /// The engine that answers in place of dockerd, if any.
    memory: Option<MemoryEngine>,
    docker: Docker,
    /// The Docker binaries, or `None` for the installed ones.
    programs: Option<DockerPrograms>,
    group: Option<cpu::Group>,
}

impl Lab {
    /// Starts a lab for a test. If the machine lacks a prerequisite, prints the reason and returns
    /// `None`, or panics with `SMR_LAB=required` (as in CI).
    ///
    /// # Panics
    /// If the lab fails to start although the prerequisites are met.
    pub fn require() -> Option<Self> {
        if !Self::is_supported(&[]) {
            return None;
        }
        Some(Self::start().unwrap_or_else(|error| panic!("cannot start a lab: {error:#}")))
    }

    /// Like [`require`](Self::require), with an [engine in memory](crate::memory). Use it where no
    /// process has to run in a container.
    pub fn require_in_memory() -> Option<Self> {
        if !Self::is_supported(&[]) {
            return None;
        }
        let lab = Self::start_in_memory(Arc::default(), |_| Ok(()));
        Some(lab.unwrap_or_else(|error| panic!("cannot start a lab: {error:#}")))
    }

    pub(crate) fn start_in_memory(
        catalog: Arc<Catalog>,
        wire: impl FnOnce(u32) -> Result<()>,
    ) -> Result<Self> {
        let mut lab = Self::without_engine(&[], wire)?;

        let engine = MemoryEngine::start(&lab, catalog)?;
        engine.import("busybox:latest");
        engine.import(&images::image_name("busybox"));

        lab.memory = Some(engine);
        Ok(lab)
    }

    /// Returns whether its engine is [in memory](crate::memory).
    pub fn is_in_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Takes the requests that the engine in memory does not implement. Any that remain at the
    /// end fail the test.
    pub fn take_unknown_requests(&self) -> Vec<String> {
        self.memory.iter().flat_map(MemoryEngine::take_unknown_requests).collect()
    }

    /// Starts a lab with the busybox image, tagged `busybox:latest` and `smr-examples/busybox:1`.
    pub fn start() -> Result<Self> {
        Self::start_with(|_| Ok(()))
    }

    /// Like [`start`](Self::start), with a specific Docker version, for version-specific behavior.
    pub fn start_on(version: DockerVersion) -> Result<Self> {
        Self::start_in(Some(version), &[], |_| Ok(()))
    }

    /// Starts a lab with private, empty mounts over these directories, for installation tests. If
    /// `/run` is among them, the engine is also reachable at `/run/docker.sock`. Always uses the
    /// installed Docker, since the mounts may hide the binaries of other versions.
    pub fn with_private_mounts(folders: &[&str]) -> Result<Self> {
        let lab = Self::start_in(None, folders, |_| Ok(()))?;
        if folders.contains(&"/run") {
            let socket = lab.docker.socket().display().to_string();
            let linked = lab.command("ln").args(["-s", &socket, "/run/docker.sock"]).status()?;
            anyhow::ensure!(linked.success(), "cannot link the engine's socket");
        }
        Ok(lab)
    }

    /// Like [`start`](Self::start), for a host of a rig. `wire` is called with the
    /// PID of the namespace holder before the engine starts, to connect the network.
    pub(crate) fn start_with(wire: impl FnOnce(u32) -> Result<()>) -> Result<Self> {
        Self::start_in(Some(DockerVersion::selected()?), &[], wire)
    }

    pub(crate) fn start_in(
        version: Option<DockerVersion>,
        folders: &[&str],
        wire: impl FnOnce(u32) -> Result<()>,
    ) -> Result<Self> {
        let mut lab = Self::without_engine(folders, wire)?;
        let fetched = version.map(|version| version.programs(&|line| eprintln!("{line}")));
        lab.programs = fetched.transpose()?;
        if let Some(version) = version {
            lab.start_dockerd().with_context(|| format!("start Docker {version}"))?;
            // Shown if the test fails. Debian's upcoming release may ship a newer version by now.
            let found = lab.docker.call("GET", "/version", None)?["Version"].to_string();
            eprintln!("lab `{}` has Docker {found} (SMR_ENGINE={version})", lab.dir.display());
        } else {
            lab.start_dockerd()?;
        }
        lab.image("busybox")?;
        images::install_as(&lab.docker, "busybox", "busybox:latest", &|_| ())?;
        Ok(lab)
    }

    /// Creates the directory and the namespace. Nothing listens on the engine's socket yet.
    fn without_engine(folders: &[&str], wire: impl FnOnce(u32) -> Result<()>) -> Result<Self> {
        remove_leftovers();
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}-{number}", std::process::id());
        let dir = Path::new(ROOT).join(&name);
        fs::create_dir_all(&dir).with_context(|| format!("create `{}`", dir.display()))?;
        fs::write(dir.join("daemon.json"), "{}")?;
        let holder = start_host(&dir, folders)?;
        wire(holder.id())?;
        let docker = Docker::new(&dir.join("docker.sock"));
        let group = cpu::Group::create(&format!("smr-lab-{name}"));
        Ok(Self {
            dir,
            holder,
            dockerd: Mutex::new(None),
            memory: None,
            docker,
            programs: None,
            group,
        })
    }

    /// Lets the running engine pull from this `HOST:PORT` without TLS.
    pub fn allow_plain_registry(&self, address: &str) -> Result<()> {
        let settings = json!({"insecure-registries": [address]});
        fs::write(self.dir.join("daemon.json"), settings.to_string())?;
        let pid = self.running().as_ref().context("the engine does not run")?.id();
        process::signal(pid, "HUP")
    }

    /// Imports one of the test images; see [`images::RECIPES`].
    pub fn image(&self, name: &str) -> Result<()> {
        images::install(&self.docker, name, &|line| eprintln!("{line}")).map(drop)
    }

    /// Returns the engine client.
    pub fn docker(&self) -> &Docker {
        &self.docker
    }

    /// Returns the lab's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Builds a command that runs in the namespace and is killed when the spawning thread exits.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        in_namespace(self.namespace(), program)
    }

    /// Wraps a command to run in the namespace, keeping its program, arguments, environment and
    /// working directory.
    pub fn wrap(&self, command: &Command) -> Command {
        let mut inside = self.command(command.get_program());
        inside.args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        if let Some(folder) = command.get_current_dir() {
            inside.current_dir(folder);
        }
        inside
    }

    /// Returns the PID of the process that holds the namespace.
    pub fn namespace(&self) -> u32 {
        self.holder.id()
    }

    /// Builds a `docker` command for this engine, using the matching client version.
    pub fn docker_cli(&self) -> Command {
        let mut command = self.command("docker");
        if let Some(programs) = &self.programs {
            programs.put_on_path(&mut command);
        }
        command.args(["-H", &format!("unix://{}", self.docker.socket().display())]);
        command
    }

    /// Runs `curl` in the namespace and returns its stdout. On failure, the error contains its
    /// stderr.
    pub fn curl(&self, arguments: &[&str]) -> Result<String> {
        let output =
            self.command("curl").args(["-sS", "--max-time", "10"]).args(arguments).output()?;
        if !output.status.success() {
            bail!("curl: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the PID of a running container.
    pub fn container_pid(&self, name: &str) -> Result<u32> {
        let pid = self.docker().inspect(name)?["State"]["Pid"].as_u64().filter(|pid| *pid > 0);
        Ok(pid.with_context(|| format!("`{name}` is not running"))? as u32)
    }

    /// Enables ufw with only the cluster's ports open. Its files exist only in a mount namespace, so
    /// the machine is untouched.
    pub fn enable_ufw(&self) -> Result<()> {
        let script = "cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
            sed -i 's/^IPV6=.*/IPV6=no/' /etc/default/ufw
            ufw logging off; ufw allow 1443,9212/tcp; ufw allow 51820/udp; ufw --force enable; iptables -S INPUT";
        let mut shell = DebianPackage::UFW.command("sh", &self.dir.join("ufw"))?;

        let output = self.wrap(shell.args(["-ec", script])).output()?;
        if !String::from_utf8_lossy(&output.stdout).contains("-P INPUT DROP") {
            bail!("cannot enable ufw: {output:?}");
        }
        Ok(())
    }

    /// Starts the engine and waits until it answers.
    pub fn start_dockerd(&self) -> Result<()> {
        if let Some(engine) = &self.memory {
            return engine.resume();
        }

        let dir = self.dir.display();
        let log = self.dir.join("dockerd.log");
        let out = fs::File::options().create(true).append(true).open(&log)?;
        let mut command = self.command("sh");
        // The shell joins the cgroup and then execs dockerd, which keeps the PID.
        command.args(["-c", "[ -z \"$0\" ] || echo $$ >\"$0\"; exec dockerd \"$@\""]);
        command.arg(self.group.as_ref().map(cpu::Group::procs).unwrap_or_default());
        command
            .args(["--config-file", &format!("{dir}/daemon.json")])
            .args(["--data-root", &format!("{dir}/data"), "--exec-root", &format!("{dir}/x")])
            .args(["--pidfile", &format!("{dir}/dockerd.pid"), "--shutdown-timeout", "5"])
            .args(["-H", &format!("unix://{}", self.docker.socket().display())])
            // In Swarm mode, dockerd would otherwise query a registry for each task, and the lab
            // has none.
            .env("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE", "1")
            .env(crate::firewalld::BUS_VARIABLE, crate::firewalld::bus_address(self))
            .stdout(out.try_clone()?)
            .stderr(out);
        if let Some(programs) = &self.programs {
            programs.configure_engine(&mut command);
        }
        let mut child = command.spawn().context("cannot run dockerd")?;
        let docker = &self.docker;
        wait("dockerd to answer", DOCKERD_START, || match child.try_wait() {
            Ok(None) if docker.is_responsive() => Ok(()),
            Ok(None) => Err("no answer".to_owned()),
            ended => Err(format!("it ended: {ended:?}")),
        })
        .with_context(|| tail(&log))?;
        *self.running() = Some(child);
        Ok(())
    }

    /// Stops the engine gracefully, as a service manager would. This stops all containers.
    pub fn stop_dockerd(&self) -> Result<()> {
        if let Some(engine) = &self.memory {
            engine.stop();
            return Ok(());
        }

        node_image::restart_with_engine(self)?;
        let Some(mut child) = self.running().take() else { return Ok(()) };
        process::signal(child.id(), "TERM")?;
        let ended = wait("dockerd to end", Duration::from_secs(30), || match child.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        if ended.is_err() {
            child.kill()?;
            child.wait()?;
        }
        ended
    }

    /// Kills the engine and waits for its containerd to exit, since a dockerd started earlier would
    /// hang waiting for it.
    pub fn kill_dockerd(&self) -> Result<()> {
        anyhow::ensure!(!self.is_in_memory(), "only real containers outlive their engine");

        node_image::restart_with_engine(self)?;
        let Some(mut child) = self.running().take() else { return Ok(()) };
        child.kill()?;
        child.wait()?;
        let pid_file = self.dir.join("x/containerd/containerd.pid");
        let containerd = fs::read_to_string(&pid_file).ok().and_then(|pid| pid.trim().parse().ok());
        if let Some(pid) = containerd {
            wait("containerd to end", Duration::from_secs(30), || {
                if process::alive(pid) { Err(format!("process {pid} runs")) } else { Ok(()) }
            })?;
        }
        // The PID files may refer to unreaped zombies, which dockerd considers alive.
        for file in [pid_file, self.dir.join("dockerd.pid")] {
            let _ = fs::remove_file(file);
        }
        Ok(())
    }

    /// Simulates a power loss: kills the engine, the containers, and every process whose command
    /// line contains the lab directory. Files and the host's own network remain.
    pub fn power_off(&self) -> Result<()> {
        // Shims are found by their command line, and containers only as descendants of their shim.
        process::kill_all_of(&self.dir)?;
        if let Some(engine) = &self.memory {
            engine.power_off();
            return Ok(());
        }

        if let Some(group) = &self.group {
            group.kill()?;
        }
        if let Some(mut child) = self.running().take() {
            child.wait()?;
        }
        for file in ["x/containerd/containerd.pid", "dockerd.pid", "docker.sock"] {
            let _ = fs::remove_file(self.dir.join(file));
        }
        self.remove_container_links()
    }

    /// Sockets that were cut off keep a container's network alive, which would compete with its successor for its address.
    fn remove_container_links(&self) -> Result<()> {
        let listed = crate::packages::run(
            self.command("ip").args(["-json", "link", "show", "type", "veth"]),
        )?;
        let links: Vec<serde_json::Value> = serde_json::from_str(&listed)?;

        let ports = links.iter().filter(|link| link["master"].is_string());
        for name in
            ports.filter_map(|link| link["ifname"].as_str()).filter(|it| it.starts_with("veth"))
        {
            // It may have gone by itself.
            self.command("ip").args(["link", "delete", name]).output()?;
        }
        Ok(())
    }

    /// Returns whether this machine has the binaries and privileges for a lab, plus the binaries in
    /// `more`. If not, prints the reason, or panics with `SMR_LAB=required`.
    pub fn is_supported(more: &[&str]) -> bool {
        // `cargo xtask test` sets this after it has tried to start one.
        if std::env::var_os("SMR_NO_ENGINE").is_some() {
            smr_testkit::skip("needs a Docker engine");
            return false;
        }
        smr_testkit::require_root() && smr_testkit::require_programs(&[PROGRAMS, more].concat())
    }

    fn running(&self) -> MutexGuard<'_, Option<Child>> {
        self.dockerd.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn shut_down(&mut self) -> Result<()> {
        if self.memory.take().is_some() {
            return Ok(());
        }
        if self.running().is_some() {
            for container in self.docker.containers(&json!({}))? {
                // The container may already be gone.
                let _ = self.docker.remove(&container.id);
            }
        }
        self.stop_dockerd()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let unknown = self.take_unknown_requests();
        if let Err(error) = self.shut_down() {
            eprintln!("lab `{}`: {error:#}", self.dir.display());
        }
        let _ = self.holder.kill();
        let _ = self.holder.wait();
        if std::env::var_os("SMR_LAB_KEEP").is_some_and(|keep| keep == "1") {
            let _ = fs::write(self.dir.join(KEEP), "");
            eprintln!("lab kept: {}", self.dir.display());
        } else {
            remove(&self.dir);
        }

        if !unknown.is_empty() {
            eprintln!("the engine in memory lacks {unknown:?}");
            assert!(std::thread::panicking(), "this test needs a real engine");
        }
    }
}

/// Builds a command that runs in the namespaces of the process `holder`.
pub fn in_namespace(holder: u32, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    let mounts = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    if mounts(&holder.to_string()) != mounts("self") {
        command.arg(format!("--mount=/proc/{holder}/ns/mnt"));
    }
    command
        .arg(format!("--net=/proc/{holder}/ns/net"))
        .args(["--", "setpriv", "--pdeathsig", "KILL", "--"])
        .arg(program)
        .stdin(Stdio::null());
    command
}

/// Starts a process that only holds a network namespace.
pub(crate) fn start_namespace(dir: &Path) -> Result<Child> {
    start_host(dir, &[])
}

/// Starts a namespace holder that also has private mounts over `folders`, if any.
fn start_host(dir: &Path, folders: &[&str]) -> Result<Child> {
    const HOLD: &str = "for folder; do mkdir -p \"$folder\" \"$0.of$folder\" && \
                        mount --bind \"$0.of$folder\" \"$folder\" || exit; done
                        ip link set lo up && : >\"$0\" && exec tail -f /dev/null";
    let ready = dir.join("namespace");
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", "unshare", "--net"]);
    if !folders.is_empty() {
        command.arg("--mount");
    }
    let child = command
        .args(["sh", "-c", HOLD])
        .arg(&ready)
        .args(folders)
        .stdin(Stdio::null())
        .spawn()
        .context("cannot run unshare")?;
    wait("network namespace", Duration::from_secs(10), || {
        if ready.exists() { Ok(()) } else { Err("not there".to_owned()) }
    })?;
    Ok(child)
}

/// Removes labs whose process is gone.
pub(crate) fn remove_leftovers() {
    let Ok(entries) = fs::read_dir(ROOT) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.split('-').next()?.parse().ok());
        let kept = entry.path().join(KEEP).exists();
        if !kept && owner.is_some_and(|pid: u32| !process::alive(pid)) {
            remove(&entry.path());
        }
    }
}

/// Kills a lab's remaining processes, unmounts its mounts and deletes its directory.
pub(crate) fn remove(dir: &Path) {
    if let Err(error) = process::kill_all_of(dir) {
        eprintln!("lab `{}`: {error:#}", dir.display());
    }
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let inside = format!("{}/", dir.display());
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    for point in points.filter(|point| point.starts_with(&inside)).collect::<Vec<_>>().iter().rev()
    {
        let _ = Command::new("umount").args(["-l", point]).output();
    }
    if let Err(error) = fs::remove_dir_all(dir)
        && dir.exists()
    {
        eprintln!("lab `{}` cannot be removed: {error}", dir.display());
    }
}
