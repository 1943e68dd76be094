//! Placement by the platforms that an image is built for.

use proptest::prelude::*;
use smr_model::spec::{ContainersSpec, Reschedule, SpreadKind, Strategy as By};
use smr_scheduler::{Node, Replica, Workload, runs_natively, schedule};

use crate::support::{cluster, node, object, on, placed, plain, shown, spread};

/// Returns nodes 1 to 3, of which the first is an ARM node.
fn nodes() -> Vec<Node> {
    vec![Node { arch: "aarch64".to_owned(), ..node(1) }, node(2), node(3)]
}

fn built_for(arch: &str, spec: &ContainersSpec) -> Workload {
    object("web", spec).with_image_platforms(vec![format!("linux/{arch}")])
}

fn place_amd64(spec: &ContainersSpec, replicas: Vec<Replica>) -> String {
    shown(&cluster(nodes(), vec![built_for("amd64", spec).with_replicas(replicas)]))
}

fn global() -> ContainersSpec {
    placed(0, |it| it.strategy = Some(By::Global))
}

#[test]
fn a_processor_runs_its_own_images_and_those_of_its_predecessor() {
    for (machine, platform) in [("x86_64", "linux/386"), ("aarch64", "linux/arm/v7"), ("", "arm64")]
    {
        assert!(runs_natively(machine, platform), "{machine} {platform}");
    }
    for (machine, platform) in [("x86_64", "arm64"), ("armv7l", "linux/arm64"), ("i686", "amd64")] {
        assert!(!runs_natively(machine, platform), "{machine} {platform}");
    }
}

#[test]
fn new_replicas_go_only_where_their_image_runs() {
    assert_eq!(place_amd64(&plain(), Vec::new()), "web-1 2");
    assert_eq!(place_amd64(&global(), Vec::new()), "web-2 2, web-3 3");
    let uniform = spread(4, SpreadKind::Uniform, &[]);
    assert_eq!(place_amd64(&uniform, Vec::new()), "web-1 2, web-2 2, web-3 3, web-4 3");
    assert_eq!(
        shown(&cluster(nodes(), vec![built_for("s390x", &plain())])),
        "web-1 (3 nodes: 3 cannot run its image, which is for linux/s390x (`placement.platforms` overrides this))"
    );
}

#[test]
fn written_platforms_override_those_of_the_image() {
    let emulated = placed(1, |it| it.platforms = vec!["linux/arm64".to_owned()]);
    assert_eq!(place_amd64(&emulated, Vec::new()), "web-1 1");
}

#[test]
fn a_replica_moves_for_its_image_only_if_it_needs_the_image_and_has_no_data() {
    let needy = Replica { starts_new_image: true, ..on(1, 1) };
    assert_eq!(place_amd64(&plain(), vec![needy.clone()]), "web-1 2");
    assert_eq!(place_amd64(&global(), vec![needy.clone()]), "web-2 2, web-3 3");
    let never = ContainersSpec { reschedule: Reschedule::Never, ..plain() };
    assert_eq!(place_amd64(&never, vec![needy.clone()]), "web-1 1");
    for node in [Some(1), None] {
        let with_data = Replica { node, data_on: Some(1), ..needy.clone() };
        assert_eq!(place_amd64(&plain(), vec![with_data.clone()]), "web-1 1");
        assert_eq!(place_amd64(&global(), vec![with_data]), "web-1 1, web-2 2, web-3 3");
    }
}

#[test]
fn a_replica_that_mounts_files_of_its_home_node_starts_nowhere_else() {
    let mut spec = plain();
    spec.volumes.push(smr_model::spec::Volume {
        kind: smr_model::spec::VolumeType::Bind,
        ..Default::default()
    });
    let shown = place_amd64(&spec, Vec::new());
    assert!(shown.starts_with("web-1 (3 nodes: 1 cannot run its image"), "{shown}");
}

#[test]
fn a_replica_with_another_image_is_placed_by_that_one() {
    let image_platforms = Some(vec!["linux/arm64".to_owned()]);
    let other = Replica { index: 2, image_platforms, ..Replica::default() };
    let spec = placed(3, |it| it.strategy = Some(By::Spread));
    assert_eq!(place_amd64(&spec, vec![other]), "web-1 2, web-2 1, web-3 3");
    // Only the new image runs on the home node.
    let image_platforms = Some(vec!["linux/amd64".to_owned()]);
    let old = Replica { index: 1, image_platforms, ..Replica::default() };
    let web = built_for("arm64", &plain()).with_replicas(vec![old]);
    assert_eq!(shown(&cluster(nodes(), vec![web])), "web-1 2");
}

fn a_spec() -> impl Strategy<Value = ContainersSpec> {
    let reschedule = prop::sample::select(vec![Reschedule::default(), Reschedule::Always]);
    (1..6_u32, 0..6_u8, reschedule).prop_map(|(replicas, kind, reschedule)| {
        let spec = match kind {
            0 => spread(replicas, SpreadKind::Uniform, &[]),
            1 => spread(replicas, SpreadKind::Specific, &[1, 3]),
            2 => placed(replicas, |it| it.strategy = Some(By::Spread)),
            3 => placed(replicas, |it| it.strategy = Some(By::Binpack)),
            4 => global(),
            _ => ContainersSpec { replicas: Some(replicas), ..plain() },
        };
        ContainersSpec { reschedule, ..spec }
    })
}

proptest! {
    #[test]
    fn learning_platforms_moves_no_replica(
        spec in a_spec(),
        arch in prop::sample::select(vec!["amd64", "arm64", "s390x"]),
        changed in any::<bool>(),
    ) {
        let before = schedule(&cluster(nodes(), vec![object("web", &spec)])).decisions;
        let running = before.iter().map(|(key, it)| Replica { changed, ..on(key.index, it.node().unwrap()) });
        let learned = built_for(arch, &spec).with_replicas(running.collect());
        prop_assert_eq!(schedule(&cluster(nodes(), vec![learned])).decisions, before);
    }

    #[test]
    fn every_new_replica_gets_a_node_that_runs_its_image(spec in a_spec(), is_arm in any::<bool>()) {
        let workload = built_for(if is_arm { "arm64" } else { "amd64" }, &spec);
        let decisions = schedule(&cluster(nodes(), vec![workload])).decisions;
        prop_assert!(!decisions.is_empty());
        for decision in decisions.values() {
            prop_assert_eq!(decision.node().map(|node| node == 1), Some(is_arm));
        }
    }
}
