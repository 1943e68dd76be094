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

use std::{
    ffi::OsStr, ffi::OsString, io::Write as _, panic::AssertUnwindSafe, process::ExitCode,
    time::Duration,
};

use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _};
use clap_complete::CompleteEnv;
use smr_cli_runtime::{
    args::{
        NodeCommand, NodeStopArgs, ReplicaArg, ReplicaStartArgs, ReplicaStopArgs, Smr, SmrCommand,
        Smrctl, SmrctlCommand, Smrmgr, StartArgs, WaitArgs,
    },
    complete,
    error::{Error, exit},
    outcome::{DONE, Outcome, block_on},
    output::write_stderr,
    settings::{Persona, Seconds, Settings},
};

pub use self::{
    generate::pages,
    hooks::{
        BackupKeys, Failure, Hooks, RestoreOptions, StoredMember, StoredNodeState,
        UninstallOptions, UninstalledVolumes,
    },
};

/// Runs the command given by the arguments. The first argument is the binary's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>, hooks: Hooks) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let run = AssertUnwindSafe(|| dispatch(&arguments, hooks));
    let code = std::panic::catch_unwind(run).unwrap_or_else(|_| {
        write_stderr("hint: this is a bug in smr; please report it with the output above\n");
        exit::BUG
    });
    ExitCode::from(code)
}

fn dispatch(arguments: &[OsString], hooks: Hooks) -> u8 {
    let persona = arguments.first().map_or(Persona::Smr, |name| Persona::from_argv0(name));
    if std::env::var_os(complete::VARIABLE).is_some() {
        let current_dir = std::env::current_dir().ok();
        let completed = CompleteEnv::with_factory(move || command(persona))
            .var(complete::VARIABLE)
            .try_complete(arguments.to_vec(), current_dir.as_deref());
        match completed {
            Ok(true) => return exit::DONE,
            Ok(false) => {}
            Err(err) => {
                write_stderr(&err.render().to_string());
                return exit::USAGE;
            }
        }
    }
    match parse_and_run(persona, arguments, hooks) {
        Ok(Ok(code)) => code,
        Ok(Err(err)) => {
            if !matches!(err, Error::BrokenPipe) {
                write_stderr(&err.report());
            }
            err.exit_code()
        }
        Err(err) => usage(&err),
    }
}

/// Builds the clap command for a persona.
fn command(persona: Persona) -> Command {
    let command = match persona {
        Persona::Smr => Smr::command(),
        Persona::Smrctl => Smrctl::command(),
        Persona::Smrmgr => Smrmgr::command(),
    };
    without_empty_variables(command.version(smr_wire::program_version()))
}

/// Treats empty environment variables as unset.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let unset = |arg: Arg| match arg.get_env().is_some_and(is_empty) {
        true => arg.env(None),
        false => arg,
    };
    command.mut_args(unset).mut_subcommands(without_empty_variables)
}

fn parse_and_run(
    persona: Persona,
    arguments: &[OsString],
    hooks: Hooks,
) -> Result<Outcome, clap::Error> {
    // The persona comes from the name the user typed, not from a symlink's target.
    let matches = command(persona).try_get_matches_from(arguments)?;
    Ok(match persona {
        Persona::Smr => {
            let Smr { global, command } = Smr::from_arg_matches(&matches)?;
            let settings = Settings::new(persona, &global);
            match command {
                SmrCommand::Node(command) => node_command(&settings, command, hooks),
                SmrCommand::Client(command) => smr_ctl::client(&settings, command),
                SmrCommand::Machine(command) => smr_machines::run(&settings, command),
            }
        }
        Persona::Smrctl => {
            let Smrctl { global, command } = Smrctl::from_arg_matches(&matches)?;
            let settings = Settings::new(persona, &global);
            match command {
                SmrctlCommand::Client(command) => smr_ctl::client(&settings, command),
                SmrctlCommand::Stop(args) => block_on(smr_ctl::lifecycle::stop(&settings, &args)),
                SmrctlCommand::Start(args) => block_on(smr_ctl::lifecycle::start(&settings, &args)),
                SmrctlCommand::Upgrade(args) => block_on(smr_ctl::upgrade::run(&settings, &args)),
                SmrctlCommand::Machine(command) => smr_machines::run(&settings, command),
            }
        }
        Persona::Smrmgr => {
            let Smrmgr { global, command } = Smrmgr::from_arg_matches(&matches)?;
            manager::run(&Settings::new(persona, &global), command, hooks)
        }
    })
}

fn node_command(settings: &Settings, command: NodeCommand, hooks: Hooks) -> Outcome {
    match command {
        NodeCommand::Start(StartArgs { replica: Some(replica), .. }) => {
            let waiting = WaitArgs { wait: false, timeout: Seconds(Duration::ZERO), monitor: None };
            let args = ReplicaStartArgs { replica: ReplicaArg { replica }, waiting };
            block_on(smr_ctl::lifecycle::start(settings, &args))
        }
        NodeCommand::Stop(NodeStopArgs { replica: Some(replica), stop, .. }) => {
            let replica = ReplicaArg { replica };
            let args = ReplicaStopArgs { replica, no_wait: false, timeout: stop.timeout };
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

/// Prints help to standard output and usage errors to standard error.
fn usage(err: &clap::Error) -> u8 {
    let rendered = err.render();
    if err.use_stderr() {
        write_stderr(&rendered.to_string());
        return exit::USAGE;
    }
    let mut out = std::io::stdout().lock();
    let _ = write!(out, "{rendered}").and_then(|()| out.flush());
    exit::DONE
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
}
