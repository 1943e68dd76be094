//! Plans the release of one apply: who waits for whom, and when its orphans go.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    Definition, Gate, Kind, ObjectKey, Orphan, ProjectRelease, ReleaseState, Spec, published_ports,
    spec::{Condition, ContainersSpec},
};
use smr_reconcile::Writer;

/// A service or step of the project, as the apply leaves it.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// Its definition after the apply.
    pub definition: &'a Definition,
    /// Its definition before the apply, if it existed.
    pub stored: Option<&'a Definition>,
    /// The digest of its image, if the apply has resolved one.
    pub digest: Option<&'a str>,
    /// Whether the apply has built that image.
    pub is_built: bool,
    /// Its generation after the apply.
    pub generation: u64,
    /// Whether the apply stores that generation.
    pub is_changed: bool,
}

/// A stored object that is to be removed.
#[derive(Debug, Clone, Copy)]
pub struct StoredOrphan<'a> {
    /// Its definition.
    pub definition: &'a Definition,
    /// Its uid.
    pub uid: &'a str,
    /// Whether it has a virtual address, which can lead to its successor.
    pub has_virtual_address: bool,
}

/// Who applies a release, and from where.
#[derive(Debug, Clone, Copy, Default)]
pub struct Author<'a> {
    /// The user or repository.
    pub name: &'a str,
    /// The Git commit, or nothing.
    pub commit: &'a str,
    /// The name of the backup that they have made first, or nothing.
    pub backup: &'a str,
    /// Whether a user asked for it. A source that applies by itself would repeat a failure without end.
    pub is_user: bool,
}

/// What an apply does to one project.
#[derive(Debug, Clone, Copy)]
pub struct ProjectChange<'a> {
    /// Who applies it.
    pub author: Author<'a>,
    /// All services and steps.
    pub members: &'a [Member<'a>],
    /// The objects to remove, including those that the previous release has yet to remove.
    pub orphans: &'a [StoredOrphan<'a>],
    /// The `volume` objects, which say what a mount means on the engine.
    pub volumes: &'a BTreeMap<ObjectKey, Definition>,
    /// The project's current release, without gates of services that no longer exist.
    pub previous: Option<&'a ProjectRelease>,
}

/// The result of [`plan_release`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReleasePlan {
    /// The release to store, unless the previous one stays.
    pub release: Option<ProjectRelease>,
    /// The orphans that the apply removes itself.
    pub remove_now: Vec<ObjectKey>,
    /// The interruptions that the release cannot avoid.
    pub warnings: Vec<String>,
}

impl<'a> Member<'a> {
    fn name(&self) -> &'a str {
        &self.definition.meta.name
    }

    /// Compose gives the same build another name in each service, so the digest counts too.
    fn has_image_of(&self, other: &Self) -> bool {
        image(self.definition) == image(other.definition)
            || (self.digest.is_some() && self.digest == other.digest)
    }

    /// Returns whether a new service is likely to be code of the application that `step` migrates.
    /// One with data of its own may be a database, which the step needs even without `depends_on`.
    fn is_code_for(&self, step: &Self) -> bool {
        let volumes =
            |member: &Self| spec(member.definition).into_iter().flat_map(|spec| &spec.volumes);
        let is_of_step = |own: &smr_model::spec::Volume| {
            volumes(step).any(|it| (&it.name, &it.host_path) == (&own.name, &own.host_path))
        };
        let mut data = volumes(self).filter(|it| !it.read_only && it.may_hold_data());

        self.has_image_of(step) || (self.is_built && data.all(is_of_step))
    }

    /// Returns the services of its own project that it depends on, each with the condition.
    fn dependencies(&self) -> impl Iterator<Item = (&'a str, Condition)> + use<'a> {
        let group = &self.definition.meta.group;
        let all = spec(self.definition).into_iter().flat_map(|spec| &spec.dependencies);

        all.filter(move |dependency| dependency.group == *group)
            .map(|dependency| (dependency.name.as_str(), dependency.condition))
    }
}

