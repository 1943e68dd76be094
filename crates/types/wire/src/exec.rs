//! Commands run in containers over a websocket.
//!
//! Client to server: binary messages are input; an empty binary message ends the input; text
//! messages are [`ExecControl`]. Server to client: binary messages begin with one byte (1 stdout,
//! 2 stderr) followed by output; the last text message is [`ExecControl::Exit`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Parameters of a command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExecQuery {
    /// JSON array of the command and its arguments.
    pub command: String,
    /// Allocate a terminal.
    pub tty: bool,
    /// Attach standard input.
    pub stdin: bool,
    /// User to run as; the container's when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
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
