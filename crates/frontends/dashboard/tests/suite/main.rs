//! The dashboard's server and pages.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod lint;
mod modules;
mod types;

use std::{path::Path, process::Command};

/// Returns a command for a tool of `package.json`, or skips the test if it is not installed.
fn npm_tool(name: &str) -> Option<Command> {
    if !smr_testkit::require_programs(&["node"]) {
        return None;
    }
    let program = smr_testkit::require(
        Path::new("node_modules/.bin")
            .join(name)
            .canonicalize()
            .map_err(|_| format!("needs `{name}`; run `npm ci` in crates/frontends/dashboard")),
    )?;
    Some(Command::new(program))
}
