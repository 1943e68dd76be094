//! Input and output tests of one node's controller, without an engine, store or clock.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "controller/access.rs"]
mod access;
#[path = "controller/generations.rs"]
mod generations;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use smr_keyspace::{ASSIGNMENTS, LOCATIONS, OBJECTS, RESTARTS, STOPS};
use smr_model::{
    Assignment, Definition, EngineSpec, EngineState, ObjectKey, Reason, ReplicaKey, SourceName,
    parse,
};
use smr_reconcile::{
    Action, ActionError, ActionErrorKind, ActionKind, ContainerSlot, ObservedContainer, Outcome,
    Role,
};
use smr_replicas::{Command, Controller, ListedContainer, ObjectView, Records};
use smr_state::{Event, EventKind, KeyValue};

#[derive(Serialize, Deserialize)]
struct Object {
    definition: Definition,
    generation: u64,
}

/// Objects as plain JSON, without a history.
struct Plain;

impl Records for Plain {
    type Object = Object;

    fn view(object: &Object) -> ObjectView<'_> {
        static IMAGES: BTreeMap<String, String> = BTreeMap::new();
        ObjectView {
            is_outline: false,
            definition: &object.definition,
            uid: "uid",
            generation: object.generation,
            revision: 1,
            updated: Timestamp::UNIX_EPOCH,
            applied_at: 0,
            restart: 0,
            is_rollback: false,
            images: &IMAGES,
        }
    }

    fn decode(&self, kv: &KeyValue) -> Option<Object> {
        serde_json::from_slice(&kv.value).ok()
    }

    fn at_generation(&self, _: &ObjectKey, _: u64) -> Option<Object> {
        None
    }

    fn lookups_at(&self, _: &Object) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Reason> {
        Ok(BTreeMap::new())
    }

    fn fingerprint(&self, spec: &EngineSpec) -> String {
        serde_json::to_string(spec).unwrap()
    }
}

fn kv(key: String, value: &impl Serialize) -> KeyValue {
    KeyValue { key, value: serde_json::to_vec(value).unwrap(), ..KeyValue::default() }
}

/// Returns the stored definitions in `text` at a generation, and the assignment of `g-web-1` to
/// node 1.
fn stored(text: &str, generation: u64) -> Vec<KeyValue> {
    let documents = parse(text, &SourceName::new("test")).documents;
    let mut kvs: Vec<KeyValue> = documents
        .into_iter()
        .map(|document| {
            let definition = document.definition;
            kv(OBJECTS.path(definition.key()), &Object { definition, generation })
        })
        .collect();
    let assignment = Assignment {
        node: Some(1),
        uid: "uid".to_owned(),
        generation,
        reason: None,
        search: None,
        unused_volumes: Vec::new(),
        has_started: false,
        displaced_from: None,
        since: Timestamp::UNIX_EPOCH,
    };
    kvs.push(kv(ASSIGNMENTS.path(web()), &assignment));
    kvs
}

fn definition(tag: &str) -> String {
    format!("kind: containers\nmeta: {{group: g, name: web}}\nspec: {{image: i, tag: '{tag}'}}\n")
}

fn web() -> ReplicaKey {
    ReplicaKey::new("g", "web", 1)
}

struct Node {
    controller: Controller<Plain>,
    now: Timestamp,
}

impl Node {
    /// Returns a node whose engine has responded and that has caught up with the cluster.
    fn ready(text: &str) -> Self {
        let mut node = Self::starting(text);
        assert!(
            node.controller.apply_container_list(node.now, 0, &[]),
            "the engine was not usable before"
        );
        node.controller.begin();
        node
    }

    fn starting(text: &str) -> Self {
        let controller = Controller::new(1, "one", 10, &stored(text, 1), &Plain);
        Self { controller, now: Timestamp::UNIX_EPOCH }
    }

    fn changed(&mut self, revision: u64, text: &str, generation: u64) {
        let put = |kv| Event { kind: EventKind::Put, kv, prev: None };
        let events: Vec<Event> = stored(text, generation).into_iter().map(put).collect();
        self.controller.apply_events(revision, &events, &Plain);
    }

    fn ended(&mut self, kind: ActionKind, outcome: Outcome) {
        self.controller.action_finished(self.now, &web(), kind, outcome);
    }

    fn failed(&mut self, kind: ActionKind, problem: ActionErrorKind) {
        let (code, message) = (smr_model::ReasonCode::EngineFailed, "it failed".to_owned());
        self.ended(kind, Outcome::Failed(ActionError { kind: problem, code, message }));
    }

