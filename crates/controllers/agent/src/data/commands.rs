//! Runs commands for an operation, and reads their output.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use smr_backups::{Exit, Line, Status};
use smr_engine::{Channel, ExecRequest, ExecSession};
use smr_operations::{Failure, Quote};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use super::{Result, Work, engine_failed};

/// A command that makes no progress for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_mins(15);
/// `restic restore --verify` prints nothing after its summary, while it reads all files again.
const VERIFY_TIMEOUT: Duration = Duration::from_hours(24);
/// The longest line that is read, which is the list of snapshots.
const MAX_LINE: usize = 64 << 20;

/// How a command has ended.
#[derive(Default)]
pub(super) struct ExecOutcome {
    pub(super) code: i64,
    /// The first error about a file, or else its last line of standard error.
    pub(super) error: Quote,
    /// Its first line of standard error that is more than one of PostgreSQL's notices.
    pub(super) first_error: Option<Quote>,
    /// How many files restic could not read or write.
    file_errors: u64,
    /// How many of those were deleted meanwhile.
    vanished_files: u64,
    /// The snapshot that it has saved, and the size of its files.
    pub(super) saved: Option<(String, u64)>,
}

impl ExecOutcome {
    pub(super) fn lacks_only_vanished_files(&self) -> bool {
        self.code == Exit::INCOMPLETE
            && self.file_errors > 0
            && self.file_errors == self.vanished_files
    }

    /// Records a line of standard error. `text` is its readable form.
    fn record_stderr(&mut self, line: &[u8], text: &str) {
        if !text.contains("NOTICE:") {
            self.first_error.get_or_insert_with(|| Quote::new(text));
        }
        // After errors of files, restic's last line only counts them.
        if self.file_errors == self.vanished_files {
            self.error = Quote::new(text);
        }
        if let Some(error @ Line::Error { .. }) = Line::parse(line) {
            self.file_errors += 1;
            self.vanished_files += u64::from(error.is_vanished_file());
        }
    }

    /// Fails unless the exit code is 0.
    pub(super) fn success(self, what: &str) -> Result<Self> {
        match self.code {
            0 => Ok(self),
            code => Err(Failure::Exited { command: what.to_owned(), code, error: self.error }),
        }
    }

    /// Fails unless restic has succeeded.
    pub(super) fn restic_success(self) -> Result<Self> {
        match self.code {
            Exit::WRONG_PASSWORD => Err(Failure::WrongPassword),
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

impl Work<'_> {
    /// Starts a command of the user in another container.
    pub(super) async fn start_in(
        &self,
        id: &str,
        command: &[String],
        stdin: bool,
    ) -> Result<ExecSession> {
        self.mask_replica_secrets().await;
        let request = ExecRequest { command: command.to_vec(), stdin, ..ExecRequest::default() };
        self.jobs.engine.exec(id, request).await.map_err(engine_failed)
    }

    /// Sends the output of one command to another, and returns how both have ended.
    pub(super) async fn pipe(
        &self,
        from: ExecSession,
        mut to: ExecSession,
    ) -> Result<(ExecOutcome, ExecOutcome)> {
        let input = std::mem::replace(&mut to.input, mpsc::channel(1).0);
        // The reader may say nothing for as long as it gets input.
        let mut reader = std::pin::pin!(self.follow(to, Output::Log, Duration::from_hours(24 * 7)));
        let mut writer = std::pin::pin!(self.finish(from, Output::Pipe(input)));
        tokio::select! {
            written = &mut writer => {
                let written = match written {
                    // The reader has exited, and its error says why.
                    Err(Failure::InputNotRead) => match timeout(STALL_TIMEOUT, reader).await {
                        Ok(Ok(read)) if read.code != 0 => return Ok((ExecOutcome::default(), read)),
                        _ => return Err(Failure::InputNotRead),
                    },
                    written => written?,
                };
                let read = timeout(STALL_TIMEOUT * 4, reader).await;
                Ok((written, read.map_err(|_| Failure::Stalled(STALL_TIMEOUT * 4, Quote::default()))??))
            }
            read = &mut reader => match read? {
                read if read.code == 0 => Ok((writer.await?, read)),
                read => Ok((ExecOutcome::default(), read)),
            },
        }
    }

    pub(super) async fn finish(
        &self,
        session: ExecSession,
        output: Output<'_>,
    ) -> Result<ExecOutcome> {
        self.follow(session, output, STALL_TIMEOUT).await
    }

    /// Reads the output of a command until it ends, or makes no progress for `limit`.
    pub(super) async fn follow(
        &self,
        mut session: ExecSession,
        mut output: Output<'_>,
        limit: Duration,
    ) -> Result<ExecOutcome> {
        let mut ended = ExecOutcome::default();
        let mut status = Status::default();
        let mut deadline = Instant::now() + limit;
        let [mut stdout, mut stderr] = [BytesMut::new(), BytesMut::new()];
        let stalled = |ended: &ExecOutcome| Failure::Stalled(limit, ended.error.clone());

        loop {
            let chunk =
                timeout_at(deadline, session.output.next()).await.map_err(|_| stalled(&ended))?;
            let chunk = chunk.transpose().map_err(engine_failed)?;
            let is_last = chunk.is_none();
            match (chunk, &mut output) {
                (Some(chunk), Output::Pipe(to)) if chunk.channel == Channel::Stdout => {
                    let sent =
                        timeout(limit, to.send(chunk.bytes)).await.map_err(|_| stalled(&ended))?;
                    sent.map_err(|_| Failure::InputNotRead)?;
                    deadline = Instant::now() + limit;
                }
                (Some(chunk), _) if chunk.channel == Channel::Stderr => {
                    stderr.extend_from_slice(&chunk.bytes)
                }
                (Some(chunk), _) => stdout.extend_from_slice(&chunk.bytes),
                (None, _) => {}
            }

            for line in take_lines(&mut stderr, is_last)? {
                let text = Line::error_text(&line);
                self.log_output(Channel::Stderr, &text);
                ended.record_stderr(&line, &text);
            }

            for line in take_lines(&mut stdout, is_last)? {
                match (&mut output, Line::parse(&line)) {
                    (Output::Lines(read), _) => read(&line),
                    (_, Some(Line::Status(new))) if new == status => continue,
                    (_, Some(Line::Status(new))) => {
                        status = new;
                        self.advance(new.bytes_done);
                    }
                    (_, Some(Line::Summary { snapshot_id, .. })) if snapshot_id.is_empty() => {
                        deadline = Instant::now() + VERIFY_TIMEOUT;
                        continue;
                    }
                    (_, Some(Line::Summary { snapshot_id, total_bytes_processed })) => {
                        ended.saved = Some((snapshot_id, total_bytes_processed));
                    }
                    _ => self.log_output(Channel::Stdout, &String::from_utf8_lossy(&line)),
                }
                deadline = Instant::now() + limit;
            }

            if is_last {
                drop(output);
                ended.code = session.control.exit_code().await.map_err(engine_failed)?;
                return Ok(ended);
            }
        }
    }
}

/// Takes the complete lines that are not empty, and at the end also the rest.
fn take_lines(rest: &mut BytesMut, is_last: bool) -> Result<Vec<Bytes>> {
    let end = if is_last {
        Some(rest.len())
    } else {
        rest.iter().rposition(|byte| *byte == b'\n').map(|newline| newline + 1)
    };
    let lines = rest.split_to(end.unwrap_or(0)).freeze();
    if rest.len() > MAX_LINE {
        return Err(Failure::LineTooLong(MAX_LINE));
    }
    Ok(lines
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| lines.slice_ref(line))
        .collect())
}
