//! The steps of `init`, `join` and `leave` that run before the node's components stop. Each command
//! ends by writing the state for the next start.

use std::time::Duration;

use anyhow::{Context as _, bail};
use http::StatusCode;
use jiff::Timestamp;
use smr_agent::{CLUSTER, CLUSTER_GROUP};
use smr_cluster_admin::ControlExt as _;
use smr_config::Config;
use smr_control::{Actor, ClusterError, Control, Error};
use smr_docker_api::{MembershipChange, MembershipRequest};
use smr_docker_spec::{identity::docker_request, resource};
use smr_keyspace::OBJECTS;
use smr_model::{Kind, ObjectKey};
use smr_pki::{Context, JoinToken};
use smr_swarm_spec::identity::{STACK_LABEL, is_from_swarm_client};
use smr_wire::{Code, NodePatch};

use super::{
    addresses::{self, Addresses},
    exchange,
    file::{SwarmFile, Trial},
};
use crate::join::join_through;

/// How long unresponsive managers are retried while a user waits.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a leaving node waits to learn of its removal, if the response was lost.
const REMOVAL_WAIT: Duration = Duration::from_secs(2);
/// How many times a leaving node retries its removal request.
const REMOVAL_ATTEMPTS: usize = 3;

/// Prepares a change. After an error, the node keeps running with its current state.
pub(super) async fn prepare(
    base: &Config,
    control: &Control,
    request: &MembershipRequest,
) -> Result<(), (StatusCode, anyhow::Error)> {
    let invalid = |error| (StatusCode::BAD_REQUEST, error);
    let prepared = match &request.change {
        MembershipChange::Init(options, _) => {
            init(base, control, addresses::choose(base, options, None).await.map_err(invalid)?)
        }
        MembershipChange::Join(options, token, endpoints) => {
            let manager = endpoints.first().map(|it| it.trim_start_matches("https://"));
            let addresses = addresses::choose(base, options, manager).await.map_err(invalid)?;
            join(base, control, addresses, token, endpoints).await
        }
        MembershipChange::Leave { force } => leave(base, control, *force, &request.actor).await,
    };
    prepared.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))
}

fn init(base: &Config, control: &Control, addresses: Option<Addresses>) -> anyhow::Result<()> {
    check_inactive(control)?;
    SwarmFile::update(&base.data.dir, &|file| {
        (file.addresses, file.trial) = (addresses, Some(Trial::Addresses));
    })
}

async fn join(
    base: &Config,
    control: &Control,
    addresses: Option<Addresses>,
    token: &JoinToken,
    endpoints: &[String],
) -> anyhow::Result<()> {
    check_unused(control)?;
    let endpoint = |api: &String| Context::new("join", api, token.credentials().bundle());
    let endpoints: Vec<Context> = endpoints.iter().map(endpoint).collect::<Result<_, _>>()?;
    // The key in the staging directory survives a failure, so that a retry gets the same node id.
    let mut next = addresses::apply(base.clone(), addresses);
    next.data.dir = base.data.dir.join(exchange::STAGING);
    next.cluster.join_timeout = base.cluster.join_timeout.min(ADMISSION_TIMEOUT);
    // Swarm users identify nodes by host name, so try that first. Member names must be unique, so
    // let the cluster choose a name if the host name is rejected.
    next.node.is_named = true;
    let mut joined = join_through(&next, &endpoints).await;
    let code = joined.as_ref().err().and_then(|it| it.downcast_ref::<smr_client::Error>()?.code());
    if !base.node.is_named && matches!(code, Some(Code::Conflict | Code::BadRequest)) {
        next.node.is_named = false;
        joined = join_through(&next, &endpoints).await;
    }
    joined?;
    check_unused(control)?;
    let file = SwarmFile { addresses, trial: Some(Trial::Membership), ..SwarmFile::default() };
    file.save(&next.data.dir)?;
    exchange::commit(&base.data.dir, &next.data.dir)
}

/// Fails if an earlier request in the queue has already made the node part of a swarm.
fn check_inactive(control: &Control) -> anyhow::Result<()> {
    anyhow::ensure!(!control.admin().is_swarm_active()?, "This node is already part of a swarm");
    Ok(())
}

