//! Reads cluster information from a corrupt data directory and advises on repair.
//!
//! The other members have all the data of a corrupt member, and more than any backup, so it should
//! leave and rejoin. Only a single node needs a backup.

use std::{collections::BTreeSet, path::Path};

use smr_config::Config;
use smr_store::Inspection;

use crate::data_dir::{
    LocalCopy, MemberAddress, NodeRecord, lock::ensure_node_stopped, record::read_if_intact,
    store_dir,
};

/// Returns the last known cluster of the stopped node of `config`, even if its log or record is
/// corrupt. Unknown fields are empty. Returns `None` if the directory never held a node.
///
/// # Errors
/// Fails if the node is running.
pub fn last_known_cluster(config: &Config) -> anyhow::Result<Option<LocalCopy>> {
    let store = store_dir(config);
    if store.exists() {
        ensure_node_stopped(&store)?;
    }
    let record = read_if_intact(&config.data.dir);
    let log = smr_store::inspect(&store).ok();
    Ok(match (&record, &log) {
        (None, None) => None,
        _ => Some(merge_sources(record, log, config)),
    })
}

fn merge_sources(
    record: Option<NodeRecord>,
    log: Option<Inspection>,
    config: &Config,
) -> LocalCopy {
    let id = record.as_ref().map(|it| it.id).or(log.as_ref().map(|it| it.node_id));
    let name = record.as_ref().map_or(&config.node.name, |it| &it.name).clone();
    let cluster = record.as_ref().map(|it| it.cluster.clone()).unwrap_or_default();
    let epoch = record.as_ref().map_or(0, |it| it.epoch);
    // Prefer the current members from the log; fall back to those in the record.
    let logged = log.as_ref().map(|it| it.members.clone()).unwrap_or_default();
    let mut members: Vec<MemberAddress> =
        logged.into_iter().map(|it| MemberAddress { id: it.id, address: it.address }).collect();
    if members.is_empty() {
        let recorded = record.map(|it| it.members).unwrap_or_default();
        members = recorded.into_iter().map(|(id, address)| MemberAddress { id, address }).collect();
    }
    let voters = match &log {
        Some(log) => log.voters.clone(),
        None => members
            .iter()
            .map(|member| member.id)
            .chain(id)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect(),
    };
    LocalCopy {
        id: id.unwrap_or_default(),
        name,
        cluster,
        epoch,
        term: log.as_ref().map_or(0, |it| it.term),
        last_log_term: log.as_ref().map_or(0, |it| it.last_log_term),
        last_log_index: log.as_ref().map_or(0, |it| it.last_log_index),
        committed_index: log.as_ref().map_or(0, |it| it.committed_index),
        voters,
        members,
    }
}

/// Returns advice for repairing a data directory, phrased to end a sentence.
pub(crate) fn repair_advice(data: &Path) -> String {
    let record = read_if_intact(data);
    let peers_in_record =
        record.as_ref().is_some_and(|it| it.members.keys().any(|id| *id != it.id));
    let peers_in_log = smr_store::inspect(&data.join("store")).is_ok_and(|it| it.members.len() > 1);
    if !peers_in_record && !peers_in_log {
        return "restore a backup with `smr backup restore FILE --force`".to_owned();
    }
    let name = record.map_or_else(|| "NODE".to_owned(), |it| it.name);
    format!(
        "the other members have the full state: run `smrctl node rm {name}` on one of them, empty `{}`, and join \
         again with a new token",
        data.display()
    )
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use smr_store::{Options, Store};

    use super::*;

    fn config(dir: &Path) -> Config {
        let host = smr_config::Host { hostname: "n".to_owned(), home: dir.to_owned() };
        let text = format!("[data]\ndir = \"{}\"\n", dir.join("data").display());
        Config::parse(&text, "smr.toml", &host).unwrap()
    }

    #[tokio::test]
    async fn a_damaged_member_leaves_and_a_damaged_single_node_restores_its_backup() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let data = &config.data.dir;
        assert_eq!(last_known_cluster(&config).unwrap(), None);
        let store = Store::open(Options::new(store_dir(&config))).await.unwrap();
        store.put("/a", "b").await.unwrap();
        assert!(last_known_cluster(&config).is_err(), "it runs");
        store.shutdown().await;
        let record = NodeRecord {
            id: 1,
            name: "n1".into(),
            cluster: "c".into(),
            joined: false,
            epoch: 4,
            alone: false,
            restored_without: None,
            worker: false,
            members: BTreeMap::new(),
        };
        record.save(data).unwrap();
        assert!(repair_advice(data).contains("smr backup restore FILE --force"));

        let members = BTreeMap::from([1, 2, 3].map(|id| (id, format!("10.0.0.{id}:9212"))));
        NodeRecord::remember_members(data, members).unwrap();
        for log in fs::read_dir(data.join("store/wal")).unwrap() {
            fs::write(log.unwrap().path(), "no log").unwrap();
        }
        let known = last_known_cluster(&config).unwrap().unwrap();
        assert_eq!((known.id, known.cluster.as_str(), known.voters), (1, "c", vec![1, 2, 3]));
        assert_eq!(known.members[1].address, "10.0.0.2:9212");
        let advice = repair_advice(data);
        assert!(advice.contains("smrctl node rm n1") && !advice.contains("backup"), "{advice}");
    }
}
