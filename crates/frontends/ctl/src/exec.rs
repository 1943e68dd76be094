//! `exec` and `run`: run a command in a replica's container, or in a new one-off container.

use std::io::{self, IsTerminal as _};

use bytes::Bytes;
use futures_util::StreamExt as _;
use rustix::fs::FileType;
use smr_cli_runtime::{
    args::{ExecArgs, RunArgs},
    error::Error,
    settings::Settings,
};
use smr_client::{Client, Exec, ExecInput, ExecOutput, LogSource};
use smr_wire::{ExecQuery, ReplicaQuery};
use tokio::{
    io::AsyncReadExt as _,
    signal::unix::{SignalKind, signal},
};

use super::{
    Outcome,
    replica::{ResolvedReplicas, with_replica, with_replicas},
};

/// Runs a command in a replica's container and returns its exit code.
pub(crate) async fn exec(settings: &Settings, args: &ExecArgs) -> Outcome {
    let query = query(args)?;

    let exec = with_replica(settings, &args.replica.replica, async |client, group, replica| {
        client.exec(group, replica, &query).await
    });
    forward_io(settings, exec.await?, &query).await
}

/// Runs a command in a one-off container next to a replica. For an object, uses the first replica
/// whose node is up.
pub(crate) async fn run(settings: &Settings, args: RunArgs) -> Outcome {
    let query = ExecQuery { entrypoint: args.entrypoint, ..query(&args.exec)? };
    let start = async |client: &Client, group: &str, replica: &str| {
        client.run(group, replica, &query).await
    };
    let exec = match with_replicas(settings, &args.exec.replica.replica, &start).await? {
        ResolvedReplicas::One(exec) => exec,
        ResolvedReplicas::Object(replicas) => {
            let (client, first) = (settings.client()?, &replicas[0]);
            let of_object =
                ReplicaQuery { group: Some(first.group.clone()), name: Some(first.name.clone()) };
            let statuses = client.replicas(&of_object).await?.items;
            let reachable = statuses.iter().find(|it| it.node_id != 0 && !it.node_down);
            let key = reachable.map_or(first, |it| &it.key);
            start(&client, &key.group, &key.generated_name()).await?
        }
    };
    forward_io(settings, exec, &query).await
}

fn query(args: &ExecArgs) -> Result<ExecQuery, Error> {
    let command = words(args)?;
    let Streams { input, tty } = streams(args, Input::detect(), io::stdout().is_terminal())?;
    let size = tty.then(crossterm::terminal::size).and_then(Result::ok);
    Ok(ExecQuery {
        command: serde_json::to_string(&command)
            .expect("a list of strings always serializes to JSON"),
        tty,
        stdin: input,
        user: args.user.clone(),
        entrypoint: None,
        width: size.map(|(width, _)| width),
        height: size.map(|(_, height)| height),
    })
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
    /// A pipe, socket or file, which may have data now or later.
    Data,
    /// `/dev/null` or another device, or nothing.
    Nothing,
}

impl Input {
    fn detect() -> Self {
        let stdin = io::stdin();
        match rustix::fs::fstat(&stdin).map(|it| FileType::from_raw_mode(it.st_mode)) {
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

/// Decides which streams to attach. The default shell is interactive when run on a terminal.
/// Data is always forwarded, as in Compose: an import that read nothing would look like a success.
fn streams(args: &ExecArgs, stdin: Input, stdout: bool) -> Result<Streams, Error> {
    if args.tty && stdin != Input::Terminal {
        return Err(Error::usage(
            "`-t` requires a terminal, but standard input is not one",
            "omit `-t`; `-i` alone forwards standard input",
        ));
    }
    if args.no_tty {
        return Ok(Streams { input: true, tty: false });
    }
    let terminal = stdin == Input::Terminal && stdout;
    let shell = args.command.is_none() && args.words.is_empty();
    let input = args.interactive || stdin == Input::Data || (shell && terminal);
    Ok(Streams { input, tty: args.tty || (input && terminal) })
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
        assert_eq!(given(&[REPLICA, "ls"], Terminal, true), (false, false));
        assert_eq!(given(&[REPLICA], Terminal, true), (true, true), "a shell at the terminal");
        assert_eq!(given(&[REPLICA], Nothing, true), (false, false));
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
