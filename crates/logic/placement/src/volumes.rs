//! Places a replica that has not used its volumes yet on the node that already has them.
//!
//! A database must not start empty just because it was renamed or was previously run by another
//! tool. Before a replica without a location record gets a node, its volumes are therefore searched
//! for by engine name:
//!
//! 1. In the records of other replicas (a renamed object, or one that shares the volume).
//! 2. On the engines. The leader writes a [`VolumeSearch`] into the assignment, which has no node
//!    yet. Each node that sees it checks its engine and answers in its list ([`NodeVolumes`]). Only
//!    then is a node chosen.
//!
//! **Why a search is needed.** A node's last list may predate a recent `docker volume create`. The
//! search is committed after the object, and a node answers with the revision it had seen before
//! checking. An answer with a later revision therefore covers everything that was on that engine
//! when the object was applied. For unavailable nodes the last list is used.
//!
//! If no node has the volume, it is created on one node only: the scheduler sends all replicas that
//! would create it to the same node (`Replica::makes`), even within one decision. If that node
//! fails before the first start, the claims decide (`claim.rs`).

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    Definition, ListedVolume, NodeVolumes, ObjectKey, Reason, ReasonCode, ReplicaKey,
    ReplicaVolumes, ServiceKey, Spec, VolumeOrigin, VolumeScope, VolumeSearch,
    spec::ContainersSpec,
};
use smr_reconcile::{NamedVolume, Objects, has_per_node_volumes, named_volumes};
use smr_state::Revision;

/// Time a live node has to answer a search before its last list is used.
const SEARCH_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);
/// Time to wait for a node's first list before the reason tells the user how to intervene.
const FIRST_LIST_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// A member's state for volume searches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeNode {
    /// Its id.
    pub id: u64,
    /// Its name, for messages.
    pub name: String,
    /// Whether both the node and its engine respond.
    pub is_up: bool,
}

/// The nodes of all known volumes.
#[derive(Debug, Clone, Default)]
pub struct VolumeDirectory {
    /// The `volume` objects.
    pub(crate) objects: BTreeMap<ObjectKey, Definition>,
    /// The volume list of each node.
    lists: BTreeMap<u64, NodeVolumes>,
    /// Nodes of the volumes that replicas have written to, by engine name, object and index.
    recorded: BTreeMap<String, BTreeMap<ServiceKey, BTreeMap<u32, u64>>>,
    /// The replicas that have found a volume to be on shared storage, by engine name.
    shared: BTreeMap<String, BTreeSet<ReplicaKey>>,
}

/// A replica that has no location record for some of its volumes.
#[derive(Debug, Clone, Copy)]
pub struct UnlocatedReplica<'a> {
    /// The replica.
    pub key: &'a ReplicaKey,
    /// Its definition.
    pub definition: &'a Definition,
    /// The node that the object was applied at.
    pub home: u64,
    /// Its search in progress, if any.
    pub search: Option<&'a VolumeSearch>,
    /// Its current node, if it stays there.
    pub node: Option<u64>,
    /// The node that has its other data.
    pub pinned_to: Option<u64>,
}

/// The placement constraints that follow from a replica's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePlacement {
    /// The node that has its data.
    pub data_on: Option<u64>,
    /// Why it cannot be placed yet.
    pub blocked_reason: Option<Reason>,
    /// Volumes that exist nowhere, and that other replicas may be about to create too.
    pub creates_volumes: Vec<String>,
    /// For [`Assignment::unused_volumes`](smr_model::Assignment::unused_volumes).
    pub unused: Vec<String>,
    /// The search that nodes must answer.
    pub search: Option<VolumeSearch>,
    /// Time at which a timeout may change the result.
    pub wake_at: Option<Timestamp>,
}

/// The location of one volume.
enum VolumeLocation {
    /// No node has it.
    Nowhere,
    /// Replicas on several nodes have their own copy, so it pins no other replica.
    Anywhere,
    /// It is on this node.
    On(u64),
    /// It is on these nodes, and a user must choose one.
    Several(Vec<u64>),
    /// It must already exist, but does not.
    Missing,
    /// `nodes` have not answered yet. `never` is one that has never reported a list, once the
    /// deadline `until` has passed.
    Waiting { nodes: Vec<u64>, never_listed: Option<u64>, until: Timestamp },
}

