//! Runs the node as a systemd service.

use std::{fs, path::Path, process::Command};

use smr_cli_runtime::{error::Error, settings::Settings};

use super::container::is_root;
use crate::{DONE, Outcome};

/// The unit file, shared with the Debian package.
const UNIT: &str = include_str!("../../../../packaging/smr.service");
/// The unit name.
const NAME: &str = "smr.service";
/// The binary path that the unit uses.
const PROGRAM: &str = "/usr/local/bin/smr";

/// Writes the unit file and enables it at boot.
pub(super) fn install(settings: &Settings, dir: &Path) -> Outcome {
    if !Path::new(PROGRAM).exists() {
        return Err(Error::usage(
            format!("the service's binary `{PROGRAM}` does not exist"),
            "install it with `smrmgr install`",
        ));
    }
    let path = dir.join(NAME);
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(&path, UNIT))
        .map_err(|source| Error::Write { path: path.clone(), source })?;
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", "--quiet", NAME])?;
    settings.printer.line(format_args!("{} starts with the machine", path.display()))?;
    settings.printer.note("`smrmgr service-start` starts it now");
    Ok(DONE)
}

/// Runs `systemctl start` or `systemctl stop`.
pub(super) fn control(settings: &Settings, verb: &str) -> Outcome {
    systemctl(&[verb, NAME])?;
    settings.printer.line(format_args!("{NAME}: {verb}"))?;
    Ok(DONE)
}

/// Stops the service if its unit file is in `dir`.
pub(super) fn stop(dir: &Path) -> Result<(), Error> {
    if dir.join(NAME).exists() { systemctl(&["stop", NAME]) } else { Ok(()) }
}

/// Stops, disables and removes the unit in `dir`. Returns whether it existed.
pub(super) fn remove(dir: &Path) -> Result<bool, Error> {
    let path = dir.join(NAME);
    if !path.exists() {
        return Ok(false);
    }
    systemctl(&["disable", "--now", "--quiet", NAME])?;
    fs::remove_file(&path).map_err(|source| Error::Write { path, source })?;
    systemctl(&["daemon-reload"])?;
    Ok(true)
}

fn systemctl(arguments: &[&str]) -> Result<(), Error> {
    let failed = |said: String| Error::Systemctl { arguments: arguments.join(" "), said };
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|err| failed(err.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(if is_root() {
        failed(said)
    } else {
        Error::NeedsRoot { what: "managing systemd services" }
    })
}
