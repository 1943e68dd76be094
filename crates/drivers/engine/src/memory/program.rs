//! Simulated container processes. A few shell commands are interpreted, so that the same tests run
//! on all engines.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use smr_model::ContainerFile;

use crate::types::{Channel, Chunk};

/// The behavior of a simulated process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The output it writes on startup.
    pub output: Vec<Chunk>,
    /// Its run time; `None` to run forever.
    pub run_time: Option<Duration>,
    /// The exit code if it exits on its own.
    pub exit_code: i64,
    /// Whether it exits on the stop signal. Otherwise it must be killed.
    pub exits_on_signal: bool,
}

impl Program {
    /// Returns a program that runs until it is stopped.
    pub fn forever() -> Self {
        Self { output: Vec::new(), run_time: None, exit_code: 0, exits_on_signal: true }
    }

    /// Returns a program that exits on its own.
    pub fn exits_after(after: Duration, exit_code: i64) -> Self {
        Self { run_time: Some(after), exit_code, ..Self::forever() }
    }

    /// Makes the program ignore the stop signal.
    pub fn ignoring_stop_signal(self) -> Self {
        Self { exits_on_signal: false, ..self }
    }

    /// Adds a line to the program's standard output.
    pub fn with_output(mut self, line: &str) -> Self {
        self.output.push(chunk(Channel::Stdout, format!("{line}\n")));
        self
    }

    /// Interprets a command line. Supports `sh -c` with `;`, and the commands `sleep`, `true`,
    /// `false`, `exit`, `echo` (also with `>&2`), `cat`, `stat -c` and `trap '' TERM`. Returns
    /// `None` for anything else.
    pub(super) fn from_command(command: &[String], files: &[ContainerFile]) -> Option<Self> {
        let files = files.iter().map(|file| (file.path.as_str(), file)).collect();
        let mut program = Self::exits_after(Duration::ZERO, 0);
        match command {
            [shell, flag, script] if shell == "sh" && flag == "-c" => {
                for statement in script.split(';') {
                    let words: Vec<&str> = statement.split_whitespace().collect();
                    if program.run(&words, &files)? {
                        break;
                    }
                }
            }
            _ => {
                let words: Vec<&str> = command.iter().map(String::as_str).collect();
                program.run(&words, &files)?;
            }
        }
        Some(program)
    }

    /// Runs one command and returns whether it ends the script, or `None` if it is unknown.
    fn run(&mut self, words: &[&str], files: &BTreeMap<&str, &ContainerFile>) -> Option<bool> {
        match words {
            ["true"] => self.exit_code = 0,
            ["false"] => self.exit_code = 1,
            ["exit", code] => {
                self.exit_code = code.parse().ok()?;
                return Some(true);
            }
            ["sleep", seconds] => {
                let pause = Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?;
                self.run_time = Some(self.run_time.unwrap_or_default() + pause);
                self.exit_code = 0;
            }
            ["trap", "''", "TERM"] => self.exits_on_signal = false,
            ["echo", text_words @ .., ">&2"] => {
                self.output.push(chunk(Channel::Stderr, text_words.join(" ") + "\n"));
            }
            ["echo", text_words @ ..] => {
                self.output.push(chunk(Channel::Stdout, text_words.join(" ") + "\n"))
            }
            ["cat", path] => match files.get(path) {
                Some(file) => self.output.push(chunk(Channel::Stdout, file.content.clone())),
                None => self.fail(format!("cat: can't open '{path}'\n")),
            },
            ["stat", "-c", format, path] => match describe(path, files) {
                Some((uid, gid, mode)) => {
                    let text = format
                        .replace("%u", &uid.to_string())
                        .replace("%g", &gid.to_string())
                        .replace("%a", &format!("{mode:o}"));
                    self.output.push(chunk(Channel::Stdout, text + "\n"));
                }
                None => self.fail(format!("stat: can't stat '{path}'\n")),
            },
            _ => return None,
        }
        Some(false)
    }

    fn fail(&mut self, text: String) {
        self.output.push(chunk(Channel::Stderr, text));
        self.exit_code = 1;
    }
}

/// Returns the owner, group and mode of a file or one of its parent directories.
fn describe(path: &str, files: &BTreeMap<&str, &ContainerFile>) -> Option<(u32, u32, u32)> {
    if let Some(file) = files.get(path) {
        return Some((file.uid, file.gid, file.mode));
    }
    match path {
        "/tmp" => Some((0, 0, 0o1777)),
        _ => {
            let below = format!("{path}/");
            files.keys().any(|file| file.starts_with(&below)).then_some((0, 0, 0o755))
        }
    }
}

fn chunk(channel: Channel, text: String) -> Chunk {
    Chunk { channel, bytes: Bytes::from(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Option<Program> {
        Program::from_command(&["sh".into(), "-c".into(), script.into()], &[])
    }

    #[test]
    fn scripts_print_wait_and_exit() {
        let program = shell("echo one two; sleep 2; exit 3; echo never").unwrap();
        let expected = Program::exits_after(Duration::from_secs(2), 3).with_output("one two");
        assert_eq!(program, expected);
        assert_eq!(shell("nginx -g x"), None);
    }
}
