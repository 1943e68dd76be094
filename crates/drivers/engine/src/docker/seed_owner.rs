//! Fills new volumes, and gives them and writable files to the user of their container, whom only the image may name.

use bollard::query_parameters::InspectContainerOptions;
use smr_model::{ContainerFile, EngineSpec, FileDirectory, Mount};

use super::{
    DockerEngine,
    failure::OperationContext,
    file_volume::{MOUNT_POINT, new_name},
    files,
    mounts::is_seeded,
    volume_files::first_owner,
};
use crate::{error::Error, types::VolumeFile};

impl DockerEngine {
    /// Seeds the empty volumes of a new container, and the missing directories that it mounts of them.
    pub(super) async fn seed_new_volumes(
        &self,
        context: &OperationContext,
        id: &str,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        let mut seeded: Vec<(&Mount, &FileDirectory)> = Vec::new();
        for seed in &spec.seeds {
            let mount = spec.mounts.iter().find(|mount| mount.target == seed.target);
            let mount = mount.filter(|it| is_seeded(spec, it) || !it.subdirectory.is_empty());
            seeded.extend(mount.map(|mount| (mount, seed)));
        }
        // A volume with a directory no longer counts as empty, so whole volumes come first.
        seeded.sort_by_key(|(mount, _)| mount.subdirectory.len());
        // The engine cannot open a container while one of its subdirectories is missing.
        let has_parts = seeded.iter().any(|(mount, _)| !mount.subdirectory.is_empty());

        for (mount, seed) in seeded {
            if has_parts {
                let helper = self.create_volume_helper(context, &mount.source, &spec.image).await?;
                let filled = self.seed_part(context, (id, &helper), &spec.image, mount, seed).await;
                self.remove_helper(&helper).await;
                filled?;
            } else if self.is_empty(context, id, &seed.target).await? {
                if mount.read_only {
                    // The mount is read-only in this container, so write through a helper container.
                    self.seed_volume(&mount.source, &spec.image, seed).await?;
                } else {
                    let owned = self.owned_seed(context, id, &spec.image, seed).await?;
                    self.upload_seed(context, id, &seed.target, &owned).await?;
                }
            }
        }
        Ok(())
    }

    /// Seeds what `mount` has of a volume, through a helper container that has all of it.
    async fn seed_part(
        &self,
        context: &OperationContext,
        (id, helper): (&str, &str),
        image: &str,
        mount: &Mount,
        seed: &FileDirectory,
    ) -> Result<(), Error> {
        let path = format!("{MOUNT_POINT}/{}", mount.subdirectory);
        let is_empty = self.is_empty(context, helper, MOUNT_POINT).await?;
        // A failed read must not pass for a missing directory, which only `read_file` tells apart.
        let is_new = is_empty
            || (self.archive_head(context, helper, &path).await.is_err()
                && self.read_file(context, helper, &path).await?.is_none());
        if !is_new {
            return Ok(());
        }

        let owned = self.owned_seed(context, id, image, seed).await?;
        if is_empty {
            let root = FileDirectory { owner: owned.owner, ..FileDirectory::default() };
            self.upload_seed(context, helper, MOUNT_POINT, &root).await?;
        }
        // Only a seed with an owner has entries for its directories.
        let owned = FileDirectory { owner: Some(owned.owner.unwrap_or_default()), ..owned };
        self.upload_seed(context, helper, &path, &owned).await
    }

    async fn upload_seed(
        &self,
        context: &OperationContext,
        id: &str,
        root: &str,
        seed: &FileDirectory,
    ) -> Result<(), Error> {
        let archive = files::seed_archive(root, seed);
        let archive = archive.map_err(|error| context.refused(error.to_string()))?;
        self.upload(context, id, "/", archive).await
    }

