//! The project of a replica: its group, or that of `docker compose`, whose containers all share one group.

use std::collections::BTreeMap;

use smr_cli_runtime::error::Error;
use smr_client::Client;
use smr_model::{
    COMPOSE_PROJECT_LABEL, ObjectKey, ObjectRef, ReplicaKey, ReplicaStatus, docker_names::GROUP,
};
use smr_wire::ObjectQuery;

/// The Compose projects of Docker's containers, by the names of their objects and replicas.
pub(crate) struct Projects(BTreeMap<String, String>);

impl Projects {
    pub(crate) async fn read(client: &Client) -> Result<Self, Error> {
        let query = ObjectQuery {
            kind: Some("containers".to_owned()),
            group: Some(GROUP.to_owned()),
            ..ObjectQuery::default()
        };
        let mut all = BTreeMap::new();
        for object in client.objects(&query).await?.items {
            if let Some(project) =
                object.definition["spec"]["labels"][COMPOSE_PROJECT_LABEL].as_str()
            {
                all.extend(
                    [ReplicaKey::new(GROUP, &object.key.name, 1).generated_name(), object.key.name]
                        .map(|it| (it, project.to_owned())),
                );
            }
        }
        Ok(Self(all))
    }

    pub(crate) fn has_compose_project(&self, word: &str) -> bool {
        self.0.values().any(|project| crate::selection::is_named(project, word))
    }

    pub(crate) fn containing<'a>(&'a self, group: &'a str, name: &str) -> &'a str {
        self.0.get(name).filter(|_| group == GROUP).map_or(group, String::as_str)
    }

    pub(crate) fn containing_object<'a>(&'a self, key: &'a ObjectKey) -> &'a str {
        self.containing(&key.group, &key.name)
    }
}

/// Returns the replicas of the project that a single word names.
pub(crate) async fn select(
    client: &Client,
    replicas: &[ReplicaStatus],
    resource: &ObjectRef,
) -> Result<Vec<ReplicaKey>, Error> {
    let Some(name) =
        resource.name.as_ref().filter(|_| resource.is_kind_implied && resource.group.is_none())
    else {
        return Ok(Vec::new());
    };
    let projects = Projects::read(client).await?;
    Ok(replicas
        .iter()
        .map(|it| &it.key)
        .filter(|it| crate::selection::is_named(projects.containing(&it.group, &it.name), name))
        .cloned()
        .collect())
}
