//! Restores into an empty directory, another cluster's directory and a former member's.

use smr_pki::KeyLock;
use smr_store::{Options, Store};

use super::{
    super::{
        file::{
            BackupOrigin, finish,
            tests::{CHEAP, note, phrase},
        },
        verify_backup,
    },
    *,
};

fn config(dir: &Path) -> Config {
    let host = smr_config::Host { hostname: "machine".to_owned(), home: dir.to_owned() };
    let text = format!("[data]\ndir = \"{}\"\n", dir.join("data").display());
    Config::parse(&text, "smr.toml", &host).unwrap()
}

fn key() -> DataKey {
    DataKey::from_bytes(&[7; 32])
}

/// Creates a store backup that contains `/a = b`.
async fn store_backup(dir: &Path) -> PathBuf {
    let store = Store::open(Options::new(dir.join("origin"))).await.unwrap();
    store.put("/a", "b").await.unwrap();
    let path = dir.join("backup");
    store.backup(&path).await.unwrap();
    store.shutdown().await;
    path
}

async fn backup(dir: &Path, sealed: bool) -> PathBuf {
    let path = store_backup(dir).await;
    let mut note: BackupOrigin = note();
    if sealed {
        note.encrypt_key(&KeyLock::new(&phrase(), CHEAP).unwrap(), &key()).unwrap();
    }
    finish(&path, &note, &key()).unwrap();
    path
}

/// Returns the sorted names in a directory, without timestamps.
fn names(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let name = |entry: io::Result<fs::DirEntry>| {
        let name = entry.unwrap().file_name().into_string().unwrap();
        name.split(".until-").next().unwrap().to_owned()
    };
    let mut names: Vec<String> = entries.map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn on_a_fresh_machine_the_file_and_its_passphrase_are_enough() {
    let dir = tempfile::tempdir().unwrap();
    let path = backup(dir.path(), true).await;
    let config = config(dir.path());
    let data = &config.data.dir;
    let refused = |how: &RestoreParams<'_>| {
        let error = restore_backup(&path, &config, how).unwrap_err();
        assert_eq!(names(data), [""; 0], "nothing was made");
        format!("{error:#}")
    };
    let error = refused(&RestoreParams::default());
    assert!(error.contains("--passphrase-file"), "{error}");
    let wrong = SecretString::from("wrong horse battery".to_owned());
    let error = refused(&RestoreParams { passphrase: Some(&wrong), ..RestoreParams::default() });
    assert!(error.contains("wrong passphrase"), "{error}");

    let phrase = phrase();
    let how = RestoreParams {
        passphrase: Some(&phrase),
        name: Some("phoenix".into()),
        ..RestoreParams::default()
    };
    let (info, _) = restore_backup(&path, &config, &how).unwrap();
    assert!(info.authentic && info.has_key);
    assert_eq!((info.cluster.as_str(), info.node.as_str()), ("c", "n3"));
    assert_eq!(names(data), ["node.json", "pki", "store"]);
    let record = NodeRecord::load(data).unwrap().unwrap();
    let expected = NodeRecord {
        id: 3,
        name: "phoenix".into(),
        cluster: "c".into(),
        joined: false,
        epoch: 7,
        alone: true,
        restored_without: Some(Vec::new()),
        worker: false,
        members: std::collections::BTreeMap::new(),
    };
    assert_eq!(record, expected);
    assert!(is_current_data_key(&key(), &config).unwrap());
    let mut options = Options::new(store_dir(&config));
    options.node_id = 3;
    let store = Store::open(options).await.unwrap();
    assert_eq!(store.get("/a").unwrap().unwrap().value, b"b");
    store.shutdown().await;

    let again = restore_backup(&path, &config, &how).unwrap_err().to_string();
    assert!(again.contains("already contains state"), "{again}");
}

