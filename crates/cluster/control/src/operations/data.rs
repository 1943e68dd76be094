//! Stores requests to back up, check and restore data, and lists what has become of them.

use smr_keyspace::{ASSIGNMENTS, HEALTH, JOB_RUNS, LOCATIONS, MEMBERS, OBJECTS};
use smr_model::{
    DataJob, DataTask, Health, JobKey, JobRun, LocatedVolume, ReplicaKey, VolumeOrigin, VolumeScope,
};
use smr_wire::{BackupState, DataAction, DataRequest, OperationList, OperationView, VolumeList};

use super::{job_run_key, job_state_key};
use crate::{Actor, Control, Error, Transaction, now};

fn refused(name: &'static str, value: impl ToString, allowed: String) -> Error {
    Error::Parameter { name, value: value.to_string(), allowed }
}

pub(super) fn job_of(replica: &ReplicaKey, job: DataJob) -> JobKey {
    JobKey { group: replica.group.clone(), name: replica.name.clone(), job: job.name().to_owned() }
}

impl Control {
    /// Lists the operations that are kept, the oldest first, without the snapshots of listings.
    pub async fn operations(&self) -> Result<OperationList, Error> {
        self.barrier().await?;
        let (rows, mut items) = (self.scan(JOB_RUNS.query())?.kvs, Vec::new());
        for ((replica, (_, job)), run, _) in JOB_RUNS.readable(&rows) {
            let view = |job| OperationView::new(job_of(&replica, job), run.summary());
            items.extend(DataJob::named(&job).map(view));
        }
        items.sort_by_key(|it| (it.run.due, it.run.index));
        Ok(OperationList { items })
    }

    /// Lists the volumes, each with the state of its backups, and their copies.
    pub async fn volumes_with_backups(&self) -> Result<VolumeList, Error> {
        let mut list = self.volumes().await?;
        list.copies = self.copy_views()?;
        let settings = self.rows(&smr_keyspace::NODE_SETTINGS)?.into_iter();
        list.emptying = settings.filter(|it| it.1.moves_volumes).map(|it| it.0).collect();
        let known = self.replica_volumes()?.into_keys();
        let replicas: std::collections::BTreeMap<_, _> =
            known.map(|it| ((it.group.clone(), it.generated_name()), it)).collect();
        for volume in &mut list.items {
            let Some(replica) = replicas.get(&(volume.group.clone(), volume.replica.clone()))
            else {
                continue;
            };
            let state = |job| self.row(&job_state_key(&job_of(replica, job))).ok().flatten();
            let success =
                |job| state(job)?.successes.iter().find(|it| it.0 == replica.index).map(|it| it.1);
            let backup = |_| BackupState {
                last: success(DataJob::Backup),
                checked: success(DataJob::Check),
            };
            volume.backup = state(DataJob::Backup).map(backup);
        }
        Ok(list)
    }

    /// Names the objects that keep data on a node and have no backup, from the local copy.
    pub fn backup_note(&self) -> Option<String> {
        /// The most names in the note.
        const SHOWN: usize = 3;
        let known = self.replica_volumes().ok().filter(|_| !self.is_restricted_worker())?;
        let mut objects: Vec<JobKey> = known.keys().map(|it| job_of(it, DataJob::Backup)).collect();
        objects.dedup();
        objects.retain(|it| {
            let object = OBJECTS.key(ReplicaKey::new(&it.group, &it.name, 1).object());
            self.has_row(&object).unwrap_or(false)
                && !self.has_row(&job_state_key(it)).unwrap_or(true)
        });
        let names: Vec<String> =
            objects.iter().take(SHOWN).map(|it| format!("{}/{}", it.group, it.name)).collect();
        let more = objects.len().checked_sub(SHOWN + 1).map(|it| format!(" and {} more", it + 1));
        let (names, more) = (names.join(", "), more.unwrap_or_default());
        (!objects.is_empty()).then(|| {
            format!("the volumes of {names}{more} have no `backup`; see `smrctl volume ls`")
        })
    }

