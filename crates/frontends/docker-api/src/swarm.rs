//! `docker swarm`: the swarm's state, its join tokens and its CA.

pub(crate) mod membership;

use std::time::Duration;

use http::StatusCode;
use jiff::Timestamp;
use serde_json::Value;
use smr_cluster_admin::{ControlExt as _, SwarmRecord};
use smr_control::RelayBody;
use smr_model::NodeRole;
use smr_pki::{ExposeSecret as _, Role, RotationPhase};
use smr_swarm_spec::node::{
    Refusal,
    cluster::{Settings, Swarm, SwarmSpec, autolock},
    token,
};
use smr_wire::{RotateAction, RotateRequest};
use tokio::sync::mpsc;

use self::membership::MembershipRequest;
use crate::{
    DockerApi,
    call::Call,
    ignored::{read_request, swarm_settings},
    nodes::requested_version,
    reply::{Failure, Reply, empty, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/swarm", Viewer, inspect),
    route!(POST "/swarm/update", Admin, update),
    route!(POST "/swarm/init", Admin, membership::init),
    route!(POST "/swarm/join", Admin, membership::join),
    route!(POST "/swarm/leave", Admin, membership::leave),
    route!(GET "/swarm/unlockkey", Admin, unlock_key),
    route!(POST "/swarm/unlock", Admin, unlock),
];

/// For each role: its field in `JoinTokens`, and the parameter that rotates its token.
const TOKENS: [(NodeRole, &str, &str); 2] = [
    (NodeRole::Worker, "Worker", "rotateWorkerToken"),
    (NodeRole::Voter, "Manager", "rotateManagerToken"),
];

/// What `docker swarm` needs from the node.
#[derive(Debug)]
pub struct SwarmHost {
    /// The configuration that clients see as part of the swarm's spec.
    pub settings: Settings,
    /// The lifetime of a new CA.
    pub authority_lifetime: Duration,
    /// Sends `init`, `join` and `leave` requests to the node, which carries them out.
    pub requests: mpsc::Sender<MembershipRequest>,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid(message) => Self::invalid(message),
            Refusal::Unsupported(message) => Self::new(StatusCode::NOT_IMPLEMENTED, message),
        }
    }
}

impl DockerApi {
    /// Returns the `Swarm` header of a ping.
    pub(crate) fn swarm_header(&self) -> Result<&'static str, Failure> {
        if !self.control.admin().is_swarm_active()? {
            return Ok("inactive");
        }
        Ok(match self.control.nodes().member(self.control.node_id())? {
            Some(own) if own.role == NodeRole::Voter => "active/manager",
            _ => "active/worker",
        })
    }

    /// Returns the `Swarm` field of `docker info`, or `None` if the swarm is inactive.
    pub(crate) fn swarm_info(&self) -> Result<Option<Value>, Failure> {
        let members = self.control.nodes().members()?;
        let own = members.iter().find(|it| it.id == self.control.node_id());
        let info = |(swarm, own): (Swarm, _)| swarm.info(&self.host.settings, own, &members);
        Ok(self.swarm()?.zip(own).map(info))
    }

    /// Returns the maximum number of tasks to list per slot. As in Swarm, a negative limit means
    /// unlimited.
    pub(crate) fn task_history_limit(&self) -> Result<usize, Failure> {
        let limit = self.control.admin().swarm()?.0.task_history;
        Ok(limit.and_then(|it| usize::try_from(it).ok()).map_or(usize::MAX, |it| it.max(1)))
    }

    fn swarm(&self) -> Result<Option<Swarm>, Failure> {
        let admin = self.control.admin();
        if !admin.is_swarm_active()? {
            return Ok(None);
        }
        let (record, version) = admin.swarm()?;
        let SwarmRecord { labels, task_history, snapshot_interval, force_rotate, updated, .. } =
            record;
        let trusted = admin.trusted_authorities()?;
        Ok(Some(Swarm {
            cluster: self.control.cluster_id()?.unwrap_or_default(),
            // Clients omit a version of 0.
            version: version.max(1),
            created: self
                .control
                .nodes()
                .members()?
                .iter()
                .map(|it| it.joined)
                .min()
                .unwrap_or_default(),
            updated,
            spec: SwarmSpec { labels, task_history, snapshot_interval, force_rotate },
            tls: self.tls_info()?,
            is_rotating: trusted.is_some_and(|it| it.hashes().len() > 1),
        }))
    }

    async fn active_swarm(&self) -> Result<Swarm, Failure> {
        self.catch_up().await;
        self.swarm()?.ok_or_else(|| {
            unavailable(
                "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
                 this node to swarm and try again.",
            )
        })
    }
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let mut swarm = call.api.active_swarm().await?.to_json(&call.api.host.settings);
    for (role, field, _) in TOKENS {
        let mut text = None;
        if call.actor.role == Role::Admin {
            let admin = call.control().admin();
            let own = admin.swarm_token(role, &call.actor, Timestamp::now()).await?;
            text = token::to_swarm(own.encode().expose_secret(), own.ca_hash());
        }
        swarm["JoinTokens"][field] = text.unwrap_or_default().into();
    }
    Ok(json(StatusCode::OK, &swarm))
}

