//! Runs commands for an operation, and reads their output.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use smr_backups::{Exit, Line, Listing, Status};
use smr_engine::{Channel, ExecRequest, ExecSession};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use super::{Operation, Step, failed, words};

/// A command that makes no progress for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_mins(15);
/// How long a target may take to list its snapshots. restic itself retries for 15 minutes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest line that is read, which is the list of snapshots.
const MAX_LINE: usize = 64 << 20;
/// The most characters of a command's error in a message.
const MAX_ERROR: usize = 400;

/// How a command has ended.
#[derive(Default)]
pub(super) struct Ended {
    pub(super) code: i64,
    /// Its first error of a file, or else its last line of standard error.
    error: String,
    /// The snapshot that it has saved, and the size of its files.
    pub(super) saved: Option<(String, u64)>,
}

impl Ended {
    /// Fails unless the exit code is 0.
    pub(super) fn success(self, what: &str) -> Step<Self> {
        let Self { code, error, .. } = &self;
        match code {
            0 => Ok(self),
            _ => Err(format!("{what} exited with code {code}: {error}")
                .trim_end_matches([':', ' '])
                .to_owned()),
        }
    }

    /// Fails unless restic has succeeded.
    pub(super) fn of_restic(self) -> Step<Self> {
        match self.code {
            Exit::WRONG_PASSWORD => {
                Err("the target's password does not open the repository".to_owned())
            }
            _ => self.success("restic"),
        }
    }
}

/// Where the standard output of a command goes.
pub(super) enum Output<'a> {
    /// Into the log, or into the progress if it is restic's JSON.
    Log,
    /// To a function, line by line.
    Lines(&'a mut (dyn FnMut(&[u8]) + Send)),
    /// To the input of another command.
    Pipe(mpsc::Sender<Bytes>),
}