    /// Returns the seed with the first owner that is not root: its own, the user of the container, the
    /// owner of its path in the image, and its default.
    async fn owned_seed(
        &self,
        context: &OperationContext,
        id: &str,
        image: &str,
        seed: &FileDirectory,
    ) -> Result<FileDirectory, Error> {
        let mut seed = seed.clone();
        if seed.owner.is_some() || (!seed.is_synced && seed.default_owner.is_none()) {
            return Ok(seed);
        }
        let user = self.user_of(context, id).await?;

        // In the container itself, the volume hides the image's directory.
        let helper = self.create_mount_helper(context, &new_name(), image, Vec::new()).await?;
        let passwd = self.read_file(context, &helper, "/etc/passwd").await;
        let of_image = self.archive_head(context, &helper, &seed.target).await;
        self.remove_helper(&helper).await;

        let of_user = ids(&user, &text_of(passwd?));
        let of_image = seed.default_owner.and(of_image.ok()).and_then(|head| first_owner(&head));
        seed.owner = first_but_root([of_user, of_image, seed.default_owner]);
        for file in &mut seed.files {
            (file.uid, file.gid) = seed.owner.unwrap_or((file.uid, file.gid));
        }
        Ok(seed)
    }

    /// Returns the files of a new container. Those that it may change belong to its user, unless they
    /// are private or have another owner.
    pub(super) async fn owned_files(
        &self,
        context: &OperationContext,
        id: &str,
        spec: &EngineSpec,
    ) -> Result<Vec<ContainerFile>, Error> {
        let mut files = spec.files.clone();
        let is_for_user = |file: &ContainerFile| {
            spec.lasting_paths.contains(&file.path) && file.uid == 0 && file.mode & 0o004 != 0
        };
        if !files.iter().any(is_for_user) {
            return Ok(files);
        }

        let user = self.user_of(context, id).await?;
        if !user.is_empty()
            && let Some(owner) =
                ids(&user, &text_of(self.read_file(context, id, "/etc/passwd").await?))
        {
            for file in files.iter_mut().filter(|file| is_for_user(file)) {
                (file.uid, file.gid) = owner;
            }
        }
        Ok(files)
    }

    async fn user_of(&self, context: &OperationContext, id: &str) -> Result<String, Error> {
        let found = self.connection.call(context, self.connection.limits.read, |api| async move {
            api.docker.inspect_container(id, None::<InspectContainerOptions>).await
        });
        Ok(found.await?.config.and_then(|it| it.user).unwrap_or_default())
    }
}

fn text_of(file: Option<VolumeFile>) -> String {
    match file {
        Some(VolumeFile::Text(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
        _ => String::new(),
    }
}

fn first_but_root(owners: [Option<(u32, u32)>; 3]) -> Option<(u32, u32)> {
    owners.into_iter().flatten().find(|(user, _)| *user != 0)
}

/// Resolves `USER[:GROUP]`. The user's own group stands in for one that is given by name.
fn ids(user: &str, passwd: &str) -> Option<(u32, u32)> {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    let listed = passwd.lines().find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, uid, gid, ..] if user == name || user == uid => Some((uid, gid)),
        _ => None,
    });
    let (uid, gid) = listed.unwrap_or((user, "0"));
    Some((uid.parse().ok()?, group.parse().or_else(|_| gid.parse()).ok()?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn root_gives_way_to_the_next_owner() {
        assert_eq!(super::first_but_root([Some((0, 5)), None, Some((7, 8))]), Some((7, 8)));
        assert_eq!(super::first_but_root([None, Some((3, 3)), Some((7, 8))]), Some((3, 3)));
        assert_eq!(super::first_but_root([super::ids("", "root:x:0:0"), None, Some((0, 0))]), None);
    }

    #[test]
    fn names_and_numbers_are_resolved() {
        let found =
            ["node", "7:9", "8", "who"].map(|it| super::ids(it, "root:x:0:0\nnode:x:7:5::/:"));
        assert_eq!(found, [Some((7, 5)), Some((7, 9)), Some((8, 0)), None]);
    }
}
