//! Keeps an apply from emptying the variables of a Compose project.
//!
//! The client fills variables in, so an empty password looks like any other change. An apply therefore
//! says which stored variables it has read, and which references had no value or fell to their default.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_keyspace::{APPLIED_VARIABLES, VARIABLES};
use smr_model::{AppliedVariables, Definition, Kind, ObjectKey, Spec, UnsetVariable, VariableUse};
use smr_wire::{ApplyAction, ApplyResult, ChangeSubject, ErrorDetail, Loss};

use crate::{ApplyRequest, Error, Planner, TxnPart, projects::variables::refusal, to_value};

/// The maximum number of variables that a refusal names.
const MAX_LISTED: usize = 50;

/// How the names of credentials end. `TOKEN_TTL` and `KEY_FILE` are only settings.
const CREDENTIAL_ENDINGS: [&str; 12] = [
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "_PASS",
    "_PWD",
    "_PW",
    "SECRET",
    "TOKEN",
    "KEY",
    "KEY_BASE",
    "SALT",
    "CREDENTIALS",
];

impl Planner<'_> {
    /// Refuses an apply of the project in `group` that would empty a variable. Otherwise adds the record
    /// for the next apply to `part`, and returns whether that is a change.
    pub(crate) fn check_variables(
        &self,
        request: &ApplyRequest,
        group: &str,
        all: &[&Definition],
        part: &mut TxnPart,
    ) -> Result<bool, Error> {
        let used = request.compose.variables.iter().find(|it| it.group == group);
        let row = VARIABLES.key(group);
        let (stored, seen) = self.row_with_revision(&row)?.unzip();
        part.compares.push(row.unchanged(seen.unwrap_or_default()));

        let (version, record) = (stored.map_or(0, |it| it.version), APPLIED_VARIABLES.key(group));
        let Some(used) = used else {
            if version > 0 {
                let message = format!(
                    "the project `{group}` has stored variables, and this client has not read them"
                );
                return Err(refusal(message, "apply it with `smrctl` 0.7 or newer"));
            }
            // The record would no longer describe what runs.
            let has_record = self.has_row(&record)?;
            part.add(has_record.then(|| record.delete()));
            return Ok(has_record);
        };
        if used.version != version {
            let message =
                format!("the stored variables of `{group}` have changed during this apply");
            return Err(refusal(message, "apply again"));
        }

        let before = self.applied_variables(group)?;
        let mut emptied = self.emptied_in_objects(request, used, before.is_some(), all)?;
        if let Some(before) = &before {
            emptied.extend(used.unset.iter().filter(|it| before.given.contains(&it.name)));
        }
        let fallen = self.fallen_to_defaults(request, used, before.as_ref(), all)?;
        emptied.extend(fallen.into_iter().map(|it| it.1).filter(|it| is_default_credential(it)));
        refuse_emptied(group, &emptied)?;

        let after = used.applied_after(&before.clone().unwrap_or_default());
        let is_change = before.as_ref() != Some(&after);
        part.add(is_change.then(|| record.put(&after)));
        Ok(is_change)
    }

    /// Returns whether an apply with these variables would record nothing new.
    pub fn has_applied_variables(&self, used: &VariableUse) -> Result<bool, Error> {
        let before = self.applied_variables(&used.group)?;
        Ok(before.is_some_and(|before| used.applied_after(&before) == before))
    }

    /// Adds the values that give way to a default, and the stored ones that the files no longer use.
    pub(crate) fn add_variable_losses(
        &self,
        request: &ApplyRequest,
        all: &[&Definition],
        results: &[(usize, ApplyResult)],
        losses: &mut Vec<Loss>,
    ) -> Result<(), Error> {
        let mut add = |key: &ObjectKey, name: &str, message: String| {
            let subject = ChangeSubject::Variable;
            let is_same =
                |it: &Loss| it.key.group == key.group && it.subject == subject && it.name == name;
            if !losses.iter().any(is_same) {
                let (key, name) = (key.clone(), name.to_owned());
                losses.push(Loss { key, subject, name, edited_by: None, message });
            }
        };

        for used in &request.compose.variables {
            let updated = results
                .iter()
                .map(|it| &it.1)
                .find(|it| matches!(it.action, ApplyAction::Updated) && it.key.group == used.group);
            let Some(updated) = updated else { continue };
            let before = self.applied_variables(&used.group)?;

            for (key, it) in self.fallen_to_defaults(request, used, before.as_ref(), all)? {
                let name = &it.name;
                let message = format!("`{key}` loses the value of `{name}`, and gets its default");
                add(&key, name, message);
            }

            let before = before.unwrap_or_default();
            let after = used.applied_after(&before);
            for (name, value) in self.variables(&used.group)?.pairs() {
                let is_dropped = before.given.contains(&name) && !after.given.contains(&name);
                if is_dropped && !value.is_empty() && !has_env(all, &format!("{name}={value}")) {
                    let message =
                        format!("`{}` no longer uses the stored value of `{name}`", used.group);
                    add(&updated.key, &name, message);
                }
            }
        }
        Ok(())
    }

    /// Returns the references whose default replaces a value, each with the object that changes. Where no
    /// record describes what runs, only an entry of `environment` shows that.
    fn fallen_to_defaults<'u>(
        &self,
        request: &ApplyRequest,
        used: &'u VariableUse,
        before: Option<&AppliedVariables>,
        all: &[&Definition],
    ) -> Result<Vec<(ObjectKey, &'u UnsetVariable)>, Error> {
        let mut fallen = Vec::new();
        if used.defaulted.is_empty() {
            return Ok(fallen);
        }

        for definition in all.iter().filter(|it| it.meta.group == used.group) {
            let Ok(Some(stored)) = self.stored_object(&definition.key()) else { continue };
            let is_unrecorded = before.is_none() || stored.rollback().is_some();
            let is_step = definition.step_of().is_some();
            let service = definition.step_of().unwrap_or_else(|| definition.key());

            let is_here = |name: &String| service.kind == Kind::Containers && service.name == *name;
            let is_suspect = |it: &&UnsetVariable| {
                let was_given = before.is_some_and(|before| before.given.contains(&it.name));
                it.service.as_ref().is_none_or(is_here)
                    && (was_given || (is_unrecorded && it.key.is_some()))
            };
            let suspects: Vec<&UnsetVariable> = used.defaulted.iter().filter(is_suspect).collect();
            if suspects.is_empty() {
                continue;
            }

            let wanted = self.normalized(definition, request.owner.as_ref())?;
            let mut old = to_value(&stored.definition)["spec"].take();
            let mut new = to_value(&wanted)["spec"].take();
            let (old_envs, new_envs) = (take_envs(&mut old), take_envs(&mut new));
            for it in suspects {
                let is_changed = match &it.key {
                    Some(key) => old_envs
                        .get(key)
                        .is_some_and(|value| !value.is_empty() && new_envs.get(key) != Some(value)),
                    None => {
                        old != new || ((is_step || it.service.is_none()) && old_envs != new_envs)
                    }
                };
                if is_changed {
                    fallen.push((definition.key(), it));
                }
            }
        }
        Ok(fallen)
    }

    /// Returns the unset variables whose place in a stored object has a text that the new one lacks. That
    /// is all there is to know of a project whose last apply has left no record. A record does not describe
    /// a service that was rolled back since, so the `environment` of those is always compared.
    fn emptied_in_objects<'u>(
        &self,
        request: &ApplyRequest,
        used: &'u VariableUse,
        has_record: bool,
        all: &[&Definition],
    ) -> Result<Vec<&'u UnsetVariable>, Error> {
        if used.unset.is_empty() {
            return Ok(Vec::new());
        }

        let mut anywhere = Shortened::default();
        let mut by_service: BTreeMap<String, Shortened> = BTreeMap::new();
        for definition in all.iter().filter(|it| it.meta.group == used.group) {
            let Ok(Some(stored)) = self.stored_object(&definition.key()) else { continue };
            if has_record && stored.rollback().is_none() {
                continue;
            }
            let wanted = self.normalized(definition, request.owner.as_ref())?;
            let mut found = Shortened::between(&stored.definition, &wanted);
            anywhere.add(&found);

            // A step has variables of its own, which are not in the `environment` of its service.
            let step_of = definition.step_of();
            found.has_fields |= step_of.is_some() && !found.keys.is_empty();
            let service = step_of.unwrap_or_else(|| definition.key()).name;
            by_service.entry(service).or_default().add(&found);
        }

        let is_emptied = |it: &&UnsetVariable| match (&it.service, &it.key) {
            _ if it.is_doubtful || (has_record && it.key.is_none()) => false,
            (Some(service), key) => by_service.get(service).is_some_and(|found| match key {
                Some(key) => found.keys.contains(key),
                None => found.has_fields,
            }),
            (None, Some(key)) => anywhere.keys.contains(key),
            (None, None) => anywhere.has_fields || !anywhere.keys.is_empty(),
        };
        Ok(used.unset.iter().filter(is_emptied).collect())
    }
}

