//! Converts the log stream of one container into its part of a service's log stream.
//!
//! The logs of all tasks are interleaved, and clients treat each frame as one line with its own
//! details. The output therefore consists of whole lines, regardless of how the input is chunked.

use jiff::Timestamp;

/// The length at which lines are split. Engines already split lines at 16 KiB, except in TTY
/// output.
const MAX_LINE_BYTES: usize = 64 << 10;
/// The maximum size of an engine's frame.
const MAX_FRAME_BYTES: usize = 4 << 20;
const HEADER_BYTES: usize = 8;
const STDOUT: u8 = 1;
const SYSTEM_ERROR: u8 = 3;

/// The format of a log stream, either from an engine or to a client.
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

/// The state of the conversion of one stream.
#[derive(Debug)]
pub struct LogConverter {
    input: LogFormat,
    output: LogFormat,
    /// The buffered start of an incomplete frame or line.
    held: Vec<u8>,
    /// The time of the last line, if the input has timestamps.
    pub last_time: Option<Timestamp>,
    /// Whether any line has been written.
    pub has_written: bool,
}

impl LogConverter {
    /// Creates a converter. The output can have timestamps only if the input has them.
    pub fn new(input: LogFormat, output: LogFormat) -> Self {
        Self { input, output, held: Vec::new(), last_time: None, has_written: false }
    }

    /// Appends the lines that `chunk` completes to `out`. An empty chunk ends the input. Fails with
    /// the engine's message if the stream reports an error.
    pub fn push(&mut self, chunk: &[u8], details: &str, out: &mut Vec<u8>) -> Result<(), String> {
        let mut held = std::mem::take(&mut self.held);
        held.extend_from_slice(chunk);
        let mut rest = &held[..];
        while let Some((stream, message)) = self.next_message(&mut rest, chunk.is_empty())? {
            self.write(stream, message, details, out);
            self.has_written = true;
        }
        self.held = rest.to_vec();
        Ok(())
    }

    fn next_message<'b>(
        &self,
        rest: &mut &'b [u8],
        is_last: bool,
    ) -> Result<Option<(u8, &'b [u8])>, String> {
        let (stream, start, end) = match **rest {
            [] => return Ok(None),
            _ if self.input.is_terminal => {
                let window = &rest[..rest.len().min(MAX_LINE_BYTES)];
                match window.iter().position(|byte| *byte == b'\n') {
                    Some(newline) => (STDOUT, 0, newline + 1),
                    None if is_last || window.len() == MAX_LINE_BYTES => (STDOUT, 0, window.len()),
                    None => return Ok(None),
                }
            }
            [stream, _, _, _, a, b, c, d, ..] => {
                let size = u32::from_be_bytes([a, b, c, d]) as usize;
                if stream > SYSTEM_ERROR || size > MAX_FRAME_BYTES {
                    return Err("the engine sent an invalid frame".to_owned());
                }
                (stream, HEADER_BYTES, HEADER_BYTES + size)
            }
            _ => return Ok(None),
        };
        let Some(message) = rest.get(start..end) else { return Ok(None) };
        *rest = &rest[end..];
        if stream == SYSTEM_ERROR {
            return Err(String::from_utf8_lossy(message).trim().to_owned());
        }
        Ok(Some((stream, message)))
    }

    fn write(&mut self, stream: u8, mut message: &[u8], details: &str, out: &mut Vec<u8>) {
        let (mut time, mut attributes): (&[u8], &[u8]) = (&[], &[]);
        if self.input.has_timestamps
            && let Some((word, text)) = split_word(message)
            && let Some(parsed) = str::from_utf8(word).ok().and_then(|it| it.parse().ok())
        {
            (self.last_time, time, message) = (Some(parsed), word, text);
        }
        if self.input.has_details {
            (attributes, message) = split_word(message).unwrap_or((&[], message));
        }
        self.output.write(stream, [time, attributes, details.as_bytes()], message, out);
    }
}

fn split_word(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let space = text.iter().position(|byte| *byte == b' ')?;
    Some((&text[..space], &text[space + 1..]))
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

    fn convert(
        formats: (LogFormat, LogFormat),
        input: &[u8],
        size: usize,
    ) -> Result<Vec<u8>, String> {
        let (mut converter, mut out) = (LogConverter::new(formats.0, formats.1), Vec::new());
        for chunk in input.chunks(size).chain([&[][..]]) {
            converter.push(chunk, "t=1", &mut out)?;
            assert!(!formats.0.is_terminal || converter.held.len() < MAX_LINE_BYTES);
        }
        Ok(out)
    }

    #[test]
    fn each_line_gets_a_frame_and_details_however_the_input_is_chunked() {
        let time = "2026-01-02T03:04:05.000000006Z";
        let input =
            [frame(1, &format!("{time}  a b\nc\n")), frame(2, &format!("{time} k=v \n"))].concat();
        let lines = [(1, "t=1 a b\n"), (1, "t=1 c\n"), (2, "k=v,t=1 \n")];
        let expected = lines.map(|(stream, it)| frame(stream, &format!("{time} {it}"))).concat();
        let plain = [frame(1, "a b\n"), frame(1, "c\n"), frame(2, "\n")].concat();
        for size in 1..input.len() {
            assert_eq!(convert((ALL, ALL), &input, size).unwrap(), expected);
            assert_eq!(convert((ALL, LogFormat::default()), &input, size).unwrap(), plain);
        }
    }

    #[test]
    fn a_terminal_without_newlines_is_not_held_without_limit() {
        let input = "x".repeat(3 * MAX_LINE_BYTES + 5);
        assert_eq!(
            convert((TERMINAL, TERMINAL), input.as_bytes(), 5000).unwrap(),
            input.as_bytes()
        );
        let framed = convert((TERMINAL, ALL), b"a\r\nb", 1).unwrap();
        assert_eq!(framed, [frame(1, "t=1 a\r\n"), frame(1, "t=1 b")].concat());
    }

    #[test]
    fn since_keeps_all_digits_of_its_fraction() {
        assert_eq!(parse_since("1800000000.000000001"), Timestamp::new(1_800_000_000, 1).ok());
        assert_eq!(parse_since("5.25"), Timestamp::new(5, 250_000_000).ok());
        assert_eq!(parse_since("5"), Timestamp::from_second(5).ok());
        assert_eq!(parse_since(""), None);
    }

    #[test]
    fn an_error_of_the_engine_is_not_passed_on_as_a_frame() {
        assert_eq!(convert((ALL, ALL), &frame(3, "broken\n"), 4).unwrap_err(), "broken");
        assert!(convert((ALL, ALL), b"not a frame", 4).is_err());
    }
}
