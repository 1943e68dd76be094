//! Installs the tools that check the dashboard's JavaScript. Only tests need them.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{
    paths,
    run::{output, timed},
};

/// The oldest major version of Node.js, as in the dashboard's `package.json`.
const NODE_VERSION: u32 = 26;

/// Runs `npm ci`, unless the installed packages are at least as new as the lock file.
pub(crate) fn ensure_packages() -> Result<()> {
    check_node()?;

    let dashboard = paths::root().join("crates/frontends/dashboard");
    // npm writes this file last, so an interrupted installation does not count.
    let installed = dashboard.join("node_modules/.package-lock.json");
    let modified = |file: &Path| fs::metadata(file).and_then(|it| it.modified());
    let locked = modified(&dashboard.join("package-lock.json"))
        .context("read the dashboard's `package-lock.json`")?;
    if modified(&installed).is_ok_and(|time| time >= locked) {
        return Ok(());
    }

    timed("installing the dashboard's npm packages", || {
        let options = ["--include=dev", "--ignore-scripts", "--no-audit", "--no-fund"];
        output(Command::new("npm").arg("ci").args(options).current_dir(&dashboard)).map(drop)
    })
}

fn check_node() -> Result<()> {
    let needed = format!("the tests need Node.js {NODE_VERSION} or newer, with npm");
    let version = output(Command::new("node").arg("--version")).with_context(|| needed.clone())?;
    let version = version.trim().trim_start_matches('v');

    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    ensure!(major.is_some_and(|major| major >= NODE_VERSION), "{needed}, but `node` is {version}");
    Ok(())
}
