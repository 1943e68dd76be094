//! The recipes and the page "Everything is lost" of the manual, as they are written there.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use smr_integration::{BackupServer, Client, Cluster, Lab, Node, Rig, smr_binary};

use super::{LIMIT, operate, sh, start, wait_output};

const GUIDE: &str = include_str!("../../../docs/volume-backups.md");
const EVERYTHING_IS_LOST: &str = include_str!("../../../docs/everything-is-lost.md");

/// A Compose service with the database `shop`.
struct Database {
    /// The heading of its recipe.
    title: &'static str,
    image: &'static str,
    directory: &'static str,
    fields: &'static str,
    /// Runs the statement that follows it in the database `$db`.
    client: &'static str,
}

const POSTGRES: Database = Database {
    title: "PostgreSQL",
    image: "postgres",
    directory: "/var/lib/postgresql/data",
    fields: "environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: shop}\nstop_signal: SIGINT\n\
        healthcheck: {test: pg_isready, interval: 2s, start_period: 3m}",
    client: "psql -U postgres -d $db -qtAc",
};

const MARIADB: Database = Database {
    title: "MariaDB",
    image: "mariadb",
    directory: "/var/lib/mysql",
    // The temporary server of the first start passes this check too.
    fields: "environment: {MARIADB_ROOT_PASSWORD: secret, MARIADB_DATABASE: shop}\n\
        healthcheck: {test: mariadb -psecret -e 'do 1', interval: 2s, start_period: 3m}",
    client: "mariadb -psecret $db -Ne",
};

/// Its open connection keeps the rows in the `-wal` file.
const SQLITE: Database = Database {
    title: "SQLite",
    image: "sqlite",
    directory: "/data",
    fields: "command: [sqlite3, /data/shop.db, pragma journal_mode=wal, .tables, .shell touch /open && sleep 3600]\n\
        stop_signal: SIGKILL\nhealthcheck: {test: ls /open, interval: 2s, start_period: 3m}",
    client: "sqlite3 /data/$db.db",
};

fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    text.split("```").filter_map(|part| part.strip_prefix(language)).collect()
}

impl Database {
    fn recipe(&self) -> Result<&'static str> {
        let (_, section) =
            GUIDE.split_once(&format!("### {}\n", self.title)).context("no recipe")?;
        Ok(blocks(section, "yaml\n")[0])
    }

    /// Starts it with these lines, and backs up three orders. Their table has no key, so rows could be doubled.
    fn fill_and_back_up(&self, client: &Client, lines: &str) -> Result<()> {
        let Self { image, directory, fields, .. } = self;
        let service = format!(
            "\nimage: smr-examples/{image}:1\nvolumes: ['data:{directory}']\n{fields}\n{lines}"
        );
        let project = format!(
            "name: shop\nvolumes: {{data: }}\nservices:\n  db:{}",
            service.replace('\n', "\n    ")
        );
        client.ok(&["apply", &client.file("compose.yaml", &project)?, "--wait"])?;
        if self.image == MARIADB.image {
            sh(client, "shop/shop-db-1", "until netstat -ltn | grep 3306; do sleep 1; done")?;
        }
        self.sql(
            client,
            "shop",
            "create table orders (n int); insert into orders values (1), (2), (3)",
        )?;
        operate(client, "backup", "shop/db", &[]).map(drop)
    }

    fn sql(&self, client: &Client, database: &str, statement: &str) -> Result<String> {
        sh(client, "shop/shop-db-1", &format!("db={database}; {} '{statement}'", self.client))
    }

    fn restore(&self, client: &Client) -> Result<()> {
        operate(client, "restore", "shop/db", &["--yes"])?;
        assert_eq!(self.sql(client, "shop", "select * from orders order by n")?, "1\n2\n3\n");
        assert!(self.sql(client, "shop", "select * from latest").is_err());
        Ok(())
    }

    fn survives_accidents(&self, backup: &str) -> Result<()> {
        let Some(lab) = Lab::require() else { return Ok(()) };
        lab.image(self.image)?;
        let (node, _server) = start(&lab)?;
        self.fill_and_back_up(&node, backup)?;
        if backup.contains("check:") {
            operate(&node, "check", "shop/db", &[])?;
        }
        let migration =
            "alter table orders add paid int; create view latest as select * from orders";
        self.sql(&node, "shop", &format!("delete from orders where n > 1; {migration}"))?;
        self.restore(&node)?;

        if self.image != SQLITE.image {
            self.sql(&node, "shop", "create database other")?;
            self.sql(&node, "other", "drop database shop")?;
            self.restore(&node)?;
            assert_eq!(self.sql(&node, "other", "select 1").is_ok(), backup.contains("mode: dump"));
        }

        node.ok(&["stop", "containers/shop/db"])?;
        wait_output(&node, &["ps"], "stopped", true)?;
        let overwrite = "find /data -type f | while read -r file; do echo ransom >\"$file\"; done";
        crate::moves::docker(
            &lab,
            &["run", "--rm", "-v", "shop_data:/data", "busybox", "sh", "-c", overwrite],
        )?;
        node.smrctl(&["start", "containers/shop/db"])?;
        self.restore(&node)
    }
}

#[test]
fn postgres_is_restored_from_a_dump() -> Result<()> {
    POSTGRES.survives_accidents(POSTGRES.recipe()?)
}

#[test]
fn postgres_is_restored_from_its_files() -> Result<()> {
    POSTGRES.survives_accidents("x-backup: {to: ops/offsite, maxPause: 2m}")
}

