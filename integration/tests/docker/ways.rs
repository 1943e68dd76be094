//! One Compose file, deployed in the three ways, against the table in `docs/ways-to-deploy.md`.

use std::{fs, os::unix::fs::MetadataExt as _, path::PathBuf, process::Stdio, time::Duration};

use smr_integration::{Cluster, Rig, compose::Version, wait};

const PAGE: &str = include_str!("../../../docs/ways-to-deploy.md");
const LIMIT: Duration = Duration::from_mins(1);
const SECRET: &str = "example-7f3a91";

const PROJECT: &str = r#"
version: "3.9"
services:
  web:
    image: busybox
    command: [sh, -c, "mkdir -p /www; echo hello | tee /www/index.html; exec httpd -f -h /www"]
    stop_signal: KILL
    environment: ["WORD=${WORD:-ignored}"]
    labels: {io.smr.routes: label.test}
    x-routes: [field.test]
    ports: ["8080:80"]
    secrets: [password]
    configs: [{source: page, target: /page}]
  pair:
    image: busybox
    command: [sh, -c, "mkdir -p /www; hostname >/www/index.html; exec httpd -f -h /www"]
    stop_signal: KILL
    labels: {io.smr.routes: "{host: pair.test, tls: 'off'}"}
    deploy: {replicas: 2}
  crash:
    image: busybox
    command: [sh, -c, "exit 1"]
secrets: {password: {file: ./password}}
configs: {page: {file: ./page}}
"#;

/// The commands in the table, with their arguments.
const COMMANDS: [(&str, &str); 6] = [
    ("smrctl apply", "compose.yaml"),
    ("docker stack deploy", "--resolve-image never -c compose.yaml shop"),
    ("docker compose up", "-d"),
    ("smrctl remove", "compose.yaml"),
    ("docker stack rm", "shop"),
    ("docker compose down", ""),
];

/// Returns the rows of the table, the header first.
fn table() -> Vec<Vec<&'static str>> {
    let lines = PAGE.lines().filter(|it| it.starts_with('|') && !it.contains("---"));
    lines.map(|line| line[1..line.len() - 1].split('|').map(str::trim).collect()).collect()
}

struct Shop<'a> {
    rig: &'a Rig,
    cluster: Cluster<'a>,
    dir: PathBuf,
    /// The command that deployed it.
    way: &'static str,
}

impl<'a> Shop<'a> {
    fn deploy(rig: &'a Rig, way: &'static str) -> Self {
        for host in rig.hosts() {
            host.image("busybox").unwrap();
        }
        let (cluster, dir) = (Cluster::form(rig, "").unwrap(), rig.dir().join("shop"));
        let plugins = cluster[1].dir().join("home/.docker/cli-plugins");
        fs::create_dir_all(&plugins).unwrap();
        let compose = Version::Newer.program().unwrap();
        std::os::unix::fs::symlink(compose, plugins.join("docker-compose")).unwrap();
        fs::create_dir_all(&dir).unwrap();
        let files = [
            ("compose.yaml", PROJECT),
            (".env", "WORD=read"),
            ("password", SECRET),
            ("page", "text"),
        ];
        for (name, text) in files {
            fs::write(dir.join(name), text).unwrap();
        }
        let shop = Self { rig, cluster, dir, way };
        shop.command(way).unwrap();
        shop
    }

