//! The replicas of a node that share data, and so can only leave it together.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    CopiedVolume, DataSet, Definition, LocatedVolume, MASK, ReplicaKey, ReplicaVolumes, SetMember,
    Spec, VolumeOrigin, VolumeScope,
    spec::{ContainersSpec, Standby},
};
use smr_reconcile::{is_mounted_by, pinning_volumes};

/// The most replicas in a set, because one transaction switches them all.
const MAX_MEMBERS: usize = 64;

/// A replica, with its current definition.
#[derive(Debug, Clone)]
pub(crate) struct DefinedReplica {
    /// The replica.
    pub(crate) member: SetMember,
    /// Its definition.
    pub(crate) definition: Definition,
}

impl DefinedReplica {
    /// Returns the `spec` of its main container.
    pub(crate) fn spec(&self) -> Option<&ContainersSpec> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return None };
        Some(spec)
    }

    pub(crate) fn standby(&self) -> Option<&Standby> {
        self.spec()?.standby.as_deref()
    }

    /// Returns whether it asks to be in one set with the other data of its project.
    pub(crate) fn wants_project_set(&self) -> bool {
        self.standby().is_some_and(|it| it.together)
    }

    /// Returns whether it is scaled to 0, and stays in its project's set so that its data keeps a standby.
    pub(crate) fn is_dormant(&self) -> bool {
        self.wants_project_set()
            && self.member.key.index == 1
            && self.spec().is_some_and(|it| it.replica_count() == 0)
    }

    pub(crate) fn has_host_path(&self, path: &str) -> bool {
        let Spec::Containers(spec, init) = &self.definition.spec else { return false };
        let mut mounts = spec.volumes.iter().chain(init.iter().flat_map(|it| &it.volumes));
        mounts.any(|mount| smr_model::is_same_path(&mount.host_path, path))
    }
}

/// What a set has besides the replicas that write to the same data, and their current mounts.
#[derive(Debug, Default)]
pub(crate) struct Extras {
    /// Volumes of earlier releases, which a rollback needs.
    pub(crate) sources: BTreeSet<String>,
    /// Replicas that no shared record leads to: those that only read a volume, and those of the project.
    pub(crate) members: Vec<ReplicaKey>,
}

impl Extras {
    /// Keeps the volumes of an earlier set, even if a release has dropped them since.
    pub(crate) fn keeping(set: &DataSet) -> Self {
        Self { sources: set.sources().map(str::to_owned).collect(), members: Vec::new() }
    }

    /// Keeps the replicas of a set.
    pub(crate) fn with_members_of(mut self, set: &DataSet) -> Self {
        self.members.extend(set.members.iter().map(|it| it.key.clone()));
        self
    }
}

