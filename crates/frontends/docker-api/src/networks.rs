//! `docker network`.

mod connection;
mod ingress;

use std::{collections::BTreeSet, sync::Arc};

use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use smr_cluster_admin::ControlExt as _;
use smr_control::ApplyRequest;
use smr_control::{DecryptedObject, Error, NetworkState, RelayBody};
use smr_docker_spec::{
    identity::docker_id,
    network::{BRIDGE, CLUSTER, NetworkDetails, PREDEFINED, docker_name, to_definition},
    resource::{flag_filter, until_filter},
};
use smr_keyspace::MEMBERS;
use smr_model::{
    EngineState, Kind, Spec,
    spec::{NetworkRef, OVERLAY},
};
use smr_swarm_spec::identity::is_from_swarm_client;

use crate::{
    DockerApi,
    call::Call,
    ids::{derived_id, random_id},
    ignored::read_request,
    reply::{Failure, Reply, empty, json},
    route::{Route, route},
    swarm_objects::SwarmObject,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/networks", Viewer, list),
    route!(GET "/networks/", Viewer, list),
    route!(GET "/networks/{}", Viewer, inspect),
    route!(POST "/networks/create", Operator, create),
    route!(POST "/networks/prune", Operator, prune),
    route!(POST "/networks/{}/connect", Operator, connection::connect),
    route!(POST "/networks/{}/disconnect", Operator, connection::disconnect),
    route!(DELETE "/networks/{}", Operator, remove),
];

/// A network, with the identity that Docker clients see.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) id: String,
    pub(crate) name: String,
    /// How a definition refers to the network. `reference.name` is the name used on the engines and
    /// in a replica's addresses. `host` and `none` are values of `network_mode` instead.
    pub(crate) reference: NetworkRef,
    pub(crate) details: NetworkDetails,
    /// `None` for a predefined network.
    object: Option<Arc<DecryptedObject>>,
}

impl Network {
    pub(crate) fn from_object(object: &Arc<DecryptedObject>) -> Option<Self> {
        let definition = &object.definition;
        let details = NetworkDetails::new(definition, object.created)?;
        let (group, name) = (definition.meta.group.clone(), definition.meta.name.clone());
        Some(Self {
            id: docker_id(definition).map_or_else(|| derived_id(&object.uid), str::to_owned),
            name: docker_name(definition),
            reference: NetworkRef { group, name, ..NetworkRef::default() },
            details,
            object: Some(Arc::clone(object)),
        })
    }

    fn is_created_by_client(&self) -> bool {
        self.object.as_ref().is_some_and(|object| docker_id(&object.definition).is_some())
    }

    /// Returns the network in Docker's JSON format, with the subnet of `node` first.
    fn to_json(&self, overlay: &NetworkState, node: u64) -> Value {
        let mut subnets = Vec::new();
        if self.details.spans_nodes {
            let name = Some(self.reference.name.as_str()).filter(|name| *name != CLUSTER);
            let leases =
                overlay.leases.iter().filter(|(_, it)| it.network() == name && it.node().is_some());
            let mut leases: Vec<_> = leases.collect();
            leases.sort_by_key(|(_, lease)| lease.node() != Some(node));
            subnets.extend(leases.iter().map(|(subnet, _)| {
                let gateway = subnet.v4.hosts().next().map(|it| it.to_string());
                (subnet.v4.to_string(), gateway.unwrap_or_default())
            }));
            // No node has a subnet yet. All addresses will come from the overlay's range.
            let range = overlay.config.as_ref().filter(|_| subnets.is_empty());
            subnets.extend(range.map(|config| (config.network.to_string(), String::new())));
        } else if let Some(Spec::Network(spec)) = self.object.as_ref().map(|it| &it.definition.spec)
            && !spec.ipv4_address_pool.is_empty()
        {
            subnets.push((spec.ipv4_address_pool.clone(), String::new()));
        }
        self.details.to_json(&self.id, &self.name, &subnets)
    }
}

impl DockerApi {
    /// Returns all networks from the local copy, the predefined ones first.
    pub(crate) async fn networks(&self) -> Result<Vec<Network>, Failure> {
        let objects = self.control.objects().snapshot().await?.objects;
        let (cluster, others): (Vec<Network>, Vec<Network>) = objects
            .iter()
            .filter_map(Network::from_object)
            .partition(|it| it.reference.name == CLUSTER);
        let cluster_id = self.control.cluster_id()?.unwrap_or_default();
        let predefined = PREDEFINED.into_iter().map(|(name, driver)| {
            let stands_for = cluster.first().filter(|_| name == BRIDGE);
            let own = || NetworkRef { name: name.to_owned(), ..NetworkRef::default() };
            Network {
                id: derived_id(&format!("{cluster_id}/{name}")),
                name: name.to_owned(),
                reference: stands_for.map_or_else(own, |it| it.reference.clone()),
                details: NetworkDetails {
                    driver: driver.to_owned(),
                    spans_nodes: stands_for.is_some(),
                    is_attachable: stands_for.is_some(),
                    is_predefined: true,
                    created: cluster.first().map(|it| it.details.created).unwrap_or_default(),
                    ..NetworkDetails::default()
                },
                object: None,
            }
        });
        Ok(predefined.chain(others).collect())
    }

