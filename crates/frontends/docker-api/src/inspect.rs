//! `docker ps` and `docker inspect`.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use http::{Method, StatusCode};
use jiff::Timestamp;
use serde_json::Value;
use smr_control::RelayBody;
use smr_docker_spec::{
    Query,
    show::{self, ContainerState, ContainerView, JoinedNetwork, ListFilter, NodeSummary, Position},
};
use smr_model::{ReplicaState, spec::NetworkRef};

use crate::{
    call::Call,
    container::Container,
    exec::exec_id,
    networks::Network,
    reply::{Failure, Reply, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/containers/json", Viewer, list),
    route!(GET "/containers/{}/json", Viewer, inspect),
];

/// How long to wait for an engine before answering from the keyspace.
pub(crate) const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for an engine that has to compute disk usage.
pub(crate) const SIZE_TIMEOUT: Duration = Duration::from_mins(2);
/// How long to wait for the status that reports an exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of entries in [`ImageConfigs`].
const MAX_IMAGE_CONFIGS: usize = 256;

/// Caches the `Config` of images by id. A config is immutable, and every `docker logs` and
/// `docker exec` needs it.
#[derive(Default)]
pub(crate) struct ImageConfigs(Mutex<BTreeMap<String, Arc<Value>>>);

/// The state of the cluster that responses about containers refer to.
pub(crate) struct Surroundings {
    pub(crate) nodes: BTreeMap<u64, NodeSummary>,
    networks: Vec<Network>,
    /// The image ids in the cluster's tag records.
    image_ids: BTreeSet<String>,
}

impl Surroundings {
    pub(crate) async fn read(call: &Call) -> Result<Self, Failure> {
        Ok(Self {
            nodes: call.api.node_summaries()?,
            networks: call.api.networks().await?,
            image_ids: call
                .control()
                .images()
                .tagged_images()?
                .into_values()
                .map(|it| it.digest)
                .collect(),
        })
    }

    pub(crate) fn view<'a>(&'a self, container: &'a Container) -> ContainerView<'a> {
        let definition = &container.object.definition;
        // An engine with another image store has its own id for a copy of the image.
        let status = &container.status;
        let image_id =
            self.image_ids.get(&status.image_digest).unwrap_or(&status.container.image_id);
        ContainerView {
            image_id,
            id: &container.id,
            name: &container.name,
            definition,
            spec: container.spec(),
            status,
            created: container.created(),
            node: self.nodes.get(&container.status.node_id),
            networks: self.networks_of(container),
            request: show::RequestSummary::new(definition).with_labels(container.task_labels()),
        }
    }

    fn networks_of<'a>(&'a self, container: &'a Container) -> Vec<JoinedNetwork<'a>> {
        let spec = container.spec();
        let predefined = |name: &'a str| {
            let network = self.networks.iter().find(|it| it.name == name)?;
            Some(JoinedNetwork { id: &network.id, name, engine_name: name, aliases: &[] })
        };
        let joined = |reference: &'a NetworkRef| {
            let network = self.networks.iter().find(|it| it.reference.name == reference.name);
            let (id, name) = network.map_or(("", &reference.name), |it| (&it.id, &it.name));
            JoinedNetwork { id, name, engine_name: &reference.name, aliases: &reference.aliases }
        };
        if !spec.has_addresses() {
            return predefined(&spec.network_mode).into_iter().collect();
        }
        let mut networks: Vec<_> = spec.networks.iter().map(joined).collect();
        // A container that has left its last network has none, until a start puts it on the default one.
        let is_on_default = || {
            self.networks.iter().any(|it| {
                it.name == "bridge"
                    && [&it.name, &it.reference.name]
                        .iter()
                        .any(|name| container.status.addresses.contains_key(*name))
            })
        };
        if networks.is_empty() && (!container.is_standalone() || is_on_default()) {
            networks.extend(predefined("bridge"));
        }
        networks
    }
}

