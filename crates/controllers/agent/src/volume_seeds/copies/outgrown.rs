//! A copy that a service has made too large for the keyspace stays on its node, in the replica's volume
//! of kept files. The next container there gets it. One on another node cannot, so only a failover takes
//! the replica away, and that is a conflict.

use std::path::Path;

use serde::{Deserialize, Serialize};
use smr_engine::{Container, FileTransfer, Role};
use smr_keyspace::{ASSIGNMENTS, MEMBERS, REPLICA_FILES};
use smr_model::{ContainerFile, EngineSpec, KEPT_SUFFIX, MountKind};

use super::{Copies, Error, FileCopy, Replica, VolumeSeeds, lasting_files, read, relative};
use crate::volume_seeds::kept_directory;

/// Where the last content of a copy is.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Outgrown {
    pub(super) node: u64,
    /// Its directory in the volume.
    pub(super) directory: String,
    /// Whether the replica has gone on without it.
    pub(super) is_left_behind: bool,
}

impl Replica<'_> {
    pub(super) fn kept_volume(&self) -> String {
        format!("{}{KEPT_SUFFIX}", self.key.generated_name())
    }

    /// Saves these copies of a container in the volume.
    pub(super) async fn keep_outgrown(
        &self,
        container: &Container,
        paths: &[String],
        copies: &mut Copies,
    ) -> Result<(), Error> {
        let (node, volume) = (self.control.node_id(), self.kept_volume());
        let assigned = self.control.row(&ASSIGNMENTS.key(self.key))?.and_then(|it| it.node);
        let is_left_behind = assigned.is_some_and(|it| it != node);

        for (path, copy) in copies.iter_mut().filter(|(path, _)| paths.contains(path)) {
            // Each container continues the file of the one before, so one directory serves them all.
            let continued =
                copy.outgrown.as_ref().filter(|it| it.node == node && !it.is_left_behind);
            let directory = continued.map_or_else(kept_directory, |it| it.directory.clone());

            let transfer = FileTransfer {
                container: &container.id,
                root: "",
                path,
                volume: &volume,
                directory: &directory,
                image: &container.image_id,
            };
            self.engine.save_file(&transfer).await?;
            copy.outgrown = Some(Outgrown { node, directory, is_left_behind });
        }
        Ok(())
    }

    /// Notes which copies a container on this node cannot get.
    pub(super) fn leave_outgrown_behind(&self, copies: &mut Copies) {
        for outgrown in copies.values_mut().filter_map(|copy| copy.outgrown.as_mut()) {
            outgrown.is_left_behind |= outgrown.node != self.control.node_id();
        }
    }

    /// Notes which copies the new container `id` no longer mounts, so that the replica may leave its
    /// node. A volume that takes the place of one gets its content.
    async fn note_unmounted(&self, spec: &EngineSpec, id: &str) -> Result<(), Error> {
        let mut record = read(self.control, self.key)?;
        let is_leaving = |(path, copy): (&String, &FileCopy)| {
            !copy.is_unmounted && !spec.lasting_paths.contains(path)
        };
        let previous = format!("{}{}", spec.name, smr_reconcile::PREVIOUS_SUFFIX);
        if record.content.iter().flatten().any(is_leaving)
            && let Some(container) = self.engine.inspect(&previous).await?
            && let Some(saved) = self.save_copies(&container.id).await?
        {
            record = saved;
        }

        let Some(mut copies) = record.content.clone() else { return Ok(()) };
        for (path, copy) in &mut copies {
            if is_leaving((path, copy)) {
                self.move_into_volume(spec, id, path, copy).await?;
            }
            copy.is_unmounted = !spec.lasting_paths.contains(path);
        }
        if let Err(error) = self.store(&mut record, &copies, None).await {
            self.log(&*error);
        }
        Ok(())
    }

    async fn move_into_volume(
        &self,
        spec: &EngineSpec,
        id: &str,
        path: &str,
        copy: &FileCopy,
    ) -> Result<(), Error> {
        let around = spec
            .mounts
            .iter()
            .filter_map(|mount| Some((mount, Path::new(path).strip_prefix(&mount.target).ok()?)));
        let Some((mount, inside)) = around.max_by_key(|(mount, _)| mount.target.len()) else {
            return Ok(());
        };
        // Only a directory of the project has the same file. Another may have other data at that path.
        let is_seeded = spec.seeds.iter().any(|seed| seed.target == mount.target);
        if mount.kind != MountKind::Volume || mount.read_only || !is_seeded {
            return Ok(());
        }

        if !self.load(spec, id, path, copy).await?
            && let Some(written) = &copy.written
        {
            let path = Path::new(&mount.subdirectory).join(inside).display().to_string();
            let shipped = spec.seeds.iter().filter(|seed| seed.target == mount.target);
            let shipped =
                shipped.flat_map(|seed| &seed.files).find(|it| Path::new(&it.path) == inside);
            let mode = shipped.map_or(0o600, |it| it.mode);
            let file = ContainerFile { path, mode, ..written.clone() };
            self.engine.put_volume_files(&mount.source, &spec.image, &[file]).await?;
        }
        Ok(())
    }

    /// Gives a new container the copies that are in the volume.
    async fn load_outgrown(&self, spec: &EngineSpec, id: &str) -> Result<(), Error> {
        if lasting_files(spec).next().is_none() {
            return Ok(());
        }
        let copies = read(self.control, self.key)?.content.unwrap_or_default();

        for ContainerFile { path, .. } in lasting_files(spec) {
            if let Some(copy) = copies.get(path) {
                self.load(spec, id, path, copy).await?;
            }
        }
        Ok(())
    }

    /// Gives a container a copy from the volume. Returns whether it was there.
    async fn load(
        &self,
        spec: &EngineSpec,
        id: &str,
        path: &str,
        copy: &FileCopy,
    ) -> Result<bool, Error> {
        let is_here = |it: &&Outgrown| it.node == self.control.node_id() && !it.is_left_behind;
        let Some(Outgrown { directory, .. }) = copy.outgrown.as_ref().filter(is_here) else {
            return Ok(false);
        };

        let (volume, image) = (&self.kept_volume(), &spec.image);
        let transfer = FileTransfer { container: id, root: "", path, volume, directory, image };
        match self.engine.load_file(&transfer).await {
            // Only a user deletes it, and the replica could never start again.
            Err(error @ smr_engine::Error::NotFound { .. }) => {
                self.log(&error);
                Ok(false)
            }
            loaded => Ok(loaded.map(|()| true)?),
        }
    }

    /// Describes a copy that was left behind, until a user has accepted that.
    pub(super) fn describe_left_behind(&self, path: &str, outgrown: &Outgrown) -> String {
        let node = self.control.row(&MEMBERS.key(outgrown.node)).ok().flatten();
        format!(
            "`{}` runs with an earlier `{path}`: the file had grown above 1 MiB, and is `{}{path}` in the volume `{}` on {}; \
             mount its directory and copy it there, or go on without it with `smrctl volume resolve {} {} --use service`",
            self.service(),
            outgrown.directory,
            self.kept_volume(),
            node.map_or_else(|| format!("node {}", outgrown.node), |it| it.name),
            self.service(),
            smr_model::shell_word(relative(path)),
        )
    }
}

impl VolumeSeeds {
    /// Gives a new container its outgrown copies. It must not start if that fails.
    pub(crate) async fn pass_on_outgrown(
        &self,
        replica: Replica<'_>,
        spec: &EngineSpec,
        id: &str,
        role: Role,
    ) -> Result<(), Error> {
        if !replica.control.has_row(&REPLICA_FILES.key(replica.key))? {
            return Ok(());
        }
        if role == Role::Main {
            let _turn = self.sync_lock.lock().await;
            replica.note_unmounted(spec, id).await?;
        }
        replica.load_outgrown(spec, id).await
    }
}
