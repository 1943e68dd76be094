//! `upgrade`: replaces the local node's binary.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use smr_cli_runtime::{args::UpgradeArgs, error::Error, settings::Settings};

use super::{DONE, Outcome, block_on, local::LocalNode, node, relaunch};
use crate::lock_file;

/// Runs `upgrade`.
pub(crate) fn run(settings: &Settings, args: &UpgradeArgs) -> Outcome {
    let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    upgrade(settings, &LocalNode::from_config(config), &args.file, args.timeout.0)?;
    Ok(DONE)
}

/// Checks the new binary, swaps it in, restarts the node and waits until it is healthy. Restores
/// the previous binary on failure.
pub(crate) fn upgrade(
    settings: &Settings,
    local: &LocalNode,
    file: &Path,
    timeout: Duration,
) -> Result<(), Error> {
    let dir = local.config.data.dir.clone();
    let Some(process) = lock_file::find_process(&dir)? else {
        return Err(Error::NotRunning { dir });
    };
    let launched = relaunch::LaunchParameters::from_pid(process.pid, &local.config)?;
    if launched.container.is_some() {
        return Err(Error::usage(
            "the node runs in a container, so its binary is not a file on this machine",
            "`smrmgr upgrade IMAGE` recreates the container from an image; `smrctl upgrade FILE --node NODE` replaces \
             its binary until the container is recreated",
        ));
    }
    let printer = settings.printer;
    let version = version(file)?;
    let before = block_on(async { Ok(local.failing_checks(settings).await) })?;
    let swapped = ReplacedBinary::install(file, &launched.program)?;
    printer.note(format_args!("{} is now {version}", launched.program.display()));
    let restarted = relaunch::restart(settings, &launched, &process, &local.config, timeout);
    let healthy =
        restarted.and_then(|()| block_on(local.wait_until_healthy(settings, &before, timeout)));
    let Err(err) = healthy else {
        printer.line(format_args!("node {} runs {version}", local.name))?;
        let before = swapped.backup.display();
        printer.note(format_args!("note: the previous binary is kept as {before}"));
        return Ok(());
    };
    printer.note("the node failed with the new binary; restoring the previous one");
    swapped.roll_back()?;
    let rolled_back = match lock_file::find_process(&dir)? {
        Some(process) => relaunch::restart(settings, &launched, &process, &local.config, timeout),
        None => relaunch::start(settings, &launched, &dir, timeout),
    };
    let works_again = rolled_back
        .and_then(|()| block_on(local.wait_until_healthy(settings, &before, timeout)))
        .is_ok();
    Err(Error::NotUpgraded { version, works_again, source: Box::new(err) })
}

/// Runs the binary to get its version, which also checks that it is smr and runs on this machine.
fn version(file: &Path) -> Result<String, Error> {
    let invalid = |why: String| Error::NotAProgram { path: file.to_owned(), why };
    let file =
        fs::canonicalize(file).map_err(|source| Error::Read { path: file.to_owned(), source })?;
    let output = Command::new(&file)
        .args(["version", "--client", "-o", "wide"])
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .map_err(|err| invalid(err.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().unwrap_or_default().trim();
    let is_version = version.strip_prefix('v').is_some_and(|rest| {
        rest.split('.').count() >= 3 && rest.starts_with(|c: char| c.is_ascii_digit())
    });
    match output.status.success() && is_version {
        true => Ok(version.to_owned()),
        false => Err(invalid(format!("`version --client` exited with {}", output.status))),
    }
}

/// A replaced binary and its backup.
#[derive(Debug)]
struct ReplacedBinary {
    place: PathBuf,
    backup: PathBuf,
}

impl ReplacedBinary {
    /// Atomically replaces the binary at `place` with `file`, keeping the previous one next to it.
    fn install(file: &Path, place: &Path) -> Result<Self, Error> {
        let failed = |source| Error::Write { path: place.to_owned(), source };
        let before = with_suffix(place, ".before");
        let new = with_suffix(place, ".new");
        let copied = || -> io::Result<()> {
            fs::copy(file, &new)?;
            fs::set_permissions(&new, fs::metadata(place)?.permissions())?;
            File::open(&new)?.sync_all()?;
            // Link the backup instead of renaming, so that a binary exists at `place` at all times.
            let _ = fs::remove_file(&before);
            fs::hard_link(place, &before).or_else(|_| fs::copy(place, &before).map(drop))?;
            fs::rename(&new, place)
        };
        copied().map_err(|err| {
            let _ = fs::remove_file(&new);
            failed(err)
        })?;
        Ok(Self { place: place.to_owned(), backup: before })
    }

    fn roll_back(&self) -> Result<(), Error> {
        fs::rename(&self.backup, &self.place)
            .map_err(|source| Error::Write { path: self.place.clone(), source })
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name: OsString = path.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn script(path: &Path, text: &str) {
        fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn the_binary_is_replaced_and_can_be_rolled_back() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("smr"), dir.path().join("download"));
        script(&old, "echo v0.1.0");
        fs::write(&new, "new").unwrap();
        let swapped = ReplacedBinary::install(&new, &old).unwrap();
        assert_eq!(fs::read(&old).unwrap(), b"new");
        assert_eq!(fs::metadata(&old).unwrap().permissions().mode() & 0o777, 0o755);
        assert_eq!(version(&swapped.backup).unwrap(), "v0.1.0");
        swapped.roll_back().unwrap();
        assert_eq!(version(&old).unwrap(), "v0.1.0");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing is left behind");
        assert!(ReplacedBinary::install(&dir.path().join("missing"), &old).is_err());
        assert_eq!(version(&old).unwrap(), "v0.1.0");
    }

    #[test]
    fn a_file_that_is_not_smr_is_not_installed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        assert!(version(&path).is_err(), "not there");
        fs::write(&path, "text").unwrap();
        assert!(version(&path).is_err(), "not a program");
        for text in ["exit 1", "echo hello", "echo v0.1.0; exit 1"] {
            script(&path, text);
            let err = version(&path).unwrap_err();
            assert!(err.to_string().contains("is not an smr binary"), "{err}");
        }
    }
}