    /// Reconciles and returns the resulting actions, reports and settled revisions as text.
    fn says(&mut self) -> Vec<String> {
        self.controller.reconcile(self.now, &Plain);
        let line = |command| match command {
            Command::Run { action, .. } => Some(action.to_string()),
            Command::Cancel(key) => Some(format!("cancel {key}")),
            Command::Report(report) => {
                let status = report.status.map(|it| {
                    let why = it.reason.map(|reason| format!(" ({})", reason.code));
                    format!("{}{}", it.state, why.unwrap_or_default())
                });
                Some(status.unwrap_or_else(|| "gone".to_owned()))
            }
            Command::SyncSeeds { spec, .. } => {
                Some(format!("sync {}", spec.seeds[0].files[0].content))
            }
            Command::Settled(revision) => Some(format!("settled {revision}")),
            _ => None,
        };
        self.controller.take_commands().into_iter().filter_map(line).collect()
    }

    #[track_caller]
    fn check(&mut self, expected: &[&str]) {
        assert_eq!(self.says(), expected);
    }
}

fn container(spec_hash: &str, state: EngineState) -> ObservedContainer {
    ObservedContainer {
        id: "c1".to_owned(),
        state,
        exit_code: None,
        oom_killed: false,
        started_at: None,
        finished_at: None,
        spec_hash: spec_hash.to_owned(),
        mounts: Vec::new(),
        details: Box::default(),
    }
}

const CREATE: ActionKind = ActionKind::Create(Role::Main);
const PULL: ActionKind = ActionKind::Pull(Role::Main);

#[test]
fn nothing_starts_before_the_cluster_state_is_known() {
    let mut node = Node::starting(&definition("1"));
    node.controller.apply_container_list(node.now, 0, &[]);
    node.check(&[]);
    node.changed(11, &definition("2"), 2);
    node.check(&[]);
    node.controller.begin();
    node.check(&["start", "create container `g-web-1`", "settled 11"]);
}

/// After a full reload, late watch events must not restore older state.
#[test]
fn an_outdated_update_changes_nothing() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    node.controller.load(20, &stored(&definition("3"), 3), &Plain);
    node.ended(CREATE, Outcome::Created(container("", EngineState::Created)));
    node.says();
    node.changed(15, &definition("2"), 2);
    node.controller.load(19, &stored(&definition("2"), 2), &Plain);
    let tags = node.controller.definitions().map(|it| serde_json::to_value(it).unwrap());
    let tags: Vec<_> = tags.map(|it| it["spec"]["tag"].clone()).collect();
    assert_eq!((tags, node.controller.revision()), (vec!["3".into()], 20));
}

#[test]
fn objects_removed_during_a_watch_gap_are_no_longer_used() {
    let containers = "kind: containers\nmeta: {group: g, name: web}\n\
        spec: {image: i, tag: '1', envs: ['K=(( lookup \"secret/g/s:k\" ))']}\n";
    let both = format!(
        "kind: secret\nmeta: {{group: g, name: s}}\nspec: {{data: {{k: v}}}}\n---\n{containers}"
    );
    let mut node = Node::ready(&both);
    node.check(&["start", "create container `g-web-1`", "settled 10"]);
    node.failed(CREATE, ActionErrorKind::Refused);
    node.controller.load(20, &stored(containers, 1), &Plain);
    node.check(&["pending (MissingObject)", "settled 20"]);
}

/// Correcting the credentials or pull policy resets the backoff, although neither changes the
/// container.
#[test]
fn corrected_credentials_skip_the_backoff_of_the_wrong_ones() {
    for correction in ["registryAuth: dXNlcjpwYXNzd29yZA==", "pullPolicy: Always"] {
        let mut node = Node::ready(&definition("1"));
        node.says();
        node.failed(CREATE, ActionErrorKind::ImageMissing);
        node.check(&["start", "pull image `i:1`"]);
        node.failed(PULL, ActionErrorKind::PullFailed);
        node.check(&["daemon_failure (EngineFailed)"]);
        let retry = node.controller.wake_at().expect("it is tried again");
        assert!(retry > node.now);

        let corrected = definition("1").replace("image: i", &format!("image: i, {correction}"));
        node.changed(11, &corrected, 2);
        let says = node.says();
        let is_tried = |it: &String| it.starts_with("create ") || it.starts_with("pull ");
        assert!(says.iter().any(is_tried), "{correction}: {says:?}");
    }
}

