//! The first start after a restore or recovery.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_cluster_admin::{ControlExt as _, MemberFacts};
use smr_config::Config;
use smr_control::{Actor, Control};
use smr_keyspace::{HEALTH, REJOINING};
use smr_model::{DownCause, Health, NodeHealth};

use crate::{cluster::PeerNetwork, data_dir::NodeRecord};

/// Makes this node the only manager, because former ones that return have a divergent history. Then waits a
/// while for the restricted workers to say where the data is.
pub(crate) async fn become_sole_manager(
    config: &Config,
    record: &NodeRecord,
    control: &Control,
    facts: &MemberFacts,
    network: &PeerNetwork,
) -> anyhow::Result<()> {
    let actor = Actor::node(control.node_name());
    let now = Timestamp::now();
    let without = record.restored_without.as_deref().unwrap_or_default();
    control.admin().force_new_cluster(facts, without, &actor, now).await?;
    network.membership.refresh(control)?;
    let certificates = control.admin().certificates(now).await.unwrap_or_default().items;
    for it in certificates.iter().filter(|it| it.revoked == Some(now)) {
        tracing::warn!(
            serial = it.serial,
            name = it.name,
            reason = it.reason,
            "certificate revoked"
        );
    }
    if record.restored_without.is_some() {
        crate::local_data::adopt(config, control).await?;
    }
    let workers: BTreeSet<u64> = control.keys(&REJOINING)?.into_iter().collect();
    if !workers.is_empty() {
        if record.restored_without.is_some() {
            control
                .data()
                .store_decision("copies", |plan| plan.preserve_own_copies(&workers))
                .await?;
        }
        tracing::info!(count = workers.len(), "waiting for the workers to report their data");
        for worker in network.dispatcher.collect_reports(&workers).await {
            // The restored state has it as ready, so its replicas would seem to run.
            let message = "has not followed the restored or recovered manager".to_owned();
            let health = NodeHealth {
                state: Health::Down,
                since: Timestamp::now(),
                cause: Some(DownCause::Silence),
                message,
            };
            control.write(vec![HEALTH.key(worker).put(&health)]).await?;
            let name = control.data().data_plan().node_name(worker);
            tracing::warn!(
                name,
                "a worker is off, or still has its managers; continuing without it"
            );
        }
    }
    if let Some(record) = NodeRecord::load(&config.data.dir)? {
        NodeRecord { alone: false, restored_without: None, ..record }.save(&config.data.dir)?;
    }
    tracing::warn!("this node continues as the only manager of the cluster");
    Ok(())
}
