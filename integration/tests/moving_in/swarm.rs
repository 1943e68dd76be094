//! A stack on a real Swarm of two hosts moves in and back.

use anyhow::Result;
use smr_integration::{Cluster, Rig};

use super::{Shell, guide};

const STACK: &str = "version: '3.8'
services:
  db:
    image: smr-examples/postgres:1
    environment: {POSTGRES_PASSWORD: secret}
    stop_signal: SIGINT
    volumes: [/var/lib/postgresql/data, 'dumps:/dumps']
    secrets: [key]
    deploy: {placement: {constraints: [node.role==worker, node.labels.disk==ssd]}}
  web:
    image: busybox:latest
    command: httpd -f
    stop_signal: SIGKILL
    deploy: {placement: {constraints: [node.role==manager]}}
volumes: {dumps: {}}
secrets: {key: {file: ./key}}
";

fn in_database(script: &str) -> String {
    format!(
        "docker exec $(docker ps -q --filter ancestor=smr-examples/postgres:1) sh -c \"{script}\""
    )
}

fn sql(statement: &str) -> String {
    in_database(&format!("psql -h /var/run/postgresql -U postgres -qtAc '{statement}'"))
}

#[test]
fn a_stack_moves_in_and_back_with_its_rows_and_a_secret_that_only_the_worker_uses() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    rig[2].image("postgres")?;
    let cluster = Cluster::form(&rig, "")?;
    let (manager, worker) = (Shell::new(&rig[1], &cluster[1])?, Shell::new(&rig[2], &cluster[2])?);
    let [.., take_over, hand_back] = guide();

    let address = rig[1].address();
    let token = manager.run(".", &format!("docker swarm init --advertise-addr {address} >/dev/null; docker swarm join-token -q worker"))?;
    worker.run(".", &format!("docker swarm join --token {token} {address}:2377"))?;
    manager.write("shop", STACK)?;
    manager.run(
        "shop",
        "printf only-here >key; docker node update --label-add disk=ssd $(docker node ls -q --filter role=worker)
        docker stack deploy --resolve-image never -c compose.yaml shop",
    )?;

    let is_up = in_database("pg_isready -qh 127.0.0.1 && echo up");
    worker.until(&is_up, "up")?;
    worker.run(".", &sql("create table orders (n int)"))?;
    worker.run(".", &in_database("echo dump >/dumps/last"))?;

    let refusal =
        manager.refused(".", "smrctl import swarm plain --read-secrets; smrctl apply plain")?;
    assert!(refusal.contains("still runs with Docker Swarm"), "{refusal}");
    manager.run(".", "grep -qE 'only-here|b25seS1oZXJl' plain/secrets.yaml")?;

    for (row, script, owner) in [(1, take_over, "smr"), (2, hand_back, "")] {
        worker.run(".", &sql(&format!("insert into orders values ({row})")))?;
        manager.run(".", script)?;

        worker.until(&is_up, "up")?;
        assert_eq!(worker.run(".", "docker ps --format '{{.Label \"managed\"}}'")?, owner);
        assert_eq!(worker.run(".", &sql("select count(*) from orders"))?, row.to_string());
        assert_eq!(
            worker.run(".", &in_database("cat /dumps/last /run/secrets/key"))?,
            "dump\nonly-here"
        );
    }

    manager.refused(".", "grep -rqE 'only-here|b25seS1oZXJl' moved")?;
    assert_eq!(
        manager.run(".", "docker service ls --format '{{.Name}}' | xargs; smrctl ps -o name")?,
        "shop_db shop_web"
    );
    Ok(())
}

#[test]
fn a_crash_is_undone_a_pruned_network_is_named_and_a_deploy_keeps_an_anonymous_volume() -> Result<()>
{
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let shell = Shell::new(&rig[1], &cluster[1])?;
    let in_task = |script: &str| {
        format!("docker exec $(docker ps -q --filter ancestor=busybox:latest) sh -c '{script}'")
    };

    // The file `crash` ends a task that starts from now on.
    let command = "[sh, -c, 'test -e /flags/crash && sleep 0.5 || exec sleep 900; exit 2']";
    let service = format!(
        "image: 'busybox:latest', stop_signal: SIGKILL, command: {command}, volumes: [/data, 'flags:/flags']"
    );
    shell.write("shop", &format!("services: {{db: {{{service}}}}}\nvolumes: {{flags: {{}}}}\n"))?;

    let deploy = "docker stack deploy --resolve-image never -c compose.yaml Shop";
    shell.run(
        "shop",
        &format!("docker swarm init --advertise-addr {}; {deploy}", rig[1].address()),
    )?;
    shell.until(&in_task("echo kept >/data/row; touch /flags/crash; echo up"), "up")?;

    let printed = shell.refused(".", "smrctl import swarm moved --take-over --timeout 10s")?;
    assert!(printed.contains("the take-over was undone"), "{printed}");

    shell.run(".", "docker run --rm -v Shop_flags:/flags busybox:latest rm /flags/crash")?;
    shell.until(&in_task("sleep 1; cat /data/row"), "kept")?;
    shell.run(".", "smrctl import swarm moved --take-over; docker network rm Shop_default")?;

    let printed = shell.refused(".", "smrctl remove moved --hand-back")?;
    assert!(printed.contains("no longer has the network `Shop_default`"), "{printed}");

    shell.run("shop", &format!("export DOCKER_HOST=unix://$PWD/../docker.sock; docker swarm init; {deploy} --detach=false"))?;
    assert_eq!(shell.run(".", &in_task("cat /data/row"))?, "kept");
    Ok(())
}
