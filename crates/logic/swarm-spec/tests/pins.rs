//! Definitions, Compose files, stacks and `docker run` agree on what pins a replica. This is the
//! lowest crate that has all four conversions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options};
use smr_docker_spec::create::{ContainerRequest, RequestedVolume};
use smr_model::{
    Definition, Kind, LocatedVolume, MOVABLE_LABEL, MountKind, ObjectKey, ReplicaKey,
    ReplicaVolumes, SourceName, Spec, VolumeFacts, VolumeOrigin, VolumeScope, spec::NetworkRef,
};
use smr_reconcile::{DeployFacts, NodeFacts, data_on, deploy_notes, failover_delay, render};
use smr_swarm_spec::service::{self, Names};

use self::{Expected::*, Source::*};

const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

type DriverOptions = &'static [(&'static str, &'static str)];

#[derive(Debug, Clone, Copy)]
enum Source {
    Writable(&'static str),
    ReadOnly(&'static str),
    /// A named volume with its driver. The scope of the driver `global` is global.
    Named(&'static str, DriverOptions),
    Anonymous(&'static str),
    Image(&'static str),
    Tmpfs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Pinned,
    Moves,
    /// It moves once its node has certainly stopped it.
    Fenced,
}

const NFS: DriverOptions = &[("type", "nfs"), ("o", "addr=10.0.0.9"), ("device", ":/srv")];
const CIFS: DriverOptions = &[("type", "cifs"), ("device", "//nas/share")];
const OWN_NFS: DriverOptions = &[("type", "nfs"), ("o", "addr=127.0.0.1"), ("device", ":/srv")];
const DIRECTORY: DriverOptions = &[("type", "none"), ("o", "bind"), ("device", "/srv")];
const DISK: DriverOptions = &[("type", "ext4"), ("device", "/dev/sdb1")];

/// Each mount, with the outcome by default and once the user has declared it movable.
const MOUNTS: &[(Source, Expected, Expected)] = &[
    (Named("local", &[]), Pinned, Moves),
    (Named("local", DISK), Pinned, Moves),
    (Named("local", DIRECTORY), Pinned, Fenced),
    (Named("local", OWN_NFS), Pinned, Fenced),
    (Named("lvm", &[]), Pinned, Fenced),
    (Named("lvm", NFS), Pinned, Fenced),
    (Named("local", NFS), Fenced, Fenced),
    (Named("local", CIFS), Fenced, Fenced),
    (Named("global", &[]), Fenced, Fenced),
    (Writable("/srv/data"), Pinned, Fenced),
    (ReadOnly("/srv/data"), Pinned, Moves),
    (Writable("/run/media/disk/db"), Pinned, Fenced),
    (ReadOnly("/var/run/media"), Pinned, Moves),
    (Writable("/var/log/app"), Pinned, Fenced),
    (Writable("/var/log"), Pinned, Fenced),
    (ReadOnly("/var/lib/docker/volumes"), Pinned, Moves),
    (Writable("/dev/shm/db"), Pinned, Fenced),
    (ReadOnly("/etc/ssl/private"), Pinned, Moves),
    (Writable("/proc/1/root/srv"), Pinned, Fenced),
    (Writable("/system"), Pinned, Fenced),
    (Writable("/etc/passwd"), Pinned, Fenced),
    (Writable("/"), Pinned, Fenced),
    (ReadOnly("/"), Moves, Moves),
    (ReadOnly("/etc/passwd"), Moves, Moves),
    (ReadOnly("/etc/localtime"), Moves, Moves),
    (Writable("/etc/timezone"), Moves, Moves),
    (ReadOnly("/usr/share/zoneinfo/Europe/Rome"), Moves, Moves),
    (Writable("/var/run/docker.sock"), Moves, Moves),
    (ReadOnly("/proc"), Moves, Moves),
    (Writable("/sys/fs/cgroup/"), Moves, Moves),
    (Anonymous("/data"), Pinned, Moves),
    (Anonymous("/tmp"), Pinned, Moves),
    (Image("/data"), Pinned, Moves),
    (Image("/tmp/db"), Pinned, Moves),
    (Image("/var/cached"), Pinned, Moves),
    (Image("/tmp"), Moves, Moves),
    (Image("/var/tmp/"), Moves, Moves),
    (Image("/run"), Moves, Moves),
    (Image("/var/cache/nginx"), Moves, Moves),
    (Tmpfs, Moves, Moves),
];

impl Source {
    fn target(self) -> &'static str {
        match self {
            Anonymous(path) | Image(path) => path,
            _ => "/data",
        }
    }

    /// Returns the settings of the named volume, if it is one.
    fn volume(self) -> Option<(&'static str, BTreeMap<&'static str, &'static str>)> {
        let Named(driver, options) = self else { return None };
        Some((driver, options.iter().copied().collect()))
    }

    /// Returns the `Mounts` of Docker's API.
    fn api_mounts(self) -> Value {
        let mut mount = match self {
            Writable(path) => json!({"Type": "bind", "Source": path}),
            ReadOnly(path) => json!({"Type": "bind", "Source": path, "ReadOnly": true}),
            Named(..) => {
                let (driver, options) = self.volume().unwrap();
                let config = json!({"DriverConfig": {"Name": driver, "Options": options}});
                json!({"Type": "volume", "Source": "data", "VolumeOptions": config})
            }
            Anonymous(_) => json!({"Type": "volume"}),
            Tmpfs => json!({"Type": "tmpfs"}),
            Image(_) => return json!([]),
        };
        mount["Target"] = self.target().into();
        json!([mount])
    }
}

fn parse(text: &str) -> Vec<Definition> {
    let parsed = smr_model::parse(text, &SourceName::new("test.yaml"));
    assert_eq!(parsed.errors().count(), 0, "{:?}\n{text}", parsed.issues);
    parsed.documents.into_iter().map(|it| it.definition).collect()
}

fn definition(source: Source, movable: &str) -> Vec<Definition> {
    let mut spec = json!({"image": "app", "tag": "1", "placement": {"strategy": "spread"}, "movable": [movable]});
    match source {
        Writable(path) | ReadOnly(path) => {
            let is_read_only = matches!(source, ReadOnly(_));
            spec["volumes"] = json!([{"type": "bind", "hostPath": path, "mountPoint": "/data", "readOnly": is_read_only}]);
        }
        Named(..) => {
            spec["volumes"] = json!([{"type": "volume", "name": "data", "mountPoint": "/data"}])
        }
        Tmpfs => spec["volumes"] = json!([{"type": "tmpfs", "mountPoint": "/data"}]),
        Anonymous(path) => spec["anonymousVolumes"] = json!([path]),
        Image(_) => {}
    }
    let document = |kind: &str, name: &str, spec: Value| {
        parse(
            &json!({"kind": kind, "meta": {"group": "shop", "name": name}, "spec": spec})
                .to_string(),
        )
    };
    let volume =
        source.volume().map(|(driver, options)| json!({"driver": driver, "driver_opts": options}));
    let volume = volume.map(|spec| document("volume", "data", spec));
    [document("containers", "app", spec), volume.unwrap_or_default()].concat()
}

fn compose(source: Source, movable: &str) -> Vec<Definition> {
    let mounts = match source {
        Writable(path) => json!([format!("{path}:/data")]),
        ReadOnly(path) => json!([format!("{path}:/data:ro")]),
        Named(..) => json!(["data:/data"]),
        Anonymous(path) => json!([path]),
        Tmpfs => json!([{"type": "tmpfs", "target": "/data"}]),
        Image(_) => json!([]),
    };
    let service = json!({"image": "app:1", "volumes": mounts, "labels": {MOVABLE_LABEL: movable}});
    let mut file = json!({"name": "shop", "services": {"app": service}});
    if let Some((driver, options)) = source.volume() {
        file["volumes"] = json!({"data": {"driver": driver, "driver_opts": options}});
    }
    let path = std::path::PathBuf::from("/shop/compose.yaml");
    let files = MemoryFiles([(path.clone(), file.to_string().into_bytes())].into());
    let (project, mut report) = smr_compose::load(&[path], &Options::default(), &files);
    let target = ConvertOptions { local: true, comments: false, is_standalone: false };
    let converted = smr_compose::convert(&project, target, &files, &mut report);
    assert!(!report.has_errors(), "{source:?}");
    let text = |it: &smr_compose::Definition| {
        it.lines.iter().map(|it| it.text.as_str()).collect::<Vec<_>>().join("\n")
    };
    converted.iter().flat_map(|it| parse(&text(it))).collect()
}

struct NoNames;

impl Names for NoNames {
    fn network(&self, _: &str) -> Option<(String, NetworkRef)> {
        None
    }

    fn data(&self, _: Kind, _: &str) -> Option<(ObjectKey, String)> {
        None
    }

    fn node(&self, _: &str) -> Option<String> {
        None
    }
}

fn with_volumes(definition: Definition, volumes: Vec<RequestedVolume>) -> Vec<Definition> {
    let object = |it: RequestedVolume| {
        smr_docker_spec::volume::to_definition(&it.name, &it.driver, it.options, &it.labels, ID)
            .unwrap()
    };
    std::iter::once(definition).chain(volumes.into_iter().map(object)).collect()
}

/// Converts a service with the label in `deploy.labels`, or else in `labels`.
fn stack<const IN_DEPLOY: bool>(source: Source, movable: &str) -> Vec<Definition> {
    let container = json!({"Image": "app:1", "Mounts": source.api_mounts()});
    let mut spec = json!({"Name": "shop_app", "TaskTemplate": {"ContainerSpec": container}});
    let labelled = if IN_DEPLOY { &mut spec } else { &mut spec["TaskTemplate"]["ContainerSpec"] };
    labelled["Labels"] = json!({MOVABLE_LABEL: movable});
    let (definition, _) = service::to_definition(&spec, "sid", &NoNames).unwrap();
    with_volumes(definition, service::volumes(&spec, "sid").unwrap())
}

fn docker_run(source: Source, movable: &str) -> Vec<Definition> {
    let body = json!({"Image": "app:1", "Labels": {MOVABLE_LABEL: movable}, "HostConfig": {"Mounts": source.api_mounts()}});
    let mut request = ContainerRequest::parse(&body, "").unwrap();
    request.set_image("app:1", &Value::Null, &[1, 2]).unwrap();
    let mut volumes = request.volumes.clone();
    for volume in volumes.iter_mut().filter(|it| it.name.is_empty()) {
        request.mount(volume, ID.to_owned());
        ID.clone_into(&mut volume.name);
    }
    with_volumes(request.to_definition(ID, "app", 1).unwrap(), volumes)
}

/// Records the mounts as node 1 would, and returns what happens when that node is lost.
fn outcome(source: Source, all: Vec<Definition>) -> Expected {
    let objects: BTreeMap<ObjectKey, Definition> =
        all.into_iter().map(|it| (it.key(), it)).collect();
    let definition = objects.values().find(|it| it.kind() == Kind::Containers).unwrap();
    let Spec::Containers(spec, _) = &definition.spec else { unreachable!() };
    let key = ReplicaKey::new(&definition.meta.group, &definition.meta.name, 1);
    let node = NodeFacts { name: "n1".to_owned(), is_origin: true };
    let rendered = render(&key, definition, &objects, &node, Timestamp::UNIX_EPOCH).0.unwrap();
    assert!(
        !rendered.main.labels.contains_key(MOVABLE_LABEL),
        "the label would replace the container"
    );

    let scope = source.volume().map_or(VolumeScope::Local, |(driver, options)| {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        VolumeScope::classify(driver, &options.collect(), driver == "global")
    });
    let mount = rendered.main.mounts.first();
    let (kind, name) = match mount.map(|it| it.kind) {
        Some(MountKind::Bind) => (VolumeOrigin::Bind, spec.volumes[0].host_path.clone()),
        Some(MountKind::Volume) => (VolumeOrigin::Volume, spec.volumes[0].name.clone()),
        Some(MountKind::Tmpfs) | None => (VolumeOrigin::Image, String::new()),
    };
    let record = LocatedVolume {
        kind,
        source: mount.map(|it| it.source.clone()).unwrap_or_default(),
        mount_point: source.target().to_owned(),
        name,
        node: 1,
        since: Timestamp::UNIX_EPOCH,
        is_discarded: false,
        facts: VolumeFacts { scope: Some(scope), ..VolumeFacts::NEW },
    };
    let recorded = ReplicaVolumes { volumes: vec![record] };
    let is_pinned = data_on(Some(&recorded), definition, || Some(1)).is_some();

    let facts = DeployFacts {
        objects: &objects,
        is_shared: &|_| false,
        recorded: &recorded,
        image_volumes: &[],
    };
    let note = deploy_notes(definition, None, &facts).concat();
    assert_eq!(note.contains("does not fail over"), is_pinned, "{source:?}: {note}");
    if is_pinned {
        assert!(note.ends_with(&format!("`{MOVABLE_LABEL}=/other,{}`", source.target())), "{note}");
        return Pinned;
    }
    let constraints = &spec.placement.as_ref().expect("it may run on any node").constraints;
    assert!(constraints.iter().all(|it| it.contains("==~")), "{source:?}: {constraints:?}");
    if failover_delay(&recorded, definition).is_some() { Fenced } else { Moves }
}

#[test]
fn every_way_of_deploying_agrees_on_what_pins_a_replica() {
    type Convert = fn(Source, &str) -> Vec<Definition>;
    let ways: [(&str, Convert); 5] = [
        ("definition", definition),
        ("Compose file", compose),
        ("stack with `labels`", stack::<false>),
        ("stack with `deploy.labels`", stack::<true>),
        ("docker run", docker_run),
    ];
    for (source, by_default, when_movable) in MOUNTS.iter().copied() {
        for (way, convert) in ways {
            // The user's word about one path says nothing about another.
            assert_eq!(outcome(source, convert(source, "/other")), by_default, "{source:?}, {way}");
            let movable = convert(source, source.target());
            assert_eq!(outcome(source, movable), when_movable, "{source:?}, {way}, movable");
        }
    }
}
