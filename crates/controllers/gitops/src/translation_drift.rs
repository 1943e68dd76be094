//! Handling of an applied commit that another version of smr translates differently.
//!
//! A newer version may translate the same Compose files or packs into different definitions. An
//! upgrade would then change objects, and possibly restart containers, without any user action.
//! Such differences are therefore only reported, and applied with the next commit or a requested
//! sync.

use smr_wire::{GitopsObject, GitopsObjectState as State};

use crate::{compare::is_in_sync, inventory::Inventory};

/// The message for an object that was translated differently.
const DRIFT_MESSAGE: &str = "this version of smr interprets the commit differently; the next commit or sync applies the difference";

/// Suppresses differences from a fully applied commit for objects last written by `me`, the
/// repository's own actor. `before` is the result of the previous comparison.
pub(crate) fn suppress_translation_drift(
    objects: &mut [GitopsObject],
    before: &[GitopsObject],
    inventory: &Inventory,
    me: &str,
) {
    let is_own =
        |object: &GitopsObject| inventory.0.get(&object.key).is_some_and(|it| it.changed_by == me);
    for object in objects.iter_mut() {
        let state = match object.state {
            State::Drifted if is_own(object) => State::Synced,
            State::Extra if is_own(object) => State::Kept,
            _ => continue,
        };
        object.state = state;
        object.losses.clear();
        object.message = match object.message.as_str() {
            "" => DRIFT_MESSAGE.to_owned(),
            fields => format!("{DRIFT_MESSAGE} ({fields})"),
        };
    }
    // A missing object that existed at the previous comparison was deleted by a user and is
    // restored. One that never existed is new in this version's translation, and is created only
    // along with other changes, which may refer to it.
    let is_new = |object: &GitopsObject| {
        let known = before.iter().find(|it| it.key == object.key);
        object.state == State::Missing && known.is_none_or(|it| it.state == State::Kept)
    };
    let others: Vec<GitopsObject> = objects.iter().filter(|it| !is_new(it)).cloned().collect();
    if is_in_sync(&others) {
        for object in objects.iter_mut().filter(|it| it.state == State::Missing) {
            (object.state, object.message) = (State::Kept, DRIFT_MESSAGE.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use smr_model::{Kind, ObjectKey};

    use super::*;
    use crate::inventory::ObjectMetadata;

    fn object(name: &str, state: State) -> GitopsObject {
        GitopsObject {
            key: ObjectKey::new(Kind::Configuration, "g", name),
            file: "compose.yaml".to_owned(),
            state,
            message: String::new(),
            changes: Vec::new(),
            losses: Vec::new(),
        }
    }

    fn states(objects: &[GitopsObject]) -> Vec<State> {
        objects.iter().map(|it| it.state).collect()
    }

    fn inventory(objects: &[(&str, &str)]) -> Inventory {
        let stored = |(name, by): &(&str, &str)| {
            let it = ObjectMetadata { changed_by: (*by).to_owned(), ..ObjectMetadata::default() };
            (ObjectKey::new(Kind::Configuration, "g", *name), it)
        };
        Inventory(objects.iter().map(stored).collect::<BTreeMap<_, _>>())
    }

    #[test]
    fn a_newer_version_changes_nothing_by_itself() {
        let mut objects = vec![
            object("web", State::Drifted),
            object("gone", State::Extra),
            object("new", State::Missing),
        ];
        let inventory = inventory(&[("web", "app"), ("gone", "app")]);
        let mut before = vec![object("web", State::Synced), object("gone", State::Synced)];
        for _ in 0..2 {
            suppress_translation_drift(&mut objects, &before, &inventory, "app");
            assert_eq!(states(&objects), [State::Synced, State::Kept, State::Kept]);
            // The states as the next comparison finds them.
            before = std::mem::replace(
                &mut objects,
                vec![
                    object("web", State::Drifted),
                    object("gone", State::Extra),
                    object("new", State::Missing),
                ],
            );
        }
    }

    #[test]
    fn changed_or_removed_objects_are_restored() {
        let mut objects = vec![
            object("web", State::Drifted),
            object("changed", State::Drifted),
            object("removed", State::Missing),
            object("new", State::Missing),
        ];
        let inventory = inventory(&[("web", "app"), ("changed", "kim")]);
        let before = ["web", "changed", "removed"].map(|name| object(name, State::Synced));
        suppress_translation_drift(&mut objects, &before, &inventory, "app");
        assert_eq!(
            states(&objects),
            [State::Synced, State::Drifted, State::Missing, State::Missing]
        );
    }
}
