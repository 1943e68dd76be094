//! `docker volume`.
//!
//! A volume is an object without data until a container uses it. From then on, its data is on that
//! container's node, and every other container that mounts it is scheduled on the same node.

mod removal;

use std::collections::BTreeMap;

use http::{Method, StatusCode};
use serde_json::{Value, json};
use smr_control::ApplyRequest;
use smr_control::{Error, RelayBody};
use smr_docker_spec::{
    identity::is_full_id,
    resource::{flag_filter, string_map},
    volume::{ANONYMOUS_LABEL, Volume, collect, to_definition},
};

use crate::{
    DockerApi,
    call::Call,
    ids::random_id,
    ignored::read_request,
    reply::{Failure, Reply, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/volumes", Viewer, list),
    route!(GET "/volumes/{}", Viewer, inspect),
    route!(POST "/volumes/create", Operator, create),
    route!(POST "/volumes/prune", Operator, removal::prune),
    route!(DELETE "/volumes/{}", Operator, removal::remove),
];

/// How long `inspect` waits for the node that has the volume.
const ENGINE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

impl DockerApi {
    /// Returns all volumes by name, from the local copy.
    pub(crate) async fn volumes(&self) -> Result<BTreeMap<String, Volume>, Failure> {
        let objects = self.control.objects().snapshot().await?.objects;
        let objects: Vec<_> = objects.iter().map(|it| (&it.definition, it.created)).collect();
        Ok(collect(
            &objects,
            &self.control.data().replica_volumes()?,
            &self.control.data().node_volumes()?,
        ))
    }

    async fn find_volume(&self, name: &str) -> Result<Volume, Failure> {
        self.catch_up().await;
        let volume = self.volumes().await?.remove(name);
        volume.ok_or_else(|| Failure::not_found(format!("get {name}: no such volume")))
    }

    /// Returns the name of each member.
    fn member_names(&self) -> Result<BTreeMap<u64, String>, Failure> {
        Ok(self.control.nodes().members()?.into_iter().map(|it| (it.id, it.name)).collect())
    }
}

impl Call {
    /// Creates a volume, or leaves an existing one unchanged. Returns its name, which is generated
    /// if `name` is empty. Containers in the group `docker` mount it by that name.
    pub(crate) async fn ensure_volume(
        &self,
        name: &str,
        driver: &str,
        options: BTreeMap<String, String>,
        mut labels: BTreeMap<String, String>,
    ) -> Result<String, Failure> {
        let name = if name.is_empty() { random_id()? } else { name.to_owned() };
        if is_full_id(&name) {
            labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
        }
        let definition = to_definition(&name, driver, options, &labels, &random_id()?)?;
        self.api.catch_up().await;
        let existing = self.api.volumes().await?.remove(&name).unwrap_or_default();
        if existing.object.is_some() || existing.defined_by.is_some() {
            return Ok(name);
        }
        match self
            .control()
            .objects()
            .apply_request(ApplyRequest::new(vec![definition]), &self.actor)
            .await
        {
            // The name is taken if another client has just created the volume.
            Ok(_) | Err(Error::NameTaken { .. }) => Ok(name),
            Err(error) => Err(error.into()),
        }
    }
}

fn describe(name: &str, volume: &Volume, members: &BTreeMap<u64, String>) -> Value {
    volume.to_json(name, &node_names(volume, members))
}

fn node_names<'m>(volume: &Volume, members: &'m BTreeMap<u64, String>) -> Vec<&'m str> {
    volume.nodes.iter().filter_map(|node| members.get(node)).map(String::as_str).collect()
}

async fn list(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["dangling", "driver", "label", "name", "node"])?;
    let dangling = flag_filter(&filters, "dangling")?;
    call.api.catch_up().await;
    let (mut volumes, members) = (call.api.volumes().await?, call.api.member_names()?);
    volumes.retain(|name, volume| {
        volume.matches(name, &filters)
            && dangling.is_none_or(|wanted| wanted == volume.users.is_empty())
            && filters.matches("node", |node| node_names(volume, &members).contains(&node))
    });
    let rows: Vec<Value> = volumes.iter().map(|(name, it)| describe(name, it, &members)).collect();
    Ok(json(StatusCode::OK, &json!({ "Volumes": rows, "Warnings": null })))
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let (name, volume) = (&call.name, call.api.find_volume(&call.name).await?);
    let mut shown = describe(name, &volume, &call.api.member_names()?);
    // Only the engine knows the path, and the creation time of a volume that smr has not used.
    if let Some(node) = volume.nodes.first() {
        let target = format!("/volumes/{name}");
        let asked = call.engine_json(*node, Method::GET, &target, None);
        if let Ok(Ok(mut found)) = tokio::time::timeout(ENGINE_TIMEOUT, asked).await {
            shown["Mountpoint"] = found["Mountpoint"].take();
            if volume.created.is_none() {
                shown["CreatedAt"] = found["CreatedAt"].take();
                shown["Labels"] = found["Labels"].take();
            }
        }
    }
    Ok(json(StatusCode::OK, &shown))
}

async fn create(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "VolumeCreate").await?;
    if !request["ClusterVolumeSpec"].is_null() {
        let message =
            "cluster volumes are not supported; an ordinary volume can be used from every node";
        return Err(Failure::new(StatusCode::NOT_IMPLEMENTED, message));
    }
    let text = |field: &str| request[field].as_str().unwrap_or_default();
    let (options, labels) = (string_map(&request["DriverOpts"]), string_map(&request["Labels"]));
    let name = call.ensure_volume(text("Name"), text("Driver"), options, labels).await?;
    call.report_ignored(&smr_model::docker_names::volume_key(&name), &warnings).await;
    let volume = call.api.find_volume(&name).await?;
    Ok(json(StatusCode::CREATED, &describe(&name, &volume, &call.api.member_names()?)))
}
