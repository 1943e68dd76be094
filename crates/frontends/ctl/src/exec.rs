//! `exec` and `run`: run a command in a replica's container, or in a new one-off container.

mod files;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use rustix::{fs::FileType, process::getpgrp, termios::tcgetpgrp};
use smr_cli_runtime::{
    args::{ExecArgs, RunArgs},
    error::Error,
    settings::Settings,
};
use smr_client::{Client, Exec, ExecInput, ExecOutput, LogSource};
use smr_model::{Feature, ObjectRef, ReplicaState, ReplicaStatus};
use smr_wire::{ExecQuery, ReplicaQuery};
use tokio::{
    io::AsyncReadExt as _,
    signal::unix::{SignalKind, signal},
};

use super::{
    Outcome,
    features::require_feature,
    replica::{ResolvedReplicas, with_replicas},
    source::environment,
};

/// Runs a command in a replica's container and returns its exit code. For a service, uses the first
/// replica that is ready.
pub(crate) async fn exec(settings: &Settings, args: &ExecArgs) -> Outcome {
    let query = query(settings, args).await?;

    let start = async |client: &Client, group: &str, replica: &str| {
        client.exec(group, replica, &query).await
    };
    let exec = in_replica(settings, &args.replica.replica, start, readiness).await?;
    forward_io(settings, exec, &query).await
}

/// Runs a command in a one-off container, from the project's files or as a copy of a deployed service.
pub(crate) async fn run(settings: &Settings, args: RunArgs) -> Outcome {
    let entrypoint = args.entrypoint.clone();
    let query = ExecQuery { entrypoint, ..query(settings, &args.exec).await? };
    files::run(settings, &args, query).await
}

/// Runs a command next to a replica. For a service, uses the first replica whose node is up.
async fn run_beside(settings: &Settings, resource: &ObjectRef, query: &ExecQuery) -> Outcome {
    let start =
        async |client: &Client, group: &str, replica: &str| client.run(group, replica, query).await;
    let exec = in_replica(settings, resource, start, is_reachable).await?;
    forward_io(settings, exec, query).await
}

/// Calls `request` for the replica that the argument names, or for the first of a service's best ones.
async fn in_replica<T, R: Ord>(
    settings: &Settings,
    resource: &ObjectRef,
    request: impl AsyncFn(&Client, &str, &str) -> Result<T, smr_client::Error>,
    rank: fn(&ReplicaStatus) -> R,
) -> Result<T, Error> {
    let replicas = match with_replicas(settings, resource, &request).await? {
        ResolvedReplicas::One(response) => return Ok(response),
        ResolvedReplicas::Object(replicas) => replicas,
    };

    let (client, first) = (settings.client()?, &replicas[0]);
    let of_service =
        ReplicaQuery { group: Some(first.group.clone()), name: Some(first.name.clone()) };
    let statuses = client.replicas(&of_service).await?.items;
    let key = first_best(&statuses, rank).map_or(first, |it| &it.key);
    Ok(request(&client, &key.group, &key.generated_name()).await?)
}

fn first_best<R: Ord>(
    statuses: &[ReplicaStatus],
    rank: fn(&ReplicaStatus) -> R,
) -> Option<&ReplicaStatus> {
    statuses.iter().min_by_key(|it| std::cmp::Reverse(rank(it)))
}

fn is_reachable(replica: &ReplicaStatus) -> bool {
    replica.node_id != 0 && !replica.node_down
}

/// A container that fails its checks is still worth a look, if no other one is ready. Of members,
/// only the primary can write.
fn readiness(replica: &ReplicaStatus) -> (bool, bool, bool, bool) {
    let runs = replica.state == ReplicaState::Running || replica.state.awaits_readiness();
    (is_reachable(replica), runs, replica.ready, replica.role.is_some_and(|it| it.is_primary()))
}

async fn query(settings: &Settings, args: &ExecArgs) -> Result<ExecQuery, Error> {
    let json = |list: &[String]| {
        serde_json::to_string(list).expect("a list of strings always serializes to JSON")
    };
    let command = json(&words(args)?);
    let variables = variables(args, &environment())?;
    let Streams { input, tty } = streams(args, Input::detect(), io::stdout().is_terminal())?;
    let size = tty.then(crossterm::terminal::size).and_then(Result::ok);

    if !variables.is_empty() || args.workdir.is_some() {
        let flag = if variables.is_empty() { "--workdir" } else { "--env" };
        require_feature(&settings.client()?, Feature::SafeDefaults, flag).await?;
    }
    Ok(ExecQuery {
        command,
        tty,
        stdin: input,
        user: args.user.clone(),
        env: if variables.is_empty() { String::new() } else { json(&variables) },
        workdir: args.workdir.clone().unwrap_or_default(),
        entrypoint: None,
        width: size.map(|(width, _)| width),
        height: size.map(|(_, height)| height),
    })
}

