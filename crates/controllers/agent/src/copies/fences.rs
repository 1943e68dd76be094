//! Lets nothing start on a copy, or on data that may have become one.
//!
//! A node starts replicas from its local copy of the keyspace, which after a crash may lack the switch
//! to another node. So before it gives the cluster a complete copy, it writes a file, and while that
//! exists it starts nothing on the data until a quorum has brought it up to date.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};
use smr_copies::{CopyState, DataSet, VolumeCopy, may_still_switch};
use smr_keyspace::{COPIES, JOB_RUNS};
use smr_model::{DataJob, ReplicaKey};

use super::{RETRY_DELAY, lock};
use crate::{data::Step, jobs::Jobs, message::Message};

#[derive(Serialize, Deserialize)]
struct Fence {
    first: ReplicaKey,
    sources: Vec<String>,
    /// Whether this process knows where the data is.
    #[serde(skip)]
    is_confirmed: bool,
}

pub(super) struct Fences {
    directory: Option<PathBuf>,
    all: BTreeMap<ReplicaKey, Fence>,
    /// Why the last attempt at a failover or discard has failed.
    problems: BTreeMap<ReplicaKey, String>,
}

impl Fences {
    pub(super) fn load(directory: Option<PathBuf>) -> Self {
        // A file that is cut off was not yet in force.
        let read = |entry: fs::DirEntry| {
            serde_json::from_slice::<Fence>(&fs::read(entry.path()).ok()?).ok()
        };
        let all = directory.iter().flat_map(fs::read_dir).flatten().flatten().filter_map(read);
        let all: BTreeMap<_, _> = all.map(|it| (it.first.clone(), it)).collect();
        for first in all.keys() {
            tracing::info!(replica = %first, "its data may have gone to another node, so it starts only with a quorum");
        }
        Self { all, directory, problems: BTreeMap::new() }
    }

    fn path(&self, first: &ReplicaKey) -> Option<PathBuf> {
        Some(
            self.directory
                .as_ref()?
                .join(format!("{}.{}.{}", first.group, first.name, first.index)),
        )
    }

    /// Returns whether the problem is new.
    pub(super) fn note_problem(&mut self, first: &ReplicaKey, why: &str) -> bool {
        self.problems.insert(first.clone(), why.to_owned()).is_none_or(|it| it != why)
    }

    fn message(&self, first: &ReplicaKey, copy: &VolumeCopy, source: &str, node: &str) -> String {
        match (copy.state, self.problems.get(first)) {
            (CopyState::Promoted, None) => "its standby is taking over".to_owned(),
            (CopyState::Promoted, Some(why)) => format!(
                "its standby cannot take over: {why}; `smrctl volume place` returns to the old copy, and \
                `smrctl volume restore` uses a backup"
            ),
            (state, _) => format!(
                "`{source}` on this node is only a copy ({}) of the data of {}; `smrctl volume discard {source} {node}` deletes it",
                state.as_str(),
                first.generated_name()
            ),
        }
    }
}

fn write(path: &PathBuf, content: &[u8]) -> io::Result<()> {
    let (directory, temporary) = (path.parent().unwrap_or(path), path.with_added_extension("new"));
    fs::create_dir_all(directory)?;
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    directory.ancestors().take(2).try_for_each(|it| File::open(it)?.sync_all())
}

impl Jobs {
    /// Records that another node may take over a set. With `awaits_switch`, nothing starts on it until the
    /// move has ended.
    pub(super) async fn fence(
        &self,
        first: &ReplicaKey,
        set: &DataSet,
        awaits_switch: bool,
    ) -> Step {
        let sources = set.sources().map(str::to_owned).collect();
        let fence = Fence { first: first.clone(), sources, is_confirmed: !awaits_switch };
        let content = serde_json::to_vec(&fence).unwrap_or_default();
        let path = {
            let mut fences = lock(&self.copies.fences);
            fences.all.insert(first.clone(), fence);
            fences.path(first).ok_or("the node has no directory for fences")?
        };
        self.publish_holds().map_err(|it| it.to_string())?;
        let written = tokio::task::spawn_blocking(move || write(&path, &content)).await;
        written
            .map_err(io::Error::other)
            .flatten()
            .map_err(|it| format!("cannot write to the data directory: {it}"))
    }

    /// Tells the control loop what must not be mounted.
    pub(crate) fn publish_holds(&self) -> Result<(), smr_control::Error> {
        // The lock keeps the messages in the order of the states that they were made from.
        let (mut fences, mut holds) = (lock(&self.copies.fences), BTreeMap::new());
        for fence in fences.all.values().filter(|it| !it.is_confirmed) {
            let message = "its data may have gone to another node, so it waits until the cluster says where that is";
            holds.extend(fence.sources.iter().map(|it| (it.clone(), message.to_owned())));
        }
        let mut own = self.control.rows(&COPIES)?;
        own.retain(|(_, node), _| *node == self.control.node_id());
        fences.problems.retain(|first, _| own.keys().any(|it| it.0 == *first));
        for ((first, _), copy) in &own {
            let hold = |it: &str| {
                (it.to_owned(), fences.message(first, copy, it, self.control.node_name()))
            };
            holds.extend(copy.set.sources().map(hold));
        }
        let _ = self.messages.send(Message::HoldCopies(holds));
        Ok(())
    }

    /// Keeps the holds current.
    pub(crate) async fn follow_holds(&self) {
        let mut changes = self.control.reflector([COPIES.range(), JOB_RUNS.range()]);
        loop {
            let is_done =
                self.publish_holds().is_ok() && self.review_fences().await.unwrap_or(false);
            tokio::select! {
                () = changes.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY / 4), if !is_done => {}
            }
        }
    }

    /// Lifts and deletes the fences that have served. Returns whether all are lifted.
    async fn review_fences(&self) -> Result<bool, smr_control::Error> {
        let is_confirmed = || lock(&self.copies.fences).all.values().all(|it| it.is_confirmed);
        let has_barrier = !is_confirmed();
        if has_barrier {
            self.control.strict_barrier().await?;
        }
        {
            let mut fences = lock(&self.copies.fences);
            for first in fences.all.keys().cloned().collect::<Vec<_>>() {
                let running = self.running_copies(&first)?;
                if running.iter().any(|(job, run)| *job == DataJob::Move && may_still_switch(run)) {
                    continue;
                }
                let Ok(copies) = self.copies_of(&first) else { continue };
                let is_needed = |(node, copy): &(u64, VolumeCopy)| {
                    *node == self.control.node_id() || copy.state.is_updated()
                };
                let Some(fence) = fences.all.get_mut(&first) else { continue };
                fence.is_confirmed |= has_barrier;
                if fence.is_confirmed && running.is_empty() && !copies.iter().any(is_needed) {
                    fences.all.remove(&first);
                    let _ = fences.path(&first).map(fs::remove_file);
                }
            }
        }
        if has_barrier {
            self.publish_holds()?;
        }
        Ok(is_confirmed())
    }
}
