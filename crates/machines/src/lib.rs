//! The `smrctl machine` commands: hosts over SSH, and virtual machines.

use smr_cli_runtime::{args::MachineCommand, error::Error, outcome::Outcome, settings::Settings};

/// Runs a `machine` command.
pub fn run(_settings: &Settings, _command: MachineCommand) -> Outcome {
    Err(Error::usage("this build has no `machine` commands", "see docs/install.md"))
}
