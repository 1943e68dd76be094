//! Commands run in containers over a websocket.
//!
//! Client to server: binary messages are input; an empty binary message ends the input; text
//! messages are [`ExecControl`]. Server to client: binary messages begin with one byte (1 stdout,
//! 2 stderr) followed by output; the last text message is [`ExecControl::Exit`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Parameters of a command.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExecQuery {
    /// JSON array of the command and its arguments. For `run`, an empty one means the service's own.
    pub command: String,
    /// Allocate a terminal.
    pub tty: bool,
    /// Attach standard input.
    pub stdin: bool,
    /// User to run as; the container's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// JSON array of further variables, each `NAME=VALUE`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub env: String,
    /// Working directory; the container's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub workdir: String,
    /// Only for `run`: overrides the entrypoint, which receives the command as arguments. An empty
    /// string clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<String>,
    /// Columns of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub width: Option<u16>,
    /// Rows of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub height: Option<u16>,
}

impl ExecQuery {
    /// Returns the variables of `env`, or `None` if that is invalid. An engine's refusal would quote them.
    pub fn variables(&self) -> Option<Vec<String>> {
        if self.env.is_empty() {
            return Some(Vec::new());
        }
        let variables: Vec<String> = smr_model::parse_request_json(self.env.as_bytes()).ok()?;
        let is_valid = |it: &String| it.find('=').is_some_and(|at| at > 0) && !it.contains('\0');
        variables.iter().all(is_valid).then_some(variables)
    }
}

impl std::fmt::Debug for ExecQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Commands and variables may contain secrets.
        f.debug_struct("ExecQuery").field("tty", &self.tty).finish_non_exhaustive()
    }
}

/// Size of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// A control message, sent as a text frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ExecControl {
    /// From the client: the terminal was resized.
    Resize(Resize),
    /// From the server: the command exited with this code.
    Exit(i64),
    /// From the server: the command could not be run.
    Error(crate::ApiError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_assignments_and_stay_out_of_debug_output() {
        let query = |env: &str| ExecQuery { env: env.to_owned(), ..ExecQuery::default() };
        assert_eq!(query("").variables(), Some(Vec::new()));
        assert_eq!(query(r#"["A=b=c", "B="]"#).variables().unwrap(), ["A=b=c", "B="]);
        for invalid in ["A=b", r#"["A"]"#, r#"["=b"]"#, r#"["A=\u0000"]"#] {
            assert_eq!(query(invalid).variables(), None, "{invalid}");
        }
        assert!(!format!("{:?}", query(r#"["A=hunter2"]"#)).contains("hunter2"));
    }
}
