//! The variables that the cluster stores for a project, and their changes.
//!
//! They are a row of their own and no `secret` object, so no template can look them up, no apply can
//! overwrite them, and no restricted worker gets them.

use std::collections::BTreeSet;

use smr_keyspace::{APPLIED_VARIABLES, OBJECTS, VARIABLES};
use smr_model::{AppliedVariables, SealedVariables, Spec};
use smr_state::Op;
use smr_wire::{
    ErrorDetail, ProjectVariable, ProjectVariables, VariableAssignment, VariablesPatch,
};

use crate::{Error, Planner, decrypt_json};

const MAX_VARIABLES: usize = 1_000;
const MAX_NAME_BYTES: usize = 255;
const MAX_VALUE_BYTES: usize = 64 << 10;
/// The maximum size of all names and values of a project.
const MAX_TOTAL_BYTES: usize = 256 << 10;

impl Planner<'_> {
    /// Returns the stored variables of a group, with their values.
    pub fn variables(&self, group: &str) -> Result<ProjectVariables, Error> {
        let key = VARIABLES.key(group);
        let Some(SealedVariables { version, sealed }) = self.row(&key)? else {
            return Ok(ProjectVariables::default());
        };
        Ok(ProjectVariables { version, items: decrypt_json(key.as_str(), &sealed, self.cipher)? })
    }

    /// Returns whether the stored variables of a group are others than its last apply has read.
    pub fn has_unreleased_variables(&self, group: &str) -> Result<bool, Error> {
        let stored = self.row(&VARIABLES.key(group))?.map_or(0, |it| it.version);
        Ok(stored != self.row(&APPLIED_VARIABLES.key(group))?.map_or(0, |it| it.version))
    }

    /// Returns whether any object of the project in a group exists, if only a volume.
    pub fn is_deployed(&self, group: &str) -> Result<bool, Error> {
        for key in &self.project(group)?.objects {
            if self.has_row(&OBJECTS.key(key))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns what the last apply has recorded, unless its project is gone.
    pub(crate) fn applied_variables(&self, group: &str) -> Result<Option<AppliedVariables>, Error> {
        if self.is_deployed(group)? { self.row(&APPLIED_VARIABLES.key(group)) } else { Ok(None) }
    }

    /// Returns the variables with which a project runs. An `env_file` or a bare name in `environment`
    /// passes one on without a reference, so the services count as well as the record.
    fn running_variables(&self, group: &str) -> Result<BTreeSet<String>, Error> {
        let mut names = self.applied_variables(group)?.unwrap_or_default().given;
        for key in &self.project(group)?.objects {
            let Some(stored) = self.stored_object(key)? else { continue };
            let Spec::Containers(spec, _) = &stored.definition.spec else { continue };
            let pairs = spec.envs.iter().filter_map(|it| it.split_once('='));
            names.extend(pairs.filter(|it| !it.1.is_empty()).map(|it| it.0.to_owned()));
        }
        Ok(names)
    }

    /// Returns the write for a change of a project's variables, if any, and the names that it changes.
    pub fn plan_variables_patch(
        &self,
        project: &str,
        patch: &VariablesPatch,
    ) -> Result<(Option<Op>, Vec<String>), Error> {
        let group = group_of(project)?;
        if patch.set.len().max(patch.remove.len()) > MAX_VARIABLES {
            return Err(too_large());
        }
        let mut items = self.variables(&group)?.items;
        let running =
            if patch.keep_existing { self.running_variables(&group)? } else { BTreeSet::new() };
        let mut changed = BTreeSet::new();

        for name in &patch.remove {
            check_name(name)?;
            if items.iter().all(|it| it.name != *name) && !changed.contains(name) {
                let message = format!("the project `{project}` has no stored variable `{name}`");
                return Err(refusal(message, format!("`smrctl var ls {project}` lists them")));
            }
            items.retain(|it| it.name != *name);
            changed.insert(name.clone());
        }

        for assignment in &patch.set {
            check_assignment(assignment)?;
            let VariableAssignment { name, value } = assignment;
            let new = ProjectVariable {
                name: name.clone(),
                changed: self.now,
                value: Some(value.clone()),
            };

            match items.iter().position(|it| it.name == *name) {
                Some(at) if patch.keep_existing || items[at].value == new.value => continue,
                Some(at) => items[at] = new,
                // A database would keep its password, and lock the application out.
                None if running.contains(name) => {
                    let message = format!(
                        "the project `{project}` runs with a value of `{name}` that is not stored"
                    );
                    let hint = format!("store that value with `smrctl var set {project} {name}`");
                    return Err(refusal(message, hint));
                }
                None => items.push(new),
            }
            changed.insert(name.clone());
        }

        let op =
            if changed.is_empty() { None } else { Some(self.write_variables(&group, &items)?) };
        Ok((op, changed.into_iter().collect()))
    }

    fn write_variables(&self, group: &str, items: &[ProjectVariable]) -> Result<Op, Error> {
        let size = |it: &ProjectVariable| {
            it.name.len() + it.value.as_ref().map_or(0, |value| value.expose().len())
        };
        if items.len() > MAX_VARIABLES || items.iter().map(size).sum::<usize>() > MAX_TOTAL_BYTES {
            return Err(too_large());
        }

        let key = VARIABLES.key(group);
        if items.is_empty() {
            return Ok(key.delete());
        }
        let plain = serde_json::to_vec(items).expect("variables always serialize to JSON");
        let sealed = self.cipher.encrypt(key.as_str(), &plain)?;
        // A counter would start again after the last variable has gone, and repeat a version.
        Ok(key.put(&SealedVariables { version: self.rows.revision() + 1, sealed }))
    }
}

fn group_of(project: &str) -> Result<String, Error> {
    let group = smr_model::project_group(project);
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if (1..=63).contains(&group.len()) && group.chars().all(is_allowed) {
        return Ok(group);
    }
    // It may be a value that was typed in the wrong place.
    let hint =
        "use the name of the Compose project: up to 63 lower-case letters, digits, `-` and `_`";
    Err(refusal("invalid project name", hint))
}

/// Allows what a `.env` file allows.
fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']');
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let hint = format!("use up to {MAX_NAME_BYTES} letters, digits and `_`");
    Err(refusal("invalid variable name", hint))
}

fn check_assignment(VariableAssignment { name, value }: &VariableAssignment) -> Result<(), Error> {
    check_name(name)?;
    let problem = if value.expose().len() > MAX_VALUE_BYTES {
        format!("is larger than {} KiB", MAX_VALUE_BYTES >> 10)
    } else if value.expose().contains('\0') {
        "contains a zero byte".to_owned()
    } else {
        return Ok(());
    };
    Err(refusal(format!("the value of `{name}` {problem}"), "use a file in `secrets` instead"))
}

fn too_large() -> Error {
    let message = format!(
        "a project can store {MAX_VARIABLES} variables, of {} KiB together",
        MAX_TOTAL_BYTES >> 10
    );
    refusal(message, "remove some with `smrctl var rm`, or use files in `secrets`")
}

pub(crate) fn refusal(message: impl Into<String>, hint: impl Into<String>) -> Error {
    let (message, hint) = (message.into(), Some(hint.into()));
    Error::Invalid { details: vec![ErrorDetail { message, hint, ..ErrorDetail::default() }] }
}
