//! Tracks cluster state with one watch.

use std::collections::{HashMap, HashSet};

use futures_util::{FutureExt as _, StreamExt as _};
use smr_wire::{ApiError, Code, StreamItem, WatchEvent, WatchKind, WatchQuery, Watched};

use crate::{
    cluster::Stream,
    relay::{Relay, Source, State},
    table::List,
    upstream::RETRY_DELAY,
};

/// Follows all changes, resuming at `from`. Never returns.
pub(crate) async fn follow(relay: &Relay, from: &mut Option<u64>) {
    let mut stale = false;
    loop {
        let query = WatchQuery {
            from: *from,
            what: Some(Watched::ALL.map(Watched::as_str).join(",")),
            kind: Some("containers".to_owned()),
            ..WatchQuery::default()
        };
        let error = match relay.cluster().watch(query, stale).await {
            Ok(stream) => consume_stream(relay, stream, from).await,
            Err(error) => error,
        };
        match error.code {
            // The revision was compacted, so start over with the full state.
            Code::Compacted if from.is_some() => *from = None,
            // Fall back to the node's local copy, which catches up when the quorum returns.
            Code::NoQuorum | Code::NoLeader if !stale => stale = true,
            _ => {
                relay.update(|state| state.set_sources_status(Some(&error), false));
                stale = false;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Consumes a stream until it fails, and returns the error.
async fn consume_stream(
    relay: &Relay,
    mut stream: Stream<StreamItem>,
    from: &mut Option<u64>,
) -> ApiError {
    // The keys of the initial state. Any other cached entry has been deleted.
    let mut present = from.is_none().then(HashMap::new);
    if present.is_none() {
        relay.update(|state| state.set_sources_status(None, true));
    }
    // Apply all items that are already available as one update.
    while let Some(first) = stream.next().await {
        let mut next = Some(first);
        let failure = relay.update(|state| {
            while let Some(item) = next.take() {
                match item {
                    Ok(StreamItem::Watch(event)) if event.kind == WatchKind::Synced => {
                        *from = (*from).max(Some(event.revision + 1));
                        if let Some(present) = present.take() {
                            for source in Watched::ALL {
                                state.keep_only(source, &present);
                            }
                        }
                        state.set_sources_status(None, true);
                    }
                    Ok(StreamItem::Watch(event)) => {
                        let revision = event.revision;
                        let (subject, key) = state.apply_event(*event, Watched::Objects);
                        match &mut present {
                            Some(present) => {
                                present.entry(subject).or_insert_with(HashSet::new).insert(key);
                            }
                            // More events of this revision may follow.
                            None => *from = (*from).max(Some(revision)),
                        }
                    }
                    Ok(StreamItem::Progress(revision)) if present.is_none() => {
                        *from = (*from).max(Some(revision + 1));
                    }
                    Ok(StreamItem::Error(error)) | Err(error) => return Some(error),
                    Ok(_) => {}
                }
                next = stream.next().now_or_never().flatten();
            }
            None
        });
        if let Some(error) = failure {
            return error;
        }
    }
    ApiError::new(Code::Unavailable, "the cluster closed the change stream")
}

fn list(what: Watched) -> List {
    match what {
        Watched::Objects => List::Objects,
        Watched::Replicas => List::Replicas,
        Watched::Nodes => List::Nodes,
        Watched::Rollouts => List::Rollouts,
    }
}

impl State {
    /// Applies an event and returns its subject and key. The subject defaults to `default_subject`.
    fn apply_event(&mut self, event: WatchEvent, default_subject: Watched) -> (Watched, String) {
        let WatchEvent { what, key, object, replica, rollout, id, node, .. } = event;
        let what = what.unwrap_or(default_subject);
        let key = match (key, id) {
            (_, Some(id)) => id.to_string(),
            (Some(key), None) => format!("{}/{}", key.group, key.name),
            (None, None) => String::new(),
        };
        match (object, replica, rollout, node) {
            (Some(object), ..) => return (what, self.put_object(&object)),
            (_, Some(status), ..) => return (what, self.put_replica(status)),
            (_, _, Some(rollout), _) => {
                let value = serde_json::json!({"rollout": rollout});
                self.table.put(List::Rollouts, &key, &value.to_string());
            }
            (.., Some(mut node)) => {
                // The lag changes with every write, and the pages do not show it.
                node.lag = None;
                let value = serde_json::to_string(&node).expect("a node always serializes to JSON");
                self.table.put(List::Nodes, &key, &value);
                self.summarizer.nodes.insert(node.status.id, *node);
            }
            _ => self.remove(list(what), &key),
        }
        (what, key)
    }

    /// Removes the entries that no longer exist.
    fn keep_only(&mut self, what: Watched, present: &HashMap<Watched, HashSet<String>>) {
        let empty = HashSet::new();
        let present = present.get(&what).unwrap_or(&empty);
        if what == Watched::Replicas {
            self.replicas.retain(|key, _| present.contains(key));
        }
        self.table.retain(list(what), present);
    }

    fn set_sources_status(&mut self, problem: Option<&ApiError>, synced: bool) {
        for source in [Source::Objects, Source::Replicas, Source::Nodes] {
            self.set_source_status(source, problem.cloned(), synced);
        }
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{Kind, ObjectKey, ReplicaKey, ReplicaStatus};

    use super::*;

    fn replica(index: u32) -> WatchEvent {
        let key = ReplicaKey::new("shop", "web", index);
        let status = ReplicaStatus::new(key, "n", 1, jiff::Timestamp::UNIX_EPOCH);
        WatchEvent { replica: Some(status), ..WatchEvent::new(WatchKind::Put, 1) }
    }

    fn known(state: &State) -> Vec<String> {
        let lines = state.table.since(None).lines;
        lines.iter().map(|line| line.split(",{").next().unwrap_or_default().to_owned()).collect()
    }

    #[test]
    fn an_event_uses_its_own_type_or_else_the_watched_one() {
        let mut state = State::default();
        for index in 1..=3 {
            let (what, key) = state.apply_event(replica(index), Watched::Replicas);
            assert_eq!((what, key), (Watched::Replicas, format!("shop/shop-web-{index}")));
        }
        let key = |name: &str| Some(ObjectKey::new(Kind::Containers, "shop", name));
        let gone =
            || WatchEvent { key: key("shop-web-1"), ..WatchEvent::new(WatchKind::Delete, 2) };
        let object = WatchEvent { what: Some(Watched::Objects), ..gone() };
        state.apply_event(object, Watched::Replicas);
        assert_eq!(state.replicas.len(), 3, "an object may be called like a replica");
        state.apply_event(gone(), Watched::Replicas);
        assert_eq!(
            known(&state),
            ["[\"replicas\",\"shop/shop-web-2\"", "[\"replicas\",\"shop/shop-web-3\""]
        );
    }

    #[test]
    fn entries_not_resent_after_a_gap_are_removed() {
        let mut state = State::default();
        state.apply_event(replica(1), Watched::Replicas);
        let (what, key) = state.apply_event(replica(2), Watched::Replicas);
        state.table.put(List::Nodes, "7", "{}");
        let present = HashMap::from([(what, HashSet::from([key]))]);
        for what in Watched::ALL {
            state.keep_only(what, &present);
        }
        assert_eq!(known(&state), ["[\"replicas\",\"shop/shop-web-2\""]);
        assert_eq!(state.replicas.len(), 1);
    }
}
