//! Checks and automatic updates of images, with a real registry.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{
    Client, GitServer, Lab, Node, Registry, images::image_name, smr_binary, wait,
};

use crate::backups::{self, sh, wait_output};

const LIMIT: Duration = Duration::from_mins(3);
/// How long a rollout repeats a pull that fails.
const PULL_DEADLINE: Duration = Duration::from_mins(5);
const JOB: &str = "wiki/web/image.update";
const WEB: &str = "wiki/wiki-web-1";
const IMAGE: &str = "localhost:5000/wiki/app:1";
const WITH_DATA: &str = "x-backup: {to: ops/offsite, schedule: '@yearly'}\nvolumes: {data: }";

/// Returns a project whose two services exit if their image is bad. `more` are further fields of `web`.
fn project(top: &str, more: &str) -> String {
    let service = format!(
        "image: '{IMAGE}', command: [sh, -c, '! grep bad /version && sleep 3600'], stop_signal: SIGKILL"
    );
    format!(
        "name: wiki\n{top}\nservices:\n  web: {{{service}, x-auto-update: '@yearly', {more}}}\n  worker: {{{service}}}\n"
    )
}

/// Pushes an image for each version under that name, and gives the tag `1` to the first.
fn publish(registry: &Registry<'_>, versions: &[&str]) -> Result<()> {
    for version in versions {
        registry.push(&format!("wiki/app:{version}"), version)?;
    }
    move_tag(registry, versions[0])
}

fn move_tag(registry: &Registry<'_>, version: &str) -> Result<()> {
    registry.tag(&format!("wiki/app:{version}"), "1").map(drop)
}

fn deploy(node: &Client, project: &str) -> Result<String> {
    node.ok(&["apply", &node.file("compose.yaml", project)?, "--wait"])
}

/// Waits until the last run has ended, and returns its state and message.
fn last_run(node: &Client) -> Result<(String, String)> {
    wait("the run to end", PULL_DEADLINE + LIMIT, || {
        let text = node.ok(&["job", "history", JOB, "-o", "json"]).map_err(|it| it.to_string())?;
        let history: Value = serde_json::from_str(&text).map_err(|it| it.to_string())?;
        let last = history["runs"].as_array().and_then(|runs| runs.last());
        let last = last
            .filter(|it| it["number"] == history["job"]["lastNumber"] && !it["finished"].is_null());
        let field = |run: &Value, name: &str| run[name].as_str().unwrap_or_default().to_owned();
        last.map(|run| (field(run, "state"), field(run, "message"))).ok_or(text)
    })
}

#[track_caller]
fn assert_run(node: &Client, state: &str, words: &str) {
    let found = last_run(node).unwrap();
    assert!(found.0 == state && found.1.contains(words), "{found:?}");
}

#[track_caller]
fn update(node: &Client, state: &str, words: &str) {
    node.ok(&["job", "run", JOB]).unwrap();
    assert_run(node, state, words);
}

/// Waits until both services run this version.
fn wait_version(node: &Client, version: &str) -> Result<()> {
    node.ok(&["rollout", "status", "wiki", "--wait"])?;
    for replica in ["containers/wiki/wiki-web-1", "containers/wiki/wiki-worker-1"] {
        wait_output(node, &["exec", replica, "--", "cat", "/version"], version, true)?;
    }
    Ok(())
}

fn releases(node: &Client) -> Result<usize> {
    Ok(node.ok(&["rollout", "history", "wiki"])?.matches("image.update").count())
}

