//! The format of a service's log stream.
//!
//! The logs of all tasks are interleaved, and clients treat each frame as one line with its own
//! details. The output therefore consists of whole lines.

use jiff::Timestamp;

/// The length at which lines are split. Engines already split lines at 16 KiB, except in TTY
/// output.
const MAX_LINE_BYTES: usize = 64 << 10;
const HEADER_BYTES: usize = 8;

/// The format of a log stream to a client.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogFormat {
    /// Whether the stream is raw TTY output instead of multiplexed frames.
    pub is_terminal: bool,
    /// Whether each line begins with a timestamp.
    pub has_timestamps: bool,
    /// Whether each line has attributes (`--details`), which follow the timestamp.
    pub has_details: bool,
}

impl LogFormat {
    /// Appends a message as whole lines. Each gets those prefixes that this format has: the time, the
    /// container's attributes, and the task's details.
    pub fn write(self, stream: u8, prefixes: [&[u8]; 3], message: &[u8], out: &mut Vec<u8>) {
        let [time, attributes, details] = prefixes;

        let lines = message.split_inclusive(|byte| *byte == b'\n');
        for line in lines.flat_map(|line| line.chunks(MAX_LINE_BYTES)) {
            let header = out.len();
            if !self.is_terminal {
                out.extend_from_slice(&[stream, 0, 0, 0, 0, 0, 0, 0]);
            }
            if self.has_timestamps && !time.is_empty() {
                out.extend_from_slice(time);
                out.push(b' ');
            }
            if self.has_details {
                // The task's details go last. Clients keep the last value of a duplicate key, so a
                // container's label cannot attribute the line to another task.
                out.extend_from_slice(attributes);
                out.extend((!attributes.is_empty()).then_some(b','));
                out.extend_from_slice(details);
                out.push(b' ');
            }
            out.extend_from_slice(line);
            if !self.is_terminal {
                let size = (out.len() - header - HEADER_BYTES) as u32;
                out[header + 4..header + HEADER_BYTES].copy_from_slice(&size.to_be_bytes());
            }
        }
    }
}

/// Reads the parameter `since`: seconds, with an optional fraction.
pub fn parse_since(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanoseconds = format!("{fraction:0<9.9}").parse().ok()?;

    Timestamp::new(seconds.parse().ok()?, nanoseconds).ok()
}

/// Returns the attributes from which clients identify the task that logged a line.
pub fn task_details(node: &str, service: &str, task: &str) -> String {
    const PREFIX: &str = "com.docker.swarm";
    format!("{PREFIX}.node.id={node},{PREFIX}.service.id={service},{PREFIX}.task.id={task}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: LogFormat =
        LogFormat { is_terminal: false, has_timestamps: true, has_details: true };
    const TERMINAL: LogFormat =
        LogFormat { is_terminal: true, has_timestamps: false, has_details: false };

    fn frame(stream: u8, text: &str) -> Vec<u8> {
        [&[stream, 0, 0, 0], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
    }

    #[test]
    fn each_line_gets_a_frame_and_details_unless_it_is_for_a_terminal() {
        let written = |format: LogFormat| {
            let mut out = Vec::new();
            format.write(2, [b"now", b"k=v", b"t=1"], b"a\nb\n", &mut out);
            out
        };
        let lines = |prefix| ["a", "b"].map(|it| frame(2, &format!("{prefix}{it}\n"))).concat();

        assert_eq!(written(ALL), lines("now k=v,t=1 "));
        assert_eq!(written(LogFormat::default()), lines(""));
        assert_eq!(written(TERMINAL), b"a\nb\n");
    }

    #[test]
    fn since_keeps_all_digits_of_its_fraction() {
        assert_eq!(parse_since("1800000000.000000001"), Timestamp::new(1_800_000_000, 1).ok());
        assert_eq!(parse_since("5.25"), Timestamp::new(5, 250_000_000).ok());
        assert_eq!(parse_since("5"), Timestamp::from_second(5).ok());
        assert_eq!(parse_since(""), None);
    }
}
