//! What the apply of a project reports as changed and lost, and the origins that it refuses.

use smr_model::ProjectOrigin;
use smr_planning::{ApplyRequest, ComposeInput, Error, OrphanPolicy};
use smr_wire::{ApplyResponse, ChangeSubject};

use crate::{Map, definitions};

const BLOG: &str = "image: blog, routes: [blog.test], envs: [PASSWORD=hunter2]";

/// Returns the definitions of services, each by its name and fields.
fn file(services: &[(&str, &str)]) -> String {
    let document = |(name, fields): &(&str, &str)| {
        format!("kind: containers\nmeta: {{group: deploy, name: {name}}}\nspec: {{{fields}}}\n")
    };
    services.iter().map(document).collect::<Vec<_>>().join("---\n")
}

fn origin(place: &str) -> ProjectOrigin {
    let project = "deploy".to_owned();
    ProjectOrigin { project, is_name_derived: true, ..ProjectOrigin::default() }.at(place)
}

/// Returns the apply of a project that is named after its directory.
fn project(place: &str, services: &[(&str, &str)]) -> ApplyRequest {
    let compose = ComposeInput {
        projects: vec!["deploy".to_owned()],
        is_whole_project: true,
        origins: vec![origin(place)],
        ..ComposeInput::default()
    };
    ApplyRequest { compose, ..ApplyRequest::new(definitions(&file(services))) }
}

fn apply(map: &mut Map, request: &ApplyRequest) -> ApplyResponse {
    let plan = map.plan_request(request).unwrap();
    assert!(plan.parts.is_empty() || map.commit(plan.parts));
    plan.response
}

fn blog() -> Map {
    let mut map = Map::default();
    apply(&mut map, &project("acme/blog/deploy", &[("web", BLOG), ("db", "image: db")]));
    map
}

fn messages(response: &ApplyResponse) -> Vec<&str> {
    response.losses.iter().map(|loss| loss.message.as_str()).collect()
}

/// Returns the message and the hint of a refusal.
fn refusal(map: &Map, request: &ApplyRequest) -> String {
    let Err(Error::Invalid { details }) = map.plan_request(request) else { panic!("not refused") };
    format!("{}; {}", details[0].message, details[0].hint.as_deref().unwrap())
}

#[test]
fn an_apply_names_its_changes_and_losses_once_and_without_values() {
    let mut map = blog();
    let web = "image: blog, tag: v2, envs: [MAIL_HOST=mail, PASSWORD=]";
    let request = project("acme/blog/deploy", &[("web", web), ("db", "image: db")]);

    let response = apply(&mut map, &request);
    assert_eq!(
        messages(&response),
        [
            "`containers/deploy/web` loses the route `blog.test`",
            "`containers/deploy/web` loses the value of `PASSWORD`",
        ]
    );
    let [service] = &response.services[..] else { panic!("{:?}", response.services) };
    assert_eq!(
        service.changes.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["new image", "new variable MAIL_HOST", "variable PASSWORD", "route blog.test removed"]
    );

    let again = map.plan_request(&request).unwrap();
    assert!(again.parts.is_empty());
    assert!(again.response.losses.is_empty() && again.response.services.is_empty());
}

#[test]
fn a_service_that_has_written_to_a_mounted_file_keeps_its_name() {
    let fields = "image: blog, resources: [{group: deploy, name: f, key: a, mountPoint: /a, keepChanges: true}]";
    let mut map = Map::default();
    apply(&mut map, &project("/deploy", &[("web", fields)]));
    let renamed = project("/deploy", &[("site", fields)]);
    map.plan_request(&renamed).unwrap();

    let record = smr_model::FileRecord { has_writes: true, ..Default::default() };
    let row = smr_keyspace::REPLICA_FILES.key(smr_model::ReplicaKey::new("deploy", "web", 1));
    let mut written = smr_planning::TxnPart::default();
    written.ops.push(row.put(&record));
    assert!(map.commit(vec![written]));

    assert!(refusal(&map, &renamed).contains("without what that has written to files like `/a`"));
}

