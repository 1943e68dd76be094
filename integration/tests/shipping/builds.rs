//! What `--build` builds, and when its replicas are ready.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Value, json};
use smr_integration::{
    Developer,
    DockerVersion::{V28, V28Classic},
    Rig,
    compose::Version,
    wait,
};

use super::{SHIP, fails, set_up};

const EVERY_FIELD: &str = r#"name: shop
services:
  base:
    build: {dockerfile_inline: "FROM busybox\nARG A=1\nRUN echo $${A} >/a"}
  web:
    build:
      additional_contexts: {base: "service:base", files: ./files, tools: "docker-image://busybox"}
      args: [A=1, FROM_ENV, UNSET, "QUOTED=a \"b\", c"]
      cache_from: ["type=local,src=/cache", "web:cache"]
      cache_to: ["type=local,dest=/cache"]
      context: files
      dockerfile: ../Dockerfile
      entitlements: [network.host]
      extra_hosts: ["mirror=192.0.2.1", "mirror=192.0.2.2", "other:192.0.2.3"]
      isolation: default
      labels: {team: a}
      network: host
      no_cache: true
      no_cache_filter: [run]
      platforms: [linux/amd64]
      privileged: true
      provenance: true
      pull: true
      sbom: true
      secrets: [{source: key, target: other}]
      shm_size: 64m
      ssh: [key=~/id]
      tags: [other]
      target: run
      ulimits: {nofile: {soft: 1024, hard: 2048}}
secrets: {key: {file: ./Dockerfile}}
"#;

/// Returns the targets in the output of `bake --print`, with what has several spellings in one.
fn targets(printed: &str) -> Result<Vec<Value>> {
    let mut file: Value = serde_json::from_str(&printed.replace("shop_", ""))?;
    let mut targets = ["base", "web"].map(|name| file["target"][name].take());

    for target in &mut targets {
        if let (Some(context), Some(name)) =
            (target["context"].as_str(), target["dockerfile"].as_str())
        {
            let is_inline = target.get("dockerfile-inline").is_some();
            target["dockerfile"] =
                json!((!is_inline).then(|| smr_compose::resolve(context.as_ref(), name)));
        }
        for list in target.as_object_mut().unwrap().values_mut().filter_map(Value::as_array_mut) {
            list.sort_by_key(ToString::to_string);
        }
    }
    Ok(targets.into())
}

#[test]
fn the_bake_file_means_what_that_of_compose_means_or_the_manual_says_otherwise() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    for field in smr_compose::Build::FIELDS {
        assert!(EVERY_FIELD.contains(&format!("{field}: ")), "`{field}` is not compared");
    }
    developer.write("compose.yaml", EVERY_FIELD)?;
    developer.ok("mkdir files; echo FROM_ENV=yes >.env; openssl genrsa -traditional -out ~/id")?;

    let compose = Version::Newer.program()?;
    // Only later versions know this field.
    let theirs = format!(
        "grep -v no_cache_filter compose.yaml | {} -f - build --print | docker buildx bake -f - --print",
        compose.display()
    );
    let theirs = targets(&developer.ok(&theirs)?.stdout)?;
    // This `docker` prints the file instead of building it.
    let ours = r#"real=$(command -v docker)
        printf '#!/bin/sh\n[ "$2" != bake ] || exec %s "$@" --print >~/printed\nexec %s "$@"' $real $real >~/docker
        chmod +x ~/docker; smrctl apply . --build || cat ~/printed"#;
    let mut ours = targets(&developer.ok(ours)?.stdout)?;
    assert_eq!(ours[1]["no-cache-filter"].take(), json!(["run"]));

    let mut differences = BTreeSet::new();
    for (ours, theirs) in ours.iter().zip(&theirs) {
        let fields = [ours, theirs].into_iter().flat_map(|it| it.as_object().unwrap().keys());
        differences.extend(fields.map(String::as_str).filter(|it| ours[it] != theirs[it]));
    }
    let manual = include_str!("../../../docs/reference/images.md");
    let section =
        manual.split_once("### Differences from Compose").unwrap().1.split("\n#").next().unwrap();
    let listed: BTreeSet<_> =
        section.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(differences, listed, "ours: {ours:#?}\ntheirs: {theirs:#?}");
    assert_eq!(ours[1]["labels"], json!({"team": "a"}));
    Ok(())
}

