//! Runs the package manager in a systemd unit of its own.
//!
//! A lost SSH connection kills the processes of its session, and a killed package manager leaves
//! the system half configured. A separate unit survives the disconnect, and the next run waits for
//! it to finish.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Seek as _, SeekFrom},
    time::{Duration, Instant},
};

use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::{
    Result, cannot_write, command,
    protocol::{Code, Failure, Line},
    report::Report,
    run_file, write,
};

/// The log file for the output of all jobs.
pub(crate) const LOG: &str = "/var/log/smr-prepare.log";
/// The pattern of job unit names. Each job gets a unique name, because systemd releases a name only
/// some time after the unit has ended.
const UNITS: &str = "smr-prepare-*.service";
/// Disables interactive prompts. `needrestart` is set to only list services, because it might
/// otherwise restart the job's own unit.
const ENVIRONMENT: &str = "DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none \
                           NEEDRESTART_MODE=l ZYPP_LOCK_TIMEOUT=600 LC_ALL=C";
const APT_LOCKS: [&str; 4] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/apt/lists/lock",
    "/var/cache/apt/archives/lock",
];
const LOCK_TIMEOUT: Duration = Duration::from_mins(10);
const JOB_TIMEOUT: Duration = Duration::from_mins(45);
/// How often systemd is asked whether the unit has ended.
const UNIT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many lines of a job's output are sent to the client. The rest is only in the log.
const MAX_OUTPUT_LINES: usize = 2000;

/// Returns whether a job may be running. A failed query counts as running, because systemd does not
/// answer while a package upgrade restarts it.
fn is_running() -> bool {
    let states = "--state=active,activating,deactivating";
    let units = command::run(&["systemctl", "list-units", "--no-legend", states, UNITS]);
    !units.is_ok_and(|units| units.is_empty())
}

/// Waits for the job of an earlier run, if there is one.
pub(crate) fn finish_earlier(report: &mut Report) -> Result {
    if is_running() {
        report.send(Line::Step("waiting for the packages of an earlier run".to_owned()));
        follow(open_log()?, report)?;
    }
    Ok(())
}

/// Runs a shell command as a job and waits for it. `what` describes it in error messages.
pub(crate) fn run(what: &str, script: &str, report: &mut Report) -> Result {
    // Pass the script in a file, because systemd would expand `$` and `%` in an argument.
    let (file, success) = (run_file("job.sh"), run_file("job.succeeded"));
    let _ = fs::remove_file(&success);
    let text = format!(
        "exec >>{LOG} 2>&1\nexport {ENVIRONMENT}\n{{ {script}; }} && : >{}\n",
        success.display()
    );
    write(&file, &text)?;
    let log = open_log()?;
    let file = file.to_string_lossy();
    let unit = UNITS.replace('*', &jiff::Timestamp::now().as_millisecond().to_string());
    command::run(&["systemd-run", "--quiet", "--collect", "--unit", &unit, "/bin/sh", &file])?;
    let output = follow(log, report)?;
    if success.exists() {
        return Ok(());
    }
    Err(Failure::new(
        Code::Packages,
        format!("{what} failed{}", command::tail(&output)),
        format!(
            "`{LOG}` on the host has the full output; fix the cause and run this command again"
        ),
    ))
}

/// Runs a command of apt or dpkg once their locks are free.
///
/// `apt-get update` does not wait for its lock, and another program can take the lock between the
/// check and the start of the command. A failed command is therefore retried.
pub(crate) fn run_apt(what: &str, script: &str, report: &mut Report) -> Result {
    let mut attempts = 0;
    loop {
        wait_for_apt(report)?;
        attempts += 1;
        match run(what, script, report) {
            Err(failure) if failure.code == Code::Packages && attempts < 3 && !is_running() => {}
            result => return result,
        }
    }
}

/// Waits until no other program holds apt's locks. Automatic upgrades often hold them after the
/// first boot.
pub(crate) fn wait_for_apt(report: &mut Report) -> Result {
    let held = || {
        APT_LOCKS.into_iter().find(|path| {
            let holder = |file| fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).ok()?;
            File::open(path).ok().and_then(holder).is_some()
        })
    };
    report
        .wait("waiting for another program to release apt", LOCK_TIMEOUT, &mut || held().is_none());
    let Some(path) = held() else { return Ok(()) };
    Err(Failure::new(
        Code::Packages,
        format!("another program has held `{path}` for 10 minutes"),
        "`lslocks` on the host names it; run this command again when it has finished",
    ))
}

/// Opens the log at its end.
fn open_log() -> Result<File> {
    let file = File::options().read(true).append(true).create(true).open(LOG);
    let at_end = file.and_then(|mut file| file.seek(SeekFrom::End(0)).map(|_| file));
    at_end.map_err(|err| cannot_write(LOG.as_ref(), err))
}

/// Streams new log lines to the client until the unit ends, and returns the most recent lines.
fn follow(log: File, report: &mut Report) -> Result<String> {
    let (mut log, mut line, mut lines) = (BufReader::new(log), Vec::new(), Vec::new());
    let (start, mut asked, mut count) = (Instant::now(), Instant::now(), 0);
    while start.elapsed() < JOB_TIMEOUT {
        report.pause();
        // Check whether the unit has ended before reading the log. In the opposite order, lines
        // written between the two steps would be lost.
        let mut has_ended = false;
        if asked.elapsed() >= UNIT_POLL_INTERVAL {
            (has_ended, asked) = (!is_running(), Instant::now());
        }
        while log.read_until(b'\n', &mut line).is_ok() && line.ends_with(b"\n") {
            let text = command::printable(&String::from_utf8_lossy(&line));
            line.clear();
            count += 1;
            if count <= MAX_OUTPUT_LINES {
                report.send(Line::Output(text.clone()));
            } else {
                lines.remove(0);
            }
            lines.push(text);
        }
        if has_ended {
            return Ok(lines.join("\n"));
        }
    }
    Err(Failure::new(
        Code::Packages,
        "the package manager has not finished after 45 minutes",
        format!("it continues on the host, with its output in `{LOG}`; run this command again"),
    ))
}
