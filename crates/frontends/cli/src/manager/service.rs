//! Runs the node as a systemd service.

use std::{fs, path::Path, process::Command};

use smr_cli_runtime::{error::Error, settings::Settings};

use super::container::is_root;
use crate::{DONE, Outcome};

/// The unit file, shared with the Debian package.
const UNIT_FILE: &str = include_str!("../../../../../packaging/smr.service");
/// The unit name.
const UNIT_NAME: &str = "smr.service";
/// The binary path that the unit uses.
const BINARY_PATH: &str = "/usr/local/bin/smr";

/// Runs `service-install`.
pub(super) fn install(settings: &Settings, dir: &Path) -> Outcome {
    install_unit(dir)?;
    let path = dir.join(UNIT_NAME);
    settings.printer.line(format_args!("{} is enabled to start at boot", path.display()))?;
    settings.printer.note("`smrmgr service-start` starts it now");
    Ok(DONE)
}

/// Writes the unit file and enables it at boot.
pub(super) fn install_unit(dir: &Path) -> Result<(), Error> {
    if !Path::new(BINARY_PATH).exists() {
        return Err(Error::usage(
            format!("the service's binary `{BINARY_PATH}` does not exist"),
            "install it with `smrmgr install`",
        ));
    }
    let path = dir.join(UNIT_NAME);
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(&path, UNIT_FILE))
        .map_err(|source| Error::Write { path: path.clone(), source })?;
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", "--quiet", UNIT_NAME])
}

/// Runs `systemctl start` or `systemctl stop`.
pub(super) fn control(settings: &Settings, verb: &str) -> Outcome {
    systemctl(&[verb, UNIT_NAME])?;
    settings.printer.line(format_args!("{UNIT_NAME}: {verb}"))?;
    Ok(DONE)
}

/// Stops the service if its unit file is in `dir`.
pub(super) fn stop(dir: &Path) -> Result<(), Error> {
    if dir.join(UNIT_NAME).exists() { systemctl(&["stop", UNIT_NAME]) } else { Ok(()) }
}

/// Stops, disables and removes the unit in `dir`. Returns whether it existed.
pub(super) fn remove(dir: &Path) -> Result<bool, Error> {
    let path = dir.join(UNIT_NAME);
    if !path.exists() {
        return Ok(false);
    }
    systemctl(&["disable", "--now", "--quiet", UNIT_NAME])?;
    fs::remove_file(&path).map_err(|source| Error::Write { path, source })?;
    systemctl(&["daemon-reload"])?;
    Ok(true)
}

fn systemctl(arguments: &[&str]) -> Result<(), Error> {
    let failed = |message: String| Error::Systemctl { arguments: arguments.join(" "), message };
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|err| failed(err.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(if is_root() {
        failed(message)
    } else {
        Error::NeedsRoot { what: "managing systemd services" }
    })
}
