//! Tells the user at deploy time what will not fail over, and which line changes that.

use jiff::Timestamp;
use smr_model::{
    DataMount, Definition, Exposure, GoDuration, MOVABLE_LABEL, Mobility, ReplicaKey,
    ReplicaVolumes, Spec, VolumeFacts, VolumeOrigin, VolumeScope,
    annotations::DOCKER_ID,
    is_database_directory,
    spec::{ContainersSpec, RestartPolicy, Volume, VolumeType},
};

use crate::{
    objects::Objects,
    render::{docker_name, volume_object},
    sole_writer::fails_over_to_standby,
    sole_writer::{QUORUM_TIMEOUT, may_fail_over},
    variables::{Scope, replica_variables},
    volumes::{declared, facts_of, is_left_to_image, name},
};

/// Maximum number of mounts that a note describes.
const MAX_DESCRIBED: usize = 4;

/// What the cluster knows about the mounts of a definition that is being applied.
pub struct DeployFacts<'a> {
    /// The `volume` objects.
    pub objects: &'a (dyn Objects + Sync),
    /// Whether a node has reported the engine volume with this name as shared storage.
    pub is_shared: &'a (dyn Fn(&str) -> bool + Sync),
    /// The record of its first replica.
    pub recorded: &'a ReplicaVolumes,
    /// The paths at which its image declares volumes, if those are known.
    pub image_volumes: &'a [String],
}

/// A mount with data, and what it means for a move.
struct Verdict {
    path: String,
    mobility: Mobility,
    /// Why it may pin, as a clause.
    cause: String,
    is_written: bool,
    /// Whether it pins only because an older version began to use it.
    is_outdated: bool,
}

/// Returns the notes for an apply that replaces `stored` with `wanted`. A mount is named when it
/// begins to pin, and at each change if it pins only under the rule of an older version.
pub fn deploy_notes(
    wanted: &Definition,
    stored: Option<&Definition>,
    facts: &DeployFacts<'_>,
) -> Vec<String> {
    notes_of(wanted, stored, facts, true)
}

/// Like [`deploy_notes`], without the mounts that pin: `apply` has one line for the data of a whole project.
pub fn project_notes(
    wanted: &Definition,
    stored: Option<&Definition>,
    facts: &DeployFacts<'_>,
) -> Vec<String> {
    notes_of(wanted, stored, facts, false)
}

fn notes_of(
    wanted: &Definition,
    stored: Option<&Definition>,
    facts: &DeployFacts<'_>,
    names_pins: bool,
) -> Vec<String> {
    let mut notes = match &wanted.spec {
        Spec::Containers(spec, _) if spec.standby.is_some() => {
            let is_new =
                fails_over_to_standby(wanted) && !stored.is_some_and(fails_over_to_standby);
            let (name, seconds) = (display_name(wanted, spec), QUORUM_TIMEOUT.as_secs());
            let note = || {
                format!(
                    "`{name}` fails over to its standby and then loses its latest writes, so its node stops it after {seconds} s \
                without a quorum; without `failoverAfter` it keeps running, and fails over by hand"
                )
            };
            is_new.then(note).into_iter().collect()
        }
        _ => mount_notes(wanted, stored, facts, names_pins),
    };
    if stored.is_none_or(|it| one_node_note(it).is_none()) {
        notes.extend(one_node_note(wanted));
    }
    if stored.is_none_or(|stored| starved_check_note(stored).is_none()) {
        notes.extend(starved_check_note(wanted));
    }
    notes
}

/// The engine starts the interval of a health check anew after each pause. Returns a note if the
/// pauses of a standby are so frequent that the check never runs.
fn starved_check_note(definition: &Definition) -> Option<String> {
    const DEFAULT_INTERVAL: GoDuration = GoDuration::from_secs(30);
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    let check = spec.healthcheck.as_ref().filter(|check| !check.command.is_empty())?;
    let interval = check.interval.unwrap_or(DEFAULT_INTERVAL);
    (spec.standby.as_ref()?.interval() <= interval.0).then(|| {
        format!(
            "each update of the standby of `{}` restarts the {interval} interval of its health check, so a later failure \
             goes unnoticed; make `every` longer than that",
            display_name(definition, spec)
        )
    })
}