const SEVERAL_IMAGES: &str = r#"name: shop
x-idle: &idle {command: sleep 3600, stop_signal: SIGKILL}
services:
  web: {<<: *idle, build: .}
  worker:
    <<: *idle
    build: {dockerfile: Worker, args: ["TEXT=$${a} %{b}"], secrets: [token], shm_size: 64m}
  db: {<<: *idle, build: {dockerfile_inline: "FROM busybox\nCOPY library /"}}
secrets: {token: {environment: TOKEN}}
"#;

fn read(developer: &Developer, service: &str, path: &str) -> Result<String> {
    Ok(developer.ok(&format!("smrctl exec shop/{service} -- cat {path}"))?.stdout)
}

#[test]
fn an_image_starts_from_the_new_build_of_another_and_only_changes_are_released() -> Result<()> {
    let Some(rig) = Rig::require_on(&[V28Classic, V28]) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    developer.write("compose.yaml", SEVERAL_IMAGES)?;
    let worker = "FROM shop-web\nARG TEXT\nRUN --mount=type=secret,id=token echo $TEXT $(cat /run/secrets/token) >/text";
    developer.write("Worker", worker)?;
    let database = || {
        Ok::<_, anyhow::Error>(
            rig[1].docker().containers(&json!({"name": ["shop-db"]}))?.remove(0).id,
        )
    };

    developer.ok("echo stale >index.html; docker build -qt shop-web .; echo TOKEN=s3cret >.env")?;
    developer.ok(&format!("echo 1 >index.html; {SHIP}"))?;
    assert_eq!(read(developer, "worker", "/www/index.html /text")?, "1\n${a} %{b} s3cret\n");
    let first_database = database()?;

    // Another builder makes the same layers at another time.
    developer.ok(&format!("docker builder prune -af; echo 2 >index.html; {SHIP}"))?;
    assert_eq!(read(developer, "worker", "/www/index.html")?, "2\n");
    assert_eq!(database()?, first_database);
    assert_eq!(developer.ok("docker images -q -f dangling=true")?.stdout, "", "an earlier build");
    let exports = developer.ok("docker events --since 10m --until 0s -f event=save")?;
    assert_eq!(exports.stdout, "", "an export reads all layers");

    // Debian 13 has this buildx.
    let older = Version::Older.buildx()?;
    developer.ok(&format!("ln -sf {} ~/.docker/cli-plugins/docker-buildx", older.display()))?;
    developer
        .ok("echo 3 >index.html; echo changed >library; smrctl apply . --build=worker --wait")?;
    assert_eq!(read(developer, "worker", "/www/index.html")?, "3\n");
    assert_eq!(read(developer, "web", "/www/index.html")?, "2\n");
    assert_eq!(database()?, first_database);
    assert_eq!(developer.ok("docker images -q smr.invalid/build")?.stdout, "");

    fails(developer, "smrctl apply . --build=wbe", "`wbe`")?;
    fails(
        developer,
        &format!("sed -i 's/shm_size: 64m/network: none/' compose.yaml; {SHIP}"),
        "0.17 or later",
    )
}

#[test]
fn the_builder_that_a_docker_context_has_selected_is_used() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let select = "docker context create desk --docker host=$DOCKER_HOST; unset DOCKER_HOST; docker context use desk
        docker buildx create --use --name mine --driver docker-container --driver-opt image=smr.invalid/absent";

    fails(developer, &format!("{select}; touch index.html; {SHIP}"), "smr.invalid/absent")?;
    developer.ok("grep -q mine ~/.docker/buildx/current").map(drop)
}

#[test]
fn a_replica_is_ready_before_the_first_interval_of_its_check_but_not_during_its_setup() -> Result<()>
{
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    // The step could not do this as the service's user.
    let services = "name: shop
x-slow: &slow {image: busybox, stop_signal: SIGKILL, healthcheck: {test: test -e /data/up, interval: 1h}}
services:
  db:
    <<: *slow
    image: busybox:latest
    user: '1000'
    cap_drop: [ALL]
    expose: [5432]
    volumes: [data:/data]
    pre_start: [{image: busybox, command: chown 1000 /data}]
    command: [sh, -c, 'touch /data/up; sleep 3; exec httpd -f -p 5432']
  web:
    <<: *slow
    depends_on: {db: {condition: service_healthy}}
    restart: 'no'
    command: [sh, -c, 'nc db 5432 </dev/null && mkdir /data && touch /data/up && sleep 3600']
volumes: {data: }
";
    developer.write("compose.yaml", services)?;
    developer
        .ok("smrctl apply . --wait --timeout 90s; smrctl exec shop/web -- ls /data/up")
        .map(drop)
}

