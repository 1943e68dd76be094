//! Directories that are mounted by a relative path, and the volumes that stand in for them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use smr_model::{DirectoryMount, LocalFiles, file_digest, is_data_file, is_placeholder_file};

use super::{
    Converter, Object, content::MAX_FILE_BYTES, fit_object_name, object_name, sanitized_name,
    service_object_name,
};
use crate::{
    document::{Map, Yaml},
    files::{Entry, resolve},
    git_ignore,
    location::{Located, SourceLocation},
    model::Project,
    mount::Mount,
    scalar::FilePath,
};

/// How many directories above a mount are searched for a `.gitignore`, and its largest size.
const MAX_IGNORE_DEPTH: usize = 8;
const MAX_IGNORE_BYTES: u64 = 64 << 10;

/// Returns the name of the volume for a directory that `service` is the first to mount. Volumes of
/// earlier releases are recognized by it, so it must never change.
pub(crate) fn directory_volume_name(service: &str, written: &str) -> String {
    let name = format!("{}-{}", object_name(service), sanitized_name(written));
    fit_object_name(sanitized_name(&name))
}

/// Returns a path in the form that is the same wherever the project is checked out.
fn normalized(path: &FilePath, project: &Path) -> String {
    if path.written.starts_with('~') {
        return resolve(Path::new(""), &path.written).display().to_string();
    }
    let project = resolve(project, ".");
    let common = project.iter().zip(&path.path).take_while(|(one, other)| one == other).count();
    let up = project.iter().skip(common).map(|_| "..".as_ref());
    let relative: PathBuf = up.chain(path.path.iter().skip(common)).collect();
    if relative.as_os_str().is_empty() { ".".to_owned() } else { relative.display().to_string() }
}

/// Parses a `user` other than root. Only the image knows the ids of names.
pub(super) fn numeric_user(user: &str) -> Option<(u32, u32)> {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    Some((user.parse().ok().filter(|it| *it != 0)?, group.parse().unwrap_or(0)))
}