#[test]
fn an_edit_in_the_cluster_is_lost_only_if_the_file_lacks_it() {
    let mut map = blog();
    let edited = "image: blog, routes: [blog.test], envs: [PASSWORD=changed], replicas: 3";
    map.apply(&file(&[("web", edited)]));

    let scaled = format!("{BLOG}, replicas: 3");
    let response = apply(&mut map, &project("/deploy", &[("web", &scaled), ("db", "image: db")]));
    let [loss] = &response.losses[..] else { panic!("{:?}", response.losses) };
    assert_eq!(
        (loss.subject, loss.name.as_str(), loss.edited_by.as_deref()),
        (ChangeSubject::Variable, "PASSWORD", Some("user"))
    );

    let response = apply(&mut map, &project("/deploy", &[("web", BLOG), ("db", "image: db")]));
    assert!(response.losses.is_empty(), "the file has changed its own value: {response:?}");
}

#[test]
fn an_apply_takes_no_more_than_was_confirmed() {
    let mut map = blog();
    let request =
        project("/deploy", &[("web", "image: blog, routes: [blog.test]"), ("db", "image: db")]);
    let confirm = |map: &Map| {
        let preview = map.plan_request(&ApplyRequest { dry_run: true, ..request.clone() });
        ApplyRequest { confirmed: preview.unwrap().response.confirmation, ..request.clone() }
    };

    let confirmed = confirm(&map);
    assert!(map.plan_request(&confirmed).is_ok());

    map.apply(&file(&[("db", "image: db, envs: [NEW=1]")]));
    let late = map.plan_request(&confirmed);
    assert!(matches!(late, Err(Error::Unconfirmed { key }) if key.name == "db"));
    assert!(map.plan_request(&confirm(&map)).is_ok());
}

#[test]
fn a_renamed_service_is_told_how_to_keep_its_route() {
    let mut map = blog();
    let renamed = project("acme/blog/deploy", &[("api", BLOG), ("db", "image: db")]);
    assert!(refusal(&map, &renamed).contains("--remove-orphans"));

    let renamed = ApplyRequest { orphans: OrphanPolicy::Remove, ..renamed };
    assert_eq!(messages(&apply(&mut map, &renamed)), ["`containers/deploy/web` is removed"]);
    assert!(apply(&mut map, &renamed).losses.is_empty());
}

#[test]
fn a_project_with_the_route_of_another_is_told_about_override() {
    let text = file(&[("web", BLOG)]).replace("deploy", "staging");
    let compose = ComposeInput { projects: vec!["staging".to_owned()], ..ComposeInput::default() };
    let staging = ApplyRequest { compose, ..ApplyRequest::new(definitions(&text)) };
    assert!(refusal(&blog(), &staging).contains("x-routes: !override"));
}

#[test]
fn another_origin_is_refused_if_it_lacks_a_host_a_service_or_an_image() {
    let mut map = blog();
    let wiki = |services: &[(&str, &str)]| project("acme/wiki/deploy", services);
    let other_host = [("web", "image: blog, routes: [wiki.test]"), ("db", "image: db")];

    for (request, missing) in [
        (wiki(&other_host), "host `blog.test`"),
        (wiki(&[("web", BLOG)]), "service `db`"),
        (wiki(&[("web", BLOG), ("db", "image: other")]), "image `db`"),
    ] {
        let said = refusal(&map, &request);
        assert!(said.contains(missing) && said.contains("`acme/blog/deploy`"), "{said}");
    }

    let removal = definitions(&file(&other_host));
    let removal: Vec<_> = removal.iter().collect();
    let check = |place| map.planner().check_removal_origin(&origin(place), false, &removal);
    assert!(check("acme/wiki/deploy").is_err() && check("acme/blog/deploy").is_ok());

    let mut insisted = wiki(&other_host);
    insisted.compose.origins[0].is_name_derived = false;
    apply(&mut map, &insisted);

    let blog = project("acme/blog/deploy", &[("web", BLOG), ("db", "image: db")]);
    assert!(refusal(&map, &blog).contains("host `wiki.test`"));
}

#[test]
fn a_pipeline_may_unpack_a_project_anywhere_and_its_clones_may_still_remove_things() {
    let mut map = blog();
    for run in 0..12 {
        let web = format!("{BLOG}, tag: v{run}");
        let services = [("web", web.as_str()), ("db", "image: db")];
        let response = apply(&mut map, &project(&format!("/tmp/job-{run}/deploy"), &services));
        assert!(response.losses.is_empty(), "{response:?}");
    }

    // Nor is a later job refused for the orphan that this leaves.
    apply(&mut map, &project("acme/blog/deploy", &[("web", BLOG)]));
    apply(&mut map, &project("/tmp/last/deploy", &[("web", BLOG)]));
}

