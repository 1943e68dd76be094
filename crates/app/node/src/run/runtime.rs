//! Assembles the node's implementations of the requests that the keyspace cannot answer.

use std::{path::Path, sync::Arc};

use anyhow::Context as _;
use futures_util::FutureExt as _;
use smr_agent::LocalReplicas;
use smr_config::Config;
use smr_control::{Control, Runtime};
use smr_engine::EngineInfo;
use smr_pki::ensure_private_dir;
use smr_runtime::{
    AllReplicas, LeadersReceivers, LocalUndos, NodeHistory, NodeImages, NodePrograms,
    NodeRepositories, NodeTakeOvers, OtherNodes, PeerImages, RunningNode, UsageSampler,
};
use smr_upgrade::Program;
use tokio::sync::watch;

use super::{controllers::Controllers, workloads::Workloads};
use crate::{cluster::PeerNetwork, identity::Identity, online_backup::OnlineBackups};

pub(super) fn assemble(
    config: &Config,
    (control, local_undos): (&Control, LocalUndos),
    identity: &Arc<Identity>,
    peer_network: &PeerNetwork,
    program: &Arc<Program>,
    Workloads { engine, network, agent, past_logs, disk }: &Workloads,
    Controllers { gitops, alerting, .. }: &Controllers,
    engine_info: watch::Receiver<EngineInfo>,
) -> anyhow::Result<(Runtime, NodeTakeOvers)> {
    let scratch = config.data.dir.join("backup");
    prepare_scratch(&scratch)?;

    let own = Arc::clone(identity);
    let others =
        OtherNodes::new(control.clone(), peer_network.peers.clone(), move || own.credentials());
    let clients = others.clone();
    let clients = move |node| {
        let clients = clients.clone();
        async move { clients.client(node).await.map(|(client, member)| (client, member.name)) }
            .boxed()
    };

    let network_state = network.shared();
    let local = LocalReplicas {
        control: control.clone(),
        engine: Arc::clone(engine),
        debug: agent.debug_log().clone(),
        one_offs: agent.one_offs(),
        past_logs: past_logs.clone(),
    };
    let applied = peer_network.dns_revisions.get().cloned();
    let take_responses =
        move || applied.iter().flat_map(smr_network::AppliedRevisions::take_responses).collect();
    let take_overs = NodeTakeOvers::new(others.clone(), local_undos, &config.data.dir)
        .map_err(anyhow::Error::msg)?;

    let runtime = Runtime {
        take_overs: Arc::new(take_overs.clone()),
        history: Arc::new(NodeHistory::start(
            local.clone(),
            others.clone(),
            config.data.dir.join("audit"),
            take_responses,
        )),
        usage: Arc::new(UsageSampler::new(Arc::clone(engine), others.clone())),
        alerts: Arc::new(LeadersReceivers { own: alerting.clone(), others: others.clone() }),
        repositories: Arc::new(NodeRepositories(gitops.clone())),
        network: network.control(agent, Arc::new(clients)),
        images: Arc::new(NodeImages {
            control: control.clone(),
            engine: Arc::clone(engine),
            disk: disk.clone(),
            others: PeerImages { control: control.clone(), peers: peer_network.peers.clone() },
        }),
        replicas: Arc::new(AllReplicas { others: others.clone(), local }),
        backups: Arc::new(OnlineBackups {
            control: control.clone(),
            identity: Arc::clone(identity),
            scratch,
        }),
        programs: Arc::new(NodePrograms {
            control: control.clone(),
            program: Arc::clone(program),
            others: others.clone(),
        }),
        node: Arc::new(RunningNode {
            control: control.clone(),
            others,
            peers: peer_network.peers.clone(),
            engine_status: agent.engine_status(),
            engine_info,
            container: smr_engine::NodeContainer::own(&config.docker.host),
            disk: agent.disk_space(),
            firewall_problem: Box::new(move || network_state.docker_rules_problem()),
            settled: agent.settled(),
        }),
    };
    gitops.set_images(Arc::clone(&runtime.images));
    Ok((runtime, take_overs))
}

/// Recreates the backup staging directory, discarding leftovers from a crash.
fn prepare_scratch(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir)
            .with_context(|| format!("cannot clear `{}`", dir.display()))?;
    }
    ensure_private_dir(dir)?;
    Ok(())
}
