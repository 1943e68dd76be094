//! What a worker may report about the data and the copies that it has.

use smr_keyspace::{COPIES, RowKey, VOLUME_REMOVALS};
use smr_model::{
    AsideCopy, AsideState, CheckState, CopyState, FailoverCheck, FileRecord, VolumeCopy, VolumeData,
};
use smr_state::Txn;

use super::{MAX_VALUE_BYTES, Worker, parse, refused_key};
use crate::Error;

/// A worker may say anything about the files that it has, since it can change them anyway.
pub(super) fn admit_files(
    key: &RowKey<FileRecord>,
    value: Option<&str>,
    txn: &mut Txn,
) -> Result<(), Error> {
    txn.then.push(match value {
        None => key.delete(),
        Some(value) if value.len() <= FileRecord::MAX_BYTES => {
            key.put(&parse::<FileRecord>(key, value)?)
        }
        Some(_) => return Err(refused_key(key)),
    });
    Ok(())
}

impl Worker<'_> {
    /// Returns whether a restore or a move is bringing the replica to this worker.
    pub(super) fn receives(self, replica: &smr_model::ReplicaKey) -> Result<bool, Error> {
        let copy = self.raw(&COPIES.key((replica, self.id)))?;
        let copy = copy.and_then(|kv| COPIES.decode(&kv).ok());
        Ok(copy.is_some_and(|it| it.state == CopyState::Incoming))
    }

    /// A worker may finish with a copy, answer a check, and report deleted volumes or an update that it
    /// cannot apply. It must not start a failover, which would bring it the replica.
    pub(super) fn admit_copy(
        self,
        key: &RowKey<VolumeCopy>,
        value: Option<&str>,
        txn: &mut Txn,
    ) -> Result<(), Error> {
        let stored = self.guarded(key, txn)?;
        if let Some(value) = value {
            let copy: VolumeCopy = parse(key, value)?;
            if self.is_left_copy(key, stored.as_ref(), &copy, txn)? {
                txn.then.push(key.put(&copy));
                return Ok(());
            }
        }

        let is_due =
            |copy: &VolumeCopy| matches!(copy.state, CopyState::Promoted | CopyState::Discarded);
        let op = match (stored, value) {
            (stored, None) if stored.as_ref().is_none_or(is_due) => key.delete(),
            (Some(mut copy), Some(value)) => {
                let VolumeCopy { check: answer, deleted, .. } = parse(key, value)?;
                copy.deleted
                    .extend(deleted.into_iter().filter(|source| copy.set.has_source(source)));
                let is_idle_standby = copy.state == CopyState::Standby && !copy.is_taking_over();
                match (copy.check.as_mut(), answer) {
                    (Some(check), Some(answer)) if check.state == CheckState::Requested => {
                        check.state = match answer.state {
                            CheckState::Failed(error) => CheckState::Failed(error.truncated(1000)),
                            state => state,
                        };
                    }
                    (_, Some(FailoverCheck { since, state: CheckState::Failed(error), .. }))
                        if is_idle_standby =>
                    {
                        let state = CheckState::Failed(error.truncated(1000));
                        copy.check = Some(FailoverCheck { since, by: String::new(), state });
                    }
                    _ => {}
                }
                key.put(&copy)
            }
            _ => return Err(refused_key(key)),
        };
        txn.then.push(op);
        Ok(())
    }

    /// A worker may answer a request to set its copy aside, and end the record of what it no longer has.
    pub(super) fn admit_aside(
        self,
        key: &RowKey<AsideCopy>,
        value: Option<&str>,
        txn: &mut Txn,
    ) -> Result<(), Error> {
        let answer = value.map(|value| parse::<AsideCopy>(key, value)).transpose()?;
        let is_over = |it: &AsideCopy| it.is_pending() || it.state == AsideState::Discarded;
        let op = match (self.guarded(key, txn)?, answer.map(|it| it.state)) {
            (stored, None) if stored.as_ref().is_none_or(is_over) => key.delete(),
            (Some(stored), Some(state @ AsideState::Copied)) if stored.is_pending() => {
                key.put(&AsideCopy { state, ..stored })
            }
            (Some(stored), Some(AsideState::Failed(time, error))) if stored.is_pending() => {
                let state = AsideState::Failed(time, error.truncated(1000));
                key.put(&AsideCopy { state, ..stored })
            }
            _ => return Err(refused_key(key)),
        };
        txn.then.push(op);
        Ok(())
    }

    /// Returns whether `copy` is exactly what the removal of a volume leaves if that may not be deleted.
    fn is_left_copy(
        self,
        key: &RowKey<VolumeCopy>,
        stored: Option<&VolumeCopy>,
        copy: &VolumeCopy,
        txn: &mut Txn,
    ) -> Result<bool, Error> {
        let has =
            |it: &VolumeCopy, name: &str| it.set.has_source(name) && !it.deleted.contains(name);
        let added = copy
            .set
            .sources()
            .find(|name| has(copy, name) && !stored.is_some_and(|it| has(it, name)));
        let Some(name) = added else { return Ok(false) };
        let Some(removal) = self.guarded(&VOLUME_REMOVALS.key((self.id, name)), txn)? else {
            return Ok(false);
        };

        let row = removal.copy.as_ref().map(|(first, _)| COPIES.key((first, self.id)));
        Ok(row.is_some_and(|it| it.as_str() == key.as_str())
            && removal.left_copy(name, stored.cloned()).as_ref() == Some(copy))
    }

    /// A worker may report what it has found and backed up, or give the data up. Only the leader gives ids.
    pub(super) fn admit_data(
        self,
        key: &RowKey<VolumeData>,
        value: Option<&str>,
        txn: &mut Txn,
    ) -> Result<(), Error> {
        let op = match (self.guarded(key, txn)?, value) {
            (_, None) => key.delete(),
            (Some(stored), Some(value)) if value.len() <= MAX_VALUE_BYTES => {
                let VolumeData {
                    has_backup,
                    filled_at,
                    names,
                    is_unused,
                    home,
                    deleted_at,
                    absence,
                    doubted_since,
                    series,
                    ..
                } = parse(key, value)?;
                // These become arguments of restic, also on the managers.
                let is_name = |text: &str| {
                    (1..=300).contains(&text.len())
                        && !text.starts_with(['.', '-'])
                        && text
                            .bytes()
                            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
                };
                let has_names = |it: &smr_model::BackupSeries| {
                    it.path.split('/').chain([&*it.host, &*it.origin]).all(is_name)
                        && (it.last_id.is_empty() || is_name(&it.last_id))
                };
                if !series.values().all(has_names) {
                    return Err(refused_key(key));
                }
                key.put(&VolumeData {
                    has_backup,
                    filled_at,
                    names,
                    is_unused,
                    home,
                    deleted_at,
                    absence,
                    doubted_since,
                    series,
                    ..stored
                })
            }
            _ => return Err(refused_key(key)),
        };
        txn.then.push(op);
        Ok(())
    }
}
