//! Running shell commands in another machine, and the virtio port that carries them to a VM.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use crate::wait;

/// The timeout for one command.
const COMMAND: Duration = Duration::from_mins(5);

/// A machine that runs shell commands as root.
pub trait Shell {
    /// Runs a command and returns its exit code and combined stdout and stderr.
    fn run(&mut self, line: &str) -> Result<(i32, String)>;

    /// Returns the last lines of the console.
    fn console(&self) -> String;

    /// Runs a command and returns its output. Fails on a nonzero exit code.
    fn sh(&mut self, line: &str) -> Result<String> {
        let (code, printed) = self.run(line).with_context(|| format!("`{line}` in the machine"))?;
        if code != 0 {
            bail!("`{line}` in the machine ended with {code}: {}", printed.trim());
        }
        Ok(printed)
    }

    /// Retries a command until it succeeds and prints `expected`, and returns its output.
    fn until(&mut self, line: &str, expected: &str, limit: Duration) -> Result<String> {
        wait(&format!("`{line}` to print `{expected}`"), limit, || match self.run(line) {
            Ok((0, printed)) if printed.contains(expected) => Ok(printed),
            other => Err(format!("{other:?}")),
        })
        .with_context(|| self.console())
    }
}

/// A shell on a virtio port.
pub(super) struct Port {
    stream: BufReader<UnixStream>,
}

impl Port {
    /// Waits until a shell answers.
    pub(super) fn open(stream: UnixStream, limit: Duration) -> Result<Self> {
        let mut port = Self { stream: BufReader::new(stream) };
        port.wait_shell(limit)?;
        Ok(port)
    }

    pub(super) fn run(&mut self, line: &str) -> Result<(i32, String)> {
        const END: &str = "~end-of-command~";
        writeln!(self.stream.get_mut(), "{{ {line}\n}} 2>&1 </dev/null 3<&-; echo \"{END} $?\"")?;
        let mut printed = String::new();
        loop {
            let text = self.line()?;
            match text.split_once(END) {
                Some((before, code)) => {
                    printed.push_str(before);
                    return Ok((code.trim().parse()?, printed));
                }
                None => printed.push_str(&text),
            }
        }
    }

    fn line(&mut self) -> Result<String> {
        let mut text = Vec::new();
        if self.stream.read_until(b'\n', &mut text)? == 0 {
            bail!("the machine ended");
        }
        Ok(String::from_utf8_lossy(&text).replace('\r', ""))
    }

    /// Repeats a probe until the shell answers, since input sent before it listens is lost.
    fn wait_shell(&mut self, limit: Duration) -> Result<()> {
        self.stream.get_ref().set_read_timeout(Some(Duration::from_secs(1)))?;
        let mut heard = Vec::new();
        wait("the machine's shell", limit, || {
            let asked = writeln!(self.stream.get_mut(), "echo ~ready~");
            let read = self.stream.read_until(b'\n', &mut heard);
            let is_there = heard.windows(7).any(|window| window == b"~ready~");
            if is_there { Ok(()) } else { Err(format!("{asked:?}, {read:?}")) }
        })?;
        self.stream.get_ref().set_read_timeout(Some(COMMAND))?;
        writeln!(self.stream.get_mut(), "echo ~steady~")?;
        while !self.line()?.contains("~steady~") {}
        Ok(())
    }
}
