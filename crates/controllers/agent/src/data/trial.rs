//! The *trial*: the replica's container without a network, in which data is checked or a dump is loaded.

use std::time::Duration;

use futures_util::StreamExt as _;
use smr_backups::{SCRATCH, data_path, has_public_listener};
use smr_engine::{Container, Health, LogRequest};
use smr_model::{EngineSpec, Mount, MountKind, spec::EngineOptions};
use smr_operations::Failure;
use smr_reconcile::{OneOff, ProbeCheck};
use tokio::time::{Instant, sleep};

use super::{Backups, Result, action_failed, engine_failed, hooks::START_TIMEOUT, words};
use crate::{helpers::LABEL, one_offs::PROCESS_TOKEN};

/// The time between two probes of the container.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a container without any check must keep running.
const SURVIVAL_TIME: Duration = Duration::from_secs(10);
/// After this, an image that exposes a port is taken to serve only locally.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns where the helper has the scratch copy of a mount.
pub(super) fn scratch_path(mount: &Mount) -> String {
    format!("{SCRATCH}{}", data_path(&mount.target))
}

impl Backups<'_> {
    /// Starts the helper with `own_mounts`, and with an empty scratch volume for each of the replica's `mounts`.
    /// Returns those as the trial mounts them.
    pub(super) async fn start_helper_with_scratch(
        &self,
        own_mounts: Vec<Mount>,
        replica: &OneOff,
        mounts: &[Mount],
        is_file: impl Fn(&Mount) -> bool,
    ) -> Result<Vec<Mount>> {
        // Single files go into the outer volume, and so do the volumes that a release has dropped.
        let directories = mounts.iter().filter(|mount| !is_file(mount)).map(scratch_path);
        let paths = directories.chain([SCRATCH.to_owned()]).collect();
        let helper = self.start_helper(own_mounts, Some(replica), paths).await?;
        let volume_at = |path: &str| {
            helper.mounts.iter().find(|it| it.target == path).map(|it| it.source.clone())
        };
        let outer = volume_at(SCRATCH).ok_or(Failure::HelperGone)?;
        let outer = self.work.jobs.engine.volume(&outer).await.map_err(engine_failed)?;
        let outer = outer.ok_or(Failure::HelperGone)?.mount_point;
        let scratch = |mount: &Mount| {
            let target = mount.target.clone();
            match volume_at(&scratch_path(mount)) {
                Some(source) => {
                    // The engine copies the image's files into an empty volume, but not into a host path.
                    let no_copy = mount.no_copy || mount.kind == MountKind::Bind;
                    Mount { kind: MountKind::Volume, source, target, no_copy, ..Mount::default() }
                }
                None => {
                    let source = format!("{outer}{}", data_path(&target));
                    Mount { kind: MountKind::Bind, source, target, ..Mount::default() }
                }
            }
        };
        Ok(mounts.iter().map(scratch).collect())
    }

    /// Starts the trial with these mounts in place of the replica's data. Returns its id once it is ready.
    pub(super) async fn start_trial(&self, replica: &OneOff, mounts: &[Mount]) -> Result<String> {
        let work = self.work;
        work.begin_step("starting the image without a network");
        let spec = trial_spec(replica, mounts, work.container_name("trial"));
        let trial =
            work.jobs.runner.create_from(work.replica, replica, &spec, &PROCESS_TOKEN).await;
        let id = trial.map_err(action_failed)?.id;
        work.jobs.engine.start(&id).await.map_err(engine_failed)?;
        if let Err(failure) = self.wait_until_ready(replica, &id).await {
            self.copy_log(&id).await;
            return Err(failure);
        }
        Ok(id)
    }

    /// Adds the last lines of a container to the log.
    async fn copy_log(&self, id: &str) {
        let request = LogRequest { tail: Some(50), ..LogRequest::default() };
        let Ok(mut chunks) = self.work.jobs.engine.logs(id, request).await else { return };
        while let Some(Ok(chunk)) = chunks.next().await {
            self.work.log_output(chunk.channel, String::from_utf8_lossy(&chunk.bytes).trim_end());
        }
    }

    /// Waits until a container of the replica can load a dump.
    pub(super) async fn wait_until_ready(&self, replica: &OneOff, id: &str) -> Result {
        let started = Instant::now();
        let mut listening_since = None;
        while started.elapsed() < START_TIMEOUT {
            let container = self.work.jobs.engine.inspect(id).await.map_err(engine_failed)?;
            let container = container.ok_or(Failure::HelperGone)?;
            if !container.is_running() {
                return Err(Failure::TrialExited(container.exit_code.unwrap_or_default()));
            }
            if listening_since.is_none()
                && (started.elapsed() > LISTEN_TIMEOUT || self.may_be_listening(&container).await)
            {
                listening_since = Some(Instant::now());
            }
            if let Some(since) = listening_since
                && self.probe(replica, &container).await.unwrap_or(since.elapsed() > SURVIVAL_TIME)
            {
                return Ok(());
            }
            sleep(PROBE_INTERVAL).await;
        }
        Err(Failure::TrialNotReady)
    }

    /// Returns `false` only if the image is a server, and is seen not to listen yet.
    async fn may_be_listening(&self, container: &Container) -> bool {
        if !container.exposes_tcp {
            return true;
        }
        let read = words("cat /proc/net/tcp /proc/net/tcp6");
        let sockets = self.work.jobs.engine.exec_check(&container.id, &read, SURVIVAL_TIME).await;
        sockets.is_ok_and(|it| {
            smr_operations::NOT_STARTED.contains(&it.exit_code) || has_public_listener(&it.output)
        })
    }

    /// Runs the readiness probes that need no network, and returns whether all pass, if there are any.
    async fn probe(&self, replica: &OneOff, container: &Container) -> Option<bool> {
        let mut results = Vec::new();
        for probe in &replica.target.rendered.readiness {
            match &probe.check {
                ProbeCheck::Command(command) => {
                    let outcome = self
                        .work
                        .jobs
                        .engine
                        .exec_check(&container.id, command, probe.timeout)
                        .await;
                    results.push(outcome.is_ok_and(|outcome| outcome.exit_code == 0));
                }
                ProbeCheck::Healthcheck => results.push(container.health == Health::Healthy),
                ProbeCheck::Url { .. } | ProbeCheck::Tcp(_) => {}
            }
        }
        results.into_iter().reduce(|all, passes| all && passes)
    }
}

