//! The names that users gave with Docker clients. The objects of such containers are named after
//! ids, so tables show these names as well, and commands accept them.

use std::collections::BTreeMap;

use smr_cli_runtime::{error::Error, output::Table, settings::Settings};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ObjectRef, ReplicaKey, ReplicaStatus, docker_names::GROUP};
use smr_wire::{Code, ReplicaQuery};

use crate::object_key;

/// Returns the Docker names by replica and by object, as tables show those.
pub(crate) fn by_resource(replicas: &[ReplicaStatus]) -> BTreeMap<String, String> {
    let named = replicas.iter().filter(|it| !it.docker_name.is_empty());
    let entries = |it: &ReplicaStatus| {
        [it.key.to_string(), it.key.object().to_string()].map(|key| (key, it.docker_name.clone()))
    };
    named.flat_map(entries).collect()
}

/// Adds the Docker names to a table that shows objects or replicas of Docker clients.
pub(crate) async fn add_to(table: Table, client: &Client) -> Table {
    let prefix = format!("{}/{GROUP}/", Kind::Containers);
    if !table.cells().any(|it| it.starts_with(&prefix)) {
        return table;
    }
    // The table is of use without them.
    match client.replicas(&ReplicaQuery::default()).await {
        Ok(replicas) => table.with_names(&by_resource(&replicas.items)),
        Err(_) => table,
    }
}

/// Returns the replicas whose Docker name is `NAME`. `PROJECT/SERVICE` means the service of a stack
/// or the containers of `docker compose`, as it does for a project that `smrctl` applied.
pub(crate) fn matching<'a>(
    replicas: &'a [ReplicaStatus],
    resource: &ObjectRef,
) -> Vec<&'a ReplicaKey> {
    let Some(name) = resource.name.as_ref().filter(|_| resource.is_kind_implied) else {
        return Vec::new();
    };
    let is_match = |given: &str| {
        let Some(project) = &resource.group else { return given == name };
        let Some(rest) = given.strip_prefix(project).and_then(|it| it.strip_prefix(['-', '_']))
        else {
            return false;
        };
        rest == name
            || rest.rsplit_once('-').is_some_and(|(it, n)| it == name && n.parse::<u32>().is_ok())
    };
    replicas.iter().filter(|it| is_match(&it.docker_name)).map(|it| &it.key).collect()
}

/// Returns an error if an argument that matches nothing begins with a misspelled kind, rather than
/// with a group that has replicas.
pub(crate) fn check_kind(replicas: &[ReplicaStatus], resource: &ObjectRef) -> Result<(), Error> {
    let first = resource.group.as_ref().or(resource.name.as_ref());
    let first =
        first.filter(|it| resource.is_kind_implied && replicas.iter().all(|r| r.key.group != **it));
    match first.map(|it| it.parse::<Kind>()) {
        Some(Err(unknown)) if unknown.suggestion.is_some() => {
            Err(Error::usage(unknown.to_string(), "no group or container has that name either"))
        }
        _ => Ok(()),
    }
}

/// Returns what a single word means in a project's directory: a service or a replica of that project.
///
/// The name of another project or of a container keeps its meaning. If a service here has it too, either guess
/// could stop the wrong site, so that is an error.
pub(crate) fn in_own_project(
    settings: &Settings,
    replicas: &[ReplicaStatus],
    resource: &ObjectRef,
) -> Result<Option<ObjectRef>, Error> {
    let is_word =
        resource.is_kind_implied && resource.group.is_none() && settings.only_group.is_none();
    let Some(word) = resource.name.as_ref().filter(|_| is_word) else { return Ok(None) };
    let own = smr_cli_runtime::args::expand_dot(".").ok();
    let Some(group) = own.filter(|group| *group != smr_model::project_group(word)) else {
        return Ok(None);
    };

    // `docker compose` begins the names of its containers with their project.
    let has_name = |it: &ReplicaStatus| {
        it.key.group == smr_model::project_group(word)
            || it
                .docker_name
                .strip_prefix(word)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    if !replicas.iter().any(|it| it.key.group != group && has_name(it)) {
        return Ok(Some(ObjectRef { group: Some(group), ..resource.clone() }));
    }
    if replicas.iter().any(|it| it.key.group == group && it.key.name == *word) {
        return Err(Error::usage(
            format!(
                "`{word}` is a service of this directory, and also another project or a container"
            ),
            format!("write `./{word}` for the service; for the other one, leave this directory"),
        ));
    }
    Ok(None)
}

/// Returns `PROJECT/SERVICE` if an argument is a service of this directory's project, or else the argument.
pub(crate) async fn qualify(settings: &Settings, text: &str) -> Result<String, Error> {
    let own = smr_cli_runtime::args::expand_dot(".").ok().filter(|group| group != text);
    if own.is_none() || text.contains('/') {
        return Ok(text.to_owned());
    }

    let replicas = settings.client()?.replicas(&ReplicaQuery::default()).await?.items;
    let service = in_own_project(settings, &replicas, &smr_cli_runtime::args::implied(text))?;
    let group = service.and_then(|it| it.group);
    let exists =
        |group: &String| replicas.iter().any(|it| it.key.group == *group && it.key.name == text);
    Ok(group.filter(exists).map_or_else(|| text.to_owned(), |group| format!("{group}/{text}")))
}

/// Replaces a Docker name with the key of its object. Any other argument is returned as it is, and so
/// is one that also names an object.
pub(crate) async fn resolve(settings: &Settings, resource: &ObjectRef) -> Result<ObjectRef, Error> {
    if !resource.is_kind_implied {
        return Ok(resource.clone());
    }
    let (client, key) = (settings.client()?, object_key(settings, resource)?);
    if !client.object(&key, false).await.is_err_and(|it| it.code() == Some(Code::NotFound)) {
        return Ok(resource.clone());
    }
    let query = ReplicaQuery { group: settings.only_group.clone(), name: None };
    let replicas = client.replicas(&query).await?.items;
    let own = in_own_project(settings, &replicas, resource)?;
    let found = matching(&replicas, resource);
    let Some(first) = found.first() else {
        if let Some(own) = own
            && client.object(&object_key(settings, &own)?, false).await.is_ok()
        {
            return Ok(own);
        }
        return check_kind(&replicas, resource).map(|()| resource.clone());
    };
    if found.iter().any(|it| it.object() != first.object()) {
        let replicas = found.iter().map(ToString::to_string).collect();
        return Err(Error::SeveralReplicas { resource: key.to_string(), replicas });
    }
    let (group, name) = (Some(first.group.clone()), Some(first.name.clone()));
    Ok(ObjectRef { group, name, is_kind_implied: false, ..resource.clone() })
}

/// Returns the key of the object that an argument names.
pub(crate) async fn resolve_key(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<ObjectKey, Error> {
    object_key(settings, &resolve(settings, resource).await?)
}

/// Like [`resolve_key`], for commands that act on a whole service. A replica stands for its service.
pub(crate) async fn resolve_service(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<ObjectKey, Error> {
    let key = resolve_key(settings, resource).await?;
    let has_index =
        key.name.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok());
    if key.kind != Kind::Containers || !has_index {
        return Ok(key);
    }

    let client = settings.client()?;
    if !client.object(&key, false).await.is_err_and(|it| it.code() == Some(Code::NotFound)) {
        return Ok(key);
    }
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    Ok(match &crate::replica::select(settings, &replicas, resource)?[..] {
        [replica] => replica.object(),
        _ => key,
    })
}
