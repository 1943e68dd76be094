//! Pure comparison of a repository's definitions with the stored objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use smr_model::{Kind, MASK, ObjectKey, Owner};
use smr_wire::{
    ApplyAction, ApplyResult, FieldChange, GitopsObject, GitopsObjectState as State, PRUNE_LABEL,
};

use crate::{definitions::SourcedDefinition, inventory::ObjectMetadata};

/// Maximum number of field changes recorded per object.
const MAX_CHANGES: usize = 20;
/// Maximum length of a recorded value, as JSON.
const MAX_VALUE_LEN: usize = 200;

/// Truncates the values of a change, which may hold entire files, so that they fit in the status.
fn truncated(change: FieldChange) -> FieldChange {
    let value = |value: Option<Value>| {
        let value = value?;
        let text = value.to_string();
        if text.len() <= MAX_VALUE_LEN {
            return Some(value);
        }
        let head: String = text.chars().take(MAX_VALUE_LEN / 2).collect();
        Some(Value::from(format!("{head}... ({} bytes)", text.len())))
    };
    FieldChange { old: value(change.old), new: value(change.new), ..change }
}

/// Masks the values of a change.
fn masked(change: FieldChange) -> FieldChange {
    let value = |value: Option<Value>| value.map(|_| Value::from(MASK));
    FieldChange { old: value(change.old), new: value(change.new), ..change }
}

/// Returns the owner of a stored object if it is not `me`.
pub(crate) fn other_owner<'s>(
    me: Option<&Owner>,
    key: &ObjectKey,
    stored: &'s BTreeMap<ObjectKey, ObjectMetadata>,
) -> Option<&'s Owner> {
    stored.get(key)?.owner.as_ref().filter(|owner| Some(*owner) != me)
}

/// Returns the state of each defined object in file order, followed by the objects that `me` owns
/// but no longer defines (none if `me` is `None`). `planned` is the dry-run result for the objects
/// without another owner.
pub(crate) fn compare(
    me: Option<&Owner>,
    wanted: &[SourcedDefinition],
    stored: &BTreeMap<ObjectKey, ObjectMetadata>,
    planned: &BTreeMap<ObjectKey, ApplyResult>,
) -> Vec<GitopsObject> {
    let mut objects = Vec::new();
    for SourcedDefinition { definition, file, is_secret, .. } in wanted {
        let key = definition.key();
        let mut object = GitopsObject {
            file: file.clone(),
            state: State::Synced,
            message: String::new(),
            changes: Vec::new(),
            losses: Vec::new(),
            key: key.clone(),
        };
        if let Some(owner) = other_owner(me, &key, stored) {
            object.state = State::NotOwner;
            object.message =
                format!("owner of the object is {}/{}/{}", owner.kind, owner.group, owner.name);
        } else if let Some(result) = planned.get(&key) {
            match result.action {
                ApplyAction::Created => object.state = State::Missing,
                ApplyAction::Updated => record_drift(&mut object, result, *is_secret),
                ApplyAction::Unchanged => {}
            }
        }
        objects.push(object);
    }

    let defined: BTreeSet<ObjectKey> = wanted.iter().map(|it| it.definition.key()).collect();
    let is_mine = |stored: &ObjectMetadata| me.is_some() && stored.owner.as_ref() == me;
    let owned = stored.iter().filter(|(_, stored)| is_mine(stored));
    for (key, stored) in owned.filter(|(key, _)| !defined.contains(key)) {
        objects.push(undefined_object(key, stored));
    }
    objects
}

/// Marks the object as drifted if the update changes more than its owner.
fn record_drift(object: &mut GitopsObject, result: &ApplyResult, is_secret: bool) {
    let is_own = |it: &&FieldChange| !it.path.starts_with("meta.owner");
    let changes: Vec<FieldChange> = result.changes.iter().filter(is_own).cloned().collect();
    if !changes.is_empty() {
        object.state = State::Drifted;
        let paths: Vec<&str> = changes.iter().map(|it| it.path.as_str()).collect();
        object.message = paths[..paths.len().min(3)].join(", ");
        let for_status = if is_secret { masked } else { truncated };
        object.changes = changes.into_iter().take(MAX_CHANGES).map(for_status).collect();
    }
}

