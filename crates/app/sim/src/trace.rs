//! The human-readable trace of a simulation.

use std::collections::VecDeque;

use crate::time::Ms;

/// The number of lines kept unless the whole trace is requested.
const MAX_LINES: usize = 120;

/// The trace: its last lines, or all of them.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    lines: VecDeque<String>,
    all: bool,
}

impl Trace {
    pub(crate) fn new(all: bool) -> Self {
        Self { lines: VecDeque::new(), all }
    }

    /// Appends a line, dropping the oldest if the trace is limited.
    pub(crate) fn log(&mut self, now: Ms, node: u64, line: impl FnOnce() -> String) {
        let node = if node == 0 { "world".to_owned() } else { format!("n{node}") };
        let line = format!("{:>9.3} {node:<5} {}", now as f64 / 1000.0, line());
        if !self.all && self.lines.len() >= MAX_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    /// Returns the retained lines as text.
    pub(crate) fn text(&self) -> String {
        let lines: Vec<&str> = self.lines.iter().map(String::as_str).collect();
        lines.join("\n")
    }
}
