//! Compose projects keep their data through edits, whether applied on a node, from a laptop or by Git.

use std::{collections::BTreeMap, fmt::Write as _, fs};

use serde_json::json;
use smr_integration::{GitRepository, Random};
use smr_keyspace::{DIRECTORIES, LOCATIONS};
use smr_model::{
    Kind, ObjectKey, ReplicaKey, Spec,
    spec::{Volume, VolumeType},
};
use smr_pack::ComposeOptions;
use smr_wire::{GitopsAction, GitopsState};

use super::support::{Fixture, kim};

/// The spellings of each thing that can be mounted. `a/b` and `a-b` give the same volume name.
const SOURCES: [&[&str]; 6] = [
    &["./data", "./data/", "./x/../data"],
    &["./seeded"],
    &["./a/b"],
    &["./a-b"],
    &["files"],
    &["uploads"],
];
const NAMES: [&str; 5] = ["db", "postgres", "web", "backup", "cache"];
const DB: &str = "services: {db: {image: a, volumes: ['./data:/data']}}\n";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Node,
    Laptop,
    Git,
}

/// A project in a repository, which can also be applied from its clone.
struct Project<'f> {
    it: &'f Fixture,
    name: String,
    repository: GitRepository,
}

impl<'f> Project<'f> {
    fn new(it: &'f Fixture, name: &str) -> Self {
        let repository = it.server.repository(name).unwrap();
        repository.commit("Files", &[(&format!("{name}/seeded/a"), "a\n")]).unwrap();
        Self { it, name: name.to_owned(), repository }
    }

    /// Syncs a directory of the repository, and returns the reason if that fails.
    async fn sync(&self, directory: &str) -> Result<(), String> {
        let (Self { it, name, .. }, url) = (self, self.repository.bare().display());
        it.apply(&format!(
            "kind: gitops\nmeta: {{group: g, name: {name}}}\nspec: {{repoURL: 'file://{url}', directoryPath: {directory}}}\n"
        ))
        .await;
        it.control.projects().request_gitops("g", name, GitopsAction::Sync, &kim()).await.unwrap();
        it.wait("the sync", || {
            it.control.projects().gitops_requests("g", name).unwrap().is_empty()
        })
        .await;
        let status = it.status(name);
        if status.state == GitopsState::InSync {
            Ok(())
        } else {
            Err(format!("{:?}", status.reason))
        }
    }

    /// Returns the request that `smrctl` sends for the file.
    fn body(&self, way: Way, text: &str) -> Result<String, String> {
        let file = self.repository.work().join(&self.name).join("compose.yaml");
        fs::write(&file, text).unwrap();
        let options = ComposeOptions { local: way == Way::Node, ..ComposeOptions::default() };
        let read = smr_pack::read_project(&[file], &[], &options, &Ok);
        let sources = read.map_err(|error| error.to_string())?.sources;
        let texts = sources.iter().map(|it| format!("---\n{}", it.text));
        let mounts = sources.iter().flat_map(|it| &it.directories);
        Ok(texts.chain(mounts.map(smr_model::DirectoryMount::to_comment)).collect())
    }

    /// Applies the file and removes its orphans. Returns the warnings.
    async fn apply(&self, way: Way, text: &str) -> Result<String, String> {
        let (control, name) = (&self.it.control, &self.name);
        if way == Way::Git {
            self.repository.commit("Edit", &[(&format!("{name}/compose.yaml"), text)]).unwrap();
            return self.sync(name).await.map(|()| String::new());
        }
        let (body, mounts_here) = (self.body(way, text)?, way == Way::Node);
        let options = smr_wire::ApplyQuery {
            project: true,
            projects: name.clone(),
            mounts_here,
            ..Default::default()
        };
        let done = control
            .objects()
            .apply_request(
                smr_control::decode_apply(&body, "compose.yaml", &options).unwrap(),
                &kim(),
            )
            .await;
        let mut done = done.map_err(|error| error.to_string())?;
        done.left.retain(|it| it.kind == Kind::Containers);
        control.objects().delete_all(done.left, None, &kim()).await.unwrap();
        Ok(done.warnings.into_iter().map(|it| it.message).collect())
    }

    async fn spec(&self, kind: Kind, name: &str) -> Option<Spec> {
        let object = self.it.control.object(&ObjectKey::new(kind, &self.name, name)).await;
        object.unwrap().map(|it| it.definition.spec)
    }

