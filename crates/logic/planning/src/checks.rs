//! The rules that span objects or depend on the cluster. `smr-model` has those of a single definition.
//!
//! Here belongs what refuses a change or warns of it.

pub(crate) mod hazards;
pub(crate) mod host_conflicts;
pub(crate) mod ingress;
pub(crate) mod isolated_networks;
pub(crate) mod members;
pub(crate) mod missing_networks;
pub(crate) mod neighbours;
pub(crate) mod owners;
pub(crate) mod replaced_mounts;
pub(crate) mod schedules;
pub(crate) mod second_project;
pub(crate) mod socket_roles;
pub(crate) mod standby_notes;
pub(crate) mod variables;
pub(crate) mod volumes;
