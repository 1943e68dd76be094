//! Volume handling that keeps a replica on the node with its data.

use smr_model::{
    LocatedVolume, Mount, MountKind, ReasonCode, ReplicaVolumes, VolumeOrigin,
    spec::{ContainersSpec, Volume, VolumeType},
};

use super::*;
use crate::volumes::{VolumeSettings, data_on, image_volume, pinning_volume};

fn mount(kind: MountKind, source: &str) -> Mount {
    let (source, target) = (source.to_owned(), "/data".to_owned());
    Mount { kind, source, target, ..Mount::default() }
}

fn with_volume(kind: MountKind, source: &str) -> Rendered {
    let mut rendered = rendered("db");
    rendered.main.name = "shop-db-1".to_owned();
    rendered.main.mounts.push(mount(kind, source));
    rendered.volumes.push(VolumeSettings {
        mount_point: "/data".to_owned(),
        name: source.to_owned(),
        movable: false,
    });
    rendered
}

fn located(kind: VolumeOrigin, source: &str, node: u64) -> ReplicaVolumes {
    let volume = LocatedVolume {
        kind,
        source: source.to_owned(),
        mount_point: "/data".to_owned(),
        name: String::new(),
        node,
        since: Timestamp::UNIX_EPOCH,
        is_discarded: false,
        facts: smr_model::VolumeFacts::default(),
    };
    ReplicaVolumes { volumes: vec![volume] }
}

pub(super) fn kinds(story: &mut Story) -> Vec<ActionKind> {
    let mut kinds = Vec::new();
    while let Some(action) = story.plan().action {
        kinds.push(action.kind());
        let outcome = story.good_outcome(&action);
        story.record_outcome(&action, outcome);
    }
    kinds
}

#[test]
fn the_data_location_is_recorded_before_the_first_start_and_only_then() {
    let mut story = Story::new(with_volume(MountKind::Volume, "data"));
    let (create, start) = (ActionKind::Create(Role::Main), ActionKind::Start(Role::Main));
    assert_eq!(kinds(&mut story), [create, ActionKind::Claim, start]);
    story.check(ReplicaState::Running);
    story.die(1);
    assert_eq!(kinds(&mut story), [ActionKind::Remove, create, start]);
}

#[test]
fn a_container_does_not_start_until_its_data_location_is_recorded() {
    let mut story = Story::new(with_volume(MountKind::Bind, "/srv/db"));
    let create = story.plan().action.unwrap();
    let outcome = story.good_outcome(&create);
    story.record_outcome(&create, outcome);
    let claim = story.plan().action.unwrap();
    assert_eq!(claim.kind(), ActionKind::Claim);
    let problem = ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::VolumeNotClaimed,
        message: "no quorum".to_owned(),
    };
    story.record_outcome(&claim, Outcome::Failed(problem));
    let plan = story.plan();
    assert!(plan.action.is_none() && plan.wake_at.is_some());
    story.check(ReplicaState::Pending);
    story.now = plan.wake_at.unwrap();
    assert_eq!(kinds(&mut story), [ActionKind::Claim, ActionKind::Start(Role::Main)]);
}

#[test]
fn a_replica_whose_data_is_elsewhere_waits_with_a_reason() {
    let mut story = Story::new(with_volume(MountKind::Volume, "data"));
    let why = Reason::new(ReasonCode::DataElsewhere, "its data (`data`) is on node `b`");
    story.replica.locations.elsewhere = Some(why.clone());
    assert!(story.plan().action.is_none());
    story.check(ReplicaState::Pending);
    assert_eq!(story.replica.status.reason, Some(why));
}

#[test]
fn the_location_of_a_running_container_is_recorded_without_a_restart() {
    let mut story = Story::new(with_volume(MountKind::Volume, "data"));
    kinds(&mut story);
    story.replica.locations.volumes = ReplicaVolumes::default();
    let claim = story.plan().action.unwrap();
    assert_eq!(claim.kind(), ActionKind::Claim);
    let problem = ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::VolumeNotClaimed,
        message: "no quorum".to_owned(),
    };
    story.record_outcome(&claim, Outcome::Failed(problem));
    let plan = story.plan();
    assert!(plan.action.is_none() && plan.wake_at.is_some());
    assert!(story.replica.status.ready);
    story.check(ReplicaState::Running);
}

