//! Where a replica goes that has used none of its volumes yet: to the node that has them already.
//!
//! A database must not begin anew because it has another name, or because another tool ran it before. So before a replica
//! without a record of its data gets a node, its volumes are looked for by the names that engines know:
//!
//! 1. in the records of other replicas (an object that was renamed, or that shares the volume);
//! 2. on the engines. The leader writes a [`VolumeSearch`] into the assignment, which has no node yet. Each node that sees it
//!    looks at its engine and answers in its list ([`NodeVolumes`]). Only then a node is chosen.
//!
//! **Why in this order.** The assignment with the search is committed after the object, and a node answers with the revision
//! it knew before it looked. An answer from a later revision therefore counts everything that was on that engine when the
//! object was applied; a list that was merely the last one may be older than `docker volume create`. Nodes that are away
//! are answered for by their last list. When nobody has the volume, it is made on one node only: the scheduler takes
//! all that would make it to the same node (`Replica::makes`), also within one decision. If that node fails before the
//! first start, the claims decide (`claim.rs`).

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    Definition, ListedVolume, NodeVolumes, ObjectKey, Reason, ReplicaKey, ReplicaVolumes, Spec,
    VolumeOrigin, VolumeSearch, spec::ContainersSpec,
};
use smr_reconcile::{NamedVolume, Objects, named_volumes};
use smr_state::Revision;

use crate::GroupName;

/// Code of the reason of a replica whose volumes are being searched.
pub const VOLUME_SEARCH: &str = "VolumeSearch";
/// Code of the reason of a replica that waits for `smrctl volume place`.
pub const VOLUME_UNCLEAR: &str = "VolumeUnclear";

/// So long a node that is up may take to answer; then its last list counts.
const ANSWER: SignedDuration = SignedDuration::from_secs(10);
/// So long a node that has never given a list is merely waited for; then the user is told what to do.
const FIRST_LIST: SignedDuration = SignedDuration::from_secs(30);

/// A member, as far as volumes are concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeNode {
    /// Its id.
    pub id: u64,
    /// Its name, for messages.
    pub name: String,
    /// Whether node and engine answer.
    pub is_up: bool,
    /// Whether its version says which volumes it has. Older ones are not asked, so that a cluster goes on with them.
    pub lists: bool,
}

/// The nodes of all known volumes.
#[derive(Debug, Clone, Default)]
pub struct VolumeDirectory {
    /// The `volume` objects.
    objects: BTreeMap<ObjectKey, Definition>,
    /// What nodes say that their engines have.
    lists: BTreeMap<u64, NodeVolumes>,
    /// Nodes of volumes that replicas have written to: by the name on the engine, object and index.
    recorded: BTreeMap<String, BTreeMap<GroupName, BTreeMap<u32, u64>>>,
}

/// A replica without a record of some of its volumes.
#[derive(Debug, Clone, Copy)]
pub struct Newcomer<'a> {
    /// The replica.
    pub key: &'a ReplicaKey,
    /// Its definition.
    pub definition: &'a Definition,
    /// The node that the object was applied at.
    pub home: u64,
    /// The search that was begun for it.
    pub search: Option<&'a VolumeSearch>,
    /// The node that it has already, if it stays there.
    pub node: Option<u64>,
    /// The node that has other data of it.
    pub bound: Option<u64>,
}

/// What follows for its placement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeVerdict {
    /// The node that has its data.
    pub data_on: Option<u64>,
    /// Why it cannot be placed yet.
    pub hold: Option<Reason>,
    /// Volumes that nobody has, and that others may be about to make too.
    pub makes: Vec<String>,
    /// For [`Assignment::unused_volumes`](smr_model::Assignment::unused_volumes).
    pub unused: Vec<String>,
    /// What nodes are to look for.
    pub search: Option<VolumeSearch>,
    /// When time alone changes the answer.
    pub wake_at: Option<Timestamp>,
}

/// Where one volume is.
enum Found {
    /// Nobody has it.
    Nowhere,
    /// Replicas on several nodes have one each: it binds nobody else.
    Anywhere,
    /// There.
    On(u64),
    /// On these nodes, and only a user knows which of them is meant.
    Several(Vec<u64>),
    /// It has to exist, and does not.
    Missing,
    /// These nodes have not answered yet; whether one of them never gave a list, and when this is looked at again.
    Waiting { nodes: Vec<u64>, never: Option<u64>, until: Timestamp },
}