/// Returns the assignments of `-e`. A name that is not set here keeps the container's value.
fn variables(args: &ExecArgs, here: &BTreeMap<String, String>) -> Result<Vec<String>, Error> {
    if args.env.iter().any(|it| it.is_empty() || it.starts_with('=')) {
        return Err(Error::usage(
            "a variable of `-e` has no name",
            "write `-e NAME=VALUE` or `-e NAME`",
        ));
    }
    let assignment = |text: &String| {
        if text.contains('=') {
            Some(text.clone())
        } else {
            Some(format!("{text}={}", here.get(text)?))
        }
    };
    Ok(args.env.iter().filter_map(assignment).collect())
}

/// Forwards input and output until the command exits.
async fn forward_io(settings: &Settings, exec: Exec, query: &ExecQuery) -> Outcome {
    let ExecQuery { tty, stdin: with_input, .. } = *query;
    // Without input, stay out of raw mode so that Ctrl-C ends this process.
    let raw = if tty && with_input { Some(RawMode::enter()?) } else { None };
    let (input, mut output) = exec.split();
    let sending = async {
        if with_input {
            send(input, tty).await?;
        } else {
            // Dropping the input would close the connection.
            let _input = input;
            std::future::pending::<()>().await;
        }
        std::future::pending::<()>().await;
        Ok::<_, Error>(())
    };
    let receiving = async {
        while let Some(item) = output.next().await {
            match item? {
                ExecOutput::Bytes(LogSource::Stdout, bytes) => settings.printer.bytes(&bytes)?,
                ExecOutput::Bytes(LogSource::Stderr, bytes) => settings.printer.error_bytes(&bytes),
                ExecOutput::Exit(code) => return Ok(exit_code(code)),
            }
        }
        unreachable!("the stream always ends with an exit code or an error")
    };
    let result = tokio::select! {
        result = receiving => result,
        Err(err) = sending => Err(err),
    };
    drop(raw);
    result
}

/// What standard input is connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Input {
    /// A terminal.
    Terminal,
    /// A terminal that another process group has, as under `timeout` in a script. Using it would stop this one.
    Background,
    /// A pipe, socket or file, which may have data now or later.
    Data,
    /// `/dev/null` or another device, or nothing.
    Nothing,
}

impl Input {
    fn detect() -> Self {
        let stdin = io::stdin();
        let is_background = tcgetpgrp(&stdin).is_ok_and(|foreground| foreground != getpgrp());
        match rustix::fs::fstat(&stdin).map(|it| FileType::from_raw_mode(it.st_mode)) {
            _ if is_background => Self::Background,
            _ if stdin.is_terminal() => Self::Terminal,
            Ok(FileType::CharacterDevice | FileType::Directory) | Err(_) => Self::Nothing,
            Ok(_) => Self::Data,
        }
    }
}

/// Converts an exit code. Codes that do not fit in a byte become 255.
fn exit_code(code: i64) -> u8 {
    u8::try_from(code).unwrap_or(255)
}

/// The streams attached to the command.
#[derive(Debug, PartialEq, Eq)]
struct Streams {
    input: bool,
    tty: bool,
}

/// Decides which streams to attach. On a terminal, a command is interactive.
/// Data is always forwarded, as in Compose: an import that read nothing would look like a success.
fn streams(args: &ExecArgs, stdin: Input, stdout: bool) -> Result<Streams, Error> {
    if args.tty && !matches!(stdin, Input::Terminal | Input::Background) {
        return Err(Error::usage(
            "`-t` requires a terminal, but standard input is not one",
            "omit `-t`; `-i` alone forwards standard input",
        ));
    }
    if args.no_tty {
        return Ok(Streams { input: true, tty: false });
    }
    let terminal = stdin == Input::Terminal && stdout;
    let input = args.interactive || stdin == Input::Data || terminal;
    Ok(Streams { input, tty: args.tty || terminal })
}

fn words(args: &ExecArgs) -> Result<Vec<String>, Error> {
    let Some(command) = &args.command else {
        if args.words.is_empty() {
            return Ok(vec!["/bin/sh".to_owned()]);
        }
        return Ok(args.words.clone());
    };
    match shell_words::split(command) {
        Ok(words) if !words.is_empty() => Ok(words),
        Ok(_) => {
            Err(Error::usage("the command is empty", "write `-c \"ls -l /\"` or `-- ls -l /`"))
        }
        Err(err) => Err(Error::usage(
            format!("invalid command `{command}`: {err}"),
            "close the quotes, or write the command after `--`",
        )),
    }
}

