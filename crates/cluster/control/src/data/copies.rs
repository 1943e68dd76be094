//! Requests about copies: listing them, failing over to one, deleting one, and returning to an old one.

use smr_model::AsideState;
use smr_operations::{Plan, StoredAside, StoredCopy};
use smr_planning::Actor;
use smr_wire::{CopyAction, CopyRequest, CopyView, VolumePlace, VolumePlaced};

use crate::{DataHandle, Error, volume_view};

impl DataHandle<'_> {
    fn copy_view(self, StoredCopy { first, node, copy }: &StoredCopy) -> CopyView {
        CopyView {
            group: first.group.clone(),
            replica: first.generated_name(),
            sources: copy
                .set
                .sources()
                .filter(|it| copy.has_volume(it))
                .map(str::to_owned)
                .collect(),
            node_id: *node,
            node: self.data_plan().node_name(*node),
            state: copy.state.as_str().to_owned(),
            as_of: copy.as_of,
            taking_over: copy.is_taking_over(),
            problem: copy.failover_error().map(ToString::to_string).unwrap_or_default(),
        }
    }

    fn aside_view(self, StoredAside { node, aside, .. }: &StoredAside) -> CopyView {
        let state = if aside.state == AsideState::Discarded { "discarded" } else { "aside" };
        CopyView {
            group: aside.first.group.clone(),
            replica: aside.first.generated_name(),
            sources: aside.volumes.iter().map(|it| it.name.clone()).collect(),
            node_id: *node,
            node: self.data_plan().node_name(*node),
            state: state.to_owned(),
            as_of: Some(aside.as_of),
            taking_over: false,
            problem: String::new(),
        }
    }

    /// Lists the copies in the local copy of the keyspace.
    pub fn copy_views(self) -> Result<Vec<CopyView>, Error> {
        let (copies, asides) = (self.data_plan().copies()?, self.data_plan().asides()?);
        let asides = asides.iter().filter(|it| !it.aside.is_pending());
        let views = copies.iter().map(|stored| self.copy_view(stored));
        Ok(views.chain(asides.map(|stored| self.aside_view(stored))).collect())
    }

    /// Fails over to a copy, or deletes one. Returns it as it was before.
    pub async fn change_copy(
        self,
        request: &CopyRequest,
        actor: &Actor,
    ) -> Result<CopyView, Error> {
        self.control
            .update("volume copy", async |tx| {
                let change = |plan: &mut Plan<'_>| match &request.action {
                    CopyAction::Failover(replica) => Ok(self.copy_view(&plan.fail_over(replica)?)),
                    CopyAction::Discard(VolumePlace { volume, node, .. }) => {
                        let node = self.control.nodes().find_member(node)?.id;
                        Ok(match plan.discard_aside(volume, node)? {
                            Some(stored) => self.aside_view(&stored),
                            None => self.copy_view(&plan.discard_copy(volume, node)?),
                        })
                    }
                };
                let (view, changes) = self.decide(tx, actor, change).await?;
                if !request.dry_run {
                    tx.add(changes);
                }
                Ok(view)
            })
            .await
    }

    /// Makes an old copy the data again, or accepts doubted data, if that is what `volume place` names.
    pub(crate) async fn place_recorded(
        self,
        request: &VolumePlace,
        actor: &Actor,
    ) -> Result<Option<VolumePlaced>, Error> {
        let VolumePlace { volume, node, may_be_empty } = request;
        self.control
            .update(&format!("volume {volume}"), async |tx| {
                let node = self.control.nodes().find_member(node)?.id;
                let place = |plan: &mut Plan<'_>| {
                    Ok(plan.revive_copy(volume, node)?.is_some()
                        || plan.accept_data(volume, node, *may_be_empty)?)
                };
                let (is_placed, changes) = self.decide(tx, actor, place).await?;
                if !is_placed {
                    return Ok(None);
                }
                tx.add(changes);
                let revision = tx.commit().await?;
                let names = self.control.nodes().node_names()?;
                let holders = self.data_plan().holders(node, volume)?;
                let items =
                    holders.iter().map(|(replica, it)| volume_view(replica, it, &names)).collect();
                Ok(Some(VolumePlaced { revision, items }))
            })
            .await
    }
}