/// Returns whether a default, which every reader of the files knows, would be a password or the like.
fn is_default_credential(reference: &UnsetVariable) -> bool {
    let is_credential = |name: &String| {
        let name = name.to_ascii_uppercase();
        CREDENTIAL_ENDINGS.iter().any(|ending| name.ends_with(ending))
    };
    reference.is_filled
        && (is_credential(&reference.name) || reference.key.as_ref().is_some_and(is_credential))
}

fn has_env(all: &[&Definition], entry: &str) -> bool {
    all.iter().any(|definition| {
        matches!(&definition.spec, Spec::Containers(spec, _) if spec.envs.iter().any(|it| it == entry))
    })
}

fn refuse_emptied(group: &str, emptied: &[&UnsetVariable]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let distinct = emptied.iter().filter(|it| seen.insert(it.name.as_str())).take(MAX_LISTED);

    let detail = |it: &&UnsetVariable| {
        let name = &it.name;
        let (problem, insist) = if it.is_filled {
            (
                "would fall to its default, but the project runs with another value here",
                format!("to use the default, apply once with `{name}` set to it"),
            )
        } else {
            (
                "is not set, but the project runs with a value here",
                format!("to empty it, set `{name}=` or write `${{{name}:-}}`"),
            )
        };
        ErrorDetail {
            file: it.position.clone(),
            message: format!("variable `{name}` {problem}"),
            hint: Some(format!(
                "apply with the project's `.env`, or store the value for everybody with `smrctl var set {group} {name}`; \
                 {insist}"
            )),
            ..ErrorDetail::default()
        }
    };
    let details: Vec<ErrorDetail> = distinct.map(detail).collect();
    if details.is_empty() { Ok(()) } else { Err(Error::Invalid { details }) }
}

