//! The temporary services of commands that run from a project's files.

use smr_keyspace::{ASSIGNMENTS, RELEASES};
use smr_model::{Assignment, ReplicaVolumes, VolumeOrigin};
use smr_planning::{ComposeInput, OneOffPlan, TemporaryService, containers};

use super::*;

const VOLUME: &str = "kind: volume\nmeta: {group: shop, name: data}\nspec: {driver: local}\n";

/// Returns a project as Compose files are converted, with one service.
fn project(service: &str, password: &str) -> ApplyRequest {
    let text = format!(
        "{NETWORK}---\n{VOLUME}---\n\
         kind: secret\nmeta: {{group: shop, name: key}}\nspec: {{data: {{key: {password}}}}}\n---\n\
         kind: resource\nmeta: {{group: shop, name: key}}\n\
         spec: {{data: {{key: '(( lookup \"secret/shop/key:key\" ))'}}}}\n---\n\
         kind: containers\nmeta: {{group: shop, name: {service}}}\nspec:\n  image: one\n  \
         aliases: [www]\n  networks: [{{group: shop, name: front}}]\n  \
         volumes: [{{type: volume, name: data, mountPoint: /data}}]\n  \
         resources: [{{group: shop, name: key, key: key, mountPoint: /run/secrets/key}}]\n"
    );
    let projects = vec!["shop".to_owned()];
    let compose = ComposeInput { projects, is_whole_project: true, ..ComposeInput::default() };
    ApplyRequest { compose, ..ApplyRequest::new(definitions(&text)) }
}

fn first_replica(service: &str) -> ReplicaKey {
    ReplicaKey::new("shop", service, 1)
}

impl Map {
    fn plan_command(
        &self,
        request: &ApplyRequest,
        service: &str,
    ) -> Result<(TemporaryService, OneOffPlan), Error> {
        let key = first_replica(service).object();
        let temporary = self.planner().temporary_service(&request.definitions, &key)?;
        let attempt = Attempt {
            request,
            answers: &Answers::default(),
            missing_image: None,
            actor: &user(),
            stored: &BTreeMap::new(),
        };
        let plan = self.planner().plan_one_off(attempt, &temporary)?;
        Ok((temporary, plan))
    }

    /// Prepares a command in `web`, and returns the name of the service that it runs beside.
    fn begin_command(&mut self, password: &str) -> (TemporaryService, String) {
        let (temporary, plan) = self.plan_command(&project("web", password), "web").unwrap();
        assert!(self.commit(plan.parts));
        (temporary, plan.service.name)
    }

    fn end_command(&mut self, temporary: &TemporaryService) {
        let parts = self.planner().plan_one_off_end(temporary, &user()).unwrap();
        assert!(self.commit(parts));
    }

    fn stored(&self) -> Vec<Definition> {
        self.objects(&Backwards).unwrap().objects.iter().map(|it| it.definition.clone()).collect()
    }

    /// Records volumes on node 2, each by its origin, name and path.
    fn record(&mut self, service: &str, volumes: &[(&str, &str, &str)]) {
        let since = Timestamp::UNIX_EPOCH;
        let located = |(origin, source, path): &(&str, &str, &str)| json!({"type": origin, "source": source, "mountPoint": path, "node": 2, "since": since});
        let volumes: Vec<_> = volumes.iter().map(located).collect();
        let known: ReplicaVolumes = serde_json::from_value(json!({"volumes": volumes})).unwrap();

        let row = LOCATIONS.key(first_replica(service)).put(&known);
        assert!(self.commit(vec![TxnPart::unconditional(row)]));
    }

    fn records(&self) -> BTreeMap<ReplicaKey, ReplicaVolumes> {
        self.planner().table(&LOCATIONS).unwrap()
    }
}