#[test]
fn mariadb_is_restored_from_a_dump() -> Result<()> {
    MARIADB.survives_accidents(MARIADB.recipe()?)
}

#[test]
fn mariadb_is_restored_from_its_files() -> Result<()> {
    MARIADB.survives_accidents("x-backup: {to: ops/offsite, maxPause: 2m}")
}

#[test]
fn sqlite_is_restored_from_its_files() -> Result<()> {
    SQLITE.survives_accidents(SQLITE.recipe()?)
}

#[test]
fn a_load_that_ignores_errors_doubles_no_rows() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    lab.image("postgres")?;
    let (node, _server) = start(&lab)?;
    let naive = "x-backup: {to: ops/offsite, mode: dump, dump: pg_dump -U postgres shop, load: psql -U postgres shop}";
    POSTGRES.fill_and_back_up(&node, naive)?;
    let refused = operate(&node, "restore", "shop/db", &["--yes", "--no-save"]).unwrap_err();
    assert!(format!("{refused:#}").contains("lacks `ON_ERROR_STOP`"), "{refused:#}");
    operate(&node, "restore", "shop/db", &["--yes", "--no-save", "--fresh"])?;
    assert_eq!(POSTGRES.sql(&node, "shop", "select count(*) from orders")?, "3\n");
    Ok(())
}

/// Runs a block of the manual in a node's directory, and returns what it prints.
fn run_block(node: &Node, block: &str) -> Result<String> {
    let shell = node.dir().join("bin/sh");
    if !shell.exists() {
        std::os::unix::fs::symlink("/bin/sh", shell)?;
    }
    let script = format!("export PATH=$PWD/bin:$PATH SMR_CONFIG=$PWD/smr.toml\n{block}");
    let output = node.program("sh").args(["-exc", &script]).output()?;
    ensure!(output.status.success(), "{output:?}\n{}", node.log());
    Ok(String::from_utf8(output.stdout)?)
}

/// The test images have one version of PostgreSQL, so the upgrade changes only the volume.
#[test]
fn postgres_is_upgraded_and_copied_to_staging() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    lab.image("postgres")?;
    let (node, _server) = start(&lab)?;
    POSTGRES.fill_and_back_up(&node, POSTGRES.recipe()?)?;

    let path = node.dir().join("compose.yaml");
    let web = "\n  web: {image: busybox, command: sleep 3600, stop_signal: SIGKILL}";
    let project = fs::read_to_string(&path)? + web;
    node.ok(&["apply", &node.file("compose.yaml", &project)?, "--wait"])?;

    let (_, recipes) = GUIDE.split_once("## Upgrade PostgreSQL").context("no recipe")?;
    let [prepare, upgrade, staging] = blocks(recipes, "sh\n")[..] else {
        panic!("the page has other steps")
    };
    run_block(&node, prepare)?;
    fs::write(&path, project.replace("{data: }", "{data18: }").replace("['data:", "['data18:"))?;

    let (apply, rest) = upgrade.split_once('\n').context("one line")?;
    let warnings = run_block(&node, &format!("{apply} 2>&1"))?;
    assert!(warnings.contains("has started on the empty `shop_data18`"), "{warnings}");
    run_block(&node, rest)?;
    assert_eq!(POSTGRES.sql(&node, "shop", "select count(*) from orders")?, "3\n");
    wait_output(&node, &["status"], "started empty", false)?;

    run_block(&node, staging)?;
    let copied = sh(
        &node,
        "staging/staging-db-1",
        "psql -U postgres -qtAc 'select count(*) from orders' shop",
    )?;
    assert_eq!(copied, "3\n");
    Ok(())
}

#[test]
fn everything_is_lost() -> Result<()> {
    let Some(mut rig) = Rig::require(3) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    for host in [2, 3] {
        rig[host].image("postgres")?;
        BackupServer::install_restic(&rig[host])?;
    }
    let mut lost = Cluster::prepare(&rig, "")?;
    lost.bootstrap()?;
    fs::write(
        rig[2].dir().join("token"),
        lost[1].ok(&["token", "create", "--role", "worker", "--quiet"])?,
    )?;
    lost.node(2).restart()?;
    lost.wait_ready_of(&[1], &[1, 2])?;
    lost[1].apply(&server.target("allowWorkers: true"))?;
    let placement = "deploy: {placement: {constraints: [node.hostname != n1]}}";
    POSTGRES.fill_and_back_up(&lost[1], &format!("{}{placement}", POSTGRES.recipe()?))?;
    run_block(&lost[1], blocks(include_str!("../../../docs/backup.md"), "sh\n")[0])?;
    for host in [1, 2] {
        lost.node(host).kill()?;
        rig[host].power_off()?;
    }

    // The installation has started a node of its own.
    let mut node = Node::start_binary(&rig[3], &smr_binary()?, "")?;
    node.stop()?;
    for file in ["smr.backup", "passphrase"] {
        fs::copy(lost[1].dir().join(file), node.dir().join(file))?;
    }
    let [cluster, data, afterwards] = blocks(EVERYTHING_IS_LOST, "sh\n")[..] else {
        panic!("the page has other steps")
    };
    run_block(&node, cluster)?;
    node.restart()?;
    assert!(node.containers("shop-")?.is_empty());
    let printed = run_block(&node, data)?;
    assert!(printed.ends_with(" 3\n(1 row)\n\n"), "{printed}");
    run_block(&node, afterwards)?;
    node.ok(&["node", "rm", "n2", "--force"])?;
    wait_output(&node, &["node", "ls"], "n2", false)?;
    node.wait_running("shop-", 1, LIMIT).map(drop)
}