async fn update(call: Call, body: RelayBody) -> Reply {
    let (spec, warnings) = read_request(body, "Swarm").await?;
    let version = requested_version(&call, "swarm")?;
    call.api.active_swarm().await?;
    let spec = SwarmSpec::parse(&spec, &call.api.host.settings)?;
    if call.query.flag("rotateManagerUnlockKey") {
        return Err(autolock().into());
    }
    let (admin, now) = (call.control().admin(), Timestamp::now());
    let (old, seen) = admin.swarm()?;
    if version != seen.max(1) {
        return Err(Failure::out_of_sequence());
    }
    let rotates = spec.force_rotate > old.force_rotate;
    if rotates {
        begin_rotation(&call, now).await?;
    }
    let record = SwarmRecord {
        labels: spec.labels,
        task_history: spec.task_history.or(old.task_history),
        snapshot_interval: call
            .api
            .host
            .settings
            .snapshot_override(spec.snapshot_interval, old.snapshot_interval),
        force_rotate: spec.force_rotate.max(old.force_rotate),
        completes_rotation: rotates || old.completes_rotation,
        updated: None,
        ..old
    };
    if !admin.put_swarm(record, seen, &call.actor, now).await? {
        return Err(Failure::out_of_sequence());
    }
    call.report_ignored(&swarm_settings(), &warnings).await;
    for (role, ..) in TOKENS.iter().filter(|(.., parameter)| call.query.flag(parameter)) {
        admin.revoke_swarm_tokens(*role, &call.actor, now).await?;
    }
    Ok(empty(StatusCode::OK))
}

/// Starts a CA rotation. Fails if the rotation could not finish without manual steps.
async fn begin_rotation(call: &Call, now: Timestamp) -> Result<(), Failure> {
    let admin = call.control().admin();
    if let Some(node) = call.api.swarm_nodes()?.iter().find(|it| it.state() != "ready") {
        return Err(Failure::conflict(format!(
            "node `{}` is not ready and would not get a new certificate; start it or remove it first",
            node.member.name
        )));
    }
    if let Some(user) = admin.users_with_certificates(now)?.first() {
        return Err(Failure::conflict(format!(
            "user `{user}` has a certificate of the current CA and would be locked out; use `smrctl cert \
             rotate-ca`, which leaves time to renew it"
        )));
    }
    if admin.authorities()?.phase() == RotationPhase::Stable {
        let request = RotateRequest { action: RotateAction::Begin, force: false };
        admin.rotate(request, call.api.host.authority_lifetime, &call.actor, now).await?;
    }
    Ok(())
}

/// Returns an empty key, which tells the client that autolock is off.
async fn unlock_key(call: Call, _: RelayBody) -> Reply {
    call.api.active_swarm().await?;
    Ok(json(StatusCode::OK, &serde_json::json!({ "UnlockKey": "" })))
}

async fn unlock(_: Call, _: RelayBody) -> Reply {
    Err(autolock().into())
}

fn unavailable(message: impl Into<String>) -> Failure {
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
}
