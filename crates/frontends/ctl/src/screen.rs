//! Lines of progress on standard error, which change in place on a terminal.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use smr_cli_runtime::output::Printer;

/// Maximum number of lines drawn at a time.
const MAX_LINES: usize = 20;

/// The lines disappear when it is dropped.
pub(crate) struct Screen {
    pub(crate) printer: Printer,
    /// Whether lines can change. Elsewhere, as in the log of a pipeline, nothing is drawn.
    pub(crate) redraws: bool,
    lines: MultiProgress,
    bars: Vec<ProgressBar>,
}

impl Screen {
    pub(crate) fn new(printer: Printer) -> Self {
        let lines = MultiProgress::new();
        Self { printer, redraws: !lines.is_hidden(), lines, bars: Vec::new() }
    }

    /// Prints a line that stays, above those that change.
    pub(crate) fn note(&self, line: &str) {
        self.lines.suspend(|| self.printer.note(line.replace('\n', " ")));
    }

    pub(crate) fn draw(&mut self, lines: &[String]) {
        let lines = &lines[lines.len().saturating_sub(MAX_LINES)..];

        for bar in self.bars.drain(lines.len().min(self.bars.len())..) {
            bar.finish_and_clear();
            self.lines.remove(&bar);
        }
        while self.bars.len() < lines.len() {
            let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
            self.bars.push(self.lines.add(ProgressBar::no_length().with_style(style)));
        }
        for (bar, line) in self.bars.iter().zip(lines) {
            // A terminal would obey escape sequences.
            bar.set_message(line.replace(char::is_control, " "));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.draw(&[]);
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.clear();
    }
}
