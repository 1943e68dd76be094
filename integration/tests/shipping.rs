//! `apply --build` and `pre_start`, from a machine that has its own engine.

mod builds;

use std::{thread, time::Duration};

use anyhow::Result;
use smr_integration::{
    Cluster, Developer,
    DockerVersion::{self, V28, V28Classic},
    Rig, smr_binary, wait,
};

const LIMIT: Duration = Duration::from_mins(3);
const SHIP: &str = "smrctl apply . --build --wait --timeout 90s";

/// Each migration adds its version to the database, and the server starts only after its own.
const COMPOSE: &str = "name: shop
services:
  web:
    build: .
    image: shop:latest
    stop_signal: SIGKILL
    command: [sh, -c, 'wget -qO- db/runs | grep -qxf /www/index.html && exec httpd -f -h /www']
    x-routes: [{host: '$COMPOSE_PROJECT_NAME.test', port: 80, tls: 'off'}]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
    depends_on: {db: {condition: service_healthy}}
    pre_start: [{command: [sh, -c, 'wget -qO- db/unlocked && nc db 81 </www/index.html']}]
  db:
    image: busybox:latest
    stop_signal: SIGKILL
    command: [sh, -c, 'touch /unlocked; httpd -h /; nc -ll -p 81 -e sh -c \"head -n1 >>/runs\"']
    healthcheck: {test: 'test -e /unlocked -o -e /runs', interval: 1s}
    deploy: {placement: {constraints: ['node.hostname==${DB:-n1}']}}
";

/// Forms a cluster on all hosts but the last, which gets the project.
fn set_up(rig: &Rig, managers: u32) -> Result<(Cluster<'_>, Developer<'_>)> {
    let mut cluster = Cluster::prepare(rig, "")?.without_last();
    crate::workers::join(&mut cluster, managers)?;
    let developer = Developer::new(rig.hosts().last().unwrap(), &smr_binary()?, &cluster[1])?;
    developer.write("compose.yaml", COMPOSE)?;
    developer.write("Dockerfile", "FROM busybox\nCOPY library /\nCOPY index.html /www/\n")?;
    developer.ok("head -c 3000000 /dev/urandom >library")?;
    Ok((cluster, developer))
}

fn ship(developer: &Developer, version: u64) -> Result<String> {
    Ok(developer.ok(&format!("echo {version} >index.html; {SHIP}"))?.stderr)
}

fn page(rig: &Rig, host: u32) -> Result<String> {
    Ok(rig[host].curl(&["--fail", "-H", "Host: shop.test", "http://127.0.0.1/"])?.trim().to_owned())
}

fn migrations(developer: &Developer) -> Result<String> {
    Ok(developer.ok("smrctl exec shop/db -- cat /runs | xargs")?.stdout.trim().to_owned())
}

fn fails(developer: &Developer, script: &str, expected: &str) -> Result<()> {
    let output = developer.run(script)?;
    assert!(output.code != 0 && output.stderr.contains(expected), "{script}\n{}", output.stderr);
    Ok(())
}

