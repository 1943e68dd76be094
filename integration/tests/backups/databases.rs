//! Databases under load, whose node is lost for good. Each mode runs once; `recipes.rs` restores
//! every database in place.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use smr_integration::{BackupServer, Client, Cluster, Lab, Node, Rig, wait};

use super::{LIMIT, files, operate, sh, snapshots, start, wait_output};

/// An image, and how to use it.
struct Database {
    image: &'static str,
    fields: &'static str,
    /// Runs the statement that follows it.
    client: &'static str,
    dump: &'static str,
}

const POSTGRES: Database = Database {
    image: "postgres",
    fields: "envs: [POSTGRES_PASSWORD=p]\n  volumes: [{type: volume, name: data, mountPoint: /var/lib/postgresql/data}]\n  \
        stopSignal: SIGINT\n  readiness: [{command: [pg_isready, -h, 127.0.0.1], timeout: 2m}]",
    client: "psql -U postgres -qtAc",
    dump: "dump: [pg_dump, -U, postgres, --clean, --if-exists], load: [psql, -U, postgres, -q, -v, ON_ERROR_STOP=1]",
};

/// Its volume is one that the image declares.
const MARIADB: Database = Database {
    image: "mariadb",
    fields: "readiness: [{command: [mariadb, -e, 'create database if not exists d'], timeout: 2m}]",
    client: "mariadb d -Ne",
    dump: "",
};

const REPLICA: &str = "shop/shop-db-1";

impl Database {
    fn definition(&self, mode: &str) -> String {
        let (Self { image, fields, client, .. }, dump) =
            (self, if mode == "dump" { self.dump } else { "" });
        format!(
            "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: smr-examples/{image}\n  tag: '1'\n  {fields}\n  \
            backup: {{to: ops/offsite, mode: {mode}, maxPause: 2m, check: {{command: '{client} \"select max(n) from t\"'}}, {dump}}}\n"
        )
    }

    fn sql(&self, client: &Client, statement: &str) -> Result<String> {
        Ok(sh(client, REPLICA, &format!("{} '{statement}'", self.client))?.trim().to_owned())
    }

    /// Backs up under inserts, and returns the number of rows that were acknowledged before it began.
    fn back_up(&self, client: &Client, host: &Lab) -> Result<u64> {
        let first: u64 = self.sql(client, "select count(*) + 1 from t")?.parse()?;
        let script = format!(
            "n={first}; while {} \"insert into t values ($n)\"; do echo $n; n=$((n+1)); sleep {}; done",
            self.client,
            smr_testkit::size(0.3, 0.05)
        );
        let mut writer = host
            .docker_cli()
            .args(["exec", "shop-db-1", "sh", "-c", &format!("echo $$ > /tmp/writer; {script}")])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(writer.stdout.take().context("its output")?).lines();
        let acknowledged = lines.nth(smr_testkit::size(5, 20)).context("no inserts")??.parse()?;
        operate(client, "backup", "shop/db", &[])?;
        // After a stop, the writer is gone already.
        let _ = sh(client, REPLICA, "kill $(cat /tmp/writer)");
        writer.wait()?;
        wait("the database", LIMIT, || self.sql(client, "select 1").map_err(|it| it.to_string()))?;
        Ok(acknowledged)
    }

    fn assert_rows(&self, client: &Client, acknowledged: u64) -> Result<()> {
        let found =
            self.sql(client, &format!("select count(*) from t where n <= {acknowledged}"))?;
        assert_eq!(found, acknowledged.to_string());
        Ok(())
    }

