//! Tries a restore: verifies the repository, restores the latest backup into scratch volumes, and
//! starts the replica's image on them.

use std::time::Duration;

use futures_util::StreamExt as _;
use smr_backups::{CACHE, data_path};
use smr_engine::{Container, Health, LogRequest};
use smr_model::{
    EngineSpec, Mount, MountKind, Snapshot,
    spec::{BackupMode, EngineOptions},
};
use smr_reconcile::{OneOff, ProbeCheck};
use tokio::time::{Instant, sleep};

use super::{Operation, POLL_INTERVAL, Step, failed, words};
use crate::{helpers::LABEL, one_offs::PROCESS_TOKEN};

/// How long a container may take to become ready.
pub(super) const START_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a container without any check must keep running.
const SURVIVAL_TIME: Duration = Duration::from_secs(10);
/// How long a container that is ready may take to pass `command`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The space that a check leaves free.
const RESERVE: u64 = 256 << 20;

impl Operation<'_> {
    pub(super) async fn check(&self) -> Step<Snapshot> {
        let (replica, mounts) = self.replica_data().await?;
        let scratch = mounts.iter().map(|it| data_path(&it.target)).collect();
        let helper = self.start_helper(Vec::new(), Some(&replica), scratch).await?;
        let listing = self.open_repository(false).await?;
        let snapshot =
            listing.latest(&self.series).ok_or("the replica has no complete backup yet")?;
        let (view, is_dump) = (snapshot.view(), snapshot.view().mode == BackupMode::Dump);
        self.enter("verifying the repository");
        self.restic(&words("check")).await?;
        self.check_space(view.bytes).await?;
        if !is_dump {
            self.copy_back(snapshot).await?;
        }
        let done = format!("snapshot {} was restored", view.id);
        // It would do its work, and exit.
        if replica.target.rendered.is_scheduled {
            self.enter(&done);
            return Ok(view);
        }
        self.enter("starting the image on the restored data");
        let spec = trial_spec(&replica, &helper, self.container_name("trial"), is_dump);
        let trial =
            self.jobs.runner.create_from(self.replica, &replica, &spec, &PROCESS_TOKEN).await;
        let (id, mask) = (
            trial.map_err(|it| replica.target.rendered.mask.own(&it.message))?.id,
            &replica.target.rendered.mask,
        );
        self.jobs.engine.start(&id).await.map_err(|it| mask.own(&failed(&it)))?;
        if let Err(why) = self.wait_until_ready(&replica, &id).await {
            self.copy_log(&id).await;
            return Err(why);
        }
        if is_dump {
            self.load(&id, snapshot).await?;
        }
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        while let Err(why) = self.run_hook("`check.command`", &id, &self.backup.check.command).await
        {
            if Instant::now() > deadline {
                return Err(mask.hide(&why).0);
            }
            sleep(POLL_INTERVAL * 20).await;
        }
        self.enter(&format!("{done}, and the image runs on it"));
        Ok(view)
    }

    /// Adds the last lines of a container to the log.
    async fn copy_log(&self, id: &str) {
        let request = LogRequest { tail: Some(50), ..LogRequest::default() };
        let Ok(mut chunks) = self.jobs.engine.logs(id, request).await else { return };
        while let Some(Ok(chunk)) = chunks.next().await {
            self.note(chunk.channel, String::from_utf8_lossy(&chunk.bytes).trim_end());
        }
    }

    /// A check must not fill the disk under the running services.
    async fn check_space(&self, bytes: u64) -> Step {
        let line = self.in_helper(&words(&format!("df -Pk {CACHE}"))).await?;
        let free = line.split_whitespace().rev().nth(2).and_then(|it| it.parse::<u64>().ok());
        let (free, needed) = (
            free.ok_or("cannot read the free space")?.saturating_mul(1024),
            bytes.saturating_add(bytes / 10 + RESERVE),
        );
        if free < needed {
            return Err(format!(
                "a test restore needs {} MB, but the node has {} MB free",
                needed / 1_000_000,
                free / 1_000_000
            ));
        }
        Ok(())
    }

    /// Runs those readiness probes that need no network.
    async fn wait_until_ready(&self, replica: &OneOff, id: &str) -> Step {
        let (engine, since) = (&self.jobs.engine, Instant::now());
        let probes = &replica.target.rendered.readiness;
        loop {
            let container = engine.inspect(id).await.map_err(|it| failed(&it))?;
            let container = container.ok_or("the container of the check was removed")?;
            if !container.is_running() {
                let code = container.exit_code.unwrap_or_default();
                return Err(format!(
                    "on the restored data and without a network, the image exited with code {code}"
                ));
            }
            let mut results = Vec::new();
            for probe in probes {
                match &probe.check {
                    ProbeCheck::Command(command) => {
                        let outcome = engine.exec_check(id, command, probe.timeout).await;
                        results.push(outcome.is_ok_and(|it| it.exit_code == 0));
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
                return Err("on the restored data, the image did not become ready".to_owned());
            }
            sleep(POLL_INTERVAL * 5).await;
        }
    }
}

/// Returns the replica's container with scratch volumes, and no way to reach anything that is in use.
fn trial_spec(replica: &OneOff, helper: &Container, name: String, is_empty: bool) -> EngineSpec {
    let scratch = |mount: &Mount| {
        let path = data_path(&mount.target);
        let volume =
            helper.mounts.iter().find(|it| it.target == path && it.kind == MountKind::Volume);
        let (source, target) = (volume.map(|it| it.source.clone()), mount.target.clone());
        // A read-only file may be its configuration. A socket would reach what is in use.
        let is_harmless =
            mount.kind == MountKind::Tmpfs || (mount.read_only && !mount.source.contains(".sock"));
        let copy = source.map(|source| Mount {
            kind: MountKind::Volume,
            source,
            target,
            no_copy: !is_empty,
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
