//! Makes a bare host ready to run a node: `smrmgr prepare`.
//!
//! Start reading at [`run`]. There is no journal: every step first checks whether it is already
//! done, so repeating an interrupted run resumes it, and repeating a finished run changes nothing.
//! `checks`, `packages` and `node_config` make the decisions; the other modules inspect and change
//! the host.

mod checks;
mod command;
mod docker;
mod firewall;
mod job;
mod kernel_modules;
mod listen;
mod node;
mod node_config;
mod packages;
mod plan;
mod report;
mod system;
mod user;

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

pub use smr_cli_runtime::prepare as protocol;
use smr_cli_runtime::{error::Error, outcome::block_on};
use smr_config::Config;

pub use self::{listen::answer_probes, node::has_node, plan::take_plan};
use self::{
    node::Node,
    protocol::{Code, Facts, Failure, Line, Plan, Task},
    report::Report,
};

/// The directory for this command's lock and marker files. A reboot empties it.
const RUN_DIR: &str = "/run/smr-prepare";
/// How long to wait for another run, which may be installing packages.
const BUSY_TIMEOUT: Duration = Duration::from_mins(60);
/// How long to wait for the clock to be synchronized, which happens shortly after boot.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(30);
const CLOUD_INIT_TIMEOUT: Duration = Duration::from_mins(10);

type Result<T = ()> = std::result::Result<T, Failure>;

/// The parts of `smrmgr install`, `service-install` and `start` that a run needs.
pub trait Installer {
    /// Installs the running program in `/usr/local/bin`.
    fn install_program(&self) -> std::result::Result<(), Error>;
    /// Writes the systemd unit and enables it.
    fn install_service(&self) -> std::result::Result<(), Error>;
    /// Replaces a configuration file atomically.
    fn replace_config(&self, path: &Path, text: &str) -> io::Result<()>;
}

/// Carries out the plan, and passes every line except a failure to `output`.
pub fn run(plan: &Plan, installer: &dyn Installer, output: &mut dyn FnMut(Line)) -> Result {
    let clock = plan.now.map(|now| (now, Instant::now()));
    let report = &mut Report::new(output);
    plan::validate(plan)?;
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new(Code::NotRoot, "preparing a host requires root", "use `sudo`"));
    }

    // The caller may have set a strict umask to protect the plan file. Installed files must not
    // inherit it.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let system = system::observe();
    checks::system(&system)?;
    let _lock = lock(report)?;

    let mut facts = Facts { system: system.name.clone(), ..Facts::default() };
    if matches!(plan.task, Task::Prepare | Task::Start) {
        // cloud-init may still set the host name, grow the disk or install Docker.
        wait_for_cloud_init(report);
    }
    let node = Node::observe()?;
    node_config::check_identity(plan, node.record.as_ref())?;

    match plan.task {
        Task::Prepare | Task::Start => {
            // Invalid names and labels are refused before anything is installed.
            node_config::amend(plan, &node, &system::addresses(), false)?;
            if node.record.is_none() {
                checks::disk(system::free_bytes())?;
                check_leader(plan)?;
            }
            check_clock(clock, report)?;
            node.check_token(plan)?;
            facts.needs_reboot = system::check_memory_limits(plan.fix, report)?;

            // Install smr before checking Docker, because the hint for an outdated Docker tells the
            // user to run `smrmgr`.
            node.install_program(installer, report)?;
            docker::ensure(plan, &system, node.config.docker.socket(), report)?;
            user::add_to_group(plan, report)?;
            let node = open_firewall(plan, &node, installer, report)?;
            if plan.task == Task::Start {
                node.start(plan, installer, report)?;
                user::select_context(plan, report);
            }
        }
        Task::OpenFirewall => {
            open_firewall(plan, &node, installer, report)?;
            node::restart_if_requested(report)?;
        }
        Task::Listen => facts.is_listening = listen::start(&plan.nonce, &node, report)?,
        Task::UpgradeDocker | Task::UpgradeSystem => {
            let is_system = plan.task == Task::UpgradeSystem;
            docker::upgrade(is_system, &system, node.config.docker.socket(), report)?;
            facts.needs_reboot = is_system && system::needs_reboot();
        }
    }

    let node = Node::observe()?;
    let firewall_commands = firewall::commands(&planned_config(plan, &node), &node);
    report.finish(Facts {
        docker: docker::engine(node.config.docker.socket()).unwrap_or_default().version,
        program: node::program().display().to_string(),
        addresses: system::addresses(),
        node: node.facts(),
        firewall_commands,
        ..facts
    });
    Ok(())
}