    /// Starts a listing, a restore or a move. With `dry_run`, only checks it and finds its node.
    pub async fn start_operation(
        &self,
        replica: &ReplicaKey,
        request: &DataRequest,
        actor: &Actor,
    ) -> Result<OperationView, Error> {
        if matches!(request.action, DataAction::Move | DataAction::Estimate) {
            return self.request_move(replica, request, actor).await;
        }
        let is_restore = request.action == DataAction::Restore;
        let key = job_of(replica, if is_restore { DataJob::Restore } else { DataJob::Snapshots });
        check_names(request)?;
        self.update(&format!("job {key}"), async |tx| {
            tx.get_raw(&OBJECTS.key(replica.object()))?;
            tx.get_raw(&job_state_key(&key))?;
            let (mut state, runs) = (self.job_state(&key)?, self.job_runs(&key)?);
            let assigned = self.row(&ASSIGNMENTS.key(replica))?;
            let assigned = assigned.ok_or_else(|| {
                refused(
                    "replica",
                    replica.generated_name(),
                    "one that `smrctl ps` shows".to_owned(),
                )
            })?;
            let volumes = tx.get(&LOCATIONS.key(replica))?.unwrap_or_default().volumes;
            let home = volumes.iter().max_by_key(|it| it.since).map(|it| it.node).or(assigned.node);
            let in_place = is_restore && request.into.is_empty();
            let node = match request.node.as_str() {
                "" => match home.filter(|it| self.is_up(*it)) {
                    Some(node) => node,
                    None if !in_place => self.node_id(),
                    None => {
                        let allowed =
                            "`--node` with a node that is up, because the replica's own is not"
                                .to_owned();
                        return Err(refused("replica", replica.generated_name(), allowed));
                    }
                },
                name => Some(self.find_member(name)?.id)
                    .filter(|it| self.is_up(*it))
                    .ok_or_else(|| refused("node", name, "a node that is up".to_owned()))?,
            };
            if !in_place && Some(node) != home && self.member(node)?.is_some_and(|it| it.restricted)
            {
                let allowed =
                    "a manager, or the replica's own node; another worker may not read its backups";
                return Err(refused("node", &request.node, allowed.to_owned()));
            }
            let active = runs.iter().map(|it| &it.0).filter(|it| it.progress.state.is_active());
            if active.filter(|it| !is_restore || it.index == replica.index).count()
                >= if is_restore { 1 } else { 8 }
            {
                let allowed =
                    "`smrctl operation ls` to find the one in progress; wait for it, or cancel it"
                        .to_owned();
                return Err(refused("replica", replica.generated_name(), allowed));
            }
            let moved = if in_place { self.relocate(replica, &volumes, node)? } else { Vec::new() };
            let DataRequest { from, snapshot, into, .. } = request.clone();
            state.last_number += 1;
            let mut run = JobRun {
                number: state.last_number,
                index: replica.index,
                due: now(),
                manual: true,
                task: Some(DataTask { node, from, snapshot, into, transfer: None }),
                ..JobRun::default()
            };
            if !request.dry_run {
                if in_place {
                    self.replace_copies(tx, replica, node)?;
                }
                self.store_moves(tx, moved)?;
                tx.put(&job_run_key(&key, &run), &run);
                tx.put(&job_state_key(&key), &state);
                if is_restore {
                    let verb = format!("restore of snapshot {} requested", request.snapshot);
                    tx.event(self.event("operation_started", replica.object(), &verb, actor));
                }
            }
            run.progress.node = self.node_names()?.remove(&node).unwrap_or_default();
            Ok(OperationView::new(key.clone(), run))
        })
        .await
    }

    /// Returns whether a node is a member and not down.
    pub fn is_up(&self, node: u64) -> bool {
        let health = self.row(&HEALTH.key(node)).ok().flatten();
        self.has_row(&MEMBERS.key(node)).unwrap_or(false)
            && health.is_none_or(|it| it.state != Health::Down)
    }

