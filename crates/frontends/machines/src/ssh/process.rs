//! Runs a local program with a timeout and a limit on its output size.

use std::{
    io::{self, Read, Write as _},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    thread,
    time::{Duration, Instant},
};

/// Limit for each output stream of a command.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
/// How often to check whether the program has exited while its pipes are still open. A child
/// process that outlives it, such as the `ssh` for a jump host, can keep them open.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The result of a command that finished within the limits.
#[derive(Default)]
pub struct Output {
    /// The exit code; 255 if a signal ended it.
    pub code: i32,
    /// Standard output. It is untrusted: show it through [`super::printable`].
    pub stdout: String,
    /// Standard error, equally untrusted.
    pub stderr: String,
}

/// The input of a command.
pub(crate) type Input = Box<dyn Read + Send>;

/// Runs `command`, and passes each complete line of its standard output to `on_line`. Fails with
/// `TimedOut` or `FileTooLarge` after killing a program that exceeds a limit.
pub(crate) fn run(
    command: &mut Command,
    input: Option<Input>,
    timeout: Duration,
    on_line: &mut dyn FnMut(&str),
) -> io::Result<Output> {
    command.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() });
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let (Some(mut input), Some(mut stdin)) = (input, child.stdin.take()) {
        // Write errors are ignored: if the program stops reading, its exit code reports the
        // failure.
        thread::spawn(move || io::copy(&mut input, &mut stdin).and_then(|_| stdin.flush()));
    }
    let output = collect(&mut child, Instant::now() + timeout, on_line);
    if output.is_err() {
        let _ = child.kill();
        let _ = child.wait();
    }
    output
}

fn collect(
    child: &mut Child,
    deadline: Instant,
    on_line: &mut dyn FnMut(&str),
) -> io::Result<Output> {
    let (sender, chunks) = mpsc::sync_channel(16);
    forward(Box::new(child.stdout.take().expect("it is piped")), 0, sender.clone());
    forward(Box::new(child.stderr.take().expect("it is piped")), 1, sender);
    let mut streams = [Vec::new(), Vec::new()];
    let (mut line_start, mut status) = (0, None);
    let status = loop {
        if Instant::now() >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match chunks.recv_timeout(EXIT_CHECK_INTERVAL) {
            Ok((index, chunk)) => {
                let stream = &mut streams[index];
                for byte in chunk {
                    stream.push(byte);
                    if index == 0 && byte == b'\n' {
                        on_line(String::from_utf8_lossy(&stream[line_start..]).trim_end());
                        line_start = stream.len();
                    }
                }
                if stream.len() > MAX_OUTPUT_BYTES {
                    return Err(io::ErrorKind::FileTooLarge.into());
                }
            }
            // After the program exits, wait one more interval for output that is still in the
            // pipes.
            Err(RecvTimeoutError::Timeout) => match status {
                Some(status) => break status,
                None => status = child.try_wait()?,
            },
            Err(RecvTimeoutError::Disconnected) => match child.try_wait()? {
                Some(status) => break status,
                None => thread::sleep(Duration::from_millis(2)),
            },
        }
    };
    let [stdout, stderr] = streams.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Ok(Output { code: status.code().unwrap_or(255), stdout, stderr })
}

fn forward(mut pipe: Input, index: usize, sender: SyncSender<(usize, Vec<u8>)>) {
    thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(length @ 1..) = pipe.read(&mut buffer) {
            if sender.send((index, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str, timeout: Duration, lines: &mut Vec<String>) -> io::Result<Output> {
        let input = Some(Box::new(&b"a\nb"[..]) as Input);
        run(Command::new("sh").args(["-c", script]), input, timeout, &mut |line| {
            lines.push(line.to_owned());
        })
    }

    #[test]
    fn input_output_and_exit_code_are_passed_on() {
        let mut lines = Vec::new();
        let output = sh("cat; echo e >&2; exit 3", Duration::from_hours(1), &mut lines).unwrap();
        assert_eq!((output.code, &*output.stdout, &*output.stderr), (3, "a\nb", "e\n"));
        assert_eq!(lines, ["a"]);
    }

    #[test]
    fn a_program_that_exceeds_a_limit_is_killed() {
        let kind = |script, timeout| sh(script, timeout, &mut Vec::new()).err().map(|it| it.kind());
        assert_eq!(kind("exec sleep 1000", Duration::ZERO), Some(io::ErrorKind::TimedOut));
        let endless = kind("exec cat /dev/zero", Duration::from_hours(1));
        assert_eq!(endless, Some(io::ErrorKind::FileTooLarge));
    }
}
