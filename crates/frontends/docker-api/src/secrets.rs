//! `docker secret` and `docker config`.

use http::StatusCode;
use serde_json::{Value, json};
use smr_control::ApplyRequest;
use smr_control::{Error, RelayBody};
use smr_model::{Definition, Kind};
use smr_swarm_spec::{
    identity,
    secret::{self, noun},
};

use crate::{
    call::Call,
    ids::random_swarm_id,
    ignored::read_request,
    reply::{Failure, Reply, empty, json},
    route::{Access, Route},
    swarm_objects::SwarmObject,
};

/// Declares a route whose handler serves both secrets and configs.
macro_rules! route_of {
    ($kind:ident, $method:ident $path:literal, $access:ident, $handler:path) => {
        Route {
            method: stringify!($method),
            path: $path,
            access: Access::$access,
            handler: |call, body| Box::pin($handler(Kind::$kind, call, body)),
        }
    };
}

/// Viewers get the content of configs masked, as that of `resource` objects in the control API.
pub(crate) const ROUTES: &[Route] = &[
    route_of!(Secret, GET "/secrets", Viewer, list),
    route_of!(Secret, GET "/secrets/{}", Viewer, inspect),
    route_of!(Secret, POST "/secrets/create", Operator, create),
    route_of!(Secret, POST "/secrets/{}/update", Operator, update),
    route_of!(Secret, DELETE "/secrets/{}", Operator, remove),
    route_of!(Resource, GET "/configs", Viewer, list),
    route_of!(Resource, GET "/configs/{}", Viewer, inspect),
    route_of!(Resource, POST "/configs/create", Operator, create),
    route_of!(Resource, POST "/configs/{}/update", Operator, update),
    route_of!(Resource, DELETE "/configs/{}", Operator, remove),
];

fn describe(found: &SwarmObject) -> Value {
    let object = &found.object;
    json!({
        "ID": found.id, "Version": { "Index": object.revision }, "CreatedAt": object.created,
        "UpdatedAt": object.updated, "Spec": secret::current_spec(&object.definition),
    })
}

/// Finds a secret or config that a Docker client created. Other objects are refused: they may have
/// several keys, and reapplying their definition file would undo the change.
async fn find_changeable(kind: Kind, call: &Call, command: &str) -> Result<SwarmObject, Failure> {
    let found = call.api.find_swarm_object(kind, noun(kind), &call.name).await?;
    if identity::is_from_swarm_client(&found.object.definition) {
        return Ok(found);
    }
    let (noun, name, key) = (noun(kind), found.name, found.object.key().short());
    let message = format!("{noun} {name} is defined by the object {key}; use `smrctl {command}`");
    Err(Failure::new(StatusCode::FORBIDDEN, message))
}

async fn list(kind: Kind, call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["id", "label", "name", "names"])?;
    call.api.catch_up().await;
    let mut all = call.api.swarm_objects(kind).await?;
    all.retain(|it| {
        let name = it.name.to_ascii_lowercase();
        filters.matches("id", |prefix| it.id.starts_with(prefix))
            && filters.matches("name", |prefix| name.starts_with(&prefix.to_ascii_lowercase()))
            && filters.matches("names", |wanted| name.eq_ignore_ascii_case(wanted))
            && filters.matches_labels(&identity::labels(&it.object.definition))
    });
    Ok(json(StatusCode::OK, &all.iter().map(describe).collect::<Value>()))
}

async fn inspect(kind: Kind, call: Call, _: RelayBody) -> Reply {
    let found = call.api.find_swarm_object(kind, noun(kind), &call.name).await?;
    Ok(json(StatusCode::OK, &describe(&found)))
}

async fn create(kind: Kind, call: Call, body: RelayBody) -> Reply {
    let ((spec, warnings), id) = (read_request(body, "Secret").await?, random_swarm_id()?);
    let definition = secret::to_definition(kind, &spec, &id)?;
    let name = identity::name(&definition);
    let exists = || {
        let noun = noun(kind);
        Failure::conflict(format!(
            "rpc error: code = AlreadyExists desc = {noun} {name} already exists"
        ))
    };
    call.api.catch_up().await;
    if call.api.swarm_objects(kind).await?.iter().any(|it| it.name.eq_ignore_ascii_case(&name)) {
        return Err(exists());
    }
    let key = definition.key();
    match call
        .control()
        .objects()
        .apply_request(ApplyRequest::at_revision(definition, 0), &call.actor)
        .await
    {
        Ok(_) => {
            call.report_ignored(&key, &warnings).await;
            Ok(json(StatusCode::CREATED, &json!({ "ID": id })))
        }
        Err(Error::Contended { .. }) => Err(exists()),
        Err(error) => Err(error.into()),
    }
}

async fn update(kind: Kind, call: Call, body: RelayBody) -> Reply {
    let (spec, warnings) = read_request(body, "Secret").await?;
    let version = call.query.text("version").parse::<u64>();
    let version =
        version.map_err(|_| Failure::invalid(format!("invalid {} version", noun(kind))))?;
    let object = find_changeable(kind, &call, "apply").await?.object;
    let definition = secret::updated(&object.definition, &spec)?;
    if version != object.revision {
        return Err(Failure::out_of_sequence());
    }
    call.report_ignored(&object.key(), &warnings).await;
    // `stack deploy` updates each of its services next. It also sends unchanged content, which
    // services that were rolled back from it then get again.
    let stack = |it: &Definition| identity::labels(it).remove(identity::STACK_LABEL);
    let mut services = Vec::new();
    if let Some(own) = stack(&definition) {
        let all = call.api.swarm_objects(Kind::Containers).await?;
        let of_stack = all.iter().filter(|it| stack(&it.object.definition).as_ref() == Some(&own));
        services.extend(of_stack.map(|it| it.object.key()));
    } else if definition == object.definition {
        return Ok(empty(StatusCode::OK));
    }
    let request =
        ApplyRequest { deferred_users: services, ..ApplyRequest::at_revision(definition, version) };
    match call.control().objects().apply_request(request, &call.actor).await {
        Ok(_) => Ok(empty(StatusCode::OK)),
        Err(Error::Contended { .. }) => Err(Failure::out_of_sequence()),
        Err(error) => Err(error.into()),
    }
}

async fn remove(kind: Kind, call: Call, _: RelayBody) -> Reply {
    let found = find_changeable(kind, &call, "remove").await?;
    let key = found.object.key();
    let services = call.api.swarm_objects(Kind::Containers).await?;
    let users = services.iter().filter(|it| secret::is_mounted_by(&key, &it.object.definition));
    let users: Vec<&str> = users.map(|it| it.name.as_str()).collect();
    if !users.is_empty() {
        return Err(secret::in_use(kind, &found.name, &users).into());
    }
    match call.control().objects().delete(&key, None, &call.actor).await {
        Ok(_) => Ok(empty(StatusCode::NO_CONTENT)),
        Err(Error::NoObject { .. }) => {
            Err(Failure::not_found(format!("{} {} not found", noun(kind), call.name)))
        }
        Err(error) => Err(error.into()),
    }
}
