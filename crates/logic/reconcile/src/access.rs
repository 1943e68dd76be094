//! The one decision whether a container may use its volumes, at its start and while it runs.

use std::{collections::BTreeSet, sync::Arc};

use smr_model::{CopyState, Mount, MountKind, Reason, ReasonCode, ReplicaKey};

/// What a container may do with its volumes. The strictest comes first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// It may neither start nor keep running.
    MustStop(Cause),
    /// It may keep running, but not start.
    NoStart(Cause),
    /// It may start and run.
    Allowed,
}

impl Access {
    /// Returns why the container may not start.
    pub fn cause(self) -> Option<Cause> {
        match self {
            Self::MustStop(cause) | Self::NoStart(cause) => Some(cause),
            Self::Allowed => None,
        }
    }
}

/// What a container does for its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerKind {
    /// The main or init container.
    Replica,
    /// The main container of an earlier definition, which serves until its successor can start.
    Outdated,
    /// The run of a job, or `smrctl run`.
    OneOff,
    /// The helper of a backup, a move or a standby's update. It only reads.
    Reader,
    /// The helper of a restore.
    Restorer,
}

/// Why the use of a volume is restricted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// A restore has begun to replace this replica's volume with this name.
    IncompleteRestore(ReplicaKey, String),
    /// The project is being restored, or a restore has left a mixture of restored and present data.
    ProjectRestore,
    /// An operation needs the writers stopped.
    OperationStops,
    /// An operation pauses the writers.
    OperationPauses,
    /// This node has only a copy.
    OnlyCopy {
        /// The first replica whose data it is.
        of: ReplicaKey,
        /// The name or path of the volume.
        source: String,
        /// The state of the copy.
        state: CopyState,
        /// The name of this node.
        node: String,
    },
    /// A standby has yet to apply its journal, with the error of the last attempt.
    TakingOver(Option<String>),
    /// A fence says that the local keyspace may lack a switch to another node, or a restore.
    MayHaveMoved,
    /// The node has just started, and the replica may have failed over.
    QuorumUnconfirmed,
    /// The node has no quorum, so the replica is about to fail over.
    QuorumLost,
    /// The replica has taken its data to another node, or was removed.
    ReplicaLeft,
    /// The data is on another node.
    DataElsewhere(Reason),
    /// Another object, such as this one before a rename, still writes to the volume.
    OtherWriter(Reason),
    /// Another node has yet to stop the replica.
    Handover(Reason),
}

/// The volumes and host paths that a restriction is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sources {
    /// These, however they are mounted, and the writable host paths above and below them.
    Mounted(BTreeSet<String>),
    /// The listed volumes and host paths. Read-only mounts of host paths, such as a monitoring agent's, are exempt.
    Data(BTreeSet<String>),
    /// All volumes and writable host paths.
    AllData,
}

/// A cause, and the containers that it concerns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restriction {
    /// Why access is restricted.
    pub cause: Cause,
    /// It concerns all containers of this replica.
    pub replica: Option<ReplicaKey>,
    /// It concerns all containers that mount one of these.
    pub sources: Sources,
}

/// All that restricts the containers of one replica. Of equally strict causes, the first is shown.
#[derive(Debug, Clone, Default)]
pub struct DataFacts {
    /// The restrictions on the node's volumes.
    pub of_node: Arc<[Restriction]>,
    /// The causes that come from the replica's own situation.
    pub of_replica: Vec<Cause>,
}

/// Decides what a container of `replica` may do with these mounts.
pub fn access(
    mounts: &[&Mount],
    replica: &ReplicaKey,
    kind: ContainerKind,
    facts: &DataFacts,
) -> Access {
    let of_node = facts.of_node.iter().filter_map(|restriction| {
        let is_own = restriction.replica.as_ref() == Some(replica);
        let applies = is_own || mounts.iter().any(|mount| restriction.sources.covers(mount));
        applies.then(|| effect(&restriction.cause, kind, is_own))
    });
    let of_replica = facts.of_replica.iter().map(|cause| effect(cause, kind, true));
    let strictest = of_node.chain(of_replica).min_by_key(|access| match access {
        Access::MustStop(_) => 0,
        Access::NoStart(_) => 1,
        Access::Allowed => 2,
    });
    strictest.unwrap_or(Access::Allowed)
}

