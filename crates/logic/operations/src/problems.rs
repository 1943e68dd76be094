//! Tells users what has happened to their data, what is left of it, and the command for each way out.

use jiff::Timestamp;
use smr_keyspace::{LOCATIONS, MEMBERS, PROJECT_RESTORES, VOLUME_DATA};
use smr_model::{
    Absence, AsideState, CopyState, LocatedVolume, Reason, ReasonCode, ReplicaKey, Task,
    VolumeData, docker_names::is_container_key, shell_word,
};
use smr_reconcile::{displaced_volumes, is_mounted_by};

use crate::plan::{Plan, Result};

/// Data that needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataProblem {
    /// The replicas that write to it; at least one.
    pub replicas: Vec<ReplicaKey>,
    /// Id of its node.
    pub node_id: u64,
    /// Name of that node.
    pub node: String,
    /// The name or path of its volume.
    pub source: String,
    /// A word for what is wrong.
    pub state: &'static str,
    /// When it was noticed.
    pub since: Timestamp,
    /// What was found, and what to do.
    pub reason: Reason,
}

impl DataProblem {
    /// Returns the problem of a replica that has files which both sides have changed.
    pub fn file_conflict(status: &smr_model::ReplicaStatus) -> Option<Self> {
        let conflicts = &status.files.as_ref().filter(|it| !it.conflicts.is_empty())?.conflicts;
        Some(Self {
            replicas: vec![status.key.clone()],
            node_id: status.node_id,
            node: status.node.clone(),
            source: "files".to_owned(),
            state: "conflict",
            since: status.since,
            reason: Reason::new(ReasonCode::FileConflict, conflicts.join("; ")),
        })
    }
}

/// A problem that stops nothing, and ends when a user accepts it.
struct Notice {
    state: &'static str,
    since: Timestamp,
    reason: Reason,
}

fn notice(source: &str, node: &str, data: &VolumeData) -> Option<Notice> {
    let place = format!("smrctl volume place {} {node}", shell_word(source));
    let notice = |state, since, code, message: String| {
        Some(Notice { state, since, reason: Reason::new(code, message) })
    };

    for series in data.series.values() {
        if let Some(time) = series.vanished {
            let message = format!(
                "the backups of `{source}` up to {time:.0} are gone from their target, as when its share is not \
                 mounted; bring them back and back up again, or accept that with `{place}`"
            );
            return notice("backups missing", series.last, ReasonCode::BackupsMissing, message);
        }
        if let Some(time) = series.foreign {
            let message = format!(
                "the target of `{source}` has a backup from {time:.0} that this server does not know, so its backups \
                 go on in a new series. Give a clone of this server another target; if the server has returned to an \
                 earlier state, that backup has newer data. `{place}` ends this notice"
            );
            return notice("backups shared", series.last, ReasonCode::BackupsShared, message);
        }
    }

    let message = format!(
        "`{source}` on {node} had files, and was deleted; containers start without them. If that was meant: \
         `{place}`, with `--may-be-empty` for a cache. No copy or backup of it is known"
    );
    notice("deleted", data.deleted_at?, ReasonCode::DirectoryDeleted, message)
}

