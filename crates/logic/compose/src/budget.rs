//! Resource limits for loading a project.
//!
//! Small inputs can expand exponentially: a variable that references another ten times, a file that
//! includes two others, a service that extends a large one. Each stays within any limit of its own,
//! so the total is counted here. The unit is bytes rather than seconds, so the same files are
//! rejected on every machine or on none.

use smr_model::MAX_PORTS;

/// Maximum nesting depth of variables, `include` and `extends`.
pub const MAX_DEPTH: usize = 20;
/// Maximum number of services in a project.
pub const MAX_SERVICES: usize = 2_000;

/// Bytes charged for a file lookup, which takes about as long as producing that many.
pub(crate) const LOOKUP_COST: usize = 4 << 10;

/// Size limits of a project. A file is charged each time it is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Number of Compose files, counting every `include` and `extends`.
    pub files: usize,
    /// Total size of those files in bytes.
    pub text: usize,
    /// Bytes produced from those files and the files they reference. Approximates memory use.
    pub produced_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { files: 1_000, text: 8 << 20, produced_bytes: 256 << 20 }
    }
}

/// An exceeded limit, with its error message and hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LimitExceeded {
    pub(crate) message: String,
    pub(crate) hint: &'static str,
}

impl LimitExceeded {
    pub(crate) fn new(message: impl Into<String>, hint: &'static str) -> Self {
        Self { message: message.into(), hint }
    }
}

/// The remaining part of a [`Budget`].
#[derive(Debug, Clone)]
pub(crate) struct BudgetMeter {
    limits: Budget,
    remaining: Budget,
    ports: usize,
    is_exceeded: bool,
}

impl Default for BudgetMeter {
    fn default() -> Self {
        Self::new(Budget::default())
    }
}

impl BudgetMeter {
    pub(crate) fn new(limits: Budget) -> Self {
        Self { limits, remaining: limits, ports: 0, is_exceeded: false }
    }

    /// Returns whether a limit was exceeded. All later charges then fail.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// Charges one Compose file of `text` bytes.
    pub(crate) fn charge_file(&mut self, text: usize) -> Result<(), LimitExceeded> {
        let hint = "a file counts each time it is included or extended; split the project";
        match (self.remaining.files.checked_sub(1), self.remaining.text.checked_sub(text)) {
            _ if self.is_exceeded => Err(self.limit_error()),
            (Some(files), Some(text)) => {
                (self.remaining.files, self.remaining.text) = (files, text);
                Ok(())
            }
            (files, _) => {
                self.is_exceeded = true;
                let limit = match files {
                    None => format!("exceed the limit of {} files", self.limits.files),
                    Some(_) => format!("exceed {} in total", format_size(self.limits.text)),
                };
                Err(LimitExceeded::new(format!("the project's Compose files {limit}"), hint))
            }
        }
    }

    /// Charges `bytes` of produced data.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), LimitExceeded> {
        match self.remaining.produced_bytes.checked_sub(bytes) {
            Some(left) if !self.is_exceeded => {
                self.remaining.produced_bytes = left;
                Ok(())
            }
            _ => {
                self.is_exceeded = true;
                Err(self.limit_error())
            }
        }
    }

    /// Charges the ports of one entry of `ports`.
    pub(crate) fn charge_ports(&mut self, count: usize) -> Result<(), LimitExceeded> {
        self.ports += count;
        if self.ports <= MAX_PORTS {
            return Ok(());
        }
        self.is_exceeded = true;
        let hint = "each port of a range counts; use smaller ranges or `network_mode: host`";
        Err(LimitExceeded::new(format!("the project has more than {MAX_PORTS} ports"), hint))
    }

    /// Returns the number of bytes produced so far.
    pub(crate) fn produced_bytes(&self) -> usize {
        self.limits.produced_bytes - self.remaining.produced_bytes
    }

    fn limit_error(&self) -> LimitExceeded {
        let message = format!(
            "the expanded project exceeds {} here",
            format_size(self.limits.produced_bytes)
        );
        let hint = "variables, anchors, `extends`, port ranges and files multiply its size; split the project";
        LimitExceeded::new(message, hint)
    }
}

fn format_size(bytes: usize) -> String {
    match bytes >> 20 {
        0 => format!("{bytes} bytes"),
        size => format!("{size} MiB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_was_reached_stays_reached() {
        let mut meter = BudgetMeter::new(Budget { files: 2, text: 10, produced_bytes: 100 });
        assert!(meter.charge_file(4).is_ok() && meter.charge(99).is_ok());
        assert_eq!(meter.produced_bytes(), 99);
        let refused = meter.charge_file(7).unwrap_err().message;
        assert_eq!(refused, "the project's Compose files exceed 10 bytes in total");
        assert!(meter.is_exceeded() && meter.charge(0).is_err() && meter.charge_file(0).is_err());
        let mut meter = BudgetMeter::new(Budget { files: 0, ..Budget::default() });
        let refused = meter.charge_file(0).unwrap_err().message;
        assert_eq!(refused, "the project's Compose files exceed the limit of 0 files");
        let refused = BudgetMeter::default().charge(usize::MAX).unwrap_err().message;
        assert_eq!(refused, "the expanded project exceeds 256 MiB here");
    }
}
