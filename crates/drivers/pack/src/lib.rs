//! Reads definitions from files: plain directories, Compose files, and packs, whose `{{ }}`
//! expressions are rendered with variables.
//!
//! Start reading at [`read_dir`]. The caller receives texts ([`SourceText`]) and warnings, and decides
//! how to report them. [`read_memory_dir`] reads files that are in memory with the same code.
//!
//! Other crates define the meaning of definitions (`smr-model`), the template language
//! (`smr-template`) and Compose semantics (`smr-compose`).
//!
//! Invariants: the same files give the same texts for every caller; nothing larger than 1 GiB is
//! read into memory; untrusted files ([`ComposeOptions::is_untrusted`]) cannot read anything outside the directory that the
//! caller named.

mod compose;
mod compose_files;
mod compose_options;
mod confined_dir;
mod directory;
mod disk;
mod error;
mod file;
mod file_system;
mod large_image;
mod loaded;
mod memory;
mod project_files;
mod render;
mod source_text;

pub use compose::{
    find_project_directory, is_further_file, is_project, project_name, read_project,
    read_project_text,
};
pub use compose_options::{ComposeOptions, read_variables};
pub use directory::{is_in_pack, is_pack, read_dir, read_encrypted_dir, read_memory_dir};
pub use disk::{read_source as read_file, read_stdin, read_text};
pub use error::Error;
pub use large_image::{Content, LargeImage};
pub use loaded::{Decrypt, LoadedSources};
pub use memory::{MemoryDir, PathConflict};
pub use project_files::{continues_project, is_compose, is_compose_file};
pub use smr_compose::{
    BakeFile, BakeOutput, Budget, BuildPlan, BuildSelection, DEFAULT_FILE_NAMES as COMPOSE_FILES,
    StoredVariables, escape_template, resolve as resolve_path, service_object_name,
};
pub use source_text::{SourceText, origin};
