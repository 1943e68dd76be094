//! Terminal prompts, including hidden input for passwords.

use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead as _, Read as _, Write as _},
};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::{error::Error, output::Printer};

/// Size limit for input that is expected to be short.
const MAX_INPUT_BYTES: u64 = 1 << 20;

/// Asks for confirmation on standard error. Any answer other than yes aborts.
pub fn confirm(printer: Printer, question: &str) -> Result<(), Error> {
    printer.error_text(&format!("{question} [y/n] "));
    let mut line = String::new();
    let read = io::stdin().lock().read_line(&mut line);
    read.map_err(|source| Error::Terminal { what: "standard input", source })?;
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Error::Aborted),
    }
}

/// Reads standard input as text.
pub fn read_input() -> Result<String, Error> {
    let failed = |source| Error::Terminal { what: "standard input", source };
    let mut bytes = Vec::new();
    io::stdin().lock().take(MAX_INPUT_BYTES).read_to_end(&mut bytes).map_err(failed)?;
    smr_model::decode_text(bytes)
        .map_err(|why| failed(io::Error::new(io::ErrorKind::InvalidData, why)))
}

/// Opens the controlling terminal, regardless of redirections.
pub fn terminal() -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open("/dev/tty")
}

/// Prompts and reads the answer. `is_hidden` disables echo.
pub fn ask(
    terminal: &File,
    question: &str,
    is_hidden: bool,
    read: impl FnOnce(&File) -> io::Result<String>,
) -> io::Result<String> {
    let mut writer = terminal;
    // Disable echo before prompting, so that input typed right after the prompt is neither shown
    // nor flushed.
    let hidden = if is_hidden { Some(EchoGuard::new(terminal)?) } else { None };
    write!(writer, "{question}")?;
    let answer = read(terminal);
    if hidden.is_some() {
        drop(hidden);
        writeln!(writer)?;
    }
    answer
}

/// A guard that disables terminal echo until it is dropped.
struct EchoGuard<'a> {
    terminal: &'a File,
    original: Termios,
}

impl<'a> EchoGuard<'a> {
    fn new(terminal: &'a File) -> io::Result<Self> {
        let before = tcgetattr(terminal)?;
        let mut no_echo = before.clone();
        no_echo.local_modes.remove(LocalModes::ECHO);
        tcsetattr(terminal, OptionalActions::Flush, &no_echo)?;
        Ok(Self { terminal, original: before })
    }
}

impl Drop for EchoGuard<'_> {
    fn drop(&mut self) {
        let _ = tcsetattr(self.terminal, OptionalActions::Now, &self.original);
    }
}