/// Returns a note if an object is published and has several replicas, but no rule that takes them
/// to different nodes. That looks redundant, and is not.
fn one_node_note(definition: &Definition) -> Option<String> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    let is_published = Exposure::from_spec(spec).is_some();
    let is_placed = spec.spread.is_some() || spec.placement.is_some() || spec.spreads_members();
    let shares_volume = spec.volumes.iter().any(|it| it.shared);
    (is_published && !is_placed && !shares_volume && spec.replica_count() > 1).then(|| {
        format!(
            "all replicas of `{}` run on one node, so it is down until they have moved if that node fails; \
             `placement: {{strategy: spread}}` spreads them",
            display_name(definition, spec)
        )
    })
}

fn mount_notes(
    wanted: &Definition,
    stored: Option<&Definition>,
    facts: &DeployFacts<'_>,
    names_pins: bool,
) -> Vec<String> {
    let Some(spec) = expecting_failover(wanted).filter(|_| stored != Some(wanted)) else {
        return Vec::new();
    };
    let before = stored.filter(|it| expecting_failover(it).is_some());
    let before = before.map(|it| verdicts(it, facts)).unwrap_or_default();
    let is_new = |it: &&Verdict| {
        !before.iter().any(|old| (&old.path, old.mobility) == (&it.path, it.mobility))
    };
    let all = verdicts(wanted, facts);
    let pins: Vec<&Verdict> = all.iter().filter(|it| it.mobility == Mobility::Pinned).collect();
    if pins.iter().any(|it| (names_pins && is_new(it)) || it.is_outdated) {
        return vec![pin_note(wanted, spec, &pins)];
    }
    let mut shares = all.iter().filter(|it| it.mobility == Mobility::Shared && it.is_written);
    let share = shares.find(is_new).filter(|_| pins.is_empty() && spec.replica_count() == 1);
    let note = |share: &Verdict| {
        format!(
            "`{}` fails over with the shared storage at `{}`, so its node stops it after {} s without a quorum. \
             It can still run twice if smr crashes there; `reschedule: never` keeps it on one node",
            display_name(wanted, spec),
            share.path,
            QUORUM_TIMEOUT.as_secs()
        )
    };
    share.map(note).into_iter().collect()
}

/// Returns the note for a replica whose first start shows that its image declares a volume. In a
/// stack it covers all mounts, because `docker stack deploy` prints no warning for a new service.
pub fn claim_note(
    definition: &Definition,
    before: &ReplicaVolumes,
    after: &ReplicaVolumes,
) -> Option<String> {
    // Docker's API inspects the image, and has warned already.
    let spec = expecting_failover(definition).filter(|_| {
        !definition.meta.annotations.contains_key(DOCKER_ID) && definition.step_of().is_none()
    })?;
    if spec.standby.is_some() {
        return None;
    }
    let is_new_pin = |it: &smr_model::LocatedVolume| {
        let is_of_image = it.kind == VolumeOrigin::Image
            && !spec.engine.anonymous_volumes.contains(&it.mount_point)
            && spec.mobility(DataMount::Image(&it.mount_point), it.facts) == Mobility::Pinned;
        before.find(it).is_none() && (is_of_image || is_in_stack(definition))
    };
    after.volumes.iter().find(|it| is_new_pin(it))?;
    let objects = std::collections::BTreeMap::new();
    let facts = DeployFacts {
        objects: &objects,
        is_shared: &|_| false,
        recorded: after,
        image_volumes: &[],
    };
    let all = verdicts(definition, &facts);
    let pins: Vec<&Verdict> = all.iter().filter(|it| it.mobility == Mobility::Pinned).collect();
    (!pins.is_empty()).then(|| pin_note(definition, spec, &pins))
}

/// Returns whether a definition is that of a service of `docker stack deploy`.
pub fn is_in_stack(definition: &Definition) -> bool {
    matches!(&definition.spec, Spec::Containers(spec, _) if spec.labels.contains_key(crate::writers::STACK_LABEL))
}

/// Returns the specification, unless nobody expects its replicas to be started on another node.
fn expecting_failover(definition: &Definition) -> Option<&ContainersSpec> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    let runs_once =
        spec.remove_when_done || (spec.restart == RestartPolicy::Never && !spec.keep_container);
    // The other members take the place of one whose node fails.
    (may_fail_over(spec) && !runs_once && spec.members.is_none()).then_some(spec)
}

