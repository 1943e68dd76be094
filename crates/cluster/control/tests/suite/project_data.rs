//! Applies and removals that would separate a project from its data, or give that to another project.

use serde_json::json;
use smr_control::{Control, Error};
use smr_keyspace::LOCATIONS;
use smr_model::{DirectoryMount, Kind, ObjectKey, ReplicaKey, Spec, spec::ContainersSpec};
use smr_takeover::{KeptService, TakeOver};
use smr_wire::{ApplyQuery, TakeOverPhase};

use crate::{
    explain::node,
    support::{control, kim},
};

/// Applies `text` as a whole Compose project, and returns the message and hint if that is refused.
async fn apply(control: &Control, project: &str, text: &str) -> Option<String> {
    let query = ApplyQuery { projects: project.to_owned(), project: true, ..ApplyQuery::default() };
    let request =
        smr_control::decode_apply(&text.replace("GROUP", project), "compose.yaml", &query);

    match control.objects().apply_request(request.unwrap(), &kim()).await {
        Ok(_) => None,
        Err(Error::Invalid { details }) => Some(format!("{:?}", details[0])),
        Err(error) => panic!("{error}"),
    }
}

fn service(name: &str, fields: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: GROUP, name: {name}}}\nspec: {{image: db, {fields}}}\n---\n"
    )
}

fn volume(fields: &str) -> String {
    format!("kind: volume\nmeta: {{group: GROUP, name: data}}\nspec: {{{fields}}}\n---\n")
}

/// Records that `shop/db` has data at `/data` on node 1.
async fn record(control: &Control, kind: &str, source: &str) {
    let volume = json!({"type": kind, "source": source, "mountPoint": "/data", "node": 1,
        "since": "2026-01-01T00:00:00Z", "facts": {"rule": 1}});
    let row = serde_json::to_vec(&json!({"volumes": [volume]})).unwrap();
    control.store().put(LOCATIONS.path(ReplicaKey::new("shop", "db", 1)), row).await.unwrap();
}

async fn stored(control: &Control, name: &str) -> ContainersSpec {
    let object = control.object(&ObjectKey::new(Kind::Containers, "shop", name)).await;
    let Spec::Containers(spec, _) = object.unwrap().unwrap().definition.spec else { panic!() };
    *spec
}

#[tokio::test]
async fn removing_a_file_keeps_its_volumes_unless_they_are_asked_for() {
    let (it, key) = (control().await, ObjectKey::new(Kind::Volume, "shop", "data"));
    let text = (volume("") + &service("db", "")).replace("GROUP", "shop");
    it.objects().apply(&text, "shop.yaml", false, &kim()).await.unwrap();

    let done = it.objects().remove(&text, "shop.yaml", &kim()).await.unwrap();
    assert_eq!((done.deleted.len(), done.kept), (1, vec![key.clone()]));
    assert_eq!(
        it.projects().remove_with_volumes(&text, "shop.yaml", &kim()).await.unwrap().deleted,
        [key]
    );
}

#[tokio::test]
async fn a_volume_is_not_deleted_while_another_project_mounts_it_as_external() {
    let (it, key) = (control().await, ObjectKey::new(Kind::Volume, "one", "data"));
    assert_eq!(apply(&it, "one", &volume("engineName: one_data")).await, None);
    let mount = "volumes: [{type: volume, name: one_data, exactName: true, external: true, mountPoint: /data}]";
    assert_eq!(apply(&it, "two", &service("app", mount)).await, None);

    let refused = it.objects().delete(&key, None, &kim()).await.unwrap_err().to_string();
    assert!(refused.contains("is used by `containers/two/app`"), "{refused}");
}

#[tokio::test]
async fn a_tmpfs_or_a_subdirectory_in_place_of_data_is_named() {
    let it = control().await;
    let mount = |more| format!("volumes: [{{type: volume, name: rows, mountPoint: /data{more}}}]");
    assert_eq!(apply(&it, "shop", &service("db", &mount(""))).await, None);
    record(&it, "volume", "rows").await;

    for (fields, source) in
        [("tmpfs: {/data: ''}".to_owned(), "tmpfs"), (mount(", subdirectory: new"), "rows/new")]
    {
        let text = service("db", &fields).replace("GROUP", "shop");
        let warnings = it.objects().apply(&text, "shop.yaml", true, &kim()).await.unwrap().warnings;
        let expected = format!("now mounts `{source}` at `/data`");
        assert!(warnings.iter().any(|it| it.message.contains(&expected)), "{warnings:?}");
    }
}

#[tokio::test]
async fn a_second_project_may_not_declare_the_volume_of_the_first() {
    let (it, named) = (control().await, volume("engineName: rows"));
    assert_eq!(apply(&it, "shop", &named).await, None);

    let refused = apply(&it, "preview", &named).await.unwrap();
    assert!(refused.contains("`external: true`"), "{refused}");
    assert_eq!(apply(&it, "preview", &volume("")).await, None);
    assert!(apply(&it, "preview", &named).await.is_some(), "nor later");
    assert_eq!(apply(&it, "shop", &named).await, None);
}

