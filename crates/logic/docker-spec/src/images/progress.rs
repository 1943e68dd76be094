//! The JSON lines in which an engine reports a pull, push, load, import or build.

use serde_json::{Value, json};

/// The maximum length of a line that is parsed. Longer lines are build output.
const MAX_LINE_BYTES: usize = 256 << 10;
/// The maximum number of tags that one operation records.
pub(super) const MAX_TAGS: usize = 1000;

/// The results that an operation's messages have reported so far.
#[derive(Debug, Default)]
pub struct Progress {
    line: Vec<u8>,
    /// Whether any message reported an error. The HTTP status is 200 even then.
    pub has_failed: bool,
    /// The tags of the loaded images. The API reports them only in message text.
    pub loaded: Vec<String>,
    /// The id of a loaded image that has no tag.
    pub loaded_id: Option<String>,
    /// The pulled tags, without their repository.
    pub pulled: Vec<String>,
}

impl Progress {
    /// Reads the next bytes of the response.
    pub fn read(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = MAX_LINE_BYTES - self.line.len();
            self.line.extend_from_slice(&part[..part.len().min(room)]);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    /// Processes the buffered line. Call this at the end of the response too, because the last line
    /// may lack a line break.
    pub fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        self.has_failed |= line.starts_with(br#"{"error"#);
        let message: Value = serde_json::from_slice(&line).unwrap_or_default();
        let text = |field: &str| message[field].as_str().unwrap_or_default();
        self.has_failed |= message["errorDetail"].is_object();
        if self.loaded.len() + self.pulled.len() >= MAX_TAGS {
            return;
        }
        self.loaded
            .extend(text("stream").strip_prefix("Loaded image: ").map(|it| it.trim().to_owned()));
        if let Some(id) = text("stream").strip_prefix("Loaded image ID: ") {
            self.loaded_id = Some(id.trim().to_owned());
        }
        if text("status").starts_with("Pulling from ") && !text("id").is_empty() {
            self.pulled.push(text("id").to_owned());
        }
    }
}

/// Returns the line that makes a client print an error and fail.
pub fn error_line(message: &str) -> String {
    format!("{}\r\n", json!({"errorDetail": {"message": message}, "error": message}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_across_chunks() {
        let text = "{\"stream\":\"Loaded image: a:1\\n\"}\r\n{\"stream\":\"Loaded image ID: sha256:0\\n\"}\r\n\
                    {\"status\":\"Pulling from team/a\",\"id\":\"2\"}\r\n{\"stream\":\"error\"}\n";
        let mut progress = Progress::default();
        text.as_bytes().chunks(7).for_each(|chunk| progress.read(chunk));
        assert_eq!(
            (progress.loaded.join(" "), progress.pulled.join(" ")),
            ("a:1".into(), "2".into())
        );
        assert_eq!((progress.loaded_id.as_deref(), progress.has_failed), (Some("sha256:0"), false));
        progress.read(error_line(&"x".repeat(MAX_LINE_BYTES)).as_bytes());
        assert!(progress.has_failed, "an error counts even if it is too long to read");
    }
}
