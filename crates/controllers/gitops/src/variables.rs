//! Reads a Compose project with its stored variables, and keeps their values out of messages.
//!
//! An error may quote any field, and viewers read the status and the events of a repository.

use std::fmt;

use smr_control::Control;
use smr_model::{MASK, Mask, VariableUse};
use smr_pack::{ComposeOptions, LoadedSources, StoredVariables};

use crate::failure::Failure;

/// A shorter value is masked only where it is quoted: `1` is also the number of a line.
const MIN_UNQUOTED_LEN: usize = 4;

/// The variables with which a directory was read.
#[derive(Clone, Default)]
pub(crate) struct Variables {
    /// What an apply says about them; empty unless the directory is a Compose project.
    pub(crate) used: Vec<VariableUse>,
    mask: Mask,
    /// The short values, between backticks.
    quoted: Vec<String>,
}

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Variables").finish_non_exhaustive()
    }
}

impl Variables {
    /// Calls `read`, and again with the stored variables if it has found the name of a Compose project.
    pub(crate) fn read(
        &mut self,
        control: Option<&Control>,
        options: ComposeOptions,
        read: impl Fn(&ComposeOptions) -> Result<LoadedSources, Failure>,
    ) -> Result<LoadedSources, Failure> {
        let mut loaded =
            read(&ComposeOptions { stops_at_name: control.is_some(), ..options.clone() })?;

        if let Some((control, project)) = control.zip(loaded.unread_project.take()) {
            let found = control.projects().local_variable_values(&project)?;
            let stored = StoredVariables { project, version: found.version, values: found.pairs() };
            for (name, value) in &stored.values {
                if value.len() >= MIN_UNQUOTED_LEN {
                    self.mask.add_secret(name, value);
                } else if !value.is_empty() {
                    self.quoted.push(format!("`{value}`"));
                }
            }
            loaded = read(&ComposeOptions { stored, ..options })?;
        }

        self.used =
            loaded.sources.iter().filter_map(|it| it.variables.as_deref().cloned()).collect();
        Ok(loaded)
    }

    /// Returns whether the cluster stores any for the project.
    pub(crate) fn has_stored(&self) -> bool {
        self.used.iter().any(|it| it.version > 0)
    }

    /// Masks the stored values in a message.
    pub(crate) fn redact(&self, text: &str) -> String {
        let hide = |text: String, quoted: &String| text.replace(quoted, &format!("`{MASK}`"));
        self.quoted.iter().fold(self.mask.hide(text).0, hide)
    }

    /// Masks them in the parts of a failure that are stored or logged.
    pub(crate) fn redact_failure(&self, mut failure: Failure) -> Failure {
        failure.reason.message = self.redact(&failure.reason.message);
        for mistake in &mut failure.mistakes {
            *mistake = self.redact(mistake);
        }
        failure
    }
}
