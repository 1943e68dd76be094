//! `get` and `inspect`.

use std::fmt::Display;

use serde::Serialize;
use smr_cli_runtime::{
    args::{GetArgs, InspectArgs, ObjectFormat},
    error::Error,
    output::gitops_state,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ObjectRef};
use smr_wire::Object;

use super::{
    DONE, Outcome,
    inventory::{self, WithNodes},
    object_key,
    replica::with_replica,
    replica_name,
};

/// Prints the stored definition. A `gitops` object also gets a `state` block, which is ignored when
/// the output is applied again.
pub(crate) async fn get(settings: &Settings, resource: &ObjectRef, args: &GetArgs) -> Outcome {
    let key = super::names::resolve_key(settings, resource).await?;
    let client = settings.client()?;
    let mut object = fetch(&client, &key, args.reveal).await?;
    if key.kind == Kind::Gitops
        && let Some(definition) = object.definition.as_object_mut()
    {
        // Objects with another prefix are stored but not reconciled, so they have no state.
        match client.gitops_of(&key.group, &key.name).await.map_err(Error::from) {
            Ok(view) if view.key == key => {
                definition.insert("state".to_owned(), gitops_state(&view));
            }
            Err(err) if !err.is_not_found() => return Err(err),
            _ => {}
        }
    }
    let printed =
        print(settings, args.output.unwrap_or(ObjectFormat::Json), &key, &object.definition)?;
    settings.note_stale(&client, None);
    Ok(printed)
}

/// Prints the status, definition and events of a replica, or the whole object for any other
/// resource.
pub(crate) async fn inspect(settings: &Settings, args: InspectArgs) -> Outcome {
    let client = settings.client()?;
    let printed = show(settings, &client, args).await?;
    settings.note_stale(&client, None);
    Ok(printed)
}

async fn show(settings: &Settings, client: &Client, args: InspectArgs) -> Outcome {
    let key = object_key(settings, &args.resource)?;
    if key.kind == Kind::Containers {
        let (group, name) = replica_name(settings, &args.resource)?;
        match client.replica(&group, &name).await.map_err(Error::from) {
            Ok(replica) => return print(settings, args.output, &key, &replica),
            Err(err) if err.is_not_found() => {}
            Err(err) => return Err(err),
        }
    }
    if inventory::is_engine_resource(key.kind) {
        let object = fetch(client, &key, args.reveal).await?;
        let nodes = inventory::fetch_nodes(client).await?.unwrap_or_default();
        let nodes = inventory::node_states(&key, object.revision, &nodes);
        return print(settings, args.output, &key, &WithNodes { object: &object, nodes });
    }
    let missing = match fetch(client, &key, args.reveal).await {
        Err(err @ Error::ResourceNotFound { .. }) if key.kind == Kind::Containers => err,
        object => return print(settings, args.output, &key, &object?),
    };
    let request = with_replica(settings, &args.resource, async |client, group, name| {
        client.replica(group, name).await
    });
    match request.await {
        Ok(replica) => print(settings, args.output, &replica.status.key, &replica),
        Err(err) if err.is_not_found() => Err(missing),
        Err(err) => Err(err),
    }
}

/// Fetches an object. "Not found" is reported in the wording of the original simplecontainer.
pub(crate) async fn fetch(client: &Client, key: &ObjectKey, reveal: bool) -> Result<Object, Error> {
    client.object(key, reveal).await.map_err(Error::from).map_err(|err| match err.is_not_found() {
        true => Error::ResourceNotFound {
            resource: key.to_string(),
            hint: Some(format!("`smrctl list {}` lists the existing objects", key.kind)),
        },
        false => err,
    })
}

fn print(
    settings: &Settings,
    data: ObjectFormat,
    key: &impl Display,
    value: &impl Serialize,
) -> Outcome {
    match data {
        ObjectFormat::Json => settings.printer.json(value)?,
        ObjectFormat::Yaml => settings.printer.yaml(value)?,
        ObjectFormat::Name => settings.printer.line(key)?,
    }
    Ok(DONE)
}