#[test]
fn a_step_runs_once_per_release_and_never_in_a_rollback() -> Result<()> {
    let Some(rig) = Rig::require_on(&[V28, V28Classic]) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let state = || anyhow::Ok(format!("{} after {}", page(&rig, 1)?, migrations(developer)?));
    ship(developer, 1)?;
    let again = ship(developer, 1)?;
    assert!(again.contains("already present") && again.contains(": no changes"), "{again}");
    fails(developer, &format!("rm index.html; {SHIP}"), "nothing was changed")?;

    let lock = "smrctl exec shop/db -- rm /unlocked";
    let unlock = "smrctl exec shop/db -- touch /unlocked";
    fails(developer, &format!("{lock}; echo 2 >index.html; {SHIP}"), "| wget")?;
    developer.ok("smrctl restart shop/web-1 --wait --timeout 60s")?;
    assert_eq!(state()?, "1 after 1");
    fails(developer, "smrctl rollback shop/web-pre-1 --yes", "would start without it")?;
    developer.ok(&format!("{unlock}; {SHIP}"))?;
    assert_eq!(state()?, "2 after 1 2");
    developer.ok("smrctl rollback shop --yes --wait; smrctl apply . --wait")?;
    assert_eq!(state()?, "1 after 1 2");

    developer.ok(&format!(
        "echo 7 >index.html; echo COMPOSE_PROJECT_NAME=preview >~/env; {SHIP} --env-file ~/env"
    ))?;
    developer.ok("smrctl remove preview/web preview/db; smrctl restart shop/web --wait")?;
    assert_eq!(state()?, "1 after 1 2");

    fails(developer, "smrctl remove . --volumes -p ''", "name is empty")?;
    fails(developer, "COMPOSE_PROJECT_NAME= smrctl remove . --volumes", "name is empty")?;
    fails(developer, "smrctl rollback shop/web --to 2 --yes", "without its steps")?;
    let with_env_file = "touch .env; echo 'services: {web: {env_file: .env}}' >more.yaml";
    fails(
        developer,
        &format!("{with_env_file}; smrctl diff compose.yaml more.yaml --env-file ~/env"),
        "values of `.env`",
    )?;

    // A new step that a rollback cancels still has to run before the next release.
    developer.write(
        "compose.yaml",
        &COMPOSE.replace("html']}]", "html']}, {command: [sh, -c, 'echo seed | nc db 81']}]"),
    )?;
    fails(developer, &format!("{lock}; echo 3 >index.html; {SHIP}"), "web-pre-1")?;
    developer.ok(&format!("smrctl rollback shop/web --yes --wait; {unlock}"))?;
    assert_eq!(state()?, "1 after 1 2");
    ship(developer, 3)?;
    assert_eq!(state()?, "3 after 1 2 3 seed");
    developer.write("compose.yaml", COMPOSE)?;
    ship(developer, 4)?;
    assert_eq!(developer.ok("smrctl list containers -o name | grep -c pre-")?.stdout, "1\n");

    crate::moves::docker(&rig[1], &["image", "prune", "-af"])?;
    fails(developer, "smrctl rollback shop/web --to 1 --yes", "no reachable node has")?;

    developer.write("compose.yaml", &COMPOSE.replace("wget -qO- db/unlocked", "sleep 600"))?;
    let remove =
        "until smrctl ps | grep 'pre-1-1.*running'; do sleep 1; done; sleep 2; smrctl remove .";
    fails(developer, &format!("timeout 90 sh -c \"{remove}\" & {SHIP}"), "was removed during")
}

#[test]
fn a_renamed_service_and_a_worker_wait_for_the_migration() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 1)?;
    let worker = "  worker: {image: 'shop:latest', command: sleep 3600, stop_signal: SIGKILL}\n";
    let versions = || {
        let worker = developer.ok("smrctl exec shop/worker -- cat /www/index.html")?.stdout;
        anyhow::Ok(format!("{} {}", page(&rig, 1)?, worker.trim()))
    };
    developer.write("compose.yaml", &format!("{COMPOSE}{worker}"))?;
    ship(developer, 1)?;

    developer
        .ok("sed -i 's/^  web:/  site:/' compose.yaml; smrctl exec shop/db -- rm /unlocked")?;
    let rename = format!("echo 2 >index.html; {SHIP} --remove-orphans");
    fails(developer, &rename, "step of site | wget")?;
    assert_eq!(versions()?, "1 1");

    developer.ok(&format!("smrctl exec shop/db -- touch /unlocked; {rename}"))?;
    assert_eq!(versions()?, "2 2");
    developer.ok("! smrctl get containers/shop/web")?;
    let history =
        developer.ok("smrctl rollout history shop | grep -o 'ready\\| failed ' | xargs")?;
    assert!(history.stdout.starts_with("ready failed"), "{}", history.stdout);

    developer.ok("cd /; smrctl remove shop --wait; ! smrctl ps | grep shop-")?;
    Ok(())
}

