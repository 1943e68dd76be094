//! Volumes that move between real hosts, and standbys that take over.

mod adoption;
mod faults;
mod identity;
mod project_upgrade;
mod standby;

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use smr_integration::{Client, Cluster, Lab, Node, Rig, pace, smr_binary, wait};

use crate::backups::{operate, sh, wait_output};

/// A first copy includes the image. Beside other tests, that of PostgreSQL alone can take 90 s.
const LIMIT: Duration = Duration::from_secs(240);

/// Returns `shop/NAME`, which has a volume at `/data` and these fields.
pub(crate) fn files(name: &str, volume: &str, fields: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  args: [sleep, '3600']\n  \
        stopSignal: SIGKILL\n  volumes: [{{type: volume, name: {volume}, mountPoint: /data}}]\n  {fields}\n---\n"
    )
}

pub(crate) fn docker(host: &Lab, arguments: &[&str]) -> Result<String> {
    let output = host.docker_cli().args(arguments).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(host.without_node(&String::from_utf8(output.stdout)?).trim().to_owned())
}

pub(crate) fn directory(host: &Lab, volume: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(docker(host, &["volume", "inspect", "-f", "{{.Mountpoint}}/", volume])?))
}

/// Restarts a node without a view of its engine's volumes, as in a container. Its copies then use the
/// engine's streams instead of a socket.
fn hide_volumes(host: &Lab, node: &mut Node) -> Result<()> {
    if node.form != smr_integration::NodeForm::Native {
        return Ok(());
    }
    let (root, script) =
        (docker(host, &["info", "-f", "{{.DockerRootDir}}"])?, host.dir().join("hidden"));
    let line =
        format!("mount -t tmpfs none {root}/volumes && exec {} \"$@\"", smr_binary()?.display());
    fs::write(&script, format!("#!/bin/sh\nexec unshare --mount sh -c '{line}' smr \"$@\"\n"))?;
    fs::set_permissions(&script, Permissions::from_mode(0o755))?;
    node.install_private_binary(&script)?;
    node.restart()
}

/// Returns the copies as `NODE STATE`.
fn copies(client: &Client) -> Result<Vec<String>> {
    let list: Value = serde_json::from_str(&client.ok(&["volume", "ls", "-o", "json"])?)?;
    let line =
        |it: &Value| format!("{} {}", it["node"].as_str().unwrap(), it["state"].as_str().unwrap());
    Ok(list["copies"].as_array().into_iter().flatten().map(line).collect())
}

fn wait_copies(client: &Client, expected: &[&str]) -> Result<()> {
    wait("the copies", LIMIT, || match copies(client) {
        Ok(found) if found == expected => Ok(()),
        other => Err(format!("{other:?}\n{:?}", client.ok(&["operation", "ls"]))),
    })
}

/// Returns the hosts on which a container runs.
fn hosts_of(rig: &Rig, container: &str) -> Vec<u32> {
    let runs = |host: &Lab| {
        host.docker().inspect(container).is_ok_and(|it| it["State"]["Running"] == true)
    };
    rig.hosts().iter().filter(|it| runs(it)).map(|it| it.number()).collect()
}

fn refusal(client: &Client, command: &str) -> Result<String> {
    let output = client.smrctl(&command.split(' ').collect::<Vec<_>>())?;
    ensure!(output.code != 0, "`{command}` has succeeded: {output:?}");
    Ok(output.stderr)
}

/// PostgreSQL as `shop/db`, with a client that inserts numbered rows wherever it runs.
struct Postgres<'a> {
    rig: &'a Rig,
    acknowledged: AtomicU64,
}

impl<'a> Postgres<'a> {
    fn definition(fields: &str) -> String {
        format!(
            "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: smr-examples/postgres\n  tag: '1'\n  \
            envs: [POSTGRES_PASSWORD=p]\n  volumes: [{{type: volume, name: data, mountPoint: /var/lib/postgresql/data}}]\n  \
            stopSignal: SIGINT\n  readiness: [{{command: [pg_isready, -h, 127.0.0.1], timeout: 2m}}]\n  {fields}\n"
        )
    }

    /// The other hosts get the image from the first.
    fn start(rig: &'a Rig, client: &Client, fields: &str) -> Result<Self> {
        rig[1].image("postgres")?;
        client.apply(&Self::definition(fields))?;
        let database = Self { rig, acknowledged: AtomicU64::new(0) };
        database.sql("create table t (n int primary key)")?;
        Ok(database)
    }

