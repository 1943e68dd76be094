//! Deploys the example, and finds and moves its primary.

use std::{collections::BTreeSet, fs, path::PathBuf, thread};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use smr_integration::{Developer, docker::Container, images, wait};

use super::{servers::Servers, visitors::HOST_NAME};
use crate::{
    bench::{binary, hosts::LIMIT},
    paths,
    run::say,
};

/// The project's name, which begins the names of its containers.
const PROJECT: &str = "survive";

/// The shop with plain PostgreSQL, as an override of the example.
const STANDBY: &str = "services:
  etcd: !reset null
  db: !override
    image: smr-examples/postgres:1
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: '${SHOP_PASSWORD:?}'}
    configs: [{source: table, target: /initdb/table.sql}]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s}
    stop_signal: SIGINT
    volumes: ['db:/var/lib/postgresql/data']
    x-standby: {every: 10s, failoverAfter: 1m}
configs:
  table: {content: 'CREATE TABLE orders (id bigserial PRIMARY KEY, item text NOT NULL)'}
";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Database {
    Members,
    Standby,
}

pub(super) struct Shop<'a> {
    developer: &'a Developer<'a>,
    database: Database,
    release: u32,
}

fn example() -> PathBuf {
    paths::root().join("examples/survive")
}

/// Gives the hosts the images to build on, and a developer on the first host a copy of the example.
pub(super) fn prepare<'rig>(servers: &Servers<'rig>) -> Result<Developer<'rig>> {
    let dockerfile = &fs::read_to_string(example().join("Dockerfile"))?;
    thread::scope(|scope| {
        let hosts = servers.rig.hosts().iter().map(|it| it.docker());
        let import = |docker| scope.spawn(move || images::install_base(docker, dockerfile, &say));
        let imports: Vec<_> = hosts.map(import).collect();
        imports.into_iter().try_for_each(|it| it.join().ok().context("an import panicked")?)
    })?;

    let developer = Developer::new(&servers.rig[1], &binary()?, &servers.cluster[1])?;
    developer.ok(&format!("cp '{}'/* .", example().display()))?;
    developer.write("standby.yaml", STANDBY)?;
    Ok(developer)
}

pub(super) fn remove(developer: &Developer<'_>) -> Result<()> {
    developer.ok(&format!("smrctl remove {PROJECT} --volumes --yes --wait")).map(drop)
}

/// Returns Patroni's `ttl`.
pub(super) fn lock_seconds() -> Result<f64> {
    let settings = fs::read_to_string(example().join("patroni.yml"))?;
    let value = settings.lines().find_map(|it| it.trim().strip_prefix("ttl: "));
    Ok(value.context("`patroni.yml` has no `ttl`")?.parse()?)
}

impl<'a> Shop<'a> {
    pub(super) fn deploy(
        servers: &Servers<'_>,
        developer: &'a Developer<'a>,
        database: Database,
    ) -> Result<Self> {
        if database == Database::Standby {
            servers.rig.hosts().iter().try_for_each(|it| it.image("postgres"))?;
        }
        developer.ok(&format!(
            "printf {HOST_NAME} | smrctl var set {PROJECT} SHOP_HOST
             for name in SHOP ADMIN REPLICATION; do smrctl var set {PROJECT} ${{name}}_PASSWORD --generate; done"
        ))?;

        let shop = Self { developer, database, release: 0 };
        shop.apply("--build").with_context(|| shop.describe())?;
        shop.wait_complete(servers).with_context(|| shop.describe())?;
        Ok(shop)
    }

    /// Returns the state of the cluster, for an error.
    pub(super) fn describe(&self) -> String {
        match self.developer.run("smrctl ps; smrctl volume ls; smrctl status") {
            Ok(output) => format!("{}{}", output.stdout, output.stderr),
            Err(error) => format!("{error:#}"),
        }
    }

    pub(super) fn change_every_service(&mut self, servers: &Servers<'_>) -> Result<()> {
        let ids = || -> Result<BTreeSet<_>> {
            let mut ids = BTreeSet::new();
            for service in ["web", "db", "etcd"] {
                ids.extend(running(servers, service, &json!({}))?.into_iter().map(|(_, it)| it.id));
            }
            Ok(ids)
        };
        let before = ids()?;

        self.release += 1;
        self.apply("")?;
        ensure!(ids()?.is_disjoint(&before), "the apply has not replaced every container");
        Ok(())
    }