/// Plans the release of an apply. What the previous release has not finished becomes part of it.
pub fn plan_release(change: &ProjectChange<'_>, now: Timestamp) -> ReleasePlan {
    let no_release = ProjectRelease::default();
    let previous = change.previous.unwrap_or(&no_release);

    let starts_something = change.members.iter().any(|member| {
        let name = member.name();
        let has_failed = previous.gates.get(name).is_some_and(|gate| gate.failure.is_some());
        member.is_changed || (has_failed && change.author.is_user) || is_displaced(previous, name)
    });

    // Without a new generation there is nothing that a new orphan could wait for.
    let (deferred, immediate): (Vec<&StoredOrphan<'_>>, Vec<_>) = change
        .orphans
        .iter()
        .partition(|orphan| starts_something || find_orphan(previous, orphan).is_some());
    let remove_now = immediate.iter().map(|orphan| orphan.definition.key()).collect();

    let names: BTreeSet<&str> = change.members.iter().map(Member::name).collect();
    let has_same_members = previous.services.keys().eq(&names);
    let has_same_orphans = deferred.len() == previous.orphans.len();
    if !starts_something && has_same_members && has_same_orphans {
        return ReleasePlan { release: None, remove_now, warnings: Vec::new() };
    }

    let mut release = record_members(change, previous, now);
    release.orphans =
        deferred.iter().map(|orphan| plan_orphan(orphan, change, previous, &release)).collect();
    release.gates = plan_gates(change, previous, &release);

    let unreachable = (release.orphans.iter().zip(deferred))
        .filter(|(orphan, stored)| !stored.has_virtual_address || orphan.new_name().is_none());
    let warnings = unreachable.filter_map(|(orphan, _)| rename_warning(orphan, change)).collect();
    ReleasePlan { release: Some(release), remove_now, warnings }
}

/// Warns if an orphan has to stop while the running code of other services still calls it by its name.
fn rename_warning(orphan: &Orphan, change: &ProjectChange<'_>) -> Option<String> {
    let successor = orphan.successors.first().filter(|_| !orphan.is_displaced)?;
    let ObjectKey { group, name, .. } = &orphan.key;

    let needs_it = |member: &&Member<'_>| {
        let mut dependencies =
            member.stored.and_then(spec).into_iter().flat_map(|it| &it.dependencies);
        dependencies.any(|it| it.group == *group && it.name == *name)
    };
    let dependent = change.members.iter().find(needs_it)?.name();

    Some(format!(
        "`{group}/{name}` stops for `{successor}`, and the running `{dependent}` cannot reach it until this \
         release has replaced that too; only keeping the name avoids the interruption"
    ))
}

/// Starts the record of a release with its services and steps.
fn record_members(
    change: &ProjectChange<'_>,
    previous: &ProjectRelease,
    now: Timestamp,
) -> ProjectRelease {
    let mut release = ProjectRelease {
        number: previous.latest().number + 1,
        time: now,
        by: change.author.name.to_owned(),
        commit: change.author.commit.to_owned(),
        backup: change.author.backup.to_owned(),
        ..ProjectRelease::default()
    };
    let is_unfinished = previous.status.state != ReleaseState::Ready;
    // A service that has been up has a release of its own to return to.
    let was_never_up = !previous.status.state.is_up();
    let has_held_code =
        change.members.iter().any(|it| !it.is_changed && previous.gates.contains_key(it.name()));

    for member in change.members {
        let name = member.name();
        let is_step = member.definition.step_of().is_some();

        // A rollback stores a step as completed without running it. Code that is still held must
        // keep waiting for the generation that never succeeded.
        let awaited = previous.services.get(name).filter(|_| is_step && has_held_code);
        let generation = awaited.filter(|_| !member.is_changed).unwrap_or(&member.generation);
        release.services.insert(name.to_owned(), *generation);

        let is_new = member.stored.is_none() || is_displaced(previous, name);
        let is_inherited = is_unfinished && previous.changed.contains(name);
        if is_step {
            release.steps.insert(name.to_owned());
        }
        if member.is_changed || is_new || is_inherited || previous.gates.contains_key(name) {
            release.changed.insert(name.to_owned());
        }
        let was_withdrawn = previous.gates.get(name).is_some_and(|gate| gate.failure.is_some());
        if is_new || was_withdrawn || (was_never_up && previous.created.contains(name)) {
            release.created.insert(name.to_owned());
        }
    }
    release
}

