//! Persists the state of this node's networks and volumes.

use std::time::Duration;

use jiff::Timestamp;
use smr_control::Control;
use smr_keyspace::INVENTORIES;
use smr_model::{Event, Inventory, Made, MadeState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Debounce window: changes within it are stored together. Most engine operations finish sooner.
const DEBOUNCE: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Stores every change until `stop` is cancelled.
pub(super) async fn run(
    control: Control,
    mut persisted: Inventory,
    mut updates: watch::Receiver<Inventory>,
    stop: CancellationToken,
) {
    let mut delay = DEBOUNCE;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = updates.wait_for(|updates| *updates != persisted) => if changed.is_err() { return },
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(delay) => {}
        }
        let inventory = updates.borrow_and_update().clone();
        let events = events(&persisted, &inventory, Timestamp::now());
        let stored = tokio::select! {
            () = stop.cancelled() => return,
            stored = put_inventory(&control, &inventory, events) => stored,
        };
        delay = match stored {
            Ok(()) => {
                persisted = inventory;
                DEBOUNCE
            }
            Err(error) => {
                tracing::debug!(%error, "failed to store the status of networks and volumes, retrying");
                RETRY_DELAY
            }
        };
    }
}

/// Returns events for objects that failed or diverged from their definition, and for those that
/// recovered.
fn events(before: &Inventory, now: &Inventory, time: Timestamp) -> Vec<Event> {
    let event = |item: &Made, state: MadeState, message: &str| Event {
        revision: 0,
        kind: state.as_str().to_owned(),
        object: item.object.clone(),
        time,
        node: String::new(),
        message: message.to_owned(),
    };
    let has_problem = |item: &&Made| matches!(item.state, MadeState::Failed | MadeState::Differs);
    let degraded = now.items.iter().filter(has_problem).filter(|item| !before.items.contains(item));
    let recovered = before.items.iter().filter(has_problem).filter(|item| {
        // An object that is being removed or retried has not recovered.
        !now.items.iter().any(|it| it.object == item.object) && now.revision >= before.revision
    });
    let degraded = degraded.map(|item| event(item, item.state, &item.message));
    degraded.chain(recovered.map(|item| event(item, MadeState::Ready, ""))).collect()
}

/// Stores this node's inventory and its events in one transaction.
async fn put_inventory(
    control: &Control,
    inventory: &Inventory,
    mut events: Vec<Event>,
) -> Result<(), smr_control::Error> {
    let mut ops = vec![INVENTORIES.key(control.node_id()).put(inventory)];
    if !events.is_empty() {
        for event in &mut events {
            control.node_name().clone_into(&mut event.node);
        }
        ops.push(control.event_op(&events).await?);
    }
    control.write(ops).await.map(drop)
}

#[cfg(test)]
mod tests {
    use smr_model::{Kind, ObjectKey};

    use super::*;

    #[test]
    fn an_error_and_its_resolution_are_each_reported_once() {
        let object = ObjectKey::new(Kind::Network, "shop", "back");
        let inventory = |state, message: &str| Inventory {
            revision: 1,
            items: vec![Made { object: object.clone(), state, message: message.to_owned() }],
            ..Inventory::default()
        };
        let kinds = |before: &Inventory, now: &Inventory| {
            let events = events(before, now, Timestamp::UNIX_EPOCH);
            events.into_iter().map(|event| event.kind).collect::<Vec<_>>()
        };
        let well = Inventory { revision: 1, ..Inventory::default() };
        let failed = inventory(MadeState::Failed, "overlaps");
        assert_eq!(kinds(&well, &failed), ["failed"]);
        assert_eq!(kinds(&failed, &failed), [""; 0]);
        assert_eq!(kinds(&failed, &inventory(MadeState::Making, "")), [""; 0]);
        assert_eq!(kinds(&failed, &well), ["ready"]);
        assert_eq!(kinds(&well, &inventory(MadeState::Waiting, "no subnet yet")), [""; 0]);
    }
}