/// Fails if the node has anything that it would lose by joining another cluster.
fn check_unused(control: &Control) -> anyhow::Result<()> {
    check_inactive(control)?;
    let mut own = control.keys(&OBJECTS)?;
    own.retain(|key| !is_built_in(key));
    let examples: Vec<String> =
        own.iter().take(3).map(|key| format!("`{}`", key.short())).collect();
    anyhow::ensure!(
        own.is_empty(),
        "this node has {} object(s) of its own, such as {}, which it cannot take into another cluster; remove \
         them first (`smrctl list` shows them)",
        own.len(),
        examples.join(", ")
    );
    Ok(())
}

async fn leave(base: &Config, control: &Control, force: bool, actor: &Actor) -> anyhow::Result<()> {
    if let Err(error) = control.strict_barrier().await {
        if control.store().status().voters.contains(&control.node_id()) {
            bail!(
                "{error}; this manager is needed to regain the quorum: start the other managers, or stop this node \
                 and run `smr recover`"
            );
        }
        if !force {
            bail!("{error}; use `--force` to leave anyway, then `docker node rm` on a manager");
        }
    } else if control.nodes().members()?.len() == 1 {
        return leave_as_last(base, control, actor).await;
    } else {
        // If this file exists, a removed node restarts as a single node, even after a crash here.
        SwarmFile::update(&base.data.dir, &|_| {})?;
        remove_self(control, actor).await?;
    }
    exchange::commit_single_node(base)
}

async fn remove_self(control: &Control, actor: &Actor) -> anyhow::Result<()> {
    if let Some(manager) = control.nodes().manager() {
        return Ok(manager.leave().await?);
    }
    let (admin, id, name) = (control.admin(), control.node_id(), control.node_name());
    admin.keep_swarm_active(actor, Timestamp::now()).await?;
    let role = control.nodes().member(id)?.context("this node is not a member")?.role;
    let set_role = async |role| {
        admin.patch_node(name, &NodePatch { role: Some(role), ..NodePatch::default() }, actor).await
    };
    match admin.begin_leaving(actor).await {
        Err(Error::Cluster(ClusterError::LastVoter { .. })) => bail!(
            "the other nodes cannot run without this manager; promote one of them with `docker node promote`, or \
             let them leave first and remove those that are down with `docker node rm`"
        ),
        demoted => demoted?,
    };
    if !admin.wait_until_not_voter(id).await {
        set_role(role).await?;
        bail!("no other manager could take over this node's vote; see `smrctl cluster status`");
    }
    let mut attempts = 1..=REMOVAL_ATTEMPTS;
    loop {
        match admin.remove_node(name, true, actor, Timestamp::now(), None).await {
            Ok(_) => return Ok(()),
            Err(_) if control.nodes().is_removed(id) => return Ok(()),
            // The other nodes reject a removed node immediately, so the response may be lost. This
            // node then shuts down, which drops this future.
            Err(_) if attempts.next().is_some() => tokio::time::sleep(REMOVAL_WAIT).await,
            Err(error) => {
                let _ = set_role(role).await;
                return Err(error.into());
            }
        }
    }
}

/// Ends the swarm. As in Docker, this deletes only services, secrets, configs and stack networks. A
/// node that has any other objects keeps its state.
async fn leave_as_last(base: &Config, control: &Control, actor: &Actor) -> anyhow::Result<()> {
    let snapshot = control.objects().snapshot().await?;
    // Resetting the state creates a new CA, which would lock out these users.
    let has_users = !control.admin().users_with_certificates(Timestamp::now())?.is_empty();
    let (mut of_swarm, mut has_other) = (Vec::new(), has_users || !snapshot.unreadable.is_empty());
    for definition in snapshot.objects.iter().map(|it| &it.definition) {
        let is_network = definition.kind() == Kind::Network;
        let is_of_stack = is_network && resource::labels(definition).contains_key(STACK_LABEL);
        let is_overlay =
            is_network && docker_request(definition).is_some_and(|it| it["Driver"] == "overlay");
        if is_from_swarm_client(definition) || is_of_stack {
            of_swarm.push(definition.key());
        } else {
            has_other |= !is_overlay && !is_built_in(&definition.key());
        }
    }
    if !has_other {
        return exchange::commit_single_node(base);
    }
    if !of_swarm.is_empty() {
        control.objects().delete_all(of_swarm, None, actor).await?;
    }
    control.admin().end_swarm(actor, Timestamp::now()).await?;
    SwarmFile::update(&base.data.dir, &|file| file.addresses = None)
}

/// Returns whether the key is that of the built-in cluster network.
fn is_built_in(key: &ObjectKey) -> bool {
    *key == ObjectKey::new(Kind::Network, CLUSTER_GROUP, CLUSTER)
}
