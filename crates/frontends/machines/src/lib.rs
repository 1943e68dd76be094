//! The `smrctl machine` commands: hosts over SSH, and virtual machines.
//!
//! Start reading at [`run`], which dispatches every command. [`record`] stores what is known about
//! a machine, [`ssh`] runs commands on it, and [`add`] makes it a node. The code that runs on the
//! host itself is in the `prepare` crate.
//!
//! The commands for existing machines reach a node through `host.rs`. `quorum.rs` determines how
//! stopping or removing a node affects its cluster.

pub mod add;
mod drain;
mod env;
mod host;
mod inventory_file;
mod list;
mod node_api;
mod power;
mod qemu;
mod quorum;
pub mod record;
mod remove;
mod shell;
pub mod ssh;
mod upgrade;

use smr_cli_runtime::{
    args::{MachineCommand, MachineDriver},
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
        MachineCommand::Create(args) => qemu::create(settings, &args),
        MachineCommand::Ls(args) => list::run(settings, &args),
        MachineCommand::Ip { names } => shell::ip(settings, &names),
        MachineCommand::Env(args) => env::run(settings, &args),
        MachineCommand::Ssh(args) => shell::ssh(settings, &args),
        MachineCommand::Scp(args) => shell::scp(settings, &args),
        MachineCommand::Stop(args) => power::stop(settings, &args),
        MachineCommand::Start(args) => power::start(settings, &args),
        MachineCommand::Restart(args) => upgrade::restart(settings, &args),
        MachineCommand::Upgrade(args) => upgrade::upgrade(settings, &args),
        MachineCommand::Rm(args) => remove::run(settings, &args),
    }
}