#[test]
fn a_failed_action_is_retried_after_its_backoff_and_not_before() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    node.failed(CREATE, ActionErrorKind::Refused);
    node.check(&["daemon_failure (EngineFailed)"]);
    let retry = node.controller.wake_at().expect("it is tried again");
    node.now = retry - SignedDuration::from_millis(1);
    node.check(&[]);
    node.now = retry;
    let says = node.says();
    assert_eq!(says.last().map(String::as_str), Some("create container `g-web-1`"), "{says:?}");
    assert_eq!(node.controller.wake_at(), None);
}

/// Repeated notifications of the same engine outage cause no work.
#[test]
fn an_unavailable_engine_causes_no_wakeups() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    node.failed(CREATE, ActionErrorKind::Unavailable);
    node.controller.engine_down("refused");
    let says = node.says();
    assert!(says.iter().any(|it| it.ends_with("(EngineUnavailable)")), "{says:?}");
    node.controller.engine_down("refused");
    node.check(&[]);
}

/// A change must not be reported as settled while the action it cancelled is still running.
#[test]
fn a_change_is_settled_when_the_action_it_has_cancelled_has_ended() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    node.failed(CREATE, ActionErrorKind::ImageMissing);
    node.check(&["start", "pull image `i:1`"]);
    node.changed(11, &definition("2"), 2);
    let says = node.says();
    assert!(says.contains(&"cancel containers/g/g-web-1".to_owned()), "{says:?}");
    assert!(!says.iter().any(|it| it.starts_with("settled")), "{says:?}");
    node.failed(PULL, ActionErrorKind::Cancelled);
    let says = node.says();
    assert_eq!(says.last().map(String::as_str), Some("settled 11"), "{says:?}");
    assert!(says.contains(&"create container `g-web-1`".to_owned()), "{says:?}");
}

/// Concurrent syncs could finish out of order and leave older files in the volume.
#[test]
fn a_seed_sync_waits_for_the_previous_one() {
    let seeded = |content: &str| {
        let volume = "{type: volume, name: site, mountPoint: /site, seed: pages, syncSeed: true}";
        let web = definition("1").replace("image: i", &format!("image: i, volumes: [{volume}]"));
        let meta = "kind: resource\nmeta: {group: g, name: pages}";
        format!("{web}---\n{meta}\nspec: {{data: {{index: {content}}}}}\n")
    };
    let syncs = |node: &mut Node| {
        node.says().into_iter().filter(|it| it.starts_with("sync ")).collect::<Vec<_>>()
    };
    let mut node = Node::ready(&seeded("one"));
    node.controller.reconcile(node.now, &Plain);
    let hash = node.controller.take_commands().into_iter().find_map(|command| match command {
        Command::Run { action: Action::Create { hash, .. }, .. } => Some(hash),
        _ => None,
    });
    node.ended(CREATE, Outcome::Created(container(&hash.unwrap(), EngineState::Running)));
    assert_eq!(syncs(&mut node), ["sync one"]);
    node.changed(11, &seeded("two"), 1);
    assert_eq!(syncs(&mut node), [""; 0]);
    node.controller.seeds_synced(node.now, &web(), Some(Default::default()));
    assert_eq!(syncs(&mut node), ["sync two"]);
}

/// A list that raced with the creation of a container does not prove that the container is absent.
#[test]
fn a_list_taken_before_an_action_ended_removes_nothing() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    let before = node.controller.change_counter();
    node.ended(CREATE, Outcome::Created(container("", EngineState::Created)));
    node.controller.apply_container_list(node.now, before, &[]);
    let says = node.says();
    assert!(!says.contains(&"create container `g-web-1`".to_owned()), "{says:?}");
    node.failed(ActionKind::Remove, ActionErrorKind::Refused);
    node.controller.apply_container_list(node.now, node.controller.change_counter(), &[]);
    node.now += SignedDuration::from_mins(10);
    let says = node.says();
    assert!(says.contains(&"create container `g-web-1`".to_owned()), "{says:?}");
}

/// A managed container without an assignment is removed, regardless of who started it.
#[test]
fn an_unwanted_container_is_removed() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    let replica = ReplicaKey::new("g", "old", 1);
    let found = ListedContainer {
        replica,
        part: ContainerSlot::Main,
        observed: container("", EngineState::Running),
        addresses: BTreeMap::new(),
        addresses_v6: BTreeMap::new(),
        images: None,
    };
    node.controller.apply_container_list(node.now, node.controller.change_counter(), &[found]);
    node.check(&["delete", "remove container c1"]);
}