/// Returns what one cause means for a container. `is_own` says that it comes from the same replica.
fn effect(cause: &Cause, kind: ContainerKind, is_own: bool) -> Access {
    use ContainerKind::{OneOff, Outdated, Reader, Restorer};
    match (cause, kind) {
        // A helper is exempt from what it has caused.
        (Cause::OperationStops | Cause::OperationPauses, Reader | Restorer) if is_own => {
            Access::Allowed
        }
        (Cause::IncompleteRestore(..) | Cause::ProjectRestore, Restorer) => Access::Allowed,
        (Cause::ProjectRestore, _) => Access::MustStop(cause.clone()),
        // These are about the volumes of the new definition.
        (Cause::DataElsewhere(_) | Cause::OtherWriter(_), Outdated) => Access::Allowed,
        // Backups must continue until a user has decided between two writers.
        (Cause::OtherWriter(_), Reader) => Access::Allowed,
        // The replica's own containers follow the handover.
        (Cause::ReplicaLeft, OneOff | Restorer) => Access::MustStop(cause.clone()),
        (Cause::ReplicaLeft, _) => Access::Allowed,
        // These stop writers.
        (Cause::OperationStops | Cause::QuorumLost, Reader) => Access::NoStart(cause.clone()),
        (Cause::OperationStops | Cause::QuorumLost | Cause::IncompleteRestore(..), _) => {
            Access::MustStop(cause.clone())
        }
        _ => Access::NoStart(cause.clone()),
    }
}

impl Sources {
    /// Returns whether a mount is one of them.
    pub fn covers(&self, mount: &Mount) -> bool {
        let source = mount.source.trim_end_matches('/');
        let is_data =
            mount.kind == MountKind::Volume || (mount.kind == MountKind::Bind && !mount.read_only);
        match self {
            Self::Mounted(sources) => {
                sources.contains(source)
                    || (is_data && sources.iter().any(|it| is_nested(source, it)))
            }
            Self::Data(sources) => is_data && sources.contains(source),
            Self::AllData => is_data,
        }
    }
}

/// Returns whether a mounted host path is below or above another. One that mounts a part of the
/// operating system, such as `/`, is not there for that data.
fn is_nested(mounted: &str, other: &str) -> bool {
    let is_below = |inner: &str, outer: &str| {
        outer.starts_with('/')
            && inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'))
    };
    (is_below(mounted, other) || is_below(other, mounted))
        && !smr_model::is_system_path(mounted, true)
}

