//! Waiting for node states. The wait also succeeds if the state was reached before it began.

use std::time::Duration;

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_model::Availability;
use smr_wire::{Code, EventQuery, NodeView};

use super::follow::EventFollower;
use crate::{DONE, Outcome};

/// Retry interval for a node that does not respond, for example because it is starting.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeCondition {
    /// The node is up.
    Started,
    /// Only replicas that cannot run elsewhere remain, and no new ones are scheduled.
    Drained,
}

impl NodeCondition {
    /// Returns the node state that an event type signals, if any.
    pub(super) fn from_event_type(kind: &str) -> Option<Self> {
        match kind {
            "cluster_started" | "cluster_ready" => Some(Self::Started),
            "drain_success" => Some(Self::Drained),
            _ => None,
        }
    }
}

/// Waits until `node`, or any node, reaches the state. Checks the current state first and then
/// follows events, so that short-lived states are not missed.
pub(super) async fn wait(
    settings: &Settings,
    condition: NodeCondition,
    kind: &str,
    node: Option<&str>,
) -> Outcome {
    let (mut notified, mut since) = (false, None);
    loop {
        let err = match try_wait(settings, condition, kind, node, &mut since).await {
            Ok(()) => return Ok(DONE),
            Err(err) => err,
        };
        if !is_retryable(&err) {
            return Err(err);
        }
        if is_compacted(&err) {
            since = None;
        }
        if !notified {
            settings.printer.note(format_args!("note: waiting: {err}"));
            notified = true;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Makes one attempt. `since` is the first revision whose events count. It is kept across attempts,
/// because the awaited event may be a restart of the contacted node.
async fn try_wait(
    settings: &Settings,
    condition: NodeCondition,
    kind: &str,
    node: Option<&str>,
    since: &mut Option<u64>,
) -> Result<(), Error> {
    let client = settings.client()?;
    // Read the revision before the state, so that a change in between is seen twice rather than
    // missed.
    let from = match *since {
        Some(from) => from,
        None => *since.insert(client.cluster().await?.revision + 1),
    };
    if is_reached(settings, condition, node).await? {
        return Ok(());
    }
    // Events identify a node by name, but the argument may be an id.
    let name = match node {
        Some(node) => Some(client.node(node).await?.status.name),
        None => None,
    };
    let query = EventQuery { from: Some(from), ..EventQuery::default() };
    let mut events = EventFollower::new(client, settings.printer, query);
    loop {
        let event = events.next().await?;
        let is_for_node = name.as_ref().is_none_or(|name| *name == event.object.name);
        if is_for_node
            && (event.kind == kind
                || NodeCondition::from_event_type(&event.kind) == Some(condition))
        {
            return Ok(());
        }
    }
}

async fn is_reached(
    settings: &Settings,
    condition: NodeCondition,
    node: Option<&str>,
) -> Result<bool, Error> {
    let client = settings.client()?;
    match (condition, node) {
        (NodeCondition::Started, None) => Ok(client.health().await?.ok),
        (NodeCondition::Started, Some(name)) => Ok(is_started(&client.node(name).await?)),
        (NodeCondition::Drained, None) => Ok(client.nodes().await?.items.iter().any(is_drained)),
        (NodeCondition::Drained, Some(name)) => Ok(is_drained(&client.node(name).await?)),
    }
}

fn is_started(node: &NodeView) -> bool {
    let is_down =
        node.health.as_ref().is_some_and(|health| health.state == smr_model::Health::Down);
    !node.status.version.is_empty() && !is_down
}

fn is_drained(node: &NodeView) -> bool {
    node.availability == Availability::Drain && node.is_vacated()
}

fn is_compacted(err: &Error) -> bool {
    matches!(err, Error::Client(err) if err.code() == Some(Code::Compacted))
}

/// Returns whether the error is expected while a node starts, and is worth retrying.
fn is_retryable(err: &Error) -> bool {
    match err {
        Error::Client(err) => {
            let code = err.code();
            err.is_unreachable()
                || code.is_some_and(|code| code.status() >= 500 || code == Code::Compacted)
        }
        Error::Context(smr_pki::ContextError::NoActive) => true,
        _ => false,
    }
}
