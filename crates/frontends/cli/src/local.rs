//! The local node as a cluster member: its name, its API client, draining and readiness.

use std::{collections::BTreeSet, fs, time::Duration};

use serde::Deserialize;
use smr_cli_runtime::{args::LocalNodeArgs, error::Error, settings::Settings};
use smr_client::{Client, Options};
use smr_config::Config;
use smr_ctl::nodes;
use smr_model::{Availability, Health};
use smr_pki::ContextStore;
use smr_wire::{NodePatch, NodeView};
use tokio::time::Instant;

use super::node;

/// Retry interval while the cluster cannot accept writes.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Poll interval for the readiness of a node that was just started.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The node's identity file in its data directory.
const IDENTITY_FILE: &str = "node.json";

/// The local node.
pub(crate) struct LocalNode {
    /// The configuration from the file, without the flags that the node was started with.
    pub config: Config,
    /// The node's name in the cluster.
    pub name: String,
}

impl LocalNode {
    /// Identifies the node by the arguments, its identity file or its configuration, in that order.
    pub(crate) fn find(settings: &Settings, args: &LocalNodeArgs) -> Result<Self, Error> {
        let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
        let name = args.node.clone().unwrap_or_else(|| recorded_name(&config));
        Ok(Self { config, name })
    }

    /// Identifies the node that uses `config`.
    pub(crate) fn from_config(config: Config) -> Self {
        let name = recorded_name(&config);
        Self { config, name }
    }

    /// Creates a client from the explicitly selected context, the node's own context or the active
    /// one, in that order.
    pub(crate) fn client(&self, settings: &Settings) -> Result<Client, Error> {
        match settings.context {
            None => self.own_client().map_or_else(|| settings.node_client(), Ok),
            Some(_) => settings.node_client(),
        }
    }

    /// Creates a client from the context that the node wrote, if there is one.
    pub(crate) fn own_client(&self) -> Option<Client> {
        let context = ContextStore::open(&self.config.contexts.dir).get(&self.name).ok()?;
        Client::new(&context, Options::default()).ok()
    }

    /// Drains the node if another node can take its replicas, and prints a note otherwise. With
    /// `stop`, also stops replicas that cannot run elsewhere. Returns whether the node was drained.
    pub(crate) async fn drain(
        &self,
        settings: &Settings,
        stop: bool,
        timeout: Duration,
    ) -> Result<bool, Error> {
        let client = self.client(settings)?;
        let others = client.nodes().await?.items;
        if !others.iter().any(|other| can_take_over(other, &self.name)) {
            settings.printer.note(
                "note: no other node can take over the replicas, so none are moved; containers keep running",
            );
            return Ok(false);
        }
        settings.printer.note(format_args!("draining node {}", self.name));
        let (_, moved) = nodes::drain(settings, &client, &self.name, stop, Some(timeout)).await?;
        let moved = moved.map(|moved| moved.to_string()).unwrap_or_default();
        settings.printer.note(format_args!("node {} is drained{moved}", self.name));
        Ok(true)
    }