#[tokio::test]
async fn a_second_project_from_one_file_needs_the_label_to_write_to_the_same_directory() {
    let it = control().await;
    node(&it, 1, 1 << 30).await;
    node(&it, 2, 1 << 30).await;
    let on = |node| {
        format!("volumes: ['/srv/rows:/data'], placement: {{constraints: [node.id=={node}]}}")
    };
    assert_eq!(apply(&it, "shop", &service("db", &on(1))).await, None);

    let refused = apply(&it, "preview", &service("db", &on(1))).await.unwrap();
    assert!(refused.contains("io.smr.shared-volumes"), "{refused}");
    assert!(apply(&it, "shop-pr-7", &service("renamed", &on(1))).await.is_some());
    for (project, text) in [
        ("reader", service("db", "volumes: ['/srv/rows:/data:ro']")),
        ("other-file", service("archiver", &on(1))),
        ("other-node", service("db", &on(2))),
        ("preview", service("db", &(on(1) + ", labels: {io.smr.shared-volumes: 'true'}"))),
        ("shop", service("db", &(on(1) + ", user: db"))),
    ] {
        assert_eq!(apply(&it, project, &text).await, None, "{project}");
    }
}

#[tokio::test]
async fn a_second_project_may_not_write_to_the_device_of_a_volume() {
    let db = service("db", "volumes: [{type: volume, name: data, mountPoint: /data}]");
    let with = |options: &str| volume(&format!("driver_opts: {{{options}}}")) + &db;

    for (options, place) in [
        ("type: none, o: bind, device: /srv/rows/", Some("`/srv/rows`")),
        ("type: nfs, o: 'rw,addr=10.0.0.5', device: ':/rows'", Some("`10.0.0.5:/rows`")),
        ("type: tmpfs, device: tmpfs", None),
    ] {
        let it = control().await;
        assert_eq!(apply(&it, "shop", &with(options)).await, None);

        let refused = apply(&it, "preview", &with(options)).await;
        assert_eq!(refused.is_some(), place.is_some(), "{options}");
        assert!(refused.unwrap_or_default().contains(place.unwrap_or_default()), "{options}");
        assert_eq!(
            apply(&it, "preview", &with("type: none, o: bind, device: /srv/other")).await,
            None
        );
        assert_eq!(apply(&it, "shop", &with(options)).await, None);
    }
}

#[tokio::test]
async fn a_service_becomes_global_only_where_that_includes_the_node_of_its_data() {
    let it = control().await;
    node(&it, 1, 1 << 30).await;
    node(&it, 2, 1 << 30).await;
    let with = |placement: &str| {
        let mount = "volumes: [{type: volume, name: rows, mountPoint: /data}]";
        service("db", &format!("{mount}, placement: {{{placement}}}"))
    };
    assert_eq!(apply(&it, "shop", &with("")).await, None);
    record(&it, "volume", "rows").await;

    let elsewhere = with("strategy: global, constraints: [node.id==2]");
    let refused = apply(&it, "shop", &elsewhere).await.unwrap();
    assert!(refused.contains("would start empty"), "{refused}");
    assert_eq!(apply(&it, "shop", &with("strategy: global")).await, None);
}

#[tokio::test]
async fn a_rename_is_refused_if_it_drops_the_mount_of_the_data() {
    let (it, mount) = (control().await, "volumes: [{type: volume, name: rows, mountPoint: /data}]");
    assert_eq!(apply(&it, "shop", &service("db", mount)).await, None);
    record(&it, "volume", "rows").await;

    let refused = apply(&it, "shop", &service("pg", "")).await.unwrap();
    assert!(refused.contains("`rows`"), "{refused}");
    assert_eq!(apply(&it, "shop", &service("report", "args: [report]")).await, None);
}

#[tokio::test]
async fn a_rename_is_refused_while_the_old_service_has_a_volume_of_its_image() {
    let it = control().await;
    assert_eq!(apply(&it, "shop", &service("db", "")).await, None);
    record(&it, "image", "shop-db-1.data").await;

    let refused = apply(&it, "shop", &service("pg", "")).await.unwrap();
    assert!(refused.contains("`shop-db-1.data`"), "{refused}");
    assert_eq!(apply(&it, "shop", &(service("db", "") + &service("second", ""))).await, None);
    let named = "volumes: [{type: volume, name: new, mountPoint: /data}]";
    assert_eq!(apply(&it, "shop", &service("pg", named)).await, None);
}

