//! Tests of the etcd-compatible server: comparison with a real etcd, the stock `etcdctl`, and a
//! client that behaves like flannel.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "etcd/etcdctl.rs"]
mod etcdctl;
#[path = "etcd/flannel.rs"]
mod flannel;
#[path = "etcd/generator.rs"]
mod generator;
#[path = "etcd/runner.rs"]
mod runner;
#[path = "etcd/same.rs"]
mod same;
#[path = "etcd/sides.rs"]
mod sides;
#[path = "etcd/views.rs"]
mod views;
