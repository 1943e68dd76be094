//! Projects that are applied to a cluster which already has their data.

use std::collections::BTreeMap;

use serde_json::json;
use smr_compose::{ConvertOptions, DeployedProject, MemoryFiles, Options, convert, load};
use smr_model::{
    Definition, LocatedVolume, ObjectKey, ProjectDirectories, SourceName, Spec, is_scale_only,
    parse,
    spec::{ContainersSpec, VolumeType},
};

/// Where a project is applied: its directory, and the node that receives it. A directory below
/// `/srv` is on that node.
type Site = (&'static str, u64);

const NODE: Site = ("/srv/shop", 1);
const LAPTOP: Site = ("/home/kim/shop", 2);
const DB: &str = "db: {image: a, volumes: ['./data:/data']}";
const RENAMED: &str = "pg: {image: a, volumes: ['./x/../data/:/data']}";

#[derive(Default)]
struct Cluster {
    /// Objects with their home nodes.
    objects: BTreeMap<ObjectKey, (Definition, u64)>,
    locations: Vec<(String, LocatedVolume)>,
    directories: Option<ProjectDirectories>,
    is_moving_here: bool,
    files: Vec<(&'static str, &'static str)>,
}

impl Cluster {
    fn with(site: Site, services: &str) -> Self {
        let mut cluster = Self::default();
        cluster.apply(site, services);
        cluster
    }

    /// Applies services, and returns the warnings or the refusal.
    fn apply(&mut self, (dir, node): Site, services: &str) -> String {
        let text = format!(
            "name: shop\nservices: {{{services}}}\nvolumes: {{files: }}\nnetworks: {{lan: {{external: true}}}}\n"
        );
        let files = [("compose.yaml", text.as_str()), ("conf/a", "a")];
        let files = files
            .into_iter()
            .chain(self.files.clone())
            .map(|(name, text)| (format!("{dir}/{name}").into(), text.into()));
        let files = MemoryFiles(files.collect());
        let paths = [format!("{dir}/compose.yaml").into()];
        let (project, mut report) = load(&paths, &Options::default(), &files);
        let options = ConvertOptions { local: dir.starts_with("/srv"), ..Default::default() };
        let converted = convert(&project, options, &files, &mut report);
        assert!(!report.has_errors(), "{:?}", report.issues);
        let read = |it: &smr_compose::Definition| {
            let lines: Vec<&str> = it.lines.iter().map(|line| &*line.text).collect();
            parse(&lines.join("\n"), &SourceName::new("test")).documents.remove(0).definition
        };
        let mut definitions = converted.iter().map(read).collect();
        let mounts: Vec<_> = converted.iter().flat_map(|it| &it.directories).collect();
        let deployed = self.deployed(node);
        let mut done = deployed.reuse_directories(&mut definitions, &mounts, self.is_moving_here);
        if let Some((message, hint)) = done.refusals.first() {
            return format!("refused: {message}; {hint}");
        }
        for Definition { meta, spec, .. } in &mut definitions {
            let Spec::Containers(spec, _) = spec else { continue };
            let has_host_ports = spec.ports.iter().any(|it| !it.is_ingress());
            done.warnings.extend(deployed.share_volumes(&meta.name, spec, has_host_ports, &[]));
        }
        done.warnings.extend(deployed.keep_on_one_host(&mut definitions, self.is_moving_here));
        done.warnings.extend(deployed.moved_aliases(&definitions));
        self.directories.get_or_insert_default().extend(done.directories);
        for it in definitions {
            let home = self.objects.get(&it.key()).map_or(node, |(_, home)| *home);
            self.objects.insert(it.key(), (it, home));
        }
        report.issues.iter().map(ToString::to_string).chain(done.warnings).collect()
    }

    fn deployed(&self, this_node: u64) -> DeployedProject<'_> {
        let mut project = DeployedProject {
            group: "shop",
            directories: self.directories.clone(),
            locations: self.locations.iter().map(|(name, it)| (&**name, it)).collect(),
            nodes: [1, 2].map(|id| (id, format!("n{id}"))).into(),
            this_node,
            host_networks: [("lan".to_owned(), [1].into())].into(),
            ..DeployedProject::default()
        };
        for (key, (it, home)) in &self.objects {
            match &it.spec {
                Spec::Containers(it, _) => drop(project.services.insert(&key.name, (it, *home))),
                Spec::Volume(it) => drop(project.volumes.insert(&key.name, it)),
                Spec::Resource(it) => drop(project.resources.insert(&key.name, it)),
                _ => {}
            }
        }
        project
    }

    /// Records that a replica of the service has written to `source` on a node.
    fn locate(&mut self, service: &str, source: &str, node: u64) {
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        let located = json!({"type": kind, "source": source, "mountPoint": "/data", "node": node, "since": "2026-01-01T00:00:00Z"});
        self.locations.push((service.to_owned(), serde_json::from_value(located).unwrap()));
    }

    fn service(&self, name: &str) -> &ContainersSpec {
        self.deployed(1).services[name].0
    }

    fn source(&self, service: &str) -> &str {
        let mount = &self.service(service).volumes[0];
        if mount.kind == VolumeType::Bind { &mount.host_path } else { &mount.name }
    }

    fn constraints(&self, service: &str) -> &[String] {
        &self.service(service).placement.as_ref().unwrap().constraints
    }
}

