//! The `smrctl machine` commands: hosts over SSH, and virtual machines.
//!
//! Start reading at [`run`], which dispatches every command. [`record`] stores what is known about
//! a machine, [`ssh`] runs commands on it, and [`add`] makes it a node. The rules for the host
//! itself are in the crate `prepare`, which runs there.

pub mod add;
mod inventory_file;
pub mod record;
pub mod ssh;

use smr_cli_runtime::{
    args::{MachineCommand, MachineDriver},
    error::Error,
    outcome::Outcome,
    settings::Settings,
};

/// Runs a `machine` command.
pub fn run(settings: &Settings, command: MachineCommand) -> Outcome {
    match command {
        MachineCommand::Add(args) => add::run(settings, &args),
        MachineCommand::Create(args) if args.driver == MachineDriver::Ssh => {
            add::create(settings, &args)
        }
        _ => Err(Error::usage("this build does not have that command", "see docs/install.md")),
    }
}
