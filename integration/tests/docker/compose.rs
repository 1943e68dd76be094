//! The real Docker Compose on a cluster.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use smr_integration::{Client, Cluster, Rig, compose::Version, wait};

use super::networks_volumes::ok;

const LIMIT: Duration = Duration::from_secs(60);

/// A database with a volume on the second node, and a web server on the first that reads from it.
const SHOP: &str = r#"
services:
  db:
    image: busybox
    command: sh -c 'echo started >>/data/index.html; exec httpd -f -h /data'
    environment: ["constraint:node==n2"]
    stop_signal: KILL
    volumes: ["data:/data"]
    healthcheck: {test: "wget -qO- localhost", interval: 200ms}
  web:
    image: busybox
    command: sh -c 'wget -qO- db && exec httpd -f -h /www'
    environment: ["constraint:node==n1", "VERSION=1"]
    stop_signal: KILL
    ports: ["8080:80"]
    configs: [{source: page, target: /www/index.html}]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
configs: {page: {content: hello}}
"#;

/// A project directory and the Compose version that runs it.
struct Project {
    program: PathBuf,
    dir: PathBuf,
}

impl Project {
    fn new(version: Version, dir: &Path, text: &str) -> Self {
        fs::create_dir_all(dir).unwrap();
        let project = Self { program: version.program().unwrap(), dir: dir.to_owned() };
        project.write("compose.yaml", text);
        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.join(name), text).unwrap();
    }

    fn command(&self, client: &Client, line: &str) -> Command {
        let plugins = client.dir().join("home/.docker/cli-plugins");
        fs::create_dir_all(&plugins).unwrap();
        let _ = fs::remove_file(plugins.join("docker-compose"));
        std::os::unix::fs::symlink(&self.program, plugins.join("docker-compose")).unwrap();
        let mut command = client.docker_command();
        command.args(["compose", "--project-directory"]).arg(&self.dir).args(line.split(' '));
        command.stdin(Stdio::null());
        command
    }

    /// Returns the exit code, the trimmed output and the error output.
    fn run(&self, client: &Client, line: &str) -> (i32, String, String) {
        let output = self.command(client, line).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
    }

    #[track_caller]
    fn ok(&self, client: &Client, line: &str) -> String {
        let (code, stdout, stderr) = self.run(client, line);
        assert_eq!(code, 0, "`compose {line}`: {stdout}\n{stderr}\n{}", client.log());
        stdout
    }
}

/// Returns the id and start time of every container.
fn containers(client: &Client) -> String {
    ok(
        client,
        &format!(
            "inspect -f {{{{.Id}}}}@{{{{.State.StartedAt}}}} {}",
            ok(client, "ps -aq").replace('\n', " ")
        ),
    )
}

fn form(rig: &Rig) -> Cluster<'_> {
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    Cluster::form(rig, "").unwrap()
}

/// Services that use the other features of Compose.
const TOOLS: &str = r#"
services:
  app:
    build: .
    command: httpd -f -h /www
    environment: ["constraint:node==n2"]
    stop_signal: KILL
    volumes: [/anonymous, "shared:/shared"]
    develop: {watch: [{action: sync, path: ./www, target: /www}]}
  sidecar:
    image: busybox
    command: sleep 1000
    stop_signal: KILL
    network_mode: service:app
    volumes: ["shared:/shared"]
  worker:
    image: busybox
    command: sleep 1000
    stop_signal: KILL
volumes: {shared: {}}
"#;

/// A job that fails once and is restarted, and one that ends the project.
const JOBS: &str = r"
services:
  flaky:
    image: busybox
    command: sh -c 'test -e /tried && sleep 3 && echo second try && exit; touch /tried; exit 1'
    restart: on-failure
  last:
    image: busybox
    command: sh -c 'echo last words; exit 7'
";

