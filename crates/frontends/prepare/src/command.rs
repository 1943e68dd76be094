//! Runs commands on the host, without input and with a timeout.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    Result,
    protocol::{Code, Failure},
};

/// A fixed search path, because the `PATH` of an SSH session often lacks the `sbin` directories.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Timeout for a command. Commands that may take longer run as a [`crate::job`].
const TIMEOUT: Duration = Duration::from_secs(100);
/// How much of a failed command's output is shown.
const TAIL_LINES: usize = 12;
const TAIL_COLUMNS: usize = 400;

/// Returns the path of an installed command.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    PATH.split(':').map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
}

/// Runs a command and returns its standard output.
pub(crate) fn run(words: &[&str]) -> Result<String> {
    let failed =
        |why: String| Failure::new(Code::Other, format!("`{}` {why}", words.join(" ")), "");
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir("/");
    command.env_clear().env("PATH", PATH).env("LC_ALL", "C");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().map_err(|err| failed(format!("cannot be started: {err}")))?;
    let pid = Pid::from_child(&child);
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = receiver.recv_timeout(TIMEOUT) else {
        let _ = kill_process(pid, Signal::KILL);
        return Err(failed(format!("did not finish in {} s", TIMEOUT.as_secs())));
    };
    let output = output.map_err(|err| failed(format!("failed: {err}")))?;
    if !output.status.success() {
        return Err(failed(format!("failed{}", tail(&String::from_utf8_lossy(&output.stderr)))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns a property of a systemd unit; empty if it cannot be read.
pub(crate) fn unit_property(unit: &str, name: &str) -> String {
    run(&["systemctl", "show", "--value", "--property", name, unit]).unwrap_or_default()
}

/// Returns the end of a unit's log, formatted by [`tail`].
pub(crate) fn unit_log(unit: &str) -> String {
    let words = ["journalctl", "--quiet", "--output=cat", "--lines=12", "--unit", unit];
    tail(&run(&words).unwrap_or_default())
}

/// Formats the last lines of `output`, indented, for appending to an error message.
pub(crate) fn tail(output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
    let mut text = String::new();
    for line in &lines[lines.len().saturating_sub(TAIL_LINES)..] {
        text.push_str("\n  ");
        text.push_str(&printable(line));
    }
    text
}

/// Shortens a line and removes its control characters.
pub(crate) fn printable(line: &str) -> String {
    // A progress display overwrites its line; only the last state matters.
    let line = line.trim_end().rsplit('\r').next().unwrap_or_default();
    line.chars().filter(|char| !char.is_control()).take(TAIL_COLUMNS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_cut_to_its_last_printable_lines() {
        assert_eq!(tail("a\n\n5%\r100%\r\n\x1b[1mb\n"), "\n  a\n  100%\n  [1mb");
        let long = format!("first\n{}", format!("{}\n", "ä".repeat(999)).repeat(TAIL_LINES));
        assert_eq!(tail(&long).chars().count(), TAIL_LINES * (3 + TAIL_COLUMNS));
    }
}