    /// Reactivates the node, retrying until the cluster accepts writes.
    pub(crate) async fn activate(
        &self,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<(), Error> {
        let client = self.client(settings)?;
        let patch = NodePatch { availability: Some(Availability::Active), ..NodePatch::default() };
        let deadline = Instant::now() + timeout;
        loop {
            match client.patch_node(&self.name, &patch).await {
                Err(err) if err.is_transient() && Instant::now() + RETRY_DELAY < deadline => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => {
                    result?;
                    settings.printer.note(format_args!("node {} is active again", self.name));
                    return Ok(());
                }
            }
        }
    }

    /// Waits until the cluster considers the node ready. Anything applied before that is scheduled
    /// only on other nodes.
    ///
    /// The node is already running, so a failure is only a warning. Without a quorum this does not
    /// wait at all, because the same script may be about to start the next node.
    pub(crate) async fn wait_until_ready(&self, settings: &Settings, timeout: Duration) {
        let Some(client) = self.own_client() else { return };
        let deadline = Instant::now() + timeout;
        let why = loop {
            let health = match tokio::time::timeout_at(deadline, client.node(&self.name)).await {
                Ok(Ok(view)) => view.health,
                Ok(Err(err)) => break err.to_string(),
                Err(_) => break "the cluster is not responding".to_owned(),
            };
            match health {
                Some(health) if health.state == Health::Ready => return,
                Some(health) if health.is_down_by_engine() => break health.message,
                health if Instant::now() + READY_POLL_INTERVAL >= deadline => {
                    break health.map_or_else(
                        || "the leader has not heard from it".to_owned(),
                        |it| it.message,
                    );
                }
                _ => tokio::time::sleep(READY_POLL_INTERVAL).await,
            }
        };
        settings
            .printer
            .note(format_args!("warning: the node is running but not schedulable yet: {why}"));
    }

    /// Returns the node's failing health checks, or none if it does not respond.
    pub(crate) async fn failing_checks(&self, settings: &Settings) -> BTreeSet<String> {
        match async { Ok::<_, Error>(self.client(settings)?.health().await?) }.await {
            Ok(health) => failing_check_names(&health),
            Err(_) => BTreeSet::new(),
        }
    }

    /// Waits until the node responds and no health check fails other than those in `failing_before`.
    pub(crate) async fn wait_until_healthy(
        &self,
        settings: &Settings,
        failing_before: &BTreeSet<String>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let response = async { Ok::<_, Error>(self.client(settings)?.health().await?) }.await;
            match response {
                Ok(health) if failing_check_names(&health).is_subset(failing_before) => {
                    return Ok(());
                }
                response if Instant::now() + RETRY_DELAY >= deadline => {
                    return Err(response.err().unwrap_or(Error::Unhealthy));
                }
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Returns the names of the failing health checks.
fn failing_check_names(health: &smr_wire::Health) -> BTreeSet<String> {
    let failing = health.checks.iter().filter(|check| !check.ok);
    failing.map(|check| check.name.clone()).collect()
}

/// Returns whether `other` could take over the replicas of node `name`.
fn can_take_over(other: &NodeView, name: &str) -> bool {
    let is_down = other.health.as_ref().is_some_and(|health| health.state == Health::Down);
    other.status.name != name
        && other.member.is_some()
        && other.availability == Availability::Active
        && !is_down
        && !other.status.version.is_empty()
}

/// Returns the node's recorded name. The cluster may have assigned a name other than the configured
/// one.
pub(crate) fn recorded_name(config: &Config) -> String {
    #[derive(Deserialize)]
    struct Record {
        name: String,
    }
    let record = fs::read(config.data.dir.join(IDENTITY_FILE)).ok();
    let record = record.and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok());
    record.map_or_else(|| config.node.name.clone(), |record| record.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeView {
        let time = "2026-01-31T10:00:00Z";
        serde_json::from_value(serde_json::json!({
            "id": 2, "name": name, "addresses": [], "version": "0.1.0", "engine": "",
            "engineReady": true, "os": "", "kernel": "", "arch": "", "cpus": 1, "memory": 1,
            "labels": {}, "startedAt": time,
            "member": { "id": 2, "name": name, "peer": "a:1", "joined": time },
            "health": { "state": "ready", "since": time },
        }))
        .unwrap()
    }

    #[test]
    fn failover_uses_only_another_working_node() {
        assert!(can_take_over(&node("b"), "a"));
        assert!(!can_take_over(&node("a"), "a"), "itself");
        let changed = |change: fn(&mut NodeView)| {
            let mut view = node("b");
            change(&mut view);
            view
        };
        let unfit: [fn(&mut NodeView); 4] = [
            |view| view.availability = Availability::Pause,
            |view| view.health.as_mut().unwrap().state = Health::Down,
            |view| view.status.version.clear(),
            |view| view.member = None,
        ];
        for change in unfit {
            assert!(!can_take_over(&changed(change), "a"));
        }
    }

    #[test]
    fn the_node_name_comes_from_the_identity_file() {
        let dir = tempfile::tempdir().unwrap();
        let host = smr_config::Host { hostname: "host".to_owned(), home: dir.path().to_owned() };
        let mut config = Config::defaults(&host);
        config.data.dir = dir.path().to_owned();
        assert_eq!(recorded_name(&config), "host");
        fs::write(dir.path().join(IDENTITY_FILE), r#"{"id":3,"name":"node-3","epoch":1}"#).unwrap();
        assert_eq!(recorded_name(&config), "node-3");
        fs::write(dir.path().join(IDENTITY_FILE), "{").unwrap();
        assert_eq!(recorded_name(&config), "host");
    }
}