/// Finds the services that cannot run beside an orphan.
fn plan_orphan(
    orphan: &StoredOrphan<'_>,
    change: &ProjectChange<'_>,
    previous: &ProjectRelease,
    release: &ProjectRelease,
) -> Orphan {
    let earlier = find_orphan(previous, orphan);
    let collides = |other: &Definition| collide(orphan.definition, other, change.volumes);

    let is_successor = |member: &&Member<'_>| {
        let name = member.name();
        let was_successor = earlier.is_some_and(|earlier| earlier.successors.contains(name));
        let ran_beside_it = !release.created.contains(name) && member.stored.is_some_and(collides);

        // A step runs while the old version serves, so it may share its volumes.
        release.changed.contains(name)
            && !release.steps.contains(name)
            && collides(member.definition)
            && (was_successor || !ran_beside_it)
    };
    let mut successors: BTreeSet<String> =
        change.members.iter().filter(is_successor).map(|it| it.name().to_owned()).collect();

    // Whatever this file says, the earlier successors may still run in its place.
    let displaced = earlier.filter(|earlier| earlier.is_displaced);
    successors.extend(displaced.iter().flat_map(|earlier| earlier.successors.clone()));

    Orphan {
        key: orphan.definition.key(),
        uid: orphan.uid.to_owned(),
        owner: orphan.definition.meta.owner.clone(),
        successors,
        is_displaced: displaced.is_some(),
    }
}

fn plan_gates(
    change: &ProjectChange<'_>,
    previous: &ProjectRelease,
    release: &ProjectRelease,
) -> BTreeMap<String, Gate> {
    let members: BTreeMap<&str, &Member<'_>> =
        change.members.iter().map(|member| (member.name(), member)).collect();
    let steps = || release.steps.iter().map(|name| members[name.as_str()]);

    let needed_by_steps = with_dependencies(steps().map(Member::name).collect(), &members);
    let successors: BTreeSet<&str> =
        release.orphans.iter().flat_map(|orphan| &orphan.successors).map(String::as_str).collect();
    let migrations: BTreeSet<&str> = (change.members.iter().flat_map(Member::dependencies))
        .filter_map(|(name, condition)| (condition == Condition::Completed).then_some(name))
        .collect();

    let is_pending = |name: &str| {
        let is_changed = members.get(name).is_some_and(|member| member.is_changed);
        // It may have been applied earlier, without the removal of the orphan that blocks it.
        let needs_way = (release.orphans.iter())
            .any(|orphan| !orphan.is_displaced && orphan.successors.contains(name));

        is_changed || needs_way || previous.gates.contains_key(name) || is_displaced(previous, name)
    };
    let has_pending_steps = steps().any(|step| release.changed.contains(step.name()));
    let has_stored_steps = !previous.steps.is_empty() || steps().any(|it| it.stored.is_some());

    // Two migrations of one database must not run at once. A step with a gate has waited for those
    // before it, so the next one need not name them again.
    let (mut earlier_steps, mut unfinished) = (BTreeMap::new(), Vec::new());
    for name in ordered_steps(change.members) {
        if is_pending(name) {
            earlier_steps.insert(name, std::mem::take(&mut unfinished));
        }
        if release.changed.contains(name) {
            unfinished.push(name);
        }
    }

    // A service that left the file before its gate opened must never start.
    let mut gates = previous.gates.clone();
    gates.retain(|name, _| !members.contains_key(name.as_str()));

    for (&name, member) in members.iter().filter(|(name, _)| is_pending(name)) {
        let is_replacement = member.stored.is_some() && !release.created.contains(name);
        let is_application = steps().any(|step| member.is_code_for(step));
        // An orphan that returns to the file as it was must serve again, even if the steps fail.
        let is_unreleased =
            member.is_changed || previous.gates.get(name).is_some_and(|gate| gate.awaits_steps);
        let is_new_code =
            is_unreleased && (is_replacement || is_application || successors.contains(name));

        // The nodes order a first start by its dependencies, which include its own steps.
        let dependencies: BTreeSet<&str> = member.dependencies().map(|(name, _)| name).collect();
        let depends_on_all_steps = steps().all(|step| dependencies.contains(step.name()));
        let is_left_to_nodes = !is_replacement && !successors.contains(name);

        let after = dependencies.into_iter().filter(|dependency| {
            !is_left_to_nodes && members.contains_key(dependency) && is_pending(dependency)
        });
        let after = after.chain(earlier_steps.remove(name).unwrap_or_default());
        let gate = Gate {
            awaits_steps: has_pending_steps
                && is_new_code
                && !needed_by_steps.contains(name)
                && !(is_left_to_nodes && depends_on_all_steps),
            awaits_previous_run: (member.stored.is_some() && migrations.contains(name))
                || (has_stored_steps && release.steps.contains(name)),
            after: after.map(str::to_owned).collect(),
            failure: (previous.gates.get(name).and_then(|gate| gate.failure.clone()))
                .filter(|_| !member.is_changed && !change.author.is_user),
        };

        if gate != Gate::default() || successors.contains(name) {
            gates.insert(name.to_owned(), gate);
        }
    }
    gates
}

