//! What users of other schedulers and backup tools have reported.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use smr_integration::{BackupServer, Lab, Node, wait};

use super::{LIMIT, files, operate, sh, start, wait_output};

fn job(node: &Node, name: &str) -> Result<Value> {
    let list: Value = serde_json::from_str(&node.ok(&["job", "ls", "-o", "json"])?)?;
    let found = list["items"].as_array().and_then(|all| all.iter().find(|it| it["name"] == name));
    found.cloned().with_context(|| list.to_string())
}

/// Dokploy 1382, 3012 and 4354, and Coolify 4978.
#[test]
fn odd_characters_stay_text_and_a_pipe_hides_no_failed_dump() -> Result<()> {
    const ODD: &str = r#"a&b!#(c)>$d`e` \"f\"/"#;
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, server) = start(&lab)?;
    let piped = |script: &str| files(&format!("mode: dump, load: cat, dump: '{script}'"));
    assert!(node.apply(&piped("false | gzip")).unwrap_err().to_string().contains("has a pipe"));
    node.apply(&piped("set -o pipefail; false | gzip"))?;
    assert!(operate(&node, "backup", "shop/files", &[]).is_err());

    let target = server.target("").replace(BackupServer::PASSWORD, &json!(ODD).to_string());
    node.apply(&target.replace("/bucket", "/bucket/English-Program"))?;
    let commands = format!(
        "mode: dump, dump: {}, load: {}",
        json!(["echo", ODD]),
        json!(["tee", "/data/loaded"])
    );
    node.ok(&["remove", "containers/shop/files", "--wait"])?;
    node.apply(&files(&commands).replace("name: files", "name: my-files"))?;
    operate(&node, "backup", "shop/my-files", &[])?;
    operate(&node, "restore", "shop/my-files", &["--yes"])?;
    assert_eq!(sh(&node, "shop/shop-my-files-1", "cat /data/loaded")?.trim_end(), ODD);
    Ok(())
}

/// swarm-cronjob 46, 332, 403 and 422, Ofelia 234, Backrest 859, and Kubernetes 45825 and 65457.
#[test]
fn only_a_due_time_starts_a_job() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let mut node = Node::start(&lab, "")?;
    node.docker_ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"])?;
    let stack = |cron: &str| {
        let labels = json!({"io.smr.schedule": cron, "io.smr.schedule.time-zone": "Asia/Tokyo"});
        let service =
            json!({"image": "busybox", "command": ["false"], "deploy": {"labels": labels}});
        let services: serde_json::Map<_, _> =
            (1..=17).map(|it| (format!("job{it}"), service.clone())).collect();
        let file = node.file("stack.yaml", &json!({"services": services}).to_string())?;
        node.docker(&["stack", "deploy", "--resolve-image=never", "-c", &file, "cron"])
    };
    let refused = stack("* */15 * * * *")?;
    assert!(refused.stderr.contains("leave out the seconds"), "{refused:?}");
    assert_eq!(stack("0 22 1 1 *")?.code, 0);
    wait_output(&node, &["job", "ls"], "job17", true)?;
    let is_due_at = |node: &Node, time: &str| {
        smr_integration::wait("the due time", super::LIMIT, || match job(node, "job9") {
            Ok(it) if it["next"].as_str().is_some_and(|it| it.ends_with(time)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
    };
    is_due_at(&node, "-01-01T13:00:00Z")?;
    node.ok(&["job", "run", "cron/job9"])?;
    wait_output(&node, &["job", "history", "cron/job9"], "failed", true)?;
    assert_eq!(stack("0 21 2 1 *")?.code, 0);
    is_due_at(&node, "-01-02T12:00:00Z")?;
    node.ok(&["job", "pause", "cron/job9"])?;
    node.docker_ok(&["service", "update", "--force", "--detach", "cron_job9"])?;
    // The job stays paused over many of its due times.
    node.docker_ok(&[
        "service",
        "update",
        "--label-add",
        "io.smr.schedule=0 * * * *",
        "--detach",
        "cron_job9",
    ])?;
    node.stop()?;
    node.set_clock(10 * 86_400)?;
    node.restart()?;
    node.ok(&["job", "resume", "cron/job9"])?;
    is_due_at(&node, ":00:00Z")?;
    assert_eq!(job(&node, "job9")?["lastNumber"], 1);
    assert_eq!(node.ok(&["job", "ls", "-o", "name"])?.lines().count(), 17);
    Ok(())
}

#[test]
fn a_dump_claims_no_volume_while_the_image_has_two_with_files() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, _server) = start(&lab)?;
    let base = lab.docker().run("base", "busybox:latest", &["true"])?;
    lab.docker().call("POST", &format!("/containers/{base}/wait"), None)?;
    let volumes = json!({"Volumes": {"/db": {}, "/uploads": {}}});
    lab.docker().call("POST", &format!("/commit?container={base}&repo=two"), Some(&volumes))?;

    let service = |exclude: &str| {
        format!(
            "kind: containers\nmeta: {{group: shop, name: db}}\nspec:\n  image: two\n  args: [sleep, '3600']\n  \
             stopSignal: SIGKILL\n  backup: {{to: ops/offsite, mode: dump, dump: cat /db/row, load: cat, exclude: [{exclude}]}}\n"
        )
    };
    let claimed = || -> Result<Vec<String>> {
        let list: Value = serde_json::from_str(&node.ok(&["volume", "ls", "-o", "json"])?)?;
        let all = list["items"].as_array().context("no items")?.iter();
        let saved = all.filter(|it| it["backup"]["last"].is_string());
        Ok(saved.filter_map(|it| it["mountPoint"].as_str()).map(str::to_owned).collect())
    };

    node.apply(&service(""))?;
    sh(&node, "shop/shop-db-1", "echo row >/db/row")?;
    operate(&node, "backup", "shop/db", &[])?;
    assert_eq!(claimed()?, ["/db"]);

    sh(&node, "shop/shop-db-1", "echo photo >/uploads/photo")?;
    let error = operate(&node, "backup", "shop/db", &[]).unwrap_err();
    assert!(format!("{error:#}").contains("has data in `/db` and `/uploads`"), "{error:#}");
    assert_eq!(claimed()?, [""; 0]);
    wait("the problem", LIMIT, || {
        let status = node.smrctl(&["status"]).map_err(|it| it.to_string())?.stdout;
        if status.contains("has data in `/db` and `/uploads`") { Ok(()) } else { Err(status) }
    })?;

    node.apply(&service("/uploads"))?;
    assert_eq!(claimed()?, ["/db"]);
    Ok(())
}
