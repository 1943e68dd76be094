//! Implements `docker swarm init`, `join` and `leave`.
//!
//! Each command changes the node's addresses or its identity, which every component reads once at
//! startup. The change is therefore written to disk, and all components are restarted in the same
//! process. After a crash at any point, a normal start sees either the whole change or none of it.
//!
//! `init` and `join` are provisional (a *trial*) until the node is ready. If the node fails to
//! start, the change is rolled back and the client gets the error.

mod addresses;
mod changes;
mod exchange;
mod file;

use std::time::Duration;

use anyhow::Context as _;
use http::StatusCode;
use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_config::Config;
use smr_control::{Control, Reflector};
use smr_docker_api::{
    MembershipChange, MembershipRequest, SwarmHost, report_ignored, swarm_settings,
};
use smr_keyspace::{AUTHORITIES, MEMBERS, SWARM, TRUST};
use smr_model::{Availability, docker_names::swarm_node_id};
use smr_swarm_spec::node::cluster::Settings;
use smr_wire::NodePatch;
use tokio::sync::mpsc;

use self::file::{SwarmFile, Trial};
pub(crate) use self::{exchange::clean_up_later, file::SWARM_FILE};
use crate::removal;

/// The delay before a step of a CA rotation is retried, for example by a new leader.
const ROTATION_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a response waits for the node to register a new address.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The membership change in progress. It outlives the node's components.
pub(crate) struct Transitions {
    /// The configuration without the overrides from `docker swarm`.
    base: Config,
    /// The request whose client is waiting.
    pending: Option<MembershipRequest>,
    /// Why the pending change was rolled back.
    failure: Option<String>,
    restarts: bool,
}

impl Transitions {
    pub(crate) fn new(base: Config) -> Self {
        Self { base, pending: None, failure: None, restarts: false }
    }

    /// Completes an interrupted change of the data directory, and returns the configuration to run.
    pub(crate) fn resume(&self) -> anyhow::Result<Config> {
        exchange::complete(&self.base)?;
        let file = SwarmFile::load(&self.base.data.dir)?.unwrap_or_default();
        let mut config = addresses::apply(self.base.clone(), file.addresses);
        // The cluster that this node has left still runs these definitions. Applying them here would
        // start a second copy of everything, on the volumes that the node has kept.
        if file.has_left && file.trial.is_none() {
            let sources = (config.gitops.repository.take(), config.bootstrap.manifests.take());
            if !matches!(sources, (None, None)) {
                tracing::warn!(
                    "this node has left its cluster; ignoring `gitops.repository` and `bootstrap.manifests` until \
                     `docker swarm init` or `join`"
                );
            }
        }
        Ok(config)
    }

    /// Removes the containers and networks of the node's previous identities from the host.
    pub(crate) async fn clean_up(&self) -> anyhow::Result<()> {
        exchange::clean_up(&self.base).await
    }

    /// Returns whether the components are stopping for a restart.
    pub(crate) fn continues_after(&self, outcome: &anyhow::Result<()>) -> bool {
        let has_file = || self.base.data.dir.join(SWARM_FILE).exists();
        self.restarts || (outcome.as_ref().is_err_and(removal::is_removed) && has_file())
    }

    /// Has the components start again after they have stopped.
    pub(crate) fn restart(&mut self) {
        self.restarts = true;
    }

    /// Makes a provisional change final once the node is ready, and responds to the waiting client.
    async fn confirm(&mut self, control: &Control) -> anyhow::Result<()> {
        let data = &self.base.data.dir;
        if let Some(file) = SwarmFile::load(data)?.filter(|it| it.trial.is_some()) {
            SwarmFile { trial: None, has_left: false, ..file }.save(data)?;
        }
        let failure = self.failure.take();
        let Some(request) = self.pending.take() else { return Ok(()) };
        let outcome = match failure {
            Some(failure) => Err(failure),
            None => finish(control, &request).await.map_err(|error| error.to_string()),
        };
        match outcome {
            Ok(id) => request.client.succeed(id),
            Err(message) => request.client.fail(StatusCode::INTERNAL_SERVER_ERROR, &message),
        }
        Ok(())
    }

    /// Responds to the client of the previous change, then handles requests one at a time. Returns
    /// when a request requires a restart.
    pub(crate) async fn serve(
        &mut self,
        requests: &mut mpsc::Receiver<MembershipRequest>,
        running: &Config,
        control: &Control,
    ) -> anyhow::Result<()> {
        if self.pending.is_some() {
            // The `docker swarm join` line that `init` prints next has the registered address.
            let registered = address_registered(control, &running.cluster.address);
            let _ = tokio::time::timeout(REGISTRATION_TIMEOUT, registered).await;
        }
        self.confirm(control).await?;
        while let Some(request) = requests.recv().await {
            // Store the request first. A leaving node may learn of its removal and shut down, which
            // drops this future.
            let request = self.pending.insert(request);
            match changes::prepare(&self.base, control, request).await {
                Ok(()) => {
                    let is_init = matches!(request.change, MembershipChange::Init(..));
                    self.restarts = !is_init || self.resume()? != *running;
                    if self.restarts {
                        return Ok(());
                    }
                    self.confirm(control).await?;
                }
                Err((status, error)) => self.fail(status, &error),
            }
        }
        std::future::pending().await
    }

