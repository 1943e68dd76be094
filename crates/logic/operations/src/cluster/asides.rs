//! Sets the copy that a failover has left aside, so that its node can have a standby again.
//!
//! A volume cannot be renamed. So the leader asks the node to copy the files into new volumes, and only
//! then lets a standby overwrite the original, of which it needs just the differences.

use jiff::SignedDuration;
use smr_keyspace::{ASIDE_COPIES, COPIES, RowKey};
use smr_model::{
    AsideCopy, AsideState, AsideVolume, CopiedVolume, CopyState, Feature, MaskedText, ProjectPart,
    Reason, ReasonCode, ReplicaKey, shell_word,
};

use super::targets::MAX_TRIED;
use crate::{
    DataProblem,
    plan::{Plan, PlanError, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy},
};

/// How long a node waits before it tries again. Each attempt reads the names of all files.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// The most characters of a volume's name or path that its new name repeats.
const MAX_STEM: usize = 150;

/// A copy that is set aside, with the parts of its key.
#[derive(Debug, Clone)]
pub struct StoredAside {
    /// Id of the node that has it.
    pub node: u64,
    /// The name of its first volume.
    pub name: String,
    /// Its record.
    pub aside: AsideCopy,
}

/// What a node must do about one of its [`StoredAside`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AsideTask {
    /// Copy the files, and call [`Plan::report_aside`].
    Copy,
    /// Delete what an unfinished attempt has left, and call [`Plan::forget_aside`].
    Withdraw,
    /// Delete its volumes, and call [`Plan::forget_aside`].
    Delete,
}

impl StoredAside {
    fn row_key(&self) -> RowKey<AsideCopy> {
        ASIDE_COPIES.key((self.node, &self.name))
    }

    /// A rename changes the key of a copy, so that is not compared.
    fn is_of(&self, StoredCopy { node, copy, .. }: &StoredCopy) -> bool {
        (*node, copy.state, copy.since) == (self.node, CopyState::Diverged, self.aside.since)
            && copy.set.volumes == self.aside.originals().volumes
    }
}

/// Returns the copies of the same volumes that the node of `diverged` keeps already.
fn kept_beside<'a>(diverged: &StoredCopy, asides: &'a [StoredAside]) -> Vec<&'a StoredAside> {
    let is_kept = |it: &&StoredAside| {
        it.node == diverged.node
            && !it.aside.is_pending()
            && it.aside.volumes.iter().any(|it| diverged.copy.set.has_source(&it.from.source))
    };
    asides.iter().filter(is_kept).collect()
}

/// Returns the name of the volume for the files of the volume at `position`.
fn aside_name(from: &CopiedVolume, position: usize, time: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() || "_.".contains(it) { it } else { '-' };
    let stem: String = from.source.chars().map(plain).take(MAX_STEM).collect();
    match stem.trim_start_matches('-') {
        stem if stem == from.source => format!("{stem}.aside-{time}"),
        // Several paths may have one stem.
        stem => format!("{position}-{stem}.aside-{time}"),
    }
}

