//! `smrctl`, from its arguments to its exit code. It is a binary of its own, and part of `smr`.
//!
//! Start reading at [`main`], which `cli` uses for all three names. The commands are implemented in
//! `ctl` and `machines`. Everything that this crate depends on must also build for macOS.

pub mod help;

use std::{
    ffi::{OsStr, OsString},
    io::Write as _,
    panic::AssertUnwindSafe,
    process::ExitCode,
};

use clap::{
    Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _,
    error::{ContextKind, ContextValue},
};
use clap_complete::CompleteEnv;
use smr_cli_runtime::{
    args::{Smrctl, SmrctlCommand},
    complete,
    error::{Error, exit},
    outcome::{Outcome, block_on},
    output::write_stderr,
    settings::{Persona, Settings},
};

/// Parses the arguments as `command`, passes them to `run`, and reports its error. Prints
/// completions instead if a shell asks for them.
pub fn main(
    arguments: &[OsString],
    command: impl Fn() -> Command,
    run: impl FnOnce(&ArgMatches) -> Result<Outcome, clap::Error>,
) -> ExitCode {
    let command = || without_empty_variables(command().version(smr_wire::program_version()));
    let dispatch = AssertUnwindSafe(|| dispatch(arguments, &command, run));
    let code = std::panic::catch_unwind(dispatch).unwrap_or_else(|_| {
        write_stderr("hint: this is a bug in smr; please report it with the output above\n");
        exit::BUG
    });
    ExitCode::from(code)
}

/// Builds the clap command of `smrctl`.
pub fn command() -> Command {
    help::short(Smrctl::command())
}

/// Runs a command of `smrctl`. `includes_node` is whether this binary can also run a node.
pub fn run(matches: &ArgMatches, includes_node: bool) -> Result<Outcome, clap::Error> {
    let Smrctl { global, command } = Smrctl::from_arg_matches(matches)?;
    let settings = Settings::new(Persona::Smrctl, &global).with_node(includes_node);
    Ok(match command {
        SmrctlCommand::Client(command) => smr_ctl::client(&settings, command),
        SmrctlCommand::Status(args) => block_on(smr_ctl::status::run(&settings, &args)),
        SmrctlCommand::Commands => settings
            .printer
            .text(&help::grouped(Smrctl::command(), &[]).render_help().to_string())
            .map(|()| exit::DONE),
        SmrctlCommand::Backup { .. } => Err(Error::usage(
            "there are two kinds of backup",
            "`smrctl volume backup` saves data; `smr backup`, on a manager, saves the cluster's state",
        )),
        SmrctlCommand::Stop(args) => block_on(smr_ctl::lifecycle::stop(&settings, &args)),
        SmrctlCommand::Start(args) => block_on(smr_ctl::lifecycle::start(&settings, &args)),
        SmrctlCommand::Upgrade(args) => block_on(smr_ctl::upgrade::run(&settings, &args)),
        SmrctlCommand::User(command) => block_on(smr_ctl::user::run(&settings, command)),
        SmrctlCommand::Machine(command) => smr_machines::run(&settings, command),
    })
}

fn dispatch(
    arguments: &[OsString],
    command: &dyn Fn() -> Command,
    run: impl FnOnce(&ArgMatches) -> Result<Outcome, clap::Error>,
) -> u8 {
    if std::env::var_os(complete::VARIABLE).is_some() {
        let current_dir = std::env::current_dir().ok();
        let completed = CompleteEnv::with_factory(command)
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
    match command().try_get_matches_from(arguments).and_then(|matches| run(&matches)) {
        Ok(Ok(code)) => code,
        Ok(Err(err)) => {
            if !matches!(err, Error::BrokenPipe) {
                write_stderr(&err.report());
            }
            err.exit_code()
        }
        Err(err) => {
            // `node pull` is no verb of Compose.
            let lenient = command().ignore_errors(true).try_get_matches_from(arguments);
            usage(&err, lenient.is_ok_and(|matches| matches.subcommand().is_none()))
        }
    }
}

/// Treats empty environment variables as unset.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let unset = |arg: Arg| if arg.get_env().is_some_and(is_empty) { arg.env(None) } else { arg };
    command.mut_args(unset).mut_subcommands(without_empty_variables)
}

/// Prints help to standard output and usage errors to standard error.
fn usage(err: &clap::Error, is_top_level: bool) -> u8 {
    if let Some(ContextValue::String(verb)) = err.get(ContextKind::InvalidSubcommand)
        && is_top_level
        && let Some(hint) = smr_cli_runtime::args::counterpart(verb)
    {
        write_stderr(&Error::usage(format!("there is no command `{verb}`"), hint).report());
        return exit::USAGE;
    }

    if let Some(ContextValue::String(flag)) = err.get(ContextKind::InvalidArg)
        && is_top_level
        && ["-f", "-p", "--file", "--project-name", "--env-file", "--profile"]
            .contains(&flag.as_str())
    {
        let hint = "`up`, `down` and `diff` take it after their name, as in `smrctl up -f FILE -p NAME`; other \
                    commands take the project, as in `smrctl ps NAME`";
        write_stderr(
            &Error::usage(format!("`{flag}` cannot come before the command"), hint).report(),
        );
        return exit::USAGE;
    }

    let rendered = err.render();
    if err.use_stderr() {
        write_stderr(&rendered.to_string());
        return exit::USAGE;
    }
    let mut out = std::io::stdout().lock();
    let _ = write!(out, "{rendered}").and_then(|()| out.flush());
    exit::DONE
}
