//! Releases whose result depends on real ports, namespaces, files and signals. The order of a release
//! is tested in the simulator.

use std::time::Duration;

use anyhow::Result;
use smr_integration::{Cluster, Developer, Rig, smr_binary, wait};

const APPLY: &str = "env -u SMR_MONITOR smrctl apply . --wait --remove-orphans --timeout 90s";
const SERVER: &str = "image: busybox, command: httpd -f -h /etc, stop_signal: SIGKILL";
const IDLE: &str = "image: busybox, command: sleep 3600, stop_signal: SIGKILL";

/// One server, and a developer on another machine.
struct Shop<'a> {
    rig: &'a Rig,
    developer: Developer<'a>,
}

fn with_shop(test: impl FnOnce(&Shop<'_>) -> Result<()>) -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let mut cluster = Cluster::prepare(&rig, "")?.without_last();
    crate::workers::join(&mut cluster, 1)?;

    let developer = Developer::new(&rig[2], &smr_binary()?, &cluster[1])?;
    test(&Shop { rig: &rig, developer })
}

impl Shop<'_> {
    fn write(&self, services: &str) -> Result<()> {
        self.developer.write("compose.yaml", &format!("name: shop\nservices: {{{services}}}\n"))
    }

    fn release(&self, services: &str) -> Result<()> {
        self.write(services)?;
        self.developer.ok(APPLY).map(drop)
    }

    fn fails(&self, script: &str, expected: &str) -> Result<()> {
        let output = self.developer.run(script)?;
        assert!(
            output.code != 0 && output.stderr.contains(expected),
            "{script}\n{}",
            output.stderr
        );
        Ok(())
    }

    fn serves(&self, port_and_path: &str, expected: &str) -> Result<()> {
        let url = format!("http://127.0.0.1:{port_and_path}");

        wait(&url, Duration::from_mins(1), || {
            let page =
                self.rig[1].curl(&["-H", "Host: shop.test", &url]).map_err(|it| it.to_string())?;
            if page.contains(expected) { Ok(()) } else { Err(page) }
        })
    }
}

fn route(port: u16) -> String {
    format!("x-routes: [{{host: shop.test, port: {port}, tls: 'off'}}]")
}

#[test]
fn a_route_check_passes_a_shared_network_and_fails_a_mistyped_port() -> Result<()> {
    with_shop(|shop| {
        let services = |server: u32, port| {
            let vpn = format!("{IDLE}, environment: {{SERVER: {server}}}, {}", route(port));
            format!("vpn: {{{vpn}}}, app: {{{SERVER}, network_mode: 'service:vpn'}}")
        };
        for server in [1, 2] {
            shop.release(&services(server, 80))?;
            shop.serves("80/hosts", "localhost")?;
        }

        shop.write(&services(2, 8080))?;
        shop.fails(APPLY, "port 8080")?;
        shop.developer.ok("! smrctl status").map(drop)
    })
}

#[test]
fn an_orphan_returns_to_its_port_if_an_existing_service_fails_there() -> Result<()> {
    with_shop(|shop| {
        let port = "ports: [{target: 80, published: 8080, mode: host}]";
        shop.release(&format!("proxy: {{{SERVER}, {port}}}, web: {{{IDLE}}}"))?;

        shop.write(&format!("web: {{image: busybox, command: 'false', {port}}}"))?;
        let plan = shop.developer.ok("smrctl apply . --remove-orphans --dry-run")?.stderr;
        assert!(plan.contains("proxy would stop just before web starts"), "{plan}");

        shop.fails(APPLY, "shop")?;
        shop.serves("8080/hosts", "localhost")
    })
}

#[test]
fn a_database_is_not_scaled_onto_its_own_files() -> Result<()> {
    with_shop(|shop| {
        let services = format!("db: {{{IDLE}, volumes: ['data:/var/lib/mysql']}}");
        let file = format!("name: shop\nservices: {{{services}}}\nvolumes: {{data: }}\n");
        shop.developer.write("compose.yaml", &file)?;
        shop.developer.ok(APPLY)?;

        shop.fails("smrctl scale shop/db 2", "overwrite each other's data")
    })
}