#[test]
fn a_good_image_is_released_once_for_all_services_and_a_bad_one_is_tried_once() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "good", "bad", "2"])?;
    let mut node = Node::prepare(&lab, &smr_binary()?, "")?;
    let (port, received) = crate::alerts::receiver(&node, "127.0.0.1:0");
    let receiver = format!(
        "[alerts]\nquiet = \"1s\"\n[alerts.receivers.ops]\ntype = \"webhook\"\nurl = \"http://127.0.0.1:{port}/\"\n"
    );
    node.reconfigure(|text| format!("{text}{receiver}"))?;
    node.restart()?;
    let told = |state: &str| loop {
        let message = received.recv_timeout(LIMIT).unwrap();
        if message["begun"].as_array().unwrap().iter().any(|it| it["state"] == state) {
            break;
        }
    };
    // An update has no files, and must not be taken for a client that ignores these.
    node.ok(&["var", "set", "wiki", "KEY", "--generate"])?;
    let file = project("", "environment: [KEY=$KEY]");
    deploy(&node, &file)?;

    let asked = registry.log().len();
    let checked: Value = serde_json::from_str(&node.ok(&["images", "--check", "-o", "json"])?)?;
    assert!(checked[0]["newerTag"] == "2" && checked[0]["seen"].is_null(), "{checked}");
    update(&node, "completed", "is up to date");
    told("newer image");
    let log = registry.log().split_off(asked);
    assert!(
        log.contains("HEAD /v2/wiki/app/manifests") && !log.contains("GET /v2/wiki/app/manifests"),
        "{log}"
    );

    move_tag(&registry, "good")?;
    assert_eq!(node.ok(&["images", "--check", "-o", "name"])?, "wiki/web\nwiki/worker\n");
    update(&node, "completed", "for `web`, `worker`");
    told("updated");
    update(&node, "completed", "is up to date");
    deploy(&node, &file)?;
    wait_version(&node, "good")?;
    assert_eq!(releases(&node)?, 1);

    move_tag(&registry, "bad")?;
    update(&node, "failed", "It was rolled back");
    told("update failed");
    node.ok(&["rollback", "wiki/web", "--yes"])?;
    wait_version(&node, "good")?;
    let before = releases(&node)?;
    update(&node, "completed", "was released before");
    assert_eq!(releases(&node)?, before);
    Ok(())
}

#[test]
fn an_update_outlasts_a_moving_tag_and_the_loss_of_its_leader_in_each_step() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "good", "bad"])?;
    let (mut node, server) = backups::start(&lab)?;
    let top = "x-backup: {to: ops/offsite, schedule: '@yearly', maxPause: 2m}\nvolumes: {data: }";
    let is_ready = "healthcheck: {test: 'grep first /version || ls /data/go', interval: 1s, start_period: 10m}";
    deploy(&node, &project(top, &format!("volumes: ['data:/data'], {is_ready}")))?;
    sh(&node, WEB, "echo kept >/data/row")?;
    move_tag(&registry, "good")?;
    // A new term has nothing but the stored rows, on whichever node it begins.
    let lose_leader = |node: &mut Node<'_>| node.kill().and_then(|()| node.restart());

    let backup_runs = |node: &Client| {
        wait_output(node, &["job", "history", "wiki/web/volume.backup"], "running", true)
    };

    // While it asks the registry.
    registry.freeze()?;
    server.set_frozen(true)?;
    node.ok(&["job", "run", JOB])?;
    wait_output(&node, &["job", "history", JOB], "waiting", true)?;
    node.kill()?;
    registry.thaw()?;
    node.restart()?;

    // During the backup. This node makes it too, so it fails.
    backup_runs(&node)?;
    lose_leader(&mut node)?;
    server.set_frozen(false)?;
    assert_run(&node, "failed", "nothing is released, because the backup has failed");
    assert_eq!(sh(&node, WEB, "cat /version")?, "first\n");

    // Between the backup and the release, after the tag has moved.
    server.set_frozen(true)?;
    node.ok(&["job", "run", JOB])?;
    backup_runs(&node)?;
    move_tag(&registry, "bad")?;
    registry.freeze()?;
    server.set_frozen(false)?;
    node.ok(&["operation", "wait", "wiki/web/backup/2"])?;
    node.kill()?;
    registry.thaw()?;
    node.restart()?;

    // While the release is not ready.
    wait_output(
        &node,
        &["exec", "containers/wiki/wiki-web-1", "--", "cat", "/version"],
        "good",
        true,
    )?;
    lose_leader(&mut node)?;
    sh(&node, WEB, "touch /data/go")?;

    assert_run(&node, "completed", "after the backup");
    wait_version(&node, "good")?;
    assert_eq!(releases(&node)?, 1);
    assert!(!node.ok(&["operation", "ls"])?.contains("wiki/web/backup/3"));
    assert_eq!(sh(&node, WEB, "cat /data/row")?, "kept\n");
    Ok(())
}

