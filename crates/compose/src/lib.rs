//! Compose files: read as the Compose Specification says, and turned into definitions.
//!
//! Start reading at [`load`], which makes a [`Project`] of files, variables and profiles. A project serializes to what
//! `docker compose config --format json` prints. [`convert`] makes definitions of it.
//!
//! Not here: files and the environment, which are handed in ([`Files`], [`Options`]); YAML itself and what definitions
//! mean (`smr-model`).
//!
//! Invariants: every value knows its file and line, so every message has a place; nothing is read that the caller did
//! not hand in; what is made of the files stays within a [`Budget`], whoever wrote them.

mod budget;
mod check;
mod collection;
mod command;
mod convert;
pub mod deploy;
mod document;
mod dotenv;
mod extend;
mod files;
mod load;
mod model;
mod mount;
mod normal;
mod outline;
mod place;
mod port;
mod reader;
mod report;
mod scalar;
mod service;
mod variables;

pub use budget::{Budget, DEPTH, SERVICES};
pub use collection::{Labels, List, Other, Pairs, Table};
pub use command::Command;
pub use convert::{Definition, Target, convert};
pub use document::Line;
pub use files::{Entry, Files, Memory, Private, resolve};
pub use load::{FILES, Options, load, load_env, project_files};
pub use model::{External, FileObject, Ipam, Network, Pool, Pools, Project, Volume};
pub use mount::{Bind, ImageOptions, Mount, MountSource, TmpfsOptions, VolumeOptions};
pub use outline::Outline;
pub use place::{At, Place, Source};
pub use port::Port;
pub use report::Report;
pub use scalar::{Count, FilePath, Flag, Int, Mode, Number, Period, Size};
pub use service::{
    Attachment, Build, Dependency, Device, EnvFile, Extends, Grant, Grants, Healthcheck, Hosts,
    LabelFile, Logging, Service, Test, Ulimit,
};