#[tokio::test]
async fn existing_data_is_moved_aside_and_a_member_keeps_its_identity() {
    let dir = tempfile::tempdir().unwrap();
    let path = backup(dir.path(), true).await;
    let config = config(dir.path());
    let data = &config.data.dir;
    ensure_private_dir(&store_dir(&config)).unwrap();
    DataKey::from_bytes(&[8; 32]).save(&data_key_path(&config)).unwrap();
    let of = |cluster: &str| NodeRecord {
        id: 5,
        name: "five".into(),
        cluster: cluster.into(),
        joined: true,
        epoch: 9,
        alone: false,
        restored_without: None,
        worker: false,
        members: std::collections::BTreeMap::new(),
    };
    of("another").save(data).unwrap();
    let phrase = phrase();
    let how =
        RestoreParams { passphrase: Some(&phrase), replace: true, ..RestoreParams::default() };
    restore_backup(&path, &config, &how).unwrap();
    assert_eq!(names(data), ["node.json", "node.json", "pki", "pki", "store", "store"]);
    let record = NodeRecord::load(data).unwrap().unwrap();
    assert_eq!((record.id, record.name.as_str(), record.epoch), (3, "machine", 7));

    // A member of the same cluster needs no passphrase and keeps its identity.
    of("c").save(data).unwrap();
    let how = RestoreParams { replace: true, ..RestoreParams::default() };
    restore_backup(&path, &config, &how).unwrap();
    let record = NodeRecord::load(data).unwrap().unwrap();
    assert_eq!((record.id, record.name.as_str(), record.epoch), (5, "five", 9));
    assert!(record.alone && !record.joined);
}

#[tokio::test]
async fn without_a_passphrase_only_the_data_key_authenticates_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = backup(dir.path(), false).await;
    let config = config(dir.path());
    let error = restore_backup(&path, &config, &RestoreParams::default()).unwrap_err().to_string();
    assert!(error.contains("copy `pki/data.key`"), "{error}");
    assert!(!verify_backup(&path, Some(&config.data.dir), None).unwrap().authentic);
    key().save(&data_key_path(&config)).unwrap();
    assert!(verify_backup(&path, Some(&config.data.dir), None).unwrap().authentic);
    assert!(restore_backup(&path, &config, &RestoreParams::default()).unwrap().0.authentic);

    // The same key and cluster with different content: a tampered file.
    let bytes = fs::read(&path).unwrap();
    let other = dir.path().join("forged");
    fs::write(&other, &bytes[..bytes.len() - 200]).unwrap();
    assert!(verify_backup(&other, None, None).is_err());
}

#[tokio::test]
async fn a_version_1_file_is_restored_only_with_the_unproved_flag() {
    let dir = tempfile::tempdir().unwrap();
    let path = store_backup(dir.path()).await;
    let config = config(dir.path());
    let error = restore_backup(&path, &config, &RestoreParams::default()).unwrap_err().to_string();
    assert!(error.contains("--unproved"), "{error}");
    assert_eq!(names(&config.data.dir), [""; 0]);
    let how = RestoreParams { unproved: true, ..RestoreParams::default() };
    let (info, _) = restore_backup(&path, &config, &how).unwrap();
    assert!(!info.authentic && info.cluster.is_empty());
    assert_eq!(NodeRecord::load(&config.data.dir).unwrap().unwrap().id, 1);
}

#[test]
fn a_swap_that_fails_half_way_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let (pki, store) = (dir.path().join("pki"), dir.path().join("store"));
    for path in [&pki, &store] {
        fs::create_dir(path).unwrap();
        fs::write(path.join("old"), "old").unwrap();
    }
    let mut swap = Swap::new();
    swap.put_aside(&pki).unwrap();
    fs::create_dir(&pki).unwrap();
    swap.record_created(&pki);
    swap.put_aside(&store).unwrap();
    swap.put_aside(&dir.path().join("missing")).unwrap();
    swap.undo();
    assert_eq!(names(dir.path()), ["pki", "store"]);
    assert!(pki.join("old").exists() && store.join("old").exists());
}
