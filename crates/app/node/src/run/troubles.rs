//! Connects what a node sees on its network and its engine to the troubles that it reports.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use smr_alerts::Observations;
use smr_config::Config;
use smr_control::Control;
use smr_model::{Neighbour, TroubleSubject};
use smr_peer::Peers;
use tokio::sync::watch;

use super::workloads::Workloads;
use crate::{identity::Identity, join::foreign_token};

pub(super) fn report(
    (config, identity): (&Config, &Identity),
    control: &Control,
    peers: &Peers,
    others: smr_runtime::OtherNodes,
    workloads: &Workloads,
) -> BoxFuture<'static, ()> {
    let (engine_troubles, found) = watch::channel(Vec::new());

    let (network, objects) = (workloads.network.shared(), control.clone());
    let watching = smr_runtime::watch_neighbours(Arc::clone(&workloads.engine), move |running| {
        network.set_neighbours(Neighbour::list(running));

        let shadowed = objects.nodes().shadowed_names(running).unwrap_or_default();
        engine_troubles.send_replace([smr_takeover::second_writers(running), shadowed].concat());
    });

    let network = workloads.network.shared();
    let token = observe_join_token(config, identity, control);
    let observe = move || [network.troubles(), found.borrow().clone(), token()].concat();
    let reporting = smr_alerts::report_troubles(control.clone(), peers.clone(), others, observe);

    Box::pin(async move {
        tokio::join!(watching, reporting);
    })
}

/// Examines the join token once, and returns a function that reports a foreign one until it is deleted.
fn observe_join_token(
    config: &Config,
    identity: &Identity,
    control: &Control,
) -> impl Fn() -> Observations + use<> {
    let found = config.cluster.token_file.clone().and_then(|path| {
        let authorities = identity.credentials().authorities().hashes();
        let members = control.nodes().members().unwrap_or_default();
        let apis: Vec<String> = members.into_iter().map(|member| member.api).collect();

        let now = jiff::Timestamp::now();
        let message = foreign_token(&path, &identity.record, (&authorities, &apis), now)?;
        tracing::warn!("{message}");
        Some((path, message))
    });

    move || {
        let present = found.iter().filter(|(path, _)| path.exists());
        present.map(|(_, message)| (TroubleSubject::JoinToken, message.clone())).collect()
    }
}
