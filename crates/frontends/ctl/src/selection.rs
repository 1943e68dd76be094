//! What an argument that names a project, a service or a replica selects.
//!
//! `replica::select` decides which replicas a name means, as for `logs`. This adds projects, and names whose
//! replicas are gone.

use std::collections::BTreeSet;

use smr_cli_runtime::{
    args::{implied, resource},
    error::Error,
    settings::Settings,
};
use smr_model::{ObjectRef, ReplicaKey, ReplicaStatus, ServiceKey, project_group};
use smr_wire::ReplicaQuery;

use crate::{
    projects::{self, Projects},
    replica, replica_name,
};

/// A project, or some services.
pub(crate) enum Selection {
    /// It may have no replica, or not exist at all.
    Project(String),
    Services {
        /// There are several only for the containers of one `docker compose` service.
        services: BTreeSet<ServiceKey>,
        /// Those that the argument names.
        replicas: BTreeSet<ReplicaKey>,
    },
}

impl Selection {
    /// Resolves an argument. A single word is a project, unless it names only a replica.
    pub(crate) fn new(
        settings: &Settings,
        text: &str,
        projects: &Projects,
        all: &[ReplicaStatus],
    ) -> Result<Self, Error> {
        let reference = match text.split('/').count() {
            1 => implied(text),
            2 if !text.starts_with("containers/") => implied(text),
            _ => resource(text).map_err(|error| {
                Error::usage(
                    error.to_string(),
                    "write `PROJECT`, `PROJECT/SERVICE` or `PROJECT/SERVICE-INDEX`",
                )
            })?,
        };
        let is_word = reference.is_kind_implied && reference.group.is_none();

        let mut of_replicas = all.iter().map(|it| projects.containing(&it.key.group, &it.key.name));
        if let Some(project) = of_replicas.find(|project| is_word && is_named(project, text)) {
            return Ok(Self::Project(project.to_owned()));
        }

        let replicas: BTreeSet<_> =
            replica::select(settings, all, &reference)?.into_iter().collect();
        let mut services: BTreeSet<_> = replicas.iter().map(ReplicaKey::service).collect();
        if services.is_empty() && is_word {
            return Ok(Self::Project(text.to_owned()));
        } else if services.is_empty() {
            let (group, name) = replica_name(settings, &reference)?;
            services.insert(ServiceKey::new(group, name));
        }
        Ok(Self::Services { services, replicas })
    }

    /// Reads what [`new`](Self::new) needs from the node's local copy, and resolves an argument.
    pub(crate) async fn read(settings: &Settings, text: &str) -> Result<(Self, Projects), Error> {
        let client = settings.client()?.with_stale_reads(true);
        let query = ReplicaQuery::default();
        let (projects, all) = tokio::join!(Projects::read(&client), client.replicas(&query));

        let projects = projects?;
        Ok((Self::new(settings, text, &projects, &all?.items)?, projects))
    }

    /// Returns whether it includes an object, or a replica by its generated name.
    pub(crate) fn includes(&self, projects: &Projects, group: &str, name: &str) -> bool {
        match self {
            Self::Project(project) => project == projects.containing(group, name),
            Self::Services { services, replicas } => {
                services.contains(&ServiceKey::new(group, name))
                    || replicas.iter().any(|key| key.group == group && key.generated_name() == name)
            }
        }
    }

    /// Like [`includes`](Self::includes), for `KIND/GROUP/NAME` with any further parts.
    pub(crate) fn includes_path(&self, projects: &Projects, path: &str) -> bool {
        let parts: Vec<&str> = path.split('/').collect();
        matches!(parts[..], [_, group, name, ..] if self.includes(projects, group, name))
    }
}

/// Returns whether a word names a project. Groups have `-` in place of `_`.
pub(crate) fn is_named(project: &str, word: &str) -> bool {
    project == word || project_group(project) == project_group(word)
}

/// Returns the services that have a replica for which `is_meant` holds, if the argument names a project.
/// Each comes after those that it depends on.
pub(crate) async fn services_of_project(
    settings: &Settings,
    resource: &ObjectRef,
    is_meant: impl Fn(&ReplicaStatus) -> bool,
) -> Result<Option<Vec<ObjectRef>>, Error> {
    if !resource.is_kind_implied || resource.group.is_some() {
        return Ok(None);
    }
    let client = settings.client()?;
    let mut all = client.replicas(&ReplicaQuery::default()).await?.items;
    if !replica::select(settings, &all, resource)?.is_empty() {
        return Ok(None);
    }

    let keys = projects::select(&client, &all, resource).await?;
    all.retain(|replica| keys.contains(&replica.key) && is_meant(replica));
    Ok((!keys.is_empty()).then(|| in_start_order(&all)))
}

fn in_start_order(replicas: &[ReplicaStatus]) -> Vec<ObjectRef> {
    let reference =
        |service: ServiceKey| ObjectRef { is_kind_implied: false, ..implied(&service.to_string()) };
    smr_wire::in_start_order(replicas).into_iter().map(reference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_start_after_their_dependencies_also_beside_a_cycle() {
        let replica = |(name, dependency): (&str, &str)| ReplicaStatus {
            dependencies: vec![format!("shop.{dependency}")],
            ..ReplicaStatus::new(
                ReplicaKey::new("shop", name, 1),
                "n1",
                1,
                jiff::Timestamp::UNIX_EPOCH,
            )
        };
        let replicas = [("api", "db"), ("a-web", "api"), ("db", "absent"), ("x", "y"), ("y", "x")]
            .map(replica);

        let names: Vec<_> =
            in_start_order(&replicas).into_iter().filter_map(|it| it.name).collect();
        assert_eq!(names, ["db", "api", "a-web", "x", "y"]);
    }
}
