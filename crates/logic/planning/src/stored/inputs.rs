//! The inputs of a `containers` generation other than its definition.
//!
//! Equal definitions can still need different containers: a secret changed, a tag moved, or a
//! restart was requested. The [`GenerationInputs`] records these inputs, so that such changes are rolled out
//! like any other.
//!
//! Changing a looked-up object writes the next generation of all its users in the same transaction.
//! Their inputs record which version earlier generations keep, and `Planner::lookups_at` gives
//! agents that version. If this does not fit in one transaction, the generations are written first
//! and wait for the version they pin.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_model::{Definition, is_scale_only};
use smr_placement::RecordedImages;

use crate::{Resolved, images::digests, lookups::impact::LookupImpact};

/// Generations of looked-up objects, by keyspace key.
pub(crate) type Versions = BTreeMap<String, u64>;

/// The inputs that distinguish generations of a `containers` object with equal definitions.
///
/// Two generations have identical replicas if their definitions differ at most in the replica count
/// and [`GenerationInputs::changed_at`] is equal. Records from older versions have empty inputs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GenerationInputs {
    /// The last generation at which an input other than the definition changed. A rollback
    /// restores it with those inputs.
    #[serde(rename = "turn", skip_serializing_if = "is_zero")]
    pub changed_at: u64,
    /// The last generation that requested a restart of all replicas.
    #[serde(skip_serializing_if = "is_zero")]
    pub restart: u64,
    /// Resolved image digests by reference.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// Those of `images` that `apply --build` released, each with its time.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub built: BTreeMap<String, jiff::Timestamp>,
    /// Why the job counts as completed without running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) skip: Option<Skip>,
    /// The images of the tags that are not pinned. Agents add to them in the generation's history
    /// entry only, so the object's own record may have fewer.
    #[serde(skip_serializing_if = "RecordedImages::is_empty")]
    pub recorded: RecordedImages,
    /// The platforms that the images are built for, by reference. They affect only placement, so
    /// they never change [`GenerationInputs::changed_at`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub platforms: BTreeMap<String, Vec<String>>,
    /// Looked-up objects that changed with this generation, each with the version that earlier
    /// generations keep using.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) until: Versions,
    /// Looked-up objects that this generation uses at a fixed version, regardless of the stored
    /// one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: Versions,
    /// The pins that the next generation drops: a stack has changed these objects, and its update
    /// of the service is still to come.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) deferred: BTreeSet<String>,
}