/// Three managers and a restricted worker, which has the database. The node that received all builds is lost
/// after a failed migration.
fn releases_outlive_their_node(engines: &[DockerVersion; 5]) -> Result<()> {
    let Some(rig) = Rig::require_on(engines) else { return Ok(()) };
    let (mut cluster, developer) = set_up(&rig, 3)?;
    cluster.wait_voters(3)?;
    // Only as keepers do these two get an image.
    developer.ok("echo DB=n4 >.env; smrctl node cordon n2; smrctl node cordon n3")?;
    ship(&developer, 0)?;
    let last = smr_testkit::size(2, 10) as u64;
    thread::scope(|scope| {
        let releases = scope.spawn(|| {
            for version in 1..=last {
                let printed = ship(&developer, version)?;
                assert!(
                    printed.contains(": 0.0 MB sent") && !printed.contains("may lack it"),
                    "{printed}"
                );
            }
            anyhow::Ok(())
        });
        wait("the releases", 5 * LIMIT, || {
            let text = page(&rig, 2).expect("no request is lost");
            if releases.is_finished() { Ok(()) } else { Err(text) }
        })?;
        releases.join().unwrap()
    })?;
    fails(
        &developer,
        &format!("smrctl exec shop/db -- rm /unlocked; echo 99 >index.html; {SHIP}"),
        "web-pre-1",
    )?;
    developer.ok("smrctl exec shop/db -- touch /unlocked")?;
    developer.ok("smrctl node uncordon n2; smrctl node uncordon n3; smrctl node cordon n4")?;
    rig.cut(1)?;
    cluster.node(1).kill()?;
    wait("the failover", LIMIT, || {
        let running = cluster.running("shop-web-").map_err(|it| it.to_string())?;
        (running.iter().filter(|it| it.1 != 1).count() == 2)
            .then_some(())
            .ok_or_else(|| format!("{running:?}"))
    })?;
    developer.ok("rm -r ~/.smrctl; smrctl context import <~/context; smrctl rollback shop --yes --wait --timeout 90s")?;
    assert_eq!(page(&rig, 2)?, last.to_string());
    ship(&developer, last + 1)?;
    developer.ok("smrctl rollback shop --yes --wait --timeout 90s")?;
    assert_eq!(page(&rig, 2)?, last.to_string());
    assert_eq!(
        migrations(&developer)?,
        (0..=last + 1).map(|it| it.to_string()).collect::<Vec<_>>().join(" ")
    );
    Ok(())
}

#[test]
fn builds_of_the_containerd_store_outlive_their_node() -> Result<()> {
    releases_outlive_their_node(&[V28, V28Classic, V28, V28Classic, V28])
}

#[test]
fn builds_of_the_classic_store_outlive_their_node() -> Result<()> {
    releases_outlive_their_node(&[V28Classic, V28, V28Classic, V28, V28Classic])
}