/// Takes the place of the registry: it answers with 429 while `is_busy` is set, and has tags without end.
fn serve_faults(node: &Client, digest: String, is_busy: Arc<AtomicBool>) {
    let bind = || {
        node.enter().unwrap();
        TcpListener::bind("127.0.0.1:5000").unwrap()
    };
    // Entering a namespace is permanent for a thread.
    let listener = thread::scope(|scope| scope.spawn(bind).join().unwrap());
    let page = serde_json::json!({"tags": vec!["2"; 1000]}).to_string();

    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 8192];
            let length = stream.read(&mut request).unwrap_or_default();
            let status =
                if is_busy.load(Ordering::SeqCst) { "429 Too Many Requests" } else { "200 OK" };
            let body = if request[..length].starts_with(b"GET") { page.as_str() } else { "" };
            let answer = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\ndocker-content-digest: {digest}\r\n\
                 link: <?last=2>; rel=\"next\"\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(answer.as_bytes());
        }
    });
}

#[test]
fn a_revoked_login_a_rate_limit_and_endless_tags_leave_the_site_running() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(mut registry) = Registry::require(&lab, Some(("ci", "zq-password"))) else {
        return Ok(());
    };
    registry.push("wiki/app:1", "first")?;
    let node = Node::start(&lab, "")?;
    let (key, login) = ("meta: {group: wiki, name: web}", "registryAuth: Y2k6enEtcGFzc3dvcmQ=");
    node.apply(&format!(
        "kind: containers\n{key}\nspec: {{image: 'localhost:5000/wiki/app', tag: '1', {login}, \
         args: [sleep, '3600'], stopSignal: SIGKILL, autoUpdate: '@yearly'}}\n"
    ))?;
    update(&node, "completed", "is up to date");
    let container = lab.docker().inspect("wiki-web-1")?;

    registry.stop()?;
    fs::write(lab.dir().join("registry/htpasswd"), "")?;
    registry.resume()?;
    update(&node, "failed", "refused the password of `ci`");

    registry.stop()?;
    let is_busy = Arc::new(AtomicBool::new(true));
    serve_faults(&node, format!("sha256:{}", "0".repeat(64)), Arc::clone(&is_busy));
    update(&node, "failed", "status 429");
    let refused = node.smrctl(&["images", "--check"])?;
    assert!(refused.code == 1 && refused.stderr.contains("status 429"), "{refused:?}");

    is_busy.store(false, Ordering::SeqCst);
    let cut = node.smrctl(&["images", "--check"])?;
    assert!(cut.code == 0 && cut.stderr.contains("only the first 10000 tags"), "{cut:?}");

    // The tag has moved to an image that cannot be fetched.
    update(&node, "failed", "nothing is released");
    let after = lab.docker().inspect("wiki-web-1")?;
    assert_eq!((&after["Id"], &after["State"]), (&container["Id"], &container["State"]));
    Ok(())
}

#[test]
fn a_version_that_migrates_and_fails_is_undone_with_all_rows_by_the_commands_in_the_message()
-> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    lab.image("postgres")?;
    let postgres = image_name("postgres");
    for version in ["first", "bad"] {
        registry.push_from(&postgres, &format!("wiki/app:{version}"), version)?;
    }
    move_tag(&registry, "first")?;
    let (node, _server) = backups::start(&lab)?;
    deploy(
        &node,
        &format!(
            "name: wiki
x-backup: {{to: ops/offsite, schedule: '@yearly', maxPause: 2m}}
volumes: {{rows: , uploads: }}
services:
  db:
    image: {postgres}
    environment: {{POSTGRES_PASSWORD: p}}
    stop_signal: SIGINT
    volumes: ['rows:/var/lib/postgresql/data']
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 3m}}
  web:
    image: {IMAGE}
    x-auto-update: '@yearly'
    depends_on: {{db: {{condition: service_healthy}}}}
    environment: {{PGHOST: db, PGUSER: postgres, PGPASSWORD: p}}
    stop_signal: SIGKILL
    volumes: ['uploads:/var/lib/postgresql/data']
    entrypoint: [sh, -c]
    command:
      - |
        grep bad /version || exec sleep 3600
        psql -c 'delete from pages where id > 10; alter table pages rename to articles'
        exit 1