impl Plan<'_> {
    /// Lists the problems of the data that objects use.
    pub fn data_problems(&self) -> Result<Vec<DataProblem>> {
        let mut problems = self.disputes()?;
        problems.extend(self.empty_starts()?);

        for ((node_id, source), data, _) in
            VOLUME_DATA.readable(&self.records.range(VOLUME_DATA.query())?)
        {
            let node = self.node_name(node_id);
            let notice = notice(&source, &node, &data);
            let Some(since) = data.suspect_since().or(notice.as_ref().map(|it| it.since)) else {
                continue;
            };

            let mut replicas = Vec::new();
            for (replica, volume) in self.holders(node_id, &source)? {
                if !volume.facts.is_incoming && self.written_volumes(&replica)?.contains(&volume) {
                    replicas.push(replica);
                }
            }
            let Some(replica) = replicas.first() else { continue };

            let (state, reason) = match notice.filter(|_| data.suspect_since().is_none()) {
                Some(notice) => (notice.state, notice.reason),
                None if data.lost_since().is_some() => {
                    ("lost", self.describe_loss(replica, node_id, &source, &data)?)
                }
                None => ("doubted", self.describe_loss(replica, node_id, &source, &data)?),
            };
            problems.push(DataProblem { replicas, node_id, node, source, state, since, reason });
        }
        problems.extend(self.blocked_standbys()?);
        Ok(problems)
    }

    /// Lists the data in whose place a replica has started on an empty volume.
    fn empty_starts(&self) -> Result<Vec<DataProblem>> {
        let mut problems = Vec::new();

        for (replica, known) in self.locations()?.iter() {
            for empty in known.volumes.iter().filter(|it| it.facts.is_empty_start) {
                let Some(object) = self.object(&replica.object())? else { continue };
                if !is_mounted_by(empty, &object.definition) {
                    continue;
                }

                for data in displaced_volumes(known, empty, &object.definition) {
                    problems.push(self.empty_start(replica, empty, data));
                }
            }
        }
        Ok(problems)
    }

    fn empty_start(
        &self,
        replica: &ReplicaKey,
        empty: &LocatedVolume,
        data: &LocatedVolume,
    ) -> DataProblem {
        let node = self.node_name(data.node);
        let name = format!("{}/{}", replica.group, replica.generated_name());
        let message = format!(
            "`{name}` has started on the empty `{}` at `{}`, but its data is in `{}` on {node}, which it had at `{}`. \
             To return to that data, apply the previous image and mounts. If all is as it should be, \
             `smrctl volume forget {name} --volume {}` ends this notice and deletes nothing",
            empty.source,
            empty.mount_point,
            data.source,
            data.mount_point,
            shell_word(&data.source),
        );

        DataProblem {
            replicas: vec![replica.clone()],
            node_id: data.node,
            node,
            source: data.source.clone(),
            state: "started empty",
            since: empty.since,
            reason: Reason::new(ReasonCode::EmptyStart, message),
        }
    }

    /// Lists the data whose recorded node may have only a copy, according to a worker's report after a restore.
    fn disputes(&self) -> Result<Vec<DataProblem>> {
        let mut diverged = self.copies()?;
        diverged.retain(|it| it.copy.state == CopyState::Diverged);
        let mut problems = Vec::new();
        for stored in &diverged {
            let mut recorded = self.written_volumes(&stored.first)?.into_iter();
            let Some(volume) = recorded
                .find(|it| it.node == stored.node && stored.copy.set.has_source(&it.source))
            else {
                continue;
            };
            let source = volume.source;
            let node = self.node_name(stored.node);
            let place =
                |node: &str| format!("`smrctl volume place {} {node}`", shell_word(&source));
            let others =
                diverged.iter().filter(|it| it.first == stored.first && it.node != stored.node);
            let newer =
                match others.max_by_key(|it| it.copy.as_of).map(|it| self.node_name(it.node)) {
                    Some(other) => {
                        format!("{other} reports newer data; to use that: {}", place(&other))
                    }
                    None => "no other node has reported it yet".to_owned(),
                };
            let message = format!(
                "`{source}` may have left {node} after the cluster's backup, so no new container starts on it; {newer}. To use what \
                 {node} has: {}. Neither deletes anything",
                place(&node)
            );
            problems.push(DataProblem {
                replicas: self
                    .holders(stored.node, &source)?
                    .into_iter()
                    .map(|(key, _)| key)
                    .collect(),
                node_id: stored.node,
                node,
                source,
                state: "disputed",
                since: stored.copy.since,
                reason: Reason::new(ReasonCode::DataDisputed, message),
            });
        }
        Ok(problems)
    }

    /// Describes lost or doubted data.
    pub fn describe_loss(
        &self,
        replica: &ReplicaKey,
        node: u64,
        source: &str,
        data: &VolumeData,
    ) -> Result<Reason> {
        let name = self.node_name(node);
        let place = format!("`smrctl volume place {} {name}`", shell_word(source));
        let holders = self.holders(node, source)?;
        // A replica that only reads the volume has no record for these commands to act on.
        let holder = holders
            .iter()
            .map(|(key, _)| key)
            .min_by_key(|key| (is_container_key(&key.object()), *key != replica));
        let is_removed = self.are_removed_containers(&holders)?;
        let start_empty = holder.filter(|_| !is_removed).map_or_else(
            || place.clone(),
            |key| {
                format!(
                    "`smrctl volume forget {}/{} --volume {}`",
                    key.group,
                    key.generated_name(),
                    shell_word(source)
                )
            },
        );
        let ways_back = match data.series.values().max_by_key(|series| series.last) {
            Some(series) if is_removed => Some(format!(
                "The last backup is from {:.0}: start empty, and then run `smrctl volume restore REPLICA --from {}` \
                 with the name that `smrctl ps` shows.",
                series.last, series.path
            )),
            _ => self.ways_back(holder.unwrap_or(replica), source, data)?,
        };
        let ways_back = ways_back.unwrap_or_else(|| "No copy or backup of it is known.".to_owned());
        let found = match data.absence {
            Some((Absence::Missing, _)) => "is missing, but it held data",
            Some((Absence::Unmounted, _)) => "had files, and now looks like an empty mount point",
            _ => {
                let message = format!(
                    "`{source}` on {name} had files, and was found without them at {:.0}, so its copies are not updated and \
                     its backups do not expire. If nothing is lost, {place} lets it replace them; add `--may-be-empty` \
                     for a queue or a cache. {ways_back} To start over and keep those: {start_empty}",
                    data.suspect_since().unwrap_or(self.now)
                );
                return Ok(Reason::new(ReasonCode::DataDoubted, message));
            }
        };
        let message = format!(
            "`{source}` on {name} {found}; nothing starts on it until the files are back (check for an unmounted disk). \
             {ways_back} To start empty, which deletes nothing: {start_empty}"
        );
        Ok(Reason::new(ReasonCode::VolumeMissing, message))
    }

    /// Returns the ways to get a replica's data back while its node is down or removed, or after a failed restore.
    pub fn ways_to_data(&self, replica: &ReplicaKey) -> Result<Option<String>> {
        for volume in self.read(&LOCATIONS.key(replica))?.unwrap_or_default().volumes.iter().rev() {
            if volume.facts.is_incoming && self.is_up(volume.node)? {
                return self.repeat_restore(replica);
            }
            if !self.is_up(volume.node)?
                && let Some(data) =
                    self.volume_data(volume.node, &volume.source)?.filter(VolumeData::is_protected)
            {
                let ways = self.ways_back(replica, &volume.source, &data)?;
                if self.row_exists(&MEMBERS.key(volume.node))? {
                    return Ok(ways);
                }
                return Ok(Some(format!(
                    "If that machine still has the data, join it again and run `smrctl volume place {} NODE`. {}",
                    shell_word(&volume.source),
                    ways.unwrap_or_default()
                )));
            }
        }
        Ok(None)
    }

    /// Returns the command that repeats the last restore, unless that is active. A bare one would take the latest backup.
    fn repeat_restore(&self, replica: &ReplicaKey) -> Result<Option<String>> {
        let restores =
            self.runs_of(replica)?.into_iter().filter(|it| matches!(it.task, Task::Restore { .. }));
        let last = restores.max_by_key(|it| it.key.number).filter(|it| !it.is_active());
        let Some((Task::Restore { from, snapshot, .. }, part)) =
            last.map(|it| (it.task, it.run.part))
        else {
            return Ok(None);
        };
        if let Some(part) = part {
            let source = from.split_once('/').map(|(group, _)| format!(" --from {group}"));
            let restore = format!("smrctl volume restore {}", replica.group);
            let repeat =
                format!("`{restore}{} --snapshot {}`", source.unwrap_or_default(), part.restores);
            let stop = self.read(&PROJECT_RESTORES.key(&replica.group))?;
            let back = stop.filter(|it| !it.saved.is_empty()).map(|it| {
                format!(". To return to the previous data: `{restore} --snapshot {}`", it.saved)
            });
            return Ok(Some(format!("To repeat it: {repeat}{}", back.unwrap_or_default())));
        }
        let from = if from.is_empty() { from } else { format!(" --from {}", shell_word(&from)) };
        let name = format!("{}/{}", replica.group, replica.generated_name());
        Ok(Some(format!(
            "To repeat it: `smrctl volume restore {name}{from} --snapshot {snapshot}`"
        )))
    }

    /// Returns a sentence for each copy and for the last backup.
    fn ways_back(
        &self,
        replica: &ReplicaKey,
        source: &str,
        data: &VolumeData,
    ) -> Result<Option<String>> {
        let name = format!("{}/{}", replica.group, replica.generated_name());
        let mut ways = Vec::new();
        for stored in self.copies()?.iter().filter(|it| it.is_of(replica, source, data)) {
            let Some(as_of) = stored.copy.as_of else { continue };
            let node = self.node_name(stored.node);
            ways.push(match (stored.copy.state, stored.copy.failover_error()) {
                (_, Some(error)) => format!("The standby on {node} cannot take over: {error}."),
                (CopyState::Standby, _) => format!(
                    "A standby from {as_of:.0} is on {node}: `smrctl volume failover {name}`."
                ),
                _ => format!(
                    "A copy from {as_of:.0} is on {node}: `smrctl volume place {} {node}`.",
                    shell_word(source)
                ),
            });
        }

        for stored in self.asides()?.iter().filter(|it| it.aside.state == AsideState::Kept) {
            let own = stored.aside.volumes.iter().find(|it| it.from.source == source);
            if let Some(volume) = own.filter(|_| stored.aside.first.group == replica.group) {
                ways.push(format!(
                    "A copy from {:.0} is in the volume `{}` on {}, which a service can mount.",
                    stored.aside.as_of,
                    volume.name,
                    self.node_name(stored.node)
                ));
            }
        }

        let own = data.series.get(&self.series_owner(replica)?);
        let known = self.read(&LOCATIONS.key(replica))?.unwrap_or_default();
        let mut options = String::new();
        if let Some(volume) = known.volumes.iter().find(|it| it.source == source)
            && !self.is_up(volume.node)?
        {
            options += " --node NODE";
        }
        if let Some(series) = own.or_else(|| data.series.values().max_by_key(|it| it.last)) {
            let from = if own.is_some() {
                String::new()
            } else {
                format!(" --from {}", shell_word(&series.path))
            };
            // Without it, a restore is refused where the target has several series.
            let snapshot = match series.last_id.as_str() {
                "" => String::new(),
                id => format!(" --snapshot {id}"),
            };
            ways.push(format!(
                "The last backup is from {:.0}: `smrctl volume restore {name}{from}{options}{snapshot}`.",
                series.last
            ));
        } else if data.has_backup {
            ways.push(format!("It has backups: `smrctl volume restore {name}{options}`."));
        }

        if ways.is_empty() {
            return Ok(None);
        }
        let intact = self.intact_volumes(replica, source)?;
        if !intact.is_empty() {
            ways.push(format!(
                "Going back also replaces `{}`, which is intact; a restore `--into` a new volume does not.",
                intact.join("` and `")
            ));
        }
        Ok(Some(ways.join(" ")))
    }

    /// Returns the other volumes of a replica that have their data, on a node that is up.
    fn intact_volumes(&self, replica: &ReplicaKey, except: &str) -> Result<Vec<String>> {
        let mut intact = Vec::new();
        for volume in self.written_volumes(replica)? {
            let data = self.volume_data(volume.node, &volume.source)?.unwrap_or_default();
            let is_intact = data.suspect_since().is_none() && self.is_up(volume.node)?;
            if volume.source != except && data.is_protected() && is_intact {
                intact.push(volume.source);
            }
        }
        Ok(intact)
    }
}
