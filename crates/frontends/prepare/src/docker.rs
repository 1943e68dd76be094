//! Installs, starts and upgrades the Docker engine.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use serde_json::Value;

use crate::{
    Result,
    checks::{self, Docker, DockerStep, System},
    command, job, kernel_modules,
    packages::{ENGINE_PACKAGES, Family, is_installed},
    protocol::{Code, Failure, Plan},
    report::Report,
    system,
};

const DAEMON_JSON: &str = "/etc/docker/daemon.json";
const UNIT: &str = "docker.service";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The engine's response to `GET /version`.
#[derive(Default)]
pub(crate) struct Engine {
    pub version: String,
    is_podman: bool,
}

/// Asks the engine for its version.
pub(crate) fn engine(socket: &Path) -> Option<Engine> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.take(64 << 10).read_to_string(&mut response).ok()?;
    let json: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    Some(Engine {
        version: json["Version"].as_str()?.to_owned(),
        is_podman: json["Components"][0]["Name"] == "Podman Engine",
    })
}

fn observe(socket: &Path) -> Docker {
    let engine = engine(socket);
    let has_daemon = command::find("dockerd").is_some();
    // The package `podman-docker` installs `docker` as a short wrapper script.
    let mut script = String::new();
    if let Some(file) = command::find("docker").and_then(|path| File::open(path).ok()) {
        let _ = file.take(1024).read_to_string(&mut script);
    }
    let is_wrapper = !has_daemon && script.contains("podman");
    Docker {
        has_daemon,
        is_snap: Path::new("/snap/bin/docker").symlink_metadata().is_ok(),
        is_podman: engine.as_ref().map_or(is_wrapper, |engine| engine.is_podman),
        is_unfinished: engine.is_none() && is_dpkg_unfinished(),
        version: engine.map(|engine| engine.version),
    }
}

fn is_dpkg_unfinished() -> bool {
    fs::read_dir("/var/lib/dpkg/updates").is_ok_and(|mut journal| journal.next().is_some())
        || command::run(&["dpkg", "--audit"]).is_ok_and(|problems| !problems.is_empty())
}

/// Ensures that a supported engine answers at `socket`. Installs or starts Docker if necessary.
pub(crate) fn ensure(plan: &Plan, system: &System, socket: &Path, report: &mut Report) -> Result {
    job::finish_earlier(report)?;
    let mut step = checks::docker(&observe(socket))?;
    if step == DockerStep::Install {
        // Another program that holds apt's lock may be installing Docker, so check again after it
        // has finished.
        job::wait_for_apt(report)?;
        step = checks::docker(&observe(socket))?;
    }
    if step == DockerStep::Keep {
        return Ok(());
    }
    if step == DockerStep::Install {
        install(plan, Family::detect(system)?, report)?;
    }

    // A failure is only a note, because Docker may be configured to do without the modules.
    if let Some(script) = kernel_modules::install_command(system)
        && !kernel_modules::missing(system).is_empty()
    {
        report.change("installing kernel modules for Docker");
        if let Err(failure) = job::run("installing kernel modules", &script, report) {
            report.note(&failure.message);
        }
    }

    start(socket, "start", report).map_err(
        |failure| match &kernel_modules::missing(system)[..] {
            [] => failure,
            missing => Failure { hint: kernel_modules::hint(system, missing), ..failure },
        },
    )?;
    checks::docker(&observe(socket)).map(drop)
}