"
        ),
    )?;
    let query =
        |text: &str| sh(&node, "wiki/wiki-db-1", &format!("psql -U postgres -qtAc '{text}'"));
    query("create table pages as select generate_series(1, 1000) as id")?;

    move_tag(&registry, "bad")?;
    update(&node, "failed", "is not tried again");
    assert_eq!(query("select count(*) from articles")?, "10\n");

    // `status` advises this first.
    node.ok(&["rollback", "wiki/web", "--yes"])?;
    let message = last_run(&node)?.1;
    for command in message.rsplit('`').nth(1).context("the commands")?.split(" && ") {
        node.ok(&command.split(' ').skip(1).collect::<Vec<_>>())?;
    }
    node.ok(&["rollout", "status", "wiki", "--wait"])?;
    assert_eq!(
        sh(&node, WEB, "cat /version; psql -qtAc 'select count(*) from pages'")?,
        "first\n1000\n"
    );
    update(&node, "completed", "was released before");
    Ok(())
}

fn delete_everywhere(lab: &Lab, registry: &Registry<'_>, digest: &str) -> Result<()> {
    registry.delete(digest)?;

    let image = format!("/images/localhost:5000/wiki/app@{digest}");
    let id = lab.docker().call("GET", &format!("{image}/json"), None)?["Id"].clone();
    let id = id.as_str().context("no id")?;
    lab.docker().call("DELETE", &format!("/images/{id}?force=true"), None).map(drop)
}

/// Rolls back to the first release, and returns the arguments of the restore that this advises.
fn roll_back_to_first(node: &Client) -> Result<Vec<String>> {
    let done = node.smrctl(&["rollback", "wiki", "--to", "1", "--yes"])?;
    let text = format!("{}{}", done.stdout, done.stderr);
    let advice = text.split('`').find_map(|it| it.strip_prefix("smrctl volume restore"));

    let command = format!("volume restore {} --yes --wait", advice.context(text.clone())?);
    Ok(command.split_whitespace().map(str::to_owned).collect())
}

#[test]
fn an_update_is_undone_with_its_data_after_a_later_edit() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "good"])?;
    let (node, _server) = backups::start(&lab)?;
    deploy(&node, &project(WITH_DATA, "volumes: ['data:/data']"))?;
    sh(&node, WEB, "echo old >/data/row")?;

    move_tag(&registry, "good")?;
    update(&node, "completed", "for `web`, `worker`");
    deploy(&node, &project(WITH_DATA, "volumes: ['data:/data'], environment: [A=b]"))?;
    sh(&node, WEB, "echo converted >/data/row")?;

    let restore = roll_back_to_first(&node)?;
    node.ok(&restore.iter().map(String::as_str).collect::<Vec<_>>())?;
    wait_version(&node, "first")?;
    assert_eq!(sh(&node, WEB, "cat /data/row")?, "old\n");
    Ok(())
}

