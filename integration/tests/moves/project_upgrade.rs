//! A project whose data the previous release has spread over the nodes, with its snapshots and standbys.

mod from_7f7816c {
    use std::fs;

    use anyhow::Result;
    use smr_integration::{BackupServer, Cluster, Rig, released_binary};

    use crate::{
        backups::{operate, sh, wait_output},
        moves::{docker, hosts_of, wait_copies},
    };

    const SERVICES: [&str; 2] = ["db", "web"];

    fn project() -> String {
        let service = |name: &str| {
            format!(
                "  {name}: {{image: 'busybox:latest', command: sleep 3600, stop_signal: SIGKILL, \
                volumes: ['{name}:/{name}'], x-backup: {{to: ops/offsite, schedule: '@yearly'}}, \
                x-standby: {{node: n3, every: 1h}}}}\n"
            )
        };
        format!(
            "name: shop\nvolumes: {{db: , web: }}\nservices:\n{}",
            SERVICES.map(service).concat()
        )
    }

    fn replica(name: &str) -> String {
        format!("shop/shop-{name}-1")
    }

    #[test]
    fn an_upgrade_moves_nothing_and_earlier_standbys_and_snapshots_bring_a_project_back()
    -> Result<()> {
        let Some(mut rig) = Rig::require(3) else { return Ok(()) };
        let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
        (1..=3).try_for_each(|host: u32| BackupServer::install_restic(&rig[host]))?;
        let mut cluster = Cluster::prepare_binary(&rig, &released_binary("7f7816c")?, "")?;
        cluster.bootstrap()?;
        (2..=3).try_for_each(|host| cluster.node(host).restart())?;
        cluster.wait_voters(3)?;
        cluster[1].apply(&server.target(""))?;

        fs::create_dir_all(cluster[1].dir().join("shop"))?;
        let file = cluster[1].file("shop/compose.yaml", &project())?;
        cluster[1].ok(&["node", "cordon", "n3"])?;
        cluster[1].ok(&["apply", &file, "--wait"])?;
        cluster[1].ok(&["node", "uncordon", "n3"])?;
        wait_copies(&cluster[1], &["n3 standby", "n3 standby"])?;
        for name in SERVICES {
            sh(&cluster[1], &replica(name), &format!("echo saved > /{name}/file"))?;
            operate(&cluster[1], "backup", &format!("shop/{name}"), &[])?;
            sh(&cluster[1], &replica(name), &format!("echo copied > /{name}/file"))?;
            cluster[1].ok(&["job", "run", &format!("shop/{name}/volume.standby"), "--wait"])?;
        }

        let state = || -> Result<Vec<(u32, String)>> {
            let mut all = Vec::new();
            for name in ["shop-db-1", "shop-web-1"] {
                let host = hosts_of(&rig, name)[0];
                let started = ["inspect", "-f", "{{.Id}} {{.State.StartedAt}}", name];
                all.push((host, docker(&rig[host], &started)?));
            }
            Ok(all)
        };
        let before = state()?;
        assert_ne!(before[0].0, before[1].0, "the release spreads the data");
        cluster.upgrade_at_once()?;
        cluster[1].ok(&["apply", &file, "--wait"])?;
        assert_eq!(state()?, before);

        let lost = before[0].0;
        cluster.node(lost).kill()?;
        rig[lost].power_off()?;
        wait_output(&cluster[3], &["node", "ls"], "down", true)?;
        operate(&cluster[3], "failover", "shop", &["--yes"])?;
        assert_eq!(hosts_of(&rig, "shop-db-1"), [3]);
        assert_eq!(sh(&cluster[3], &replica("db"), "cat /db/file")?, "copied\n");

        operate(&cluster[3], "restore", "shop", &["--yes", "--snapshot", "latest"])?;
        for name in SERVICES {
            assert_eq!(sh(&cluster[3], &replica(name), &format!("cat /{name}/file"))?, "saved\n");
        }
        Ok(())
    }
}