impl Operation<'_> {
    /// Starts a command in the helper. Only it gets the credentials, so no container's settings have them.
    pub(super) async fn start_in_helper(
        &self,
        command: Vec<String>,
        stdin: bool,
    ) -> Step<ExecSession> {
        let env = self.repository.variables.clone();
        let request = ExecRequest { command, env, stdin, ..ExecRequest::default() };
        self.jobs
            .engine
            .exec(&self.container_name("helper"), request)
            .await
            .map_err(|it| failed(&it))
    }

    pub(super) async fn start_restic(
        &self,
        arguments: &[String],
        stdin: bool,
    ) -> Step<ExecSession> {
        self.start_in_helper(self.repository.command(arguments), stdin).await
    }

    /// Starts a command of the user in another container.
    pub(super) async fn start_in(
        &self,
        id: &str,
        command: &[String],
        stdin: bool,
    ) -> Step<ExecSession> {
        let request = ExecRequest { command: command.to_vec(), stdin, ..ExecRequest::default() };
        self.jobs.engine.exec(id, request).await.map_err(|it| failed(&it))
    }

    /// Runs a command in the helper, and returns its last line.
    pub(super) async fn in_helper(&self, command: &[String]) -> Step<String> {
        let (session, mut last) =
            (self.start_in_helper(command.to_vec(), false).await?, String::new());
        let mut keep = |line: &[u8]| last = String::from_utf8_lossy(line).into_owned();
        let ended = self.follow(session, Output::Lines(&mut keep), STALL_TIMEOUT).await?;
        ended.success(&format!("`{}` in the helper", command[0]))?;
        Ok(last)
    }

    /// Runs restic. If the repository is locked, removes the locks of dead processes and waits for others.
    pub(super) async fn try_restic(&self, arguments: &[String], input: &str) -> Step<Ended> {
        let run = async |arguments: &[String], input: &str| {
            let mut session = self.start_restic(arguments, !input.is_empty()).await?;
            let sender = std::mem::replace(&mut session.input, mpsc::channel(1).0);
            let _ = sender.send(Bytes::copy_from_slice(input.as_bytes())).await;
            drop(sender);
            self.finish(session, Output::Log).await
        };
        let ended = run(arguments, input).await?;
        if ended.code != Exit::LOCKED {
            return Ok(ended);
        }
        run(&words("unlock"), "").await?;
        run(&[&words("--retry-lock 10m"), arguments].concat(), input).await
    }

    pub(super) async fn restic(&self, arguments: &[String]) -> Step<Ended> {
        self.try_restic(arguments, "").await?.of_restic()
    }

    /// Lists the snapshots. A missing repository has none, and is created if `creates`.
    pub(super) async fn open_repository(&self, creates: bool) -> Step<Listing> {
        let (session, mut listing) =
            (self.start_restic(&words("snapshots --json --no-lock"), false).await?, None);
        let mut read = |line: &[u8]| listing = Some(Listing::parse(line));
        let ended = self.follow(session, Output::Lines(&mut read), CONTACT_TIMEOUT).await;
        let ended = ended.map_err(|why| format!("the target does not respond: {why}"))?;
        if ended.code != Exit::NO_REPOSITORY {
            ended.of_restic()?;
            return listing.unwrap_or_else(|| Listing::parse(b""));
        }
        if creates {
            self.enter("creating the repository");
            let session = self.start_restic(&words("init"), false).await?;
            self.follow(session, Output::Log, CONTACT_TIMEOUT).await?.of_restic()?;
        }
        Ok(Listing::default())
    }

    /// Sends the output of one command to another, and returns how both have ended.
    pub(super) async fn pipe(
        &self,
        from: ExecSession,
        mut to: ExecSession,
    ) -> Step<(Ended, Ended)> {
        let input = std::mem::replace(&mut to.input, mpsc::channel(1).0);
        // The reader may say nothing for as long as it gets input.
        let mut reader = std::pin::pin!(self.follow(to, Output::Log, Duration::from_hours(24 * 7)));
        let mut writer = std::pin::pin!(self.finish(from, Output::Pipe(input)));
        tokio::select! {
            written = &mut writer => {
                let written = written?;
                let read = timeout(STALL_TIMEOUT * 4, reader).await;
                Ok((written, read.map_err(|_| "the command did not end with its input")??))
            }
            read = &mut reader => match read? {
                read if read.code == 0 => Ok((writer.await?, read)),
                read => Ok((Ended::default(), read)),
            },
        }
    }

    pub(super) async fn finish(&self, session: ExecSession, output: Output<'_>) -> Step<Ended> {
        self.follow(session, output, STALL_TIMEOUT).await
    }

    /// Reads the output of a command until it ends, or makes no progress for `limit`.
    async fn follow(
        &self,
        mut session: ExecSession,
        mut output: Output<'_>,
        limit: Duration,
    ) -> Step<Ended> {
        let (mut ended, mut status, mut has_file_error) =
            (Ended::default(), Status::default(), false);
        let (mut deadline, mut rests) =
            (Instant::now() + limit, [BytesMut::new(), BytesMut::new()]);
        let stalled = |ended: &Ended| {
            format!("no progress for {} s. {}", limit.as_secs(), ended.error).trim_end().to_owned()
        };
        loop {
            let chunk =
                timeout_at(deadline, session.output.next()).await.map_err(|_| stalled(&ended))?;
            let chunk = chunk.transpose().map_err(|it| failed(&it))?;
            let is_last = chunk.is_none();
            match (chunk, &mut output) {
                (Some(chunk), Output::Pipe(to)) if chunk.channel == Channel::Stdout => {
                    let sent =
                        timeout(limit, to.send(chunk.bytes)).await.map_err(|_| stalled(&ended))?;
                    sent.map_err(|_| "the command did not read all of its input")?;
                    deadline = Instant::now() + limit;
                }
                (Some(chunk), _) => {
                    rests[usize::from(chunk.channel == Channel::Stderr)]
                        .extend_from_slice(&chunk.bytes);
                }
                (None, _) => {}
            }
            for line in take_lines(&mut rests[1], is_last)? {
                let text = Line::error_text(&line);
                self.note(Channel::Stderr, &text);
                // After errors of files, restic's last line only counts them.
                if !has_file_error {
                    ended.error = self.target.mask.hide(&text).0.chars().take(MAX_ERROR).collect();
                    has_file_error = matches!(Line::parse(&line), Some(Line::Error { .. }));
                }
            }
            for line in take_lines(&mut rests[0], is_last)? {
                match (&mut output, Line::parse(&line)) {
                    (Output::Lines(read), _) => read(&line),
                    (_, Some(Line::Status(new))) if new == status => continue,
                    (_, Some(Line::Status(new))) => {
                        status = new;
                        self.advance(new.bytes_done);
                    }
                    (_, Some(Line::Summary { snapshot_id, total_bytes_processed })) => {
                        ended.saved = Some((snapshot_id, total_bytes_processed));
                    }
                    _ => self.note(Channel::Stdout, &String::from_utf8_lossy(&line)),
                }
                deadline = Instant::now() + limit;
            }
            if is_last {
                drop(output);
                ended.code = session.control.exit_code().await.map_err(|it| failed(&it))?;
                return Ok(ended);
            }
        }
    }
}

/// Takes the complete lines that are not empty, and at the end also the rest.
fn take_lines(rest: &mut BytesMut, is_last: bool) -> Step<Vec<Bytes>> {
    let end = if is_last {
        Some(rest.len())
    } else {
        rest.iter().rposition(|it| *it == b'\n').map(|it| it + 1)
    };
    let lines = rest.split_to(end.unwrap_or(0)).freeze();
    if rest.len() > MAX_LINE {
        return Err(format!("a line of output is longer than {} MiB", MAX_LINE >> 20));
    }
    Ok(lines
        .split(|it| *it == b'\n')
        .filter(|it| !it.is_empty())
        .map(|it| lines.slice_ref(it))
        .collect())
}
