//! Tries a restore: verifies the repository, restores the latest backup into scratch volumes, and
//! starts the replica's image on them.

use std::time::Duration;

use futures_util::StreamExt as _;
use smr_backups::{CACHE, data_path};
use smr_engine::{Container, Health, LogRequest};
use smr_model::{EngineSpec, Mount, MountKind, Snapshot, spec::EngineOptions};
use smr_operations::Failure;
use smr_reconcile::{ContainerKind, OneOff, ProbeCheck};
use tokio::time::{Instant, sleep};

use super::{
    Backups, Result, action_failed, engine_failed, hooks::START_TIMEOUT, snapshot::OpenSnapshot,
    words,
};
use crate::{helpers::LABEL, one_offs::PROCESS_TOKEN};

/// The time between two probes of the container.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a container without any check must keep running.
const SURVIVAL_TIME: Duration = Duration::from_secs(10);
/// How long a container that is ready may take to pass `command`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The space that a check leaves free.
const RESERVE: u64 = 256 << 20;

impl Backups<'_> {
    pub(crate) async fn check(&self) -> Result<Snapshot> {
        let (replica, mounts) = self.replica_data(ContainerKind::Reader).await?;
        let snapshot = &self.open_snapshot(None).await?;
        let view = snapshot.listed.view();
        // Single files go into the volume at `/data`, and so do the volumes that a release has dropped.
        let directories = mounts.iter().filter(|mount| !snapshot.is_file(mount));
        let scratch = directories.map(|mount| data_path(&mount.target)).chain(["/data".to_owned()]);
        let helper = self.start_helper(Vec::new(), Some(&replica), scratch.collect()).await?;
        self.work.begin_step("verifying the repository");
        self.restic(&words("check --no-lock")).await?;
        self.check_space(view.bytes).await?;
        let is_dump = snapshot.is_dump();
        if !is_dump {
            self.copy_back(snapshot, Vec::new()).await?;
        }
        let done = format!("snapshot {} was restored", view.id);
        // The image of a scheduled job would do its work and exit, so it is not started.
        if replica.target.rendered.is_scheduled {
            self.work.begin_step(&done);
            return Ok(view);
        }
        self.work.begin_step("starting the image on the restored data");
        let spec = trial_spec(&replica, &helper, self.work.container_name("trial"), snapshot);
        let trial = self
            .work
            .jobs
            .runner
            .create_from(self.work.replica, &replica, &spec, &PROCESS_TOKEN)
            .await;
        let id = trial.map_err(action_failed)?.id;
        self.work.jobs.engine.start(&id).await.map_err(engine_failed)?;
        if let Err(why) = self.wait_until_ready(&replica, &id).await {
            self.copy_log(&id).await;
            return Err(why);
        }
        if is_dump {
            self.load(&id, snapshot).await?;
        }
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        while let Err(why) =
            self.work.run_hook("`check.command`", &id, &self.settings.check.command).await
        {
            if Instant::now() > deadline {
                return Err(why);
            }
            sleep(PROBE_INTERVAL * 4).await;
        }
        self.work.begin_step(&format!("{done}, and the image runs on it"));
        Ok(view)
    }

    /// Adds the last lines of a container to the log.
    async fn copy_log(&self, id: &str) {
        let request = LogRequest { tail: Some(50), ..LogRequest::default() };
        let Ok(mut chunks) = self.work.jobs.engine.logs(id, request).await else { return };
        while let Some(Ok(chunk)) = chunks.next().await {
            self.work.log_output(chunk.channel, String::from_utf8_lossy(&chunk.bytes).trim_end());
        }
    }

    /// A check must not fill the disk under the running services.
    async fn check_space(&self, bytes: u64) -> Result {
        let line = self.in_helper(&words(&format!("df -Pk {CACHE}"))).await?;
        let free = line
            .split_whitespace()
            .rev()
            .nth(2)
            .and_then(|kilobytes| kilobytes.parse::<u64>().ok());
        let free = free.ok_or(Failure::SpaceUnknown)?.saturating_mul(1024);
        let needed = bytes.saturating_add(bytes / 10 + RESERVE);
        if free < needed {
            return Err(Failure::NoSpace { needed, free });
        }
        Ok(())
    }

    /// Runs those readiness probes that need no network.
    async fn wait_until_ready(&self, replica: &OneOff, id: &str) -> Result {
        let engine = &self.work.jobs.engine;
        let since = Instant::now();
        let probes = &replica.target.rendered.readiness;
        loop {
            let container = engine.inspect(id).await.map_err(engine_failed)?;
            let container = container.ok_or(Failure::HelperGone)?;
            if !container.is_running() {
                return Err(Failure::TrialExited(container.exit_code.unwrap_or_default()));
            }
            let mut results = Vec::new();
            for probe in probes {
                match &probe.check {
                    ProbeCheck::Command(command) => {
                        let outcome = engine.exec_check(id, command, probe.timeout).await;
                        results.push(outcome.is_ok_and(|outcome| outcome.exit_code == 0));
                    }
                    ProbeCheck::Healthcheck => results.push(container.health == Health::Healthy),
                    ProbeCheck::Url { .. } | ProbeCheck::Tcp(_) => {}
                }
            }
            if results.iter().all(|it| *it)
                && (!results.is_empty() || since.elapsed() > SURVIVAL_TIME)
            {
                return Ok(());
            }
            if since.elapsed() > START_TIMEOUT {
                return Err(Failure::TrialNotReady);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Returns the replica's container with scratch volumes, and no way to reach anything that is in use.
fn trial_spec(
    replica: &OneOff,
    helper: &Container,
    name: String,
    snapshot: &OpenSnapshot,
) -> EngineSpec {
    let scratch = |mount: &Mount| {
        let path = data_path(&mount.target);
        let (root, subdirectory) = match path.rsplit_once('/') {
            Some(parts) if snapshot.is_file(mount) => parts,
            _ => (path.as_str(), ""),
        };
        let volume = helper
            .mounts
            .iter()
            .find(|scratch| scratch.target == root && scratch.kind == MountKind::Volume);
        let source = volume.map(|it| it.source.clone());
        let target = mount.target.clone();
        // A read-only file may be its configuration. A socket would reach what is in use.
        let is_harmless =
            mount.kind == MountKind::Tmpfs || (mount.read_only && !mount.source.contains(".sock"));
        let copy = source.map(|source| Mount {
            kind: MountKind::Volume,
            source,
            target,
            subdirectory: subdirectory.to_owned(),
            no_copy: snapshot.volumes.contains(&path),
            ..Mount::default()
        });
        copy.or_else(|| is_harmless.then(|| mount.clone()))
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
        mounts: replica.spec.mounts.iter().filter_map(scratch).collect(),
        network_mode: "none".to_owned(),
        networks: Vec::new(),
        sysctls: Default::default(),
        devices: Vec::new(),
        privileged: false,
        seeds: Vec::new(),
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