#[test]
fn a_directory_stays_what_it_first_became_even_without_a_record() {
    for (first, source) in [(NODE, "/srv/shop/data"), (LAPTOP, "db-data")] {
        for (second, has_record) in [(NODE, true), (NODE, false), (LAPTOP, true), (LAPTOP, false)] {
            let mut it = Cluster::with(first, DB);
            let before = it.objects.clone();
            it.directories.take_if(|_| !has_record);
            assert_eq!(
                it.apply(second, DB).contains("the data of `./data` is in"),
                first != second
            );
            assert_eq!(it.objects, before);
            it.directories.take_if(|_| !has_record);
            it.apply(second, RENAMED);
            assert_eq!(it.source("pg"), source);
            assert_eq!(it.objects.len(), before.len() + 1, "no further volume");
        }
    }
}

#[test]
fn a_file_that_a_service_writes_on_a_node_becomes_a_copy_only_with_ro() {
    let web =
        |option| format!("web: {{image: a, volumes: ['./acme.json:/a{option}', 'files:/b']}}");
    let mut it = Cluster { files: vec![("acme.json", "")], ..Cluster::default() };
    it.apply(NODE, &web(""));
    let before = it.service("web").clone();

    it.files = vec![("acme.json", "{}")];
    for site in [LAPTOP, NODE] {
        let warnings = it.apply(site, &web(""));
        assert_eq!(warnings.contains("the data of `./acme.json` is in"), site == LAPTOP);
        let mut web = it.service("web").clone();
        let file = &mut web.volumes[0];
        assert_eq!(std::mem::take(&mut file.sync_seed), site == LAPTOP, "edits are sent to it");
        file.seed.clear();
        file.seed_key.clear();
        assert_eq!(web, before);
    }

    it.apply(LAPTOP, &web(":ro"));
    assert_eq!(it.service("web").resources.len(), 1);
}

#[test]
fn what_an_older_client_stored_is_not_replaced() {
    let mut it = Cluster::with(LAPTOP, DB);
    it.objects.extend(Cluster::with(NODE, DB).objects);
    it.apply(NODE, DB);
    assert_eq!(it.source("db"), "/srv/shop/data");
}

#[test]
fn another_checkout_replaces_a_host_directory_only_on_request() {
    let mut it = Cluster::with(NODE, DB);
    assert!(it.apply(("/srv/new", 2), DB).starts_with("refused: /srv/new/compose.yaml:2:"));
    assert!(it.apply(("/srv/new", 1), DB).contains("`--here`"));
    assert_eq!(it.source("db"), "/srv/shop/data");
    it.is_moving_here = true;
    it.apply(("/srv/new", 1), DB);
    assert_eq!(it.source("db"), "/srv/new/data");
}

#[test]
fn a_new_service_is_bound_to_the_node_of_its_directory_until_it_has_run() {
    let mut it = Cluster::with(NODE, DB);
    for _ in 0..2 {
        it.apply(LAPTOP, RENAMED);
        assert_eq!(it.constraints("pg"), ["node.id==1"]);
    }
    it.locate("pg", "/srv/shop/data", 1);
    it.apply(LAPTOP, RENAMED);
    assert_eq!(it.constraints("pg"), ["node.id==~1"]);
}

#[test]
fn placement_rules_do_not_separate_a_service_from_its_directory() {
    let text = DB.replace("image", "deploy: {placement: {constraints: [node.cpus>1]}}, image");
    let mut it = Cluster::with(NODE, &text);
    it.apply(NODE, &text);
    assert_eq!(it.constraints("db"), ["node.cpus>1", "node.id==~1"]);
    it.locate("db", "/srv/shop/data", 1);
    it.apply(NODE, &text.replace("db:", "pg:"));
    assert_eq!(it.constraints("pg"), ["node.cpus>1", "node.id==1"]);
}