/// The parts of objects that are what they were, with some text left out.
#[derive(Default)]
struct Shortened {
    /// Among the environment variables.
    keys: BTreeSet<String>,
    /// Whether there is one among the other fields.
    has_fields: bool,
}

impl Shortened {
    fn between(old: &Definition, new: &Definition) -> Self {
        let (mut old, mut new) = (to_value(old)["spec"].take(), to_value(new)["spec"].take());
        let (old_envs, new_envs) = (take_envs(&mut old), take_envs(&mut new));

        let lost = old_envs.into_iter().filter(|(key, value)| {
            new_envs.get(key).is_some_and(|new| is_shortened_text(value, new))
        });
        Self { keys: lost.map(|(key, _)| key).collect(), has_fields: is_shortened(&old, &new) }
    }

    fn add(&mut self, other: &Self) {
        self.keys.extend(other.keys.iter().cloned());
        self.has_fields |= other.has_fields;
    }
}

fn take_envs(spec: &mut Value) -> BTreeMap<String, String> {
    let envs = spec.get_mut("envs").map(Value::take).unwrap_or_default();
    let pairs = envs.as_array().into_iter().flatten().filter_map(|it| it.as_str()?.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn is_shortened(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Null, _) => false,
        (_, Value::Null) => true,
        (Value::String(old), Value::String(new)) => is_shortened_text(old, new),
        (Value::Array(old), _) => old.iter().enumerate().any(|(at, it)| is_shortened(it, &new[at])),
        (Value::Object(old), _) => old.iter().any(|(key, it)| is_shortened(it, &new[key])),
        _ => false,
    }
}

/// Returns whether `new` is `old` without some of its characters.
fn is_shortened_text(old: &str, new: &str) -> bool {
    let mut rest = old.chars();
    new.len() < old.len() && new.chars().all(|wanted| rest.any(|it| it == wanted))
}