#[test]
fn a_restore_does_not_stop_a_service_whose_rollback_has_no_image() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(mut registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "good"])?;
    let first = registry.tag("wiki/app:first", "1")?;
    let (node, _server) = backups::start(&lab)?;
    deploy(&node, &project(WITH_DATA, "volumes: ['data:/data']"))?;
    sh(&node, WEB, "echo old >/data/row")?;

    move_tag(&registry, "good")?;
    update(&node, "completed", "for `web`, `worker`");
    wait_version(&node, "good")?;
    sh(&node, WEB, "echo new >/data/row")?;
    let container = lab.docker().inspect("wiki-web-1")?;

    // A rollback passes if the registry does not say that the image is gone.
    delete_everywhere(&lab, &registry, &first)?;
    registry.stop()?;
    let restore = roll_back_to_first(&node)?;
    let refused = node.smrctl(&restore.iter().map(String::as_str).collect::<Vec<_>>())?;
    assert!(refused.code == 1 && refused.stderr.contains("could not start again"), "{refused:?}");

    let after = lab.docker().inspect("wiki-web-1")?;
    assert_eq!((&after["Id"], &after["State"]), (&container["Id"], &container["State"]));
    assert_eq!(sh(&node, WEB, "cat /data/row")?, "new\n");
    Ok(())
}

#[test]
fn the_rollouts_own_rollback_of_a_failed_pull_offers_no_restore() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "incomplete"])?;
    let (node, _server) = backups::start(&lab)?;
    let more = "volumes: ['data:/data'], deploy: {update_config: {failure_action: rollback}}";
    let file = project(WITH_DATA, more);
    deploy(&node, file.split("  worker:").next().context("no service")?)?;

    move_tag(&registry, "incomplete")?;
    registry.delete(&registry.top_layer()?)?;
    update(&node, "failed", "It never ran, and was rolled back");
    assert!(!last_run(&node)?.1.contains("restore"));
    assert_eq!(sh(&node, WEB, "cat /version")?, "first\n");
    Ok(())
}

#[test]
fn an_image_that_the_registry_has_lost_costs_neither_writes_nor_the_service() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    publish(&registry, &["first", "good", "incomplete"])?;
    let first = registry.tag("wiki/app:first", "1")?;
    let (node, _server) = backups::start(&lab)?;
    deploy(&node, &project(WITH_DATA, "volumes: ['data:/data']"))?;

    move_tag(&registry, "good")?;
    update(&node, "completed", "for `web`, `worker`");
    wait_version(&node, "good")?;

    move_tag(&registry, "incomplete")?;
    registry.delete(&registry.top_layer()?)?;
    update(&node, "failed", "It never ran, and was rolled back");
    assert!(!last_run(&node)?.1.contains("restore"));
    wait_version(&node, "good")?;

    delete_everywhere(&lab, &registry, &first)?;
    let refused = node.ok(&["rollback", "wiki", "--to", "1", "--yes"]).unwrap_err();
    assert!(format!("{refused:#}").contains("neither a node nor its registry"), "{refused:#}");
    wait_version(&node, "good")
}

#[test]
fn an_update_is_no_drift_and_the_next_commit_keeps_it() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let Some(registry) = Registry::require(&lab, None) else { return Ok(()) };
    let launch = |program: &str| lab.command(program);
    let Some(server) = GitServer::require(lab.dir(), &launch) else { return Ok(()) };
    publish(&registry, &["first", "good"])?;
    let repository = server.repository("wiki")?;
    repository.commit("First", &[("compose.yaml", &project("", ""))])?;
    let node = Node::start(&lab, "")?;
    let address = format!("file://{}", repository.bare().display());
    node.apply(&format!("kind: gitops\nmeta: {{group: ops, name: wiki}}\nspec: {{repoURL: '{address}', revision: main}}\n"))?;
    let sync = || node.ok(&["gitops", "sync", "gitops/ops/wiki", "--wait"]);
    sync()?;
    wait_version(&node, "first")?;

    move_tag(&registry, "good")?;
    update(&node, "completed", "for `web`, `worker`");
    let container = lab.docker().inspect("wiki-web-1")?["Id"].clone();
    node.ok(&["gitops", "refresh", "gitops/ops/wiki"])?;
    wait_output(&node, &["gitops", "-o", "json"], "\"insync\"", true)?;
    sync()?;
    assert_eq!(lab.docker().inspect("wiki-web-1")?["Id"], container);

    repository.commit("Second", &[("compose.yaml", &project("", "environment: [A=b]"))])?;
    sync()?;
    assert_eq!(sh(&node, WEB, "echo $A; cat /version")?, "b\ngood\n");
    Ok(())
}
