//! Keeps the list of other members in `node.json` up to date. If the node's store is ever
//! corrupted, this list is the only way to find out whether the cluster still works without it.

use std::{collections::BTreeMap, path::PathBuf};

use smr_control::{Control, Reflector};
use smr_keyspace::MEMBERS;
use tokio_util::sync::CancellationToken;

use crate::{data_dir::NodeRecord, peers::members_changed};

/// Watches the members and updates the file until `stop`.
pub(crate) async fn keep_updated(control: Control, data: PathBuf, stop: CancellationToken) {
    let mut changes = Reflector::new(control.store(), [MEMBERS.range()]);
    let (mut written, mut count) = (BTreeMap::new(), 0);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = members_changed(&mut changes, count) => {}
        }
        let Ok(members) = control.nodes().members() else { continue };
        count = members.len();
        if members.is_empty() {
            continue;
        }
        let others = members
            .into_iter()
            .filter(|member| member.id != control.node_id() && !member.restricted);
        let members: BTreeMap<u64, String> =
            others.map(|member| (member.id, member.peer)).collect();
        // Member records change on every restart, but the list rarely does.
        if members == written {
            continue;
        }
        written.clone_from(&members);
        let data = data.clone();
        let saved =
            tokio::task::spawn_blocking(move || NodeRecord::remember_members(&data, members));
        if let Ok(Err(error)) = saved.await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to update the member list in `node.json`"
            );
        }
    }
}
