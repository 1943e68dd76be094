//! Services and stacks.

use std::{fs, time::Duration};

use smr_integration::{Client, Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_secs(60);

/// `web` is on both networks, `db` only on `back`, and `edge` only on `front`.
const STACK: &str = r#"
version: "3.9"
x-common: &common {image: busybox, stop_signal: KILL}
services:
  web:
    <<: *common
    command: sh -c 'echo $$TEXT >/tmp/index.html; exec httpd -f -h /tmp'
    environment: {TEXT: "{{.Service.Name}}-((x))"}
    ports: ["80"]
    networks: {front: {aliases: [www]}, back: {}}
    volumes: ["scratch:/z", "data:/a"]
    deploy: {replicas: 2}
  db: {<<: *common, command: httpd -f, networks: [back]}
  edge: {<<: *common, command: sleep 600, networks: [front]}
networks: {front: {}, back: {}}
volumes: {data: {}, scratch: {driver_opts: {type: tmpfs, device: tmpfs}}}
"#;

#[track_caller]
pub(super) fn ok(client: &Client, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    client.docker_ok(&words).unwrap_or_else(|error| panic!("{error:#}\n{}", client.log()))
}

#[track_caller]
pub(super) fn expect(client: &Client, line: &str, expected: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let look = || match client.docker_ok(&words) {
        Ok(found) if found == expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait(&format!("`{line}` to print `{expected}`"), LIMIT, look).unwrap();
}

/// Returns the engines' ids of the running containers of a service, in order.
fn containers(rig: &Rig, service: &str) -> Vec<String> {
    let filter = format!("label=com.docker.swarm.service.name={service}");
    let mut ids = Vec::new();
    for host in rig.hosts() {
        let output = host.docker_cli().args(["ps", "-q", "--filter", &filter]).output().unwrap();
        ids.extend(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned));
    }
    ids.sort();
    ids
}

pub(super) fn form(rig: &Rig) -> Cluster<'_> {
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    // Unknown names go to a closed port of the rig instead of the machine's resolver.
    Cluster::form(rig, "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n").unwrap()
}

mod main_flow {
    use super::*;

    #[test]
    fn a_stack_is_reachable_by_name_and_port_and_left_alone_by_a_second_deploy() {
        let Some(rig) = Rig::require(2) else { return };
        let cluster = form(&rig);
        let (one, two) = (&cluster[1], &cluster[2]);
        let file = rig.dir().join("stack.yml");
        fs::write(&file, STACK).unwrap();
        let deploy = format!("stack deploy --resolve-image never -c {} my_app", file.display());
        ok(one, &deploy);
        expect(
            two,
            "stack services my_app --format {{.Replicas}}{{.Ports}}",
            "1/1\n1/1\n2/2*:30000->80/tcp",
        );
        for host in rig.hosts() {
            let page = || host.curl(&["http://localhost:30000"]).map_err(|it| it.to_string());
            assert_eq!(wait("the page", LIMIT, page).unwrap().trim(), "my_app_web-((x))");
        }

        let exec = |service: &str| {
            let id = ok(
                one,
                &format!("ps -q --filter label=com.docker.swarm.service.name=my_app_{service}"),
            );
            format!("exec {}", id.lines().next().unwrap())
        };
        let edge = exec("edge");
        for name in ["web", "www", "my_app_web", "tasks.web", "tasks.my_app_web"] {
            expect(one, &format!("{edge} timeout 3 wget -qO- {name}"), "my_app_web-((x))");
        }
        let lookup = format!("{edge} ping -c 1 -W 1 db");
        let hidden = one.docker(&lookup.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(hidden.stderr.contains("bad address"), "{}{}", hidden.stdout, hidden.stderr);
        assert_eq!(ok(one, &format!("{} stat -fc %T /z", exec("web"))), "tmpfs");

        let inspect = |field: &str| {
            ok(one, &format!("service inspect -f {{{{{field}}}}} my_app_web my_app_db"))
        };
        let (specs, before) = (inspect(".Spec|json"), containers(&rig, "my_app_web"));
        ok(two, &deploy);
        assert_eq!(inspect(".Spec|json"), specs);
        // Only `Spec` is shown with defaults.
        let arguments =
            ["Spec", "PreviousSpec"].map(|it| format!(".{it}.TaskTemplate.ContainerSpec.Args"));
        assert_eq!(inspect(&arguments[0]), inspect(&arguments[1]));
        ok(two, "service update -d --label-add a=b my_app_web");
        ok(two, "service scale -d my_app_web=3");
        expect(
            one,
            "service ls -f label=a=b --format {{.Replicas}}{{.Ports}}",
            "3/3*:30000->80/tcp",
        );
        let after = containers(&rig, "my_app_web");
        assert!(
            before.len() == 2 && before.iter().all(|id| after.contains(id)),
            "{before:?} {after:?}"
        );

        ok(one, "stack rm my_app");
        assert_eq!(ok(two, "service ls -q") + &ok(two, "network ls -q -f name=my_app"), "");
    }
}

#[test]
fn an_unhealthy_update_is_rolled_back_and_a_job_runs_again() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = form(&rig);
    let one = &cluster[1];
    let create = "service create -d --no-resolve-image --stop-signal KILL";
    ok(one, &format!("{create} --name job --mode replicated-job --replicas 2 busybox true"));
    ok(
        one,
        &format!(
            "{create} --name web --env CHECK=true --health-cmd $CHECK --health-interval 100ms --health-retries 1 \
         --update-failure-action rollback --update-monitor 100ms --rollback-monitor 100ms busybox sleep 600"
        ),
    );
    expect(one, "service ls --format {{.Replicas}}", "0/0 (2/2 completed)\n1/1");

    let state =
        "service inspect -f {{.UpdateStatus.State}}{{.Spec.TaskTemplate.ContainerSpec.Env}} web";
    let mut seen = containers(&rig, "web");
    // The second attempt must run too, although its definition is the stored one.
    for _ in 0..2 {
        ok(one, "service update -d --env-add CHECK=false web");
        expect(one, state, "rollback_completed[CHECK=true]");
        let current = containers(&rig, "web");
        assert_ne!(current, seen);
        seen = current;
    }
    ok(one, "service update -d --env-add CHECK=: web");
    expect(one, state, "completed[CHECK=:]");
    ok(one, "service rollback -d web");
    expect(one, state, "rollback_completed[CHECK=true]");

    let jobs =
        || ok(one, "ps -a --filter label=com.docker.swarm.service.name=job --format {{.ID}}");
    let before = jobs();
    ok(one, "service update -d job");
    expect(one, "service ls -f name=job --format {{.Replicas}}", "0/0 (2/2 completed)");
    assert!(before.lines().count() == 2 && jobs().lines().all(|id| !before.contains(id)));
}
