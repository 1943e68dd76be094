//! `docker swarm init`, `join` and `leave`. Requests are validated here and carried out by the
//! node, which may have to restart all its components to apply them.

use std::{io::Write as _, os::unix::net::UnixStream, sync::Arc};

use http::StatusCode;
use jiff::Timestamp;
use serde_json::Value;
use smr_cluster_admin::{ControlExt as _, SwarmRecord};
use smr_control::{Actor, RelayBody};
use smr_keyspace::LOCATIONS;
use smr_model::VolumeOrigin;
use smr_pki::JoinToken;
use smr_swarm_spec::node::{
    cluster::SwarmSpec,
    membership::{NodeOptions, join_endpoints, parse_init},
    token,
};
use tokio_util::sync::CancellationToken;

use super::unavailable;
use crate::{
    call::{Call, read_json},
    ignored::read_request,
    reply::{Failure, Reply},
};

/// A change of the node's membership.
#[derive(Debug)]
pub enum MembershipChange {
    /// Let other nodes join this node, and store this record.
    Init(NodeOptions, SwarmRecord),
    /// Join the cluster through these control API endpoints.
    Join(NodeOptions, Box<JoinToken>, Vec<String>),
    /// Leave the cluster.
    Leave {
        /// Whether to leave even if the cluster cannot be notified.
        force: bool,
    },
}

/// A request that the node has to answer.
#[derive(Debug)]
pub struct MembershipRequest {
    /// What to do.
    pub change: MembershipChange,
    /// The administrator who asked.
    pub actor: Actor,
    /// The waiting client.
    pub client: Connection,
}

/// A duplicate handle to a client's connection on the Unix socket.
///
/// The outcome of a membership change is known only after the server that received the request has
/// stopped. The server therefore abandons the connection, and the node writes the response.
#[derive(Debug, Clone)]
pub struct Connection {
    pub(crate) stream: Arc<UnixStream>,
    /// Makes the server drop its own handle without a response.
    pub(crate) abandon: CancellationToken,
}

impl Connection {
    /// Reports success, with the node's id for `init`.
    pub fn succeed(self, node_id: Option<String>) {
        self.respond(StatusCode::OK, node_id.map(Value::from));
    }

    /// Reports an error.
    pub fn fail(self, status: StatusCode, message: &str) {
        self.respond(status, Some(serde_json::json!({ "message": message })));
    }

    fn respond(self, status: StatusCode, body: Option<Value>) {
        let body = body.map(|it| format!("{it}\n")).unwrap_or_default();
        let kind = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
        let length = body.len();
        let response = format!(
            "HTTP/1.1 {status}\r\n{kind}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        );
        // The response fits into the socket's buffer, so this fails only if the client is gone.
        let _ = (&*self.stream).write_all(response.as_bytes());
    }
}

pub(super) async fn init(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "SwarmInit").await?;
    let settings = &call.api.host.settings;
    let SwarmSpec { labels, task_history, snapshot_interval, force_rotate } =
        parse_init(&request, settings)?;
    let mut options = NodeOptions::parse(&request)?;
    options.warnings.extend(warnings);
    check_inactive(&call)?;
    let snapshot_interval = settings.snapshot_override(snapshot_interval, None);
    let record = SwarmRecord {
        labels,
        task_history,
        snapshot_interval,
        force_rotate,
        ..SwarmRecord::default()
    };
    pass_on(call, MembershipChange::Init(options, record)).await
}

pub(super) async fn join(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "SwarmJoin").await?;
    check_inactive(&call)?;
    let mut options = NodeOptions::parse(&request)?;
    options.warnings.extend(warnings);
    let text = token::from_swarm(request["JoinToken"].as_str().unwrap_or_default().trim());
    let text = text.ok_or_else(|| Failure::invalid("invalid join token"))?;
    let token = JoinToken::parse(&text, Timestamp::now())
        .map_err(|error| Failure::invalid(format!("invalid join token: {error}")))?;
    let endpoints = join_endpoints(&request, token.apis())?;
    pass_on(call, MembershipChange::Join(options, Box::new(token), endpoints)).await
}

pub(super) async fn leave(call: Call, body: RelayBody) -> Reply {
    read_json(body).await?;
    call.api.catch_up().await;
    if !call.control().admin().is_swarm_active()? {
        return Err(unavailable("This node is not part of a swarm"));
    }
    let force = call.query.flag("force");
    if !force {
        check_harmless_leave(&call).await?;
    }
    pass_on(call, MembershipChange::Leave { force }).await
}

/// Fails if leaving needs `--force`.
async fn check_harmless_leave(call: &Call) -> Result<(), Failure> {
    let (nodes, id) = (call.api.swarm_nodes()?, call.control().node_id());
    if nodes.iter().any(|it| it.member.id == id && it.is_manager()) {
        let consequence = match nodes.iter().filter(|it| it.is_manager()).count() {
            1 => "Removing the last manager erases all current state of the swarm.",
            _ => "Demote it with `docker node demote` first.",
        };
        return Err(unavailable(format!(
            "You are attempting to leave the swarm on a node that is participating as a manager. {consequence} Use \
             `--force` to ignore this message."
        )));
    }
    for container in call.api.containers().await?.iter().filter(|it| it.status.node_id == id) {
        let name = &container.name;
        // In Swarm, a standalone container stays with its host. Here it belongs to the cluster.
        if container.is_standalone() {
            return Err(unavailable(format!(
                "container `{name}` is on this node, and what it wrote outside of volumes would be lost; remove it \
                 first, or use `--force`"
            )));
        }
        let located = call.control().row(&LOCATIONS.key(&container.status.key))?;
        let volumes = located.map(|it| it.volumes).unwrap_or_default();
        if volumes.iter().any(|it| it.node == id && it.kind != VolumeOrigin::Bind) {
            return Err(unavailable(format!(
                "`{name}` has data in a volume on this node, and would wait for it or start without it; remove its \
                 service first, or use `--force` and then `smrctl volume place` or `smrctl volume forget`"
            )));
        }
    }
    Ok(())
}

fn check_inactive(call: &Call) -> Result<(), Failure> {
    if call.control().admin().is_swarm_active()? {
        return Err(unavailable(
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another \
             one.",
        ));
    }
    Ok(())
}

/// Passes the request and its connection to the node. Returns only on failure.
async fn pass_on(call: Call, change: MembershipChange) -> Reply {
    let Some(client) = call.connection else {
        return Err(Failure::new(
            StatusCode::NOT_IMPLEMENTED,
            "this command changes the node's addresses and certificates, so it works only on the node's own \
             socket; run it on that host",
        ));
    };
    let abandon = client.abandon.clone();
    let request = MembershipRequest { change, actor: call.actor, client };
    let sent = call.api.host.requests.try_send(request);
    sent.map_err(|_| unavailable("the node is busy with another `docker swarm` command"))?;
    abandon.cancel();
    std::future::pending().await
}
