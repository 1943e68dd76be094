//! Trusted workers become restricted ones and back, and the data key is replaced.

use std::{sync::mpsc, thread};

use super::*;

/// Waits until a manager has no note with this text.
fn wait_no_note(manager: &Node, text: &str) -> Result<()> {
    wait(&format!("the end of `{text}`"), LIMIT, || {
        let status = manager.smrctl(&["cluster", "status"]).unwrap();
        if status.code == 0 && !status.stderr.contains(text) { Ok(()) } else { Err(status.stderr) }
    })
}

/// Returns whether a backup opens with only this key.
fn opens(node: &Node, backup: &str, key: &[u8]) -> bool {
    let dir = node.dir().join("other");
    smr_pki::ensure_private_dir(&dir.join("pki")).unwrap();
    smr_pki::write_private(&dir.join("pki/data.key"), key).unwrap();
    let verified = smr(node, &["backup", "verify", backup, "--data-dir", dir.to_str().unwrap()]);
    verified.unwrap().contains("authentic: yes")
}

fn data_key(node: &Node) -> Vec<u8> {
    fs::read(node.data_dir().join("pki/data.key")).unwrap()
}

#[test]
fn promote_and_demote_restart_no_container() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, NO_UPSTREAM)?;
    join(&mut cluster, 1)?;
    let (manager, worker) = (&cluster[1], &cluster[2]);
    manager.apply(&site("b", 2, 8002))?;
    let before = started(&rig[2]);
    let command = "smrctl cluster settings workers=restricted";
    let health = manager.smrctl(&["health"])?;
    assert!(health.code == 0 && health.stderr.contains(command), "{health:?}");
    assert!(manager.docker(&["info"])?.stderr.contains(command));
    for (line, is_restricted) in [
        ("cluster settings workers=restricted", true),
        ("node promote n2", false),
        ("node demote n2", true),
        ("cluster settings workers=trusted", false),
    ] {
        let old_key = data_key(manager);
        manager.ok(&line.split(' ').collect::<Vec<_>>())?;
        wait_restricted(worker, is_restricted).context(line)?;
        wait_no_note(manager, "data key")?;
        assert_eq!(data_key(manager) != old_key, is_restricted, "{line}");
        cluster.wait_ready_of(&[1], &[1, 2])?;
        let exec = ["exec", "containers/b/b-web-1", "--", "cat", "/www/secret"];
        wait("exec", LIMIT, || manager.ok(&exec).map_err(|it| it.to_string()))?;
        assert_eq!(started(&rig[2]), before, "{line}");
        assert_eq!(
            manager.smrctl(&["health"])?.stderr.contains(command),
            line.ends_with("trusted")
        );
    }
    Ok(())
}

#[test]
fn a_new_data_key_restarts_nothing_and_opens_old_backups() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, NO_UPSTREAM)?;
    cluster.wait_voters(3)?;
    cluster[1].apply(&site("a", 1, 8001))?;
    let (before, old_key) = (started(&rig[1]), data_key(&cluster[1]));
    let [old, new] = ["old", "new"].map(|it| rig.dir().join(it).display().to_string());
    smr(&cluster[1], &["backup", "create", &old])?;

    cluster.node(3).kill()?;
    let waited = cluster[1].smrctl(&["cert", "rotate-data-key", "--timeout", "3s"])?;
    assert!(waited.code != 0 && waited.stderr.contains("n3"), "{waited:?}");
    cluster.node(1).kill()?;
    for number in [1, 3] {
        cluster.node(number).spawn()?;
    }
    wait_no_note(&cluster[2], "data key")?;
    cluster.wait_ready()?;
    cluster[2].ok(&["cert", "rotate-data-key"])?;
    let new_key = data_key(&cluster[1]);
    assert!(new_key != old_key && cluster.nodes().iter().all(|it| data_key(it) == new_key));
    cluster.node(1).restart()?;
    cluster[3].apply(&site("a", 1, 8001))?;
    assert_eq!(started(&rig[1]), before);

    smr(&cluster[1], &["backup", "create", &new])?;
    assert!(opens(&cluster[2], &new, &new_key) && !opens(&cluster[2], &new, &old_key));
    assert!(opens(&cluster[2], &old, &old_key));
    for number in 1..=3 {
        cluster.node(number).stop()?;
    }
    smr(&cluster[1], &["backup", "restore", &old, "--force"])?;
    cluster.node(1).restart()?;
    assert!(cluster[1].ok(&["get", "secret/vault/a", "--reveal"])?.contains("secret-of-a"));
    Ok(())
}

mod from_198f035 {
    use smr_integration::{released_binary, smr_binary};

    use super::*;