/// Returns the state of an object that the repository owns but no longer defines.
fn undefined_object(key: &ObjectKey, stored: &ObjectMetadata) -> GitopsObject {
    let why = match (key.kind, stored.is_protected) {
        (_, true) => format!("protected by its label `{PRUNE_LABEL}`"),
        (Kind::Volume, _) => {
            "a volume and its data can only be removed with `smrctl remove`".to_owned()
        }
        _ => String::new(),
    };
    GitopsObject {
        key: key.clone(),
        file: String::new(),
        state: if why.is_empty() { State::Extra } else { State::Kept },
        message: why,
        changes: Vec::new(),
        losses: Vec::new(),
    }
}

/// Returns whether a sync would change nothing.
pub(crate) fn is_in_sync(objects: &[GitopsObject]) -> bool {
    objects.iter().all(|it| matches!(it.state, State::Synced | State::Kept))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(name: &str) -> Owner {
        Owner { kind: Kind::Gitops, group: "g".to_owned(), name: name.to_owned() }
    }

    fn wanted(name: &str) -> SourcedDefinition {
        let text = format!(
            "kind: configuration\nmeta: {{group: g, name: {name}}}\nspec: {{data: {{a: b}}}}\n"
        );
        let parsed = smr_model::parse(&text, &"a.yaml".into());
        let definition = parsed.documents[0].definition.clone();
        SourcedDefinition {
            definition: definition.into(),
            file: "a.yaml".to_owned(),
            is_secret: false,
            is_from_compose: false,
            project: String::new(),
        }
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(Kind::Configuration, "g", name)
    }

    #[test]
    fn large_values_are_shortened() {
        let change = |text: String| FieldChange {
            op: "replace".to_owned(),
            path: "spec.data.a".to_owned(),
            old: None,
            new: Some(Value::from(text)),
        };
        assert_eq!(truncated(change("a".repeat(100))), change("a".repeat(100)));
        let Some(Value::String(text)) = truncated(change("\u{e4}".repeat(5000))).new else {
            panic!()
        };
        assert!(text.ends_with("... (10002 bytes)") && text.len() < 250, "{text}");
        assert_eq!(masked(change("from an encrypted file".to_owned())), change(MASK.to_owned()));
    }

    #[test]
    fn every_object_has_its_state() {
        let me = owner("me");
        let wanted = ["same", "new", "other", "changed", "taken"].map(wanted);
        let mine = ObjectMetadata { owner: Some(me.clone()), ..ObjectMetadata::default() };
        let volume = ObjectKey::new(Kind::Volume, "g", "data");
        let stored = BTreeMap::from([
            (key("same"), mine.clone()),
            (
                key("other"),
                ObjectMetadata { owner: Some(owner("other")), ..ObjectMetadata::default() },
            ),
            (key("changed"), mine.clone()),
            (key("taken"), ObjectMetadata::default()),
            (key("gone"), mine.clone()),
            (key("kept"), ObjectMetadata { is_protected: true, ..mine.clone() }),
            (key("stranger"), ObjectMetadata::default()),
            (volume, mine),
        ]);
        let result = |name: &str, action, paths: &[&str]| {
            let change = |path: &&str| FieldChange {
                op: "replace".to_owned(),
                path: (*path).to_owned(),
                old: None,
                new: None,
            };
            let changes = paths.iter().map(change).collect();
            (key(name), ApplyResult { key: key(name), action, generation: 1, changes })
        };
        let planned = BTreeMap::from([
            result("same", ApplyAction::Unchanged, &[]),
            result("new", ApplyAction::Created, &[]),
            result("changed", ApplyAction::Updated, &["spec.data.a"]),
            result("taken", ApplyAction::Updated, &["meta.owner"]),
        ]);
        let found = compare(Some(&me), &wanted, &stored, &planned);
        let shown: Vec<String> =
            found.iter().map(|it| format!("{} {}", it.key.name, it.state.as_str())).collect();
        assert_eq!(
            shown,
            [
                "same synced",
                "new missing",
                "other not_owner",
                "changed drifted",
                "taken synced",
                "gone extra",
                "kept kept",
                "data kept"
            ]
        );
        assert!(!is_in_sync(&found));
        assert!(is_in_sync(&found[..1]) && is_in_sync(&found[6..]));
        // A manifests directory owns nothing, so it never has objects to prune.
        let found = compare(None, &wanted, &stored, &planned);
        let states: Vec<&str> = found.iter().map(|it| it.state.as_str()).collect();
        assert_eq!(states, ["not_owner", "missing", "not_owner", "not_owner", "synced"]);
    }
}
