//! The data of an earlier release gets its identity during an upgrade, and nothing else changes.

mod from_6f08f85 {
    use std::{fs, os::unix::fs::MetadataExt as _};

    use anyhow::{Result, ensure};
    use smr_integration::{BackupServer, Client, Cluster, Rig, released_binary};

    use crate::{
        backups::{operate, sh, snapshots, wait_output},
        moves::{
            copies, directory, docker, hosts_of, identity::update_standby, refusal, wait_copies,
        },
    };

    const SERVICE: &str = "image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, \
        volumes: ['./data:/data']";
    const PROTECTION: &str =
        "x-standby: {node: n3, every: 1h}, x-backup: {to: ops/offsite, mode: live}";

    /// Applies a project with one service, and returns what `smrctl` prints.
    fn apply(client: &Client, context: &str, project: &str, service: &str) -> Result<String> {
        fs::create_dir_all(client.dir().join(project))?;
        client.file(&format!("{project}/compose.yaml"), &format!("services: {{{service}}}\n"))?;
        client.ok(&["--context", context, "apply", project, "--wait", "--remove-orphans"])
    }

    /// Applies `shop` through the node's public address, so that its directory becomes a volume.
    fn apply_shop(client: &Client, name: &str) -> Result<String> {
        apply(client, "laptop", "shop", &format!("{name}: {{{SERVICE}, {PROTECTION}}}"))
    }

    /// Applies `site` on the node, so that its directory is mounted.
    fn apply_site(client: &Client) -> Result<String> {
        apply(client, "n1", "site", &format!("web: {{{SERVICE}}}"))
    }

    fn add_laptop(cluster: &Cluster<'_>, rig: &Rig) -> Result<()> {
        let api = format!("{}:1443", rig[1].address());
        let mut create = cluster[1].program("smr");
        create.args(["user", "create", "kim", "--role", "operator", "--api", &api, "--data-dir"]);
        let created = create.arg(cluster[1].data_dir()).output()?;
        ensure!(created.status.success(), "{created:?}");
        let bundle = String::from_utf8(created.stdout)?;
        cluster[1].ok(&["context", "import", "--name", "laptop", bundle.trim()]).map(drop)
    }

    #[test]
    fn an_upgrade_replaces_no_container_and_copies_nothing_again() -> Result<()> {
        let Some(mut rig) = Rig::require(3) else { return Ok(()) };
        let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
        BackupServer::install_restic(&rig[1])?;
        BackupServer::install_restic(&rig[2])?;
        let mut cluster = Cluster::prepare_binary(&rig, &released_binary("6f08f85")?, "")?;
        cluster.bootstrap()?;
        (2..=3).try_for_each(|host| cluster.node(host).restart())?;
        cluster.wait_voters(3)?;
        cluster[1].apply(&server.target(""))?;
        add_laptop(&cluster, &rig)?;
        apply_shop(&cluster[1], "db")?;
        apply_site(&cluster[1])?;
        let (db, volume) = ("shop/shop-db-1", "shop-db-data");
        sh(&cluster[1], db, "echo released > /data/file")?;
        update_standby(&cluster[1], "db")?;
        operate(&cluster[1], "move", "shop/db", &["n2"])?;
        update_standby(&cluster[1], "db")?;
        operate(&cluster[1], "backup", "shop/db", &[])?;
        wait_copies(&cluster[1], &["n1 old", "n3 standby"])?;

        let state = || -> Result<_> {
            let started = |host: u32, name| {
                docker(&rig[host], &["inspect", "-f", "{{.Id}} {{.State.StartedAt}}", name])
            };
            let copy = fs::metadata(directory(&rig[3], volume)?.join("file"))?;
            let written = (copy.ino(), copy.ctime(), copy.ctime_nsec());
            Ok((started(1, "site-web-1")?, started(2, "shop-db-1")?, written))
        };
        // The copier distrusts a timestamp of the last seconds, and visits that file again in the next update.
        let settled = |client: &Client| -> Result<_> {
            for _ in 0..10 {
                let before = state()?;
                update_standby(client, "db")?;
                if state()? == before {
                    return Ok(before);
                }
            }
            anyhow::bail!("every update writes the file")
        };
        let restore = |client: &Client| -> Result<()> {
            sh(client, db, "echo damaged > /data/file")?;
            operate(client, "restore", "shop/db", &["--yes"])?;
            assert_eq!(sh(client, db, "cat /data/file")?, "released\n");
            update_standby(client, "db")
        };

        let before = settled(&cluster[1])?;
        cluster.upgrade_at_once()?;
        let client = &cluster[1];
        for printed in [apply_shop(client, "db")?, apply_site(client)?] {
            assert!(!printed.contains("updated"), "{printed}");
        }
        update_standby(client, "db")?;
        operate(client, "backup", "shop/db", &[])?;
        assert_eq!(state()?, before);
        assert_eq!(copies(client)?, ["n1 old", "n3 standby"]);
        let all = snapshots(client, "shop/db")?;
        assert!(all.iter().all(|it| it["origin"] == all[0]["origin"]), "{all:?}");
        restore(client)?;

        // The adopted data is protected, also under another name.
        apply_shop(client, "postgres")?;
        update_standby(client, "postgres")?;
        sh(client, "shop/shop-postgres-1", "rm /data/file")?;
        refusal(client, "job run shop/postgres/volume.standby --wait")?;
        wait_output(client, &["ps", "-o", "json"], "DataDoubted", true)?;
        operate(client, "failover", "shop/postgres", &["--yes"])?;
        assert_eq!(hosts_of(&rig, "shop-postgres-1"), [3]);
        assert_eq!(sh(client, "shop/shop-postgres-1", "cat /data/file")?, "released\n");
        Ok(())
    }
}