/// Why something cannot be done, and what to do instead.
pub(crate) type Refusal = (String, &'static str);

/// Returns the node that has a replica's data, and its set; `None` if nothing pins the replica.
///
/// `candidate` returns `None` for a replica that is not assigned. A restricted worker writes its own
/// records, so `is_restricted` tells whose host paths must be those of the definitions.
pub(crate) fn data_set(
    replica: &ReplicaKey,
    extras: &Extras,
    records: &BTreeMap<ReplicaKey, ReplicaVolumes>,
    candidate: &dyn Fn(&ReplicaKey) -> Option<DefinedReplica>,
    is_restricted: &dyn Fn(u64) -> bool,
) -> Result<Option<(u64, DataSet)>, Refusal> {
    let is_in_use = |volume: &LocatedVolume| {
        records.iter().any(|(key, known)| {
            let mut namesakes = known
                .volumes
                .iter()
                .filter(|it| it.node == volume.node && it.source == volume.source);
            namesakes
                .any(|it| candidate(key).is_some_and(|user| is_mounted_by(it, &user.definition)))
        })
    };

    let no_record = ReplicaVolumes::default();
    let load = |key: &ReplicaKey| {
        let replica = candidate(key)?;
        let known = records.get(key).unwrap_or(&no_record);
        let mut pins = pinning_volumes(known, &replica.definition);
        for volume in known.volumes.iter().filter(|it| extras.sources.contains(&it.source)) {
            let is_beside =
                pins.iter().all(|(pin, _)| pin.node == volume.node && pin.source != volume.source);
            if is_beside && !is_in_use(volume) {
                pins.push((volume, true));
            }
        }
        Some(Pinned { replica, pins })
    };

    let Some(first) = load(replica) else { return Ok(None) };
    let newest = first.pins.iter().map(|(volume, _)| volume).max_by_key(|it| it.since);
    let Some(node) = newest.map(|it| it.node) else { return Ok(None) };

    let mut members = vec![first];
    let mut seen = BTreeSet::from([replica]);
    members.extend(extras.members.iter().filter(|key| seen.insert(key)).filter_map(load));
    let mut next = 0;
    while let Some(member) = members.get(next) {
        let is_namesake = |volume: &LocatedVolume| {
            volume.node == node && member.pins.iter().any(|(own, _)| own.source == volume.source)
        };
        let mut joined = Vec::new();
        for (key, known) in records {
            // Loading decrypts, so the records are compared first.
            if !seen.contains(key)
                && known.volumes.iter().any(is_namesake)
                && let Some(other) = load(key).filter(|other| member.shares_data(other, node))
            {
                seen.insert(key);
                joined.push(other);
            }
        }
        members.extend(joined);
        if members.len() > MAX_MEMBERS {
            return Err((
                format!("more than {MAX_MEMBERS} replicas share its data"),
                "scale them down first",
            ));
        }
        next += 1;
    }

    // Copies and runs are stored under the first replica, so a project's new service must not take that place.
    members.sort_by_key(|Pinned { replica, pins }| {
        let seniority = replica
            .wants_project_set()
            .then(|| (replica.is_dormant(), pins.iter().map(|(it, _)| it.since).min()));
        (pins.is_empty(), replica.standby().is_none(), seniority, replica.member.key.clone())
    });
    for Pinned { replica, pins } in &members {
        for (volume, _) in pins {
            check_copyable(replica, volume, node, is_restricted(node))?;
        }
    }
    Ok(Some((node, set_of(members)?)))
}

/// A replica, and the volumes that pin it, each with whether it writes to that.
struct Pinned<'a> {
    replica: DefinedReplica,
    pins: Vec<(&'a LocatedVolume, bool)>,
}

impl Pinned<'_> {
    /// Replicas that only read the same path have nothing in common.
    fn shares_data(&self, other: &Self, node: u64) -> bool {
        other.pins.iter().filter(|(theirs, _)| theirs.node == node).any(|(theirs, they_write)| {
            self.pins
                .iter()
                .any(|(ours, we_write)| ours.source == theirs.source && (*we_write || *they_write))
        })
    }
}

/// All volumes are copied, but only those host directories that a member writes to.
fn set_of(members: Vec<Pinned<'_>>) -> Result<DataSet, Refusal> {
    let mut copied = BTreeSet::new();
    let mut read_paths = BTreeSet::new();
    for (volume, is_written) in members.iter().flat_map(|it| &it.pins) {
        let is_directory = volume.kind == VolumeOrigin::Bind;
        if *is_written || !is_directory {
            copied.insert(CopiedVolume { source: volume.source.clone(), is_directory });
        } else {
            read_paths.insert(volume.source.clone());
        }
    }
    let set = DataSet {
        userns_mode: members[0]
            .replica
            .spec()
            .map(|it| it.engine.userns_mode.clone())
            .unwrap_or_default(),
        members: members.into_iter().map(|it| it.replica.member).collect(),
        volumes: copied.into_iter().collect(),
        read_paths: Vec::new(),
    };
    if let Some(inner) = set.sources().find(|path| set.encloses(path)) {
        return Err((
            format!("`{inner}` is inside another of its host directories"),
            "mount only the outer one, or move it by hand",
        ));
    }
    read_paths.retain(|path| !set.encloses(path) && set.sources().all(|source| source != path));
    Ok(DataSet { read_paths: read_paths.into_iter().collect(), ..set })
}

fn check_copyable(
    member: &DefinedReplica,
    volume: &LocatedVolume,
    node: u64,
    is_restricted: bool,
) -> Result<(), Refusal> {
    let source = &volume.source;
    let is_templated_path = volume.kind == VolumeOrigin::Bind
        && (source.contains(MASK)
            || (is_restricted
                && is_mounted_by(volume, &member.definition)
                && !member.has_host_path(source)));
    Err(if volume.node != node {
        (
            format!("`{source}` is on another node than the rest of its data"),
            "see `smrctl volume ls`",
        )
    } else if volume.facts.scope == Some(VolumeScope::Shared) {
        (format!("`{source}` is on shared storage, and pins its replica"), "mark it as `movable`")
    } else if volume.facts.is_incoming {
        (format!("the restore of `{source}` is not complete"), "see `smrctl operation ls`")
    } else if is_templated_path {
        (
            format!("the host path at `{}` comes from a template", volume.mount_point),
            "write the path itself",
        )
    } else {
        return Ok(());
    })
}