#[test]
fn the_same_apply_repeats_a_migration_that_is_a_service() -> Result<()> {
    with_shop(|shop| {
        shop.write(&format!(
            "db: {{{SERVER}}}, migrate: {{image: busybox, command: wget -qO- db/unlocked, depends_on: [db]}}, \
             web: {{{IDLE}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        ))?;
        shop.fails(APPLY, "migrate")?;
        shop.fails("smrctl rollout status shop/migrate --wait", "has failed")?;

        shop.developer.ok(&format!("smrctl exec shop/db -- touch /etc/unlocked; {APPLY}")).map(drop)
    })
}

#[test]
fn a_rollback_refuses_a_first_release_whose_step_has_failed() -> Result<()> {
    with_shop(|shop| {
        for version in [1, 2] {
            shop.write(&format!(
                "web: {{{IDLE}, environment: {{V: {version}}}, pre_start: [{{command: 'false'}}]}}"
            ))?;
            shop.fails(APPLY, "web-pre-1")?;
        }
        shop.fails("smrctl rollback shop --wait", "has no earlier release that worked")
    })
}

#[test]
fn a_release_continues_after_ctrl_c() -> Result<()> {
    with_shop(|shop| {
        let step = "[sh, -c, 'echo migrating; until wget -qO- db/unlocked; do sleep 1; done']";
        shop.write(&format!(
            "db: {{{SERVER}}}, web: {{{SERVER}, {}, depends_on: [db], pre_start: [{{command: {step}}}]}}",
            route(80)
        ))?;

        let interrupt = format!(
            "{APPLY} 2>~/log & timeout 90 sh -c 'until grep -q migrating ~/log; do sleep 0.2; done'; \
             kill -INT $!; wait $! || {{ cat ~/log >&2; exit 1; }}"
        );
        shop.fails(&interrupt, "`smrctl rollout status shop --wait` follows it")?;

        shop.developer
            .ok("smrctl exec shop/db -- touch /etc/unlocked; smrctl rollout status shop --wait")?;
        shop.serves("80/hosts", "localhost")
    })
}

#[test]
fn a_rollback_restores_source_that_is_mounted_over_the_build() -> Result<()> {
    with_shop(|shop| {
        shop.developer.write("Dockerfile", "FROM busybox\nCOPY app /app\n")?;
        shop.write(&format!(
            "web: {{build: ., command: httpd -f -h /app, stop_signal: SIGKILL, volumes: ['./app:/app'], {}, \
             pre_start: [{{command: grep good /app/index.html}}]}}",
            route(80)
        ))?;

        let ship =
            |page: &str| format!("mkdir -p app; echo {page} >app/index.html; {APPLY} --build");
        shop.developer.ok(&ship("good"))?;
        shop.fails(&ship("bad"), "web-pre-1")?;

        shop.developer.ok("smrctl rollback shop --yes --wait")?;
        shop.serves("80/", "good")
    })
}

#[test]
fn a_new_service_with_the_build_of_a_step_waits_for_that_step() -> Result<()> {
    with_shop(|shop| {
        let built = "build: ., command: sleep 3600, stop_signal: SIGKILL";
        shop.developer.write("Dockerfile", "FROM busybox\nCOPY Dockerfile /\n")?;
        shop.write(&format!(
            "web: {{{built}, pre_start: [{{command: 'false'}}]}}, worker: {{{built}}}"
        ))?;

        shop.fails(&format!("{APPLY} --build"), "web-pre-1")?;
        let replicas = shop.developer.ok("smrctl ps")?.stdout;
        assert!(!replicas.contains("running"), "{replicas}");
        Ok(())
    })
}

#[test]
fn a_wait_outlasts_an_auth_server_that_listens_late() -> Result<()> {
    with_shop(|shop| {
        let late = "image: busybox, command: [sh, -c, 'sleep 12; exec httpd -f -h /etc']";
        shop.release(&format!(
            "auth: {{{late}, stop_signal: SIGKILL, x-routes: [{{host: auth.test, port: 80, tls: 'off'}}]}}, \
             web: {{{SERVER}, x-routes: [{{host: shop.test, port: 80, tls: 'off', \
             forwardAuth: {{url: 'http://auth.test/hosts'}}}}]}}"
        ))?;
        shop.serves("80/hosts", "localhost")
    })
}

#[test]
fn no_source_of_another_application_replaces_or_removes_a_project_of_the_same_name() -> Result<()> {
    with_shop(|shop| {
        for (name, service) in [("blog", "posts"), ("wiki", "pages")] {
            shop.developer.ok(&format!(
                "mkdir -p {name}/deploy && cd {name}
                 echo 'services: {{{service}: {{{IDLE}}}}}' >deploy/compose.yaml
                 tar czf ../{name}.tgz deploy"
            ))?;
        }
        let other = "kind: configuration\nmeta: {group: other, name: a}\nspec: {data: {a: b}}\n";
        shop.developer.write("other.yaml", other)?;
        shop.developer.ok("smrctl apply blog.tgz; cp blog.tgz blog-2.tgz; mkdir deploy")?;

        for source in ["wiki.tgz", "wiki/deploy other.yaml", "- <../wiki/deploy/compose.yaml"] {
            let enter = if source.starts_with('-') { "cd deploy;" } else { "" };
            shop.fails(&format!("{enter} smrctl apply {source}"), "lacks its service `posts`")?;
            shop.fails(&format!("{enter} smrctl remove --volumes {source}"), "the project's data")?;
        }

        // The same application may arrive in any way.
        shop.developer.ok("smrctl apply blog-2.tgz; smrctl apply blog/deploy other.yaml
             (cd deploy; smrctl apply - <../blog/deploy/compose.yaml)
             smrctl remove --volumes blog.tgz")?;
        Ok(())
    })
}