    /// Runs a command line in the project's directory. Returns its output, or its error output.
    fn run(&self, line: &str) -> Result<String, String> {
        let (node, words) = (&self.cluster[1], line.split_whitespace());
        let is_docker = line.starts_with("docker");
        let mut command = if is_docker { node.docker_command() } else { node.program("smrctl") };
        command.args(words.skip(1)).current_dir(&self.dir).stdin(Stdio::null());
        let output = command.output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn command(&self, name: &str) -> Result<String, String> {
        let (_, arguments) = COMMANDS.iter().find(|it| it.0 == name).unwrap();
        self.run(&format!("{name} {arguments}"))
    }

    fn get(&self, node: usize, url: &str) -> Result<String, String> {
        let to = format!("::{}:", self.rig.hosts()[node].address());
        let answer = self.rig[1].curl(&["-fk", "--noproxy", "*", "--connect-to", &to, url]);
        answer.map(|it| it.trim().to_owned()).map_err(|it| it.to_string())
    }

    fn replicas(&self, service: &str) -> Result<Vec<serde_json::Value>, String> {
        Ok(serde_json::from_str(&self.run(&format!("smrctl ps shop/{service} -o json"))?).unwrap())
    }

    /// Returns the names of the objects and their generations.
    fn objects(&self) -> Vec<String> {
        let list = self.run("smrctl list containers -o json").unwrap();
        let list: Vec<serde_json::Value> = serde_json::from_str(&list).unwrap();
        list.iter().map(|it| format!("{} {}", it["key"], it["generation"])).collect()
    }

    fn route(&self, host: &str) -> Result<String, String> {
        if !self.run("smrctl get routes -o name")?.contains(host) {
            return Ok("ignored".to_owned());
        }
        Ok(self.get(1, &format!("https://{host}"))?.replace("hello", "HTTPS"))
    }

    /// Describes how a file of the project reaches the container.
    fn file(&self, name: &str, path: &str) -> Result<&'static str, String> {
        let inode = self.run(&format!("smrctl exec shop/web -- stat -c %d:%i {path}"))?;
        let own = fs::metadata(self.dir.join(name)).unwrap();
        let content = self.run(&format!("smrctl exec shop/web -- cat {path}"))?;
        assert_eq!(content, fs::read_to_string(self.dir.join(name)).unwrap());
        let mounts = self.run("smrctl exec shop/web -- cat /proc/mounts")?;
        Ok(if inode == format!("{}:{}", own.dev(), own.ino()) {
            "the file itself"
        } else if mounts.contains(&format!(" {path} tmpfs ro")) {
            "in memory"
        } else {
            "a copy"
        })
    }

    /// Returns what the cell in this row should say, going by the cluster as it is now.
    fn observe(&self, row: &str) -> Result<String, String> {
        Ok(match row {
            "label `io.smr.routes`" => self.route("label.test")?,
            "`x-routes`" => self.route("field.test")?,
            "`8080:80` answers on" => {
                let answers = (0..2).filter(|it| self.get(*it, "http://node:8080").is_ok());
                ["no node", "one node", "every node"][answers.count()].to_owned()
            }
            "two replicas run on" => match &self.replicas("pair")?[..] {
                [a, b] if a["ready"] == true && b["ready"] == true => {
                    if a["node"] == b["node"] { "one node" } else { "two nodes" }.to_owned()
                }
                other => return Err(format!("{other:?}")),
            },
            "a secret is" => self.file("password", "/run/secrets/password")?.to_owned(),
            "a config is" => self.file("page", "/page")?.to_owned(),
            "`.env`" => {
                let variables = self.run("smrctl exec shop/web -- env")?;
                variables.lines().filter_map(|it| it.strip_prefix("WORD=")).collect()
            }
            "exit code 1, without `restart`" => match &self.replicas("crash")?[..] {
                [it] if it["restarts"] != 0 => "restarted".to_owned(),
                [it] if it["state"] == "failed" => "stays exited".to_owned(),
                other => return Err(format!("{other:?}")),
            },
            "name in `docker ps`" => {
                let name = self.run("docker ps -f name=web --format {{.Names}}")?;
                format!(
                    "`{}`",
                    name.rsplit_once('.').map_or(name.clone(), |it| format!("{}.ID", it.0))
                )
            }
            "name in `smrctl ps`" => {
                let table = self.run("smrctl ps shop/web")?;
                let mut words = table.split(['/', ' ', '\n']);
                format!("`{}`", words.rfind(|it| it.contains("web")).unwrap_or_default())
            }
            "`smrctl logs shop/web`" => self.run("smrctl logs shop/web")?.replace("hello", "works"),
            "listed by" => {
                let lists = ["docker stack ls", "docker compose ls"].into_iter();
                let lists = lists.filter(|it| self.run(it).unwrap().contains("shop"));
                format!("`{}`", lists.collect::<Vec<_>>().join("`, `"))
            }
            _ => panic!("no check for the row {row}"),
        })
    }

