//! The containers of an operation: the helper with restic, and a marker that lists what is paused.

use std::time::Duration;

use smr_backups::{CACHE, SETUP};
use smr_engine::{Container, ContainerEngine, Error, Ownership, Role};
use smr_model::{EngineSpec, Mount, MountKind, spec::EngineOptions};
use smr_reconcile::{Action, OneOff};

use super::{Operation, POLL_INTERVAL, Step, failed, words};
use crate::{convert::error_chain, one_offs::PROCESS_TOKEN};

/// The label of all containers of an operation. Its value lists the containers to unpause.
pub(super) const LABEL: &str = "smr.operation";
/// How long restic gets to remove its locks.
const INTERRUPT: &str =
    "kill -INT -1; for i in $(seq 50); do pidof restic || break; sleep 0.1; done";

pub(crate) fn is_helper(container: &Container) -> bool {
    container.labels.contains_key(LABEL)
        && container.ownership.as_ref().is_some_and(|it| it.role == Role::OneOff)
}

/// Unpauses what these containers list, and removes them.
pub(crate) async fn remove_helpers(
    engine: &dyn ContainerEngine,
    mut helpers: Vec<Container>,
) -> Result<(), Error> {
    for id in
        helpers.iter().filter_map(|it| it.labels.get(LABEL)).flat_map(|it| it.split_whitespace())
    {
        engine.set_paused(id, false).await?;
    }
    // The scratch volumes go with the helper, once the container of a check has let go of them.
    helpers.sort_by_key(|it| std::cmp::Reverse(it.created_at));
    helpers.sort_by_key(|it| it.name.ends_with(".helper"));
    for helper in helpers {
        if helper.name.ends_with(".helper") && helper.is_running() {
            let command = ["sh", "-c", INTERRUPT].map(str::to_owned);
            let _ = engine.exec_check(&helper.id, &command, Duration::from_secs(10)).await;
        }
        engine.remove_with_volumes(&helper.id).await?;
    }
    Ok(())
}

impl Operation<'_> {
    pub(super) fn container_name(&self, role: &str) -> String {
        format!("{}.{role}", self.name)
    }

    /// Starts the helper with these mounts and scratch volumes, and returns it.
    pub(super) async fn start_helper(
        &self,
        mut mounts: Vec<Mount>,
        replica: Option<&OneOff>,
        mut scratch: Vec<String>,
    ) -> Step<Container> {
        let (engine, image) = (self.jobs.engine.as_ref(), self.target.spec.restic_image());
        self.enter(&format!("starting {image}"));
        let (image, role) = (image.to_owned(), smr_reconcile::Role::Main);
        let pull = Action::Pull { role, if_missing: true, image, auth: None, from_registry: true };
        self.jobs.runner.run_action(self.replica, pull).await.map_err(|it| it.message)?;
        mounts.extend(self.repository.directory.iter().map(|(source, target)| Mount {
            kind: MountKind::Bind,
            source: source.clone(),
            target: (*target).to_owned(),
            // On the disk below a share that is not mounted, the backups would be of no use.
            no_create: true,
            ..Mount::default()
        }));
        scratch.push(CACHE.to_owned());
        // A volume without a name goes with its container.
        mounts.extend(scratch.into_iter().map(|target| Mount {
            kind: MountKind::Volume,
            target,
            ..Mount::default()
        }));
        let options = EngineOptions {
            // restic takes a lock of its own host for stale if the process is gone. The operations of
            // a replica take turns, and no other has this name.
            hostname: format!("smr-{}-{}", self.jobs.control.node_id(), self.replica.index),
            userns_mode: replica.map(|it| it.spec.options.userns_mode.clone()).unwrap_or_default(),
            security_opt: vec!["label=disable".to_owned()],
            ..EngineOptions::default()
        };
        let spec = EngineSpec {
            entrypoint: words("sleep 2147483647"),
            user: "0".to_owned(),
            mounts,
            read_only: true,
            tmpfs: [("/tmp".to_owned(), String::new())].into(),
            options,
            ..EngineSpec::default()
        };
        crate::volumes::check_volumes_exist(engine, self.replica, &spec)
            .await
            .map_err(|it| it.message)?;
        let id = self.create("helper", spec, "").await?;
        engine.start(&id).await.map_err(|it| failed(&it))?;
        self.in_helper(&["sh", "-c", SETUP].map(str::to_owned)).await?;
        let helper = engine.inspect(&id).await.map_err(|it| failed(&it))?;
        helper.ok_or_else(|| "its helper container was removed".to_owned())
    }

    /// Creates a container with the helper's image.
    pub(super) async fn create(&self, role: &str, spec: EngineSpec, paused: &str) -> Step<String> {
        let (owner, image) = (self.jobs.engine.owner(), self.target.spec.restic_image());
        let spec = EngineSpec {
            name: self.container_name(role),
            image: image.to_owned(),
            labels: [(LABEL.to_owned(), paused.to_owned())].into(),
            ..spec
        };
        let ownership = Ownership {
            cluster: owner.cluster.clone(),
            node: owner.node.clone(),
            replica: self.replica.clone(),
            role: Role::OneOff,
            spec_hash: PROCESS_TOKEN.clone(),
            generation: 0,
        };
        self.jobs.engine.create(&spec, &ownership).await.map_err(|it| failed(&it))
    }

    /// Removes the containers with these roles, however long the engine is away.
    pub(super) async fn remove(&self, roles: &[&str]) {
        let engine = self.jobs.engine.as_ref();
        let attempt = async || {
            let mut found = Vec::new();
            for role in roles {
                found.extend(engine.inspect(&self.container_name(role)).await?.filter(is_helper));
            }
            remove_helpers(engine, found).await
        };
        while let Err(error) = attempt().await {
            tracing::warn!(error = %error_chain(&error), "cannot remove the containers of {}, retrying", self.name);
            tokio::time::sleep(POLL_INTERVAL * 20).await;
        }
    }

    pub(super) async fn remove_containers(&self) {
        self.remove(&["trial", "helper"]).await;
    }
}