    /// Requests a host's own replica until `work` ends. Fails if a request does.
    fn under_load(host: &Lab, url: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let (end, ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let load = scope.spawn(move || {
                while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                    host.curl(&["-f", "--fail-early", "--rate", "20/s", &format!("{url}?[1-10]")])?;
                }
                Ok(())
            });
            let result = work();
            drop(end);
            result.and(load.join().unwrap())
        })
    }

    /// Kills the leader, and starts it again once another one leads.
    fn kill_leader(cluster: &mut Cluster) -> Result<()> {
        let leader = cluster.leader(1)?;
        cluster.node(leader).kill()?;
        wait("another leader", LIMIT, || match cluster.leader(leader % 3 + 1) {
            Ok(new) if new != leader => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        cluster.node(leader).restart()
    }

    #[test]
    fn a_released_cluster_is_converted_under_load() -> Result<()> {
        let Some(rig) = Rig::require(5) else { return Ok(()) };
        let released = released_binary("198f035")?;
        let mut cluster = Cluster::prepare_binary(&rig, &released, NO_UPSTREAM)?;
        for node in cluster.nodes() {
            node.install_private_binary(&released)?;
        }
        join(&mut cluster, 3)?;
        cluster.wait_voters(3)?;
        cluster[1].apply(&format!("{}---{}", site("d", 4, 8004), site("e", 5, 8005)))?;
        let url = format!("http://{}:8004/data/id", rig[4].address());
        let (id, before) = (rig[4].curl(&[&url])?, [started(&rig[4]), started(&rig[5])]);
        let [old, new] = ["old", "new"].map(|it| rig.dir().join(it).display().to_string());
        smr(&cluster[1], &["backup", "create", &old])?;
        let old_key = data_key(&cluster[4]);
        let held = ["node.pem", "admin.pem"].map(|it| rig.dir().join(it).display().to_string());
        fs::copy(cluster[4].data_dir().join("pki/node.pem"), &held[0])?;
        let contexts = smr_pki::ContextStore::open(cluster[4].dir().join("home/.smrctl/contexts"));
        contexts.get("n4")?.credentials()?.save(Path::new(&held[1]))?;
        let objects = format!("https://{}:1443/api/v1/objects", rig[1].address());
        let accepted = || {
            held.iter().filter(|it| rig[4].curl(&["-kf", "--cert", it, &objects]).is_ok()).count()
        };
        assert_eq!(accepted(), 2);

        under_load(&rig[4], &url, || {
            let restrict = ["cluster", "settings", "workers=restricted"];
            let binary = smr_binary()?.display().to_string();
            cluster[1].ok(&["upgrade", &binary, "--node", "n1"])?;
            for client in cluster.nodes().iter().map(|it| it.dir().join("bin/smrctl")) {
                fs::remove_file(&client)?;
                std::os::unix::fs::symlink(&binary, client)?;
            }
            let refused = cluster[1].smrctl(&restrict)?;
            assert!(refused.code != 0 && refused.stderr.contains("node `n"), "{refused:?}");
            cluster[1].ok(&["upgrade", &binary])?;
            cluster.node(5).kill()?;
            cluster[1].ok(&restrict)?;
            kill_leader(&mut cluster)?;
            wait_no_note(&cluster[1], "still being restricted")?;
            kill_leader(&mut cluster)?;
            wait_restricted(&cluster[4], true)?;
            kill_leader(&mut cluster)?;
            wait_no_note(&cluster[1], "data key")?;
            cluster.node(5).spawn()?;
            wait_restricted(&cluster[5], true)?;
            cluster.wait_ready_of(&[1], &[1, 2, 3, 4, 5])?;
            assert!(cluster[1].smrctl(&["health"])?.stderr.contains("cert rotate-ca"));
            cluster[1].ok(&["cert", "rotate-ca", "begin"])?;
            kill_leader(&mut cluster)?;
            cluster[1].ok(&["cert", "rotate-ca"])?;
            wait_no_note(&cluster[1], "rotate-ca")
        })?;
        assert_eq!([started(&rig[4]), started(&rig[5])], before);
        wait_page(&rig[5], &format!("http://{}:8004/data/id", rig[5].address()), id.trim())?;

        // Nothing that the worker had works any more.
        assert_eq!(accepted(), 0);
        smr(&cluster[1], &["backup", "create", &new])?;
        assert!(
            !opens(&cluster[1], &new, &old_key) && opens(&cluster[1], &new, &data_key(&cluster[1]))
        );
        (1..=3).try_for_each(|number| cluster.node(number).stop())?;
        smr(&cluster[1], &["backup", "restore", &old, "--force"])?;
        cluster.node(1).restart()?;
        assert!(cluster[1].ok(&["get", "secret/vault/d", "--reveal"])?.contains("secret-of-d"));
        Ok(())
    }
}