#[test]
fn an_image_volume_passes_to_the_next_container_and_is_checked_when_the_object_is_removed() {
    let mut image_only = rendered("db");
    image_only.main.name = "Renamed".to_owned();
    let name = image_volume("shop-web-1", "/data");
    assert_eq!(name, "shop-web-1.data");
    let mut story = Story::new(image_only);
    let create = story.plan().action.unwrap();
    // The engine driver mounts image-declared volumes.
    let Outcome::Created(seen) = story.good_outcome(&create) else { panic!() };
    let mounts = vec![mount(MountKind::Volume, &name)];
    story.record_outcome(&create, Outcome::Created(ObservedContainer { mounts, ..seen }));
    assert_eq!(kinds(&mut story), [ActionKind::Claim, ActionKind::Start(Role::Main)]);
    story.die(1);
    let remove = story.plan().action.unwrap();
    let outcome = story.good_outcome(&remove);
    story.record_outcome(&remove, outcome);
    let Some(Action::Create { spec, .. }) = story.plan().action else { panic!("it is made anew") };
    let again = Mount { must_exist: true, ..mount(MountKind::Volume, &name) };
    assert_eq!(spec.mounts, [again]);

    story.replica.busy = None;
    story.replica.wanted = None;
    assert!(story.plan().is_removed, "scaled down, the data stay");
    story.replica.locations.is_removed = true;
    let Some(Action::RemoveVolumes { volumes }) = story.plan().action else { panic!("no check") };
    assert_eq!((&volumes[0].source, volumes[0].is_discarded), (&name, false));
    story.record_outcome(&Action::RemoveVolumes { volumes }, Outcome::Done);
    assert!(story.plan().is_removed);
    story.replica.locations.volumes.volumes[0].is_discarded = true;
    assert_eq!(kinds(&mut story), [ActionKind::RemoveVolumes]);
}

#[test]
fn a_volume_keeps_its_replica_as_long_as_the_definition_has_it() {
    let volume = |kind, name: &str, movable| Volume {
        kind,
        name: name.to_owned(),
        host_path: name.to_owned(),
        mount_point: "/data".to_owned(),
        movable,
        ..Volume::default()
    };
    let spec = |volume| ContainersSpec { volumes: vec![volume], ..ContainersSpec::default() };
    let definition = |spec: &ContainersSpec| smr_model::Definition {
        prefix: String::new(),
        meta: smr_model::Meta::default(),
        spec: smr_model::Spec::Containers(spec.clone().into(), None),
    };
    let kept = |known: &ReplicaVolumes, spec: &ContainersSpec| {
        pinning_volume(known, &definition(spec)).map(|volume| volume.node)
    };
    let known = located(VolumeOrigin::Volume, "data", 3);
    assert_eq!(kept(&known, &spec(volume(VolumeType::Volume, "data", false))), Some(3));
    assert_eq!(kept(&known, &spec(volume(VolumeType::Volume, "data", true))), None);
    assert_eq!(kept(&known, &spec(volume(VolumeType::Volume, "other", false))), None);
    assert_eq!(kept(&known, &spec(volume(VolumeType::Bind, "data", false))), None);
    let declared = located(VolumeOrigin::Image, "x", 2);
    assert_eq!(kept(&declared, &ContainersSpec::default()), Some(2));
    let mut step = definition(&ContainersSpec::default());
    step.meta.annotations.insert(smr_model::annotations::STEP_OF.to_owned(), "web".to_owned());
    assert_eq!(pinning_volume(&declared, &step), None);
    assert_eq!(kept(&declared, &spec(volume(VolumeType::Volume, "data", true))), None);
}

#[test]
fn without_a_record_the_container_determines_the_data_location() {
    let definition = |movable| {
        let text = format!(
            "kind: containers\nmeta: {{group: a, name: b}}\nspec: {{image: x, volumes: [{{type: volume, \
             name: d, mountPoint: /d, movable: {movable}}}]}}\n"
        );
        let mut parsed = smr_model::parse(&text, &smr_model::SourceName::new("test"));
        parsed.documents.remove(0).definition
    };
    assert_eq!(data_on(None, &definition(false), || Some(4)), Some(4));
    assert_eq!(data_on(None, &definition(true), || Some(4)), None);
    let known = located(VolumeOrigin::Volume, "d", 2);
    assert_eq!(data_on(Some(&known), &definition(false), || Some(4)), Some(2));
}