async fn list(call: Call, _: RelayBody) -> Reply {
    let mut filter = ListFilter::new(&call.query)?;
    call.api.catch_up().await;
    filter.before = positions(&call, &filter, "before").await?;
    filter.since = positions(&call, &filter, "since").await?;
    let mut containers = call.api.listed_containers().await?;
    containers.retain(|it| filter.matches_state(it.state()));
    containers.sort_by(|a, b| (b.created(), &b.id).cmp(&(a.created(), &a.id)));
    let surroundings = Surroundings::read(&call).await?;
    let views = containers.iter().map(|it| surroundings.view(it));
    let views: Vec<_> = views.filter(|it| filter.matches(it)).take(filter.limit).collect();
    let now = Timestamp::now();
    let mut rows: Vec<Value> = views.iter().map(|it| show::list_row(it, now)).collect();
    call.add_image_commands(&mut rows, &views).await;
    add_gateways(&mut rows, &call.control().network().state()?);
    if call.query.flag("size") {
        let nodes = views.iter().filter_map(|it| it.node).filter(|node| node.is_ready());
        let measured = measure(&call, nodes.map(|node| node.status.id).collect()).await;
        add_sizes(&mut rows, &views, &measured);
    }
    Ok(json(StatusCode::OK, &rows))
}

/// Completes the rows' addresses with the gateway and prefix length of their node's subnet. Inside a
/// container, Testcontainers connects to published ports at that gateway.
fn add_gateways(rows: &mut [Value], overlay: &smr_control::NetworkState) {
    let networks =
        rows.iter_mut().filter_map(|it| it["NetworkSettings"]["Networks"].as_object_mut());
    for endpoint in networks.flat_map(|it| it.values_mut()) {
        let address = endpoint["IPAddress"].as_str().and_then(|it| it.parse::<Ipv4Addr>().ok());
        let Some(address) = address else { continue };
        if let Some(subnet) = overlay.leases.keys().find(|it| it.v4.contains(&address))
            && let Some(gateway) = subnet.v4.hosts().next()
        {
            endpoint["Gateway"] = gateway.to_string().into();
            endpoint["IPPrefixLen"] = subnet.v4.prefix_len().into();
        }
    }
}

/// Resolves the containers given in the `before` or `since` filter, or in the legacy query
/// parameter of the same name.
async fn positions(call: &Call, filter: &ListFilter, key: &str) -> Result<Vec<Position>, Failure> {
    let mut references = filter.values(key).to_vec();
    references.extend(call.query.all(key).filter(|it| !it.is_empty()).map(str::to_owned));
    let mut positions = Vec::new();
    for reference in references {
        let container = call.api.find_container(&reference).await?;
        positions.push((container.created(), container.id));
    }
    Ok(positions)
}

