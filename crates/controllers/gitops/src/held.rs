//! Differences from a synced commit that automatic sync leaves alone.
//!
//! After a rollback, the stored object differs from the commit that failed. Correcting that drift
//! would release the failed version again, without end. Only a new commit or a requested sync
//! tries it again.

use std::collections::BTreeSet;

use smr_control::Control;
use smr_model::{ObjectKey, Owner};
use smr_wire::{GitopsObject, GitopsObjectState as State};

use crate::{definitions::SourcedDefinition, failure::Failure, inventory::Inventory};

/// The objects that are out of sync on purpose.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// Objects that were rolled back from their definition in the commit.
    pub(crate) rolled_back: BTreeSet<ObjectKey>,
    /// Objects that are no longer in the commit, but that earlier releases still need.
    needed: BTreeSet<ObjectKey>,
}

impl Held {
    /// Finds the held objects of a comparison, and says in their messages why they differ.
    /// `objects` begins with the results for `wanted`, in the same order.
    pub(crate) async fn mark(
        control: &Control,
        me: &Owner,
        wanted: &[SourcedDefinition],
        objects: &mut [GitopsObject],
        inventory: &Inventory,
    ) -> Result<Self, Failure> {
        let mut held =
            Self { needed: still_needed(control, me, objects, inventory)?, ..Self::default() };
        for object in objects.iter_mut().filter(|it| held.needed.contains(&it.key)) {
            "an earlier release still uses it".clone_into(&mut object.message);
        }

        // The leader removes these, so a slow release is no drift.
        let pending = control.projects().pending_orphans()?;
        for object in
            objects.iter_mut().filter(|it| it.state == State::Extra && pending.contains(&it.key))
        {
            "it is removed once the release is ready".clone_into(&mut object.message);
            object.state = State::Kept;
        }

        for (wanted, object) in wanted.iter().zip(objects) {
            let stored = inventory.0.get(&object.key);
            if stored.is_some_and(|it| it.is_rolled_back && it.owner.as_ref() == Some(me))
                && let Some(left) =
                    control.releases().rolled_back_generation(&wanted.definition, Some(me)).await?
            {
                object.state = State::Drifted;
                object.message = format!(
                    "generation {left} was rolled back; the next commit or sync tries it again"
                );
                held.rolled_back.insert(object.key.clone());
            }
        }
        Ok(held)
    }

    /// Returns whether an object is held.
    pub(crate) fn has(&self, key: &ObjectKey) -> bool {
        self.rolled_back.contains(key) || self.needed.contains(key)
    }
}

/// Returns the objects that are no longer in the commit, but that the repository's own services
/// use: the replicas of a rollout that has not ended, or a release that was restored.
fn still_needed(
    control: &Control,
    me: &Owner,
    objects: &[GitopsObject],
    inventory: &Inventory,
) -> Result<BTreeSet<ObjectKey>, Failure> {
    let extra = objects.iter().filter(|it| it.state == State::Extra);
    let extra: Vec<ObjectKey> = extra.map(|it| it.key.clone()).collect();
    let is_mine =
        |key: &ObjectKey| inventory.0.get(key).is_some_and(|it| it.owner.as_ref() == Some(me));
    let used = control.objects().objects_in_use(&extra)?.into_iter();
    Ok(used.filter(|(_, users)| users.iter().all(is_mine)).map(|(key, _)| key).collect())
}
