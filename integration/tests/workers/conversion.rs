//! Managers become workers and back, trusted workers are upgraded, and the data key is replaced.

use super::*;

/// Waits until `smrctl status` lists a problem with this text, or no longer does.
fn wait_problem(client: &smr_integration::Client, text: &str, is_listed: bool) -> Result<()> {
    wait(&format!("`{text}` to be listed: {is_listed}"), LIMIT, || {
        let status = client.smrctl(&["status", "-o", "json"]).unwrap();
        let report: Value = serde_json::from_str(&status.stdout).map_err(|_| status.stderr)?;
        let problems = report["problems"].to_string();
        if problems.contains(text) == is_listed { Ok(()) } else { Err(problems) }
    })
}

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
    manager.ok(&["cluster", "settings", "workers=restricted"])?;
    assert_ne!(manager.smrctl(&["cluster", "settings", "workers=trusted"])?.code, 0);
    for (line, is_restricted) in [("node promote n2", false), ("node demote n2", true)] {
        let old_key = data_key(manager);
        manager.ok(&line.split(' ').collect::<Vec<_>>())?;
        wait_restricted(worker, is_restricted).context(line)?;
        wait_no_note(manager, "data key")?;
        assert_eq!(data_key(manager) != old_key, is_restricted, "{line}");
        cluster.wait_ready_of(&[1], &[1, 2])?;
        let exec = ["exec", "containers/b/b-web-1", "--", "cat", "/www/secret"];
        wait("exec", LIMIT, || manager.ok(&exec).map_err(|it| it.to_string()))?;
        assert_eq!(started(&rig[2]), before, "{line}");
        wait_problem(manager, "smrctl cert rotate-ca", is_restricted)?;
    }
    assert!(!manager.ok(&["node", "inspect", "n2"])?.contains("io.smr.edge"));
    manager.ok(&["cert", "rotate-ca"])?;
    wait_problem(manager, "smrctl cert rotate-ca", false)
}

#[test]
fn a_new_data_key_restarts_nothing_and_opens_old_backups() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, NO_UPSTREAM)?;
    cluster.wait_voters(3)?;
    cluster[1].apply(&site("a", 1, 8001))?;
    let (before, old_key) = (started(&rig[1]), data_key(&cluster[1]));
    let [old, new] = ["old", "new"].map(|it| rig.dir().join(it).display().to_string());
    smr(&cluster[1], &["backup", "create", &old, "--no-passphrase"])?;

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

    smr(&cluster[1], &["backup", "create", &new, "--no-passphrase"])?;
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

mod from_7f7816c {
    use std::{sync::mpsc, thread};

    use smr_integration::{BackupServer, released_binary, smr_binary};

    use super::*;
    use crate::backups::operate;

