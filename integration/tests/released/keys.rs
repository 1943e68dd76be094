//! The keys in a release's data directory, compared with the tables of the keyspace.

use std::{path::Path, process::Command};

use smr_keyspace::{OBJECTS, TABLES};
use smr_store::{Options, Store};

use super::opened::Fixtures;

/// Checks that for each key exactly one table parses it and writes it back unchanged.
pub(crate) fn check(fixtures: Fixtures) {
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixtures.file("data.tar.gz")).arg("-C").arg(dir.path());
    assert!(tar.status().unwrap().success(), "{tar:?}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let keys = runtime.block_on(stored_keys(&dir.path().join("data/store")));

    assert!(keys.iter().any(|key| OBJECTS.contains(key)), "{keys:?}");
    let owners = |key: &str| TABLES.iter().filter(|table| table.owns(key)).count();
    let strays: Vec<&String> = keys.iter().filter(|key| owners(key) != 1).collect();
    assert!(strays.is_empty(), "{strays:?}");
}

async fn stored_keys(dir: &Path) -> Vec<String> {
    let mut options = Options::new(dir.to_owned());
    (options.node_id, options.bootstrap) = (1, false);
    let store = Store::open(options).await.unwrap();
    let rows = store.list("/").unwrap().kvs;
    store.shutdown().await;
    rows.into_iter().map(|kv| kv.key).collect()
}
