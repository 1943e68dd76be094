//! etcd's v3 API on top of the keyspace, for flannel, Traefik providers and `etcdctl`.
//!
//! Start reading at [`Etcd`]. Each gRPC service has a module (`kv`, `watch`, `lease`, `cluster`,
//! `maintenance`, `auth`) that validates a request as etcd does, translates it into reads and
//! transactions on [`smr_store::Store`], and translates the result back. Only `area` decides what
//! is visible and under which key; `status` maps errors to etcd's.
//!
//! Clients can read and write keys under `/coreos.com/network/`, and read `custom` objects as
//! `/<prefix>/<version>/kind/custom/<group>/<name>`. All other keys are hidden, and writes to them
//! are rejected. Revisions are those of the keyspace.
//!
//! Out of scope: transaction semantics (`smr-state`), consensus and storage (`smr-store`), and
//! authentication (a listener is either on loopback or serves only views).
//!
//! Invariants: no request exposes a key that `area` does not allow; memory is bounded regardless of
//! what a client sends or fails to read; without a quorum, only `serializable` reads are served.

mod area;
mod auth;
mod check;
mod cluster;
mod convert;
mod incoming;
mod kv;
mod lease;
mod maintenance;
mod options;
pub mod proto;
mod range;
mod server;
mod shared;
mod span;
mod status;
mod txn;
mod watch;

pub use options::{Access, Limits, MemberInfo, Options};
pub use server::{Error, Etcd};