    fn sql_on(&self, host: u32, statement: &str) -> Result<String> {
        let command =
            ["psql", "postgresql://postgres:p@127.0.0.1", "-Ppager=off", "-qtAc", statement];
        let done = self.rig[host].docker().exec("shop-db-1", &command)?;
        ensure!(done.code == 0, "{statement}: {}", done.output);
        Ok(done.output.trim().to_owned())
    }

    fn sql(&self, statement: &str) -> Result<String> {
        wait("the database", LIMIT, || match hosts_of(self.rig, "shop-db-1")[..] {
            [host] => self.sql_on(host, statement).map_err(|it| it.to_string()),
            ref hosts => Err(format!("it runs on {hosts:?}")),
        })
    }

    /// Inserts rows during `work`, and fails if the database ever runs twice.
    fn under_load<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Relaxed);
            }
        }
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                while !is_done.load(Relaxed) {
                    let (hosts, next) =
                        (hosts_of(self.rig, "shop-db-1"), self.acknowledged.load(Relaxed) + 1);
                    // The hosts are asked one after the other.
                    ensure!(
                        hosts.len() < 2 || hosts_of(self.rig, "shop-db-1") != hosts,
                        "it runs on {hosts:?}"
                    );
                    // The exit code of `docker exec` is the engine's word; only the database can acknowledge.
                    let insert = format!(
                        "insert into t values ({next}) on conflict do nothing; select 'stored'"
                    );
                    if hosts.first().is_some_and(|host| {
                        self.sql_on(*host, &insert).is_ok_and(|answer| answer == "stored")
                    }) {
                        self.acknowledged.store(next, Relaxed);
                    }
                    pace(Duration::from_millis(smr_testkit::size(500, 100)));
                }
                Ok(())
            });
            let stop = Stop(&is_done);
            let result = work();
            drop(stop);
            load.join().unwrap().and(result)
        })
    }

    #[track_caller]
    fn assert_rows(&self, count: u64) -> Result<()> {
        assert_eq!(
            self.sql(&format!("select count(*) from t where n <= {count}"))?,
            count.to_string(),
            "a gap is a lost write, a missing end an old copy: {:?}",
            self.sql("select array_agg(n order by n) from t")
        );
        Ok(())
    }

    fn assert_all_rows(&self) -> Result<()> {
        self.assert_rows(self.acknowledged.load(Relaxed))
    }
}

mod main_flow {
    use super::*;

    #[test]
    fn replicas_that_share_a_volume_move_with_an_exact_copy_and_back() -> Result<()> {
        const FILL: &str = "echo one > a; ln a hard; ln -s a soft; mkdir d; mkfifo d/pipe; touch \"$(printf 'd/\\377')\"; \
        truncate -s 1G sparse; head -c 9000000 /dev/urandom > big; chown 70:71 . a; chmod 4750 a; chmod 700 .; \
        setfacl -m u:5:rw,d:g:6:r d";
        let Some(rig) = Rig::require(2) else { return Ok(()) };
        let mut cluster = Cluster::form(&rig, "")?;
        hide_volumes(&rig[2], cluster.node(2))?;
        let client = &cluster[1];
        client.apply(&(files("files", "data", "") + &files("side", "data", "")))?;
        let first = directory(&rig[1], "data")?;
        assert!(Command::new("sh").args(["-ec", FILL]).current_dir(&first).status()?.success());

        assert!(refusal(client, "volume move shop/files n1")?.contains("on n1 already"));
        assert!(
            client
                .ok(&["volume", "move", "shop/files", "n2", "--dry-run"])?
                .contains("9 MB in 5 files")
        );
        docker(&rig[2], &["run", "--rm", "-v", "data:/data", "busybox", "touch", "/data/foreign"])?;
        assert!(refusal(client, "volume move shop/files n2 --wait")?.contains("has other files"));
        client.ok(&["volume", "discard", "data", "n2", "--yes", "--wait"])?;
        fs::remove_file(directory(&rig[2], "data")?.join("foreign"))?;
        docker(
            &rig[1],
            &["run", "-d", "--name", "reader", "-v", "data:/data:ro", "busybox", "sleep", "600"],
        )?;
        assert!(
            refusal(client, "volume move shop/files n2 --wait")?.contains("the container reader")
        );
        docker(&rig[1], &["rm", "-f", "reader"])?;

        operate(client, "move", "shop/side", &["n2"])?;
        let compared = Command::new("rsync")
            .args(["-aHAXSnci", "--delete"])
            .args([&first, &directory(&rig[2], "data")?])
            .output()?;
        assert!(compared.status.success() && compared.stdout.is_empty(), "{compared:?}");
        wait("both replicas", LIMIT, || {
            match ["shop-files-1", "shop-side-1"].map(|it| hosts_of(&rig, it)) {
                found if found == [[2], [2]] => Ok(()),
                found => Err(format!("{found:?}")),
            }
        })?;
        assert_eq!(copies(client)?, ["n1 old"]);
        assert!(refusal(client, "volume discard data n2 --yes")?.contains("has no copy"));

        // Nothing starts on the old copy, and it is the base of the way back.
        let reader = files("reader", "data, readOnly: true", "placement: {strategy: global}");
        client.ok(&["apply", &client.file("reader.yaml", &reader)?])?;
        wait_output(client, &["ps", "-o", "json"], "is only a copy", true)?;
        client.ok(&["remove", "containers/shop/reader", "--wait"])?;
        sh(client, "shop/shop-side-1", "echo two > /data/a; rm -r /data/d")?;
        operate(client, "move", "shop/files", &["n1"])?;
        assert_eq!(
            sh(client, "shop/shop-files-1", "test ! -e /data/d && cat /data/hard")?,
            "two\n"
        );
        assert!(refusal(client, "volume discard data n2")?.contains("--yes"));
        client.ok(&["volume", "discard", "data", "n2", "--yes", "--wait"])?;
        wait("the helpers and their volumes to go", LIMIT, || {
            let list = |host: u32, what: &str| {
                let text = docker(&rig[host], &what.split(' ').collect::<Vec<_>>()).unwrap();
                // The node that has the data keeps markers of its arrival.
                text.lines()
                    .filter(|it| host != 1 || !it.starts_with("smr-marker."))
                    .collect::<String>()
            };
            let left = [list(1, "volume ls -q"), list(2, "volume ls -q"), list(2, "ps -aq")];
            if left == ["data", "", ""] { Ok(()) } else { Err(format!("{left:?}")) }
        })
    }
}