fn verdicts(definition: &Definition, known: &DeployFacts<'_>) -> Vec<Verdict> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    let judge = |mount: DataMount<'_>, facts: VolumeFacts, cause: String| {
        let mobility = spec.mobility(mount, VolumeFacts { is_held: false, ..facts });
        let renewed = VolumeFacts { rule: VolumeFacts::NEW.rule, is_held: false, ..facts };
        Verdict {
            path: mount.path().to_owned(),
            mobility,
            cause,
            is_written: !matches!(mount, DataMount::Declared(Volume { read_only: true, .. })),
            is_outdated: spec.mobility(mount, renewed) != mobility,
        }
    };
    let key = ReplicaKey::new(&definition.meta.group, &definition.meta.name, 1);
    let scope = Scope::new(known.objects, Timestamp::UNIX_EPOCH, replica_variables(&key));
    let mut all = Vec::new();
    for volume in declared(spec, init.as_deref()) {
        let (mut facts, path) = (facts_of(Some(known.recorded), volume), &volume.mount_point);
        let mut cause = format!("it mounts the host path `{}` at `{path}`", name(volume));
        if volume.kind == VolumeType::Volume {
            let text = scope.text("name", &volume.name).unwrap_or_else(|_| volume.name.clone());
            let object = volume_object(&key.group, volume, &text, &scope);
            let source = object.as_ref().map(|(key, it)| it.name_on_engine(&key.group, &key.name));
            let is_shared = (known.is_shared)(source.as_ref().unwrap_or(&text));
            let object = object.map(|(_, it)| it.clone()).unwrap_or_default();
            cause = format!("it writes to the volume `{text}` at `{path}`");
            if facts.scope.is_none()
                && !is_shared
                && !matches!(object.driver.as_str(), "" | "local")
            {
                cause = format!(
                    "{cause} (unless the scope of the driver `{}` is `global`)",
                    object.driver
                );
            }
            let found = VolumeScope::classify(&object.driver, &object.driver_opts, is_shared);
            facts.scope = facts.scope.or(Some(found));
        }
        all.push(judge(DataMount::Declared(volume), facts, cause));
    }
    let recorded = known.recorded.volumes.iter().filter(|it| it.kind == VolumeOrigin::Image);
    let named = spec.engine.anonymous_volumes.iter().chain(known.image_volumes);
    let recorded = recorded.map(|it| (&it.mount_point, it.facts));
    for (path, facts) in recorded.chain(named.map(|path| (path, VolumeFacts::NEW))) {
        if is_left_to_image(path, spec, init.as_deref()) && all.iter().all(|it| it.path != *path) {
            let is_asked = spec.engine.anonymous_volumes.contains(path);
            let what =
                if is_asked { "it has an anonymous volume" } else { "its image declares a volume" };
            all.push(judge(DataMount::Image(path), facts, format!("{what} at `{path}`")));
        }
    }
    all
}

fn pin_note(definition: &Definition, spec: &ContainersSpec, pins: &[&Verdict]) -> String {
    let mut causes: Vec<&str> =
        pins.iter().take(MAX_DESCRIBED).map(|it| it.cause.as_str()).collect();
    causes.extend((pins.len() > MAX_DESCRIBED).then_some("it has more such mounts"));
    let (name, causes) = (display_name(definition, spec), causes.join(", and "));

    let note = format!(
        "`{name}` does not fail over: {causes}. For a copy on another node, add `x-standby` to a Compose file, \
         `standby` to a definition, or else the label `io.smr.standby.every=5m`"
    );

    // With the label, a database would start empty on another node.
    if pins.iter().any(|it| is_database_directory(&spec.image, &it.path)) {
        return note;
    }

    let paths: Vec<&str> =
        spec.movable_paths().chain(pins.iter().map(|it| it.path.as_str())).collect();
    format!(
        "{note}. If that data is disposable or on every node, add the label `{MOVABLE_LABEL}={}`",
        paths.join(",")
    )
}

fn display_name(definition: &Definition, spec: &ContainersSpec) -> String {
    let (meta, name) = (&definition.meta, docker_name(definition, spec));
    if name.is_empty() { format!("{}/{}", meta.group, meta.name) } else { name.to_owned() }
}