/// Returns the engines' own rows, with sizes, of the cluster's containers on these nodes.
async fn measure(call: &Call, nodes: BTreeSet<u64>) -> Vec<Value> {
    let query = Query::parse("all=1&size=1").with("filters", r#"{"label":["managed=smr"]}"#);
    let target = format!("/containers/json?{query}");
    let lists =
        join_all(nodes.into_iter().map(|node| call.ask_engine(node, &target, SIZE_TIMEOUT)));
    lists.await.into_iter().flat_map(into_items).collect()
}

/// Copies the sizes from the engines' rows to ours.
pub(crate) fn add_sizes(rows: &mut [Value], views: &[ContainerView<'_>], measured: &[Value]) {
    let measured: BTreeMap<_, _> = measured.iter().map(|it| (it["Id"].as_str(), it)).collect();
    for (row, view) in rows.iter_mut().zip(views) {
        let found = measured.get(&Some(view.status.container_id.as_str()));
        for key in ["SizeRw", "SizeRootFs"] {
            row[key] = found.and_then(|it| it[key].as_i64()).unwrap_or(0).into();
        }
    }
}

/// Returns the items of a JSON array, or an empty vector for any other value.
pub(crate) fn into_items(list: Value) -> Vec<Value> {
    if let Value::Array(items) = list { items } else { Vec::new() }
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let mut container = call.api.find_container(&call.name).await?;
    let surroundings = Surroundings::read(&call).await?;
    let node = container.status.node_id;
    let (mut reported, mut image) = (Value::Null, Arc::default());
    if let Ok((_, id)) = container.location()
        && surroundings.nodes.get(&node).is_some_and(NodeSummary::is_ready)
    {
        let (size, timeout) =
            if call.query.flag("size") { (1, SIZE_TIMEOUT) } else { (0, ENGINE_TIMEOUT) };
        reported =
            call.ask_engine(node, &format!("/containers/{id}/json?size={size}"), timeout).await;
    }
    if let Some(id) = reported["Image"].as_str() {
        image = call.image_config(node, id).await;
    }
    // Only the status says whether a restart follows, and it is written shortly after the exit.
    // A short run can end before its start has returned, and is judged only after that.
    let is_before_exit = |it: &Container| match it.state() {
        ContainerState::Created | ContainerState::Running => true,
        ContainerState::Exited => it.status.state == ReplicaState::Start,
        _ => false,
    };
    if reported["State"]["Status"] == "exited" && is_before_exit(&container) {
        let exits = |it: &Container| it.status.run.as_ref().map(|run| run.exits);
        let (known_start, known_exits) = (container.status.started_at, exits(&container));
        let is_newer = |it: &Container| match known_exits {
            Some(_) => !is_before_exit(it) || exits(it) != known_exits,
            None => !is_before_exit(it) || it.status.started_at != known_start,
        };
        container = call.api.await_status(container, EXIT_TIMEOUT, &is_newer).await;
        if container.state() == ContainerState::Running {
            let target = format!("/containers/{}/json", container.status.container_id);
            reported = call.ask_engine(container.status.node_id, &target, ENGINE_TIMEOUT).await;
        }
    }
    for id in reported.get_mut("ExecIDs").and_then(Value::as_array_mut).into_iter().flatten() {
        *id = exec_id(id.as_str().unwrap_or_default(), container.status.node_id).into();
    }
    Ok(json(StatusCode::OK, &show::inspect(&surroundings.view(&container), reported, &image)))
}

impl Call {
    /// Returns an engine's response to a `GET`, or null if it fails or takes too long.
    pub(crate) async fn ask_engine(&self, node: u64, target: &str, timeout: Duration) -> Value {
        let response = self.engine_json(node, Method::GET, target, None);
        tokio::time::timeout(timeout, response).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Completes the commands that come from an image, for which statuses have only masks.
    pub(crate) async fn add_image_commands(&self, rows: &mut [Value], views: &[ContainerView<'_>]) {
        let mut holders = BTreeMap::new();
        for view in views.iter().filter(|_| self.projection().shows_values()) {
            let facts = &view.status.container;
            if !facts.image_command.is_empty() && view.node.is_some_and(NodeSummary::is_ready) {
                holders.insert(facts.image_id.clone(), view.status.node_id);
            }
        }
        let configs = join_all(holders.iter().map(|(id, node)| self.image_config(*node, id))).await;
        let configs: BTreeMap<String, Arc<Value>> = holders.into_keys().zip(configs).collect();
        for (row, view) in rows.iter_mut().zip(views) {
            let config = configs.get(&view.status.container.image_id);
            if let Some(config) = config.filter(|it| it.is_object()) {
                row["Command"] = show::full_command(view, config).into();
            }
        }
    }

    /// Returns the `Config` of an image on a node, or null.
    async fn image_config(&self, node: u64, id: &str) -> Arc<Value> {
        let cache = || self.api.image_configs.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(config) = cache().get(id) {
            return Arc::clone(config);
        }
        let image = self.ask_engine(node, &format!("/images/{id}/json"), ENGINE_TIMEOUT).await;
        let config = Arc::new(image["Config"].clone());
        if image.is_object() {
            let mut cache = cache();
            if cache.len() >= MAX_IMAGE_CONFIGS {
                cache.clear();
            }
            cache.insert(id.to_owned(), Arc::clone(&config));
        }
        config
    }
}
