//! Reports the progress of a run.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::protocol::{Facts, Line};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time between two lines during a wait, so that a client can distinguish a wait from a
/// lost connection.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Sends lines, and remembers whether the host was changed.
pub(crate) struct Report<'a> {
    output: &'a mut dyn FnMut(Line),
    last_line: Instant,
    changed: bool,
}

impl<'a> Report<'a> {
    pub(crate) fn new(output: &'a mut dyn FnMut(Line)) -> Self {
        Self { output, last_line: Instant::now(), changed: false }
    }

    pub(crate) fn send(&mut self, line: Line) {
        self.last_line = Instant::now();
        (self.output)(line);
    }

    /// Announces a change to the host.
    pub(crate) fn change(&mut self, what: &str) {
        self.changed = true;
        self.send(Line::Step(what.to_owned()));
    }

    pub(crate) fn note(&mut self, text: &str) {
        self.send(Line::Note(text.to_owned()));
    }

    /// Sleeps for one polling interval, after sending a heartbeat if one is due.
    pub(crate) fn pause(&mut self) {
        if self.last_line.elapsed() >= HEARTBEAT {
            self.send(Line::Output(String::new()));
        }
        thread::sleep(POLL_INTERVAL);
    }

    /// Polls until `is_done`, and returns false on a timeout. `what` is announced only if there is
    /// something to wait for.
    pub(crate) fn wait(
        &mut self,
        what: &str,
        timeout: Duration,
        is_done: &mut dyn FnMut() -> bool,
    ) -> bool {
        let start = Instant::now();
        if is_done() {
            return true;
        }
        self.send(Line::Step(what.to_owned()));
        while start.elapsed() < timeout {
            self.pause();
            if is_done() {
                return true;
            }
        }
        false
    }

    pub(crate) fn finish(&mut self, facts: Facts) {
        self.send(Line::Facts(facts));
        self.send(Line::Done { changed: self.changed });
    }
}
