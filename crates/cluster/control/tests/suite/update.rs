//! Compare-and-swap through `Control::update`.

use std::sync::atomic::{AtomicU64, Ordering};

use smr_control::{Control, Error};
use smr_keyspace::{KEYS_APPLIED, KeysApplied, Raw};
use smr_state::{Op, Txn};
use smr_wire::EventQuery;

use crate::support::{control, kim};

async fn write(control: &Control, op: Op) {
    control.store().txn(Txn::new().then(op)).await.unwrap();
}

/// Adds 1 to a row, while another writer sets it to 10 during the first `conflicts` attempts.
async fn increment(control: &Control, conflicts: u64) -> Result<u64, Error> {
    let (key, attempts) = (KEYS_APPLIED.key(1), AtomicU64::new(0));
    control
        .update("counter", async |tx| {
            let revision = tx.get(&key)?.unwrap_or_default().revision + 1;
            if attempts.fetch_add(1, Ordering::Relaxed) < conflicts {
                write(control, key.put(&KeysApplied { revision: 10 })).await;
            }
            tx.put(&key, &KeysApplied { revision });
            tx.event(control.cluster_event("changed", "counter", "1", "changed", &kim()));
            Ok(revision)
        })
        .await
}

#[tokio::test]
async fn a_conflict_repeats_the_attempt_and_only_the_last_one_is_stored() {
    let fixture = control().await;
    let control = fixture.control.clone();
    let spawned = tokio::spawn(async move { increment(&control, 2).await });
    assert_eq!(spawned.await.unwrap().unwrap(), 11);
    assert_eq!(fixture.rows(&KEYS_APPLIED).unwrap()[&1].revision, 11);
    assert_eq!(fixture.events().list(&EventQuery::default()).await.unwrap().items.len(), 1);
}

#[tokio::test]
async fn endless_conflicts_end_with_the_name_of_the_subject() {
    let error = increment(&control().await.control, u64::MAX).await.unwrap_err();
    assert!(matches!(error, Error::Contended { key } if key == "counter"));
}

#[tokio::test]
async fn an_unreadable_row_is_not_overwritten() {
    let (control, key) = (control().await, KEYS_APPLIED.view::<Raw>().key(1));
    write(&control, key.put_raw("[")).await;
    assert!(matches!(increment(&control, 0).await, Err(Error::Damaged { .. })));
    assert_eq!(control.raw_row(&key).unwrap().unwrap().value, b"[");
}

#[tokio::test]
async fn an_attempt_that_fails_or_is_abandoned_writes_nothing() {
    let (control, key) = (control().await, KEYS_APPLIED.key(1));
    let result = control.update_optimistically("counter", async |tx| {
        tx.put(&key, &KeysApplied::default());
        Err::<(), _>(if tx.is_fresh() {
            Error::Contended { key: "own".into() }
        } else {
            tx.retry()
        })
    });
    assert!(matches!(result.await, Err(Error::Contended { key }) if key == "own"));
    assert!(!control.has_row(&key).unwrap());
}