    /// Records the locations of a service as its node would. Returns each mount with its source on
    /// the engine.
    async fn start(&self, service: &str) -> Vec<(Volume, String)> {
        let Some(Spec::Containers(spec, _)) = self.spec(Kind::Containers, service).await else {
            panic!("no `{service}`")
        };
        let key = LOCATIONS.key(ReplicaKey::new(&self.name, service, 1));
        let mut known = self.it.control.row(&key).unwrap().unwrap_or_default();
        let (count, mut mounts) = (known.volumes.len(), Vec::new());
        for mount in spec.volumes {
            let mut source = mount.host_path.clone();
            if mount.kind == VolumeType::Volume {
                let Some(Spec::Volume(it)) = self.spec(Kind::Volume, &mount.name).await else {
                    panic!("no volume `{}`", mount.name)
                };
                source = it.name_on_engine(&self.name, &mount.name);
            }
            if mount.may_hold_data() && known.volumes.iter().all(|it| it.source != source) {
                let located = json!({
                    "type": mount.kind, "source": source, "name": mount.name,
                    "mountPoint": mount.mount_point, "node": 1, "since": smr_control::now(),
                });
                known.volumes.push(serde_json::from_value(located).unwrap());
            }
            mounts.push((mount, source));
        }
        if known.volumes.len() > count {
            self.it.control.write(vec![key.put(&known)]).await.unwrap();
        }
        mounts
    }

    async fn remove_services(&self) {
        let keys = NAMES.map(|name| ObjectKey::new(Kind::Containers, &self.name, name));
        self.it.control.objects().delete_all(keys.into(), None, &kim()).await.unwrap();
    }
}

#[derive(Clone)]
struct Service {
    name: &'static str,
    replicas: u64,
    /// The entries of `volumes`, by index in [`SOURCES`].
    mounts: BTreeMap<usize, String>,
}

fn random_mount(random: &mut Random) -> (usize, String) {
    let index = random.below(SOURCES.len() as u64) as usize;
    let access = if random.chance(30) { "ro" } else { "rw" };
    (index, format!("{}:/m{index}:{access}", random.pick(SOURCES[index])))
}

fn edit(services: &mut Vec<Service>, random: &mut Random) {
    let name = *random.pick(&NAMES);
    let is_free = services.iter().all(|it| it.name != name);
    let at = random.below(services.len().max(1) as u64) as usize;
    match if services.is_empty() { 0 } else { random.below(8) } {
        0 | 1 if is_free => {
            let mounts = [random_mount(random), random_mount(random)].into();
            services.insert(at, Service { name, replicas: 1, mounts });
        }
        2 | 3 if is_free => services[at].name = name,
        4 if services.len() > 1 => drop(services.remove(at)),
        5 => services[at].replicas = 1 + random.below(3),
        6 => {
            services[at].mounts.pop_first();
            services[at].mounts.extend([random_mount(random)]);
        }
        _ => services.rotate_left(1),
    }
}