impl Converter<'_> {
    /// Notes which directory a mount stands for. With `is_in_place`, the node mounts the original.
    pub(super) fn track_directory(
        &mut self,
        name: &str,
        mount: &Located<Mount>,
        path: &FilePath,
        is_in_place: bool,
    ) {
        let (at, service) = (&mount.location, service_object_name(&self.group, name));
        let mut ignored = Vec::new();
        if !matches!(self.files.entry(&path.path), Entry::File { .. }) {
            self.warn_of_source_over_build(name, mount, path);
            ignored = self.ignore_rules(&path.path, at);
        }

        let has_files = match self.files.entry(&path.path) {
            Entry::File { size, .. } => size > 0,
            Entry::Directory(names) => !names.is_empty(),
            Entry::Missing | Entry::Other => false,
        };

        let (executable, private) = self.special_files(&path.path);
        // Without capabilities, root cannot write to what others own. A rootless engine has no larger ids.
        let is_capable = self.project.services.get(name).is_some_and(|it| !it.drops_capabilities());
        let owner = self.files.owner(&path.path);
        let owner = owner.filter(|(user, group)| is_capable && *user.max(group) <= 0xffff);

        let local = if is_in_place { self.local_files(&path.path) } else { None };

        self.directory_mounts.entry(service.clone()).or_default().push(DirectoryMount {
            group: self.group.clone(),
            service,
            mount_point: mount.target().to_owned(),
            path: normalized(path, &self.project.directory),
            written: path.written.clone(),
            position: format!("{}:{}:{}", at.source.name, at.line, at.column),
            ignored,
            has_files,
            executable,
            private,
            owner,
            local,
        });
    }

    /// Returns the digests of what another machine could upload, unless an earlier mount has them.
    fn local_files(&self, root: &Path) -> Option<LocalFiles> {
        let source = root.display().to_string().trim_end_matches('/').to_owned();
        let mut earlier =
            self.directory_mounts.values().flatten().filter_map(|it| it.local.as_ref());
        if earlier.any(|it| it.source == source) {
            return None;
        }

        let mut found: Vec<(String, PathBuf)> = Vec::new();
        match self.files.entry(root) {
            Entry::File { size, .. } if size <= MAX_FILE_BYTES && !is_data_file(&source) => {
                found.push((String::new(), root.to_owned()));
            }
            Entry::Directory(_) => {
                if let Ok(listed) = &*self.directories.list_files(root, self.files) {
                    found.extend(listed.iter().map(|it| (it.path.clone(), root.join(&it.path))));
                }
            }
            Entry::Missing => {}
            Entry::File { .. } | Entry::Other => return None,
        }
        found.retain(|(path, _)| !is_data_file(path) && !is_placeholder_file(path));

        // A file without a digest is never replaced, so one that cannot be read is no error.
        let digests = found.into_iter().filter_map(|(path, whole)| {
            Some((path, file_digest(&self.files.read_stored(&whole).ok()??)))
        });
        Some(LocalFiles { source, digests: digests.collect() })
    }

    /// Returns the executable files of a directory, unless all are, and its private files.
    fn special_files(&self, directory: &Path) -> (Vec<String>, Vec<String>) {
        if !matches!(self.files.entry(directory), Entry::Directory(_)) {
            return (Vec::new(), Vec::new());
        }
        let listing = self.directories.list_files(directory, self.files);
        let Ok(found) = &*listing else { return (Vec::new(), Vec::new()) };

        let is_mixed = found.iter().any(|it| !it.executable);
        let executable = found.iter().filter(|it| is_mixed && it.executable);
        let private = found.iter().filter(|it| it.private.is_some());
        (
            executable.map(|it| it.path.clone()).collect(),
            private.map(|it| it.path.clone()).collect(),
        )
    }

    /// An override file for development often mounts the source over the build. Most other
    /// directories of a built service hold data, so only that file gets the warning.
    fn warn_of_source_over_build(&mut self, name: &str, mount: &Located<Mount>, path: &FilePath) {
        let is_built =
            self.project.services.get(name).is_some_and(|service| service.build.is_some());
        let file = &mount.location.source.name;
        let is_override = Path::new(file)
            .file_stem()
            .is_some_and(|stem| stem.to_string_lossy().ends_with(".override"));

        if is_built && is_override {
            let message = format!(
                "`{}` is mounted over the build, so its files change before the release is ready",
                path.written
            );
            let hint =
                "if this file is for development, name the main one: `smrctl apply compose.yaml`";
            self.warning(name, "volumes", &mount.location, &message, hint);
        }
    }

    /// Returns the rules of the `.gitignore` files above a directory. Those in it are among its files.
    fn ignore_rules(&mut self, directory: &Path, at: &SourceLocation) -> Vec<String> {
        let mut rules = Vec::new();
        let below_root = directory.ancestors().take(MAX_IGNORE_DEPTH);
        let below_root = below_root
            .take_while(|it| !matches!(self.files.entry(&it.join(".git")), Entry::Directory(_)));
        for inner in below_root.collect::<Vec<_>>().into_iter().rev() {
            let file = inner.with_file_name(".gitignore");
            if matches!(self.files.entry(&file), Entry::File { size, .. } if size <= MAX_IGNORE_BYTES)
                && let Ok(Some(bytes)) = self.files.read(&file)
                && self.report.charge(at, 2 * bytes.len())
            {
                rules.extend(git_ignore::rules(&String::from_utf8_lossy(&bytes), ""));
            }
            rules = git_ignore::descend(
                &rules,
                &inner.file_name().unwrap_or_default().to_string_lossy(),
            );
        }
        rules
    }

    /// Mounts the volume for a directory, seeded with its files.
    pub(super) fn directory_mount(
        &mut self,
        name: &str,
        mount: &Located<Mount>,
        path: &FilePath,
        is_empty: bool,
        executable: bool,
    ) -> Map {
        let (volume, written) = (self.directory_volume(name, mount, path), &path.written);
        let map = Map::default().with("type", "volume").with("name", volume.as_str());
        let mut map = map.with("mountPoint", mount.target());
        if mount.is_read_only() {
            map = map.with("readOnly", true);
        }
        if self.shares_volumes(name) {
            map = map.with("shared", true);
        }
        let owner = self.directory_owners.get(path.path.as_path()).copied();
        // Even an empty seed gives the volume its owner.
        if is_empty && owner.is_none() {
            return map;
        }
        let seed = self.directory(&path.path, written, &mount.location);
        map = map.with("seed", seed).with("syncSeed", true);
        let mut info = Map::default();
        if let Some((user, group)) = owner {
            info = info.with("owner", user).with("group", group);
        }
        if executable {
            info = info.with("permissions", Yaml::Literal("0755".to_owned()));
        }
        if !is_empty {
            let message = format!(
                "`{written}` is copied into a volume; later local changes are applied only to files that the service \
                 has not modified"
            );
            self.note(name, "volumes", &mount.location, &message, "");
        }
        if info.is_empty() { map } else { map.with("fileInfo", info) }
    }

    /// Returns the name of the volume for a directory, adding the object on first use.
    fn directory_volume(&mut self, name: &str, mount: &Located<Mount>, path: &FilePath) -> String {
        if let Some((volume, _)) = self.directory_volumes.get(&path.path) {
            return volume.clone();
        }
        // The node that receives a project joins these, because only it knows which volumes exist.
        let outer = path.path.ancestors().find_map(|it| self.directory_volumes.get(it));
        let next = self.directory_volumes.range(path.path.clone()..).next();
        let inner = next.filter(|(it, _)| it.starts_with(&path.path)).map(|(_, it)| it);
        if let Some((_, other)) = outer.or(inner).filter(|_| self.convert_options.is_standalone) {
            let message = format!(
                "`{}` and `{other}` become separate volumes, so files written to one do not appear in the other",
                path.written
            );
            let hint = "to share them, mount the outer directory in both places";
            self.warning(name, "volumes", &mount.location, &message, hint);
        }
        let volume = directory_volume_name(name, &path.written);
        let (location, spec) = (mount.location.clone(), Map::default());
        self.contents.objects.push(Object { kind: "volume", name: volume.clone(), location, spec });
        self.directory_volumes.insert(path.path.clone(), (volume.clone(), path.written.clone()));
        volume
    }
}

/// Returns, by directory, the numeric `user` of the first service that has one and writes to it.
pub(super) fn owners(project: &Project) -> BTreeMap<&Path, (u32, u32)> {
    let mut owners = BTreeMap::new();
    for service in project.services.entries.values() {
        let Some(user) = service.user.as_ref().and_then(|it| numeric_user(it)) else { continue };
        let written = service.volumes.iter().flat_map(|it| &it.0).filter(|it| !it.is_read_only());
        for path in written.filter_map(|it| it.path()) {
            owners.entry(path.path.as_path()).or_insert(user);
        }
    }
    owners
}
