//! Fetching, reading, committing to and pushing Git repositories.
//!
//! Start reading at [`Repository`]. libgit2 implements the repository format and the protocol. The
//! `transport` module provides the connections: HTTPS with the program's own TLS stack, SSH, the
//! Git protocol, and local files. All calls block, so make them from a blocking thread inside a
//! tokio runtime.
//!
//! Not here: the meaning of a repository's files (`smr-pack`) and the fetch schedule
//! (`smr-gitops`).
//!
//! Invariants: neither a server nor repository content can run a program or escape the given
//! directory; downloads stay within the caller's size and time limits; an object's size is checked
//! before it is inflated; passwords never appear in displayed URLs and are sent only to the server
//! in the URL.

mod address;
mod blob;
mod error;
mod objects;
mod push;
mod repository;
mod resolve;
mod signature;
mod source;
mod transport;
mod tree;

pub use address::{AddressError, RepoUrl};
pub use blob::Blob;
pub use error::Error;
pub use push::{Author, Change};
pub use repository::{Commit, Fetched, Repository};
pub use signature::SignatureError;
pub use source::{Credentials, Limits, Source};
pub use tree::{File, Tree};