#[test]
fn a_drain_saves_a_pushed_image_and_a_rollback_skips_a_written_migration() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let (_cluster, developer) = &set_up(&rig, 2)?;
    developer.write("compose.yaml", "name: shop
services:
  migrate: {image: shop, volumes: ['db:/db'], command: [sh, -c, 'mkdir /db/$$(cat /www/index.html)']}
  web: {image: shop, command: sleep 3600, stop_signal: SIGKILL, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {db: }")?;
    developer.ok("smrctl node cordon n2; for v in 1 2; do
        echo $v >index.html; docker build -t shop .; smrctl image push shop; smrctl apply . --wait; done")?;
    let version = developer
        .ok("smrctl rollback shop --yes --wait >&2; smrctl exec shop/web -- cat /www/index.html")?;
    assert_eq!(version.stdout, "1\n");
    // The migration fails twice, and the service that does not await it goes back as far as the other.
    developer.ok("sed -i '/^volumes/i\\  other: {image: busybox, command: sleep 360$V, stop_signal: SIGKILL}' compose.yaml
        sed -i 's/sleep 3600/sleep 360$V/; s/mkdir [^,]*]/exit $V'\\'']/' compose.yaml
        V=0 smrctl apply . --wait; for V in 1 2; do smrctl apply . --set V=$V --wait && exit 1; smrctl rollout status shop/other --wait; done
        smrctl rollback shop --yes --wait; smrctl get containers/shop/other | grep 3600")?;
    developer.ok("smrctl node drain n1 --wait")?;
    assert_eq!(crate::moves::docker(&rig[2], &["images", "-q", "shop"])?.lines().count(), 2);
    Ok(())
}

mod from_7f7816c {
    use smr_integration::released_binary;

    use super::*;

    #[test]
    fn a_migration_outlasts_an_upgrade_and_each_client_works_with_each_node() -> Result<()> {
        let Some(rig) = Rig::require(4) else { return Ok(()) };
        let (released, current) = (released_binary("7f7816c")?, smr_binary()?);
        let mut cluster = Cluster::prepare_binary(&rig, &released, "")?.without_last().start()?;
        let developer = Developer::new(&rig[4], &current, &cluster[1])?;

        let patient = "until wget -qO- db/unlocked; do sleep 1; done";
        developer.write("compose.yaml", &COMPOSE.replace("wget -qO- db/unlocked", patient))?;
        developer.write("Dockerfile", "FROM busybox\nCOPY index.html /www/\n")?;
        ship(&developer, 1)?;

        developer.ok(
            "smrctl exec shop/db -- rm /unlocked; echo 2 >index.html; smrctl apply . --build",
        )?;
        developer.ok("timeout 90 sh -c \"until smrctl logs shop/web-pre-1 2>&1 | grep -q 404; do sleep 1; done\"")?;
        let containers = |cluster: &Cluster<'_>| -> Result<Vec<_>> {
            (1..=3).map(|number| cluster[number].containers("shop-")).collect()
        };
        let before = containers(&cluster)?;

        for number in 1..=3 {
            cluster.node(number).stop()?;
            cluster[number].install_private_binary(&current)?;
            cluster.node(number).restart()?;
            cluster.wait_voters(3)?;
        }
        assert_eq!(containers(&cluster)?, before);

        developer.ok("smrctl exec shop/db -- touch /unlocked; smrctl apply . --wait")?;
        assert_eq!((page(&rig, 1)?, migrations(&developer)?), ("2".to_owned(), "1 2".to_owned()));

        let older = format!(
            "mkdir ~/old; ln -s {} ~/old/smrctl; echo 3 >index.html; ~/old/{SHIP}",
            released.display()
        );
        developer.ok(&older)?;
        assert_eq!((page(&rig, 1)?, migrations(&developer)?), ("3".to_owned(), "1 2 3".to_owned()));
        Ok(())
    }
}

mod from_5864003 {
    use smr_integration::released_binary;

    use super::*;
    use crate::backups::wait_output;

    #[test]
    fn builds_saved_logs_and_the_audit_log_outlast_an_upgrade() -> Result<()> {
        let Some(rig) = Rig::require(2) else { return Ok(()) };
        let released = released_binary("5864003")?;
        let mut cluster = Cluster::prepare_binary(&rig, &released, "")?.without_last().start()?;
        let developer = Developer::new(&rig[2], &released, &cluster[1])?;
        let logs = ["logs", "shop", "--since", "1h"];

        developer.write(
            "compose.yaml",
            &COMPOSE
                .replace("&& exec httpd", "&& echo version $$(cat /www/index.html) && exec httpd"),
        )?;
        developer.write("Dockerfile", "FROM busybox\nCOPY index.html /www/\n")?;
        ship(&developer, 1)?;
        ship(&developer, 2)?;
        wait_output(&cluster[1], &logs, "version 1", true)?;
        let audit = cluster[1].ok(&["audit", "shop", "-o", "json"])?;
        assert!(audit.contains("shop/web"), "{audit}");
        let containers = wait("the previous containers to be removed", LIMIT, || {
            let found = cluster[1].containers("shop-").map_err(|error| error.to_string())?;
            if found.len() == 4 { Ok(found) } else { Err(format!("{found:?}")) }
        })?;

        cluster.node(1).stop()?;
        cluster[1].install_current_programs()?;
        cluster.node(1).restart()?;

        wait_output(&cluster[1], &logs, "version 1", true)?;
        assert_eq!(cluster[1].ok(&["audit", "shop", "-o", "json"])?, audit);
        assert_eq!(cluster[1].containers("shop-")?, containers);

        developer.ok(&format!("ln -sf {} ~/smrctl", smr_binary()?.display()))?;
        developer.ok("smrctl rollback shop --yes --wait")?;
        assert_eq!(page(&rig, 1)?, "1");
        assert_eq!(migrations(&developer)?, "1 2");
        Ok(())
    }
}
