//! Project files embedded in `resource` and `secret` objects.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{Converter, Object, fit_object_name, large_files, sanitized_name};
use crate::{
    budget::LOOKUP_COST,
    document::Map,
    files::{Entry, Files, PrivatePermissions},
    location::{Located, SourceLocation},
    model::FileObject,
};

/// Maximum size of an embedded file.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 20;
/// Maximum total size of an embedded directory.
pub(super) const MAX_DIRECTORY_BYTES: u64 = 8 << 20;
/// Maximum number of files in a directory. `MAX_DEPTH` limits its nesting depth.
const MAX_FILES: usize = 4096;
const MAX_DEPTH: usize = 24;

/// The objects that hold files, one per source.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) objects: Vec<Object>,
    /// Object names by source.
    names: BTreeMap<String, String>,
    used_names: BTreeSet<String>,
    /// The last numeric suffix used for each name, to resolve collisions.
    last_suffixes: BTreeMap<String, usize>,
    /// The size of the large files so far.
    pub(super) large_bytes: u64,
}

impl Contents {
    /// Returns the object name for a source, and whether the object still has to be created.
    pub(super) fn name(&mut self, source: &str, preferred: &str) -> (String, bool) {
        if let Some(name) = self.names.get(source) {
            return (name.clone(), false);
        }
        let preferred = sanitized_name(preferred);
        let preferred = if preferred.is_empty() { "files".to_owned() } else { preferred };
        let mut name = fit_object_name(preferred.clone());
        let number = self.last_suffixes.entry(preferred.clone()).or_insert(1);
        while !self.used_names.insert(name.clone()) {
            *number += 1;
            name = fit_object_name(format!("{preferred}-{number}"));
        }
        self.names.insert(source.to_owned(), name.clone());
        (name, true)
    }

    /// Adds a `resource` object that holds `files`, and refers to the `large` ones.
    fn resource(
        &mut self,
        name: &str,
        files: Vec<(String, Vec<u8>)>,
        large: Map,
        location: &SourceLocation,
    ) {
        let (mut texts, mut binaries) = (Map::default(), Map::default());
        for (key, bytes) in files {
            match text_or_base64(bytes) {
                (text, true) => texts = texts.with(&key, text),
                (text, false) => binaries = binaries.with(&key, text),
            }
        }
        let mut spec = Map::default();
        spec.put("data", texts, location);
        if !binaries.is_empty() {
            spec.put("binaryData", binaries, location);
        }
        if !large.is_empty() {
            spec.put("largeData", large, location);
        }
        self.push("resource", name, location, spec);
    }

    /// Adds a `secret` object that holds a file, and the `resource` object that mounts it.
    fn secret(
        &mut self,
        (group, name): (&str, &str),
        key: &str,
        bytes: Vec<u8>,
        location: &SourceLocation,
    ) {
        // Secrets hold only text: binary data is stored as base64 and decoded for the file.
        let (text, is_text) = text_or_base64(bytes);
        let mut spec = Map::default();
        spec.put("data", Map::default().with(key, text), location);
        self.push("secret", name, location, spec);
        let looked_up = format!("secret/{group}/{name}:{key}");
        self.secret_resource(name, key, &looked_up, is_text, location);
    }

    /// Adds the `resource` object that exposes the value of a `secret` object as a file.
    fn secret_resource(
        &mut self,
        name: &str,
        key: &str,
        secret: &str,
        is_text: bool,
        location: &SourceLocation,
    ) {
        let text = format!("(( lookup \"{secret}\" ))");
        let mut spec = Map::default();
        let field = if is_text { "data" } else { "binaryData" };
        spec.put(field, Map::default().with(key, text), location);
        self.push("resource", name, location, spec);
    }

    pub(super) fn push(
        &mut self,
        kind: &'static str,
        name: &str,
        location: &SourceLocation,
        spec: Map,
    ) {
        self.objects.push(Object { kind, name: name.to_owned(), location: location.clone(), spec });
    }
}