    /// Applies the example with a route without TLS, and the release's number in every service.
    fn apply(&self, flags: &str) -> Result<()> {
        let variable = format!("environment: {{RELEASE: '{}'}}", self.release);
        let route = format!("x-routes: !override [{{host: {HOST_NAME}, tls: 'off'}}]");
        let changes = format!(
            "services:\n  web:\n    {variable}\n    {route}\n  db: {{{variable}}}\n  etcd: {{{variable}}}\n"
        );
        self.developer.write("release.yaml", &changes)?;

        let standby = if self.database == Database::Standby { "standby.yaml" } else { "" };
        let files = format!("compose.yaml release.yaml {standby}");
        self.developer.ok(&format!("smrctl apply {files} {flags} --wait --timeout 15m")).map(drop)
    }

    /// Waits until the shop could lose any server again.
    pub(super) fn wait_complete(&self, servers: &Servers<'_>) -> Result<()> {
        let check = || {
            ensure!(running(servers, "web", &json!({}))?.len() == 2, "`web` lacks a replica");
            let (services, count): (&[&str], _) = match self.database {
                Database::Members => (&["db", "etcd"], 3),
                Database::Standby => (&["db"], 1),
            };
            for service in services {
                let healthy = running(servers, service, &json!({"health": ["healthy"]}))?;
                let hosts: BTreeSet<u32> = healthy.iter().map(|(host, _)| *host).collect();
                ensure!(hosts.len() == count, "`{service}` is healthy on the hosts {hosts:?}");
            }
            if self.database == Database::Standby {
                let copies = servers.cluster[1].ok(&["volume", "ls"])?;
                ensure!(copies.contains(" standby "), "no standby:\n{copies}");
            }
            Ok(())
        };
        wait("the shop to be complete", LIMIT, || check().map_err(|error| format!("{error:#}")))
    }

    /// Makes `host` the one that takes the database's writes.
    pub(super) fn move_primary(&self, servers: &Servers<'_>, host: u32) -> Result<()> {
        let mut databases = running(servers, "db", &json!({}))?.into_iter();
        match (self.database, databases.find(|(at, _)| *at == host)) {
            (Database::Members, member) => {
                let (_, member) = member.with_context(|| format!("host {host} has no member"))?;
                switch_over(servers, host, &member)?;
            }
            (Database::Standby, Some(_)) => {}
            (Database::Standby, None) => {
                self.developer.ok(&format!("smrctl volume move {PROJECT}/db n{host} --wait"))?;
            }
        }
        self.wait_complete(servers)
    }
}

/// Returns once `member` is the primary, and both others confirm its commits. Docker's health lags
/// too far behind to show that.
fn switch_over(servers: &Servers<'_>, host: u32, member: &Container) -> Result<()> {
    let run = |script: &str| servers.rig[host].docker().exec(&member.id, &["sh", "-c", script]);
    let switched = run(
        "curl -fs localhost:8008/primary || patronictl switchover --force --candidate $PATRONI_NAME",
    )?;
    ensure!(switched.code == 0, "cannot switch over: {}", switched.output);

    wait("the switchover", LIMIT, || {
        let state = run("curl -fs localhost:8008/primary").map_err(|error| format!("{error:#}"))?;
        let primary: Value = serde_json::from_str(&state.output).unwrap_or_default();
        let followers = primary["replication"].as_array().into_iter().flatten();
        let voters = followers.filter(|it| it["sync_state"] == "quorum").count();
        if voters == 2 { Ok(()) } else { Err(format!("{}{}", switched.output, state.output)) }
    })
}

/// Returns the running containers of a service that pass Docker's `filters`, each with its host.
fn running(servers: &Servers<'_>, service: &str, filters: &Value) -> Result<Vec<(u32, Container)>> {
    // The name of a container that copies a volume begins like that of its replica.
    let prefix = format!("{PROJECT}-{service}-");
    let is_replica = |it: &Container| {
        let index = it.name.strip_prefix(&prefix).and_then(|it| it.parse::<u32>().ok());
        index.is_some() && it.state == "running"
    };

    let mut found = Vec::new();
    for host in servers.rig.hosts() {
        let containers = host.docker().containers(filters)?.into_iter().filter(is_replica);
        found.extend(containers.map(|it| (host.number(), it)));
    }
    Ok(found)
}
