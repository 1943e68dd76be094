//! A typed client for the control API, with one method per route, streams for open-ended responses,
//! and errors that distinguish an unreachable cluster from a rejected request.
//!
//! Start reading at [`Client::call`]. This crate never repeats a request that it has sent, reads files
//! or looks up contexts: the caller supplies credentials and handles failures.

mod api;
mod call;
mod cluster;
mod connection;
mod dial;
mod endpoints;
mod error;
mod exec;
mod fetch;
mod files;
mod forward;
mod history;
mod http_routes;
mod images;
mod in_process;
mod leader_address;
mod names;
mod node_version;
mod program_file;
mod shared_connection;
mod stream;
mod take_overs;
mod upload;
mod variables;

pub use call::Payload;
pub use connection::{Client, Options};
pub use error::Error;
pub use exec::{Exec, ExecInput, ExecOutput};
pub use fetch::{Download, fetch_file, fetch_text, fetch_text_or_archive};
pub use forward::Forwarded;
pub use in_process::Connect;
pub use leader_address::{LeaderAddress, LeaderUnreachable, missing_route_hint};
pub use program_file::MAX_PROGRAM_BYTES;
pub use stream::{FrameDecoder, LineDecoder, LogChunk, LogFrame, LogSource};
