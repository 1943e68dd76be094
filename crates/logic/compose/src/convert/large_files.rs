//! Decides which files are too large for a `resource`, and which of them share an image.

use std::{collections::BTreeMap, path::PathBuf};

use smr_model::MAX_LARGE_BYTES;

use super::{
    Converter,
    content::{DirectoryFile, MAX_DIRECTORY_BYTES, MAX_FILE_BYTES},
};
use crate::{document::Map, location::SourceLocation};

/// The sizes up to which a directory's files are embedded; the first that fits is used. The last does for any
/// number of files that a directory may have.
const EMBEDDED_SIZES: [u64; 3] = [MAX_FILE_BYTES, 64 << 10, 2 << 10];
/// An image for each of thousands of files would slow the engine down, and one for all would be sent
/// again for each edit. So a directory has this many, and one more for each file of `OWN_IMAGE_BYTES`.
const SHARED_IMAGES: usize = 8;
const OWN_IMAGE_BYTES: u64 = 32 << 20;

pub(super) const LIMIT_HINT: &str = "a project may send 2 GiB of large files, and 4,096 files per \
    directory; put it in the image, or copy it to a volume manually";

/// A file that is about to be carried: its key in the `resource`, its path and its size.
pub(super) type Carried = (String, PathBuf, u64);

/// Marks the files of a directory that are not embedded, or returns which limit they exceed.
pub(super) fn mark(files: &mut [DirectoryFile]) -> Result<(), String> {
    let total = files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size));
    if total > MAX_LARGE_BYTES {
        return Err(format!("is {} MiB in total", total.div_ceil(1 << 20)));
    }

    for size in EMBEDDED_SIZES {
        // Viewers see the digest of a large file, from which they could guess a short secret.
        for file in files.iter_mut() {
            file.is_large = file.size > if file.private.is_some() { MAX_FILE_BYTES } else { size };
        }
        let embedded: u64 = files.iter().filter(|it| !it.is_large).map(|it| it.size).sum();
        if embedded <= MAX_DIRECTORY_BYTES {
            return Ok(());
        }
    }
    Err("has more than 8 MiB of small files that other users cannot read".to_owned())
}

/// Groups files by their image. That depends only on a file's own name and size, so an edit changes no other image.
fn group_by_image(files: Vec<Carried>) -> Vec<Vec<Carried>> {
    let mut images = BTreeMap::<usize, Vec<Carried>>::new();
    for (index, file) in files.into_iter().enumerate() {
        let shared = file.0.bytes().map(usize::from).sum::<usize>() % SHARED_IMAGES;
        let image = if file.2 >= OWN_IMAGE_BYTES { SHARED_IMAGES + index } else { shared };
        images.entry(image).or_default().push(file);
    }
    images.into_values().collect()
}

impl Converter<'_> {
    /// Returns the `largeData` of a `resource` with these files.
    pub(super) fn large_data(&mut self, files: Vec<Carried>, location: &SourceLocation) -> Map {
        let mut data = Map::default();
        let Some((_, first, _)) = files.first().filter(|_| !self.report.should_stop()) else {
            return data;
        };
        let name = self.files.name(first);

        self.contents.large_bytes += files.iter().map(|it| it.2).sum::<u64>();
        if self.contents.large_bytes > MAX_LARGE_BYTES {
            let size = self.contents.large_bytes.div_ceil(1 << 20);
            let message = format!("with `{name}`, the project has {size} MiB of large files");
            self.report.error(location, "", &message, LIMIT_HINT);
            return data;
        }
        if self.convert_options.is_standalone {
            let message = format!("`{name}` does not fit into a definition");
            let hint = "apply the Compose file itself, or put the file in the image";
            self.report.error(location, "", &message, hint);
            return data;
        }

        for image in group_by_image(files) {
            let paths: Vec<PathBuf> = image.iter().map(|it| it.1.clone()).collect();
            let carried = self.files.carry(&paths).unwrap_or_else(|message| {
                self.report.error(location, "", &message, "");
                Vec::new()
            });
            for ((key, ..), file) in image.iter().zip(carried) {
                let entry = Map::default().with("digest", file.digest);
                let entry = entry.with("size", file.size as i64).with("image", file.image);
                data = data.with(key, entry);
            }
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::PrivatePermissions;

    fn marked(sizes: &[u64], is_private: bool) -> Result<Vec<bool>, String> {
        let private = is_private.then_some(PrivatePermissions { owner: 1, group: 1, mode: 0o600 });
        let file = |size: &u64| DirectoryFile {
            path: String::new(),
            size: *size,
            executable: false,
            private,
            is_large: false,
        };
        let mut files: Vec<_> = sizes.iter().map(file).collect();
        mark(&mut files)?;
        Ok(files.iter().map(|it| it.is_large).collect())
    }

    #[test]
    fn only_what_does_not_fit_is_large() {
        assert_eq!(marked(&[1 << 20; 8], false).unwrap(), [false; 8]);
        assert_eq!(marked(&[1 << 20, 1 << 30], false).unwrap(), [false, true]);

        let pictures = marked(&[&[100_u64][..], &[500_000; 24][..]].concat(), false).unwrap();
        assert!(!pictures[0] && pictures[1..].iter().all(|it| *it));
        assert!(marked(&vec![3000; 4096], false).unwrap().iter().all(|it| *it));
        assert!(marked(&[1 << 30; 3], false).unwrap_err().contains("3072 MiB"));
    }

    #[test]
    fn a_small_private_file_never_shows_its_digest() {
        assert_eq!(marked(&[500_000, 2 << 20], true).unwrap(), [false, true]);
        assert!(marked(&[500_000; 24], true).is_err());
    }

    #[test]
    fn a_directory_has_few_images_and_a_dump_has_its_own() {
        let file = |name: String, size: u64| (name, PathBuf::new(), size);
        let pictures = (0..1000).map(|it| file(format!("{it}.jpg"), 500_000));
        let images = group_by_image(pictures.chain([file("dump".to_owned(), 1 << 30)]).collect());
        assert_eq!(images.len(), SHARED_IMAGES + 1);
        assert_eq!(images[SHARED_IMAGES].len(), 1);
    }
}
