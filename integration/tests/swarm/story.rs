//! Two courses on Swarm mode, typed into a shell on three hosts, and a stack that outlives its nodes.

use std::{fs, os::unix::fs::symlink, sync::mpsc, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{
    Client, Cluster, DockerPrograms, DockerVersion, Node, Rig, images, next_binary, smr_binary,
    wait,
};

const LIMIT: Duration = Duration::from_mins(2);

/// Unknown names go to a closed port of the rig instead of the machine's resolver.
const NO_UPSTREAM: &str = "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n";

/// The names that the courses use, each with the recipe that stands in for it.
const IMAGES: [(&str, &str); 4] = [
    ("alpine:latest", "busybox"),
    ("john/get-started:part2", "nginx"),
    ("drupal:8.2", "app"),
    ("postgres:9.6", "postgres"),
];

const GET_STARTED: &str = r#"
version: "3"
services:
  web:
    image: john/get-started:part2
    ports: ["80:80"]
    networks: [webnet]
    healthcheck: {test: "wget -qO- 127.0.0.1", interval: 1s, retries: 30}
    deploy:
      replicas: 5
      restart_policy: {condition: on-failure}
      resources: {limits: {cpus: "0.5", memory: 50M}}
      update_config: {monitor: 1s}
networks:
  webnet:
"#;

const DRUPAL: &str = r#"
version: "3.3"
services:
  drupal:
    image: drupal:8.2
    ports: ["8080:8080"]
    stop_signal: SIGKILL
    secrets: [psql-pw, psql_user]
    configs: [{source: page, target: /www/cgi-bin/sql, mode: 0555}]
    volumes: ["drupal-sites:/var/www/html/sites"]
  postgres:
    image: postgres:9.6
    entrypoint: [sh, -c]
    command:
      - POSTGRES_USER=$$(cat $$POSTGRES_USER_FILE) POSTGRES_PASSWORD=$$(cat $$POSTGRES_PASSWORD_FILE)
        exec entrypoint postgres
    environment:
      - POSTGRES_USER_FILE=/run/secrets/psql_user
      - POSTGRES_PASSWORD_FILE=/run/secrets/psql-pw
    stop_signal: SIGINT
    secrets: [psql-pw, psql_user]
    volumes: ["drupal-data:/var/lib/postgresql/data"]
volumes:
  drupal-data:
  drupal-sites:
configs:
  page: {file: ./page.sh}
secrets:
  psql-pw: {external: true}
  psql_user: {file: ./psql_user.txt}
"#;

/// Runs the request's body in the database, which it finds by name and enters with the secrets.
const PAGE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
PGPASSWORD=$(cat /run/secrets/psql-pw) psql -qAt -h postgres -U "$(cat /run/secrets/psql_user)" \
    -c "$(head -c "$CONTENT_LENGTH")" 2>&1
"#;

/// A user's shell on one host, in which `docker` means the cluster.
struct Shell {
    node: Client,
    client: DockerPrograms,
}

impl Shell {
    fn open(node: &Client) -> Result<Self> {
        let version = DockerVersion::V28;
        symlink("/bin/sh", node.dir().join("bin/sh"))?;
        let shell = Self { node: node.clone(), client: version.programs(&|_| ())? };
        shell.run("bin/smrctl env --default")?;
        let found = shell.run("docker version --format '{{.Client.Version}}'")?;
        ensure!(found.starts_with(&format!("{version}.")), "the client is {found}");
        Ok(shell)
    }

    fn run(&self, script: &str) -> Result<String> {
        let mut command = self.node.program("sh");
        // Debian's client comes first: `/usr/local/bin` may have another version.
        command.env("PATH", "/usr/bin:/usr/sbin");
        command.env("SMR_CONFIG", self.node.dir().join("smr.toml"));
        self.client.put_on_path(&mut command);
        for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG"] {
            command.env_remove(name);
        }
        // The client waits forever for a service that does not converge.
        let limited = format!("exec timeout {} sh -ec \"$0\"", LIMIT.as_secs());
        let output = command.args(["-c", &limited, script]).output()?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        ensure!(output.status.success(), "`{script}`: {}\n{stdout}{stderr}", output.status);
        Ok(stdout.trim().to_owned())
    }

    /// Repeats the script until it prints `expected`.
    fn wait_for(&self, script: &str, expected: &str) -> Result<()> {
        wait(&format!("`{script}` to print `{expected}`"), LIMIT, || match self.run(script) {
            Ok(output) if output == expected => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .with_context(|| {
            format!("{:?}", self.run("docker service ps --no-trunc $(docker service ls -q)"))
        })
    }

    fn wait_replicas(&self, service: &str, count: u32) -> Result<()> {
        let script = format!("docker service ls -f name={service} --format '{{{{.Replicas}}}}'");
        self.wait_for(&script, &format!("{count}/{count}"))
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.node.dir().join(file), text)?)
    }
}