#[test]
fn data_on_two_nodes_cannot_be_mounted_together() {
    let mut it = Cluster::with(NODE, &format!("{DB}, web: {{image: a, volumes: ['files:/f']}}"));
    it.locate("web", "shop_files", 2);
    let said = it.apply(LAPTOP, "both: {image: a, volumes: ['files:/f', './data:/data']}");
    assert!(said.starts_with("refused") && said.contains("volume move"), "{said}");
}

#[test]
fn a_reader_follows_the_volume_even_without_its_writer() {
    let mut it = Cluster::with(LAPTOP, "db: {image: a, volumes: ['./conf:/data']}");
    it.locate("db", "shop-db-conf", 1);
    for _ in 0..2 {
        it.apply(LAPTOP, "backup: {image: a, volumes: ['./conf:/source:ro']}");
        let mount = &it.service("backup").volumes[0];
        assert!(mount.name == "db-conf" && mount.external && mount.read_only, "{mount:?}");
    }
}

#[test]
fn nested_directories_share_a_volume_and_a_node_unless_both_exist() {
    let file = |first: &str, second: &str| {
        format!(
            "one: {{image: a, volumes: ['{first}:/m']}}, two: {{image: a, volumes: ['{second}:/m']}}"
        )
    };
    for (text, inner, outer) in
        [(file("./a", "./a/b"), "two", "one"), (file("./a/b", "./a"), "one", "two")]
    {
        let mut it = Cluster::with(LAPTOP, &text);
        let before = it.objects.clone();
        it.apply(LAPTOP, &text);
        assert_eq!(it.objects, before);

        assert_eq!(it.source(inner), it.source(outer));
        assert_eq!(it.service(inner).volumes[0].subdirectory, "b");
        let affinity = &it.service(inner).placement.as_ref().unwrap().affinity;
        assert_eq!(*affinity, [format!("containers/shop/{outer}")]);
        assert_eq!(it.deployed(1).volumes.keys().filter(|name| **name != "files").count(), 1);
    }

    let mut it = Cluster::with(LAPTOP, &file("./ab", "./a/b"));
    assert!(it.apply(LAPTOP, &file("./a", "./a/b")).contains("are separate volumes"));
    assert_eq!(it.source("two"), "two-a-b");

    let mut it = Cluster::with(NODE, DB);
    it.apply(LAPTOP, &DB.replace("./data", "./data/new"));
    assert_eq!(it.source("db"), "/srv/shop/data/new");
}

#[test]
fn the_volume_of_a_directory_belongs_to_the_user_of_its_service() {
    let it = Cluster::with(LAPTOP, &DB.replace("image", "user: '1000:50', image"));
    let info = it.service("db").volumes[0].file_info.clone().unwrap();
    assert_eq!((info.owner, info.group), (Some(1000), Some(50)));
}

#[test]
fn a_new_volume_gets_an_owner_and_a_stored_one_keeps_its_own() {
    let text =
        |user| format!("db: {{image: a, user: '{user}', volumes: ['./conf:/a', './data:/b']}}");
    let mut it = Cluster::with(LAPTOP, &text("5"));
    it.apply(LAPTOP, &text("6"));

    for volume in &it.service("db").volumes {
        assert_eq!(volume.file_info.as_ref().unwrap().owner, Some(5));
        assert_eq!(volume.default_owner, "0:0");
    }
}

#[test]
fn only_a_copy_without_ro_keeps_its_changes() {
    let it = Cluster::with(LAPTOP, "db: {image: a, volumes: ['./conf/a:/a', './conf/a:/b:ro']}");
    let kept: Vec<_> = it.service("db").resources.iter().map(|it| it.keep_changes).collect();
    assert_eq!(kept, [true, false]);
}

fn web(fields: &str) -> String {
    format!("web: {{image: a, volumes: ['files:/data'], {fields}}}")
}

#[test]
fn further_replicas_share_the_volume_or_get_a_warning() {
    for (fields, obstacle) in [
        ("deploy: {replicas: 2}", ""),
        ("deploy: {replicas: 2, placement: {constraints: [node.cpus>1]}}", ""),
        ("scale: 2, ports: [{target: 80, published: 8080, mode: ingress}]", ""),
        ("scale: 2, ports: [{target: 80, published: 8080, mode: host}]", "a host port"),
        ("deploy: {mode: global}", "`mode: global`"),
        ("deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}", "`max_replicas_per_node`"),
    ] {
        let mut it = Cluster::with(LAPTOP, &web(""));
        let said = it.apply(LAPTOP, &web(fields));
        assert!(said.contains(obstacle) && said.is_empty() == obstacle.is_empty(), "{said}");
        assert_eq!(it.service("web").volumes[0].shared, obstacle.is_empty(), "{fields}");
    }
}