impl Plan<'_> {
    /// Lists the copies that are set aside, or about to be.
    pub fn asides(&self) -> Result<Vec<StoredAside>> {
        let rows = self.records.range(ASIDE_COPIES.query())?;
        let all = ASIDE_COPIES.readable(&rows);
        Ok(all.map(|((node, name), aside, _)| StoredAside { node, name, aside }).collect())
    }

    fn original_of(&self, stored: &StoredAside) -> Result<Option<StoredCopy>> {
        Ok(self.copies()?.into_iter().find(|it| stored.is_of(it)))
    }

    fn set_aside_state(&mut self, stored: &StoredAside, state: AsideState) -> Result {
        self.guard_value(&stored.row_key(), &stored.aside)?;
        self.put(&stored.row_key(), &AsideCopy { state, ..stored.aside.clone() });
        Ok(())
    }

    /// Returns the diverged copies that remain on the former nodes of a set's data.
    ///
    /// Others stay where they are. `volume place` may be about to prefer them to the present data, as
    /// after a restore or in a dispute, or their disk was missing, and may return.
    fn outdated_copies(&self, placed: &PlacedSet) -> Result<Vec<StoredCopy>> {
        let mut outdated = Vec::new();
        if self.row_exists(&COPIES.key((placed.first(), placed.node)))? {
            return Ok(outdated);
        }
        for stored in self.copies()? {
            let copy = &stored.copy;
            if copy.state == CopyState::Diverged
                && copy.as_of.is_some()
                && stored.node != placed.node
                && placed.set.has(&stored.first)
                && !self.is_from_after_arrival(copy, placed)?
                && !self.has_other_data(copy, placed)?
            {
                outdated.push(stored);
            }
        }
        Ok(outdated)
    }

    /// Asks the best node, or only `wanted`, to set its copies of a set aside, if it could then have the standby.
    pub(super) fn set_copy_aside(&mut self, placed: &PlacedSet, wanted: Option<u64>) -> Result {
        let mut outdated = self.outdated_copies(placed)?;
        // An older node would not do it, and an older leader would not list it.
        if outdated.is_empty() || !self.all_nodes_have(Feature::SafeDefaults)? {
            return Ok(());
        }
        let asides = self.asides()?;
        for stored in asides.iter().filter(|it| outdated.iter().any(|copy| it.is_of(copy))) {
            if !matches!(stored.aside.state, AsideState::Failed(..)) && self.is_up(stored.node)? {
                return Ok(());
            }
        }
        outdated.retain(|copy| {
            !asides.iter().any(|it| it.is_of(copy))
                && kept_beside(copy, &asides).len() < AsideCopy::MAX
        });

        let mut afterwards = self.copies()?;
        for stored in &mut afterwards {
            if outdated.iter().any(|it| (&it.first, it.node) == (&stored.first, stored.node)) {
                stored.copy.state = CopyState::Old;
            }
        }
        let cluster = self.cluster.ok_or(PlanError::NeedsCluster)?;
        let mut nodes = self.ranked_targets(placed, cluster, &afterwards, &[])?;
        nodes.retain(|node| wanted.is_none_or(|it| it == *node));
        nodes.retain(|node| outdated.iter().any(|it| it.node == *node));

        for node in nodes.into_iter().take(MAX_TRIED) {
            let checked = (self.check_overwrites(placed, node, &afterwards))
                .and_then(|()| self.check_placement(&placed.set, node, cluster));
            if self.is_up(node)? && unless_refused(checked)?.is_some() {
                let mut there = outdated.iter().filter(|it| it.node == node);
                return there.try_for_each(|it| self.request_aside(it, placed));
            }
        }
        Ok(())
    }

    fn request_aside(&mut self, stored: &StoredCopy, placed: &PlacedSet) -> Result {
        let StoredCopy { first, node, copy } = stored;
        let as_of = copy.as_of.unwrap_or(copy.since);
        let mut volumes = Vec::new();
        for (position, from) in copy.set.volumes.iter().enumerate() {
            let data = self.volume_data(placed.node, &from.source)?.unwrap_or_default();
            volumes.push(AsideVolume {
                from: from.clone(),
                name: aside_name(from, position, &ProjectPart::name_at(as_of)),
                may_be_unmounted: data.may_be_mount_point
                    && !data.may_be_empty
                    && data.filled_at.is_some(),
            });
        }

        let Some(row) = volumes.first().map(|it| ASIDE_COPIES.key((*node, &it.name))) else {
            return Ok(());
        };
        self.guard_value(&stored.row_key(), copy)?;
        if self.guard_raw(&row)?.is_none() {
            let aside = AsideCopy {
                state: AsideState::Requested,
                first: first.clone(),
                since: copy.since,
                as_of,
                volumes,
                userns_mode: copy.set.userns_mode.clone(),
            };
            self.put(&row, &aside);
        }
        Ok(())
    }

    /// Lets a standby overwrite a diverged copy whose files its node has set aside.
    pub(super) fn keep_aside(&mut self, node: u64, name: &str) -> Result {
        let aside = self.read(&ASIDE_COPIES.key((node, name)))?;
        let Some(aside) = aside.filter(|it| it.state == AsideState::Copied) else { return Ok(()) };
        let stored = StoredAside { node, name: name.to_owned(), aside };

        self.set_aside_state(&stored, AsideState::Kept)?;
        if let Some(original) = self.original_of(&stored)? {
            self.set_state(&original, CopyState::Old)?;
        }
        let message = format!(
            "the diverged copy on {} has made way for a standby, and is now in `{}`",
            self.node_name(node),
            stored.aside.targets().sources().collect::<Vec<_>>().join("`, `")
        );
        self.event("volume_set_aside", stored.aside.first.object(), message);
        Ok(())
    }

    /// Asks a node to delete the copy that has this volume, if that is set aside. Returns it as it was.
    pub fn discard_aside(&mut self, volume: &str, node: u64) -> Result<Option<StoredAside>> {
        let is_meant = |it: &StoredAside| {
            it.node == node && !it.aside.is_pending() && it.aside.targets().has_source(volume)
        };
        let Some(stored) = self.asides()?.into_iter().find(is_meant) else { return Ok(None) };

        // A service may have mounted it since, and made it the data, or a copy of that.
        let (name, targets) = (self.node_name(node), stored.aside.targets());
        let hint = "if that is no longer needed, remove the service, and run `smrctl volume forget` for it";
        self.refuse_if_data(&targets, node, hint)?;
        for other in self.copies()?.iter().filter(|it| it.node == node) {
            match other.copy.set.sources().find(|it| targets.has_source(it)) {
                Some(_) if other.copy.set.has_source(volume) => return Ok(None),
                Some(source) => {
                    let message = format!("`{source}` on {name} belongs to another copy now");
                    return refused(message, "discard that first");
                }
                None => {}
            }
        }

        self.set_aside_state(&stored, AsideState::Discarded)?;
        let action = format!("the copy `{volume}` on {name} was discarded");
        self.actor_event("volume_discarded", &stored.aside.first, &action);
        Ok(Some(stored))
    }

    /// Returns what the node of a copy must do about it now.
    pub fn aside_task(&self, stored: &StoredAside) -> Result<Option<AsideTask>> {
        let failed = match stored.aside.state {
            AsideState::Discarded => return Ok(Some(AsideTask::Delete)),
            AsideState::Copied | AsideState::Kept => return Ok(None),
            AsideState::Requested => None,
            AsideState::Failed(time, _) => Some(time),
        };
        let Some(original) = self.original_of(stored)? else {
            return Ok(Some(AsideTask::Withdraw));
        };
        let is_due = failed.is_none_or(|time| self.now.duration_since(time).abs() >= RETRY_DELAY);
        let is_needed = failed.is_none() || self.lacks_standby(&original.first)?;
        Ok((is_due && is_needed).then_some(AsideTask::Copy))
    }

    fn lacks_standby(&self, replica: &ReplicaKey) -> Result<bool> {
        let is_standby = |it: &StoredCopy| it.copy.state.is_updated() && it.copy.set.has(replica);
        Ok(!self.copies()?.iter().any(is_standby))
    }

    /// Reports the end of [`AsideTask::Copy`]. It fails if the original has been used in the meantime.
    pub fn report_aside(&mut self, stored: &StoredAside, error: Option<MaskedText>) -> Result {
        let original = self.original_of(stored)?.ok_or(PlanError::Conflict)?;
        self.guard_value(&original.row_key(), &original.copy)?;
        let state = error.map_or(AsideState::Copied, |error| AsideState::Failed(self.now, error));
        self.set_aside_state(stored, state)
    }

    /// Deletes the record of a copy that its node no longer has, unless that record has changed.
    pub fn forget_aside(&mut self, stored: &StoredAside) -> Result {
        self.guard_value(&stored.row_key(), &stored.aside)?;
        self.delete(&stored.row_key());
        Ok(())
    }

    /// Returns whether a diverged copy is never set aside. Disputed or suspect data has a problem of its own.
    fn waits_for_user(&self, stored: &StoredCopy) -> Result<bool> {
        let Some(placed) = unless_refused(self.set_for_standby(&stored.first))?.flatten() else {
            return Ok(false);
        };
        let is_settled = !self.row_exists(&COPIES.key((placed.first(), placed.node)))?
            && self.data_of(&placed)?.iter().all(|(_, data)| data.suspect_since().is_none());
        let is_this = |it: &StoredCopy| (&it.first, it.node) == (&stored.first, stored.node);

        Ok(is_settled && !self.outdated_copies(&placed)?.iter().any(is_this))
    }

    /// Lists the data that has no standby, because its diverged copies cannot be set aside.
    pub(crate) fn blocked_standbys(&self) -> Result<Vec<DataProblem>> {
        let (asides, mut problems) = (self.asides()?, Vec::new());
        for stored in self.copies()?.iter().filter(|it| it.copy.state == CopyState::Diverged) {
            let StoredCopy { first, node: node_id, copy } = stored;
            let (node, kept) = (self.node_name(*node_id), kept_beside(stored, &asides));
            let Some(source) = copy.set.sources().next() else { continue };
            let discard = |name| format!("`smrctl volume discard {} {node}`", shell_word(name));

            let cause = match asides.iter().find(|it| it.is_of(stored)).map(|it| &it.aside.state) {
                Some(AsideState::Failed(_, error)) => {
                    format!("{error}. If nothing in that copy is needed: {}", discard(source))
                }
                None if kept.len() >= AsideCopy::MAX => format!(
                    "{} earlier ones are kept there. If nothing in the oldest is needed: {}",
                    kept.len(),
                    discard(&kept[0].name)
                ),
                None if self.waits_for_user(stored)? => {
                    let cause = match copy.as_of {
                        None => "it had lost its files, which may return",
                        Some(_) => "it may be better than the present data",
                    };
                    format!("{cause}. If nothing in that copy is needed: {}", discard(source))
                }
                _ => continue,
            };
            let mut is_reachable = true;
            for volume in self.written_volumes(first)? {
                is_reachable &= self.is_up(volume.node)?;
            }
            let wants_standby =
                self.assigned_replica(first)?.is_some_and(|it| it.standby().is_some());
            if !(wants_standby && is_reachable && self.lacks_standby(first)?) {
                continue;
            }

            let message = format!(
                "`{source}` has no standby, because its diverged copy on {node} cannot be set aside: {cause}"
            );
            problems.push(DataProblem {
                replicas: vec![first.clone()],
                node_id: *node_id,
                source: source.to_owned(),
                state: "no standby",
                since: copy.since,
                reason: Reason::new(ReasonCode::NoStandby, message),
                node: node.clone(),
            });
        }
        Ok(problems)
    }
}
