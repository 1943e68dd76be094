//! Parsing of Compose files according to the Compose Specification, and conversion to definitions.
//!
//! Start reading at [`load`], which builds a [`Project`] from files, variables and profiles. A
//! project serializes to the output of `docker compose config --format json`. [`convert`] turns it
//! into definitions, and [`DeployedProject`] fits those to the data that the project already has.
//!
//! Not here: file and environment access, which the caller provides ([`Files`], [`Options`]); YAML
//! parsing and the semantics of definitions (`smr-model`).
//!
//! Invariants: every value records its file and line, so every message has a location; only input
//! provided by the caller is read; the output stays within a [`Budget`], even for untrusted files.

mod budget;
mod build;
mod check;
mod collection;
mod command;
mod convert;
pub mod deploy;
mod deployed;
mod document;
mod dotenv;
mod extend;
mod files;
mod git_ignore;
mod hook;
mod load;
mod location;
mod model;
mod mount;
mod normalize;
mod outline;
mod port;
mod reader;
mod report;
mod route;
mod scalar;
mod service;
mod step;
mod usage;
mod variables;

pub use budget::{Budget, MAX_DEPTH, MAX_SERVICES};
pub use build::{BakeFile, BakeOutput, BuildPlan, BuildSelection, builds};
pub use collection::{Labels, List, Pairs, RawValue, Table};
pub use command::Command;
pub use convert::{ConvertOptions, Definition, convert, escape_template, service_object_name};
pub use deployed::{DeployedProject, ReusedDirectories, may_need_one_host};
pub use document::Line;
pub use files::{Entry, Files, MemoryFiles, PrivatePermissions, resolve};
pub use load::{
    DEFAULT_FILE_NAMES, Options, load, load_assignments, load_env, project_files, project_name,
};
pub use location::{Located, SourceFile, SourceLocation};
pub use model::{External, FileObject, Ipam, Network, Pool, Pools, Project, Volume};
pub use mount::{Bind, ImageOptions, Mount, MountSource, TmpfsOptions, VolumeOptions};
pub use outline::Outline;
pub use port::{Port, PublishMode};
pub use report::Report;
pub use route::RouteEntry;
pub use scalar::{Count, FilePath, Flag, Int, Mode, Number, Period, Size};
pub use service::{
    Attachment, Build, Dependency, Device, EnvFile, Extends, Grant, Grants, Healthcheck, Hosts,
    LabelFile, Logging, Service, Test, Ulimit,
};
pub use step::Step;
pub use usage::StoredVariables;