    /// Runs a command on the deployed project, and describes its effect.
    fn touch(&self, command: &str) -> &'static str {
        let before = self.objects();
        let (result, after) = (self.command(command), self.objects());
        if result.is_ok() && after.is_empty() {
            return "removes it";
        }
        assert_eq!(after, before, "`{command}`: {result:?}");
        let Err(message) = result else {
            let is_deployment = COMMANDS[..3].iter().any(|it| it.0 == command);
            return if is_deployment { "works" } else { "finds nothing" };
        };
        let names_way = message.contains(&format!("`shop` was deployed with `{}`", self.way));
        // Compose 2 stops by itself, before it sends a request that could be refused.
        let is_from_compose = message.contains("incorrect label com.docker.compose.network");
        assert!(
            is_from_compose || (names_way && message.contains("removes it")),
            "`{command}`: {message}"
        );
        "refused"
    }

    /// Checks the column of its way, except for the cell that removes the project, and returns
    /// the command of that cell.
    fn check_column(&self) -> &'static str {
        let table = table();
        let column = table[0].iter().position(|it| it.trim_matches('`') == self.way).unwrap();
        let mut removal = None;
        for row in &table[1..] {
            let (title, cell) = (row[0], row[column]);
            match title.strip_prefix("then ").map(|it| it.trim_matches('`')) {
                Some(command) if cell == "removes it" => removal = Some(command),
                Some(command) => assert_eq!(self.touch(command), cell, "{title}"),
                None => {
                    let is_right = |it: String| if it == cell { Ok(()) } else { Err(it) };
                    let what = format!("{title}: {cell}");
                    wait(&what, LIMIT, || self.observe(title).and_then(is_right)).unwrap();
                }
            }
        }
        removal.unwrap()
    }

    /// Waits until the route of `pair` leads to exactly this many containers.
    fn wait_for_backends(&self, count: usize) {
        wait("the backends of a route", LIMIT, || {
            let answers = (0..8).map(|_| self.get(1, "http://pair.test"));
            let hosts = answers.collect::<Result<std::collections::BTreeSet<_>, _>>()?;
            if hosts.len() == count { Ok(()) } else { Err(format!("{hosts:?}")) }
        })
        .unwrap();
    }
}

/// Checks a column of the table. `more` runs before the project is removed.
fn check(way: &'static str, more: impl Fn(&Shop<'_>)) {
    let Some(rig) = Rig::require(2) else { return };
    let shop = Shop::deploy(&rig, way);
    let removal = shop.check_column();
    shop.wait_for_backends(2);
    more(&shop);
    assert_eq!(shop.touch(removal), "removes it");
}

#[test]
fn smrctl_apply_is_as_the_table_says() {
    check("smrctl apply", |shop| {
        let before = shop.objects();
        fs::write(
            shop.dir.join("other.yaml"),
            "version: '3.9'\nservices: {other: {image: busybox}}",
        )
        .unwrap();
        shop.run("docker stack deploy --prune --resolve-image never -c other.yaml shop")
            .unwrap_err();
        assert_eq!(shop.objects(), before);
    });
}

#[test]
fn docker_stack_deploy_is_as_the_table_says() {
    check("docker stack deploy", |shop| {
        shop.run("docker service update -d --label-add io.smr.routes=new.test shop_web").unwrap();
        assert_eq!(shop.run("smrctl get routes -o name").unwrap().matches("new.test").count(), 1);
        assert_eq!(shop.run("smrctl get shop_web -o name").unwrap(), "containers/shop/web");
    });
}

#[test]
fn docker_compose_up_is_as_the_table_says() {
    check("docker compose up", |shop| {
        // Compose creates each successor while the old container still has the route.
        shop.run("docker compose up -d --force-recreate pair").unwrap();
        shop.wait_for_backends(2);
        shop.run("docker compose run -d --name once pair").unwrap();
        assert!(!shop.run("smrctl get once").unwrap().contains("\"routes\""));
        shop.run("smrctl remove once").unwrap();
        for stopped in ["shop-pair-1", "shop-pair-2"] {
            shop.run(&format!("docker stop {stopped}")).unwrap();
            shop.wait_for_backends(1);
            shop.run(&format!("docker start {stopped}")).unwrap();
        }
        for list in ["list", "images", "get routes"] {
            assert!(shop.run(&format!("smrctl {list}")).unwrap().contains("shop-web-1"), "{list}");
        }
    });
}
