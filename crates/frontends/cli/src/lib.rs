//! The command line of `smr`, `smrctl` and `smrmgr`: one binary with three names.
//!
//! Start reading at [`main`], which dispatches the command. This crate implements the commands for
//! the local node: start, stop, install, upgrade and backup. The `smrctl` commands are in `ctl`.
//! The node itself is injected through [`Hooks`].
#![allow(
    clippy::match_bool,
    reason = "a `match` with two short arms is easier to read than `if` and `else`"
)]

mod agent;
mod backup;
mod config;
mod generate;
mod hooks;
mod local;
mod lock_file;
mod manager;
mod node;
mod relaunch;
mod upgrade;
mod user;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use smr_cli_runtime::{
    args::{
        Global, NodeCommand, NodeStopArgs, ReplicaArg, ReplicaStartArgs, ReplicaStopArgs, Smr,
        SmrCommand, Smrmgr, StartArgs, WaitArgs,
    },
    outcome::{DONE, Outcome, block_on},
    settings::{Persona, Seconds, Settings},
};
use smrctl::help::{Group, grouped};

pub use self::{
    generate::pages,
    hooks::{
        BackupKeys, Failure, Hooks, RestoreOptions, StoredMember, StoredNodeState,
        UninstallOptions, UninstalledVolumes,
    },
};

/// The commands that only `smr` has, or that mean something else there.
const NODE_COMMANDS: Group =
    ("This node", "start stop status agent upgrade config user backup recover");

/// Runs the command given by the arguments. The first argument is the binary's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>, hooks: Hooks) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    // The persona comes from the name the user typed, not from a symlink's target.
    let persona = arguments.first().map_or(Persona::Smr, |name| Persona::from_argv0(name));
    smrctl::main(&arguments, || command(persona), |matches| run(persona, matches, hooks))
}

/// Builds the clap command for a persona.
fn command(persona: Persona) -> Command {
    match persona {
        Persona::Smr => grouped(Smr::command(), &[NODE_COMMANDS]),
        Persona::Smrctl => smrctl::command(),
        Persona::Smrmgr => Smrmgr::command(),
    }
}

fn run(persona: Persona, matches: &ArgMatches, hooks: Hooks) -> Result<Outcome, clap::Error> {
    let settings = |global: &Global| Settings::new(persona, global).with_node(true);
    Ok(match persona {
        Persona::Smr => {
            let Smr { global, command } = Smr::from_arg_matches(matches)?;
            let settings = settings(&global);
            match command {
                SmrCommand::Node(command) => node_command(&settings, command, hooks),
                SmrCommand::Client(command) => smr_ctl::client(&settings, command),
                SmrCommand::Machine(command) => smr_machines::run(&settings, command),
            }
        }
        Persona::Smrctl => smrctl::run(matches, true)?,
        Persona::Smrmgr => {
            let Smrmgr { global, command } = Smrmgr::from_arg_matches(matches)?;
            manager::run(&settings(&global), command, hooks)
        }
    })
}

fn node_command(settings: &Settings, command: NodeCommand, hooks: Hooks) -> Outcome {
    match command {
        NodeCommand::Start(StartArgs { replica: Some(replica), .. }) => {
            let waiting = WaitArgs { wait: false, timeout: Seconds(Duration::ZERO), monitor: None };
            let args =
                ReplicaStartArgs { replica: ReplicaArg { replica }, more: Vec::new(), waiting };
            block_on(smr_ctl::lifecycle::start(settings, &args))
        }
        NodeCommand::Stop(NodeStopArgs { replica: Some(replica), stop, .. }) => {
            let replica = ReplicaArg { replica };
            let args = ReplicaStopArgs {
                replica,
                more: Vec::new(),
                message: None,
                no_wait: false,
                timeout: stop.timeout,
            };
            block_on(smr_ctl::lifecycle::stop(settings, &args))
        }
        NodeCommand::Start(args) => node::start(settings, &args, hooks),
        NodeCommand::Stop(args) => node::stop_node(settings, &args, hooks),
        NodeCommand::Status(args) => node::status(settings, &args),
        NodeCommand::Agent(command) => agent::run(settings, command),
        NodeCommand::Upgrade(args) => upgrade::run(settings, &args),
        NodeCommand::Config(command) => config::run(settings, command),
        NodeCommand::User(command) => user::run(settings, command),
        NodeCommand::Backup(command) => backup::run(settings, command, hooks),
        NodeCommand::Recover(args) => backup::recover::run(settings, &args, hooks),
        NodeCommand::Generate(args) => generate::run(settings, &args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_consistent() {
        for persona in [Persona::Smr, Persona::Smrctl, Persona::Smrmgr] {
            command(persona).debug_assert();
        }
    }

    #[test]
    fn every_command_has_a_group_in_the_help() {
        for persona in [Persona::Smr, Persona::Smrctl] {
            let help = command(persona).render_help().to_string();
            assert!(!help.contains("\nOther:"), "add it to a group in `smrctl::help`:\n{help}");
        }
    }
}
