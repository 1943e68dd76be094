//! Reads definitions from files: plain directories, Compose files, and packs, whose `{{ }}`
//! expressions are rendered with variables.
//!
//! Start reading at [`read_dir`]. The caller receives texts ([`SourceText`]) and warnings, and decides
//! how to report them.
//!
//! Other crates define the meaning of definitions (`smr-model`), the template language
//! (`smr-template`) and Compose semantics (`smr-compose`).
//!
//! Invariants: the same files give the same texts for every caller; nothing larger than 1 GiB is
//! read; untrusted files ([`ComposeOptions::is_untrusted`]) cannot read anything outside the directory that the
//! caller named.

mod compose;
mod confined_dir;
mod directory;
mod disk;
mod error;
mod file;
mod plain;
mod project_files;
mod render;
mod source_text;

pub use compose::{
    ComposeOptions, is_compose, is_compose_file, is_project, read_project, read_project_text,
};
pub use directory::{Decrypt, LoadedSources, is_in_pack, is_pack, read_dir, read_encrypted_dir};
pub use error::Error;
pub use file::{read_source as read_file, read_stdin, read_text};
pub use plain::read_plain_files;
pub use project_files::continues_project;
pub use smr_compose::{Budget, DEFAULT_FILE_NAMES as COMPOSE_FILES};
pub use source_text::{SourceText, origin};