/// What a rollback did to a job that precedes a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Skip {
    /// It returned to an earlier generation.
    Restored,
    /// It had not completed, so the next release that needs it runs it.
    Cancelled,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "called by serde")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl GenerationInputs {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the inputs of the next generation after a change to the definition, its lookups, or
    /// both. `impact` describes the changed lookups, and `resolved` has newly resolved digests.
    /// A change beyond the replica count drops all pins but `kept_pins`.
    pub(crate) fn next(
        &self,
        generation: u64,
        definitions: (&Definition, &Definition),
        kept_pins: Versions,
        impact: Option<&LookupImpact>,
        resolved: Option<&Resolved>,
    ) -> Self {
        let (before, after) = definitions;
        let is_same = before == after || is_scale_only(before, after);
        let mut pins = if is_same { self.pins.clone() } else { kept_pins };
        pins.retain(|key, _| !self.deferred.contains(key));
        let mut until = Versions::new();
        if let Some(impact) = impact {
            until.clone_from(&impact.old_versions);
            pins.retain(|key, _| !until.contains_key(key));
            pins.extend(impact.pins.clone());
        }
        let Self { images, built, recorded, platforms, .. } =
            self.with_images_of(after, resolved, is_same);
        let inputs_changed = pins != self.pins
            || images != self.images
            || impact.is_some_and(|impact| impact.needs_generation);
        let changed_at = if inputs_changed { generation } else { self.changed_at };
        Self {
            changed_at,
            restart: self.restart,
            built,
            skip: self.skip.filter(|it| is_same && (!inputs_changed || *it == Skip::Cancelled)),
            images,
            recorded,
            platforms,
            until,
            pins,
            deferred: BTreeSet::new(),
        }
    }

    /// Returns these inputs with the digests and platforms of a definition's images, preferring
    /// `resolved` over the previously known ones.
    fn with_images_of(
        &self,
        definition: &Definition,
        resolved: Option<&Resolved>,
        is_same: bool,
    ) -> Self {
        let mut inputs = self.clone();
        // Without a digest, the tag may mean another image by now. Unless the definition `is_same`,
        // what is not resolved again is forgotten.
        inputs.platforms.retain(|image, _| is_same || self.images.contains_key(image));
        inputs.learn(resolved.unwrap_or(&Resolved::default()));
        let used = digests::images(definition);
        inputs.images.retain(|image, _| used.contains(image));
        inputs.built.retain(|image, _| used.contains(image));
        inputs.platforms.retain(|image, _| used.contains(image));
        inputs
    }

    /// Returns these inputs updated in place with the versions that earlier generations keep and with
    /// resolved digests and platforms, or `None` if nothing changes.
    pub(crate) fn updated_in_place(
        &self,
        impact: Option<&LookupImpact>,
        resolved: Option<&Resolved>,
    ) -> Option<Self> {
        let mut inputs = self.clone();
        for (key, version) in impact.iter().flat_map(|impact| &impact.old_versions) {
            inputs.until.entry(key.clone()).or_insert(*version);
        }
        for (key, version) in impact.iter().flat_map(|impact| &impact.pins) {
            inputs.pins.entry(key.clone()).or_insert(*version);
            inputs.deferred.extend(impact.filter(|it| it.is_deferred).map(|_| key.clone()));
        }
        inputs.learn(resolved.unwrap_or(&Resolved::default()));
        (inputs != *self).then_some(inputs)
    }

    /// Returns the inputs of a generation that restarts all replicas. It keeps the pins that
    /// `keeps_pin` accepts, and otherwise uses the stored lookups.
    pub fn restarted(&self, generation: u64, keeps_pin: impl Fn(&str) -> bool) -> Self {
        let (images, platforms) = (self.images.clone(), self.platforms.clone());
        let mut pins = self.pins.clone();
        pins.retain(|key, _| keeps_pin(key) && !self.deferred.contains(key));
        Self {
            changed_at: generation,
            restart: generation,
            built: self.built.clone(),
            images,
            platforms,
            pins,
            ..Self::default()
        }
    }

    /// Makes `generation` start anew. If it differs from the one `before`, it does so anyway.
    pub(crate) fn repeat(&mut self, generation: u64, before: &Self, is_same_definition: bool) {
        self.skip = None;
        if is_same_definition && self.changed_at == before.changed_at {
            (self.restart, self.changed_at) = (generation, generation);
        }
    }

    /// Returns the inputs of a copy of the generation with the inputs `target`. `pins` are that
    /// generation's lookups that differ from the stored objects.
    pub(crate) fn rolled_back_to(&self, generation: u64, target: &Self, pins: Versions) -> Self {
        let is_unchanged =
            self.restart == target.restart && self.pins == pins && self.images == target.images;
        // The copy has the containers of its original, and shares its number unless that would also
        // make it equal to the generation that it replaces.
        let is_distinct = is_unchanged || target.changed_at != self.changed_at;
        let changed_at = if is_distinct { target.changed_at } else { generation };
        Self {
            changed_at,
            until: Versions::new(),
            pins,
            deferred: BTreeSet::new(),
            ..target.clone()
        }
    }

    /// Returns whether the next update releases secrets or configs that a stack has changed.
    pub fn has_deferred_changes(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Returns whether both generations run the same images, as far as those are known.
    pub(crate) fn has_images_of(&self, other: &Self) -> bool {
        self.images == other.images && !self.recorded.differs_from(&other.recorded)
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{SourceName, parse};

    use super::*;

    fn definition(tag: u32, replicas: u32) -> Definition {
        let text = format!(
            "kind: containers\nmeta: {{group: g, name: n}}\nspec: {{image: i, tag: '{tag}', replicas: {replicas}}}\n"
        );
        parse(&text, &SourceName::new("test")).documents.remove(0).definition
    }

    fn versions(list: &[(&str, u64)]) -> Versions {
        list.iter().map(|(key, version)| ((*key).to_owned(), *version)).collect()
    }

    fn concern(until: &[(&str, u64)], renews: bool) -> LookupImpact {
        LookupImpact {
            old_versions: versions(until),
            needs_generation: renews,
            ..LookupImpact::default()
        }
    }

    #[test]
    fn a_changed_secret_needs_a_rollout_and_a_changed_count_does_not() {
        let (one, more, other) = (definition(1, 1), definition(1, 3), definition(2, 1));
        let first = GenerationInputs::default();
        assert_eq!(first.next(2, (&one, &more), Versions::new(), None, None), first);
        let secret = concern(&[("s", 4)], true);
        let changed = first.next(3, (&more, &more), Versions::new(), Some(&secret), None);
        assert_eq!((changed.changed_at, &changed.until), (3, &versions(&[("s", 4)])));
        // Later generations keep `changed_at`, so they also differ from those before the secret
        // changed.
        let next = changed.next(4, (&more, &one), Versions::new(), None, None);
        assert_eq!((next.changed_at, next.until.len()), (3, 0));
        assert_eq!(changed.next(4, (&more, &other), Versions::new(), None, None).changed_at, 3);
    }

    #[test]
    fn a_value_used_only_by_previous_generations_needs_no_rollout() {
        let one = definition(1, 1);
        let inputs = GenerationInputs::default().next(
            2,
            (&one, &one),
            Versions::new(),
            Some(&concern(&[("s", 4)], false)),
            None,
        );
        assert_eq!((inputs.changed_at, inputs.until.len()), (0, 1));
    }

    #[test]
    fn a_rollback_pins_looked_up_values_until_more_than_the_count_changes() {
        let (one, more, other) = (definition(1, 1), definition(1, 3), definition(2, 1));
        let now = GenerationInputs {
            changed_at: 2,
            until: versions(&[("s", 1)]),
            ..GenerationInputs::default()
        };
        let back = now.rolled_back_to(3, &GenerationInputs::default(), versions(&[("s", 1)]));
        assert_eq!((back.changed_at, &back.pins), (0, &versions(&[("s", 1)])));
        assert_eq!(back.next(4, (&one, &more), Versions::new(), None, None).pins, back.pins);
        let changed = back.next(4, (&one, &other), Versions::new(), None, None);
        assert_eq!((changed.changed_at, changed.pins.len()), (4, 0));
        let edited = back.next(4, (&one, &other), back.pins.clone(), None, None);
        assert_eq!((edited.changed_at, &edited.pins), (0, &back.pins));
        let corrected =
            back.next(4, (&one, &one), Versions::new(), Some(&concern(&[("s", 2)], true)), None);
        assert_eq!((corrected.changed_at, corrected.pins.len()), (4, 0));
        // The secret changed while no replica used it.
        let first = GenerationInputs::default();
        assert_eq!(first.rolled_back_to(3, &first, versions(&[("s", 1)])).changed_at, 3);
    }

    #[test]
    fn old_records_have_no_inputs_and_empty_inputs_are_not_written() {
        let inputs: GenerationInputs = serde_json::from_str("{}").unwrap();
        assert!(inputs.is_empty());
        assert_eq!(serde_json::to_string(&inputs).unwrap(), "{}");
    }
}
