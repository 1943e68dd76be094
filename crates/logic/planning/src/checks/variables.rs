//! Keeps an apply from emptying the variables of a Compose project.
//!
//! The client fills variables in, so an empty password looks like any other change. An apply therefore
//! says which stored variables it has read, and which references had no value.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_keyspace::{APPLIED_VARIABLES, VARIABLES};
use smr_model::{Definition, UnsetVariable, VariableUse};
use smr_wire::ErrorDetail;

use crate::{ApplyRequest, Error, Planner, TxnPart, projects::variables::refusal, to_value};

/// The maximum number of variables that a refusal names.
const MAX_LISTED: usize = 50;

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
        let emptied: Vec<&UnsetVariable> = match &before {
            Some(before) => {
                used.unset.iter().filter(|it| before.given.contains(&it.name)).collect()
            }
            None => self.emptied_in_objects(request, used, all)?,
        };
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

    /// Returns the unset variables whose place in a stored object has a text that the new one lacks. That
    /// is all there is to know of a project whose last apply has left no record.
    fn emptied_in_objects<'u>(
        &self,
        request: &ApplyRequest,
        used: &'u VariableUse,
        all: &[&Definition],
    ) -> Result<Vec<&'u UnsetVariable>, Error> {
        if used.unset.is_empty() {
            return Ok(Vec::new());
        }

        let mut anywhere = Shortened::default();
        let mut by_service: BTreeMap<String, Shortened> = BTreeMap::new();
        for definition in all.iter().filter(|it| it.meta.group == used.group) {
            let Some(stored) = self.stored_object(&definition.key())? else { continue };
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
            _ if it.is_doubtful => false,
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

fn refuse_emptied(group: &str, emptied: &[&UnsetVariable]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let distinct = emptied.iter().filter(|it| seen.insert(it.name.as_str())).take(MAX_LISTED);

    let detail = |it: &&UnsetVariable| {
        let name = &it.name;
        ErrorDetail {
            file: it.position.clone(),
            message: format!(
                "variable `{name}` is not set, but the project runs with a value here"
            ),
            hint: Some(format!(
                "apply with the project's `.env`, or store the value for everybody with `smrctl var set {group} {name}`; \
                 to empty it, set `{name}=` or write `${{{name}:-}}`"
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
