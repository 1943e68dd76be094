//! `smr.toml`, the configuration file of a node. Every key is typed, documented and has a default.
//! All errors are reported at once, with file, line, column, key, value and the allowed values.
//!
//! A single table of fields (`field`) drives the parser's checks, the defaults, the rendered files,
//! the JSON Schema and `docs/smr-toml.md`.

mod alerts;
mod amend;
mod check;
mod config;
mod cross_check;
mod dashboard;
mod error;
mod field;
mod gitops;
mod host;
mod http;
mod kind;
mod logs;
mod network;
mod nixos;
mod parse;
mod ports;
mod receivers;
mod reference;
mod render;
mod schema;
mod section;
mod setting;
mod syntax;
mod units;
mod value;

pub use alerts::Alerts;
pub use check::overlay_range;
pub use config::{
    Acme, Api, Bootstrap, Certificates, Cluster, Config, Contexts, DEFAULT_PATH, Data, Docker,
    DockerApi, LogFormat, LogLevel, Node, NodeRole, Reserved, Store, Telemetry,
};
pub use dashboard::{Dashboard, DashboardFiles};
pub use error::{ConfigErrors, Problem};
pub use gitops::{Gitops, Packs};
pub use host::Host;
pub use http::{AccessLog, Http};
pub use logs::Logs;
pub use network::{Backend, Dns, Etcd, Overlay};
pub use nixos::nixos_options;
pub use parse::Override;
pub use ports::{NodePort, PortUse};
pub use receivers::{Receiver, ReceiverType, Source};
pub use reference::reference_markdown;
pub use render::init_text;
pub use schema::schema;