    /// Adjusts the scopes of networks if this node is alone.
    fn narrow_scopes(&self, networks: &mut [Network]) -> Result<(), Failure> {
        if self.control.keys(&MEMBERS)?.len() == 1 {
            let is_swarm_active = self.control.admin().is_swarm_active()?;
            for network in networks {
                network.details.narrow_scope(is_swarm_active);
            }
        }
        Ok(())
    }

    /// Like [`find_network`](Self::find_network), and also finds `ingress`.
    async fn find_listed_network(&self, reference: &str) -> Result<Network, Failure> {
        match self.find_network(reference).await {
            Err(missing) if missing.status == StatusCode::NOT_FOUND => {
                let ingress = self.ingress_network(&self.networks().await?)?;
                ingress
                    .filter(|it| reference == it.name || it.id.starts_with(reference))
                    .ok_or(missing)
            }
            found => found,
        }
    }

    /// Finds a network by id, name or a unique prefix of its id. `default` and `cluster` are
    /// aliases of `bridge`.
    pub(crate) async fn find_network(&self, reference: &str) -> Result<Network, Failure> {
        self.catch_up().await;
        let mut networks = self.networks().await?;
        let name = if reference == "default" { BRIDGE } else { reference };
        let tests: [&dyn Fn(&Network) -> bool; 3] =
            [&|it| it.id == name || it.name == name, &|it| it.reference.name == name, &|it| {
                !name.is_empty() && it.id.starts_with(name)
            }];
        for test in tests {
            match networks.iter().filter(|it| test(it)).count() {
                0 => {}
                1 => {
                    networks.retain(test);
                    return Ok(networks.remove(0));
                }
                count => {
                    return Err(Failure::invalid(format!(
                        "network {name} is ambiguous ({count} matches found)"
                    )));
                }
            }
        }
        Err(Failure::not_found(format!("network {reference} not found")))
    }

    /// Returns the engine names of the networks that containers are on, running or not.
    async fn used_networks(&self) -> Result<BTreeSet<String>, Failure> {
        let mut used = BTreeSet::new();
        for object in self.control.objects().snapshot().await?.objects {
            if let Spec::Containers(spec, _) = &object.definition.spec {
                used.extend(spec.networks.iter().map(|it| it.name.clone()));
                used.insert(spec.network_mode.clone());
            }
        }
        Ok(used)
    }
}

async fn list(call: Call, _: RelayBody) -> Reply {
    let filters =
        call.query.filters(&["dangling", "driver", "id", "label", "name", "scope", "type"])?;
    if let Some(kind) =
        filters.values("type").iter().find(|it| !matches!(it.as_str(), "builtin" | "custom"))
    {
        return Err(Failure::invalid(format!("invalid filter: 'type'='{kind}'")));
    }
    call.api.catch_up().await;
    let mut networks = call.api.networks().await?;
    networks.extend(call.api.ingress_network(&networks)?);
    call.api.narrow_scopes(&mut networks)?;
    networks.retain(|it| it.details.matches(&it.id, &it.name, &filters));
    if let Some(wanted) = flag_filter(&filters, "dangling")? {
        let used = call.api.used_networks().await?;
        networks.retain(|it| wanted == (it.object.is_some() && !used.contains(&it.reference.name)));
    }
    let (overlay, node) = (call.control().network().state()?, call.control().node_id());
    let rows: Vec<Value> = networks.iter().map(|it| it.to_json(&overlay, node)).collect();
    Ok(json(StatusCode::OK, &Value::from(rows)))
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let mut network = call.api.find_listed_network(&call.name).await?;
    call.api.narrow_scopes(std::slice::from_mut(&mut network))?;
    // `docker service` asks for the scope `swarm`, and services can join every network.
    if !["", "swarm", network.details.scope()].contains(&call.query.text("scope")) {
        return Err(Failure::not_found(format!("network {} not found", call.name)));
    }
    let overlay = call.control().network().state()?;
    let mut shown = network.to_json(&overlay, call.control().node_id());
    let subnet_len =
        overlay.config.filter(|_| network.details.spans_nodes).map_or(16, |it| it.subnet_len());
    for container in call.api.containers().await? {
        if !matches!(
            container.status.engine_state,
            Some(EngineState::Running | EngineState::Paused)
        ) {
            continue;
        }
        let Some(address) = container.status.addresses.get(&network.reference.name) else {
            continue;
        };
        // The engine may keep the address of a join that failed.
        let is_member =
            container.spec().networks.iter().any(|it| it.name == network.reference.name);
        if container.is_standalone() && network.object.is_some() && !is_member {
            continue;
        }
        shown["Containers"][&container.id] = json!({
            "Name": container.name, "EndpointID": derived_id(&format!("{}/{}", network.id, container.id)),
            "MacAddress": "", "IPv4Address": format!("{address}/{subnet_len}"), "IPv6Address": "",
        });
    }
    Ok(json(StatusCode::OK, &shown))
}

