//! Why a run has failed on its node. Viewers read that, so it becomes text only through a mask.

use std::{fmt, io, time::Duration};

use smr_model::{GoDuration, Mask, MaskedText, Reason, ReplicaKey};

use crate::plan::PlanError;

/// Text of the engine, of restic or of a user's command. It may contain any of their inputs.
#[derive(Clone, Default)]
pub struct Quote(String);

impl Quote {
    /// The most characters that are searched for confidential values.
    const MAX_KEPT: usize = 8000;
    /// The most characters in a message. It is shortened after masking, which needs whole values.
    const MAX_SHOWN: usize = 600;

    /// Keeps the start of a text.
    pub fn new(text: &str) -> Self {
        Self(text.chars().take(Self::MAX_KEPT).collect())
    }

    fn masked(&self, mask: &Mask) -> String {
        let (text, fields) = mask.hide(&self.0);
        // A terminal would obey escape sequences.
        let printable =
            text.chars().map(|character| if character.is_control() { ' ' } else { character });
        printable.take(Self::MAX_SHOWN).chain(fields.chars()).collect()
    }
}

impl fmt::Debug for Quote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Quote([redacted])")
    }
}

/// Why a run has failed. It has no `Display`; see [`message`](Self::message).
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Failure {
    /// A user or a later run has cancelled it.
    Cancelled,
    /// Its job or its object is gone.
    JobRemoved,
    /// The leader has stored its result.
    EndedByLeader,
    /// The leader has marked its node as down.
    CountedAsDown,
    /// It has exceeded its `timeout`.
    TimedOut(GoDuration),
    /// Nothing is left of a run that this node has claimed.
    Interrupted,
    /// smr restarted between the claim and the start.
    NotStarted,
    /// The kernel has killed it.
    OutOfMemory,
    /// It is a restore or move without arguments.
    NoArguments,
    /// Its container may not start, or had to stop.
    Restricted(Reason),
    /// The engine has refused or failed.
    Engine(Quote),
    /// The keyspace cannot be read.
    Keyspace(Box<PlanError>),
    /// The replica has no data on this node.
    NoData,
    /// The container with this name does not stop.
    StillWriting(String),
    /// The container with this name ran while it should have been paused or stopped.
    Resumed(String),
    /// A container uses a volume and can be neither moved nor paused.
    OtherUser { container: String, node: String, source: String },
    /// A command has failed.
    Exited { command: String, code: i64, error: Quote },
    /// A command has made no progress for this long, after this error.
    Stalled(Duration, Quote),
    /// A move's estimated downtime (first) exceeds `--max-stop` (second).
    StopWouldBeLong(Duration, Duration),
    /// A move's downtime has exceeded twice this limit.
    StopTooLong(Duration),
    /// The pause of a standby's update has exceeded this limit.
    PauseTooLong(Duration),
    /// The copy accepts no more passes.
    CopyDiscarded,
    /// The copy has earlier data under the name of this volume.
    OtherData(String),
    /// A restore has begun to replace the files of this volume.
    BeingRestored(String),
    /// This volume is lost or doubted. The message outlasts that state, so it must not advise a way out.
    FilesGone(String),
    /// This volume of an earlier release has lost its files.
    DroppedVolumeGone(String),
    /// The leader has found no node for the standby of this replica.
    NoNodeForStandby(ReplicaKey),
    /// This volume of a diverged copy had files, and is empty.
    CopyUnmounted(String),
    /// The volumes of a replica cannot be filled from a snapshot of its single files.
    OnlySingleFiles,
    /// No run matches the request of a sender.
    NotAdmitted,
    /// This node has no transport to other nodes.
    NoTransport,
    /// Another node cannot be reached, or has answered with this message, which it has masked.
    Peer(String),
    /// One end of a copy has failed, on the node with this name.
    OnNode(String, Box<Self>),
    /// The copier's own message. It knows no confidential value.
    Copier(String),
    /// The message of a sender's copier, if the cause is at the receiver, which has masked its part.
    AtReceiver(String),
    /// The copier's image cannot be made.
    CopierImage(io::Error),
    /// The file of a fence cannot be written.
    FenceNotWritten(io::Error),
    /// The receiver cannot create this volume.
    SpecialVolume(String),
    /// The receiver could not start this replica.
    CouldNotStart(ReplicaKey, Box<Self>),
    /// The generation that a copy was begun for is gone.
    DefinitionChanged,
    /// The object has no `backup` any more.
    NoBackup,
    /// The backup target cannot be rendered. The text has none of its values.
    InvalidTarget(String),
    /// The backup target has not listed its snapshots.
    TargetSilent(Box<Self>),
    /// The repository has another password.
    WrongPassword,
    /// restic's list of snapshots cannot be parsed.
    UnreadableOutput(Quote),
    /// A line of output has more bytes than this.
    LineTooLong(usize),
    /// A command has exited before it had read all its input.
    InputNotRead,
    /// A container of the operation has disappeared.
    HelperGone,
    /// The replica does not become ready for a command.
    NotReady,
    /// restic has succeeded without a snapshot.
    NothingSaved,
    /// The dump has no bytes.
    EmptyDump,
    /// The dump cannot stand for all of the replica's volumes. The text names them, and the way out.
    VolumesBesideDump(String),
    /// The volumes have lost their files since the last backup.
    EmptyData,
    /// The last pass of a backup has exceeded `maxPause`.
    BackupPauseTooLong(Duration),
    /// The snapshot with this id is complete, and a later step has failed.
    AfterSnapshot(String, Box<Self>),
    /// The leader has ended the project's backup or restore, for this reason.
    OtherPart(String),
    /// The other parts of the project's backup were not ready within this time.
    PartsLate(Duration),
    /// The snapshot is an ordinary one, and no part of the project's backup.
    NotOneMoment(Box<Self>),
    /// Old snapshots could not be removed.
    Retention(Box<Self>),
    /// The repository lacks this snapshot.
    NoSnapshot(String),
    /// A check has found no snapshot.
    NoBackupYet,
    /// The snapshot has this path, and the replica does not.
    PathNotMounted(String),
    /// A dump cannot be loaded.
    NoLoadCommand,
    /// The snapshot has no volume.
    EmptySnapshot,
    /// `exclude` or the target covers every volume.
    AllExcluded,
    /// The volumes have files, and `exclude` matches them all.
    AllFilesExcluded,
    /// A restore cannot read its snapshot.
    NotVerified(Box<Self>),
    /// A restore cannot get the image with which the running replica would start again.
    NoImage(Box<Self>),
    /// A restore cannot save the data that it would replace.
    NotSaved(Box<Self>),
    /// The state of a restore cannot be stored.
    RestoreNotRecorded,
    /// The volume of `--into` exists.
    VolumeExists(String),
    /// The volume of `--into` was only partly filled.
    VolumeIncomplete(String, Box<Self>),
    /// The size of the volumes and the free space are unknown.
    SpaceUnknown,
    /// Scratch volumes would fill the engine's disk. Both are bytes.
    NoSpace { needed: u64, free: u64 },
    /// A snapshot would fill the disk of its volumes. Both are bytes.
    SnapshotTooLarge { needed: u64, free: u64 },
    /// The container without a network has exited with this code.
    TrialExited(i64),
    /// That container does not become ready.
    TrialNotReady,
    /// The image does not run on restored files.
    NotChecked(Box<Self>),
    /// A dump could not be loaded into scratch volumes, which were empty or a copy.
    NotLoaded { cause: Box<Self>, was_fresh: bool },
    /// A dump is as long after the load as before it, unlike the snapshot. With the last error of `load`.
    LoadHadNoEffect(Quote),
    /// `load` has printed this error, and is known to continue after errors.
    LoadIgnoredError(Quote),
    /// Another process has locked the repository, as restic describes it.
    Locked(Quote),
    /// This volume of this replica is lost, and the load has not written to it.
    NotInDump(ReplicaKey, String),
    /// This volume of this replica is lost, and only a load into scratch volumes would show whether the dump has it.
    MaybeNotInDump(ReplicaKey, String),
    /// A restore has failed, and its replica has incomplete volumes.
    LeftIncomplete(Box<Self>),
    /// The database is in none of the volumes.
    LoadChangedNothing,
    /// Without scratch volumes, it is unknown which volume to empty.
    SeveralToEmpty,
    /// A restore has failed while it changed the data, which the snapshot with this id has.
    AfterSave(String, Box<Self>),
}

