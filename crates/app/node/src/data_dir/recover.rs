//! Recovery from a lost quorum: inspects this node's state and makes it the only member.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use smr_config::Config;
use smr_store::{Member, OpenError};

use crate::data_dir::{
    NodeRecord,
    damage::repair_advice,
    local_copy::{LocalCopy, MemberAddress},
    lock::ensure_node_stopped,
    store_dir,
};

/// Reads the cluster state of the stopped node of `config`, without modifying it.
///
/// # Errors
/// Fails if the node is running, the directory holds no member, or files are corrupt.
pub fn inspect_local_copy(config: &Config) -> anyhow::Result<LocalCopy> {
    let data = &config.data.dir;
    let store = store_dir(config);
    let (Some(record), true) = (NodeRecord::load(data)?, store.exists()) else {
        bail!(
            "`{}` does not contain the data of a cluster member; if the data is elsewhere, specify it with \
             `--data-dir` or `--config`",
            data.display()
        );
    };
    ensure_node_stopped(&store)?;
    let known = smr_store::inspect(&store).map_err(|error| match error {
        OpenError::Damaged { .. } => anyhow::anyhow!("{error}; {}", repair_advice(data)),
        error => error.into(),
    })?;
    let address = |member: Member| MemberAddress { id: member.id, address: member.address };
    Ok(LocalCopy {
        id: record.id,
        name: record.name,
        cluster: record.cluster,
        epoch: record.epoch,
        term: known.term,
        last_log_term: known.last_log_term,
        last_log_index: known.last_log_index,
        committed_index: known.committed_index,
        voters: known.voters,
        members: known.members.into_iter().map(address).collect(),
    })
}

/// Makes the stopped node of `config` the only member of its cluster; the others are removed when
/// it starts. Returns the directory with a copy of its previous log and snapshots.
///
/// # Errors
/// Fails like [`inspect_local_copy`], or if the disk is full. The node is unchanged in that case.
pub fn recover(config: &Config) -> anyhow::Result<PathBuf> {
    let data = &config.data.dir;
    let local = inspect_local_copy(config)?;
    let store = store_dir(config);
    let kept = data.join(format!("store.until-{}", Timestamp::now().as_second()));
    if let Err(error) = copy_store(&store, &kept) {
        let _ = fs::remove_dir_all(&kept);
        return Err(error).with_context(|| {
            format!("cannot keep a copy of `{}` in `{}`", store.display(), kept.display())
        });
    }
    let survivor = Member { id: local.id, address: config.cluster.address.clone() };
    if let Err(error) = smr_store::recover(&store, &survivor) {
        let _ = fs::remove_dir_all(&kept);
        return Err(error.into());
    }
    let record = NodeRecord::load(data)?.context("the node record no longer exists")?;
    NodeRecord { alone: true, ..record }.save(data)?;
    Ok(kept)
}

/// Copies everything needed to rebuild the applied state.
fn copy_store(store: &Path, to: &Path) -> io::Result<()> {
    smr_pki::ensure_private_dir(to).map_err(io::Error::other)?;
    fs::copy(store.join("format"), to.join("format"))?;
    fs::File::create(to.join("lock"))?;
    for subdir in ["wal", "snapshots"] {
        let (from, to) = (store.join(subdir), to.join(subdir));
        fs::create_dir(&to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), to.join(entry.file_name()))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use smr_store::{Options, Store};

    use super::*;

    fn config(dir: &Path) -> Config {
        let host = smr_config::Host { hostname: "n".to_owned(), home: dir.to_owned() };
        let text = format!("[data]\ndir = \"{}\"\n", dir.join("data").display());
        Config::parse(&text, "smr.toml", &host).unwrap()
    }

    #[tokio::test]
    async fn a_survivor_keeps_its_state_and_log_position() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let error = inspect_local_copy(&config).unwrap_err().to_string();
        assert!(error.contains("does not contain the data of a cluster member"), "{error}");

        let store = Store::open(Options::new(store_dir(&config))).await.unwrap();
        store.put("/a", "b").await.unwrap();
        let record = NodeRecord {
            id: 1,
            name: "n1".into(),
            cluster: "c".into(),
            joined: true,
            epoch: 4,
            alone: false,
            restored_without: None,
            worker: false,
            members: std::collections::BTreeMap::new(),
        };
        record.save(&config.data.dir).unwrap();
        let error = inspect_local_copy(&config).unwrap_err().to_string();
        assert!(error.contains("a node is running on"), "{error}");
        assert!(recover(&config).is_err());
        assert_eq!(NodeRecord::load(&config.data.dir).unwrap(), Some(record.clone()));
        store.shutdown().await;

        let local = inspect_local_copy(&config).unwrap();
        assert_eq!((local.id, local.name.as_str(), local.epoch), (1, "n1", 4));
        assert_eq!(local.voters, [1]);
        assert!(local.last_log_index > 0 && local.last_log_index >= local.committed_index);
        let kept = recover(&config).unwrap();
        assert_eq!(smr_store::inspect(&kept).unwrap().last_log_index, local.last_log_index);
        let after = NodeRecord::load(&config.data.dir).unwrap().unwrap();
        assert_eq!(after, NodeRecord { alone: true, ..record });
        let store = Store::open(Options::new(store_dir(&config))).await.unwrap();
        store.barrier().await.unwrap();
        assert_eq!(store.get("/a").unwrap().unwrap().value, b"b");
        store.shutdown().await;
    }
}