impl Objects for VolumeDirectory {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.objects.get(key)
    }
}

impl VolumeDirectory {
    /// Sets or removes a `volume` object. For an unreadable object, callers keep the previous
    /// value.
    pub fn set_object(&mut self, key: ObjectKey, definition: Option<Definition>) {
        match definition {
            Some(definition) => drop(self.objects.insert(key, definition)),
            None => drop(self.objects.remove(&key)),
        }
    }

    /// Sets or removes a node's volume list.
    pub fn set_list(&mut self, node: u64, list: Option<NodeVolumes>) {
        match list {
            Some(list) => drop(self.lists.insert(node, list)),
            None => drop(self.lists.remove(&node)),
        }
    }

    /// Replaces a replica's location record `before` with `after`.
    pub fn set_record(
        &mut self,
        replica: &ReplicaKey,
        before: Option<&ReplicaVolumes>,
        after: Option<&ReplicaVolumes>,
    ) {
        let object = replica.service();
        let is_shared = |it: &smr_model::LocatedVolume| it.facts.scope == Some(VolumeScope::Shared);
        for volume in before.iter().flat_map(|it| &it.volumes) {
            if self
                .shared
                .get_mut(&volume.source)
                .is_some_and(|it| it.remove(replica) && it.is_empty())
            {
                self.shared.remove(&volume.source);
            }
        }
        for volume in after.iter().flat_map(|it| &it.volumes).filter(|it| is_shared(it)) {
            self.shared.entry(volume.source.clone()).or_default().insert(replica.clone());
        }
        let named = |volumes: &&ReplicaVolumes| {
            // Compose passes a container's anonymous volumes to its successor by name.
            let named =
                volumes.volumes.iter().filter(|it| it.kind != VolumeOrigin::Bind && !is_shared(it));
            named.map(|it| (it.source.clone(), it.node)).collect::<Vec<_>>()
        };
        for (source, _) in before.iter().flat_map(named) {
            let Some(objects) = self.recorded.get_mut(&source) else { continue };
            if let Some(replicas) = objects.get_mut(&object) {
                replicas.remove(&replica.index);
                if replicas.is_empty() {
                    objects.remove(&object);
                }
            }
            if objects.is_empty() {
                self.recorded.remove(&source);
            }
        }
        for (source, node) in after.iter().flat_map(named) {
            let objects = self.recorded.entry(source).or_default();
            objects.entry(object.clone()).or_default().insert(replica.index, node);
        }
    }

    /// Returns a replica's named volumes, except those that are known to be on shared storage.
    fn named(&self, key: &ReplicaKey, definition: &Definition) -> Vec<NamedVolume> {
        let mut named = named_volumes(key, definition, self);
        named.retain(|volume| {
            let users = self.shared.get(&volume.source);
            !users.is_some_and(|users| volume.has_driver || users.contains(key))
        });
        named
    }

    /// Returns whether `after` gives a replica named volumes that `before` did not.
    pub fn gains_volumes(&self, key: &ReplicaKey, before: &Definition, after: &Definition) -> bool {
        let before = self.named(key, before);
        let is_known =
            |volume: &NamedVolume| before.iter().any(|known| known.source == volume.source);
        !self.named(key, after).iter().all(is_known)
    }

    /// Returns whether a definition gives a replica named volumes that it has no record of.
    pub fn has_unused(&self, key: &ReplicaKey, definition: &Definition) -> bool {
        let named = self.named(key, definition);
        named.iter().any(|volume| !self.has_record(key, volume))
    }

    /// Returns the definition's volumes that must exist on one node only and that the replica has
    /// no record of.
    pub(crate) fn unrecorded(&self, key: &ReplicaKey, definition: &Definition) -> Vec<String> {
        let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
        let mut named = self.named(key, definition);
        named.retain(|it| {
            !has_per_node_volumes(spec) && !is_per_node(spec, it) && !self.has_record(key, it)
        });
        named.into_iter().map(|volume| volume.source).collect()
    }

    /// Returns the node on which other replicas have claimed one of these volumes.
    pub(crate) fn claimed_on(
        &self,
        key: &ReplicaKey,
        volumes: &[String],
        nodes: &[VolumeNode],
    ) -> Option<u64> {
        volumes.iter().find_map(|volume| match self.recorded_on(key, volume, false, nodes) {
            VolumeLocation::On(node) => Some(node),
            _ => None,
        })
    }