async fn create(call: Call, body: RelayBody) -> Reply {
    let (request, unread) = read_request(body, "NetworkCreate").await?;
    let name = request["Name"].as_str().unwrap_or_default();
    if PREDEFINED.iter().any(|(it, _)| *it == name) || name == "default" {
        let message = format!("operation is not permitted on predefined {name} network ");
        return Err(Failure::new(StatusCode::FORBIDDEN, message));
    }
    call.api.catch_up().await;
    let (id, overlay) = (random_id()?, call.control().network().state()?);
    let exists = || Failure::conflict(format!("network with name {name} already exists"));
    let networks = call.api.networks().await?;
    let ingress = call.api.ingress_network(&networks)?;
    if networks.iter().chain(&ingress).any(|it| it.name == name || it.reference.name == name) {
        return Err(call.api.explain_conflict(&request, exists().message).await);
    }
    if request["Ingress"] == true && call.control().admin().is_swarm_active()? {
        return ingress::create(&call, &request, &networks).await;
    }
    let (definition, mut warnings) = to_definition(&request, &id, overlay.config.is_some())?;
    warnings.extend(unread);
    check_capacity(&overlay, &networks)?;
    let key = definition.key();
    match call
        .control()
        .objects()
        .apply_request(ApplyRequest::new(vec![definition]), &call.actor)
        .await
    {
        Ok(_) => {
            call.report_ignored(&key, &warnings).await;
            Ok(json(StatusCode::CREATED, &json!({ "Id": id, "Warning": warnings.join("; ") })))
        }
        Err(Error::NameTaken { .. }) => Err(exists()),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a new network if no subnet is left for it. A network leases a subnet on each node that
/// runs its containers. Networks without a lease are counted as needing one subnet each.
fn check_capacity(overlay: &NetworkState, networks: &[Network]) -> Result<(), Failure> {
    let Some(config) = &overlay.config else { return Ok(()) };
    let leased: BTreeSet<&str> = overlay.leases.values().filter_map(|it| it.network()).collect();
    let waiting = networks.iter().filter(|it| {
        it.object.is_some()
            && it.details.spans_nodes
            && !leased.contains(it.reference.name.as_str())
    });
    let count = config.subnet_count();
    if overlay.leases.len() + waiting.count() < count as usize {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "all {count} subnets of the cluster's address range {} are taken, and a network needs one on each node that \
         runs its containers; run `docker network prune`, or enlarge the range with `smrctl net set`",
        config.network
    )))
}

async fn remove(call: Call, _: RelayBody) -> Reply {
    let network = call.api.find_listed_network(&call.name).await?;
    delete(&call, &network).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn delete(call: &Call, network: &Network) -> Result<(), Failure> {
    let name = &network.name;
    let forbidden = |message: String| Failure::new(StatusCode::FORBIDDEN, message);
    let Some(key) = network.object.as_ref().map(|object| object.key()) else {
        if network.details.driver == OVERLAY {
            return ingress::remove(call).await;
        }
        return Err(forbidden(format!("{name} is a pre-defined network and cannot be removed")));
    };
    if !network.is_created_by_client() {
        let object = key.short();
        return Err(forbidden(format!(
            "network {name} is defined by an object; use `smrctl remove {object}`"
        )));
    }
    match call.control().objects().delete(&key, None, &call.actor).await {
        Ok(_) => Ok(()),
        Err(Error::NoObject { .. }) => Err(Failure::not_found(format!("network {name} not found"))),
        Err(Error::InUse { used }) => {
            let users: Vec<_> = used.into_iter().flat_map(|(_, users)| users).collect();
            let services = call.api.swarm_objects(Kind::Containers).await?;
            let is_user = |it: &&SwarmObject| {
                users.contains(&it.object.key()) && is_from_swarm_client(&it.object.definition)
            };
            if let Some(service) = services.iter().find(is_user) {
                return Err(Failure::invalid(format!(
                    "rpc error: code = FailedPrecondition desc = network {} is in use by service {}",
                    network.id, service.id
                )));
            }
            let mut containers = call.api.containers().await?;
            containers.retain(|it| users.contains(&it.status.key.object()));
            let names: Vec<&str> = containers.iter().map(|it| it.name.as_str()).collect();
            Err(forbidden(format!(
                "error while removing network: network {name} has active endpoints ({}); remove or disconnect these \
                 containers, stopped ones too",
                names.join(", ")
            )))
        }
        Err(error) => Err(error.into()),
    }
}

async fn prune(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["label", "label!", "until"])?;
    let until = until_filter(&filters, Timestamp::now())?;
    call.control().barrier().await?;
    let used = call.api.used_networks().await?;
    let mut deleted = Vec::new();
    for network in call.api.networks().await? {
        let details = &network.details;
        let is_unused = network.is_created_by_client() && !used.contains(&network.reference.name);
        if !is_unused || details.created > until || !filters.matches_labels(&details.labels) {
            continue;
        }
        match delete(&call, &network).await {
            Ok(()) => deleted.push(network.name),
            // Another client has used or removed it meanwhile.
            Err(failure) if failure.status.is_client_error() => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(json(StatusCode::OK, &json!({ "NetworksDeleted": deleted })))
}
