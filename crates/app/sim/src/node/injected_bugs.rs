//! Injected bugs that corrupt an agent's view of the keyspace.

use std::borrow::Cow;

use smr_keyspace::{ASSIGNMENTS, Change, LOCATIONS, Row, STATUSES};
use smr_model::ReplicaState;
use smr_state::{Event, EventKind, KeyValue};

use crate::{bug::Bug, context::Context, mirror::json};

/// Returns the events that the agent of node `me` receives: all of them, unless a bug is injected.
pub(super) fn events<'a>(me: u64, events: &'a [Event], cx: &mut Context<'_>) -> Cow<'a, [Event]> {
    let Some(bug) = cx.bug else { return Cow::Borrowed(events) };
    match bug {
        Bug::IgnoreMove => events.iter().filter(|it| !is_moved_away(me, it)).cloned().collect(),
        Bug::LeaveData => events
            .iter()
            .filter(|it| !LOCATIONS.contains(Change::from(*it).path))
            .cloned()
            .collect(),
        Bug::LostWatch => {
            let is_lost = |it: &Event, cx: &mut Context<'_>| {
                ASSIGNMENTS.contains(Change::from(it).path) && cx.random.chance(100)
            };
            events.iter().filter(|it| !is_lost(it, cx)).cloned().collect()
        }
        Bug::NoWait => events.iter().cloned().map(without_container).collect(),
        _ => Cow::Borrowed(events),
    }
}

/// Returns whether the event reassigns a replica away from this node.
fn is_moved_away(me: u64, event: &Event) -> bool {
    let node = |kv: &KeyValue| ASSIGNMENTS.decode(kv).ok()?.node;
    Change::from(event).key(&ASSIGNMENTS).is_some()
        && event.kind == EventKind::Put
        && event.prev.as_ref().and_then(node) == Some(me)
        && node(&event.kv) != Some(me)
}

/// Removes the container from a status event.
fn without_container(mut event: Event) -> Event {
    if let Some((_, Row::Present(mut status))) = Change::from(&event).row(&STATUSES) {
        (status.engine_state, status.container_id) = (None, String::new());
        if matches!(status.state, ReplicaState::Init | ReplicaState::Start) {
            status.state = ReplicaState::Prepare;
        }
        event.kv.value = json(&status);
    }
    event
}