fn compose_file(services: &[Service]) -> String {
    let mut text = "volumes: {files: , uploads: }\nservices:\n".to_owned();
    for Service { name, replicas, mounts } in services {
        let mounts: Vec<_> = mounts.values().collect();
        writeln!(
            text,
            "  {name}: {{image: a, deploy: {{replicas: {replicas}}}, volumes: {mounts:?}}}"
        )
        .unwrap();
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_is_still_mounted_after_an_edit_has_its_data() {
    for seed in (smr_testkit::seed()..).take(smr_testkit::size(6, 100)) {
        let Some(it) = Fixture::new().await else { return };
        let (project, random) = (Project::new(&it, "shop"), &mut Random::new(seed));
        // By index in `SOURCES`, the source on the engine that was written to.
        let mut written: BTreeMap<usize, String> = BTreeMap::new();
        let (mut services, mut history) = (Vec::new(), format!("seed {seed}\n"));
        for _ in 0..15 {
            let mut edited = services.clone();
            edit(&mut edited, random);
            let (way, text) =
                (*random.pick(&[Way::Node, Way::Laptop, Way::Git]), compose_file(&edited));
            if random.chance(10) {
                history.push_str("removed\n");
                project.remove_services().await;
            }
            write!(history, "{way:?}:\n{text}").unwrap();
            if let Err(refusal) = project.apply(way, &text).await {
                assert!(refusal.contains("rename one of them"), "{history}{refusal}");
                continue;
            }
            services = edited;
            for service in &services {
                for (index, (mount, source)) in
                    service.mounts.keys().zip(project.start(service.name).await)
                {
                    if !mount.read_only && mount.kind != VolumeType::Files {
                        written.entry(*index).or_insert_with(|| source.clone());
                    }
                    for (other, data) in &written {
                        assert_eq!(
                            other == index,
                            *data == source,
                            "{history}{mount:?}\n{written:?}"
                        );
                    }
                    let is_split =
                        mount.kind == VolumeType::Volume && service.replicas > 1 && !mount.shared;
                    assert!(!is_split, "{history}{mount:?}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_that_an_earlier_release_removed_finds_its_data_until_its_volumes_are_removed() {
    let Some(it) = Fixture::new().await else { return };
    for (name, way) in [("one", Way::Laptop), ("two", Way::Node)] {
        let (project, renamed) = (Project::new(&it, name), DB.replace("db:", "web:"));
        project.apply(way, DB).await.unwrap();
        let data = project.start("db").await;
        project.remove_services().await;
        it.control.write(vec![DIRECTORIES.key(name).delete()]).await.unwrap();
        project.apply(Way::Laptop, &renamed).await.unwrap();
        assert_eq!(project.start("web").await, data);

        let body = project.body(Way::Laptop, &renamed).unwrap();
        let removed =
            it.control.projects().remove_with_volumes(&body, "compose.yaml", &kim()).await.unwrap();
        assert_eq!((removed.missing, project.spec(Kind::Volume, "db-data").await), (vec![], None));
        project.apply(Way::Laptop, &renamed).await.unwrap();
        assert_eq!(project.start("web").await[0].0.name, "web-data");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_source_of_a_mount_with_data_is_reported_once() {
    let Some(it) = Fixture::new().await else { return };
    let (project, other) = (Project::new(&it, "shop"), DB.replace("./data", "./other"));
    project.apply(Way::Laptop, &other).await.unwrap();
    let said = project.apply(Way::Laptop, DB).await.unwrap();
    assert!(!said.contains("now mounts"), "it had no data: {said}");
    project.start("db").await;
    let said = project.apply(Way::Laptop, &other).await.unwrap();
    assert!(said.contains("now mounts `db-other`") && said.contains("`shop-db-data`"), "{said}");
    assert_eq!(project.apply(Way::Laptop, &other).await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn renaming_a_service_with_an_anonymous_volume_is_refused() {
    let Some(it) = Fixture::new().await else { return };
    let (project, text) = (Project::new(&it, "shop"), DB.replace("./data:", ""));
    project.apply(Way::Laptop, &text).await.unwrap();
    let Some(Spec::Containers(spec, _)) = project.spec(Kind::Containers, "db").await else {
        panic!()
    };
    let located = json!({"volumes": [{
        "type": "volume", "source": "shop-db-data-1", "name": spec.volumes[0].name,
        "mountPoint": "/data", "node": 1, "since": smr_control::now(),
    }]});
    let row = LOCATIONS.key(ReplicaKey::new("shop", "db", 1));
    it.control.write(vec![row.put(&serde_json::from_value(located).unwrap())]).await.unwrap();
    let said = project.apply(Way::Laptop, &text.replace("db:", "web:")).await.unwrap_err();
    assert!(said.contains("does not mount the volume `shop-db-data-1`"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_a_patch_adds_share_the_volume() {
    let Some(it) = Fixture::new().await else { return };
    let project = Project::new(&it, "shop");
    project.apply(Way::Laptop, DB).await.unwrap();
    let key = ObjectKey::new(Kind::Containers, "shop", "db");
    it.control
        .objects()
        .patch(&key, &json!({"spec": {"replicas": 2}}), false, &kim())
        .await
        .unwrap();
    assert!(project.start("db").await[0].0.shared);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_with_volumes_is_not_renamed_with_its_directory() {
    let Some(it) = Fixture::new().await else { return };
    let project = Project::new(&it, "crm");
    project.apply(Way::Git, DB).await.unwrap();
    project.repository.commit("Move", &[("sales/compose.yaml", DB)]).unwrap();
    let refusal = project.sync("sales").await.unwrap_err();
    assert!(refusal.contains("add `name: crm` to keep its data"), "{refusal}");
    for name in ["crm", "sales"] {
        assert!(project.spec(Kind::Containers, "db").await.is_some());
        let text = format!("name: {name}\n{DB}");
        project.repository.commit("Name", &[("sales/compose.yaml", &text)]).unwrap();
        project.sync("sales").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_that_becomes_a_submodule_is_refused() {
    let Some(it) = Fixture::new().await else { return };
    let project = Project::new(&it, "shop");
    project.apply(Way::Git, &DB.replace("./data:/data", "./seeded:/www:ro")).await.unwrap();
    let link = format!("update-index --add --cacheinfo 160000,{},shop/seeded", "1".repeat(40));
    for command in ["rm -rq shop/seeded", &link, "commit -qm Submodule", "push -q origin HEAD"] {
        project.repository.git(&command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let refusal = project.sync("shop").await.unwrap_err();
    assert!(refusal.contains("shop/compose.yaml:1:37: `./seeded` lacks the files"), "{refusal}");
    assert_eq!(project.start("db").await[0].0.kind, VolumeType::Files);
}

#[tokio::test]
async fn a_mount_of_a_symlink_to_a_directory_is_refused() {
    let Some(it) = Fixture::new().await else { return };
    let project = Project::new(&it, "shop");
    project.apply(Way::Git, DB).await.unwrap();
    std::os::unix::fs::symlink("seeded", project.repository.work().join("shop/latest")).unwrap();
    let refusal =
        project.apply(Way::Git, &DB.replace("./data:/data", "./latest:/www:ro")).await.unwrap_err();
    assert!(refusal.contains("`./latest` lacks the files"), "{refusal}");
}
