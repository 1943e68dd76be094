//! `docker node`.

use http::StatusCode;
use jiff::Timestamp;
use serde_json::Value;
use smr_cluster_admin::ControlExt as _;
use smr_control::{ClusterError, Error, RelayBody};
use smr_keyspace::{MEMBERS, NODE_SETTINGS, NODES};
use smr_model::{Kind, NodeRole, ObjectKey};
use smr_swarm_spec::node::{self, Node, NodeSpec, tls_info};
use smr_wire::NodePatch;

use crate::{
    DockerApi,
    call::Call,
    ignored::read_request,
    reply::{Failure, Reply, empty, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/nodes", Viewer, list),
    route!(GET "/nodes/{}", Viewer, inspect),
    route!(POST "/nodes/{}/update", Admin, update),
    route!(DELETE "/nodes/{}", Admin, remove),
];

impl DockerApi {
    /// Returns the members from the local copy.
    pub(crate) fn swarm_nodes(&self) -> Result<Vec<Node>, Failure> {
        let control = &self.control;
        let mut statuses = control.rows(&NODES)?;
        let (mut health, leader) = (control.nodes().node_health()?, control.nodes().leader());
        let mut nodes = Vec::new();
        for id in control.nodes().members()?.into_iter().map(|member| member.id) {
            // Read each record with its revision, which an update's `version` is checked against.
            let Some((member, joined)) = control.row_with_revision(&MEMBERS.key(id))? else {
                continue;
            };
            let settings = control.row_with_revision(&NODE_SETTINGS.key(id))?;
            let (settings, changed) = settings.unwrap_or_default();
            nodes.push(Node {
                member,
                status: statuses.remove(&id),
                settings,
                health: health.remove(&id),
                version: joined.max(changed),
                is_leader: leader == Some(id),
            });
        }
        Ok(nodes)
    }

    /// Finds a member by its Swarm id, its name or a unique prefix of that id.
    pub(crate) async fn find_swarm_node(&self, reference: &str) -> Result<Node, Failure> {
        self.catch_up().await;
        let found = node::find(&self.swarm_nodes()?, reference)?.cloned();
        found.ok_or_else(|| Failure::not_found(format!("node {reference} not found")))
    }

    /// Returns the swarm's `TLSInfo`, which is the same for every node.
    pub(crate) fn tls_info(&self) -> Result<Value, Failure> {
        let trusted = self.control.admin().trusted_authorities()?;
        Ok(tls_info(&trusted.map(|it| it.to_pem()).unwrap_or_default()))
    }
}

async fn list(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(node::FILTERS)?;
    for role in filters.values("role") {
        node::parse_role(role)?;
    }
    call.api.catch_up().await;
    let (nodes, tls) = (call.api.swarm_nodes()?, call.api.tls_info()?);
    let rows = nodes.iter().filter(|it| it.matches(&filters)).map(|it| it.to_json(&tls));
    Ok(json(StatusCode::OK, &rows.collect::<Value>()))
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let node = call.api.find_swarm_node(&call.name).await?;
    Ok(json(StatusCode::OK, &node.to_json(&call.api.tls_info()?)))
}

async fn update(call: Call, body: RelayBody) -> Reply {
    let (spec, mut warnings) = read_request(body, "Node").await?;
    let version = requested_version(&call, "node")?;
    let node = call.api.find_swarm_node(&call.name).await?;
    let NodeSpec { labels, role, availability } = NodeSpec::parse(&spec)?;
    if spec["Name"].as_str().is_some_and(|it| !it.is_empty() && it != node.member.name) {
        let warning = "Name has no effect: a node keeps the name it joined with, which is `node.name` in smr.toml";
        warnings.push(warning.to_owned());
    }
    if version != node.version {
        return Err(Failure::out_of_sequence());
    }
    // Clients send the present availability with every change, which must not make a shutdown's drain last.
    let is_of_shutdown =
        node.settings.shutdown.is_some() && availability == node.settings.availability;
    let patch = NodePatch {
        remove_labels: node.settings.labels.into_keys().collect(),
        labels,
        availability: (!is_of_shutdown).then_some(availability),
        role: Some(role),
        ..NodePatch::default()
    };
    let admin = call.control().admin();
    match admin.patch_node_at(&node.member.name, &patch, Some(version), &call.actor).await {
        Ok(_) => {}
        Err(Error::Contended { .. }) => return Err(Failure::out_of_sequence()),
        Err(Error::Cluster(ClusterError::LastVoter { .. })) => {
            let managers = call.api.swarm_nodes()?.iter().filter(|it| it.is_manager()).count();
            return Err(failed_precondition(match managers {
                1 => "attempting to demote the last manager of the swarm",
                _ => "can't remove member from the raft: this would result in a loss of quorum",
            }));
        }
        Err(error) => return Err(error.into()),
    }
    call.report_ignored(&ObjectKey::new(Kind::Custom, "node", &node.member.name), &warnings).await;
    if role == NodeRole::Worker {
        // Scripts remove or stop the node next, which is safe only once it has lost its vote.
        admin.wait_until_not_voter(node.member.id).await;
    } else if node.member.restricted {
        // Or they demote another manager, whose vote this one must be able to take.
        admin.wait_until_manager(node.member.id).await;
    }
    Ok(empty(StatusCode::OK))
}

async fn remove(call: Call, _: RelayBody) -> Reply {
    let node = call.api.find_swarm_node(&call.name).await?;
    let id = node.id();
    if node.is_manager() {
        return Err(failed_precondition(&format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker \
             before removal"
        )));
    }
    let (admin, force) = (call.control().admin(), call.query.flag("force"));
    match admin.remove_node(&node.member.name, force, &call.actor, Timestamp::now(), None).await {
        Ok(_) => Ok(empty(StatusCode::OK)),
        Err(Error::Cluster(ClusterError::NodeReady { .. })) => {
            Err(failed_precondition(&format!("node {id} is not down and can't be removed")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the version of the object that the client has based its update on.
pub(crate) fn requested_version(call: &Call, noun: &str) -> Result<u64, Failure> {
    let text = call.query.text("version");
    text.parse().map_err(|_| Failure::invalid(format!("invalid {noun} version '{text}'")))
}

fn failed_precondition(message: &str) -> Failure {
    Failure::invalid(format!("rpc error: code = FailedPrecondition desc = {message}"))
}