impl From<PlanError> for Failure {
    fn from(error: PlanError) -> Self {
        Self::Keyspace(Box::new(error))
    }
}

impl Failure {
    /// Returns the message for users. `mask` has the values of the replica and of its backup target.
    pub fn message(&self, mask: &Mask) -> MaskedText {
        mask.message(&self.describe(mask))
    }

    fn describe(&self, mask: &Mask) -> String {
        match self {
            Self::Cancelled => "it was cancelled".to_owned(),
            Self::JobRemoved => "its job was removed".to_owned(),
            Self::EndedByLeader => "the leader has ended it".to_owned(),
            Self::CountedAsDown => "its node counted as down".to_owned(),
            Self::TimedOut(limit) => format!("it took longer than {limit}"),
            Self::Interrupted => "smr restarted, or its container was removed".to_owned(),
            Self::NotStarted => "smr restarted before it could start".to_owned(),
            Self::OutOfMemory => "it ran out of memory".to_owned(),
            Self::NoArguments => "it lacks its arguments; use `smrctl volume`".to_owned(),
            Self::Restricted(reason) => reason.message.clone(),
            Self::Engine(error) => error.masked(mask),
            Self::Keyspace(error) => error.to_string(),
            Self::NoData => {
                "it has no volume with data on this node; `smrctl volume ls` lists them".to_owned()
            }
            Self::StillWriting(name) => format!("{name} keeps using the data"),
            Self::Resumed(name) => format!("{name} was resumed or started during the copy"),
            Self::OtherUser { container, node, source } => {
                format!("the container {container} on {node} also uses `{source}`; stop it first")
            }
            Self::Exited { command, code, error } => {
                format!("{command} exited with code {code}: {}", error.masked(mask)).trim_end_matches([':', ' ']).to_owned()
            }
            Self::Stalled(limit, error) => {
                format!("no progress for {} s. {}", limit.as_secs(), error.masked(mask)).trim_end().to_owned()
            }
            Self::StopWouldBeLong(expected, limit) => {
                format!("the stop would take about {:.1} s, more than `--max-stop` ({} s); raise that, and repeat the move", expected.as_secs_f64(), limit.as_secs())
            }
            Self::StopTooLong(limit) => {
                format!("the stop took longer than twice `--max-stop` ({} s)", limit.as_secs())
            }
            Self::PauseTooLong(limit) => {
                format!("reading the changed files took longer than {} s of pause", limit.as_secs())
            }
            Self::CopyDiscarded => "its copy was discarded or promoted".to_owned(),
            Self::OtherData(source) => format!("the copy has other data than `{source}` has now, and is not overwritten"),
            Self::BeingRestored(source) => format!("the restore of `{source}` is not complete"),
            Self::FilesGone(source) => {
                format!("`{source}` was found without its files; `smrctl volume ls` shows its state and the ways out")
            }
            Self::DroppedVolumeGone(source) => {
                format!("`{source}`, which only an earlier release has mounted, has lost its files; the next attempt leaves it out")
            }
            Self::NoNodeForStandby(replica) => {
                format!("no node can have its standby; `smrctl volume move {}/{} NODE --dry-run` says why not. A `diverged` copy in `smrctl volume ls` keeps its node until it is set aside or discarded", replica.group, replica.generated_name())
            }
            Self::CopyUnmounted(source) => {
                format!("`{source}` had files, and is empty; check for an unmounted disk")
            }
            Self::OnlySingleFiles => {
                "the snapshot has only single mounted files, and none of the volumes; restore those first, and then this without `--node` or `--into`".to_owned()
            }
            Self::NotAdmitted => "no operation lets this node send that copy".to_owned(),
            Self::NoTransport => "no other node is known".to_owned(),
            Self::Peer(error) => error.clone(),
            Self::OnNode(node, cause) => format!("{node}: {}", cause.describe(mask)),
            Self::Copier(error) | Self::AtReceiver(error) => error.clone(),
            Self::CopierImage(error) => format!("cannot read the running binary: {error}"),
            Self::FenceNotWritten(error) => format!("cannot write to the data directory: {error}"),
            Self::SpecialVolume(name) => {
                format!("the volume `{name}` has a driver or options; create it here first")
            }
            Self::CouldNotStart(replica, cause) => {
                format!("{} could not start: {}", replica.generated_name(), cause.describe(mask))
            }
            Self::DefinitionChanged => "its definition has changed".to_owned(),
            Self::NoBackup => "it has no `backup`".to_owned(),
            Self::InvalidTarget(why) => why.clone(),
            Self::TargetSilent(cause) => {
                format!("the target does not respond: {}", cause.describe(mask))
            }
            Self::WrongPassword => "the target's password does not open the repository".to_owned(),
            Self::UnreadableOutput(error) => error.masked(mask),
            Self::LineTooLong(bytes) => {
                format!("a line of output is longer than {} MiB", bytes >> 20)
            }
            Self::InputNotRead => "the command did not read all of its input".to_owned(),
            Self::HelperGone => "its helper container was removed".to_owned(),
            Self::NotReady => "the replica is not ready; see `smrctl ps`".to_owned(),
            Self::NothingSaved => "restic has saved no snapshot".to_owned(),
            Self::EmptyDump => "`dump` has printed nothing".to_owned(),
            Self::VolumesBesideDump(text) => format!("the backup {text}"),
            Self::EmptyData => {
                "the data is empty, but that of the last backup was not; check for an unmounted disk, or allow that with `smrctl volume place VOLUME NODE --may-be-empty`".to_owned()
            }
            Self::BackupPauseTooLong(limit) => {
                format!("the changes took longer than `maxPause` ({} s) to copy; raise it, or use `mode: dump`", limit.as_secs_f64())
            }
            Self::AfterSnapshot(id, cause) => {
                format!("snapshot {id} is complete, but {}", cause.describe(mask))
            }
            Self::OtherPart(why) => why.clone(),
            Self::PartsLate(limit) => {
                format!("the project's other services kept it waiting for more than {} s; if that was a pause or a stop, raise `maxPause`", limit.as_secs())
            }
            Self::NotOneMoment(cause) => {
                format!("the project has no backup of one moment: {}", cause.describe(mask))
            }
            Self::Retention(cause) => {
                format!("old ones were not removed: {}", cause.describe(mask))
            }
            Self::NoSnapshot(id) => format!("there is no complete snapshot `{id}`"),
            Self::NoBackupYet => "the replica has no complete backup yet".to_owned(),
            Self::PathNotMounted(path) => {
                format!("the snapshot has `{path}`, but the replica has no volume at that path; `--into` restores it into a new volume")
            }
            Self::NoLoadCommand => {
                "the snapshot is a dump, which needs `mode: dump` and `load`".to_owned()
            }
            Self::EmptySnapshot => {
                "the snapshot has no files, because its `exclude` matched them all".to_owned()
            }
            Self::AllExcluded => "`exclude` leaves no volume to back up".to_owned(),
            Self::AllFilesExcluded => {
                "nothing was saved, because `exclude` matches every file in the volumes; narrow its patterns".to_owned()
            }
            Self::NotVerified(cause) => {
                format!("nothing was changed, because the snapshot cannot be read: {}; `--snapshot` chooses another", cause.describe(mask))
            }
            Self::NoImage(cause) => {
                format!("nothing was changed, because the replica could not start again: {}; push that image again, or deploy another version", cause.describe(mask))
            }
            Self::NotSaved(cause) => {
                format!("nothing was changed, because the present data cannot be saved: {}; `--no-save` replaces it without that", cause.describe(mask))
            }
            Self::RestoreNotRecorded => {
                "the cluster has no quorum to record the restore".to_owned()
            }
            Self::VolumeExists(name) => {
                format!("the volume `{name}` exists already; choose another name")
            }
            Self::VolumeIncomplete(name, cause) => {
                format!("{}; the volume `{name}` is incomplete", cause.describe(mask))
            }
            Self::SpaceUnknown => "cannot read the free space".to_owned(),
            Self::NoSpace { needed, free } => {
                format!("a test restore needs {} MB, but the node has {} MB free", needed / 1_000_000, free / 1_000_000)
            }
            Self::SnapshotTooLarge { needed, free } => {
                format!("nothing was changed, because the snapshot needs {} MB more space, and the disk has {} MB free; for sparse or compressed files, `--fresh` tries anyway", needed / 1_000_000, free / 1_000_000)
            }
            Self::TrialExited(code) => format!("without a network, the image exited with code {code}"),
            Self::TrialNotReady => "without a network, the image did not become ready".to_owned(),
            Self::NotChecked(cause) => {
                format!("on the restored data and {}; if it needs other services, `check: {{start: false}}` checks only its files", cause.describe(mask))
            }
            Self::NotLoaded { cause, was_fresh } => {
                let fresh = if *was_fresh { "" } else { "; if the present files are the cause, `--fresh` replaces all of them" };
                format!("no file was changed, because the dump cannot be loaded: {}{fresh}; only if `load` needs the network, use `--online`", cause.describe(mask))
            }
            Self::LoadHadNoEffect(error) => {
                format!("`load` exited with 0, but `dump` shows no change; it must pass the data to the running server. {}", error.masked(mask)).trim_end_matches(['.', ' ']).to_owned()
            }
            Self::LoadIgnoredError(error) => format!("`psql` lacks `ON_ERROR_STOP`, and has passed over this: {}", error.masked(mask)),
            Self::Locked(holder) => format!("waiting up to 10 minutes for a lock, which a restore with `--no-save` does not need: {}", holder.masked(mask)),
            Self::NotInDump(replica, source) => {
                format!("no file was changed, because `{source}` is lost, and the dump has none of its files; bring those back, or give them up with `smrctl volume forget {}/{} --volume {}`", replica.group, replica.generated_name(), smr_model::shell_word(source))
            }
            Self::MaybeNotInDump(replica, source) => {
                format!("no file was changed, because `{source}` is lost, and a load in place or with `--online` cannot tell whether the dump has its files; to load it anyway, run `smrctl volume forget {}/{} --volume {}`, and restore again", replica.group, replica.generated_name(), smr_model::shell_word(source))
            }
            Self::LeftIncomplete(cause) => {
                format!("{}. The replica waits for another restore, or for `smrctl volume place` with a copy from `smrctl volume ls`", cause.describe(mask))
            }
            Self::LoadChangedNothing => "`load` has written to none of the volumes".to_owned(),
            Self::SeveralToEmpty => {
                "nothing was changed: the volumes overlap or Docker's disk has no room for copies, so it is unknown which of them to empty; free some space; or delete the database's files, and restore with `--online`".to_owned()
            }
            Self::AfterSave(id, cause) => {
                format!("{}; a restore with `--snapshot {id}` returns to the previous data", cause.describe(mask))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_quoted_loses_its_values_however_deep_it_is() {
        let mut mask = Mask::default();
        mask.add_variable("spec.envs[0]", "PASSWORD=complete");
        let exited = Failure::Exited {
            command: "`after`".to_owned(),
            code: 1,
            error: Quote::new("bad\x1bcomplete"),
        };
        assert_eq!(
            &*Failure::AfterSnapshot("a1".to_owned(), Box::new(exited)).message(&mask),
            "snapshot a1 is complete, but `after` exited with code 1: bad ****** (masked: spec.envs[0])"
        );
    }
}