impl Objects for VolumeDirectory {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        self.objects.get(key)
    }
}

impl VolumeDirectory {
    /// Knows a `volume` object as it is now; one that cannot be read stays what it was.
    pub fn set_object(&mut self, key: ObjectKey, definition: Option<Definition>) {
        match definition {
            Some(definition) => drop(self.objects.insert(key, definition)),
            None => drop(self.objects.remove(&key)),
        }
    }

    /// Knows what a node says that its engine has.
    pub fn set_list(&mut self, node: u64, list: Option<NodeVolumes>) {
        match list {
            Some(list) => drop(self.lists.insert(node, list)),
            None => drop(self.lists.remove(&node)),
        }
    }

    /// Knows where the data of a replica are, instead of what was known `before`.
    pub fn set_record(
        &mut self,
        replica: &ReplicaKey,
        before: Option<&ReplicaVolumes>,
        after: Option<&ReplicaVolumes>,
    ) {
        let object = (replica.group.clone(), replica.name.clone());
        let named = |volumes: &&ReplicaVolumes| {
            let named = volumes.volumes.iter().filter(|it| it.kind == VolumeOrigin::Volume);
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

    /// Whether a definition gives a replica named volumes that the one before it did not.
    pub fn has_others(&self, key: &ReplicaKey, before: &Definition, after: &Definition) -> bool {
        let before = named_volumes(key, before, self);
        let is_known =
            |volume: &NamedVolume| before.iter().any(|known| known.source == volume.source);
        !named_volumes(key, after, self).iter().all(is_known)
    }

    /// Whether a definition gives a replica named volumes that it has no record of.
    pub fn has_unused(&self, key: &ReplicaKey, definition: &Definition) -> bool {
        let named = named_volumes(key, definition, self);
        named.iter().any(|volume| !self.has_record(key, volume))
    }

    /// The volumes of a definition that must exist on one node only, and that the replica has no record of.
    pub(crate) fn unrecorded(&self, key: &ReplicaKey, definition: &Definition) -> Vec<String> {
        let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
        let mut named = named_volumes(key, definition, self);
        named
            .retain(|it| !keeps_one_each(spec) && !is_apart(spec, it) && !self.has_record(key, it));
        named.into_iter().map(|volume| volume.source).collect()
    }

    /// The node on which other replicas have claimed one of these volumes.
    pub(crate) fn claimed_on(
        &self,
        key: &ReplicaKey,
        volumes: &[String],
        nodes: &[VolumeNode],
    ) -> Option<u64> {
        volumes.iter().find_map(|volume| match self.recorded_on(key, volume, false, nodes) {
            Found::On(node) => Some(node),
            _ => None,
        })
    }

    /// What a node says of a volume.
    pub fn listed(&self, node: u64, volume: &str) -> Option<&ListedVolume> {
        self.lists.get(&node)?.volumes.get(volume)
    }

    /// Where a replica goes that has no record of its data. `revision` is the one up to which the keyspace is known.
    pub fn place(
        &self,
        it: Newcomer<'_>,
        nodes: &[VolumeNode],
        revision: Revision,
        now: Timestamp,
    ) -> VolumeVerdict {
        let mut verdict = VolumeVerdict { data_on: it.bound, ..VolumeVerdict::default() };
        let Spec::Containers(spec, _) = &it.definition.spec else { return verdict };
        if keeps_one_each(spec) {
            return verdict;
        }
        let named = named_volumes(it.key, it.definition, self);
        if let Some(node) = it.node {
            // It is about to use those that it has no record of: others that would create them follow it. That it has a
            // container there already does not count, for that may be the one of its former definition.
            for volume in named {
                if is_apart(spec, &volume) || self.has_record(it.key, &volume) {
                    continue;
                }
                // It came for the sake of what is in it, and must not create it a second time if it moves before it starts.
                if verdict.data_on.is_none() && self.is_there(it.key, &volume.source, node, nodes) {
                    verdict.data_on = Some(node);
                }
                verdict.makes.push(volume.source);
            }
            return verdict;
        }
        let names: Vec<String> = named.iter().map(|volume| volume.source.clone()).collect();
        // Another search than the one that was answered begins anew.
        let search = match it.search.filter(|search| search.volumes == names) {
            Some(search) => search.clone(),
            None => VolumeSearch { since: now, revision, volumes: names },
        };
        let is_begun = it.search == Some(&search);
        let is_apart = |volume: &NamedVolume| is_apart(spec, volume);
        let mut places: BTreeMap<u64, &str> = BTreeMap::new();
        places.extend(it.bound.map(|node| (node, "")));
        for volume in &named {
            let source = volume.source.as_str();
            let found = match self.recorded_on(it.key, source, is_apart(volume), nodes) {
                Found::Nowhere if is_apart(volume) && !volume.is_external => Found::Anywhere,
                // As a directory that is mounted by its path: where the definition was applied.
                Found::Nowhere if volume.is_directory => {
                    let is_member = nodes.iter().any(|node| node.id == it.home);
                    if is_member { Found::On(it.home) } else { Found::Anywhere }
                }
                Found::Nowhere => self.engine_of(volume, nodes, &search, is_begun, now),
                found => found,
            };
            match found {
                Found::Anywhere => {}
                Found::On(node) => {
                    let known = places.entry(node).or_insert(source);
                    if known.is_empty() {
                        *known = source;
                    }
                }
                Found::Nowhere => verdict.makes.push(source.to_owned()),
                unclear => {
                    if let Found::Waiting { until, .. } = &unclear {
                        verdict.wake_at = Some(*until).filter(|until| *until > now);
                    }
                    verdict.hold = Some(explain(source, &unclear, nodes));
                    break;
                }
            }
        }
        let mut all = places.iter();
        if let (None, Some((one, first)), Some((other, second))) =
            (&verdict.hold, all.next(), all.next())
        {
            let shown = |volume: &str, node: u64| match volume {
                "" => format!("other data on {}", name(nodes, node)),
                volume => format!("`{volume}` on {}", name(nodes, node)),
            };
            let message = format!(
                "its volumes are on different nodes: {}, {}; copy one of them, and remove it where it was",
                shown(first, *one),
                shown(second, *other)
            );
            verdict.hold = Some(Reason::new(VOLUME_UNCLEAR, message));
        }
        if verdict.hold.is_some() {
            verdict.data_on = None;
            verdict.makes.clear();
            verdict.search = Some(search);
        } else {
            verdict.data_on = places.keys().next().copied();
        }
        verdict
    }

    /// Whether a node has a volume with data, by the records of replicas or by what its engine has.
    fn is_there(&self, key: &ReplicaKey, volume: &str, node: u64, nodes: &[VolumeNode]) -> bool {
        match self.recorded_on(key, volume, false, nodes) {
            Found::On(there) => there == node,
            _ => self
                .listed(node, volume)
                .is_some_and(|it| !it.is_forgotten && it.has_data.unwrap_or(true)),
        }
    }

    /// Whether it is known where a replica has this volume.
    fn has_record(&self, key: &ReplicaKey, volume: &NamedVolume) -> bool {
        let objects = self.recorded.get(&volume.source);
        let replicas = objects.and_then(|it| it.get(&(key.group.clone(), key.name.clone())));
        replicas.is_some_and(|it| it.contains_key(&key.index))
    }

    /// The node of a volume by the records of replicas: of the same object first, then of others.
    fn recorded_on(
        &self,
        key: &ReplicaKey,
        source: &str,
        is_apart: bool,
        nodes: &[VolumeNode],
    ) -> Found {
        let own = (key.group.clone(), key.name.clone());
        let Some(objects) = self.recorded.get(source) else { return Found::Nowhere };
        let counts = |node: &u64| {
            let is_forgotten = self.listed(*node, source).is_some_and(|it| it.is_forgotten);
            !is_forgotten && nodes.iter().any(|it| it.id == *node)
        };
        if let Some(replicas) = objects.get(&own) {
            // It waits for its own data, wherever they are.
            if let Some(node) = replicas.get(&key.index) {
                return Found::On(*node);
            }
            if is_apart {
                return Found::Anywhere;
            }
            // All go where the first one is; those that already run elsewhere stay.
            if let Some(first) = replicas.values().find(|node| counts(node)) {
                return Found::On(*first);
            }
        }
        let mut all = BTreeSet::new();
        for replicas in objects.values() {
            let of_object: BTreeSet<u64> = replicas.values().copied().filter(&counts).collect();
            if is_apart || of_object.len() > 1 {
                // Volumes of one name on several nodes, one for each replica: who takes over the object takes over the
                // volume of the same index.
                let same = replicas.get(&key.index).filter(|node| is_apart && counts(node));
                if let Some(node) = same {
                    return Found::On(*node);
                }
                if of_object.len() > 1 {
                    return Found::Anywhere;
                }
            } else {
                all.extend(of_object);
            }
        }
        several(all.into_iter().collect())
    }

    /// The node of a volume that no replica has used, by what engines have.
    fn engine_of(
        &self,
        volume: &NamedVolume,
        nodes: &[VolumeNode],
        search: &VolumeSearch,
        is_begun: bool,
        now: Timestamp,
    ) -> Found {
        // There is no choice.
        if nodes.len() < 2 && !volume.is_external {
            return Found::Nowhere;
        }
        let (mut full, mut empty, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        let mut never = None;
        for node in nodes.iter().filter(|node| node.lists) {
            let list = self.lists.get(&node.id).filter(|list| list.revision > 0);
            let listed = self.listed(node.id, &volume.source);
            let is_asked = is_begun && list.is_some_and(|list| list.revision > search.revision);
            let is_answer = is_asked && listed.is_none_or(|it| it.has_data.is_some());
            let may_answer = node.is_up && now < search.since + ANSWER;
            if list.is_none() {
                never = never.or(Some(node.id));
                waiting.push(node.id);
            } else if !is_answer && may_answer {
                waiting.push(node.id);
            }
            match listed.filter(|it| !it.is_forgotten) {
                // No answer may be a volume full of data.
                Some(it) if it.has_data.unwrap_or(true) => full.push(node.id),
                Some(_) => empty.push(node.id),
                None => {}
            }
        }
        if !waiting.is_empty() {
            let until = search.since + if never.is_some() { FIRST_LIST } else { ANSWER };
            let never = never.filter(|_| now >= until);
            return Found::Waiting { nodes: waiting, never, until };
        }
        match several(full) {
            Found::Nowhere if volume.is_external => match empty.first() {
                Some(node) => Found::On(*node),
                None if nodes.iter().all(|node| node.lists) => Found::Missing,
                None => Found::Nowhere,
            },
            found => found,
        }
    }
}

/// Whether each replica has volumes of its own, whatever other nodes have.
fn keeps_one_each(spec: &ContainersSpec) -> bool {
    spec.is_global() || (spec.spread.is_some() && spec.replica_count() > 1)
}

/// Whether replicas on different nodes have a volume of this name each, as strategies place them.
fn is_apart(spec: &ContainersSpec, volume: &NamedVolume) -> bool {
    let is_spread = spec.placement.is_some() && spec.replica_count() > 1;
    is_spread && !volume.is_shared && !volume.is_own
}

fn several(nodes: Vec<u64>) -> Found {
    match nodes.as_slice() {
        [] => Found::Nowhere,
        [node] => Found::On(*node),
        _ => Found::Several(nodes),
    }
}

fn name(nodes: &[VolumeNode], id: u64) -> String {
    let node = nodes.iter().find(|node| node.id == id);
    node.map_or_else(|| format!("node {id}"), |node| node.name.clone())
}

/// Why a replica cannot be placed, and what ends that.
fn explain(volume: &str, found: &Found, nodes: &[VolumeNode]) -> Reason {
    let names = |ids: &[u64]| {
        let names: Vec<String> = ids.iter().take(5).map(|id| name(nodes, *id)).collect();
        let more = if ids.len() > 5 { ", ..." } else { "" };
        format!("{}{more}", names.join(", "))
    };
    let command = format!("`smrctl volume place {volume} NODE` says which one has the data");
    let (code, message) = match found {
        Found::Several(nodes) => {
            let message =
                format!("several nodes have a volume `{volume}`: {}; {command}", names(nodes));
            (VOLUME_UNCLEAR, message)
        }
        Found::Missing => {
            let message = format!(
                "no node has the volume `{volume}`, which is `external`: `docker volume create {volume}` on one of them \
                 makes it"
            );
            (VOLUME_UNCLEAR, message)
        }
        Found::Waiting { never: Some(node), .. } => {
            let node = name(nodes, *node);
            let message = format!(
                "{node} has never said whether it has the volume `{volume}`; {command}, and `smrctl node rm {node}` \
                 removes a node that does not come back"
            );
            (VOLUME_SEARCH, message)
        }
        Found::Waiting { nodes, .. } => {
            (VOLUME_SEARCH, format!("looks for the volume `{volume}` on {}", names(nodes)))
        }
        Found::Nowhere | Found::Anywhere | Found::On(_) => {
            (VOLUME_SEARCH, format!("looks for the volume `{volume}`"))
        }
    };
    Reason::new(code, message)
}

#[cfg(test)]
mod tests;