/// Returns the steps in the order of the file, except that each comes after all that it depends on,
/// directly or not. No step then waits for one that cannot start before it.
fn ordered_steps<'a>(members: &[Member<'a>]) -> Vec<&'a str> {
    let positions: BTreeMap<&str, usize> =
        members.iter().enumerate().map(|(position, member)| (member.name(), position)).collect();
    let is_step = |position: usize| members[position].definition.step_of().is_some();

    // A depth-first search. Each entry says whether its dependencies have been visited.
    let mut open: Vec<(usize, bool)> =
        (0..members.len()).rev().filter(|it| is_step(*it)).map(|it| (it, false)).collect();
    let (mut seen, mut steps) = (BTreeSet::new(), Vec::new());

    while let Some((position, is_expanded)) = open.pop() {
        let member = &members[position];
        if is_expanded {
            steps.extend(is_step(position).then(|| member.name()));
        } else if seen.insert(position) {
            let dependencies: BTreeSet<usize> = member
                .dependencies()
                .filter_map(|(name, _)| positions.get(name).copied())
                .collect();
            open.push((position, true));
            open.extend(dependencies.into_iter().rev().map(|it| (it, false)));
        }
    }
    steps
}

/// Returns these services and all that they depend on, directly or not.
fn with_dependencies<'a>(
    mut open: Vec<&'a str>,
    members: &BTreeMap<&str, &Member<'a>>,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    while let Some(name) = open.pop() {
        if found.insert(name)
            && let Some(member) = members.get(name)
        {
            open.extend(member.dependencies().map(|(name, _)| name));
        }
    }
    found
}

/// Returns whether two services need the same volume or host port.
pub(super) fn collide(
    one: &Definition,
    other: &Definition,
    volumes: &BTreeMap<ObjectKey, Definition>,
) -> bool {
    let (Some(one_spec), Some(other_spec)) = (spec(one), spec(other)) else { return false };
    if one.step_of().is_some() {
        return false;
    }

    let writers = Writer::new(one, volumes).zip(Writer::new(other, volumes));
    let shares_volume = writers.is_some_and(|(one, other)| other.conflicts(&one).next().is_some());

    // Even with `mode: ingress`, two services with one port never share a node, and there may be no other.
    let published = |spec: &ContainersSpec| -> BTreeSet<_> {
        published_ports(&spec.ports).map(|port| (port.host, port.protocol)).collect()
    };
    let shares_port = !published(one_spec).is_disjoint(&published(other_spec));

    // The ports of the host's network are not declared, so the same image counts as a rename.
    let shares_host_network = one_spec.network_mode == "host"
        && other_spec.network_mode == "host"
        && one_spec.image == other_spec.image;

    shares_volume || shares_port || shares_host_network
}

fn find_orphan<'r>(release: &'r ProjectRelease, orphan: &StoredOrphan<'_>) -> Option<&'r Orphan> {
    release.orphans.iter().find(|known| known.uid == orphan.uid)
}

/// Returns whether a service had left the project and made way for a successor.
fn is_displaced(release: &ProjectRelease, name: &str) -> bool {
    let is_service = |key: &ObjectKey| key.kind == Kind::Containers && key.name == name;
    release.orphans.iter().any(|orphan| orphan.is_displaced && is_service(&orphan.key))
}

pub(super) fn spec(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) => Some(spec),
        _ => None,
    }
}

fn image(definition: &Definition) -> Option<(&str, &str)> {
    spec(definition).map(|spec| (spec.image.as_str(), spec.tag.as_str()))
}