fn install_images(rig: &Rig) -> Result<()> {
    for host in rig.hosts() {
        for (image, recipe) in IMAGES {
            images::install_as(host.docker(), recipe, image, &|_| ())?;
        }
    }
    Ok(())
}

/// Returns the command that has the site at `address` run an SQL statement.
fn query(address: &str, statement: &str) -> String {
    format!("curl -sS -m 5 -d '{statement}' http://{address}:8080/cgi-bin/sql")
}

/// Deploys the site and its database, and stores one row.
fn deploy_drupal(shell: &Shell, rig: &Rig) -> Result<()> {
    shell.write("docker-compose.yml", DRUPAL)?;
    shell.write("page.sh", PAGE)?;
    shell.write("psql_user.txt", "mypsqluser\n")?;
    shell.run("echo \"oagy938hs\" | docker secret create psql-pw -")?;
    shell.run("docker stack deploy -c docker-compose.yml drupal")?;
    shell.wait_for(&query(&rig[1].address(), "select current_user"), "mypsqluser")?;
    shell.run(&query(&rig[1].address(), "create table kept as select 42"))?;
    wait_for_row(shell, rig)
}

/// Waits until every node's address leads to the row.
fn wait_for_row(shell: &Shell, rig: &Rig) -> Result<()> {
    let mut addresses = rig.hosts().iter().map(|host| host.address());
    addresses.try_for_each(|it| shell.wait_for(&query(&it, "select * from kept"), "42"))
}

/// Requests the web service from every node in turn while `work` runs. Fails if a request does.
fn without_failed_request(
    shell: &Shell,
    rig: &Rig,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let urls: Vec<_> = rig.hosts().iter().map(|it| format!("http://{}/", it.address())).collect();
    let script = format!("curl -fsS -m 10 --fail-early --rate 20/s {}", urls.join(" "));
    let expected = vec!["it works"; urls.len()].join("\n");
    shell.wait_for(&script, &expected)?;
    let (end, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let load = scope.spawn(move || {
            let mut rounds = 0;
            while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                let pages = shell.run(&script).with_context(|| format!("round {rounds}"))?;
                ensure!(pages == expected, "round {rounds}: {pages}");
                rounds += 1;
            }
            ensure!(rounds >= 3, "only {rounds} rounds of requests");
            Ok(())
        });
        let result = work();
        drop(end);
        result.and(load.join().unwrap())
    })
}

#[test]
fn the_swarm_courses_work() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    install_images(&rig)?;
    // Three separate nodes with the default addresses, as after an installation.
    let (mut nodes, mut shells) = (Vec::new(), Vec::new());
    for host in rig.hosts() {
        let config = format!("[node]\nname = \"node{}\"\n{NO_UPSTREAM}", host.number());
        let node = Node::start(host, &config)?;
        shells.push(Shell::open(&node)?);
        nodes.push(node);
    }
    form_swarm(&shells, &rig).context("form the swarm")?;
    first_service(&shells[0], &rig).context("the first service")?;
    get_started(&shells[0], &rig).context("the stack `getstartedlab`")?;
    secrets(&shells[0], &rig).context("secrets and the stack `drupal`")?;
    promote_and_leave(&shells).context("promote and leave")
}

const NODES: &str =
    "docker node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}' | xargs";

fn form_swarm(shells: &[Shell], rig: &Rig) -> Result<()> {
    let address = rig[1].address();
    let printed = shells[0].run(&format!("docker swarm init --advertise-addr {address}"))?;
    let line = printed.lines().find(|it| it.trim().starts_with("docker swarm join --token"));
    let joined = shells[1].run(line.with_context(|| format!("no join line in: {printed}"))?)?;
    ensure!(joined == "This node joined a swarm as a worker.", "{joined}");
    let token = shells[0].run("docker swarm join-token -q worker")?;
    shells[2].run(&format!("docker swarm join --token {token} {address}:2377"))?;
    shells[0].wait_for(NODES, "node1 Ready Leader node2 Ready node3 Ready")?;
    shells[0].run("docker node ls; docker node inspect $(docker node ls -q)").map(drop)
}