/// Returns the configuration that the node will run with.
fn planned_config(plan: &Plan, node: &Node) -> Config {
    let is_kept = node.record.is_some() && plan.task == Task::OpenFirewall;
    let amended = node_config::amend(plan, node, &system::addresses(), false).ok();
    amended.filter(|_| !is_kept).map_or_else(|| node.config.clone(), |(config, _)| config)
}

/// Opens the node's ports if the user agrees, or has agreed before. Returns the node as it is then.
fn open_firewall(
    plan: &Plan,
    node: &Node,
    installer: &dyn Installer,
    report: &mut Report,
) -> Result<Node> {
    let config = planned_config(plan, node);
    // Ports that were opened by hand look open until the next boot, so the task always records the consent.
    let is_task = plan.task == Task::OpenFirewall;
    let needs_node = (is_task || plan.fix) && firewall::open_managed(&config, node, report)?;
    if needs_node || is_task {
        firewall::record_consent(node, installer, report)?;
    }

    let node = Node::observe()?;
    if node.config.node.opens_firewall {
        firewall::open_until_start(&config, report)?;
    }
    Ok(node)
}

fn run_file(name: &str) -> PathBuf {
    Path::new(RUN_DIR).join(name)
}

/// Takes the lock that prevents concurrent runs. Waits if it is held, because an earlier run
/// continues to completion even after losing its SSH connection.
fn lock(report: &mut Report) -> Result<File> {
    let path = run_file("lock");
    let created = DirBuilder::new().recursive(true).mode(0o700).create(RUN_DIR);
    let file =
        created.and_then(|()| File::create(&path)).map_err(|err| cannot_write(&path, err))?;
    let what = "waiting for another `smrmgr prepare`";
    if report.wait(what, BUSY_TIMEOUT, &mut || file.try_lock().is_ok()) {
        return Ok(file);
    }
    let message = "another `smrmgr prepare` is still running on this host";
    Err(Failure::new(Code::Busy, message, format!("its package log is `{}`", job::LOG)))
}

fn wait_for_cloud_init(report: &mut Report) {
    let exists = |name: &str| Path::new("/run/cloud-init").join(name).exists();
    let cgroup = system::read("/proc/self/cgroup");
    let skipped = run_file("cloud-init-skipped");
    if !exists("status.json") || skipped.exists() || checks::is_run_by_cloud_init(&cgroup) {
        return;
    }
    if !report.wait("waiting for cloud-init", CLOUD_INIT_TIMEOUT, &mut || exists("result.json")) {
        report.note("cloud-init has not finished after 10 minutes; continuing without it");
        let _ = fs::write(skipped, "");
    }
}

/// Compares the host's clock with the client's. `client` holds the client's time in Unix seconds,
/// and the instant at which it was received.
fn check_clock(client: Option<(i64, Instant)>, report: &mut Report) -> Result {
    let Some((then, at)) = client else { return Ok(()) };
    let check = || {
        let client = then.saturating_add(at.elapsed().as_secs() as i64);
        checks::clock(jiff::Timestamp::now().as_second().saturating_sub(client))
    };
    report.wait("waiting for the clock to be set", CLOCK_TIMEOUT, &mut || check().is_ok());
    check()
}

fn check_leader(plan: &Plan) -> Result {
    let Some(leader) = &plan.leader else { return Ok(()) };
    let Ok(Err(err)) = block_on(async { Ok(leader.probe().await) }) else { return Ok(()) };
    Err(Failure::new(Code::LeaderUnreachable, err.to_string(), err.hint))
}

fn cannot_write(path: &Path, err: io::Error) -> Failure {
    let code = if err.kind() == io::ErrorKind::StorageFull { Code::DiskFull } else { Code::Other };
    Failure::new(code, format!("cannot write `{}`: {err}", path.display()), "")
}

fn write(path: &Path, text: &str) -> Result {
    fs::write(path, text).map_err(|err| cannot_write(path, err))
}

/// Returns an error with its causes as one line.
fn describe(err: &dyn std::error::Error) -> String {
    match err.source() {
        Some(source) => format!("{err}: {}", describe(source)),
        None => err.to_string(),
    }
}