#[test]
fn an_application_that_differs_only_in_its_port_neither_replaces_nor_removes_another() {
    let web = |port: u16| format!("image: web, ports: [{{container: '80', host: '{port}'}}]");
    let (blog, wiki) = (web(8093), web(8094));
    let mut map = Map::default();
    apply(&mut map, &project("acme/blog/deploy", &[("web", &blog)]));

    let said = refusal(&map, &project("acme/wiki/deploy", &[("web", &wiki)]));
    assert!(said.contains("port `8093`"), "{said}");
    assert!(map.plan_request(&project("acme/blog/deploy", &[("web", &wiki)])).is_ok());
    assert!(map.plan_request(&project("/tmp/unpacked/deploy", &[("web", &blog)])).is_ok());

    let same = definitions(&file(&[("web", &blog)]));
    let same: Vec<_> = same.iter().collect();
    for (place, with_volumes, is_refused) in [
        ("acme/blog/deploy", true, false),
        ("acme/wiki/deploy", false, true),
        ("/tmp/unpacked/deploy", false, false),
        ("/tmp/unpacked/deploy", true, true),
        ("https://a.test/deploy.tgz", false, false),
        ("https://a.test/deploy.tgz", true, true),
        ("", false, false),
        ("", true, true),
    ] {
        let checked = map.planner().check_removal_origin(&origin(place), with_volumes, &same);
        let said = format!("{checked:?}");
        assert_eq!(said.contains("`smrctl remove deploy"), is_refused, "{place}: {said}");
    }
}

#[test]
fn sources_of_unknown_origin_may_repeat_a_project_but_neither_replace_it_nor_delete_its_data() {
    let mut map = Map::default();
    apply(&mut map, &project("", &[("web", BLOG)]));
    apply(&mut map, &project("", &[("web", &format!("{BLOG}, tag: v2"))]));

    for place in ["", "/srv/wiki/deploy", "https://a.test/deploy.tgz"] {
        let said = refusal(&map, &project(place, &[("web", "image: wiki")]));
        assert!(said.contains("host `blog.test`") && said.contains("`-p deploy`"), "{said}");
    }

    let same = definitions(&file(&[("web", BLOG)]));
    let same: Vec<_> = same.iter().collect();
    assert!(map.planner().check_removal_origin(&origin(""), true, &same).is_err());
}

#[test]
fn a_project_is_checked_among_other_sources_and_without_their_help() {
    let with_neighbour = |place, services: &[(&str, &str)]| {
        let mut request = project(place, services);
        request.compose.is_whole_project = false;
        let neighbour = file(&[("db", "image: db")]).replace("deploy", "other");
        request.definitions.extend(definitions(&neighbour));
        request
    };
    let mut map = Map::default();
    apply(&mut map, &with_neighbour("/srv/blog/deploy", &[("db", "image: db")]));

    let said = refusal(&map, &with_neighbour("/srv/wiki/deploy", &[("db", "image: wiki")]));
    assert!(said.contains("image `db`") && said.contains("`/srv/blog/deploy`"), "{said}");
}

#[test]
fn without_a_recorded_origin_only_files_that_lack_nothing_delete_the_data() {
    let mut stored = project("", &[("web", BLOG)]);
    stored.compose.origins.clear();
    let mut map = Map::default();
    apply(&mut map, &stored);

    for (web, with_volumes, is_refused) in
        [(BLOG, true, false), ("image: wiki", true, true), ("image: wiki", false, false)]
    {
        let files = definitions(&file(&[("web", web)]));
        let files: Vec<_> = files.iter().collect();
        let checked = map.planner().check_removal_origin(&origin("/a.tgz"), with_volumes, &files);
        assert_eq!(checked.is_err(), is_refused, "{web}: {checked:?}");
    }
}

#[test]
fn a_renamed_service_loses_its_volume_only_if_that_is_renamed_too() {
    let db = |volume: &str| {
        format!("image: db, volumes: [{{type: volume, name: {volume}, mountPoint: /data}}]")
    };
    let mut map = Map::default();
    apply(&mut map, &project("/deploy", &[("db", &db("old"))]));

    let rename = |volume: &str| {
        let request = project("/deploy", &[("store", &db(volume))]);
        map.plan_request(&ApplyRequest { orphans: OrphanPolicy::Remove, ..request })
            .unwrap()
            .response
    };
    let removed = "`containers/deploy/db` is removed";
    assert_eq!(messages(&rename("old")), [removed]);
    assert_eq!(
        messages(&rename("new")),
        [removed, "`containers/deploy/db` loses the mount of `old` at `/data`"]
    );
}