    /// Returns the node on which a replica has written to a volume.
    pub(crate) fn written_on(&self, writer: &ReplicaKey, volume: &str) -> Option<u64> {
        let replicas =
            self.recorded.get(volume)?.get(&ServiceKey::new(&writer.group, &writer.name));
        replicas?.get(&writer.index).copied()
    }

    /// Returns a node's list entry for a volume.
    pub fn listed(&self, node: u64, volume: &str) -> Option<&ListedVolume> {
        self.lists.get(&node)?.volumes.get(volume)
    }

    /// Determines where a replica without a location record must run. `revision` is the revision up
    /// to which the caller's cache is current.
    pub fn place(
        &self,
        it: UnlocatedReplica<'_>,
        nodes: &[VolumeNode],
        revision: Revision,
        now: Timestamp,
    ) -> VolumePlacement {
        let mut placement = VolumePlacement { data_on: it.pinned_to, ..VolumePlacement::default() };
        let Spec::Containers(spec, _) = &it.definition.spec else { return placement };
        if has_per_node_volumes(spec) {
            return placement;
        }

        let named = self.named(it.key, it.definition);
        if let Some(node) = it.node {
            // The replica is about to use its unrecorded volumes here, so other replicas that would
            // create them must follow it. An existing container proves nothing, since it may be
            // from the previous definition.
            for volume in named {
                if is_per_node(spec, &volume) || self.has_record(it.key, &volume) {
                    continue;
                }
                // The replica was placed here for this volume's data. Pin it, so that a move before
                // its first start does not create a duplicate.
                if placement.data_on.is_none()
                    && self.has_data_on(it.key, &volume.source, node, nodes)
                {
                    placement.data_on = Some(node);
                }
                placement.creates_volumes.push(volume.source);
            }
            return placement;
        }

        let names: Vec<String> = named.iter().map(|volume| volume.source.clone()).collect();
        // A different set of volumes starts a new search.
        let search = match it.search.filter(|search| search.volumes == names) {
            Some(search) => search.clone(),
            None => VolumeSearch { since: now, revision, volumes: names },
        };
        let is_published = it.search == Some(&search);

        let is_per_node = |volume: &NamedVolume| is_per_node(spec, volume);
        let mut locations: BTreeMap<u64, &str> = BTreeMap::new();
        locations.extend(it.pinned_to.map(|node| (node, "")));
        for volume in &named {
            let source = volume.source.as_str();
            let found = match self.recorded_on(it.key, source, is_per_node(volume), nodes) {
                VolumeLocation::Nowhere if is_per_node(volume) && !volume.is_external => {
                    VolumeLocation::Anywhere
                }
                // Treat it like a bind mount: it is on the node where the definition was applied.
                VolumeLocation::Nowhere if volume.is_directory => {
                    let is_member = nodes.iter().any(|node| node.id == it.home);
                    if is_member { VolumeLocation::On(it.home) } else { VolumeLocation::Anywhere }
                }
                VolumeLocation::Nowhere => {
                    self.locate_on_engines(volume, nodes, &search, is_published, now)
                }
                found => found,
            };
            match found {
                VolumeLocation::Anywhere => {}
                VolumeLocation::On(node) => {
                    let known = locations.entry(node).or_insert(source);
                    if known.is_empty() {
                        *known = source;
                    }
                }
                VolumeLocation::Nowhere => placement.creates_volumes.push(source.to_owned()),
                unclear => {
                    if let VolumeLocation::Waiting { until, .. } = &unclear {
                        placement.wake_at = Some(*until).filter(|until| *until > now);
                    }
                    placement.blocked_reason = Some(explain(source, &unclear, nodes));
                    break;
                }
            }
        }

        let mut all = locations.iter();
        if let (None, Some((&first_node, &first)), Some((&second_node, &second))) =
            (&placement.blocked_reason, all.next(), all.next())
        {
            let reason = split_volumes_reason((first_node, first), (second_node, second), nodes);
            placement.blocked_reason = Some(reason);
        }

        if placement.blocked_reason.is_some() {
            placement.data_on = None;
            placement.creates_volumes.clear();
            placement.search = Some(search);
        } else {
            placement.data_on = locations.keys().next().copied();
        }
        placement
    }

