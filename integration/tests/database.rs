//! PostgreSQL loses no acknowledged row through renames, failed releases, rollbacks and removals.
//! The drills cover every way of deploying; this adds a real server that takes time to shut down.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use serde_json::json;
use smr_integration::{Docker, Lab, Node, Registry, images::image_name, pace, wait};

const LIMIT: Duration = Duration::from_mins(2);
const ROLLOUT: &[&str] = &["rollout", "status", "containers/shop/renamed"];
/// An image that the lab's registry does not have.
const UNPUSHED: (&str, &str) = ("localhost:5000/postgres", "unpushed");

/// A version of the database service of the group `shop`.
#[derive(Clone, Copy)]
struct Release<'a> {
    name: &'a str,
    image: (&'a str, &'a str),
    command: &'a str,
}

impl Release<'_> {
    fn compose_file(self) -> String {
        let Self { name, image: (image, tag), command } = self;
        format!(
            "name: shop\nservices:\n  {name}:\n    image: {image}:{tag}\n    command: ['{command}']\n    \
             environment: {{POSTGRES_PASSWORD: x}}\n    stop_grace_period: 60s\n    \
             volumes: ['data:/var/lib/postgresql/data']\nvolumes:\n  data:\n"
        )
    }
}

/// Clients of every server that runs.
struct Clients<'a> {
    engine: &'a Docker,
    acknowledged: Mutex<BTreeSet<u32>>,
    saw_two_servers: AtomicBool,
    is_done: AtomicBool,
}

impl Clients<'_> {
    /// Returns the names and ids of the running containers.
    fn servers(&self) -> Vec<(String, String)> {
        let all = self.engine.containers(&json!({"status": ["running"]})).unwrap_or_default();
        all.into_iter().map(|it| (it.name, it.id)).collect()
    }

    fn query(&self, server: &str, sql: &str) -> Result<String, String> {
        let done = self.engine.exec(server, &["psql", "-U", "postgres", "-Atc", sql]);
        let done = done.map_err(|error| format!("{error:#}"))?;
        if done.code == 0 { Ok(done.output) } else { Err(done.output) }
    }

    fn insert(&self) {
        let mut row = 0;
        while !self.is_done.load(Ordering::Relaxed) {
            let servers = self.servers();
            self.saw_two_servers.fetch_or(servers.len() > 1, Ordering::Relaxed);
            for (_, id) in servers {
                row += 1;
                let sql =
                    format!("create table if not exists t (n int); insert into t values ({row})");
                if self.query(&id, &sql).is_ok_and(|it| it.contains("INSERT 0 1")) {
                    self.acknowledged.lock().unwrap().insert(row);
                }
            }
            pace(Duration::from_millis(smr_testkit::size(400, 100)));
        }
    }

    /// Keeps a session open, as a connection pool does. The server waits for it when it stops.
    fn hold_session(&self) {
        while !self.is_done.load(Ordering::Relaxed) {
            for (_, id) in self.servers() {
                drop(self.query(&id, "select pg_sleep(5)"));
            }
            pace(Duration::from_millis(100));
        }
    }

    /// Waits until a server of this name has taken new rows, checks that it has all that were
    /// ever acknowledged, and returns its container id.
    #[track_caller]
    fn check(&self, step: &str, name: &str, other_than: &str) -> String {
        let count = || self.acknowledged.lock().unwrap().len();
        let id = wait(step, LIMIT, || match self.servers().as_slice() {
            [(found, id)] if found.contains(name) && id != other_than => {
                self.query(id, "select 1").map(|_| id.clone())
            }
            servers => Err(format!("{servers:?}")),
        });
        let (id, before) = (id.unwrap(), count());
        wait(step, LIMIT, || {
            if count() >= before + smr_testkit::size(2, 5) {
                Ok(())
            } else {
                Err("no new rows".to_owned())
            }
        })
        .unwrap();
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        let stored = self.query(&id, "select n from t").unwrap();
        let stored: BTreeSet<u32> = stored.lines().map(|it| it.parse().unwrap()).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(lost.is_empty(), "{step}: lost {lost:?} of {} rows", acknowledged.len());
        assert!(!self.saw_two_servers.load(Ordering::Relaxed), "{step}: two servers ran");
        id
    }
}

/// Stops the clients, also when the test fails.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Waits until the JSON output of a command has this string.
fn wait_for(node: &Node<'_>, command: &[&str], text: &str) {
    wait(text, LIMIT, || {
        let said = node.smrctl(&[command, &["-o", "json"]].concat()).unwrap();
        if said.stdout.contains(&format!("\"{text}\"")) {
            Ok(())
        } else {
            Err(said.stdout + &said.stderr)
        }
    })
    .unwrap();
}

#[test]
fn a_compose_file_loses_no_row() {
    let Some(lab) = Lab::require() else { return };
    let Some(_registry) = Registry::require(&lab, None) else { return };
    lab.image("postgres").unwrap();
    let node = &Node::start(&lab, "").unwrap();

    let file = |release: Release<'_>| node.file("compose.yaml", &release.compose_file()).unwrap();
    let deploy = |release| node.ok(&["apply", &file(release), "--remove-orphans"]).unwrap();
    let remove = |release| node.ok(&["remove", &file(release)]).unwrap();
    let roll_back =
        || node.ok(&["rollback", "containers/shop/renamed", "--yes", "--wait"]).unwrap();

    let image = image_name("postgres");
    let first = Release { name: "db", image: image.split_once(':').unwrap(), command: "postgres" };
    let good = Release { name: "renamed", ..first };
    let (acknowledged, saw_two_servers, is_done) = Default::default();
    let clients = Clients { engine: lab.docker(), acknowledged, saw_two_servers, is_done };
    thread::scope(|scope| {
        let _done = Done(&clients.is_done);
        scope.spawn(|| clients.insert());
        scope.spawn(|| clients.hold_session());
        deploy(first);
        clients.check("the first release", "db", "");
        // While the orphan is there, the leader would roll the next, broken release back by itself.
        node.ok(&["apply", &file(good), "--remove-orphans", "--wait"]).unwrap();
        let id = clients.check("a rename", "renamed", "");

        deploy(Release { image: UNPUSHED, ..good });
        wait_for(node, &["ps"], "ImagePullFailed");
        assert_eq!(clients.check("a release without an image", "renamed", ""), id);
        roll_back();
        assert_eq!(clients.check("its rollback", "renamed", ""), id);

        deploy(Release { command: "false", ..good });
        let is_stopped = || clients.servers().iter().all(|it| it.1 != id);
        wait("the stop", LIMIT, || is_stopped().then_some(()).ok_or_else(String::new)).unwrap();
        wait_for(node, ROLLOUT, "paused");
        roll_back();
        let id = clients.check("the rollback of a release that crashes", "renamed", &id);

        remove(good);
        deploy(first);
        let id = clients.check("remove, and at once apply under another name", "db", &id);
        remove(first);
        wait("the removal", LIMIT, || {
            clients.servers().is_empty().then_some(()).ok_or_else(String::new)
        })
        .unwrap();
        deploy(first);
        clients.check("remove and apply", "db", &id);
    });
}
