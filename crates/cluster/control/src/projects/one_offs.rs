//! Stores and removes the temporary services of commands that run from a project's files.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use smr_model::{Event, Feature, Kind, ObjectKey};
use smr_planning::{Actor, Answers, ApplyRequest, Attempt, MAX_ATTEMPTS, TemporaryService};

use crate::{Error, ProjectsHandle, images::resolve::ResolvePolicy};

impl<'a> ProjectsHandle<'a> {
    /// Names the temporary service for a command in one of the services of `request`.
    pub fn temporary_service(
        self,
        request: &ApplyRequest,
        service: &ObjectKey,
    ) -> Result<TemporaryService, Error> {
        self.control.nodes().require_feature(Feature::SafeDefaults)?;
        Ok(self.control.planner().temporary_service(&request.definitions, service)?)
    }

    /// Stores what a command in `service` needs, and nothing else of `request`. The object of the returned
    /// event is the service to run it beside. [`end_one_off`](Self::end_one_off) must follow, also after an error.
    pub fn prepare_one_off(
        self,
        request: &'a ApplyRequest,
        service: &'a ObjectKey,
        temporary: &'a TemporaryService,
        actor: &'a Actor,
    ) -> BoxFuture<'a, Result<Event, Error>> {
        Box::pin(async move {
            let neighbours = self.control.nodes().neighbours_for(request).await?;

            // The images of the other services do not matter, but a secret may hold a registry's password.
            let mut own = request.definitions.clone();
            own.retain(|it| it.kind() != Kind::Containers || it.key() == *service);
            let (builds, images) = (&request.compose.builds, self.control.images());
            let resolving =
                images.resolve_digests(&own, None, ResolvePolicy::OnApply, builds, false);
            let answers = &Answers { digests: resolving.await?.0, neighbours };

            for _ in 0..MAX_ATTEMPTS {
                self.control.strict_barrier().await?;
                let stored = &BTreeMap::new();
                let attempt = Attempt { request, answers, missing_image: None, actor, stored };
                let plan = self.control.planner().plan_one_off(attempt, temporary)?;

                if self.control.commit(plan.parts, None).await?.conflict.is_none() {
                    return Ok(self.control.event("prepared", plan.service, "prepared", actor));
                }
            }
            Err(Error::Contended { key: service.to_string() })
        })
    }

    /// Removes the temporary objects of a command, if there are any.
    pub fn end_one_off(
        self,
        temporary: &'a TemporaryService,
        actor: &'a Actor,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut contended = None;
            for _ in 0..MAX_ATTEMPTS {
                self.control.strict_barrier().await?;
                let parts = self.control.planner().plan_one_off_end(temporary, actor)?;

                contended = self.control.commit(parts, None).await?.conflict;
                if contended.is_none() {
                    return Ok(());
                }
            }
            Err(Error::Contended { key: contended.unwrap_or_default() })
        })
    }

    /// Removes the temporary objects that their node has left behind.
    pub async fn end_abandoned_one_offs(self) -> Result<(), Error> {
        let actor = Actor::node(self.control.node_name());
        let abandoned = self.control.planner().abandoned_one_offs()?;

        for temporary in &abandoned {
            self.control.projects().end_one_off(temporary, &actor).await?;
        }
        Ok(())
    }
}