    /// Returns whether a node has the volume with data, according to replica records or its own
    /// list.
    fn has_data_on(&self, key: &ReplicaKey, volume: &str, node: u64, nodes: &[VolumeNode]) -> bool {
        match self.recorded_on(key, volume, false, nodes) {
            VolumeLocation::On(owner) => owner == node,
            _ => self
                .listed(node, volume)
                .is_some_and(|it| !it.is_forgotten && it.has_data.unwrap_or(true)),
        }
    }

    /// Returns whether the replica has a location record for this volume.
    fn has_record(&self, key: &ReplicaKey, volume: &NamedVolume) -> bool {
        let objects = self.recorded.get(&volume.source);
        let replicas = objects.and_then(|it| it.get(&key.service()));
        replicas.is_some_and(|it| it.contains_key(&key.index))
    }

    /// Locates a volume from replica records: those of the same object first, then others.
    fn recorded_on(
        &self,
        key: &ReplicaKey,
        source: &str,
        is_per_node: bool,
        nodes: &[VolumeNode],
    ) -> VolumeLocation {
        let own_object = key.service();
        let Some(objects) = self.recorded.get(source) else { return VolumeLocation::Nowhere };
        let is_valid = |node: &u64| {
            let is_forgotten = self.listed(*node, source).is_some_and(|it| it.is_forgotten);
            !is_forgotten && nodes.iter().any(|it| it.id == *node)
        };
        if let Some(replicas) = objects.get(&own_object) {
            // A replica waits for its own data, wherever that is.
            if let Some(node) = replicas.get(&key.index) {
                return VolumeLocation::On(*node);
            }
            if is_per_node {
                return VolumeLocation::Anywhere;
            }
            // New replicas follow the first one; those already running elsewhere stay.
            if let Some(first) = replicas.values().find(|node| is_valid(node)) {
                return VolumeLocation::On(*first);
            }
        }
        let mut all = BTreeSet::new();
        for replicas in objects.values() {
            let of_object: BTreeSet<u64> = replicas.values().copied().filter(&is_valid).collect();
            if is_per_node || of_object.len() > 1 {
                // Each replica has its own volume of this name on a different node. A successor
                // object inherits the volume with the same index.
                let same_index =
                    replicas.get(&key.index).filter(|node| is_per_node && is_valid(node));
                if let Some(node) = same_index {
                    return VolumeLocation::On(*node);
                }
                if of_object.len() > 1 {
                    return VolumeLocation::Anywhere;
                }
            } else {
                all.extend(of_object);
            }
        }
        location_from(all.into_iter().collect())
    }

