//! Names the command that brings back a project whose data is on a lost node. Pure.
//!
//! The node and the replicas have alerts of their own, so this is only a problem.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{ProblemSubject, docker_names::GROUP};
use smr_wire::{Alert, CopyView, VolumeList, VolumeView};

use crate::condition::{ClusterView, Condition};

impl ClusterView {
    /// Returns whether any data can be out of reach. Listing the volumes takes longer than this.
    pub(crate) fn has_absent_replicas(&self) -> bool {
        self.replicas.iter().any(|it| it.node_down || it.node_id == 0)
    }

    /// Returns a problem for each project that one command would bring back.
    pub(crate) fn stranded_projects(&self, list: &VolumeList, now: Timestamp) -> Vec<Alert> {
        let mut stranded = BTreeMap::<&str, Vec<&VolumeView>>::new();
        for volume in list
            .items
            .iter()
            .filter(|it| it.pins && it.group != GROUP && it.is_unreachable(&self.nodes))
        {
            stranded.entry(&volume.group).or_default().push(volume);
        }

        let node = |id: u64| self.nodes.iter().find(|it| it.status.id == id);
        let is_ready =
            |copy: &&CopyView| node(copy.node_id).is_some_and(|it| it.state() == "ready");
        let usable: Vec<&CopyView> = list.copies.iter().filter(is_ready).collect();

        let problem = |(project, volumes): (&str, Vec<&VolumeView>)| {
            let (reason, command) = way_back(project, &volumes, &usable)?;
            let losses =
                volumes.iter().filter_map(|it| Some(node(it.node_id)?.health.as_ref()?.since));
            let condition =
                Condition::new("data out of reach", reason, command, losses.min().unwrap_or(now));

            let own = self.replicas.iter().map(|it| &it.key).filter(|key| key.group == project);
            let owners =
                own.filter(|key| volumes.iter().any(|it| it.replica == key.generated_name()));
            let services = owners.map(|key| key.service()).collect();
            Some(Alert {
                services,
                ..condition.to_alert(&ProblemSubject::Other(project.to_owned()), now)
            })
        };
        stranded.into_iter().filter_map(problem).collect()
    }
}

/// Returns what is left of the volumes, and the command. `copies` are those on nodes that could run them.
fn way_back(
    project: &str,
    volumes: &[&VolumeView],
    copies: &[&CopyView],
) -> Option<(String, String)> {
    let standby_of = |volume: &VolumeView| {
        let usable = copies.iter().filter(|it| it.state == "standby" && it.problem.is_empty());
        let own =
            usable.filter(|it| it.group == volume.group && it.sources.contains(&volume.source));
        own.filter_map(|it| it.as_of).max()
    };
    let standbys: Vec<Timestamp> = volumes.iter().copied().filter_map(standby_of).collect();
    let backups: Vec<Timestamp> =
        volumes.iter().filter_map(|it| it.backup.as_ref()?.last).collect();

    // A standby loses less, but a backup that has more of the volumes brings more services back.
    let (what, verb, times) = if standbys.len() >= backups.len() {
        ("standby", "failover", standbys)
    } else {
        ("backup", "restore", backups)
    };
    let oldest = times.iter().min()?;

    let nodes = volumes
        .iter()
        .map(|it| if it.node.is_empty() { "a removed node" } else { it.node.as_str() });
    let nodes: Vec<&str> = nodes.collect::<BTreeSet<_>>().into_iter().collect();
    let part = if times.len() < volumes.len() { "a part of it" } else { "it" };
    let reason = format!(
        "it is on {}; if that does not return, a {what} has {part} as of {oldest:.0}",
        nodes.join(" and ")
    );
    Some((reason, format!("smrctl volume {verb} {project}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_wire::BackupState;

    use super::*;

    fn volume(service: &str, source: &str, node: u64) -> VolumeView {
        let view = json!({"group": "shop", "replica": format!("shop-{service}-1"), "type": "volume",
            "source": source, "mountPoint": "/data", "nodeId": node, "node": format!("n{node}"),
            "since": Timestamp::UNIX_EPOCH, "pins": true});
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn a_failover_comes_before_a_restore_unless_it_leaves_more_behind() {
        let time = Timestamp::UNIX_EPOCH;
        let command = |has_backup: bool, sources: &[&str], state: &str| {
            let [db, web] =
                [("db", "data"), ("web", "files")].map(|(service, source)| VolumeView {
                    backup: has_backup.then_some(BackupState { last: Some(time), checked: None }),
                    ..volume(service, source, 1)
                });
            let copy = json!({"group": "shop", "replica": "shop-db-1", "sources": sources, "nodeId": 2,
                "node": "n2", "state": state, "asOf": time});
            let copy: CopyView = serde_json::from_value(copy).unwrap();
            way_back("shop", &[&db, &web], &[&copy]).map(|it| it.1).unwrap_or_default()
        };

        assert_eq!(command(true, &["data", "files"], "standby"), "smrctl volume failover shop");
        assert_eq!(command(false, &["data"], "standby"), "smrctl volume failover shop");
        assert_eq!(command(true, &["data"], "standby"), "smrctl volume restore shop");
        assert_eq!(command(true, &["data", "files"], "old"), "smrctl volume restore shop");
        assert_eq!(command(false, &["data", "files"], "old"), "");
    }
}