    /// Returns the records that bring the replica, and all that share its volumes, to `node`. Its own
    /// are incomplete until the restore has filled them. The old node keeps its copy.
    fn relocate(
        &self,
        replica: &ReplicaKey,
        own: &[LocatedVolume],
        node: u64,
    ) -> Result<Vec<Move>, Error> {
        let mut moves = Vec::new();
        let is_same = |one: &LocatedVolume, other: &LocatedVolume| one.source == other.source;
        for (key, mut known) in self.replica_volumes()? {
            let before = known.clone();
            for volume in &mut known.volumes {
                let Some(ours) = own.iter().find(|it| is_same(it, volume)) else { continue };
                let is_shared = volume.facts.scope == Some(VolumeScope::Shared);
                if volume.node != ours.node && (volume.node == node || is_shared) {
                    let allowed = format!(
                        "`--into`, because `{}` has its own data in `{}`",
                        key.generated_name(),
                        volume.source
                    );
                    return Err(refused("replica", replica.generated_name(), allowed));
                }
                if volume.node == ours.node && volume.node != node {
                    (volume.node, volume.since) = (node, now());
                    (volume.facts.is_incoming, volume.facts.is_held) = (key == *replica, false);
                }
            }
            if known == before {
                continue;
            }
            if let Some(left) =
                known.volumes.iter().find(|it| it.node != node && it.kind != VolumeOrigin::Image)
            {
                let allowed = format!(
                    "`{}`, whose backup also has `{}`, or first run `smrctl volume forget` for it",
                    key.generated_name(),
                    left.source
                );
                return Err(refused("replica", replica.generated_name(), allowed));
            }
            moves.push((key, before, known));
        }
        Ok(moves)
    }

    pub(super) fn store_moves(&self, tx: &mut Transaction, moves: Vec<Move>) -> Result<(), Error> {
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for (replica, before, after) in moves {
            if tx.get(&LOCATIONS.key(&replica))?.as_ref() != Some(&before) {
                return Err(tx.retry());
            }
            tx.put(&LOCATIONS.key(&replica), &after);
            old.extend(before.volumes.iter().filter(|it| !after.volumes.contains(it)).cloned());
            new.extend(after.volumes.into_iter().filter(|it| !before.volumes.contains(it)));
        }
        // No new replica may take the outdated copy for the data.
        self.set_forgotten(tx, &old, true)?;
        self.set_forgotten(tx, &new, false)
    }
}

/// A replica's record before and after its data has come to another node.
pub(super) type Move = (ReplicaKey, smr_model::ReplicaVolumes, smr_model::ReplicaVolumes);

/// These become arguments and paths.
fn check_names(request: &DataRequest) -> Result<(), Error> {
    let is_name = |it: &str| {
        it.len() <= 128
            && it.starts_with(|it: char| it.is_ascii_alphanumeric())
            && it.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
    };
    let DataRequest { from, snapshot, into, .. } = request;
    let is_id =
        (4..=64).contains(&snapshot.len()) && snapshot.bytes().all(|it| it.is_ascii_hexdigit());
    let is_object =
        from.split_once('/').is_some_and(|(group, name)| is_name(group) && is_name(name));
    let checks = [
        (
            is_id || (snapshot.is_empty() && request.action != DataAction::Restore),
            "snapshot",
            snapshot,
            "an id that `smrctl volume snapshots` shows",
        ),
        (from.is_empty() || is_object, "from", from, "`GROUP/NAME` of an object"),
        (into.is_empty() || is_name(into), "into", into, "the name of a Docker volume"),
    ];
    let wrong = checks.into_iter().find(|it| !it.0);
    wrong.map_or(Ok(()), |(_, name, value, allowed)| Err(refused(name, value, allowed.to_owned())))
}