fn install(plan: &Plan, family: Family, report: &mut Report) -> Result {
    let repository = plan.docker_repository.as_deref();
    // This only builds the command, in order to fail before any change if the distribution has no
    // Docker package.
    family.install(repository, &[])?;
    if repository.is_some() && !matches!(family, Family::Fedora | Family::RedHat) {
        report.note("`--docker-repository` is ignored, because this distribution has Docker");
    }
    report.change("installing Docker");
    let has_daemon = || command::find("dockerd").is_some();
    if family == Family::Debian {
        repair_dpkg(report)?;
        // Do not replace an engine that was installed from another source. If it is from
        // `docker.io`, continue, because related packages may still be missing.
        let status = command::run(&["dpkg", "--status", "docker.io"]);
        if has_daemon() && !status.is_ok_and(|it| is_installed(&it)) {
            return Ok(());
        }
        // A single broken apt source fails the update. Continue, because the other sources may
        // provide Docker.
        if let Err(failure) = update_apt(report) {
            report.note(&failure.message);
        }
    }
    let mut optional = family.optional_packages().to_vec();
    optional.retain(|it| command::run(&["apt-cache", "show", it]).is_ok_and(|it| !it.is_empty()));
    // Installing the package starts the engine, so write `daemon.json` first.
    let path = Path::new(DAEMON_JSON);
    let is_ours = !has_daemon() && path.symlink_metadata().is_err();
    if is_ours {
        let routes: Vec<_> = system::routes().into_iter().map(|(_, net)| net).collect();
        system::replace(path, &family.daemon_json(&routes))?;
    }
    let result = run(family, "installing Docker", &family.install(repository, &optional)?, report);
    if result.is_err() && is_ours && !has_daemon() {
        let _ = fs::remove_file(path);
    }
    result
}

fn run(family: Family, what: &str, script: &str, report: &mut Report) -> Result {
    let run = if family == Family::Debian { job::run_apt } else { job::run };
    run(what, script, report)
}

fn update_apt(report: &mut Report) -> Result {
    job::run_apt("updating the package lists", "apt-get --quiet update", report)
}

/// Completes an installation that a reboot or a signal interrupted; apt refuses to work until then.
fn repair_dpkg(report: &mut Report) -> Result {
    job::wait_for_apt(report)?;
    if is_dpkg_unfinished() {
        report.change("completing an interrupted installation");
        let script = "dpkg --force-confdef --force-confold --configure --pending || \
                      apt-get --yes --quiet --no-remove --no-install-recommends --fix-broken install";
        job::run_apt("completing an interrupted installation", script, report)?;
    }
    Ok(())
}

/// Runs `systemctl start` or `restart`, and waits for the engine. Skips `start` if the engine
/// already answers.
fn start(socket: &Path, verb: &str, report: &mut Report) -> Result {
    if verb == "start" && engine(socket).is_some() {
        return Ok(());
    }
    report.change(&format!("{verb}ing Docker"));
    // Reset systemd's start rate limit, which blocks a unit after a few failed starts.
    let _ = command::run(&["systemctl", "reset-failed", UNIT, "docker.socket"]);
    let _ = command::run(&["systemctl", "enable", UNIT]);
    let problem = match command::run(&["systemctl", verb, UNIT]) {
        Ok(_)
            if report
                .wait("waiting for Docker", START_TIMEOUT, &mut || engine(socket).is_some()) =>
        {
            return Ok(());
        }
        Ok(_) => format!("Docker does not answer at `{}`", socket.display()),
        Err(failure) => failure.message,
    };
    Err(Failure::new(
        Code::DockerDown,
        problem + &command::unit_log(UNIT),
        "`journalctl -u docker` on the host has its log",
    ))
}

/// Upgrades Docker's packages or, with `is_system`, all packages.
pub(crate) fn upgrade(
    is_system: bool,
    system: &System,
    socket: &Path,
    report: &mut Report,
) -> Result {
    let family = Family::detect(system)?;
    job::finish_earlier(report)?;
    let [program, flag] = family.query();
    let mut installed = ENGINE_PACKAGES.to_vec();
    installed.retain(|name| command::run(&[program, flag, name]).is_ok_and(|it| is_installed(&it)));
    let script = family.upgrade((!is_system).then_some(&installed))?;
    if family == Family::Debian {
        repair_dpkg(report)?;
        update_apt(report)?;
    }
    let what = if is_system { "upgrading all packages" } else { "upgrading Docker" };
    report.change(what);
    run(family, what, &script, report)?;
    // Debian's package does not restart the engine, so restart it if its binary was replaced.
    let pid = command::unit_property(UNIT, "MainPID");
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    let is_replaced = program.to_string_lossy().ends_with(" (deleted)");
    start(socket, if is_replaced { "restart" } else { "start" }, report)
}