#[test]
fn a_list_taken_before_a_removal_does_not_bring_the_replica_back() {
    let mut node = Node::ready(&definition("1"));
    node.says();
    let replica = ReplicaKey::new("g", "old", 1);
    let list = [ListedContainer {
        replica: replica.clone(),
        part: ContainerSlot::Main,
        observed: container("", EngineState::Exited),
        addresses: BTreeMap::new(),
        addresses_v6: BTreeMap::new(),
        images: None,
    }];
    let before = node.controller.change_counter();
    node.controller.apply_container_list(node.now, before, &list);
    node.says();
    let removed = Outcome::Removed(vec!["c1".to_owned()]);
    node.controller.action_finished(node.now, &replica, ActionKind::Remove, removed);
    node.check(&["gone"]);
    node.controller.apply_container_list(node.now, before, &list);
    node.check(&[]);
}

/// Returns the assignment of `g-NAME-1` to node 1, with these fields changed.
fn assignment(name: &str, change: impl FnOnce(&mut Assignment)) -> KeyValue {
    let mut assignment = serde_json::from_slice(&stored("", 1).pop().unwrap().value).unwrap();
    change(&mut assignment);
    kv(ASSIGNMENTS.path(ReplicaKey::new("g", name, 1)), &assignment)
}

impl Node {
    fn put(&mut self, kv: KeyValue) {
        let event = Event { kind: EventKind::Put, kv, prev: None };
        self.controller.apply_events(self.controller.revision() + 1, &[event], &Plain);
    }

    /// Lets all actions succeed, and returns the names of the replicas whose containers started.
    fn started(&mut self) -> Vec<String> {
        let mut started = Vec::new();
        loop {
            self.controller.reconcile(self.now, &Plain);
            let mut commands = self.controller.take_commands();
            commands.retain(|it| matches!(it, Command::Run { .. }));
            if commands.is_empty() {
                return started;
            }
            for command in commands {
                let Command::Run { key, action } = command else { continue };
                self.now += SignedDuration::from_secs(1);
                let outcome = match &action {
                    Action::Create { hash, .. } => {
                        let id = self.now.to_string();
                        Outcome::Created(ObservedContainer {
                            id,
                            ..container(hash, EngineState::Created)
                        })
                    }
                    Action::Start { .. } => {
                        started.push(key.name.clone());
                        Outcome::Started
                    }
                    Action::Remove { ids, .. } => Outcome::Removed(ids.clone()),
                    Action::RemoveOld { id, .. } => Outcome::Removed(vec![id.clone()]),
                    _ => Outcome::Done,
                };
                self.controller.action_finished(self.now, &key, action.kind(), outcome);
            }
        }
    }
}

#[test]
fn a_release_that_has_started_does_not_wait_for_its_dependencies() {
    let text =
        definition("1").replace("image: i", "image: i, dependencies: [{group: g, name: db}]");
    let mut node = Node::ready(&text);
    assert_eq!(node.started(), [""; 0]);
    node.put(assignment("web", |it| it.has_started = true));
    assert_eq!(node.started(), ["web"]);
}

#[test]
fn a_stopped_replica_does_not_start_when_its_stop_becomes_unreadable() {
    let mut node = Node::ready(&definition("1"));
    let stop = STOPS.path(("g", "web"));
    node.put(kv(stop.clone(), &smr_model::StoppedReplicas::Only([1].into())));
    node.put(kv(stop.clone(), &"damaged"));
    assert_eq!(node.started(), [""; 0]);
    node.put(kv(stop, &smr_model::StoppedReplicas::default()));
    assert_eq!(node.started(), ["web"]);
}

#[test]
fn a_replica_starts_after_the_owner_of_its_network_and_is_recreated_with_it() {
    let text = |tag| {
        let app = definition("1").replace("name: web", "name: app");
        let app = app.replace("image: i", "image: i, network_mode: 'container:g-web-1'");
        format!(
            "{app}---\n{}",
            definition(tag).replace("image: i", "image: i, update: {monitor: 0s}")
        )
    };
    let mut node = Node::ready(&text("1"));
    node.put(assignment("app", |_| {}));
    assert_eq!(node.started(), ["web", "app"]);
    node.put(kv(RESTARTS.path(web()), &"again"));
    assert_eq!(node.started(), ["web", "app"]);
    // The clock is set back, so only the container id shows that the owner was replaced.
    node.now -= SignedDuration::from_hours(1);
    node.put(assignment("app", |it| it.generation = 2));
    node.changed(20, &text("2"), 2);
    assert_eq!(node.started(), ["web", "app"]);
}