    /// Handles the result after all components have stopped. Returns whether to restart them.
    pub(crate) fn after_stop(&mut self, result: anyhow::Result<()>) -> anyhow::Result<bool> {
        let Err(error) = result else { return Ok(std::mem::take(&mut self.restarts)) };
        let data = &self.base.data.dir;
        match SwarmFile::load(data).ok().flatten() {
            Some(file @ SwarmFile { trial: Some(trial), .. }) => {
                let (undone, advice) = match trial {
                    Trial::Addresses => {
                        (SwarmFile { addresses: None, trial: None, ..file }.save(data), "")
                    }
                    Trial::Membership => (
                        exchange::commit(data, &data.join(&file.previous)),
                        "; if `docker node ls` on a manager lists it, remove it there",
                    ),
                };
                undone.with_context(|| {
                    format!("cannot undo the change after this error: {error:#}")
                })?;
                let failure = format!("{error:#}; the node is as it was before{advice}");
                tracing::error!("{failure}");
                self.failure = Some(failure);
            }
            // Swarm users expect a removed node to accept `docker swarm join`, so keep it running.
            Some(_) if removal::is_removed(&error) => exchange::commit_single_node(&self.base)?,
            _ => {
                self.fail(StatusCode::INTERNAL_SERVER_ERROR, &error);
                return Err(error);
            }
        }
        Ok(true)
    }

    fn fail(&mut self, status: StatusCode, error: &anyhow::Error) {
        if let Some(request) = self.pending.take() {
            request.client.fail(status, &format!("{error:#}"));
        }
    }
}

/// Resolves once this node's member record has the address.
async fn address_registered(control: &Control, address: &str) {
    let id = control.node_id();
    let mut changes = Reflector::new(control.store(), [MEMBERS.key(id).range()]);
    while control.nodes().member(id).is_ok_and(|it| it.is_none_or(|member| member.peer != address))
    {
        changes.changed().await;
    }
}

/// Stores the request's settings other than membership. For `init`, returns the node's id.
async fn finish(
    control: &Control,
    MembershipRequest { change, actor, .. }: &MembershipRequest,
) -> Result<Option<String>, smr_control::Error> {
    let (options, id) = match change {
        MembershipChange::Leave { .. } => return Ok(None),
        MembershipChange::Join(options, ..) => (options, None),
        MembershipChange::Init(options, record) => {
            control.admin().put_swarm(record.clone(), 0, actor, Timestamp::now()).await?;
            (options, Some(swarm_node_id(control.node_name())))
        }
    };
    report_ignored(control, &swarm_settings(), &options.warnings, actor).await;
    if options.availability != Availability::Active {
        let patch = NodePatch { availability: Some(options.availability), ..NodePatch::default() };
        control.admin().patch_node(control.node_name(), &patch, actor).await?;
    }
    Ok(id)
}

/// Resolves with an error if the node has just joined and is taking too long to become ready.
pub(crate) async fn join_timeout(config: &Config) -> anyhow::Error {
    let trial = SwarmFile::load(&config.data.dir).ok().flatten().and_then(|it| it.trial);
    if trial != Some(Trial::Membership) {
        return std::future::pending().await;
    }
    tokio::time::sleep(config.cluster.join_timeout).await;
    anyhow::anyhow!(
        "the cluster admitted this node but did not reach it at `{}` within {} s; check `--advertise-addr` and the \
         firewall",
        config.cluster.address,
        config.cluster.join_timeout.as_secs()
    )
}

/// Returns the settings and request channel that Docker's API needs for `docker swarm`.
pub(crate) fn host(config: &Config, requests: mpsc::Sender<MembershipRequest>) -> SwarmHost {
    let settings = Settings {
        snapshot_every: config.store.snapshot_every,
        heartbeat: config.cluster.heartbeat,
        election_timeout: config.cluster.election_timeout,
        node_lifetime: config.certificates.node,
        subnet_len: config.overlay.subnet_len,
        overlay_port: config.overlay.port,
    };
    SwarmHost { settings, authority_lifetime: config.certificates.authority, requests }
}

/// Applies the swarm's snapshot interval in place of `snapshot_every`. While this node is the leader,
/// also completes a rotation that `docker swarm ca --rotate` has begun.
pub(crate) async fn follow_settings(control: Control, snapshot_every: u64) {
    let ranges = [SWARM.range(), AUTHORITIES.range(), TRUST.range()];
    let mut changes = Reflector::new(control.store(), ranges);
    loop {
        let (record, _) = control.admin().swarm().unwrap_or_default();
        control.store().set_snapshot_interval(record.snapshot_interval.unwrap_or(snapshot_every));
        let is_rotating = record.completes_rotation;
        if control.store().is_leader()
            && let Err(error) = control.admin().advance_swarm_rotation(Timestamp::now()).await
        {
            tracing::info!(%error, "the CA rotation is waiting");
        }
        tokio::select! {
            () = changes.changed() => {}
            () = tokio::time::sleep(ROTATION_RETRY_DELAY), if is_rotating => {}
        }
    }
}