fn first_service(shell: &Shell, rig: &Rig) -> Result<()> {
    let created = shell.run(&format!("docker service create alpine ping {}", rig[1].address()))?;
    let id = created.lines().next().context("no id")?;
    shell.run(&format!("docker service update {id} --replicas 3"))?;
    let hosts =
        shell.run(&format!("docker service ps --format '{{{{.Node}}}}' {id} | sort | xargs"))?;
    ensure!(hosts == "node1 node2 node3", "{hosts}");
    let senders =
        format!("docker service logs {id} | grep 'bytes from' | cut -d. -f2 | sort -u | xargs");
    shell.wait_for(&senders, "1 2 3")?;
    shell.run(&format!("docker service rm {id}")).map(drop)
}

fn get_started(shell: &Shell, rig: &Rig) -> Result<()> {
    const WEB: &str = "getstartedlab_web";
    let hosts = "docker stack ps -f desired-state=running --format '{{.Node}}' getstartedlab | sort -u | xargs";
    let versions = format!(
        "for id in $(docker ps -q -f name={WEB}); do docker exec $id sh -c 'echo ${{V:-1}}'; done | xargs"
    );
    shell.write("docker-compose.yml", GET_STARTED)?;
    shell.run("docker stack deploy -c docker-compose.yml getstartedlab")?;
    shell.wait_replicas(WEB, 5)?;
    shell.wait_for(hosts, "node1 node2 node3")?;
    shell.run(&format!("docker service scale {WEB}=3"))?;
    shell.wait_replicas(WEB, 3)?;

    let change = |script: &str, check: &str, expected: &str| {
        let work = || shell.run(script).and_then(|_| shell.wait_for(check, expected));
        without_failed_request(shell, rig, work).with_context(|| script.to_owned())
    };
    change(&format!("docker service update --env-add V=2 {WEB}"), &versions, "2 2 2")?;
    change(&format!("docker service rollback {WEB}"), &versions, "1 1 1")?;
    change("docker node update --availability drain node3", hosts, "node1 node2")?;
    shell.wait_replicas(WEB, 3)?;
    shell.run("docker node update --availability active node3")?;
    shell.run("docker stack rm getstartedlab")?;
    shell.wait_for("docker service ls -q; docker network ls -q -f name=getstartedlab", "")
}

fn secrets(shell: &Shell, rig: &Rig) -> Result<()> {
    shell.write("psql_user.txt", "mypsqluser\n")?;
    shell.run("docker secret create psql_user psql_user.txt")?;
    shell.run("echo \"myDBpassWORD\" | docker secret create psql_pass -")?;
    shell.wait_for("docker secret ls --format '{{.Name}}' | xargs", "psql_pass psql_user")?;
    shell.run("docker network create --driver overlay mydrupal")?;
    shell.run(
        "docker service create --name psql --network mydrupal --stop-signal KILL --secret psql_user \
         -e POSTGRES_USER_FILE=/run/secrets/psql_user alpine sleep 600",
    )?;
    let read =
        "docker exec $(docker ps -q -f name=psql) sh -c 'cat $POSTGRES_USER_FILE; ls /run/secrets'";
    shell.wait_for(read, "mypsqluser\npsql_user")?;
    shell.run("docker service rm psql")?;
    deploy_drupal(shell, rig)?;
    shell.run("docker stack rm drupal").map(drop)
}

fn promote_and_leave(shells: &[Shell]) -> Result<()> {
    let managers = "docker node ls -f role=manager --format '{{.Hostname}}' | xargs";
    shells[0].run("docker node update --role manager node2; docker node promote node3")?;
    shells[1].wait_for(managers, "node1 node2 node3")?;
    shells[0].run("docker node demote node2 node3")?;
    shells[0].wait_for(NODES, "node1 Ready Leader node2 Ready node3 Ready")?;
    for shell in &shells[1..] {
        shell.wait_for("docker info -f '{{.Swarm.ControlAvailable}}'", "false")?;
        let left = shell.run("docker swarm leave")?;
        ensure!(left == "Node left the swarm.", "{left}");
    }
    shells[0].run("docker swarm leave --force")?;
    let state = "docker info -f '{{.Swarm.LocalNodeState}}'; docker secret ls -q; docker ps -q";
    shells.iter().try_for_each(|shell| shell.wait_for(state, "inactive"))
}