/// Returns the replica's container with these mounts for its data, and no way to reach anything else that is in use.
fn trial_spec(replica: &OneOff, data: &[Mount], name: String) -> EngineSpec {
    let replacement = |mount: &Mount| {
        // A read-only file may be its configuration. A socket would reach what is in use.
        let is_harmless =
            mount.kind == MountKind::Tmpfs || (mount.read_only && !mount.source.contains(".sock"));
        data.iter().find(|it| it.target == mount.target).or(is_harmless.then_some(mount)).cloned()
    };
    let EngineOptions {
        hostname,
        security_opt,
        shm_size,
        tty,
        stdin_open,
        userns_mode,
        runtime,
        ..
    } = replica.spec.options.clone();
    EngineSpec {
        name,
        labels: [(LABEL.to_owned(), String::new())].into(),
        mounts: replica.spec.mounts.iter().filter_map(replacement).collect(),
        network_mode: "none".to_owned(),
        networks: Vec::new(),
        sysctls: Default::default(),
        devices: Vec::new(),
        privileged: false,
        originals: Default::default(),
        logging: None,
        healthcheck: replica.target.rendered.main.healthcheck.clone(),
        options: EngineOptions {
            hostname,
            security_opt,
            shm_size,
            tty,
            stdin_open,
            userns_mode,
            runtime,
            ..EngineOptions::default()
        },
        ..replica.spec.clone()
    }
}
