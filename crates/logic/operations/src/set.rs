//! The replicas of a node that share data, and so can only leave it together.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    CopiedVolume, DataSet, Definition, LocatedVolume, MASK, ReplicaKey, ReplicaVolumes, SetMember,
    Spec, VolumeOrigin, VolumeScope,
    spec::{ContainersSpec, Standby},
};
use smr_reconcile::pinning_volumes;

/// One transaction switches them all.
const MAX_MEMBERS: usize = 64;

/// An assigned replica, with its current definition.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    /// The replica.
    pub(crate) member: SetMember,
    /// Its definition.
    pub(crate) definition: Definition,
}

impl Candidate {
    /// Returns the `spec` of its main container.
    pub(crate) fn spec(&self) -> Option<&ContainersSpec> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return None };
        Some(spec)
    }

    pub(crate) fn standby(&self) -> Option<&Standby> {
        self.spec()?.standby.as_deref()
    }

    fn has_host_path(&self, path: &str) -> bool {
        let Spec::Containers(spec, init) = &self.definition.spec else { return false };
        let mut mounts = spec.volumes.iter().chain(init.iter().flat_map(|it| &it.volumes));
        mounts.any(|it| smr_model::is_same_path(&it.host_path, path))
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
    records: &BTreeMap<ReplicaKey, ReplicaVolumes>,
    candidate: &dyn Fn(&ReplicaKey) -> Option<Candidate>,
    is_restricted: &dyn Fn(u64) -> bool,
) -> Result<Option<(u64, DataSet)>, Refusal> {
    let read = |key: &ReplicaKey| {
        let found = candidate(key)?;
        let pins = pinning_volumes(records.get(key)?, &found.definition);
        Some((found, pins))
    };
    let Some(first) = read(replica) else { return Ok(None) };
    let Some(node) = first.1.iter().map(|it| it.0).max_by_key(|it| it.since).map(|it| it.node)
    else {
        return Ok(None);
    };
    let mut members = vec![first];
    let mut seen = BTreeSet::from([replica]);
    let mut next = 0;
    while let Some((_, own)) = members.get(next).filter(|_| members.len() <= MAX_MEMBERS) {
        let own = own.clone();
        for (key, known) in records {
            let is_same = |it: &LocatedVolume| {
                it.node == node && own.iter().any(|own| own.0.source == it.source)
            };
            let other =
                (!seen.contains(key) && known.volumes.iter().any(is_same)).then(|| read(key));
            // Replicas that only read the same path have nothing in common.
            let shares = |(volume, writes): &(&LocatedVolume, bool)| {
                volume.node == node
                    && own.iter().any(|it| it.0.source == volume.source && (it.1 || *writes))
            };
            if let Some(other) = other.flatten().filter(|it| it.1.iter().any(shares)) {
                seen.insert(key);
                members.push(other);
            }
        }
        next += 1;
    }
    if members.len() > MAX_MEMBERS {
        return Err((
            format!("more than {MAX_MEMBERS} replicas share its data"),
            "scale them down first",
        ));
    }
    members.sort_by_key(|(it, _)| (it.standby().is_none(), it.member.key.clone()));
    let mut written = BTreeMap::<CopiedVolume, bool>::new();
    for (member, pins) in &members {
        for (volume, writes) in pins {
            check(member, volume, node, is_restricted(node))?;
            let is_directory = volume.kind == VolumeOrigin::Bind;
            let copied = CopiedVolume { source: volume.source.clone(), is_directory };
            *written.entry(copied).or_default() |= *writes || !is_directory;
        }
    }
    let (volumes, read): (Vec<_>, Vec<_>) = written.into_iter().partition(|it| it.1);
    let mut set = DataSet {
        userns_mode: members[0]
            .0
            .spec()
            .map(|it| it.engine.userns_mode.clone())
            .unwrap_or_default(),
        members: members.into_iter().map(|it| it.0.member).collect(),
        volumes: volumes.into_iter().map(|it| it.0).collect(),
        read_paths: read.into_iter().map(|it| it.0.source).collect(),
    };
    if let Some(inner) = set.sources().find(|path| set.encloses(path)) {
        return Err((
            format!("`{inner}` is inside another of its host directories"),
            "mount only the outer one, or move it by hand",
        ));
    }
    set.read_paths = set.read_paths.iter().filter(|path| !set.encloses(path)).cloned().collect();
    Ok(Some((node, set)))
}

fn check(
    member: &Candidate,
    volume: &LocatedVolume,
    node: u64,
    is_restricted: bool,
) -> Result<(), Refusal> {
    let source = &volume.source;
    let is_doubtful = volume.kind == VolumeOrigin::Bind
        && (source.contains(MASK) || (is_restricted && !member.has_host_path(source)));
    Err(if volume.node != node {
        (
            format!("`{source}` is on another node than the rest of its data"),
            "see `smrctl volume ls`",
        )
    } else if volume.facts.scope == Some(VolumeScope::Shared) {
        (format!("`{source}` is on shared storage, and pins its replica"), "mark it as `movable`")
    } else if volume.facts.is_incoming {
        (format!("the restore of `{source}` is not complete"), "see `smrctl operation ls`")
    } else if is_doubtful {
        (
            format!("the host path at `{}` comes from a template", volume.mount_point),
            "write the path itself",
        )
    } else {
        return Ok(());
    })
}
