//! `docker volume rm` and `prune`.
//!
//! Nodes remove a deleted object's volume in the background. That is not enough here: a volume that
//! is recreated before its node notices the deletion would still have the old data. So the data is
//! removed before the response, and nothing is removed while a node with the data is unreachable.

use std::time::Duration;

use http::{Method, StatusCode};
use serde_json::{Value, json};
use smr_control::{Error, RelayBody};
use smr_docker_spec::{ApiVersion, Query, resource::flag_filter, volume::Volume};

use crate::{
    call::Call,
    inspect::into_items,
    reply::{Failure, Reply, empty, json},
};

/// How long a node has to say whether the volume can be removed.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The first API version in which a prune removes only anonymous volumes by default.
const PRUNES_ANONYMOUS_ONLY: ApiVersion = ApiVersion(42);

pub(super) async fn remove(call: Call, _: RelayBody) -> Reply {
    match call.api.find_volume(&call.name).await {
        Ok(volume) => call.remove_volume(&call.name, &volume).await?,
        Err(failure) if failure.status == StatusCode::NOT_FOUND && call.query.flag("force") => {}
        Err(failure) => return Err(failure),
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn prune(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["all", "label", "label!"])?;
    let takes_named = flag_filter(&filters, "all")?.unwrap_or(call.version < PRUNES_ANONYMOUS_ONLY);
    call.control().barrier().await?;
    let mut deleted = Vec::new();
    for (name, volume) in call.api.volumes().await? {
        let is_selected =
            (takes_named || volume.is_anonymous(&name)) && filters.matches_labels(&volume.labels);
        if is_selected && volume.is_prunable() {
            match call.remove_volume(&name, &volume).await {
                Ok(()) => deleted.push(name),
                Err(failure) if failure.status.is_client_error() => {}
                Err(failure) => return Err(failure),
            }
        }
    }
    Ok(json(StatusCode::OK, &json!({ "VolumesDeleted": deleted, "SpaceReclaimed": 0 })))
}

impl Call {
    async fn remove_volume(&self, name: &str, volume: &Volume) -> Result<(), Failure> {
        let refused = |reason: String| Failure::conflict(format!("remove {name}: {reason}"));
        if !volume.users.is_empty() {
            let mut containers = self.api.containers().await?;
            containers.retain(|it| volume.users.contains(&it.status.key.object()));
            let ids: Vec<&str> = containers.iter().map(|it| it.id.as_str()).collect();
            return Err(refused(format!("volume is in use - [{}]", ids.join(", "))));
        }
        if let Some(object) = &volume.defined_by {
            return Err(refused(format!(
                "it is defined by an object; use `smrctl remove {}`",
                object.short()
            )));
        }
        let (members, health) = (self.api.member_names()?, self.control().nodes().node_health()?);
        // Skip nodes that were removed from the cluster. Their data is permanently unreachable.
        let nodes: Vec<_> = members.iter().filter(|(id, _)| volume.nodes.contains(id)).collect();
        for (id, node) in &nodes {
            let is_down = health.get(id).is_some_and(|it| it.state == smr_model::Health::Down);
            let check = tokio::time::timeout(
                CHECK_TIMEOUT,
                self.removal_obstacle(**id, node, name, volume),
            );
            let answer = if is_down { None } else { check.await.ok().and_then(Result::ok) };
            let unreachable = format!(
                "its data is on {node}, which does not respond; retry when it is back, or run `smrctl node rm {node}` \
                 if it is permanently gone"
            );
            if let Some(reason) = answer.unwrap_or(Some(unreachable)) {
                return Err(refused(reason));
            }
        }
        if let Some(key) = &volume.object {
            match self.control().objects().delete(key, None, &self.actor).await {
                Ok(_) => {}
                Err(Error::InUse { .. }) => return Err(refused("volume is in use".to_owned())),
                Err(error) => return Err(error.into()),
            }
        }
        for (id, _) in nodes {
            match self.engine_json(*id, Method::DELETE, &format!("/volumes/{name}"), None).await {
                Err(failure) if failure.status != StatusCode::NOT_FOUND => return Err(failure),
                _ => {}
            }
        }
        Ok(self.control().data().release_deleted_volume(name).await?)
    }

    /// Asks a node's engine, and returns why the volume must not be removed there.
    async fn removal_obstacle(
        &self,
        id: u64,
        node: &str,
        name: &str,
        volume: &Volume,
    ) -> Result<Option<String>, Failure> {
        let labels =
            match self.engine_json(id, Method::GET, &format!("/volumes/{name}"), None).await {
                Ok(mut volume) => volume["Labels"].take(),
                Err(failure) if failure.status == StatusCode::NOT_FOUND => return Ok(None),
                Err(failure) => return Err(failure),
            };
        let cluster = self.control().cluster_id()?.unwrap_or_default();
        let is_ours = labels["managed"] == "smr" && labels["smr.cluster"] == cluster.as_str();
        // The engine creates the volume of a stack's service when it is first mounted, without labels.
        let is_from_mount = volume.replica_nodes.contains(&id)
            && labels.as_object().is_none_or(serde_json::Map::is_empty);
        if !is_ours && !is_from_mount && labels["smr.image-volume-of"].is_null() {
            return Ok(Some(format!("smr did not create it; remove it with the engine of {node}")));
        }
        let query = Query::default()
            .with("all", "1")
            .with("filters", json!({ "volume": [name] }).to_string());
        let users =
            self.engine_json(id, Method::GET, &format!("/containers/json?{query}"), None).await?;
        let users = into_items(users);
        let id_of = |user: &Value| user["Id"].as_str().unwrap_or_default().to_owned();

        // A check of the volume's contents that timed out leaves its helper, until the node's next sweep.
        let is_leftover = |user: &Value| {
            let labels = &user["Labels"];
            user["State"] == "created"
                && labels["smr.helper"].is_string()
                && labels["smr.cluster"] == cluster.as_str()
        };
        if let Some(user) = users.iter().find(|it| !is_leftover(it)).map(id_of) {
            return Ok(Some(format!("volume is in use - [{user}] on the engine of {node}")));
        }
        for helper in users.iter().map(id_of) {
            let target = format!("/containers/{helper}?v=1");
            match self.engine_json(id, Method::DELETE, &target, None).await {
                Err(failure) if failure.status != StatusCode::NOT_FOUND => return Err(failure),
                _ => {}
            }
        }
        Ok(None)
    }
}
