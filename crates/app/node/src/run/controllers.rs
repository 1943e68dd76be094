//! Starts the controllers that work while this node is the leader.

use std::{sync::Arc, time::Duration};

use smr_alerts::Alerting;
use smr_cluster_admin::ControlExt as _;
use smr_config::Config;
use smr_control::Control;
use smr_gitops::Gitops;
use smr_leader::Leader;

use crate::{
    cluster::{self, PeerNetwork},
    key_rotation,
    probe::Pings,
    repository, route_certificates,
};

/// Interval for deleting expired tokens, links and certificates.
const EXPIRY_INTERVAL: Duration = Duration::from_mins(15);

/// The leader's controllers from other crates. The APIs use them too, so they are created first.
pub(super) struct Controllers {
    pub(super) gitops: Gitops,
    pub(super) alerting: Alerting,
    /// Public keys, one of which must have signed a pack.
    pub(super) pack_keys: Vec<String>,
}

impl Controllers {
    pub(super) fn new(config: &Config, control: &Control) -> anyhow::Result<Self> {
        let pack_keys = repository::pack_keys(&config.packs)?;
        let gitops = Gitops::new(smr_gitops::Options {
            control: control.clone(),
            dir: config.data.dir.join("gitops"),
            limits: smr_git::Limits {
                bytes: config.gitops.fetch_limit,
                time: config.gitops.fetch_timeout,
            },
            pack_keys: pack_keys.clone(),
        });
        let alerting = Alerting::new(control.clone(), config.alerts.clone());
        Ok(Self { gitops, alerting, pack_keys })
    }

    pub(super) fn start(
        &self,
        config: &Config,
        control: &Control,
        peer_network: &PeerNetwork,
    ) -> Leader {
        let (gitops, alerting) = (self.gitops.clone(), self.alerting.clone());
        let controller: smr_leader::Controller = Arc::new(move |term| {
            let gitops = gitops.clone();
            Box::pin(async move { gitops.run(term).await })
        });
        let alerts: smr_leader::Controller = Arc::new(move |term| {
            let alerting = alerting.clone();
            Box::pin(async move { alerting.run(term).await })
        });
        let certificates = route_certificates::controller(config, control, &peer_network.peers);
        let handle = control.clone();
        let expiry: smr_leader::Controller = Arc::new(move |_| {
            let control = handle.clone();
            Box::pin(async move { control.admin().run_expiry(EXPIRY_INTERVAL).await })
        });
        let handle = control.clone();
        let workers: smr_leader::Controller =
            Arc::new(move |term| Box::pin(key_rotation::lead(handle.clone(), term)));
        Leader::start(smr_leader::Options {
            controllers: vec![
                ("gitops", controller),
                ("alerts", alerts),
                ("certificates", certificates),
                ("expiry", expiry),
                ("workers", workers),
                ("address hook", address_hook(config, control)),
            ],
            control: control.clone(),
            pings: Arc::new(Pings {
                peers: peer_network.peers.clone(),
                dispatcher: peer_network.dispatcher.clone(),
                workers: Arc::default(),
            }),
            settings: cluster::leader_settings(config),
        })
    }
}

fn address_hook(config: &Config, control: &Control) -> smr_leader::Controller {
    let (control, program) = (control.clone(), config.http.address_hook.clone());
    Arc::new(move |term| {
        let (control, program) = (control.clone(), program.clone());
        Box::pin(
            async move { smr_network::run_address_hook(&control, program.as_deref(), term).await },
        )
    })
}