    /// Visits `shop.test` through these nodes until `work` ends. Fails if a request does.
    fn under_visitor(rig: &Rig, hosts: &[u32], work: impl FnOnce() -> Result<()>) -> Result<()> {
        let visit = |host: u32| {
            let target = format!("shop.test:443:{}", rig[host].address());
            let options = ["-kf", "-m", "20", "--fail-early", "--rate", "20/s", "--resolve"];
            rig[1].curl(&[&options[..], &[&target, "https://shop.test/secret?[1-5]"]].concat())
        };
        for &host in hosts {
            wait("the route", LIMIT, || visit(host).map_err(|error| error.to_string()))?;
        }

        thread::scope(|scope| {
            let start = |host| {
                let (end, ended) = mpsc::channel::<()>();
                let visitor = scope.spawn(move || {
                    while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                        visit(host)?;
                    }
                    Ok(())
                });
                (end, visitor)
            };
            let (ends, visitors): (Vec<_>, Vec<_>) = hosts.iter().copied().map(start).unzip();
            let result = work();
            drop(ends);
            visitors.into_iter().try_for_each(|visitor| visitor.join().unwrap()).and(result)
        })
    }

    #[test]
    fn an_upgrade_restricts_trusted_workers_and_takes_nothing_from_the_site() -> Result<()> {
        let Some(mut rig) = Rig::require(3) else { return Ok(()) };
        let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
        BackupServer::install_restic(&rig[2])?;
        let released = released_binary("7f7816c")?;
        let mut cluster = Cluster::prepare_binary(&rig, &released, NO_UPSTREAM)?;
        for node in cluster.nodes() {
            node.install_private_binary(&released)?;
        }
        let manifests = format!("[bootstrap]\nmanifests = {:?}\n", rig.dir().join("manifests"));
        fs::create_dir(rig.dir().join("manifests"))?;
        cluster[3].reconfigure(|config| format!("{config}{manifests}"))?;
        join(&mut cluster, 1)?;

        // The database runs an image that only its worker has.
        let maker = rig[2].docker().run("maker", "busybox:latest", &["touch", "/own"])?;
        rig[2].docker().call("POST", &format!("/containers/{maker}/wait"), None)?;
        let commit = format!("/commit?container={maker}&repo=own&tag=latest");
        rig[2].docker().call("POST", &commit, Some(&json!({})))?;
        rig[2].docker().remove(&maker)?;
        let database = site("db", 2, 8002).replace("image: busybox", "image: own");
        cluster[1].apply(&server.target(""))?;
        cluster[1].apply(&(database + "  backup: {to: ops/offsite, mode: live}\n"))?;
        cluster[1].apply(&(site("shop", 1, 8001) + "  routes: [shop.test]\n"))?;
        operate(&cluster[1], "backup", "db/web", &[])?;
        let replicas = || {
            let all = rig.hosts().iter().flat_map(|host| started(host));
            all.filter(|(name, _)| !name.contains(".helper")).collect::<Vec<_>>()
        };
        let before = replicas();

        // A laptop that was set up on a worker, and talks to that worker.
        let api = format!("{}:1443", rig[2].address());
        let exported = cluster[2].ok(&["context", "export", "--api", &api])?;
        let import = ["context", "import", "--name", "laptop"].into_iter();
        cluster[1].ok(&import.chain(exported.split_whitespace()).collect::<Vec<_>>())?;
        cluster[1].ok(&["context", "switch", "n1"])?;
        let laptop = |line: &str| {
            cluster[1].ok(&format!("--context laptop {line}").split(' ').collect::<Vec<_>>())
        };

        under_visitor(&rig, &[1, 2, 3], || {
            let binary = smr_binary()?.display().to_string();
            cluster[1].ok(&["upgrade", &binary, "--node", "n1"])?;
            wait_problem(&cluster[1], "smrctl upgrade", true)?;
            cluster[1].ok(&["upgrade", &binary])?;
            wait_restricted(&cluster[2], true)?;
            wait_problem(&cluster[1], "bootstrap.manifests", true)?;
            wait_no_note(&cluster[1], "data key")?;
            cluster.wait_ready_of(&[1], &[1, 2, 3])
        })?;
        assert_eq!(replicas(), before);
        let client = cluster[1].dir().join("bin/smrctl");
        fs::remove_file(&client)?;
        std::os::unix::fs::symlink(smr_binary()?, client)?;
        assert!(laptop("get secret/vault/db --reveal")?.contains("secret-of-db"));
        operate(&cluster[1], "backup", "db/web", &[])?;
        assert!(rig[1].docker().call("GET", "/images/json", None)?.to_string().contains("own:"));

        cluster[3].reconfigure(|config| config.replace(&manifests, ""))?;
        cluster.node(3).stop()?;
        cluster.node(3).spawn()?;
        wait_restricted(&cluster[3], true)?;
        wait_problem(&cluster[1], "smrctl cert rotate-ca", true)?;
        cluster[1].ok(&["cert", "rotate-ca", "--force"])?;
        wait_problem(&cluster[1], "trust/", false)?;
        assert_ne!(cluster[1].smrctl(&["--context", "laptop", "ps"])?.code, 0);
        Ok(())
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
    fn the_conversion_outlasts_its_leaders_and_ends_the_keys_of_the_workers() -> Result<()> {
        let Some(rig) = Rig::require(5) else { return Ok(()) };
        let released = released_binary("7f7816c")?;
        let mut cluster = Cluster::prepare_binary(&rig, &released, NO_UPSTREAM)?;
        for node in cluster.nodes() {
            node.install_private_binary(&released)?;
        }
        join(&mut cluster, 3)?;
        cluster.wait_voters(3)?;
        let shop = site("shop", 4, 8004) + "  routes: [shop.test]\n";
        cluster[1].apply(&format!("{shop}---{}", site("e", 5, 8005)))?;
        let before = [started(&rig[4]), started(&rig[5])];

        // What a worker had while it was trusted.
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

        under_visitor(&rig, &[4], || {
            let binary = smr_binary()?.display().to_string();
            let upgrade =
                |cluster: &Cluster, node| cluster[1].ok(&["upgrade", &binary, "--node", node]);
            for node in ["n4", "n5", "n2", "n3"] {
                upgrade(&cluster, node)?;
            }
            for client in cluster.nodes().iter().map(|it| it.dir().join("bin/smrctl")) {
                fs::remove_file(&client)?;
                std::os::unix::fs::symlink(&binary, client)?;
            }

            // The upgrade of the last node starts the conversion, which one worker misses.
            cluster.node(5).kill()?;
            cluster.node(1).stop()?;
            cluster[1].install_private_binary(Path::new(&binary))?;
            cluster.node(1).restart()?;
            kill_leader(&mut cluster)?;
            wait_restricted(&cluster[4], true)?;
            kill_leader(&mut cluster)?;
            wait_no_note(&cluster[1], "data key")?;
            cluster.node(5).spawn()?;
            wait_restricted(&cluster[5], true)?;
            cluster.wait_ready_of(&[1], &[1, 2, 3, 4, 5])?;

            wait_problem(&cluster[1], "smrctl cert rotate-ca", true)?;
            cluster[1].ok(&["cert", "rotate-ca", "begin"])?;
            kill_leader(&mut cluster)?;
            cluster[1].ok(&["cert", "rotate-ca", "--force"])?;
            wait_problem(&cluster[1], "trust/", false)
        })?;
        assert_eq!([started(&rig[4]), started(&rig[5])], before);

        assert_eq!(accepted(), 0);
        let backup = rig.dir().join("backup").display().to_string();
        smr(&cluster[1], &["backup", "create", &backup, "--no-passphrase"])?;
        assert!(!opens(&cluster[1], &backup, &old_key));
        assert!(opens(&cluster[1], &backup, &data_key(&cluster[1])));
        Ok(())
    }
}