    /// Locates a volume that no replica has used, from the nodes' lists.
    fn locate_on_engines(
        &self,
        volume: &NamedVolume,
        nodes: &[VolumeNode],
        search: &VolumeSearch,
        is_published: bool,
        now: Timestamp,
    ) -> VolumeLocation {
        // With a single node there is nothing to choose.
        if nodes.len() < 2 && !volume.is_external {
            return VolumeLocation::Nowhere;
        }
        let (mut with_data, mut empty, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        let mut never_listed = None;
        for node in nodes {
            let list = self.lists.get(&node.id).filter(|list| list.revision > 0);
            let listed = self.listed(node.id, &volume.source);
            let saw_search =
                is_published && list.is_some_and(|list| list.revision > search.revision);
            let is_answer = saw_search && listed.is_none_or(|it| it.has_data.is_some());
            let may_answer = node.is_up && now < search.since + SEARCH_TIMEOUT;
            if list.is_none() {
                never_listed = never_listed.or(Some(node.id));
                waiting.push(node.id);
            } else if !is_answer && may_answer {
                waiting.push(node.id);
            }
            match listed.filter(|it| !it.is_forgotten) {
                // If the node did not check, assume that the volume has data.
                Some(it) if it.has_data.unwrap_or(true) => with_data.push(node.id),
                Some(_) => empty.push(node.id),
                None => {}
            }
        }
        if !waiting.is_empty() {
            let until = search.since
                + if never_listed.is_some() { FIRST_LIST_TIMEOUT } else { SEARCH_TIMEOUT };
            let never_listed = never_listed.filter(|_| now >= until);
            return VolumeLocation::Waiting { nodes: waiting, never_listed, until };
        }
        let has_share = |node: &&VolumeNode| {
            self.lists.get(&node.id).is_some_and(|list| list.shared.contains(&volume.source))
        };
        let sharing: Vec<&VolumeNode> = nodes.iter().filter(has_share).collect();
        match location_from(with_data) {
            VolumeLocation::Nowhere if !sharing.is_empty() => {
                // An engine that does not know the volume would create a local one with its name.
                let node = sharing.iter().find(|node| node.is_up).unwrap_or(&sharing[0]);
                let is_everywhere = volume.has_driver || sharing.len() == nodes.len();
                if is_everywhere { VolumeLocation::Anywhere } else { VolumeLocation::On(node.id) }
            }
            VolumeLocation::Nowhere if volume.is_external => match empty.first() {
                Some(node) => VolumeLocation::On(*node),
                None => VolumeLocation::Missing,
            },
            found => found,
        }
    }
}

/// Returns whether replicas that a strategy places on different nodes each get their own volume of
/// this name.
fn is_per_node(spec: &ContainersSpec, volume: &NamedVolume) -> bool {
    let is_spread =
        (spec.placement.is_some() || spec.members.is_some()) && spec.replica_count() > 1;
    is_spread && !volume.is_shared && !volume.is_per_replica
}

/// Explains that a replica has data on two nodes. An empty volume name stands for its other data.
fn split_volumes_reason(first: (u64, &str), second: (u64, &str), nodes: &[VolumeNode]) -> Reason {
    let describe = |(node, volume): (u64, &str)| match volume {
        "" => format!("other data on {}", name(nodes, node)),
        volume => format!("`{volume}` on {}", name(nodes, node)),
    };
    let message = format!(
        "its volumes are on different nodes: {}, {}; copy one to the other node and remove the original",
        describe(first),
        describe(second)
    );
    Reason::new(ReasonCode::VolumeUnclear, message)
}

fn location_from(nodes: Vec<u64>) -> VolumeLocation {
    match nodes.as_slice() {
        [] => VolumeLocation::Nowhere,
        [node] => VolumeLocation::On(*node),
        _ => VolumeLocation::Several(nodes),
    }
}

fn name(nodes: &[VolumeNode], id: u64) -> String {
    let node = nodes.iter().find(|node| node.id == id);
    node.map_or_else(|| format!("node {id}"), |node| node.name.clone())
}

/// Explains why a replica cannot be placed and how to resolve that.
fn explain(volume: &str, found: &VolumeLocation, nodes: &[VolumeNode]) -> Reason {
    let names = |ids: &[u64]| {
        let names: Vec<String> = ids.iter().take(5).map(|id| name(nodes, *id)).collect();
        let more = if ids.len() > 5 { ", ..." } else { "" };
        format!("{}{more}", names.join(", "))
    };
    let command = format!(
        "run `smrctl volume place {} NODE` to specify which node has the data",
        smr_model::shell_word(volume)
    );
    let (code, message) = match found {
        VolumeLocation::Several(nodes) => {
            let message =
                format!("several nodes have a volume `{volume}`: {}; {command}", names(nodes));
            (ReasonCode::VolumeUnclear, message)
        }
        VolumeLocation::Missing => {
            let message = format!(
                "external volume `{volume}` not found on any node: create it on one with `docker volume create \
                 {volume}`"
            );
            (ReasonCode::VolumeUnclear, message)
        }
        VolumeLocation::Waiting { never_listed: Some(node), .. } => {
            let node = name(nodes, *node);
            let message = format!(
                "{node} has never reported whether it has the volume `{volume}`; {command}, or `smrctl node rm \
                 {node}` if the node is permanently gone"
            );
            (ReasonCode::VolumeSearch, message)
        }
        VolumeLocation::Waiting { nodes, .. } => (
            ReasonCode::VolumeSearch,
            format!("searching for the volume `{volume}` on {}", names(nodes)),
        ),
        VolumeLocation::Nowhere | VolumeLocation::Anywhere | VolumeLocation::On(_) => {
            (ReasonCode::VolumeSearch, format!("searching for the volume `{volume}`"))
        }
    };
    Reason::new(code, message)
}

#[cfg(test)]
mod tests;