/// Forwards standard input until EOF, and the terminal size whenever it changes.
async fn send(mut input: ExecInput, tty: bool) -> Result<(), Error> {
    let mut stdin = tokio::io::stdin();
    let mut buffer = vec![0; 16 * 1024];
    let mut resized = signal(SignalKind::window_change())
        .map_err(|source| Error::Terminal { what: "signals", source })?;
    loop {
        tokio::select! {
            read = stdin.read(&mut buffer) => {
                let length = read
                    .map_err(|source| Error::Terminal { what: "standard input", source })?;
                let sent = match length {
                    0 => input.end().await,
                    _ => input.write(Bytes::copy_from_slice(&buffer[..length])).await,
                };
                // A command may exit without reading. The output then has its exit code, or else the error
                // of the connection, which stays open until then.
                if length == 0 || sent.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            _ = resized.recv(), if tty => {
                if let Ok((width, height)) = crossterm::terminal::size() {
                    input.resize(width, height).await?;
                }
            }
        }
    }
}

/// A guard that keeps the terminal in raw mode until it is dropped.
struct RawMode;

impl RawMode {
    fn enter() -> Result<Self, Error> {
        crossterm::terminal::enable_raw_mode()
            .map_err(|source| Error::Terminal { what: "the terminal", source })?;
        Ok(Self)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = crossterm::terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{Input::*, *};
    use smr_cli_runtime::args::{ClientCommand, Smrctl, SmrctlCommand};

    fn exec(line: &[&str]) -> ExecArgs {
        match Smrctl::parse_from([&["smrctl", "exec"], line].concat()).command {
            SmrctlCommand::Client(ClientCommand::Exec(args)) => args,
            _ => unreachable!(),
        }
    }

    fn parsed(arguments: &[&str]) -> Result<Vec<String>, Error> {
        words(&exec(&[&["containers/a/a-b-1"], arguments].concat()))
    }

    #[test]
    fn stdin_and_tty_flags_behave_as_in_docker() {
        const REPLICA: &str = "containers/a/a-b-1";
        let given = |line: &[&str], stdin, stdout| {
            let Streams { input, tty } = streams(&exec(line), stdin, stdout).unwrap();
            (input, tty)
        };
        for both in [&["-it", REPLICA, "sh"][..], &[REPLICA, "-i", "-t", "--", "sh"]] {
            assert_eq!(given(both, Terminal, true), (true, true), "{both:?}");
            let err = streams(&exec(both), Nothing, true).unwrap_err();
            assert_eq!(err.to_string(), "`-t` requires a terminal, but standard input is not one");
            assert_eq!(err.exit_code(), 2);
        }
        assert_eq!(given(&["-t", REPLICA, "ls"], Terminal, false), (false, true));
        assert_eq!(given(&["-i", REPLICA, "cat"], Nothing, true), (true, false));
        assert_eq!(given(&["--it", REPLICA, "cat"], Terminal, true), (true, true));
        assert_eq!(given(&[REPLICA, "psql"], Data, true), (true, false), "a dump in a pipe");
        assert_eq!(given(&[REPLICA, "sh"], Terminal, true), (true, true));
        assert_eq!(given(&["-T", REPLICA, "sh"], Terminal, true), (true, false));
        assert_eq!(given(&[REPLICA, "pg_dump"], Terminal, false), (false, false), "into a file");
        assert_eq!(given(&[REPLICA, "ls"], Background, true), (false, false));
        assert_eq!(given(&[REPLICA], Terminal, true), (true, true), "a shell at the terminal");
        assert_eq!(given(&[REPLICA], Nothing, true), (false, false));
    }

    #[test]
    fn variables_are_given_or_passed_on() {
        let here = BTreeMap::from([("HERE".to_owned(), "1".to_owned())]);
        let args = exec(&["-e", "A=b=c", "-e", "HERE", "-e", "UNSET", "web", "env", "-e", "B=1"]);
        assert_eq!(variables(&args, &here).unwrap(), ["A=b=c", "HERE=1"]);

        let error = variables(&exec(&["-e", "=hunter2", "web"]), &here).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }

    #[test]
    fn a_service_means_its_first_ready_replica() {
        let replica = |index, state, ready| {
            let key = smr_model::ReplicaKey::new("shop", "web", index);
            ReplicaStatus {
                state,
                ready,
                ..ReplicaStatus::new(key, "n1", 1, jiff::Timestamp::UNIX_EPOCH)
            }
        };
        let all = [
            replica(1, ReplicaState::Stopped, false),
            replica(2, ReplicaState::Running, false),
            replica(3, ReplicaState::Running, true),
            replica(4, ReplicaState::Running, true),
        ];
        let chosen =
            |replicas: &[ReplicaStatus]| first_best(replicas, readiness).unwrap().key.index;
        assert_eq!((chosen(&all), chosen(&all[..2])), (3, 2));
    }

    #[test]
    fn commands_in_every_spelling() {
        let words = |arguments: &[&str]| parsed(arguments).unwrap();
        assert_eq!(words(&[]), ["/bin/sh"]);
        assert_eq!(words(&["-i"]), ["/bin/sh"]);
        assert_eq!(words(&["--c", "ls -l 'a b'", "--it"]), ["ls", "-l", "a b"]);
        assert_eq!(words(&["--", "ls", "-l", "a b"]), ["ls", "-l", "a b"]);
        assert_eq!(words(&["-i", "ls", "-l", "-i"]), ["ls", "-l", "-i"]);
        let err = parsed(&["-c", "ls 'a"]).unwrap_err();
        assert_eq!(err.to_string(), "invalid command `ls 'a`: missing closing quote");
        assert_eq!(err.exit_code(), 2);
    }

    #[test]
    fn exit_codes_that_do_not_fit_mean_failure() {
        assert_eq!(
            (exit_code(0), exit_code(137), exit_code(256), exit_code(-1)),
            (0, 137, 255, 255)
        );
    }
}
