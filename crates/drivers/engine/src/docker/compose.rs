//! Detects Docker Compose containers that still use what a replica is taking over, so that, for
//! example, two databases never write to one volume.

use std::collections::HashMap;

use bollard::{models::ContainerSummary, query_parameters::ListContainersOptionsBuilder};
use smr_model::{EngineSpec, Mount, MountKind};

use super::{DockerEngine, convert::sorted, failure::OperationContext};
use crate::error::{Conflict, Error};

/// The label that assigns a resource to a Docker Compose project.
pub const COMPOSE_PROJECT: &str = smr_model::COMPOSE_PROJECT_LABEL;

impl DockerEngine {
    /// Fails if a running Compose container writes to a mount that `spec` uses for the first time.
    /// Previously used mounts are not checked.
    pub(super) async fn check_compose(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        if !spec.mounts.iter().any(is_first_use) {
            return Ok(());
        }
        let running = self.compose_containers(context, false).await?;
        // Compose labels also reach containers that were created through the cluster's Docker API.
        let is_foreign = |it: &&ContainerSummary| !self.owner.owns(&sorted(it.labels.clone()));
        match running.iter().filter(is_foreign).find_map(|summary| mount_conflict(summary, spec)) {
            Some(conflict) => Err(context.conflict(conflict)),
            None => Ok(()),
        }
    }

    /// Adds the Compose project to a name conflict error if a Compose container holds the name.
    pub(super) async fn explain_name_conflict(
        &self,
        context: &OperationContext,
        error: Error,
    ) -> Error {
        let Error::Conflict { conflict: Conflict::Name(name), .. } = &error else { return error };
        let Ok(all) = self.compose_containers(context, true).await else { return error };
        let holder = all.iter().find(|summary| container_name(summary) == *name);
        match holder.and_then(project) {
            Some(project) => context.conflict(Conflict::Compose {
                what: format!("the name `{name}`"),
                container: name.clone(),
                project,
            }),
            None => error,
        }
    }

    async fn compose_containers(
        &self,
        context: &OperationContext,
        all: bool,
    ) -> Result<Vec<ContainerSummary>, Error> {
        let filters = HashMap::from([("label", vec![COMPOSE_PROJECT.to_owned()])]);
        let options = ListContainersOptionsBuilder::new().all(all).filters(&filters).build();
        let found = self.connection.call(context, self.connection.limits.read, |api| {
            let options = options.clone();
            async move { api.docker.list_containers(Some(options)).await }
        });
        let mut found = found.await?;
        // Compose also creates containers through the cluster's Docker API. They may share volumes.
        found.retain(|it| !self.owner.owns(&it.labels.clone().into_iter().flatten().collect()));
        Ok(found)
    }
}

/// Returns whether this is the first use of a writable mount, which may hold another container's
/// data.
fn is_first_use(mount: &Mount) -> bool {
    !mount.must_exist && !mount.read_only && mount.kind != MountKind::Tmpfs
}

/// Returns a conflict if the container and `spec` would write to the same mount.
fn mount_conflict(summary: &ContainerSummary, spec: &EngineSpec) -> Option<Conflict> {
    let points = summary.mounts.iter().flatten().filter(|point| point.rw != Some(false));
    let mut sources = points.filter_map(|point| point.name.as_deref().or(point.source.as_deref()));
    let source = sources.find(|source| {
        let source = source.trim_end_matches('/');
        spec.mounts.iter().any(|it| is_first_use(it) && it.source.trim_end_matches('/') == source)
    })?;
    Some(Conflict::Compose {
        what: format!("`{source}`"),
        container: container_name(summary),
        project: project(summary)?,
    })
}

fn project(summary: &ContainerSummary) -> Option<String> {
    summary.labels.as_ref()?.get(COMPOSE_PROJECT).cloned()
}

fn container_name(summary: &ContainerSummary) -> String {
    let name = summary.names.iter().flatten().next().map(String::as_str).unwrap_or_default();
    name.trim_start_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use bollard::models::MountPoint;

    use super::*;

    fn summary(name: Option<&str>, source: &str, rw: bool) -> ContainerSummary {
        let point = MountPoint {
            name: name.map(str::to_owned),
            source: Some(source.to_owned()),
            rw: Some(rw),
            ..Default::default()
        };
        ContainerSummary {
            names: Some(vec!["/shop-db-1".to_owned()]),
            labels: Some([(COMPOSE_PROJECT.to_owned(), "shop".to_owned())].into()),
            mounts: Some(vec![point]),
            ..Default::default()
        }
    }

    #[test]
    fn mounts_written_by_a_compose_container_are_not_shared() {
        let mount = |kind, source: &str, must_exist| Mount {
            kind,
            source: source.to_owned(),
            target: "/data".to_owned(),
            must_exist,
            ..Mount::default()
        };
        let found = |summary: &ContainerSummary, mount: Mount| {
            mount_conflict(summary, &EngineSpec { mounts: vec![mount], ..Default::default() })
        };
        let volume = summary(Some("shop_data"), "/var/lib/docker/volumes/shop_data/_data", true);
        let conflict = found(&volume, mount(MountKind::Volume, "shop_data", false)).unwrap();
        assert_eq!(
            conflict.to_string(),
            "`shop_data` is used by container `shop-db-1` of the Compose project `shop`; stop the project \
             with `docker compose -p shop down`, which keeps volumes"
        );
        assert_eq!(found(&volume, mount(MountKind::Volume, "shop_data", true)), None);
        assert_eq!(found(&volume, mount(MountKind::Volume, "other", false)), None);
        let directory = mount(MountKind::Bind, "/srv/data/", false);
        assert!(found(&summary(None, "/srv/data", true), directory.clone()).is_some());
        assert_eq!(found(&summary(None, "/srv/data", false), directory), None, "only read there");
    }
}
