//! The containers of an operation: the helper with restic, and a marker that lists what is paused.

use smr_backups::{CACHE, OUTGROWN, SETUP};
use smr_engine::{Container, ContainerEngine, Ownership, Role};
use smr_model::{EngineSpec, FileDirectory, Mount, MountKind, ReplicaKey, spec::EngineOptions};
use smr_operations::Failure;
use smr_reconcile::{Action, OneOff};

use super::{Backups, Result, action_failed, engine_failed, words};
use crate::{helpers::LABEL, one_offs::PROCESS_TOKEN};

/// Creates a container that [`crate::helpers::remove_helpers`] removes, and before that resumes the `paused` ones.
pub(crate) async fn create_helper(
    engine: &dyn ContainerEngine,
    replica: &ReplicaKey,
    spec: EngineSpec,
    paused: &str,
) -> Result<String> {
    let spec = EngineSpec { labels: [(LABEL.to_owned(), paused.to_owned())].into(), ..spec };
    let ownership = Ownership {
        cluster: engine.owner().cluster.clone(),
        node: engine.owner().node.clone(),
        replica: replica.clone(),
        role: Role::OneOff,
        spec_hash: PROCESS_TOKEN.clone(),
        generation: 0,
    };
    engine.create(&spec, &ownership).await.map_err(engine_failed)
}

impl Backups<'_> {
    /// Returns the image with restic, after pulling it if it is missing.
    pub(super) async fn image(&self) -> Result<&str> {
        let jobs = self.work.jobs;
        let [image, fallback] = self.target.restic_images();
        let fetch = async || {
            self.work.begin_step(&format!("starting {image}"));
            let pull = Action::Pull {
                role: smr_reconcile::Role::Main,
                if_missing: true,
                image: image.to_owned(),
                auth: None,
                from_registry: true,
            };
            match jobs.runner.run_action(self.work.replica, pull).await {
                Ok(()) => Ok(image.to_owned()),
                Err(_) if jobs.engine.image_present(fallback).await.unwrap_or(false) => {
                    self.work.note(&format!("it cannot be pulled; using {fallback}"));
                    Ok(fallback.to_owned())
                }
                Err(error) => Err(action_failed(error)),
            }
        };
        self.image.get_or_try_init(fetch).await.map(String::as_str)
    }

    /// Starts the helper with these mounts and scratch volumes, in place of the previous one, and returns it.
    pub(super) async fn start_helper(
        &self,
        mut mounts: Vec<Mount>,
        replica: Option<&OneOff>,
        mut scratch: Vec<String>,
    ) -> Result<Container> {
        let engine = self.work.jobs.engine.as_ref();
        let image = self.image().await?;
        mounts.extend(self.repository.directory.iter().map(|(source, target)| Mount {
            kind: MountKind::Bind,
            source: source.clone(),
            target: (*target).to_owned(),
            // On the disk below a share that is not mounted, the backups would be of no use.
            no_create: true,
            ..Mount::default()
        }));
        scratch.extend([CACHE, OUTGROWN].map(str::to_owned));
        // An anonymous volume is removed with its container.
        mounts.extend(scratch.into_iter().map(|target| Mount {
            kind: MountKind::Volume,
            target,
            ..Mount::default()
        }));
        let options = EngineOptions {
            // restic treats a lock with its own hostname as stale if the process is gone. The operations of
            // a replica take turns, and no other has this name.
            hostname: format!(
                "smr-{}-{}",
                self.work.jobs.control.node_id(),
                self.work.replica.index
            ),
            userns_mode: replica.map(|it| it.spec.options.userns_mode.clone()).unwrap_or_default(),
            security_opt: vec!["label=disable".to_owned()],
            ..EngineOptions::default()
        };
        // The engine mounts no missing subdirectory, and a new node has none. An empty seed creates it.
        let seeds: Vec<FileDirectory> = (mounts.iter())
            .filter(|it| !it.read_only && !it.subdirectory.is_empty())
            .map(|it| FileDirectory { target: it.target.clone(), ..FileDirectory::default() })
            .collect();
        let spec = EngineSpec {
            name: self.work.container_name("helper"),
            seeds,
            image: image.to_owned(),
            entrypoint: words("sleep 2147483647"),
            user: "0".to_owned(),
            mounts,
            read_only: true,
            tmpfs: [("/tmp".to_owned(), String::new())].into(),
            options,
            ..EngineSpec::default()
        };
        crate::volumes::check_volumes_exist(engine, self.work.replica, &spec.mounts)
            .await
            .map_err(action_failed)?;
        self.work.remove_containers(&["helper"]).await;
        let id = create_helper(engine, self.work.replica, spec, "").await?;
        engine.start(&id).await.map_err(engine_failed)?;
        self.in_helper(&["sh", "-c", SETUP].map(str::to_owned)).await?;
        let helper = engine.inspect(&id).await.map_err(engine_failed)?;
        helper.ok_or(Failure::HelperGone)
    }
}