#[test]
fn postgres_moves_among_a_manager_and_two_restricted_workers() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?;
    crate::workers::join(&mut cluster, 1)?;
    let database = Postgres::start(&rig, &cluster[1], "")?;
    database.under_load(|| {
        for host in (0..smr_testkit::size(3, 10)).map(|it| (it + 1) % 3 + 1) {
            let before = database.acknowledged.load(Relaxed);
            operate(&cluster[1], "move", "shop/db", &[&format!("n{host}")])?;
            assert_eq!(hosts_of(&rig, "shop-db-1"), [host]);
            database.assert_all_rows()?;
            assert!(database.acknowledged.load(Relaxed) > before);
        }
        Ok(())
    })
}

#[test]
fn a_drain_moves_volumes_and_standbys_and_names_what_stays() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let client = &cluster[1];
    let bound = files("bound", "bound", "placement: {constraints: [node.hostname == n1]}");
    let declared = "kind: volume\nmeta: {group: shop, name: bb}\n---\n";
    client.apply(
        &[declared, &files("aa", "aa", ""), &files("bb", "bb", ""), &files("cc", "cc", ""), &bound]
            .concat(),
    )?;
    cluster[2].apply(&files("safe", "safe", "standby: {every: 1h}"))?;
    wait_copies(client, &["n3 standby"])?;
    for name in ["aa", "bb", "cc"] {
        sh(client, &format!("shop/shop-{name}-1"), &format!("echo {name} > /data/file"))?;
    }
    let refused = refusal(client, "node drain n1 --move-volumes --wait")?;
    assert!(
        refused.contains("still has `bound` of shop/shop-bound-1\n")
            && refused.contains("cannot run on"),
        "{refused}"
    );
    client.apply(&files("bound", "bound", ""))?;
    client.ok(&["node", "drain", "n1", "--move-volumes", "--wait"])?;
    client.ok(&["node", "activate", "n1"])?;
    client.ok(&["node", "drain", "n3", "--move-volumes", "--wait"])?;
    for name in ["aa", "bb", "cc"] {
        assert_ne!(hosts_of(&rig, &format!("shop-{name}-1")), [3]);
        assert_eq!(sh(client, &format!("shop/shop-{name}-1"), "cat /data/file")?.trim(), name);
    }
    assert!(copies(client)?.contains(&"n1 standby".to_owned()));
    Ok(())
}

/// Returns the step that an operation has reported last, or `None` once it has ended.
fn step(client: &Client, id: &str) -> Result<Option<String>> {
    let runs: Value = serde_json::from_str(&client.ok(&["operation", "inspect", id])?)?;
    let state = runs[0]["state"].as_str().context("its state")?;
    Ok(["waiting", "running"]
        .contains(&state)
        .then(|| runs[0]["step"].as_str().unwrap_or_default().to_owned()))
}