    /// Loses a restricted worker in each mode, and at the end the whole cluster.
    fn survives(&self, modes: &[&str]) -> Result<()> {
        let hosts = modes.len() as u32 + 2;
        let Some(mut rig) = Rig::require(hosts) else { return Ok(()) };
        let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
        for host in rig.hosts() {
            host.image(self.image)?;
            BackupServer::install_restic(host)?;
        }
        let mut cluster = Cluster::prepare(&rig, "")?;
        crate::workers::join(&mut cluster, 1)?;
        let on_workers = "  placement: {constraints: [node.role == worker]}\n";
        cluster[1].apply(&server.target("allowWorkers: true"))?;
        let (mut left, mut acknowledged): (Vec<u32>, _) = ((2..=hosts).collect(), 0);
        for mode in modes {
            cluster[1].apply(&(self.definition(mode) + on_workers))?;
            self.sql(&cluster[1], "create table if not exists t (n int primary key)")?;
            let at = left.iter().position(|it| rig[*it].container_pid("shop-db-1").is_ok());
            let lost = left.remove(at.context("its node")?);
            acknowledged = self.back_up(&cluster[1], &rig[lost])?;
            operate(&cluster[1], "check", "shop/db", &[])?;
            cluster.node(lost).kill()?;
            rig[lost].power_off()?;
            wait_output(&cluster[1], &["ps"], "running", false)?;
            assert!(
                cluster[1]
                    .smrctl(&["volume", "restore", "shop/db", "--yes"])?
                    .stderr
                    .contains("--node")
            );
            operate(
                &cluster[1],
                "restore",
                "shop/db",
                &["--yes", "--node", &format!("n{}", left[0])],
            )?;
            self.assert_rows(&cluster[1], acknowledged)?;
        }

        cluster.node(1).kill()?;
        cluster[1].purge()?;
        std::fs::remove_dir_all(cluster[1].data_dir())?;
        std::fs::remove_dir_all(cluster[1].dir().join("home"))?;
        drop(cluster);
        let node = Node::start(&rig[1], "")?;
        node.apply(&format!(
            "{}---\n{}",
            server.target(""),
            self.definition(modes[modes.len() - 1])
        ))?;
        let good = snapshots(&node, "shop/db")?.pop().context("a snapshot")?;
        // The empty database is backed up before anyone has restored it.
        operate(&node, "backup", "shop/db", &[])?;
        assert!(
            node.smrctl(&["volume", "restore", "shop/db", "--yes"])?.stderr.contains("--snapshot")
        );
        operate(
            &node,
            "restore",
            "shop/db",
            &["--yes", "--snapshot", good["id"].as_str().unwrap()],
        )?;
        self.assert_rows(&node, acknowledged)
    }
}

#[test]
fn mariadb_has_its_rows_after_a_pause_or_a_stop() -> Result<()> {
    MARIADB.survives(&["pause", "stop"])
}

#[test]
fn postgres_has_its_rows_after_a_dump() -> Result<()> {
    POSTGRES.survives(&["dump"])
}

#[test]
fn a_write_through_mmap_between_the_passes_is_in_the_backup() -> Result<()> {
    // The first byte makes the page dirty before the first pass reads it, so the second changes no
    // timestamp. Another test's `sync` in between hides a fault, so nextest runs this one alone.
    const WRITER: &str = "import mmap, os, sys, time
os.chdir(sys.argv[1])
file = open('mapped', 'r+b'); pages = mmap.mmap(file.fileno(), 0)
while not os.path.exists('asked'): pages[0] = 65; time.sleep(0.001)
pages[1] = 66; open('done', 'w').close(); time.sleep(600)";
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    node.apply(&files(
        "before: 'touch /data/asked; until test -e /data/done; do sleep 0.1; done'",
    ))?;
    sh(&node, "shop/shop-files-1", "printf -- -- > /data/mapped")?;
    let data = format!("/proc/{}/root/data", lab.container_pid("shop-files-1")?);
    let mut writer = Command::new("/usr/bin/python3").args(["-c", WRITER, &data]).spawn()?;
    let done = operate(&node, "backup", "shop/files", &[]);
    writer.kill()?;
    writer.wait()?;
    done?;
    sh(&node, "shop/shop-files-1", "rm /data/mapped")?;
    operate(&node, "restore", "shop/files", &["--yes"])?;
    assert_eq!(sh(&node, "shop/shop-files-1", "cat /data/mapped")?, "AB");
    Ok(())
}
