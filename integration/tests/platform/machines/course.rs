//! The sequence that Docker's tutorial teaches with docker-machine: create machines, form a swarm,
//! deploy a stack, and clean up.

use smr_integration::{
    images,
    vm::{Shell as _, server},
};

use super::laptop::{Laptop, PASSWORD};

const STACK: &str = r#"version: "3"
services:
  web:
    image: john/get-started:part2
    command: [sh, -c, "echo hello > /index.html; exec httpd -f -h /"]
    stop_signal: SIGKILL
    deploy: {replicas: 5}
    ports: ["4000:80"]"#;

/// Prints the columns from NAME to URL.
const LIST: &str = "smrctl machine ls | awk '/^node/ { print $1, $2, $3, $4, $5 }'";

fn running(active: &str) -> String {
    let row = |n| {
        let mark = if active == format!("node{n}") { '*' } else { '-' };
        format!("node{n} {mark} ssh Running tcp://10.77.0.{n}:1443")
    };
    [1, 2, 3].map(row).join("\n")
}

#[test]
fn the_swarm_tutorial_works_for_root_and_both_kinds_of_sudo() {
    let Some(laptop) = Laptop::require() else { return };
    let mut hosts = [1, 2, 3].map(|number| laptop.rent(number));

    laptop.ok("smrctl machine create --driver generic --generic-ip-address 10.77.0.1 --generic-ssh-user root node1");
    server::lock_apt(&mut hosts[1]).unwrap();
    let create = "smrctl machine create --host admin@10.77.0.2 node2";
    let (code, printed) =
        laptop.run_and(create, "waiting for another program to release apt", || {
            hosts[1].sh("! command -v dockerd").unwrap();
            server::unlock_apt(&mut hosts[1]).unwrap();
        });
    assert_eq!(code, 0, "{printed}");
    laptop.ok(&format!("smrctl machine create --host asked@10.77.0.3 --fix {PASSWORD} node3"));
    laptop.until(LIST, &running(""));
    for host in &hosts {
        images::install_as(&host.engine(), "busybox", "john/get-started:part2", &|_| {}).unwrap();
    }

    let printed =
        laptop.ok(r#"smrctl machine ssh node1 "docker swarm init --advertise-addr 10.77.0.1""#);
    let join = printed.lines().find(|line| line.contains("docker swarm join --token")).unwrap();
    for name in ["node2", "node3"] {
        let printed = laptop.ok(&format!(r#"smrctl machine ssh {name} "{join}""#));
        assert_eq!(printed, "This node joined a swarm as a worker.\n");
    }
    let nodes = r#"smrctl machine ssh node1 "docker node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'""#;
    let all_ready = "node1 Ready Leader\nnode2 Ready\nnode3 Ready";
    laptop.until(nodes, all_ready);
    // The swarm is smr's, not the engine's.
    let engine = "docker --context default info -f '{{.Swarm.LocalNodeState}}'";
    assert_eq!(hosts[0].sh(engine).unwrap(), "inactive\n");

    // The machines that joined have another CA now. `ls` fetches new certificates, but asks for no password.
    let listed = laptop.ok("smrctl machine ls");
    assert!(listed.contains("run `smrctl machine env node3`"), "{listed}");
    laptop.ok(&format!("smrctl machine env node3 {PASSWORD}"));

    let env = "eval $(smrctl machine env node1)";
    laptop.until(&format!("{env}; {LIST}"), &running("node1"));
    let roles = "smrctl machine ls | awk '/^node/ { print $6, substr($7, 1, 1), NF }'";
    laptop.until(roles, "leader v 7\nworker v 7\nworker v 7");
    laptop.write("docker-compose.yml", STACK);
    laptop.ok(&format!("{env}; docker stack deploy -c docker-compose.yml getstartedlab"));
    let replicas = "docker service ls --format '{{.Replicas}}'";
    laptop.until(&format!("{env}; {replicas}"), "5/5");
    let places = "docker stack ps getstartedlab --format '{{.Node}}' | sort -u";
    laptop.until(&format!("{env}; {places}"), "node1\nnode2\nnode3");
    let pages = "for n in 1 2 3; do curl -sS --max-time 5 http://10.77.0.$n:4000; done";
    laptop.until(pages, "hello\nhello\nhello");

    // As in Swarm, a worker shows its own containers, and no services.
    for name in ["node2", "node3"] {
        let env = format!("eval $(smrctl machine env {name})");
        laptop.until(&format!("{env}; {LIST}"), &running(name));
        laptop.until(&format!("{env}; docker ps -q | head -n 1 | wc -l"), "1");
        let (code, printed) = laptop.run(&format!("{env}; {replicas}"));
        assert!(code != 0 && printed.contains("not a swarm manager"), "{printed}");
    }
    let name = "eval $(smrctl machine env node2 --engine); docker info -f '{{.Name}}'";
    laptop.until(name, "vm2");
    laptop
        .until(&format!("{env}; eval $(smrctl machine env -u); env | grep -c ^DOCKER_ || :"), "0");

    laptop.ok("smrctl machine scp docker-compose.yml node1:~");
    laptop.ok(
        "smrctl machine scp node1:docker-compose.yml copy.yml; cmp copy.yml docker-compose.yml",
    );
    laptop.ok(
        r#"smrctl machine ssh node1 "docker stack deploy -c docker-compose.yml getstartedlab""#,
    );
    assert_eq!(laptop.run("smrctl machine ssh node1 'exit 7'").0, 7);

    laptop.ok(&format!("smrctl machine stop $(smrctl machine ls -q) {PASSWORD}"));
    laptop.until(
        LIST,
        "node1 - ssh Stopped Unknown\nnode2 - ssh Stopped Unknown\nnode3 - ssh Stopped Unknown",
    );
    for name in ["node1", "node2", "node3"] {
        laptop.ok(&format!("smrctl machine start {name} {PASSWORD}"));
    }
    laptop.until(nodes, all_ready);
    laptop.until(&format!("{env}; {replicas}"), "5/5");
    laptop.until(pages, "hello\nhello\nhello");

    laptop.ok(&format!("{env}; docker stack rm getstartedlab"));
    for name in ["node2", "node3"] {
        laptop.ok(&format!(r#"smrctl machine ssh {name} "docker swarm leave""#));
    }
    laptop.ok("smrctl machine ssh node1 docker swarm leave --force");
    laptop.ok(&format!("smrctl machine rm -y $(smrctl machine ls -q) {PASSWORD}"));
    assert_eq!(laptop.ok("smrctl machine ls -q"), "");
    for host in &mut hosts {
        host.sh("! systemctl is-active smr && ! ls /var/lib/smr/node.json").unwrap();
        // `docker` means the engine again, for root and for the users.
        assert_eq!(host.sh("docker ps -aq").unwrap(), "");
    }
    assert_eq!(hosts[1].sh("runuser -l admin -c 'docker ps -aq'").unwrap(), "");
}
