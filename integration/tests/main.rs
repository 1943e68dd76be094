//! Tests of the real binary on real engines. They are modules of one test binary, because every
//! further binary would link the whole product again.
//!
//! A test's module decides when it runs; see `xtask/src/suite/groups.rs`. A test in a module
//! `from_COMMIT` needs the binary of that release.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::wildcard_imports, reason = "modules such as `from_198f035` only label tests")]

mod access;
mod adoption;
mod alerts;
mod api;
mod backup;
mod backups;
mod bad_input;
mod certs;
mod cluster;
mod compose;
mod compose_projects;
mod dashboard;
mod dashboard_alerts;
mod dashboard_editor;
mod dashboard_facts;
mod dashboard_logs;
mod dashboard_node;
mod dashboard_projects;
mod dashboard_sessions;
mod dashboard_stories;
mod data;
mod database;
mod dependencies;
mod disk_space;
mod distance;
mod dns_queries;
mod docker;
mod engine;
mod etcd;
mod everyday;
mod examples;
mod failover;
mod faults;
mod firewall;
mod gitops;
mod gitops_secrets;
mod guards;
mod guides;
mod history;
mod image_copies;
mod image_nodes;
mod image_updates;
mod images;
mod ingress;
mod jobs;
mod keepalived;
mod lab;
mod members;
mod moves;
mod moving_in;
mod network;
mod nix;
mod one_offs;
mod overlay;
mod platform;
mod problems;
mod project_data;
mod project_files;
mod project_releases;
mod pull;
mod recovery;
mod released;
mod removed_machines;
mod rig;
mod rollbacks;
mod rollouts;
mod secrets;
mod seeds;
mod sessions;
mod shared_storage;
mod shipping;
mod shop;
mod site;
mod swarm;
mod up;
mod upgrade;
mod upgrade_application;
mod upgrade_released;
mod usage;
mod users;
mod virtual_addresses;
mod volume_places;
mod workers;
mod writer;
mod writes;
