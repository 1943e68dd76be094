//! Resolution of abbreviated replica arguments.

use std::{collections::BTreeSet, pin::pin};

use futures_util::future::maybe_done;
use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{ObjectRef, ReplicaKey, ReplicaStatus};
use smr_wire::{ApiError, Code, ReplicaQuery};

use super::{names, replica_name};

/// The result of resolving a replica argument.
pub(crate) enum ResolvedReplicas<T> {
    /// A single replica, with the response to the request.
    One(T),
    /// Several replicas of one object. No request was made for them yet.
    Object(Vec<ReplicaKey>),
}

/// Calls `request` with the group and name as typed. If that replica does not exist, retries with the
/// one replica that the argument abbreviates.
pub(crate) async fn with_replica<T>(
    settings: &Settings,
    resource: &ObjectRef,
    request: impl AsyncFn(&Client, &str, &str) -> Result<T, smr_client::Error>,
) -> Result<T, Error> {
    match with_replicas(settings, resource, &request).await? {
        ResolvedReplicas::One(response) => Ok(response),
        ResolvedReplicas::Object(replicas) => Err(ambiguous(settings, resource, &replicas)?),
    }
}

/// Returns the one replica that the argument names or abbreviates.
pub(crate) async fn resolve_replica(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<ReplicaKey, Error> {
    let find = async |client: &Client, group: &str, name: &str| client.replica(group, name).await;
    Ok(with_replica(settings, resource, find).await?.status.key)
}

/// Works like `with_replica`, for commands that can also act on all replicas of an object.
pub(crate) async fn with_replicas<T>(
    settings: &Settings,
    resource: &ObjectRef,
    request: &impl AsyncFn(&Client, &str, &str) -> Result<T, smr_client::Error>,
) -> Result<ResolvedReplicas<T>, Error> {
    let (group, name) = replica_name(settings, resource)?;
    let client = settings.client()?;

    // A container of `docker compose` is not in the group of its project.
    let listed = resource.group.clone().filter(|_| !resource.is_kind_implied);
    let listed =
        listed.or_else(|| settings.only_group.clone().filter(|_| resource.group.is_none()));
    let query = ReplicaQuery { group: listed, name: None };
    let mut list = pin!(maybe_done(client.replicas(&query)));

    // A name without a kind is usually short, so a distant user need not wait twice.
    let list_early = async {
        if resource.is_kind_implied {
            list.as_mut().await;
        }
        std::future::pending().await
    };
    let first = tokio::select! {
        biased;
        first = request(&client, &group, &name) => first,
        never = list_early => never,
    };
    let err = match first {
        Err(err) if err.code() == Some(Code::NotFound) => err,
        response => return Ok(ResolvedReplicas::One(response?)),
    };

    list.as_mut().await;
    let replicas = list.take_output().expect("the list was awaited")?.items;
    let mut selected = select(settings, &replicas, resource)?;
    if selected.is_empty() {
        selected = crate::projects::select(&client, &replicas, resource).await?;
        // The request cannot go to a whole project, and its main service often has the same name.
        if selected.iter().any(|key| key.name == name) {
            selected.retain(|key| key.name == name);
        }
    }

    match selected.as_slice() {
        [] => {
            names::check_kind(&replicas, resource)?;
            Err(service_without_project(&replicas, resource).unwrap_or(err.into()))
        }
        [only] => {
            Ok(ResolvedReplicas::One(request(&client, &only.group, &only.generated_name()).await?))
        }
        several @ [first, ..] => {
            let replicas: Vec<ReplicaKey> = several.to_vec();
            match replicas.iter().all(|key| key.object() == first.object()) {
                true => Ok(ResolvedReplicas::Object(replicas)),
                false => Err(ambiguous(settings, resource, &replicas)?),
            }
        }
    }
}

/// Returns an error with the full names, if a single word is the name of a service in some projects.
fn service_without_project(replicas: &[ReplicaStatus], resource: &ObjectRef) -> Option<Error> {
    let word =
        resource.name.as_ref().filter(|_| resource.is_kind_implied && resource.group.is_none())?;
    let named = replicas.iter().filter(|it| it.key.name == *word);
    let names: BTreeSet<_> = named.map(|it| format!("`{}/{word}`", it.key.group)).collect();
    let names: Vec<_> = names.into_iter().take(5).collect();

    let error = ApiError::new(Code::NotFound, format!("no project or container is named `{word}`"));
    let hint = format!("write {}, or change to the project's directory", names.join(" or "));
    (!names.is_empty()).then(|| error.hint(hint).into())
}

/// Returns the replicas that an argument names or abbreviates.
pub(crate) fn select(
    settings: &Settings,
    replicas: &[ReplicaStatus],
    resource: &ObjectRef,
) -> Result<Vec<ReplicaKey>, Error> {
    let (group, name) = replica_name(settings, resource)?;
    let in_scope = replicas.iter().filter(|it| resource.group.is_none() || it.key.group == group);
    let keys: Vec<ReplicaKey> = in_scope.map(|it| it.key.clone()).collect();
    let mut found = matching_replicas(&keys, &group, &name);
    if found.is_empty() {
        let own = names::in_own_project(settings, replicas, resource)?;
        found = names::matching(replicas, resource);
        if let Some(own) = own.filter(|_| found.is_empty()) {
            return select(settings, replicas, &own);
        }
    }
    Ok(found.into_iter().cloned().collect())
}

fn ambiguous(
    settings: &Settings,
    resource: &ObjectRef,
    replicas: &[ReplicaKey],
) -> Result<Error, Error> {
    let (group, name) = replica_name(settings, resource)?;
    let is_word = resource.is_kind_implied && resource.group.is_none();
    Ok(Error::SeveralReplicas {
        resource: if is_word { name } else { format!("{}/{group}/{name}", resource.kind) },
        replicas: replicas.iter().map(ToString::to_string).collect(),
    })
}

/// Returns the replicas in `group` that match `NAME` or `NAME-INDEX`, or else those in any group
/// with that generated name.
fn matching_replicas<'a>(
    replicas: &'a [ReplicaKey],
    group: &str,
    name: &str,
) -> Vec<&'a ReplicaKey> {
    let typed = |key: &&ReplicaKey| {
        key.group == group && (key.name == name || format!("{}-{}", key.name, key.index) == name)
    };
    let in_group: Vec<_> = replicas.iter().filter(typed).collect();
    if !in_group.is_empty() {
        return in_group;
    }
    replicas.iter().filter(|key| key.generated_name() == name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_name_is_enough_when_it_is_unique() {
        let replicas = [
            ReplicaKey::new("shop", "app", 1),
            ReplicaKey::new("shop", "app", 2),
            ReplicaKey::new("shop", "db", 1),
            ReplicaKey::new("default", "app", 1),
            ReplicaKey::new("shop-db", "x", 1),
            ReplicaKey::new("shop", "db-x", 1),
        ];
        let meant = |group, name| {
            let found = matching_replicas(&replicas, group, name);
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(meant("shop", "db"), ["containers/shop/shop-db-1"]);
        assert_eq!(meant("shop", "db-1"), ["containers/shop/shop-db-1"]);
        assert_eq!(meant("default", "shop-app-2"), ["containers/shop/shop-app-2"]);
        assert_eq!(meant("default", "app"), ["containers/default/default-app-1"]);
        assert_eq!(
            meant("shop", "app"),
            ["containers/shop/shop-app-1", "containers/shop/shop-app-2"]
        );
        assert_eq!(meant("default", "shop-db-x-1").len(), 2, "two groups, one generated name");
        assert!(meant("default", "db").is_empty(), "of another group by its generated name only");
    }
}
