//! Gives a synced volume to the user of its container, whom only the image may name.

use bollard::query_parameters::InspectContainerOptions;
use smr_model::FileDirectory;

use super::{DockerEngine, failure::OperationContext};
use crate::{error::Error, types::VolumeFile};

impl DockerEngine {
    /// Returns the seed, owned by the user of this container unless it has an owner.
    pub(super) async fn owned_seed(
        &self,
        context: &OperationContext,
        id: &str,
        seed: &FileDirectory,
    ) -> Result<FileDirectory, Error> {
        let mut seed = seed.clone();
        if seed.owner.is_some() || !seed.is_synced {
            return Ok(seed);
        }
        let found = self.connection.call(context, self.connection.limits.read, |api| async move {
            api.docker.inspect_container(id, None::<InspectContainerOptions>).await
        });
        let user = found.await?.config.and_then(|it| it.user);
        let Some(user) = user.filter(|it| !it.is_empty()) else { return Ok(seed) };
        let passwd = match self.read_file(context, id, "/etc/passwd").await? {
            Some(VolumeFile::Text(bytes)) => bytes,
            _ => Vec::new(),
        };
        seed.owner = ids(&user, &String::from_utf8_lossy(&passwd));
        for file in &mut seed.files {
            (file.uid, file.gid) = seed.owner.unwrap_or((file.uid, file.gid));
        }
        Ok(seed)
    }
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
    fn names_and_numbers_are_resolved() {
        let found =
            ["node", "7:9", "8", "who"].map(|it| super::ids(it, "root:x:0:0\nnode:x:7:5::/:"));
        assert_eq!(found, [Some((7, 5)), Some((7, 9)), Some((8, 0)), None]);
    }
}