#[tokio::test]
async fn a_new_user_of_a_directory_is_sent_to_its_node_and_may_not_exclude_it() {
    let it = control().await;
    node(&it, 1, 1 << 30).await;
    node(&it, 2, 1 << 30).await;
    let with = |name: &str, rule: &str, has_files| {
        let mount = DirectoryMount {
            group: "shop".to_owned(),
            service: name.to_owned(),
            mount_point: "/data".to_owned(),
            path: "data".to_owned(),
            written: "./data".to_owned(),
            has_files,
            ..DirectoryMount::default()
        };
        let fields =
            format!("volumes: ['/shop/data:/data'], placement: {{constraints: ['{rule}']}}");
        mount.to_comment() + &service(name, &fields)
    };

    assert!(apply(&it, "shop", &with("db", "node.labels.zone==b", true)).await.is_some());
    assert_eq!(apply(&it, "shop", &with("db", "node.labels.zone==a", false)).await, None);
    record(&it, "bind", "/shop/data").await;

    let refused = apply(&it, "shop", &with("pg", "node.labels.zone==b", false)).await.unwrap();
    assert!(refused.contains("`./data` is on n1"), "{refused}");
    assert_eq!(apply(&it, "shop", &with("pg", "node.cpus>1", false)).await, None);
    assert_eq!(
        stored(&it, "pg").await.placement.unwrap().constraints,
        ["node.cpus>1", "node.id==1"]
    );
}

#[tokio::test]
async fn a_host_port_does_not_split_a_volume_unless_the_file_asks_for_that() {
    let it = control().await;
    let web = |more: &str| {
        let mount = "volumes: [{type: volume, name: data, mountPoint: /data}]";
        service("web", &format!("ports: [{{container: '80', host: '80'}}], {mount}, {more}"))
    };
    assert_eq!(apply(&it, "shop", &web("replicas: 1")).await, None);

    let refused = apply(&it, "shop", &web("replicas: 2")).await.unwrap();
    assert!(refused.contains("`mode: ingress`"), "{refused}");
    assert_eq!(apply(&it, "shop", &web("replicas: 2, placement: {maxPerNode: 1}")).await, None);
}

#[tokio::test]
async fn the_options_of_a_volume_change_only_until_it_exists() {
    let it = control().await;
    let sized = |size| volume(&format!("driver_opts: {{size: {size}}}"));
    assert_eq!(apply(&it, "shop", &sized("1g")).await, None);
    assert_eq!(apply(&it, "shop", &sized("2g")).await, None);

    record(&it, "volume", "shop-data").await;
    assert_eq!(apply(&it, "shop", &sized("2g")).await, None);
    assert!(apply(&it, "shop", &sized("3g")).await.unwrap().contains("cannot change"));
}

#[tokio::test]
async fn a_port_of_an_earlier_take_over_is_listed_until_its_file_has_a_mode() {
    let it = control().await;
    let db =
        |mode| service("db", &format!("ports: [{{container: '80', host: '8080', mode: {mode}}}]"));
    assert_eq!(apply(&it, "shop", &db("ingress")).await, None);
    let mut record =
        TakeOver { name: "shop".to_owned(), phase: TakeOverPhase::Done, ..TakeOver::default() };
    record.kept.services.insert("db".to_owned(), KeptService::default());
    it.projects().store_take_over(&record, &|_| true).await.unwrap();

    assert_eq!(apply(&it, "shop", &db("auto")).await, None);
    assert!(stored(&it, "db").await.ports[0].is_ingress(), "a stored port stays");
    assert_eq!(it.projects().opened_ports().unwrap()[0].ports, ["8080"]);

    assert_eq!(apply(&it, "shop", &db("ingress")).await, None);
    assert_eq!(it.projects().opened_ports().unwrap(), []);
}

#[tokio::test]
async fn a_backup_needs_its_target() {
    let it = control().await;
    let db = service("db", "volumes: ['/rows:/data'], backup: {to: ops/ofsite}");
    assert!(apply(&it, "shop", &db).await.unwrap().contains("every backup would fail"));
}

#[tokio::test]
async fn an_apply_on_a_node_records_the_digests_of_its_directories() {
    let it = control().await;
    node(&it, 1, 1 << 30).await;
    let digests = [("passwd".to_owned(), smr_model::file_digest(b"one"))].into();
    let mount = DirectoryMount {
        group: "shop".to_owned(),
        service: "db".to_owned(),
        mount_point: "/data".to_owned(),
        path: "data".to_owned(),
        written: "./data".to_owned(),
        local: Some(smr_model::LocalFiles { source: "/shop/data".to_owned(), digests }),
        ..DirectoryMount::default()
    };
    let text = mount.to_comment() + &service("db", "volumes: ['/shop/data:/data']");
    let row = smr_keyspace::SEEDED_FILES.key((it.node_id(), "/shop/data"));

    assert_eq!(apply(&it, "shop", &text).await, None);
    let first = it.row(&row).unwrap().unwrap();
    assert!(!first.sealed.is_empty() && !first.sealed.contains("passwd"));

    assert_eq!(apply(&it, "shop", &text).await, None);
    assert_eq!(it.row(&row).unwrap().unwrap(), first, "an unchanged apply writes nothing");
}
