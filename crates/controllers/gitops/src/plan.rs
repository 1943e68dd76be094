//! Planning of the changes for a set of definitions, shared by repositories and manifests
//! directories.

use smr_control::{Actor, ApplyRequest, Control};
use smr_model::{Definition, Owner, ReasonCode};
use smr_wire::{ApplyResponse, GitopsObject, GitopsObjectState};

use crate::{
    compare::{compare, other_owner},
    comparison_cache::InSyncDefinitions,
    definitions::SourcedDefinition,
    failure::Failure,
    inventory::Inventory,
};

/// Maximum number of losses recorded per object and per sync.
pub(crate) const MAX_LOSSES: usize = 20;

/// The context in which a source's definitions are planned.
pub(crate) struct PlanContext<'p> {
    pub(crate) control: &'p Control,
    /// The owner of the created objects, or `None` if they should outlive their definitions.
    pub(crate) owner: Option<&'p Owner>,
    pub(crate) actor: &'p Actor,
    /// The definitions that were in sync at the previous comparison.
    pub(crate) in_sync: &'p InSyncDefinitions,
}

impl PlanContext<'_> {
    /// Compares definitions with the stored objects. Objects of other owners are reported as
    /// [`GitopsObjectState::NotOwner`] and left out of the dry run.
    pub(crate) async fn plan(
        &self,
        wanted: &[SourcedDefinition],
        inventory: &Inventory,
    ) -> Result<Vec<GitopsObject>, Failure> {
        let stored = &inventory.0;
        let free = wanted
            .iter()
            .filter(|it| other_owner(self.owner, &it.definition.key(), stored).is_none())
            .filter(|it| !self.in_sync.is_current(it, inventory));
        let free: Vec<Definition> = free.map(|it| (*it.definition).clone()).collect();
        let ApplyResponse { results, losses, .. } = if free.is_empty() {
            ApplyResponse::default()
        } else {
            let owner = self.owner.cloned();
            let request = ApplyRequest { owner, dry_run: true, ..ApplyRequest::new(free) };
            self.control.objects().apply_request(request, self.actor).await?
        };
        let planned = results.into_iter().map(|result| (result.key.clone(), result)).collect();

        let mut objects = compare(self.owner, wanted, stored, &planned);
        for object in &mut objects {
            let own = losses.iter().filter(|loss| loss.key == object.key);
            object.losses = own.take(MAX_LOSSES).cloned().collect();
        }
        Ok(objects)
    }
}

/// Fails if any of the objects has another owner.
pub(crate) fn check_owners(objects: &[GitopsObject]) -> Result<(), Failure> {
    let conflicts = objects.iter().filter(|it| it.state == GitopsObjectState::NotOwner);
    let conflicts: Vec<String> =
        conflicts.map(|it| format!("{}: `{}`: {}", it.file, it.key, it.message)).collect();
    match conflicts.first() {
        Some(first) => {
            Err(Failure::definitions(ReasonCode::NotOwner, first.clone(), conflicts.clone()))
        }
        None => Ok(()),
    }
}
