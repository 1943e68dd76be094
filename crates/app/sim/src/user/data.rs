//! What users ask for the data of the database.

use smr_keyspace::{JOB_RUNS, NODE_SETTINGS};
use smr_model::{Availability, JobRun, MoveTask, NodeSettings};
use smr_operations::{Records as _, RunKey, SnapshotRequest};
use smr_state::Txn;

use crate::{database, node::Node, time::Ms};

#[derive(Debug, Clone, Copy)]
pub(crate) enum DataRequest {
    Move(u64),
    /// A drain with `--move-volumes`.
    Empty(u64),
    Failover,
    Restore(Option<u64>),
    Discard(u64),
    Cancel,
    /// smr has deleted the volume on the node that gets this request.
    Deleted,
}

impl DataRequest {
    pub(super) fn txn(self, node: &Node, now: Ms) -> Option<Txn> {
        let key = database::key();
        node.mirror.locations.get(&key)?;
        match self {
            Self::Move(to) => node.decide(now, |plan| {
                let checked = plan.check_move(&key, Some(to))?;
                plan.start_move(&checked, MoveTask::MAX_STOP, 0)
            }),
            Self::Empty(id) => {
                let settings = NodeSettings {
                    availability: Availability::Drain,
                    moves_volumes: true,
                    ..NodeSettings::default()
                };
                Some(Txn::new().then(NODE_SETTINGS.key(id).put(&settings)))
            }
            Self::Deleted => node.decide(now, |plan| plan.volume_deleted(database::VOLUME, true)),
            Self::Failover => node.decide(now, |plan| plan.fail_over(&key)),
            Self::Restore(to) => {
                let request = SnapshotRequest {
                    node: to,
                    snapshot: "5eed".to_owned(),
                    ..SnapshotRequest::default()
                };
                node.decide(now, |plan| plan.request_restore_or_listing(&key, request))
            }
            Self::Discard(id) => node.decide(now, |plan| plan.discard_copy(database::VOLUME, id)),
            Self::Cancel => node.range(JOB_RUNS.query()).ok()?.iter().find_map(|stored| {
                let run =
                    JOB_RUNS.decode(stored).ok().filter(|run| run.progress.state.is_active())?;
                let row = RunKey::from_row(stored)?.row_key();
                Some(
                    Txn::new()
                        .when(row.unchanged(stored.mod_revision))
                        .then(row.put(&JobRun { cancelled: true, ..run })),
                )
            }),
        }
    }
}
