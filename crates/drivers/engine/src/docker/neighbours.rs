//! Keeps a new container from the data and the name of one that is not the cluster's, so that, for
//! example, two databases never write to one volume.

use bollard::query_parameters::ListContainersOptionsBuilder;
use smr_model::{EngineSpec, Mount, MountKind, Neighbour};

use super::{DockerEngine, failure::OperationContext};
use crate::error::{Conflict, Error};

impl DockerEngine {
    /// Fails if a neighbour writes to a mount that `spec` uses for the first time.
    ///
    /// A later neighbour must not keep a replica from its own data, so that is only reported.
    pub(super) async fn check_neighbours(
        &self,
        context: &OperationContext,
        group: &str,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        let new_mounts: Vec<_> = spec.mounts.iter().filter(|mount| is_first_use(mount)).collect();
        if new_mounts.is_empty() {
            return Ok(());
        }

        for neighbour in self.neighbours(context, false).await? {
            let is_blocked =
                |mount: &&&Mount| neighbour.blocks_writer(group, &spec.image, &mount.source);
            if let Some(mount) = new_mounts.iter().find(is_blocked) {
                let what = format!("`{}`", mount.source);
                return Err(
                    context.conflict(Conflict::Neighbour { what, neighbour: Box::new(neighbour) })
                );
            }
        }
        Ok(())
    }

    /// Adds the project to a name conflict, if the container that has the name belongs to one.
    pub(super) async fn explain_name_conflict(
        &self,
        context: &OperationContext,
        error: Error,
    ) -> Error {
        let Error::Conflict { conflict: Conflict::Name(name), .. } = &error else { return error };
        let Ok(all) = self.neighbours(context, true).await else { return error };

        match all.into_iter().find(|it| it.name == *name && it.creator.project().is_some()) {
            Some(holder) => context.conflict(Conflict::Neighbour {
                what: format!("the name `{name}`"),
                neighbour: Box::new(holder),
            }),
            None => error,
        }
    }

    async fn neighbours(
        &self,
        context: &OperationContext,
        includes_stopped: bool,
    ) -> Result<Vec<Neighbour>, Error> {
        let options = ListContainersOptionsBuilder::new().all(includes_stopped).build();
        let listed = self.connection.call(context, self.connection.limits.read, |api| {
            let options = options.clone();
            async move { api.docker.list_containers(Some(options)).await }
        });

        let mut listed = listed.await?;
        listed.retain(|summary| !self.owner.owns(&super::convert::sorted(summary.labels.clone())));
        Ok(Neighbour::list(&serde_json::json!(listed)))
    }
}

/// Returns whether this is the first use of a writable mount, which may hold another container's data.
fn is_first_use(mount: &Mount) -> bool {
    !mount.must_exist && !mount.read_only && mount.kind != MountKind::Tmpfs
}
