//! Writing to standard output and standard error. A broken pipe ends the command silently.
//!
//! Messages quote labels, names and the answers of other programs, and a terminal obeys the escape sequences
//! in those. All text is therefore filtered here; only the methods that take bytes write verbatim.

use std::{
    borrow::Cow,
    fmt::{Display, Write as _},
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

    /// Prints text to standard output.
    pub fn text(&self, text: &str) -> Result<(), Error> {
        self.bytes(escape_controls(text).as_bytes())
    }

    /// Writes bytes to standard output verbatim: a file, a script, or the output of a container.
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
        self.error_text(&format!("{line}\n"));
    }

    /// Prints text to standard error.
    pub fn error_text(&self, text: &str) {
        super::write_stderr(text);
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
        // It has colours, and filters its cells itself.
        self.bytes(table.render_within(self.colour_out, self.width()).as_bytes())
    }

    /// Prints a line of prose. On a terminal it wraps between words, and further lines get `indent` spaces.
    pub fn paragraph(&self, text: &str, indent: usize) -> Result<(), Error> {
        let text = escape_controls(text);
        match self.width() {
            Some(width) => self.line(fill(&text, indent, width.into())),
            None => self.line(text),
        }
    }

    /// Prints a line to standard output, in red if colours are on.
    pub fn alarm(&self, text: &str) -> Result<(), Error> {
        if !self.colour_out {
            return self.line(text);
        }
        self.bytes(format!("\x1b[1;31m{}\x1b[0m\n", escape_controls(text)).as_bytes())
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
        self.bytes(smr_model::value_to_yaml(value).as_bytes())
    }
}

/// Returns whether a terminal acts on the character instead of showing it, or reorders the text around it.
pub(super) fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters other than newlines and tabs. The notation is that of JSON, which so keeps its meaning.
pub(crate) fn escape_controls(text: &str) -> Cow<'_, str> {
    let is_escaped = |it: char| is_control(it) && !matches!(it, '\n' | '\t');
    if !text.contains(is_escaped) {
        return text.into();
    }

    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped.into()
}

/// Wraps text at spaces. A word is never split, because names are pasted into other commands.
pub(super) fn fill(text: &str, indent: usize, width: usize) -> String {
    let indent = " ".repeat(indent);
    let options = textwrap::Options::new(width)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::fill(text, options)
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
            fill("  one   two three-long four", 4, 12),
            "  one   two\n    three-long\n    four"
        );
        assert_eq!(fill("値値値 値値値", 0, 12), "値値値\n値値値");
    }

    #[test]
    fn control_characters_are_escaped_and_json_keeps_its_meaning() {
        let text = "a\x1b]0;title\x07\r\u{9b}\u{202e}\tü\n";
        assert_eq!(escape_controls(text), "a\\u001b]0;title\\u0007\\u000d\\u009b\\u202e\tü\n");

        let json = serde_json::to_string(text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&escape_controls(&json)).unwrap(), text);
    }
}