/// Returns the content as text and `true`, or as base64 and `false` if it is binary.
fn text_or_base64(bytes: Vec<u8>) -> (String, bool) {
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => (text, true),
        Ok(text) => (STANDARD.encode(text), false),
        Err(error) => (STANDARD.encode(error.into_bytes()), false),
    }
}

/// A file in a directory, with its relative path, size and permissions.
pub(super) struct DirectoryFile {
    pub(super) path: String,
    pub(super) size: u64,
    pub(super) executable: bool,
    pub(super) private: Option<PrivatePermissions>,
    /// Whether it travels in an image instead of a definition.
    pub(super) is_large: bool,
}

/// A cache of directory listings, since many services may mount the same directory.
#[derive(Default)]
pub(super) struct Directories {
    /// Files and directories of the project that a service writes to.
    written: BTreeSet<PathBuf>,
    listings: RefCell<BTreeMap<PathBuf, DirectoryListing>>,
    lookups: Cell<usize>,
}

/// The files under a directory, or the reason they cannot be embedded.
pub(super) type DirectoryListing = Rc<Result<Vec<DirectoryFile>, String>>;

impl Directories {
    /// Maximum number of path lookups.
    pub(super) const MAX_LOOKUPS: usize = 100_000;

    pub(super) fn set_written(&mut self, written: BTreeSet<PathBuf>) {
        self.written = written;
    }

    /// Returns whether a service writes to exactly this file or directory.
    pub(super) fn is_written(&self, path: &Path) -> bool {
        self.written.contains(path)
    }

    /// Returns whether a service writes to this directory, a descendant or an ancestor.
    pub(super) fn is_written_within(&self, path: &Path) -> bool {
        self.written.iter().any(|it| it.starts_with(path) || path.starts_with(it))
    }

    /// Looks up a path, counting the lookup against the limit.
    pub(super) fn entry(&self, path: &Path, files: &dyn Files) -> Entry {
        self.lookups.set(self.lookups.get() + 1);
        if self.is_over_limit() { Entry::Other } else { files.entry(path) }
    }

    /// Returns whether the lookup limit was exceeded, which makes the results invalid.
    pub(super) fn is_over_limit(&self) -> bool {
        self.lookups.get() > Self::MAX_LOOKUPS
    }

    pub(super) fn list_files(&self, dir: &Path, files: &dyn Files) -> DirectoryListing {
        let mut known = self.listings.borrow_mut();
        let list = || Rc::new(list_recursively(dir, files, &|path| self.entry(path, files)));
        Rc::clone(known.entry(dir.to_owned()).or_insert_with(list))
    }
}

/// Lists the files under a directory recursively, or returns which limit they exceed.
fn list_recursively(
    dir: &Path,
    files: &dyn Files,
    entry: &dyn Fn(&Path) -> Entry,
) -> Result<Vec<DirectoryFile>, String> {
    let mut found = Vec::new();
    let mut open = vec![(String::new(), 0, None)];
    while let Some((inner, depth, enclosing)) = open.pop() {
        let path = if inner.is_empty() { dir.to_owned() } else { dir.join(&inner) };
        match entry(&path) {
            Entry::Directory(names) if depth < MAX_DEPTH => {
                let name = |name: &String| {
                    if inner.is_empty() { name.clone() } else { format!("{inner}/{name}") }
                };
                let enclosing = enclosing.or_else(|| files.private_directory(&path));
                open.extend(names.iter().rev().map(|it| (name(it), depth + 1, enclosing)));
            }
            Entry::Directory(_) => {
                return Err(format!("has more than {MAX_DEPTH} levels of nested directories"));
            }
            Entry::File { size, executable, private } => {
                // Everybody can enter the directories of a copy, so their files take on their protection.
                let bits = if executable { 0o770 } else { 0o660 };
                let inherited =
                    enclosing.map(|it| PrivatePermissions { mode: it.mode & bits, ..it });
                let private = private.or(inherited);
                found.push(DirectoryFile {
                    path: inner,
                    size,
                    executable,
                    private,
                    is_large: false,
                });
            }
            Entry::Missing | Entry::Other => {}
        }
        if found.len() > MAX_FILES {
            return Err(format!("has more than {MAX_FILES} files"));
        }
    }
    large_files::mark(&mut found)?;
    Ok(found)
}

