//! Information about the cluster and its API.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use http::{HeaderValue, StatusCode};
use jiff::Timestamp;
use serde_json::{Value, json};
use smr_control::RelayBody;
use smr_docker_spec::show::{self, NodeSummary};
use smr_keyspace::{MEMBERS, NODE_SETTINGS, NODES};
use smr_model::NodeStatus;

use crate::{
    DockerApi,
    call::Call,
    inspect::{ENGINE_TIMEOUT, SIZE_TIMEOUT, Surroundings, add_sizes, into_items},
    reply::{Failure, Reply, full, json, with_body},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/_ping", Viewer, ping),
    route!(HEAD "/_ping", Viewer, ping),
    route!(GET "/version", Viewer, version),
    route!(GET "/info", Viewer, info),
    route!(GET "/system/df", Viewer, disk_usage),
];

/// The first major version of Docker that builds with BuildKit by default.
const BUILDKIT_SINCE: u32 = 23;

impl DockerApi {
    /// Returns the nodes that have reported a status, by id, from the local copy.
    pub(crate) fn node_summaries(&self) -> Result<BTreeMap<u64, NodeSummary>, Failure> {
        let control = &self.control;
        let mut members = control.rows(&MEMBERS)?;
        let mut settings = control.rows(&NODE_SETTINGS)?;
        let mut health = control.nodes().node_health()?;
        let summary = |(id, mut status): (u64, NodeStatus)| {
            if let Some(member) = members.remove(&id) {
                (status.name, status.peer) = (member.name, member.peer);
            }
            let settings = settings.remove(&id).unwrap_or_default();
            (id, NodeSummary::new(status, settings, health.remove(&id)))
        };
        Ok(control.rows(&NODES)?.into_iter().map(summary).collect())
    }

    /// Returns the version of this node's engine; empty if it has never responded.
    fn engine_version(&self) -> String {
        self.runtime.node.version().engine.rsplit(' ').next().unwrap_or_default().to_owned()
    }
}

async fn ping(call: Call, _: RelayBody) -> Reply {
    let mut response = with_body(StatusCode::OK, "text/plain; charset=utf-8", full("OK"));
    let major = call.api.engine_version().split('.').next().and_then(|it| it.parse::<u32>().ok());
    let builder = major.filter(|major| *major >= BUILDKIT_SINCE).map(|_| ("builder-version", "2"));
    let fixed = [
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        ("swarm", call.api.swarm_header()?),
    ];
    for (name, value) in fixed.into_iter().chain(builder) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

async fn version(call: Call, _: RelayBody) -> Reply {
    // A node sends this request when it connects to its engine. If the engine socket points back at
    // this API, forwarding the request would recurse forever.
    let (node, mut reported) = (call.control().node_id(), Value::Null);
    if call.api.node_summaries()?.get(&node).is_some_and(|it| it.status.engine_ready) {
        reported = call.ask_engine(node, "/version", ENGINE_TIMEOUT).await;
    }
    let (own, engine) = (smr_wire::program_version(), call.api.engine_version());
    Ok(json(StatusCode::OK, &show::cluster_version(reported, own, &engine)))
}

async fn info(call: Call, _: RelayBody) -> Reply {
    let asked = call.control().node_id();
    let (reported, ()) =
        tokio::join!(call.ask_engine(asked, "/info", ENGINE_TIMEOUT), call.api.catch_up());
    let containers = call.api.listed_containers().await?;
    let containers: Vec<_> = containers.iter().map(|it| (&it.status, it.spec())).collect();
    let id = call.control().cluster_id()?.unwrap_or_default();
    let mut nodes = call.api.node_summaries()?;
    nodes.retain(|id, _| call.api.lists_node(*id));
    let mut info = show::cluster_info(reported, &id, asked, &nodes, &containers);
    if let Some(swarm) = call.api.swarm_info()? {
        info["Swarm"] = swarm;
    }
    let notes = smr_cluster_admin::ControlExt::admin(call.control()).notes();
    if !notes.is_empty() {
        let notes = notes.into_iter().map(|note| Value::from(format!("WARNING: {note}")));
        info["Warnings"] = into_items(info["Warnings"].take()).into_iter().chain(notes).collect();
    }
    Ok(json(StatusCode::OK, &info))
}

/// Adds up the disk usage of all nodes that respond. An image on three nodes counts three times.
async fn disk_usage(call: Call, _: RelayBody) -> Reply {
    call.api.catch_up().await;
    let surroundings = Surroundings::read(&call).await?;
    let target = format!("/system/df?{}", call.query);
    let ready = surroundings
        .nodes
        .values()
        .filter(|node| node.is_ready() && call.api.lists_node(node.status.id));
    let reports =
        join_all(ready.map(|node| call.ask_engine(node.status.id, &target, SIZE_TIMEOUT)));
    let mut reports = reports.await;
    let layers: i64 = reports.iter().filter_map(|it| it["LayersSize"].as_i64()).sum();
    let mut collect = |key: &str| -> Vec<Value> {
        reports
            .iter_mut()
            .filter_map(|it| it.get_mut(key))
            .flat_map(|it| into_items(it.take()))
            .collect()
    };

    let containers = call.api.listed_containers().await?;
    let views: Vec<_> = containers.iter().map(|it| surroundings.view(it)).collect();
    let now = Timestamp::now();
    let mut rows: Vec<Value> = views.iter().map(|it| show::list_row(it, now)).collect();
    call.add_image_commands(&mut rows, &views).await;
    add_sizes(&mut rows, &views, &collect("Containers"));

    let mounts = containers.iter().flat_map(|it| &it.status.container.mounts);
    let mounted: BTreeSet<&str> = mounts.map(|mount| mount.volume.as_str()).collect();
    let mut volumes = collect("Volumes");
    volumes.retain(|it| {
        it["Labels"]["managed"] == "smr"
            || it["Name"].as_str().is_some_and(|name| mounted.contains(name))
    });
    let cache = collect("BuildCache");
    let mut images = collect("Images");
    for tags in images.iter_mut().filter_map(|it| it.get_mut("RepoTags")?.as_array_mut()) {
        tags.retain(|tag| tag.as_str().and_then(smr_model::copied_digest).is_none());
    }
    let usage = json!({
        "LayersSize": layers, "Images": images, "Containers": rows, "Volumes": volumes, "BuildCache": cache,
    });
    Ok(json(StatusCode::OK, &usage))
}
