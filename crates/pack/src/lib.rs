//! Definitions in files: plain directories, Compose files, and packs, whose `{{ }}` are rendered with variables.
//!
//! Start reading at [`read_dir`]. Whoever reads gets texts ([`Piece`]) and what to warn of; how that is told is
//! its own business.
//!
//! Not here: what definitions mean (`smr-model`), the template language (`smr-template`), what Compose files
//! mean (`smr-compose`).
//!
//! Invariants: the same files give the same texts, whoever reads them; nothing larger than 1 GiB is read; third-party
//! files ([`Compose::closed`]) read nothing outside of the folder that the caller named.

mod compose;
mod directory;
mod disk;
mod error;
mod file;
mod folder;
mod piece;
mod plain;
mod project_files;
mod render;

pub use compose::{
    Compose, is_compose, is_compose_file, is_project, read_project, read_project_text,
};
pub use directory::{Decrypt, Found, is_in_pack, is_pack, read_dir, read_encrypted_dir};
pub use error::Error;
pub use file::{piece as read_file, read_stdin, read_text};
pub use piece::{Piece, origin};
pub use plain::read_plain_files;
pub use project_files::continues_project;
pub use smr_compose::{Budget, FILES as COMPOSE_FILES};
