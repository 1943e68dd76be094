//! Gives the Compose loader access to the files of a project, and decrypts them.

use std::{
    cell::RefCell,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use smr_compose::{Entry, Files};
use smr_model::LargeFile;

use crate::{
    Decrypt, Error, LargeImage, SourceText,
    file::file_name,
    file_system::{FileSystem, Metadata},
};

/// Maximum size of a file to read. Later stages would reject anything larger.
pub(crate) const MAX_FILE_BYTES: u64 = 32 << 20;

/// The error message for a file that an untrusted project may not read.
const OUTSIDE_MESSAGE: &str = "is outside the project directory";

/// File access for a project, confined to its directory if it is untrusted.
pub(crate) struct ComposeFiles<'a> {
    /// The directory as an absolute path, and as the user gave it.
    dir_paths: (PathBuf, PathBuf),
    fs: &'a dyn FileSystem,
    decrypt: &'a Decrypt<'a>,
    /// The first decryption error.
    pub(crate) failure: RefCell<Option<Error>>,
    /// The images of the large files so far.
    pub(crate) large_images: RefCell<Vec<LargeImage>>,
}

impl<'a> ComposeFiles<'a> {
    /// Creates file access relative to `dir`.
    pub(crate) fn new(
        fs: &'a dyn FileSystem,
        dir: &Path,
        decrypt: &'a Decrypt<'a>,
    ) -> Result<Self, Error> {
        let failed = |source| Error::Read { path: dir.to_owned(), source };
        let absolute = smr_compose::resolve(&fs.absolute(dir).map_err(failed)?, ".");
        let failure = RefCell::new(None);
        Ok(Self {
            dir_paths: (absolute, dir.to_owned()),
            fs,
            decrypt,
            failure,
            large_images: RefCell::default(),
        })
    }

    /// Returns the absolute path of the directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir_paths.0
    }
}

impl Files for ComposeFiles<'_> {
    fn read_stored(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        if !self.fs.is_allowed(path) {
            return Err(OUTSIDE_MESSAGE.to_owned());
        }
        let bytes = match self.fs.metadata(path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(format!("cannot be read: {error}")),
            Ok(Metadata::NullDevice) => Vec::new(),
            Ok(Metadata::Directory | Metadata::Other) => return Err("is not a file".to_owned()),
            Ok(Metadata::File { size, .. }) if size > MAX_FILE_BYTES => {
                return Err(format!("is too large ({} MiB)", size >> 20));
            }
            Ok(Metadata::File { .. }) => {
                self.fs.read(path).map_err(|error| format!("cannot be read: {error}"))?
            }
        };
        Ok(Some(bytes))
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        let Some(bytes) = self.read_stored(path)? else { return Ok(None) };
        let text = match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) => return Ok(Some(error.into_bytes())),
        };
        match (self.decrypt)(SourceText::new(self.name(path), text)) {
            Ok(source) => Ok(Some(source.text.into_bytes())),
            Err(error) => {
                let why = error.to_string();
                self.failure.borrow_mut().get_or_insert(error);
                Err(why)
            }
        }
    }

    fn entry(&self, path: &Path) -> Entry {
        if !self.fs.is_allowed(path) {
            return Entry::Other;
        }
        match self.fs.metadata(path) {
            Err(_) => Entry::Missing,
            Ok(Metadata::Directory) => {
                let paths = self.fs.list(path).unwrap_or_default();
                Entry::Directory(paths.iter().map(|path| file_name(path)).collect())
            }
            Ok(Metadata::File { size, executable, private }) => {
                Entry::File { size, executable, private }
            }
            Ok(Metadata::NullDevice | Metadata::Other) => Entry::Other,
        }
    }

    fn carry(&self, paths: &[PathBuf]) -> Result<Vec<LargeFile>, String> {
        let (mut image, mut files) = (LargeImage::default(), Vec::new());
        for path in paths {
            let name = self.name(path);
            let Entry::File { size, .. } = self.entry(path) else {
                return Err(format!("`{name}` is not a file"));
            };
            let added = self.fs.content(path).and_then(|it| image.add(name.clone(), size, it));
            files.push((added.map_err(|error| format!("`{name}` cannot be sent: {error}"))?, size));
        }

        let carrier = image.digest();
        self.large_images.borrow_mut().push(image);
        let describe = |(digest, size)| LargeFile { digest, size, image: carrier.clone() };
        Ok(files.into_iter().map(describe).collect())
    }

    fn private_directory(&self, path: &Path) -> Option<smr_compose::PrivatePermissions> {
        self.fs.private_directory(path)
    }

    fn owner(&self, path: &Path) -> Option<(u32, u32)> {
        self.fs.owner(path)
    }

    fn name(&self, path: &Path) -> String {
        let (absolute, as_given) = &self.dir_paths;
        let path = path
            .strip_prefix(absolute)
            .map_or_else(|_| self.fs.displayed(path), |it| as_given.join(it));
        path.display().to_string()
    }
}