/// Returns a cluster in which `web` runs on node 2, where it has data.
fn deployed() -> Map {
    let mut map = Map::default();
    let parts = map.plan_request(&project("web", "old")).unwrap().parts;
    assert!(map.commit(parts));

    let objects = map.objects(&Backwards).unwrap().objects;
    let uid = &objects.iter().find(|it| it.key() == web_key()).unwrap().uid;
    let fields = json!({"node": 2, "uid": uid, "generation": 1, "since": Timestamp::UNIX_EPOCH});
    let assignment: Assignment = serde_json::from_value(fields).unwrap();
    let row = ASSIGNMENTS.key(first_replica("web")).put(&assignment);
    assert!(map.commit(vec![TxnPart::unconditional(row)]));

    map.record("web", &[("volume", "shop-data", "/data"), ("image", "shop-web-1.old", "/old")]);
    map
}

#[test]
fn before_the_first_release_only_volumes_networks_and_records_remain() {
    let mut map = Map::default();
    let (temporary, name) = map.begin_command("new");
    let of_image = format!("shop-{name}-1.cache");
    map.record(&name, &[("volume", "shop-data", "/data"), ("image", &of_image, "/cache")]);
    let written = map.records()[&first_replica(&name)].clone();
    map.end_command(&temporary);

    let mut kinds: Vec<_> = map.stored().iter().map(|it| it.kind().as_str()).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, ["network", "volume"]);
    assert_eq!(map.records(), BTreeMap::from([(first_replica("web"), written)]));
    assert!(map.planner().table(&RELEASES).unwrap().is_empty());
}

#[test]
fn a_service_that_matches_its_files_needs_no_temporary_one() {
    let (_, plan) = deployed().plan_command(&project("web", "old"), "web").unwrap();
    assert_eq!((plan.service, plan.parts.len()), (web_key(), 0));
}

#[test]
fn a_new_secret_reaches_only_the_command_which_runs_with_the_data() {
    let mut map = deployed();
    let (before, records) = (map.stored(), map.records());
    let (temporary, name) = map.begin_command("new");

    let (added, kept): (Vec<_>, Vec<_>) =
        map.stored().into_iter().partition(|it| it.is_temporary());
    assert_eq!(kept, before);
    let spec = added.iter().find_map(containers).unwrap();
    assert_eq!(spec.placement.as_ref().unwrap().constraints, ["node.id==2"]);
    assert!(spec.aliases.is_empty());
    assert_eq!(map.records()[&first_replica(&name)], records[&first_replica("web")]);

    let copy = &spec.resources[0].name;
    let content = |kind: Kind| {
        let found = added.iter().find(|it| it.key() == ObjectKey::new(kind, "shop", copy));
        let (Spec::Secret(it) | Spec::Resource(it)) = &found.unwrap().spec else { panic!() };
        it.data["key"].clone()
    };
    assert_eq!(content(Kind::Resource), format!("(( lookup \"secret/shop/{copy}:key\" ))"));
    assert_eq!(content(Kind::Secret), "new");

    map.end_command(&temporary);
    assert_eq!((map.stored(), map.records()), (before, records));
}

#[test]
fn a_new_volume_of_the_image_does_not_pass_to_a_deployed_service() {
    let mut map = deployed();
    let before = map.records();
    let (temporary, name) = map.begin_command("new");
    let own = format!("shop-{name}-1.new");
    map.record(&name, &[("image", "shop-web-1.old", "/old"), ("image", &own, "/new")]);
    map.end_command(&temporary);

    let mut after = map.records();
    let left = after.remove(&first_replica(&name)).unwrap().volumes;
    assert_eq!(after, before);
    let left: Vec<_> = left.iter().map(|it| (it.kind, &it.source, it.is_discarded)).collect();
    assert_eq!(left, [(VolumeOrigin::Image, &own, true)]);
}

#[test]
fn a_renamed_service_does_not_write_beside_its_predecessor() {
    let mut map = deployed();
    map.record("web", &[("volume", "shop-data", "/data")]);

    let Err(Error::Invalid { details }) = map.plan_command(&project("app", "old"), "app") else {
        panic!("it was accepted");
    };
    assert!(details[0].message.contains("still writes to `shop-data`"), "{details:?}");
}

#[test]
fn a_command_is_abandoned_once_its_node_is_gone() {
    let mut map = deployed();
    assert!(map.planner().abandoned_one_offs().unwrap().is_empty());

    let (temporary, _) = map.begin_command("new");
    assert_eq!(Vec::from_iter(map.planner().abandoned_one_offs().unwrap()), [temporary]);
}