fn restart_all(cluster: &mut Cluster<'_>, rig: &Rig, shell: &Shell) -> Result<()> {
    let specs = "docker service inspect -f '{{.ID}} {{json .Spec}}' $(docker service ls -q)";
    let before = shell.run(specs)?;
    (1..=3).try_for_each(|number| cluster.node(number).kill())?;
    rig.hosts().iter().try_for_each(|host| host.power_off())?;
    rig.hosts().iter().try_for_each(|host| host.start_dockerd())?;
    (1..=3).try_for_each(|number| cluster.node(number).spawn())?;
    (1..=3).try_for_each(|number| cluster.node(number).wait_ready())?;
    wait_for_row(shell, rig)?;
    shell.wait_replicas("lab_web", 3)?;
    shell.wait_for(specs, &before)
}

fn lose_leader(cluster: &mut Cluster<'_>, rig: &Rig, shells: &[Shell]) -> Result<()> {
    let leader = cluster.leader(1)?;
    let shell = &shells[leader as usize % 3];
    let state = "docker service inspect -f '{{.UpdateStatus.State}}' lab_web";
    shell.run("docker service update --detach --update-delay 5s --env-add V=2 lab_web")?;
    shell.wait_for(state, "updating")?;
    cluster.node(leader).kill()?;
    rig[leader].power_off()?;
    shell.wait_for(state, "completed")?;
    let versions = "for id in $(docker ps -q -f name=lab_web); do docker exec $id sh -c 'echo $V'; done | xargs";
    shell.wait_for(versions, "2 2 2")?;

    rig[leader].start_dockerd()?;
    cluster.node(leader).restart()?;
    cluster.wait_ready()?;
    wait_for_row(shell, rig)?;
    shell.wait_for(versions, "2 2 2")
}

fn upgrade(cluster: &Cluster<'_>, rig: &Rig, shell: &Shell) -> Result<()> {
    let tasks = "docker stack ps -q -f desired-state=running drupal; docker ps -q -f name=drupal";
    let before = shell.run(tasks)?;
    ensure!(before.lines().count() == 4, "{before}");
    cluster[1].ok(&["upgrade", &next_binary()?.to_string_lossy()])?;
    cluster.wait_ready()?;
    for node in cluster.node_list(1)? {
        ensure!(node["version"].as_str().is_some_and(|it| it.ends_with("-next")), "{node}");
    }
    wait_for_row(shell, rig)?;
    shell.wait_replicas("lab_web", 3)?;
    // Deploying the same file again replaces nothing either.
    shell.run("docker stack deploy --detach=false -c docker-compose.yml drupal")?;
    let after = shell.run(tasks)?;
    ensure!(after == before, "tasks and containers were {before}, and are {after}");
    Ok(())
}

#[test]
fn a_stack_survives_a_power_cut_a_lost_manager_and_an_upgrade() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    install_images(&rig)?;
    let mut cluster = Cluster::prepare(&rig, NO_UPSTREAM)?;
    for node in cluster.nodes() {
        node.install_private_binary(&smr_binary()?)?;
    }
    cluster.bootstrap()?;
    (2..=3).try_for_each(|number| cluster.node(number).restart())?;
    cluster.wait_voters(3)?;
    let shells = cluster.nodes().iter().map(|node| Shell::open(node));
    let shells = shells.collect::<Result<Vec<_>>>()?;
    deploy_drupal(&shells[0], &rig)?;
    shells[0].write("web.yml", &GET_STARTED.replace("replicas: 5", "replicas: 3"))?;
    shells[0].run("docker stack deploy -c web.yml lab")?;
    shells[0].wait_replicas("lab_web", 3)?;

    restart_all(&mut cluster, &rig, &shells[0]).context("the restart of all nodes")?;
    lose_leader(&mut cluster, &rig, &shells).context("the loss of the leader")?;
    upgrade(&cluster, &rig, &shells[0]).context("the upgrade")
}
