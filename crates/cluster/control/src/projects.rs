//! What deploys objects together: Compose projects, their take-overs, and Git repositories.
//!
//! Here belongs what is asked of a project or a repository as a whole, apart from its apply.

pub(crate) mod actions;
pub(crate) mod data;
pub(crate) mod gitops;
pub(crate) mod list;
pub(crate) mod names;
pub(crate) mod one_offs;
pub(crate) mod orphans;
pub(crate) mod stops;
pub(crate) mod take_overs;
pub(crate) mod variables;

use crate::Control;

/// Reads and changes what deploys objects together. [`Control::projects`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ProjectsHandle<'a> {
    control: &'a Control,
}

impl Control {
    /// Returns the handle for Compose projects, take-overs and repositories.
    pub fn projects(&self) -> ProjectsHandle<'_> {
        ProjectsHandle { control: self }
    }
}
