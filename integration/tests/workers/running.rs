//! A restricted worker is a full place to run things.

use smr_integration::next_binary;

use super::*;

mod main_flow {
    use super::*;

    #[test]
    fn workers_have_volumes_names_ports_logs_and_exec() -> Result<()> {
        let Some(rig) = Rig::require(3) else { return Ok(()) };
        let cluster = form(&rig, 1, "")?;
        let manager = &cluster[1];
        for (name, node, port) in [("a", 1, 8001), ("b", 2, 8002), ("c", 3, 8003)] {
            manager.apply(&site(name, node, port)).with_context(|| cluster[node].log())?;
        }
        for (host, from) in rig.hosts().iter().zip(["a", "b", "c"]) {
            for (name, port) in [("a", 8001), ("b", 8002), ("c", 8003)] {
                let secret = format!("secret-of-{name}");
                wait_page(&rig[1], &format!("http://{}:{port}/secret", host.address()), &secret)?;
                let replica = format!("containers/{from}/{from}-web-1");
                let url = format!("http://cluster.{name}.web.private/secret");
                assert_eq!(
                    manager.ok(&["exec", &replica, "--", "wget", "-qO-", &url])?.trim(),
                    secret
                );
            }
        }
        assert_eq!(manager.ok(&["logs", "containers/b/b-web-1"])?.trim(), "started");
        assert_eq!(manager.docker_ok(&["exec", "b-web-1", "cat", "/www/secret"])?, "secret-of-b");
        assert_eq!(
            manager.docker_ok(&[
                "run",
                "--rm",
                "-e",
                "constraint:node==n3",
                "busybox",
                "echo",
                "hi"
            ])?,
            "hi"
        );

        // A new secret reaches the worker, and the new container finds the data.
        let url = |path: &str| format!("http://{}:8002/{path}", rig[3].address());
        let id = rig[1].curl(&[&url("data/id")])?;
        manager.apply(&site("b", 2, 8002).replace("secret-of-b", "changed"))?;
        wait_page(&rig[1], &url("secret"), "changed")?;
        wait_page(&rig[1], &url("data/id"), id.trim())?;

        // Leaving the worker's view deletes no volume; removing the object does.
        let has_volume = || {
            rig[2].docker().call("GET", "/volumes", None).unwrap().to_string().contains("b-data")
        };
        manager.ok(&["remove", "containers/b/web", "--wait"])?;
        manager.apply(&site("b", 2, 8002))?;
        wait_page(&rig[1], &url("data/id"), id.trim())?;
        manager.ok(&["remove", "containers/b/web", "--wait"])?;
        assert!(has_volume());
        manager.ok(&["remove", "volume/b/b-data"])?;
        wait("the volume to be deleted", LIMIT, || {
            if has_volume() { Err(String::new()) } else { Ok(()) }
        })?;

        let removed = manager.smrctl(&["node", "rm", "n3", "--force"])?;
        assert!(
            removed.stderr.contains("secret/vault/c") && !removed.stderr.contains("vault/a"),
            "{removed:?}"
        );
        assert!(!removed.stderr.contains("rotate-ca"), "{removed:?}");
        Ok(())
    }
}

#[test]
fn routes_pass_through_a_worker_and_end_on_an_edge_worker() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = form(&rig, 1, "")?;
    cluster[1].apply(&(site("a", 3, 8001) + "  routes: [shop.test]\n"))?;
    cluster[1].ok(&["node", "label", "n3", "io.smr.edge=true"])?;
    let root = cluster[1].file("root.pem", &cluster[1].ok(&["cert", "root"])?)?;
    let get = |host: u32| {
        let target = format!("shop.test:443:{}", rig[host].address());
        rig[1].curl(&[
            "-m",
            "2",
            "--cacert",
            &root,
            "--resolve",
            &target,
            "https://shop.test/secret",
        ])
    };
    let wait_served = |host| {
        wait(&format!("the route on host {host}"), LIMIT, || match get(host) {
            Ok(page) if page.trim() == "secret-of-a" => Ok(()),
            other => Err(format!("{other:?}")),
        })
    };
    (1..=3).try_for_each(wait_served)?;
    let has_site = |node: &Node| {
        let rows = fs::read(node.data_dir().join("mirror/rows")).unwrap();
        String::from_utf8_lossy(&rows).contains(smr_keyspace::SITES.prefix())
    };
    wait("the edge worker's keys", LIMIT, || {
        if has_site(&cluster[3]) { Ok(()) } else { Err(String::new()) }
    })?;
    assert!(!has_site(&cluster[2]));
    cluster.node(1).stop()?;
    wait_served(3)?;
    assert!(get(2).is_err(), "it has no key");
    Ok(())
}

#[test]
fn a_worker_gets_images_from_managers_and_cannot_plant_one() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = form(&rig, 1, "")?;
    let install = |host: u32, recipe, image| {
        smr_integration::images::install_as(rig[host].docker(), recipe, image, &|_| ())
    };
    let object = |name: &str, node: u32| {
        format!(
            "kind: containers\nmeta: {{group: images, name: {name}}}\nspec: {{image: {name}, tag: '1', \
             args: [sleep, '3600'], stopSignal: SIGKILL, spread: {{spread: specific, agents: [{node}]}}}}\n"
        )
    };
    install(1, "busybox", "built:1")?;
    cluster[1].apply(&object("built", 2)).with_context(|| cluster[2].log())?;
    install(2, "busybox", "planted:1")?;
    let file = cluster[1].file("planted.yaml", &object("planted", 1))?;
    assert_ne!(cluster[1].smrctl(&["apply", &file, "--wait", "--timeout", "8s"])?.code, 0);
    assert!(rig[1].docker().call("GET", "/images/planted:1/json", None).is_err());
    Ok(())
}

#[test]
fn an_upgrade_and_a_new_ca_reach_a_worker() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, NO_UPSTREAM)?;
    for node in cluster.nodes() {
        node.install_private_binary(&smr_integration::smr_binary()?)?;
    }
    join(&mut cluster, 1)?;
    cluster[1].apply(&site("a", 2, 8001))?;
    let before = started(&rig[2]);
    cluster[1]
        .ok(&["upgrade", next_binary()?.to_str().unwrap()])
        .with_context(|| cluster[2].log())?;
    let versions: Vec<Value> =
        cluster.node_list(1)?.iter().map(|it| it["version"].clone()).collect();
    assert_eq!(versions[0], versions[1]);
    cluster[1].ok(&["cert", "rotate-ca"]).with_context(|| cluster[2].log())?;
    assert_eq!(
        cluster[1].ok(&["exec", "containers/a/a-web-1", "--", "cat", "/www/secret"])?.trim(),
        "secret-of-a"
    );
    cluster[2].ok(&["health"])?;
    assert_eq!(started(&rig[2]), before);
    Ok(())
}
