//! On the node that has the project, a container writes to the project's own file, and not to a copy.
//!
//! The next apply there ships what the service has written as the project's version, although no other
//! checkout has it. So a snapshot has the content of such a file even if it seems unchanged.

use std::collections::BTreeMap;

use smr_engine::VolumeFile;
use smr_model::{ContainerFile, EngineSpec};

use super::{SavedCopy, Source, Staging, WrittenFiles};
use crate::volume_seeds::{Error, Replica, changes::digest_of, copies::relative, kept_directory};

/// Returns the project's versions of the files whose originals the container may write to, with their host paths.
fn originals(spec: &EngineSpec) -> impl Iterator<Item = (&ContainerFile, &str)> {
    let lasting = spec.files.iter().filter(|file| spec.lasting_paths.contains(&file.path));
    lasting.filter_map(|file| Some((file, spec.originals.get(&file.path)?.path.as_str())))
}

impl WrittenFiles {
    /// Forgets the contents that were the project's version, and that a later apply has replaced. An
    /// edit, such as a revoked password, must outlast a restore.
    pub(crate) fn drop_superseded(&mut self, spec: &EngineSpec) {
        for file in &spec.files {
            let Some(saved) = self.files.get_mut(&file.path) else { continue };
            let is_superseded = saved.settled != digest_of(file);
            saved.written.take_if(|it| is_superseded && digest_of(it) == saved.settled);
        }
    }
}

impl Replica<'_> {
    /// Returns `None` if the file is gone. The container then has a copy.
    async fn read_original(&self, path: &str, image: &str) -> Result<Option<VolumeFile>, Error> {
        if self.engine.volume_contents(path).await? == smr_model::VolumeContents::Missing {
            return Ok(None);
        }
        Ok(self.engine.volume_files(path, image, &[String::new()]).await?.remove(""))
    }

    /// Adds the originals of `spec` as they are now.
    pub(crate) async fn add_originals(
        &self,
        files: &mut WrittenFiles,
        spec: &EngineSpec,
        image: &str,
    ) -> Result<(), Error> {
        for (file, host_path) in originals(spec) {
            let container = self.main_containers().await?.pop();
            let found = match &container {
                Some(it) => {
                    let paths = std::slice::from_ref(&file.path);
                    let found: BTreeMap<_, _> = self.engine.container_files(&it.id, paths).await?;
                    found.into_values().next()
                }
                None => self.read_original(host_path, image).await?,
            };

            let mut saved = SavedCopy { settled: digest_of(file), written: None, is_large: false };
            match (found, container) {
                (Some(VolumeFile::Text(bytes)), _) => {
                    saved.written = Some(ContainerFile::default().with_bytes(&bytes));
                }
                (Some(_), Some(container)) => {
                    saved.is_large = true;
                    files.sources.insert(file.path.clone(), Source::Container(container.id));
                }
                (Some(_), None) => {
                    let message = format!(
                        "`{host_path}` is above 1 MiB, and the replica has no container; start it, or mount the directory"
                    );
                    return Err(message.into());
                }
                (None, _) => continue,
            }
            files.files.insert(file.path.clone(), saved);
        }
        Ok(())
    }

    /// Writes those of `files` that are originals here, and takes them out. Returns what the user should know.
    pub(crate) async fn restore_originals(
        &self,
        files: &mut WrittenFiles,
        spec: &EngineSpec,
        from: Staging<'_>,
    ) -> Result<Vec<String>, Error> {
        let (mut notes, volume) = (Vec::new(), self.kept_volume());
        for (file, host_path) in originals(spec) {
            let Some(saved) = files.files.remove(&file.path) else { continue };
            let in_kept = |it| ContainerFile { path: relative(&file.path).to_owned(), ..it };
            let not_replaced = format!(
                "`{host_path}` is not replaced; the volume `{volume}` has the snapshot's version"
            );
            if saved.is_large {
                let directory = format!("{}-restored", kept_directory());
                self.engine.save_file(&from.transfer(&file.path, &volume, &directory)).await?;
                notes.push(not_replaced);
                continue;
            }

            let Some(written) = saved.written else { continue };
            let name = self.key.generated_name();
            match self.read_original(host_path, from.image).await? {
                Some(VolumeFile::Text(present)) if *present == *written.bytes() => {}
                Some(VolumeFile::Text(present)) => {
                    let present = ContainerFile::default().with_bytes(&present);
                    self.keep(&name, from.image, vec![in_kept(present)]).await?;
                    self.engine.put_volume_files(host_path, from.image, &[written]).await?;
                }
                _ => {
                    self.keep(&name, from.image, vec![in_kept(written)]).await?;
                    notes.push(not_replaced);
                }
            }
        }
        Ok(notes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> ContainerFile {
        ContainerFile { path: "/a".to_owned(), ..ContainerFile::default() }
            .with_bytes(text.as_bytes())
    }

    #[test]
    fn only_a_version_that_the_project_has_replaced_is_not_restored() {
        for (written, applied_since, is_restored) in
            [("one", "one", true), ("one", "two", false), ("mine", "two", true)]
        {
            let settled = digest_of(&file("one"));
            let saved = SavedCopy { settled, written: Some(file(written)), is_large: false };
            let files = BTreeMap::from([("/a".to_owned(), saved)]);
            let mut files = WrittenFiles { files, ..WrittenFiles::default() };

            let spec = EngineSpec { files: vec![file(applied_since)], ..EngineSpec::default() };
            files.drop_superseded(&spec);
            assert_eq!(
                files.files["/a"].written.is_some(),
                is_restored,
                "{written} {applied_since}"
            );
        }
    }
}