#[test]
fn a_new_worker_waits_for_the_step_and_a_successor_for_the_check_of_its_image() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let dockerfile = "FROM busybox AS worker\nCOPY index.html /www/\nSTOPSIGNAL SIGKILL\nCMD sleep 3600\n\
        FROM worker AS web\nHEALTHCHECK --interval=1h CMD wget -qO- http://127.0.0.1/\nCMD sleep 5; httpd -f -h /www";
    developer.write("Dockerfile", dockerfile)?;
    let services = "name: shop\nservices:
  worker: {build: {target: worker}}
  web: {build: {target: web}, pre_start: [{command: [sh, -c, 'sleep 3; grep -qv bad /www/index.html']}]}";
    developer.write("compose.yaml", services)?;

    fails(developer, &format!("echo bad >index.html; {SHIP}"), "web-pre-1")?;
    assert!(rig[1].docker().containers(&json!({"name": ["shop-worker"]}))?.is_empty());

    developer.ok(&format!("echo 1 >index.html; {SHIP}; echo 2 >index.html; {SHIP}"))?;
    assert_eq!(developer.ok("smrctl exec shop/web -- wget -qO- http://127.0.0.1/")?.stdout, "2\n");
    Ok(())
}

#[test]
fn a_service_that_publishes_a_port_on_every_node_is_renamed() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let service =
        "web: {build: ., command: httpd -f -h /www, stop_signal: SIGKILL, ports: ['8033:80']}";
    developer.write("compose.yaml", &format!("name: shop\nservices:\n  {service}"))?;
    developer.ok(&format!("echo 1 >index.html; {SHIP}"))?;

    let rename =
        format!("sed -i s/web:/app:/ compose.yaml; echo 2 >index.html; {SHIP} --remove-orphans");
    developer.ok(&rename)?;
    wait("the new service", super::LIMIT, || match rig[1].curl(&["http://127.0.0.1:8033/"]) {
        Ok(page) if page == "2\n" => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

#[test]
fn a_build_is_found_again_by_its_tag_and_promoted_to_another_project() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let service = "web: {build: ., image: 'app:${SHA}', command: sleep 3600, stop_signal: SIGKILL}";
    developer.write("compose.yaml", &format!("name: ${{NAME:-shop}}\nservices:\n  {service}"))?;

    for commit in [1, 2] {
        developer.ok(&format!("echo {commit} >index.html; NAME=staging SHA={commit} {SHIP}"))?;
    }
    developer.ok("echo unbuilt >index.html; smrctl rollback staging --wait")?;
    let staging = "NAME=staging SHA=2 smrctl apply . --wait >&2; smrctl exec staging/web -- cat /www/index.html";
    assert_eq!(developer.ok(staging)?.stdout, "2\n");

    for commit in [1, 2] {
        developer.ok(&format!("SHA={commit} smrctl apply . --builds-from staging --wait"))?;
        assert_eq!(read(developer, "web", "/www/index.html")?, format!("{commit}\n"));
    }
    fails(developer, "SHA=3 smrctl apply . --builds-from staging", "no build of `app:3`")
}

#[test]
fn a_volume_of_the_image_that_no_step_sees_fails_the_release() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    developer
        .write("Dockerfile", "FROM busybox\nVOLUME /data\nSTOPSIGNAL SIGKILL\nCMD sleep 3600")?;
    let services = "name: shop\nservices:
  web: {build: ., pre_start: [{command: touch /data/seed}]}
  worker: {build: .}";
    developer.write("compose.yaml", services)?;

    fails(developer, SHIP, "`shop/web` declares the volume `/data`")?;

    let accepted = "x-smr: {ignore: [unprepared_volumes]}, pre_start";
    developer.write("compose.yaml", &services.replace("pre_start", accepted))?;
    developer.ok(SHIP).map(drop)
}
