//! After an automatic rollback, the route of the version that runs is in force.

use std::time::Duration;

use serde_json::json;
use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);
const WEB: &str = "containers/shop/web";

/// Returns a release. The version `broken` exits at once, and needs no password.
fn release(version: &str) -> String {
    let auth = if version == "broken" { "" } else { ", auth: {group: shop, name: staff}" };
    format!(
        "
kind: httpauth
meta: {{group: shop, name: staff}}
spec: {{username: staff, password: only-for-the-test}}
---
kind: secret
meta: {{group: shop, name: version}}
spec: {{data: {{value: {version}}}}}
---
kind: containers
meta: {{group: shop, name: web}}
spec:
  image: busybox
  tag: latest
  replicas: 2
  spread: {{spread: uniform}}
  envs: ['VERSION=(( lookup \"secret/shop/version:value\" ))', 'SINCE=(( now ))', 'BUILD={version}']
  args: [sh, -c, '[ $BUILD != broken ] && mkdir /www && echo $VERSION >/www/index.html && exec httpd -f -h /www']
  stopSignal: SIGKILL
  readiness: [{{tcp: '80'}}]
  routes: [{{host: shop.test, port: 80{auth}}}]
  update: {{onFailure: rollback, monitor: 1s}}
"
    )
}

/// Returns the ids of the running containers of all hosts.
fn containers(rig: &Rig) -> Vec<String> {
    let filter = json!({"label": ["smr.group=shop"], "status": ["running"]});
    let all = rig.hosts().iter().flat_map(|host| host.docker().containers(&filter).unwrap());
    let mut ids: Vec<String> = all.map(|it| it.id).collect();
    ids.sort();
    ids
}

/// Releases `good`, then `broken`, and waits for the rollback. Returns the containers that run.
fn fail_a_release(rig: &Rig, cluster: &Cluster<'_>) -> Vec<String> {
    cluster[1].apply(&release("good")).unwrap();
    let file = cluster[1].file("broken.yaml", &release("broken")).unwrap();
    let applied = cluster[1].smrctl(&["apply", &file, "--wait"]).unwrap();
    assert_eq!(applied.code, 1, "{applied:?}");
    let status = cluster[1].smrctl(&["rollout", "status", WEB, "--wait"]).unwrap();
    assert!(status.code == 1 && status.stderr.contains("rolled back"), "{status:?}");
    containers(rig)
}

fn assert_good_is_in_force(rig: &Rig, cluster: &Cluster<'_>, running: &[String]) {
    wait("replicas of the stored generation", LIMIT, || {
        let view = cluster[1].ok(&["rollout", "status", WEB, "--output", "json"]).unwrap();
        let view: serde_json::Value = serde_json::from_str(&view).unwrap();
        let is_done = |it: &serde_json::Value| it["generation"] == 3 && it["ready"] == true;
        if view["replicas"].as_array().unwrap().iter().all(is_done) {
            Ok(())
        } else {
            Err(view.to_string())
        }
    })
    .unwrap();
    assert!(cluster[1].ok(&["get", WEB]).unwrap().contains("BUILD=good"));
    let address = format!("shop.test:443:{}", rig.address_of(2));
    let get = |login: &[&str]| {
        let arguments =
            ["-sk", "-m", "5", "--noproxy", "*", "-w", "%{http_code}", "--resolve", &address];
        let answer =
            rig[1].command("curl").args(arguments).args(login).arg("https://shop.test").output();
        String::from_utf8(answer.unwrap().stdout).unwrap()
    };
    wait("the page behind its password", LIMIT, || {
        let page = get(&["-u", "staff:only-for-the-test"]);
        if page == "good\n200" { Ok(()) } else { Err(page) }
    })
    .unwrap();
    let refused = get(&[]);
    assert!(refused.ends_with("401"), "{refused}");
    assert_eq!(containers(rig), running);
}

#[test]
fn a_rollback_restores_the_password_of_a_route() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let running = fail_a_release(&rig, &cluster);
    assert_good_is_in_force(&rig, &cluster, &running);
}

#[test]
fn a_rollback_ends_a_rollout_that_a_user_has_paused() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster[1].apply(&release("good")).unwrap();
    let running = containers(&rig);
    let never_ready = release("stuck").replace("httpd -f -h /www", "sleep 600");
    cluster[1].ok(&["apply", &cluster[1].file("stuck.yaml", &never_ready).unwrap()]).unwrap();
    cluster.wait_running("a successor", "shop-", LIMIT, |found| found.len() == 3).unwrap();
    cluster[1].ok(&["rollout", "pause", WEB]).unwrap();
    cluster[1].ok(&["rollback", WEB, "--yes"]).unwrap();
    cluster.wait_running("no successor", "shop-", LIMIT, |found| found.len() == 2).unwrap();
    assert_good_is_in_force(&rig, &cluster, &running);
}

mod from_198f035 {
    use smr_integration::released_binary;

    use super::*;

    #[test]
    fn an_upgrade_stores_an_earlier_rollback_and_replaces_no_container() {
        let Some(rig) = Rig::require(3) else { return };
        let released = released_binary("198f035").unwrap();
        let mut cluster = Cluster::prepare_binary(&rig, &released, "").unwrap();
        for number in 1..=3 {
            cluster.node(number).install_private_binary(&released).unwrap();
        }
        cluster.bootstrap().unwrap();
        for number in 2..=3 {
            cluster.node(number).restart().unwrap();
        }
        cluster.wait_ready().unwrap();
        cluster.wait_voters(3).unwrap();
        let running = fail_a_release(&rig, &cluster);
        assert!(cluster[1].ok(&["get", WEB]).unwrap().contains("BUILD=broken"));

        cluster.upgrade_at_once().unwrap();
        assert_good_is_in_force(&rig, &cluster, &running);
    }
}
