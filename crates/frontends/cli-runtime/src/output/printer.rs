//! Writing to standard output and standard error. A broken pipe ends the command silently.

use std::{
    fmt::Display,
    io::{self, IsTerminal as _, Write as _},
};

use serde::Serialize;

use super::Table;
use crate::error::Error;

/// Writes results to standard output and everything else to standard error.
#[derive(Debug, Clone, Copy)]
pub struct Printer {
    colour_out: bool,
    terminal: bool,
}

#[allow(
    clippy::unused_self,
    reason = "taking `self` ensures that all output goes through a printer"
)]
impl Printer {
    /// Creates a printer for the standard streams.
    pub fn new(choice: clap::ColorChoice) -> Self {
        let terminal = io::stdout().is_terminal();
        Self { colour_out: colours(choice, terminal), terminal }
    }

    /// Returns whether standard output is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Prints a line to standard output.
    pub fn line(&self, line: impl Display) -> Result<(), Error> {
        self.text(&format!("{line}\n"))
    }

    /// Writes text to standard output verbatim.
    pub fn text(&self, text: &str) -> Result<(), Error> {
        self.bytes(text.as_bytes())
    }

    /// Writes bytes to standard output verbatim.
    pub fn bytes(&self, bytes: &[u8]) -> Result<(), Error> {
        let mut out = io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush()).map_err(stdout_error)
    }

    /// Writes bytes to standard error verbatim, ignoring write errors.
    pub fn error_bytes(&self, bytes: &[u8]) {
        let mut err = io::stderr().lock();
        let _ = err.write_all(bytes).and_then(|()| err.flush());
    }

    /// Prints a progress or status line to standard error.
    pub fn note(&self, line: impl Display) {
        self.error_bytes(format!("{line}\n").as_bytes());
    }

    /// Prints lines to standard output.
    pub fn lines<T: Display>(&self, lines: impl IntoIterator<Item = T>) -> Result<(), Error> {
        let mut text = String::new();
        for line in lines {
            text.push_str(&format!("{line}\n"));
        }
        self.text(&text)
    }

    /// Prints a table.
    pub fn table(&self, table: &Table) -> Result<(), Error> {
        self.text(&table.render_within(self.colour_out, self.width()))
    }

    /// Prints a line of prose. On a terminal it wraps between words, and further lines get `indent` spaces.
    pub fn paragraph(&self, text: &str, indent: usize) -> Result<(), Error> {
        self.line(wrapped(text, indent, self.width().map_or(usize::MAX, usize::from)))
    }

    /// Returns a text in red, if colours are on.
    pub fn alarming(&self, text: &str) -> String {
        if self.colour_out { format!("\x1b[1;31m{text}\x1b[0m") } else { text.to_owned() }
    }

    /// Returns the columns of the terminal on standard output.
    fn width(self) -> Option<u16> {
        let size = self.terminal.then(|| rustix::termios::tcgetwinsize(io::stdout()).ok())??;
        Some(size.ws_col).filter(|columns| *columns > 0)
    }

    /// Prints indented JSON.
    pub fn json(&self, value: &impl Serialize) -> Result<(), Error> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|err| Error::Serialise { format: "JSON", source: err.into() })?;
        self.line(text)
    }

    /// Prints `prefix`, then single-line JSON.
    pub fn json_line(&self, prefix: &str, value: &impl Serialize) -> Result<(), Error> {
        let text = serde_json::to_string(value)
            .map_err(|err| Error::Serialise { format: "JSON", source: err.into() })?;
        self.line(format_args!("{prefix}{text}"))
    }

    /// Prints YAML.
    pub fn yaml(&self, value: &impl Serialize) -> Result<(), Error> {
        self.text(&smr_model::value_to_yaml(value))
    }
}

/// Replaces spaces with line breaks, so that no line but one with a single word exceeds `width`.
pub(super) fn wrapped(text: &str, indent: usize, width: usize) -> String {
    let (mut result, mut column) = (String::new(), 0);

    for (index, word) in text.split(' ').enumerate() {
        let length = word.chars().count();
        if column > indent && column + 1 + length > width {
            result.push('\n');
            result.push_str(&" ".repeat(indent));
            column = indent;
        } else if index > 0 {
            result.push(' ');
            column += 1;
        }
        result.push_str(word);
        column += length;
    }
    result
}

fn stdout_error(source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::BrokenPipe => Error::BrokenPipe,
        _ => Error::Terminal { what: "standard output", source },
    }
}

/// Returns whether to use colours on a stream.
fn colours(choice: clap::ColorChoice, is_terminal: bool) -> bool {
    match choice {
        clap::ColorChoice::Always => true,
        clap::ColorChoice::Never => false,
        clap::ColorChoice::Auto => {
            is_terminal
                && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
                && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_wraps_between_words_and_keeps_its_spaces() {
        assert_eq!(
            wrapped("  one   two three-long four", 4, 12),
            "  one   two\n    three-long\n    four"
        );
        assert_eq!(wrapped("  one   two", 4, usize::MAX), "  one   two");
    }
}