#[test]
fn a_project_spans_nodes_is_left_alone_by_a_second_up_and_keeps_its_data() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = form(&rig);
    let (one, two) = (&cluster[1], &cluster[2]);
    let shop = Project::new(Version::Newer, &rig.dir().join("shop"), SHOP);

    shop.ok(one, "up -d");
    let page = || {
        wait("the page", LIMIT, || {
            rig[1].curl(&["http://localhost:8080"]).map_err(|it| it.to_string())
        })
    };
    assert_eq!(page().unwrap(), "hello");
    assert_eq!(shop.ok(two, "logs --no-log-prefix web"), "started");
    let before = containers(one);
    shop.ok(two, "up -d");
    assert_eq!(containers(one), before);

    // The new container wants the port that the old one still holds.
    shop.write("compose.yaml", &SHOP.replace("VERSION=1", "VERSION=2"));
    shop.ok(two, "up -d");
    assert!(shop.ok(one, "exec -T web env").contains("VERSION=2"));
    assert_eq!(page().unwrap(), "hello");

    shop.ok(one, "down");
    shop.write("compose.yaml", &SHOP.replace(r#""constraint:node==n2""#, ""));
    assert_eq!(shop.ok(one, "run --rm -T db cat /data/index.html"), "started");
    shop.ok(one, "down -v");
    assert_eq!(
        ok(two, "ps -aq") + &ok(two, "volume ls -q") + &ok(two, "network ls -q -f type=custom"),
        ""
    );
}

#[test]
fn both_versions_of_compose_build_scale_watch_and_attach() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = form(&rig);
    let (one, two) = (&cluster[1], &cluster[2]);
    for version in Version::ALL {
        let dir = rig.dir().join(format!("{version:?}"));
        let tools = Project::new(version, &dir.join("tools"), TOOLS);
        fs::create_dir(tools.dir.join("www")).unwrap();
        tools.write("www/index.html", &format!("{version:?}"));
        tools.write("Dockerfile", "FROM busybox\nCOPY www /www\n");
        tools.ok(one, "build");
        tools.ok(one, "up -d --scale worker=3");
        assert_eq!(tools.ok(two, "exec -T sidecar wget -qO- localhost"), format!("{version:?}"));
        assert_eq!(
            tools.ok(two, "exec -T app nslookup -type=a worker.").matches("Address: 10.").count(),
            3
        );
        let before = containers(one);
        tools.ok(two, "up -d --scale worker=3");
        assert_eq!(containers(one), before);

        tools.ok(one, "exec -T app touch /anonymous/file");
        tools.ok(one, "up -d --force-recreate --scale worker=1");
        assert_eq!(tools.ok(one, "ps --format {{.Service}}"), "app\nsidecar\nworker");
        assert_eq!(tools.ok(one, "exec -T app ls /anonymous"), "file");
        for line in [
            "restart worker",
            "stop worker",
            "start worker",
            "pause worker",
            "unpause worker",
            "top",
            "images",
        ] {
            tools.ok(two, line);
        }

        let mut watch = tools.command(one, "watch --no-up").spawn().unwrap();
        let synced = wait("the changed file", LIMIT, || {
            tools.write("www/index.html", "changed");
            let page = tools.ok(two, "exec -T worker wget -qO- app");
            if page == "changed" { Ok(()) } else { Err(page) }
        });
        // `docker` passes the signal on to its plugin.
        Command::new("kill").arg(watch.id().to_string()).status().unwrap();
        watch.wait().unwrap();
        synced.unwrap();
        tools.ok(two, "down -v");

        let jobs = Project::new(version, &dir.join("jobs"), JOBS);
        // Compose attaches again only after the restart, so the second run delays its output.
        let output = jobs.ok(one, "up flaky");
        // Compose 2.26 stops following if the container runs again before it is inspected.
        assert!(output.contains("second try") || version == Version::Older, "{output}");
        let (code, stdout, stderr) = jobs.run(two, "up --exit-code-from last last");
        assert!(code == 7 && stdout.contains("last words"), "{code}: {stdout}\n{stderr}");
        jobs.ok(one, "down");
        assert_eq!(ok(two, "ps -aq"), "");
    }
}