#[test]
fn running_replicas_are_left_alone() {
    let key = ObjectKey::new(smr_model::Kind::Containers, "shop", "web");
    let mut it = Cluster::with(LAPTOP, &web("deploy: {replicas: 1}"));
    let one = it.objects[&key].0.clone();
    it.apply(LAPTOP, &web("deploy: {replicas: 2}"));
    assert!(is_scale_only(&one, &it.objects[&key].0));

    // An earlier release gave each replica its own volume.
    let Spec::Containers(spec, _) = &mut it.objects.get_mut(&key).unwrap().0.spec else { panic!() };
    spec.volumes[0].shared = false;
    it.locate("web", "shop_files", 1);
    it.locate("web", "shop_files", 2);
    let before = it.objects.clone();
    assert!(it.apply(LAPTOP, &web("deploy: {replicas: 2}")).contains("have separate volumes"));
    assert_eq!(it.objects, before);
}

#[test]
fn what_assumes_one_host_prefers_one_node_wherever_it_is_applied_next() {
    const SOCKET: &str = "volumes: ['/var/run/docker.sock:/s']";
    const RULE: &str = "deploy: {placement: {constraints: [node.name==n1]}}";
    let file =
        |first: &str, second: &str| format!("a: {{image: a, {first}}}, b: {{image: a, {second}}}");
    for (first, second, expected) in [
        (SOCKET, "", ["node.id==~2"; 2]),
        (SOCKET, RULE, ["node.name==~n1", "node.name==n1"]),
        (&format!("{SOCKET}, labels: [io.smr.docker-socket=viewer]"), "", [""; 2]),
        ("devices: [/dev/ttyUSB0]", "", ["node.id==~2", ""]),
        ("ports: ['127.0.0.1:80:80']", "network_mode: host", ["node.id==~2"; 2]),
        ("ports: ['10.0.0.5:80:80']", "network_mode: host", ["node.ip==~10.0.0.5", "node.id==~2"]),
        ("extra_hosts: ['db:host-gateway']", "", ["node.id==~2", ""]),
        ("extra_hosts: ['db:host-gateway'], scale: 2", "network_mode: host, scale: 2", [""; 2]),
        ("networks: [lan]", "networks: [lan]", ["node.id==~1"; 2]),
        ("network_mode: bridge", "network_mode: bridge, links: [a]", ["node.id==~2"; 2]),
    ] {
        let mut cluster = Cluster::with(LAPTOP, &file(first, second));
        assert_eq!(
            ["a", "b"].map(|name| cluster.constraints(name).concat().replace(' ', "")),
            expected,
            "{first}"
        );
        let before = cluster.objects.clone();
        assert!(!cluster.apply(NODE, &file(first, second)).contains("may not find"));
        assert_eq!(cluster.objects, before, "{first}");
    }
    let apart = file(&format!("{SOCKET}, {RULE}"), &RULE.replace("n1", "n2"));
    assert!(Cluster::default().apply(NODE, &apart).contains("may not find each other"));
}

#[test]
fn a_clean_checkout_deletes_only_what_git_tracks() {
    let mut cluster = Cluster::default();
    let mut apply = |names: &[&'static str]| {
        cluster.files = names.iter().chain(&[".gitignore"]).map(|it| (*it, "*.db\n*.js")).collect();
        let warnings = cluster.apply(LAPTOP, "web: {image: a, volumes: ['./conf:/conf']}");
        let files: Vec<_> = cluster.deployed(1).resources["conf"].data.keys().cloned().collect();
        (files.join(" "), warnings)
    };
    apply(&["conf/page", "conf/rows.db"]);
    let (files, warnings) = apply(&[]);
    assert_eq!(files, "a rows.db");
    assert!(warnings.contains("lacks `rows.db`") && warnings.contains("no longer has `page`"));
    assert_eq!(apply(&["conf/other.db", "conf/v1.js"]).0, "a other.db rows.db v1.js");
    assert_eq!(apply(&["conf/v2.js"]).0, "a other.db rows.db v2.js");
}

#[test]
fn a_moved_alias_is_reported() {
    const ALIASED: &str = "{image: a, container_name: backend, volumes: ['./conf:/conf:ro']}";
    let mut cluster = Cluster::with(LAPTOP, &format!("blue: {ALIASED}"));
    let said = cluster.apply(LAPTOP, &format!("blue: {{image: a}}, green: {ALIASED}"));
    assert!(said.contains("`backend` no longer leads to `blue`"), "{said}");
}