impl Converter<'_> {
    /// Embeds a file and returns the name of its `resource` object and its key.
    pub(super) fn file(
        &mut self,
        path: &Path,
        written: &str,
        location: &SourceLocation,
    ) -> (String, String) {
        let key =
            path.file_name().map(|it| it.to_string_lossy().replace(':', "-")).unwrap_or_default();
        let (name, is_new) = self.contents.name(&format!("file {}", path.display()), written);
        if is_new
            && !self.add_if_large(&name, &key, path, location)
            && let Some(bytes) = self.bytes(path, location)
        {
            self.contents.resource(&name, vec![(key.clone(), bytes)], Map::default(), location);
        }
        (name, key)
    }

    /// Embeds a file that is not world-readable, and returns the name of its `resource` object and
    /// its key. The content is stored only in a `secret` object, or in an image if it is large.
    pub(super) fn private_file(
        &mut self,
        path: &Path,
        written: &str,
        location: &SourceLocation,
    ) -> (String, String) {
        let plain = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' };
        let key = path.file_name().map(|it| it.to_string_lossy().chars().map(plain).collect());
        let key: String = key.unwrap_or_default();
        let (name, is_new) = self.contents.name(&format!("private {}", path.display()), written);
        if is_new
            && !self.add_if_large(&name, &key, path, location)
            && let Some(bytes) = self.bytes(path, location)
        {
            self.contents.secret((&self.group, &name), &key, bytes, location);
        }
        (name, key)
    }

    /// Adds the `resource` object of a single file if that is too large to embed. Returns whether it is.
    fn add_if_large(&mut self, name: &str, key: &str, path: &Path, at: &SourceLocation) -> bool {
        let Entry::File { size, .. } = self.files.entry(path) else { return false };
        if size > MAX_FILE_BYTES {
            let large = self.large_data(vec![(key.to_owned(), path.to_owned(), size)], at);
            self.contents.resource(name, Vec::new(), large, at);
        }
        size > MAX_FILE_BYTES
    }

    /// Embeds the world-readable files of a directory and returns the name of the `resource`
    /// object.
    pub(super) fn directory(
        &mut self,
        path: &Path,
        written: &str,
        location: &SourceLocation,
    ) -> String {
        let (name, is_new) = self.contents.name(&format!("directory {}", path.display()), written);
        if is_new {
            let found = self.directories.list_files(path, self.files);
            let read = |file: &DirectoryFile| {
                let bytes = self.bytes(&path.join(&file.path), location)?;
                Some((file.path.clone(), bytes))
            };
            let found = found.as_ref().as_ref().map_or(&[][..], Vec::as_slice);
            let public = found.iter().filter(|file| file.private.is_none());
            let (large, small): (Vec<&DirectoryFile>, Vec<&DirectoryFile>) =
                public.partition(|file| file.is_large);
            let files: Vec<_> = small.into_iter().filter_map(read).collect();
            for (key, _) in files.iter().filter(|(key, _)| key.contains(':')) {
                let message = format!("`{key}` has a `:` in its name");
                self.report.error(location, "", &message, "rename the file");
            }

            let large = large.iter().map(|it| (it.path.clone(), path.join(&it.path), it.size));
            let large = self.large_data(large.collect(), location);
            self.contents.resource(&name, files, large, location);
        }
        name
    }

    fn bytes(&mut self, path: &Path, location: &SourceLocation) -> Option<Vec<u8>> {
        if self.report.should_stop() || !self.report.charge(location, LOOKUP_COST) {
            return None;
        }
        match self.files.read(path) {
            Ok(Some(bytes)) if bytes.len() as u64 > MAX_FILE_BYTES => {
                let size = bytes.len().div_ceil(1 << 20);
                let message = format!("`{}` is {size} MiB", self.files.name(path));
                let hint =
                    "configs and secrets are limited to 1 MiB; mount the file with `volumes`";
                self.report.error(location, "", &message, hint);
                None
            }
            Ok(Some(bytes)) if bytes.starts_with(b"version https://git-lfs.") => {
                let message =
                    format!("`{}` is a pointer of Git LFS, not the file", self.files.name(path));
                let hint =
                    "run `git lfs pull`; for GitOps, commit it without LFS or put it in the image";
                self.report.error(location, "", &message, hint);
                None
            }
            // Charged twice, because the definitions hold a copy.
            Ok(Some(bytes)) => self.report.charge(location, 2 * bytes.len()).then_some(bytes),
            other => {
                let why = other.err().unwrap_or_else(|| "does not exist".to_owned());
                let message = format!("`{}` {why}", self.files.name(path));
                self.report.error(location, "", &message, "");
                None
            }
        }
    }

    /// Returns the content of a config or secret.
    pub(super) fn value(&mut self, path: &str, object: &Located<FileObject>) -> Option<Vec<u8>> {
        if let Some(content) = &object.content {
            let is_made = self.report.charge(&content.location, 2 * content.len());
            return is_made.then(|| content.value.clone().into_bytes());
        }
        if let Some(variable) = &object.environment {
            let value = self.project.variables.get(variable.as_str());
            if value.is_none() {
                let message = format!("variable `{}` is not set", variable.value);
                let hint =
                    format!("set it in the environment, or with `--set {}=...`", variable.value);
                self.report.error(&variable.location, path, &message, &hint);
            }
            let size = 2 * value.map_or(0, String::len);
            let value = value.filter(|_| self.report.charge(&variable.location, size));
            return value.map(|value| value.clone().into_bytes());
        }
        let file = object.file.as_ref()?;
        self.bytes(&file.path, &file.location)
    }

    /// Returns the name of the `resource` object of a config, and its key.
    pub(super) fn config(&mut self, name: &str) -> Option<(String, String)> {
        let object = self.project.configs.get(name)?;
        let object_name = object.name.as_ref().map_or(name, |it| it.as_str());
        if object.external.as_ref().is_some_and(|it| it.is) {
            return Some((object_name.to_owned(), object_name.to_owned()));
        }
        let (resource, is_new) = self.contents.name(&format!("config {name}"), name);
        if is_new {
            let bytes = self.value(&format!("configs.{name}"), object)?;
            self.contents.resource(
                &resource,
                vec![(name.to_owned(), bytes)],
                Map::default(),
                &object.location,
            );
        }
        Some((resource, name.to_owned()))
    }

    /// Returns the name of the `resource` object that mounts a secret, and its key. The content is
    /// stored only in a `secret` object.
    pub(super) fn secret(&mut self, name: &str) -> Option<(String, String)> {
        let object = self.project.secrets.get(name)?;
        let is_external = object.external.as_ref().is_some_and(|it| it.is);
        let object_name =
            object.name.as_ref().filter(|_| is_external).map_or(name, |it| it.as_str());
        let (resource, is_new) = self.contents.name(&format!("secret {name}"), name);
        if !is_new {
            return Some((resource, name.to_owned()));
        }
        if is_external {
            let secret = format!("secret/{}/{object_name}:{object_name}", self.group);
            self.contents.secret_resource(&resource, name, &secret, true, &object.location);
        } else {
            let bytes = self.value(&format!("secrets.{name}"), object)?;
            self.contents.secret((&self.group, &resource), name, bytes, &object.location);
        }
        Some((resource, name.to_owned()))
    }
}
