//! The reflector misses no change, even when watches end.

use std::{collections::BTreeMap, time::Duration};

use crate::support::control;
use smr_control::{Change, Reflector};
use smr_state::{Cache, Event, EventKind, KeyRange, KeyValue, Op, RangeQuery, Revision, Txn};
use smr_store::Store;

/// A cache of two key prefixes.
#[derive(Debug, Default)]
struct Copy {
    kvs: BTreeMap<String, Vec<u8>>,
    revision: Revision,
    /// Number of full reads.
    readings: usize,
}

impl Cache for Copy {
    const PREFIXES: &'static [&'static str] = &["/a/", "/c/"];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        self.kvs = kvs.iter().map(|kv| (kv.key.clone(), kv.value.clone())).collect();
        self.revision = revision;
        self.readings += 1;
    }

    fn apply(&mut self, revision: Revision, events: &[Event]) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        for Event { kind, kv, .. } in events.iter().filter(|it| !it.kv.key.starts_with("/b/")) {
            match kind {
                EventKind::Put => drop(self.kvs.insert(kv.key.clone(), kv.value.clone())),
                EventKind::Delete => drop(self.kvs.remove(&kv.key)),
            }
        }
    }
}

async fn put(store: &Store, key: &str, value: Vec<u8>) {
    store.txn(Txn::new().then(Op::put(key, value))).await.unwrap();
}

fn stored(store: &Store) -> BTreeMap<String, Vec<u8>> {
    let list = |prefix: &&str| store.range(&RangeQuery::prefix(*prefix)).unwrap().kvs;
    Copy::PREFIXES.iter().flat_map(list).map(|kv| (kv.key, kv.value)).collect()
}

/// Overflows an unread watch's buffer, then compacts the history.
async fn outrun(store: &Store) {
    for size in 1..4 {
        put(store, "/a/large", vec![size; 900 * 1024]).await;
    }
    store.compact(store.revision()).await.unwrap();
}

#[tokio::test]
async fn a_cache_converges_to_the_store_after_missed_events() {
    let it = control().await;
    let store = it.store();
    put(store, "/c/before", vec![1]).await;
    let (mut changes, mut copy) = (Reflector::for_cache::<Copy>(store), Copy::default());
    changes.update(&mut copy).await;
    assert_eq!(copy.kvs, stored(store), "the first time does not wait for a change");
    for round in 0..30_u8 {
        for step in 0..round % 5 {
            let key = format!("/{}/{}", ["a", "b", "c"][usize::from(step % 3)], round % 4);
            if (round + step) % 3 == 0 {
                store.txn(Txn::new().then(Op::delete(key.as_str()))).await.unwrap();
            } else {
                put(store, &key, vec![round, step]).await;
            }
        }
        if round % 6 == 5 {
            outrun(store).await;
        }
        put(store, "/c/round", vec![round]).await;
        while copy.kvs != stored(store) {
            let more = changes.update(&mut copy);
            tokio::time::timeout(Duration::from_secs(20), more).await.expect("a change was missed");
        }
    }
    assert_eq!(
        copy.readings, 6,
        "everything is read once, and again after each time it was outrun"
    );
}

#[tokio::test]
async fn a_reflector_resumes_from_a_revision_or_signals_a_resync() {
    let it = control().await;
    let store = it.store();
    let read = store.revision();
    put(store, "/a/1", vec![1]).await;
    let since = |revision| Reflector::since(store, KeyRange::prefix("/a/"), revision);
    let mut changes = since(read);
    assert!(matches!(changes.next().await, Change::One(batch) if batch.revision == read + 1));
    assert!(changes.try_next().is_none());
    changes.resync();
    assert!(matches!(changes.next().await, Change::Everything));
    outrun(store).await;
    assert!(matches!(since(read).next().await, Change::Everything));
}