impl Cause {
    /// Returns the code and the message for a status.
    pub fn reason(&self) -> Reason {
        match self {
            Self::IncompleteRestore(replica, source) => Reason::new(
                ReasonCode::DataBusy,
                format!(
                    "the restore of `{source}` for {}/{} is not complete; see `smrctl operation ls`",
                    replica.group,
                    replica.generated_name()
                ),
            ),
            Self::ProjectRestore => Reason::new(
                ReasonCode::DataBusy,
                "the restore of its project is not complete; see `smrctl operation ls`",
            ),
            Self::OperationStops | Self::OperationPauses => Reason::new(
                ReasonCode::DataBusy,
                "its data is being copied or restored; see `smrctl operation ls`",
            ),
            Self::OnlyCopy { of, source, state, node } => Reason::new(
                ReasonCode::DataBusy,
                format!(
                    "`{source}` on this node is only a copy ({}) of the data of {}; \
                     `smrctl volume ls` shows where that is, and whether this is its last copy; \
                     `smrctl volume place {} {node}` makes it the data",
                    state.as_str(),
                    of.generated_name(),
                    smr_model::shell_word(source)
                ),
            ),
            Self::TakingOver(None) => {
                Reason::new(ReasonCode::DataBusy, "its standby is taking over")
            }
            Self::TakingOver(Some(error)) => Reason::new(
                ReasonCode::DataBusy,
                format!(
                    "its standby cannot take over: {error}; `smrctl volume place` returns to the old copy, and \
                     `smrctl volume restore` uses a backup"
                ),
            ),
            Self::MayHaveMoved => Reason::new(
                ReasonCode::DataBusy,
                "its data may have gone to another node, so it waits until the cluster says where that is",
            ),
            Self::QuorumUnconfirmed => Reason::new(
                ReasonCode::NoQuorum,
                "it may have failed over, so it waits until the cluster confirms that it runs nowhere else",
            ),
            Self::QuorumLost => Reason::new(
                ReasonCode::QuorumLost,
                "its node has no quorum or counts as down, so another may write to its data",
            ),
            Self::ReplicaLeft => Reason::new(ReasonCode::NotHere, "its replica has left this node"),
            Self::DataElsewhere(reason) | Self::OtherWriter(reason) | Self::Handover(reason) => {
                reason.clone()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ContainerKind::*, *};

    fn key(name: &str) -> ReplicaKey {
        ReplicaKey::new("g", name, 1)
    }

    fn mount(kind: MountKind, source: &str, read_only: bool) -> Mount {
        Mount { kind, source: source.to_owned(), read_only, ..Mount::default() }
    }

    fn on_data(cause: Cause, owner: &str) -> Restriction {
        Restriction {
            cause,
            replica: Some(key(owner)),
            sources: Sources::Mounted(["data".to_owned()].into()),
        }
    }

    #[test]
    fn every_cause_with_every_kind_of_container() {
        let reason = || Reason::new(ReasonCode::VolumeInUse, "");
        let copy = Cause::OnlyCopy {
            of: key("db"),
            source: String::new(),
            state: CopyState::Old,
            node: String::new(),
        };
        for (cause, owner, expected) in [
            (Cause::IncompleteRestore(key("db"), String::new()), "db", "stop stop stop stop run"),
            (Cause::ProjectRestore, "other", "stop stop stop stop run"),
            (Cause::OperationStops, "db", "stop stop stop run run"),
            (Cause::OperationStops, "other", "stop stop stop wait stop"),
            (Cause::OperationPauses, "db", "wait wait wait run run"),
            (Cause::OperationPauses, "other", "wait wait wait wait wait"),
            (copy, "db", "wait wait wait wait wait"),
            (Cause::TakingOver(None), "db", "wait wait wait wait wait"),
            (Cause::MayHaveMoved, "db", "wait wait wait wait wait"),
            (Cause::QuorumUnconfirmed, "db", "wait wait wait wait wait"),
            (Cause::QuorumLost, "db", "stop stop stop wait stop"),
            (Cause::ReplicaLeft, "db", "run run stop run stop"),
            (Cause::DataElsewhere(reason()), "db", "wait run wait wait wait"),
            (Cause::OtherWriter(reason()), "db", "wait run wait run wait"),
            (Cause::Handover(reason()), "db", "wait wait wait wait wait"),
        ] {
            let facts = DataFacts {
                of_node: [on_data(cause.clone(), owner)].into(),
                of_replica: Vec::new(),
            };
            let data = mount(MountKind::Volume, "data", false);
            let found = [Replica, Outdated, OneOff, Reader, Restorer].map(|kind| {
                assert_eq!(access(&[], &key("web"), kind, &facts), Access::Allowed);
                match access(&[&data], &key("db"), kind, &facts) {
                    Access::MustStop(_) => "stop",
                    Access::NoStart(_) => "wait",
                    Access::Allowed => "run",
                }
            });
            assert_eq!(found.join(" "), expected, "{cause:?} of {owner}");
        }
    }

    #[test]
    fn the_strictest_cause_wins() {
        let of_node = [on_data(Cause::OperationPauses, "db")].into();
        let facts = DataFacts { of_node, of_replica: vec![Cause::QuorumLost] };
        assert_eq!(access(&[], &key("db"), OneOff, &facts), Access::MustStop(Cause::QuorumLost));
    }

    #[test]
    fn a_host_path_that_is_only_read_is_no_data() {
        let mounts = [
            mount(MountKind::Bind, "/srv/", true),
            mount(MountKind::Bind, "/srv", false),
            mount(MountKind::Volume, "data", true),
            mount(MountKind::Tmpfs, "", false),
        ];
        let covered = |sources: Sources| mounts.each_ref().map(|mount| sources.covers(mount));
        assert_eq!(
            covered(Sources::Mounted(["/srv".to_owned()].into())),
            [true, true, false, false]
        );
        assert_eq!(covered(Sources::Data(["/srv".to_owned()].into())), [false, true, false, false]);
        assert_eq!(covered(Sources::AllData), [false, true, true, false]);
    }

    #[test]
    fn an_operation_covers_the_writers_above_and_below_a_host_path() {
        let sources = Sources::Mounted(["/srv/app".to_owned()].into());
        let covers = |source: &str, read_only| {
            let source = source.to_owned();
            sources.covers(&Mount { kind: MountKind::Bind, source, read_only, ..Mount::default() })
        };
        assert!(covers("/srv/app/mysql", false) && covers("/srv/", false));
        assert!(
            !covers("/srv/app/mysql", true) && !covers("/srv/apple", false) && !covers("/", false)
        );
    }
}
