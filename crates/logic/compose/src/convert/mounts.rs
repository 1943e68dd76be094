//! Conversion of mounts: volumes, directories, files, configs and secrets.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use smr_model::{MAX_LARGE_BYTES, VolumeScope, is_system_path};

use super::{
    Converter, content, content::Directories, directories::numeric_user, escape_template,
    fit_object_name, large_files::LIMIT_HINT, mount_options::tmpfs_options, object_name,
    objects::volume_scope, placement::is_absolute, sanitized_name, service_object_name,
};
use crate::{
    collection::Item as _,
    document::{Map, Yaml},
    files::{Entry, Files, PrivatePermissions},
    location::{Located, SourceLocation},
    model::{FileObject, Project},
    mount::Mount,
    scalar::{FilePath, Mode},
    service::{Grant, Service},
};

/// The way a mounted path is provided in the cluster.
pub(super) enum Destination {
    /// A bind mount of the host path.
    Host {
        /// Whether the path exists on only one machine.
        is_data: bool,
    },
    /// A file. Nodes other than the one that has the project get a copy.
    File { executable: bool, private: Option<PrivatePermissions> },
    /// A read-only directory. Other nodes get a copy.
    Files { executable: bool, private: Vec<(String, PrivatePermissions)> },
    /// A writable directory, converted to a volume that is seeded with its contents.
    Volume { is_empty: bool, executable: bool, private: Vec<(String, PrivatePermissions)> },
    /// A path that cannot be provided in a cluster, with the reason and a hint.
    Refused(String, &'static str),
}

/// Decides how to provide a mounted path. `local` is whether the node that receives the definitions
/// runs on this machine.
pub(super) fn destination(
    mount: &Mount,
    local: bool,
    files: &dyn Files,
    directories: &Directories,
) -> Destination {
    let Some(path) = mount.path() else { return Destination::Host { is_data: false } };
    if is_absolute(mount) {
        let is_system = is_system_path(&path.path.to_string_lossy(), mount.is_read_only());
        return Destination::Host { is_data: !is_system };
    }

    let host_or_refused = |why: String, hint| {
        if local { Destination::Host { is_data: true } } else { Destination::Refused(why, hint) }
    };
    let name = files.name(&path.path);
    match directories.entry(&path.path, files) {
        Entry::File { size, executable, private } => {
            // The node that has a large file or directory mounts it in place, and no copy is made.
            if size > if local { content::MAX_FILE_BYTES } else { MAX_LARGE_BYTES } {
                let why = format!("`{name}` is {} MiB", size.div_ceil(1 << 20));
                return host_or_refused(why, LIMIT_HINT);
            }

            let is_data = size == 0 || smr_model::is_data_file(&path.written);
            // Private application state, such as `acme.json`. A copy elsewhere would be stale.
            if private.is_some() && local && !mount.is_read_only() {
                return Destination::Host { is_data: true };
            }
            // Another service writes to the file, and this one must see the changes.
            if local && mount.is_read_only() && directories.is_written(&path.path) {
                return Destination::Host { is_data: true };
            }
            if is_data && !mount.is_read_only() {
                let why = format!("`{name}` is a file that the service writes to");
                return host_or_refused(why, "mount its parent directory, or add `:ro`");
            }
            Destination::File { executable, private }
        }
        Entry::Directory(_) => match &*directories.list_files(&path.path, files) {
            Ok(found) if local && found.iter().any(|file| file.is_large) => {
                Destination::Host { is_data: true }
            }
            Ok(found) => {
                let executable = found.iter().any(|file| file.executable);
                let private = found.iter().filter_map(|it| Some((it.path.clone(), it.private?)));
                let private: Vec<_> = private.collect();

                let is_shared = if local {
                    directories.is_written_within(&path.path)
                } else {
                    directories.is_written(&path.path)
                };
                if mount.is_read_only() && !is_shared {
                    Destination::Files { executable, private }
                } else if local {
                    Destination::Host { is_data: true }
                } else {
                    Destination::Volume { is_empty: found.is_empty(), executable, private }
                }
            }
            Err(why) => host_or_refused(format!("`{name}` {why}"), LIMIT_HINT),
        },
        Entry::Missing => {
            let last = path.written.rsplit('/').next().unwrap_or_default();
            let is_file =
                last.trim_start_matches('.').rsplit_once('.').is_some_and(|(_, end)| end != "d");
            if is_file {
                let why = format!("`{name}` does not exist");
                let hint = "create it; Compose would create an empty directory with this name";
                return Destination::Refused(why, hint);
            }
            if local {
                Destination::Host { is_data: true }
            } else {
                Destination::Volume { is_empty: true, executable: false, private: Vec::new() }
            }
        }
        Entry::Other => {
            let hint = "use its absolute path if it exists on all nodes";
            host_or_refused(format!("`{name}` is neither a file nor a directory"), hint)
        }
    }
}

/// Returns the project files and directories that services write to. Services that only read them
/// must share the original instead of getting a copy.
pub(super) fn written_paths(
    project: &Project,
    local: bool,
    files: &dyn Files,
    directories: &Directories,
) -> BTreeSet<PathBuf> {
    let services = project.services.entries.iter();
    let mounts = services.flat_map(|(_, it)| it.volumes.iter().flat_map(|it| &it.0));
    let mounts = mounts.filter(|mount| !mount.is_read_only() && !is_absolute(mount));
    let written = mounts.filter(|it| is_data(it, local, files, directories));
    written.filter_map(|it| Some(it.path()?.path.clone())).collect()
}

/// Returns whether the files of a mounted path exist on only one node.
pub(super) fn is_data(
    mount: &Mount,
    local: bool,
    files: &dyn Files,
    directories: &Directories,
) -> bool {
    let destination = destination(mount, local, files, directories);
    matches!(destination, Destination::Host { is_data: true } | Destination::Volume { .. })
}

/// Returns whether a mounted path is a single file that travels with the project.
pub(super) fn is_file(
    mount: &Mount,
    local: bool,
    files: &dyn Files,
    directories: &Directories,
) -> bool {
    mount.path().is_some_and(|path| path.relative)
        && matches!(destination(mount, local, files, directories), Destination::File { .. })
}

/// An individually mounted file.
struct ProjectFile<'a> {
    path: &'a Path,
    written: &'a str,
    private: Option<PrivatePermissions>,
}

#[derive(Default)]
struct Fields {
    volumes: Vec<(Yaml, Option<SourceLocation>)>,
    resources: Vec<(Yaml, Option<SourceLocation>)>,
    volumes_from: Vec<(Yaml, Option<SourceLocation>)>,
    tmpfs: Map,
}

impl<'p> Converter<'p> {
    pub(super) fn mounts(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let mut fields = Fields::default();
        for mount in service.volumes.iter().flat_map(|it| &it.0) {
            self.mount(name, name, mount, &mut fields);
        }
        let sources = self.volumes_from(name, service, &mut fields);
        for tmpfs in service.tmpfs.iter().flat_map(|it| &it.0) {
            let (path, options) = tmpfs.split_once(':').unwrap_or((tmpfs, ""));
            fields.tmpfs.put(path, options, &tmpfs.location);
        }
        self.grants(name, service, &sources, &mut fields);
        for (field, items) in [
            ("volumes", fields.volumes),
            ("volumesFrom", fields.volumes_from),
            ("resources", fields.resources),
        ] {
            if let Some((_, location)) = items.first() {
                let location = location.clone().unwrap_or_else(|| service.location.clone());
                spec.put(field, items, &location);
            }
        }
        if !fields.tmpfs.is_empty() {
            let location = service.tmpfs.as_ref().map_or(&service.location, |it| &it.location);
            spec.put("tmpfs", fields.tmpfs, location);
        }
    }

    /// Adds the configs and secrets of a service, and those of `sources` that Compose mounts from a file.
    fn grants(&mut self, name: &str, service: &Service, sources: &[&Service], fields: &mut Fields) {
        let project = self.project;
        let mut targets: BTreeSet<String> =
            service.volumes.iter().flat_map(|it| &it.0).map(|it| it.target().to_owned()).collect();

        for (index, owner) in [service].iter().chain(sources).enumerate() {
            for (field, grants, declared, base) in [
                ("configs", &owner.configs, &project.configs, "/"),
                ("secrets", &owner.secrets, &project.secrets, "/run/secrets/"),
            ] {
                for grant in grants.iter().flat_map(|it| &it.0) {
                    let source = grant.source.as_ref().map_or("", |it| it.as_str());
                    let target = absolute_target(grant, base, source);
                    // Compose copies the others into the container, where they can be changed.
                    let is_mount = declared
                        .get(source)
                        .is_some_and(|it| it.content.is_none() && it.environment.is_none());

                    let is_free = targets.insert(target.clone());
                    let is_inherited = index > 0;
                    if is_inherited && !(is_mount && is_free && self.charge_grant(grant)) {
                        continue;
                    }

                    let is_config = field == "configs";
                    let object = if is_config { self.config(source) } else { self.secret(source) };
                    let Some(object) = object else { continue };

                    let private = declared.get(source).filter(|_| !is_config);
                    let private = private.and_then(|it| self.private_grant(grant, it, service));
                    let grant = private.as_ref().unwrap_or(grant);

                    let is_read_only = is_mount && (is_config || is_copied_secret(grant, &target));
                    let mut map = self.grant_mount(name, field, grant, object, target, is_config);
                    if is_read_only {
                        map = map.with("readOnly", true);
                    }
                    fields.resources.push((map.into(), Some(grant.location.clone())));
                }
            }
        }
    }

    /// Returns the grant with the owner and mode of a secret's file that other users cannot read, as
    /// Compose mounts it. The owner of a file on another machine means nothing on a node.
    fn private_grant(
        &self,
        grant: &Located<Grant>,
        secret: &FileObject,
        service: &Service,
    ) -> Option<Located<Grant>> {
        let is_written = grant.uid.is_some() || grant.gid.is_some() || grant.mode.is_some();
        let file = secret.file.as_ref().filter(|_| self.convert_options.local && !is_written)?;
        let Entry::File { private: Some(private), .. } = self.files.entry(&file.path) else {
            return None;
        };

        let user = service.user.as_ref().and_then(|it| numeric_user(it));
        let owner = user.map_or(private.owner, |(user, _)| user);
        Some(grant.with(Grant {
            uid: Some(grant.with(owner.to_string())),
            gid: Some(grant.with(private.group.to_string())),
            mode: Some(grant.with(Mode(private.mode))),
            ..grant.value.clone()
        }))
    }

    fn charge_grant(&mut self, grant: &Located<Grant>) -> bool {
        self.report.charge(&grant.location, 2 * (size_of::<Located<Grant>>() + grant.size()))
    }

    /// Adds the mounts that `volumes_from` brings, also through further services, and returns all of those. As in
    /// Docker, a service's own mount of a path comes first, and then that of its last entry.
    fn volumes_from(
        &mut self,
        name: &str,
        service: &Service,
        fields: &mut Fields,
    ) -> Vec<&'p Service> {
        let project = self.project;
        let mut targets: BTreeSet<&str> =
            service.volumes.iter().flat_map(|it| &it.0).map(|it| it.target()).collect();
        let mut visited = BTreeSet::new();
        let (mut sources, mut inherited) = (Vec::new(), Vec::new());
        let entries = service.volumes_from.iter().flat_map(|it| &it.0);
        let mut pending: Vec<_> = entries.map(|from| (from, false)).collect();
        while let Some((from, is_read_only)) = pending.pop() {
            let (other, access) = from.split_once(':').unwrap_or((from, ""));
            let Some(source) = project.services.get(other) else {
                let message = format!("service `{other}` is not defined");
                let hint = "list the volumes in `volumes` instead";
                self.error(name, "volumes_from", &from.location, &message, hint);
                return sources;
            };
            if !self.report.charge(&from.location, size_of::<Located<Mount>>()) {
                return sources;
            }
            if visited.insert(other) {
                sources.push(&source.value);
                let is_read_only = is_read_only || access == "ro";
                pending.extend(
                    source.volumes_from.iter().flat_map(|it| &it.0).map(|it| (it, is_read_only)),
                );
                for mount in source.volumes.iter().flat_map(|it| &it.0).rev() {
                    if !self
                        .report
                        .charge(&from.location, 2 * (size_of::<Located<Mount>>() + mount.size()))
                    {
                        return sources;
                    }
                    let mut copy = from.with(mount.value.clone());
                    copy.value.read_only = Some(from.with(is_read_only || mount.is_read_only()));
                    inherited.extend(targets.insert(mount.target()).then_some((other, copy)));
                }
            }
        }
        for (owner, mount) in inherited.iter().rev() {
            self.mount(name, owner, mount, fields);
        }

        // Only the node knows which volumes an image declares.
        for from in service.volumes_from.iter().flat_map(|it| &it.0) {
            let (other, access) = from.split_once(':').unwrap_or((from, ""));
            let map = Map::default().with("name", service_object_name(&self.group, other));
            let map = if access == "ro" { map.with("readOnly", true) } else { map };
            fields.volumes_from.push((map.into(), Some(from.location.clone())));
        }
        sources
    }

    /// Adds a mount that the service `owner` declares.
    fn mount(&mut self, name: &str, owner: &str, mount: &Located<Mount>, fields: &mut Fields) {
        let target = mount.target();
        let mut is_host_path = false;
        let mut map = Map::default();
        match mount.kind() {
            "tmpfs" => return fields.tmpfs.put(target, tmpfs_options(mount), &mount.location),
            "volume" => {
                map = self.volume(name, owner, mount, map);
            }
            "bind" => {
                let Some(path) = mount.path().cloned() else { return };
                let local = self.convert_options.local;
                let destination = destination(mount, local, self.files, &self.directories);

                // A file that the service may write to is data, as a directory is.
                let is_tracked = match destination {
                    Destination::Files { .. } | Destination::Volume { .. } => true,
                    Destination::Host { .. } | Destination::File { .. } if path.relative => {
                        let entry = self.files.entry(&path.path);
                        !mount.is_read_only()
                            || matches!(entry, Entry::Directory(_) | Entry::Missing)
                    }
                    _ => false,
                };
                if is_tracked {
                    let is_in_place = local && matches!(destination, Destination::Host { .. });
                    self.track_directory(name, mount, &path, is_in_place);
                }

                match destination {
                    Destination::Host { is_data } => {
                        let host = self.host_path(name, &path.path, &mount.location);
                        map = map
                            .with("type", "bind")
                            .with("hostPath", host)
                            .with("mountPoint", target);
                        if mount.is_read_only() {
                            map = map.with("readOnly", true);
                        }
                        is_host_path = true;
                        if !is_data {
                            map = map.with("movable", true);
                        }
                    }
                    Destination::File { executable, private } => {
                        let file =
                            ProjectFile { path: &path.path, written: &path.written, private };
                        let map = self.project_file(&file, target, executable, mount);
                        self.report_large_copy(name, mount, &path);
                        return fields.resources.push((map.into(), Some(mount.location.clone())));
                    }
                    Destination::Files { executable, private } => {
                        let resource = self.directory(&path.path, &path.written, &mount.location);
                        map = map.with("type", "files").with("name", resource);
                        if self.convert_options.local {
                            map = map.with(
                                "hostPath",
                                escape_template(&path.path.display().to_string()),
                            );
                        }
                        map = with_executable_mode(map.with("mountPoint", target), executable);

                        self.report_copied_directory(name, mount, &path);
                        self.private_files(mount, &path, private, fields);
                    }
                    Destination::Volume { is_empty, executable, private } => {
                        map = self.directory_mount(name, mount, &path, is_empty, executable);
                        self.private_files(mount, &path, private, fields);
                    }
                    Destination::Refused(why, hint) => {
                        return self.error(name, "volumes", &mount.location, &why, hint);
                    }
                }
            }
            other => {
                let message = format!("mount `type: {other}` is not supported");
                let hint = "use `volume`, `bind` or `tmpfs`; copy files from another image into the service's image";
                return self.error(name, "volumes", &mount.location, &message, hint);
            }
        }

        let map = self.bind_options(name, mount, is_host_path, map);
        fields.volumes.push((map.into(), Some(mount.location.clone())));
    }

    /// Adds the private files of a mounted directory, each from a `secret`.
    fn private_files(
        &mut self,
        mount: &Located<Mount>,
        directory: &FilePath,
        private: Vec<(String, PrivatePermissions)>,
        fields: &mut Fields,
    ) {
        for (inner, private) in private {
            let written = format!("{}/{inner}", directory.written);
            let (path, private) = (directory.path.join(&inner), Some(private));
            let file = ProjectFile { path: &path, written: &written, private };
            let target = format!("{}/{inner}", mount.target().trim_end_matches('/'));
            let map = self.project_file(&file, &target, false, mount);
            fields.resources.push((map.into(), Some(mount.location.clone())));
        }
    }

    /// What a service wrote to the copy of a large file could not be saved, so nodes mount it read-only.
    fn report_large_copy(&mut self, name: &str, mount: &Located<Mount>, path: &FilePath) {
        let entry = self.files.entry(&path.path);
        let is_large = matches!(entry, Entry::File { size, .. } if size > content::MAX_FILE_BYTES);
        if is_large && !mount.is_read_only() {
            let message =
                format!("`{}` is larger than 1 MiB, so its copy is read-only", path.written);
            let hint = "add `:ro`, or mount its directory if the service writes to it";
            self.warning(name, "volumes", &mount.location, &message, hint);
        }
    }

    /// Reports the changes to a read-only directory that its copies do not show.
    fn report_copied_directory(&mut self, name: &str, mount: &Located<Mount>, path: &FilePath) {
        if !self.convert_options.local && self.directories.is_written_within(&path.path) {
            let message = format!(
                "`{}` is a copy, so changes that other services make there are not visible",
                path.written
            );
            let hint = "mount the same directory as those services";
            self.warning(name, "volumes", &mount.location, &message, hint);
        }
        if self.convert_options.local && !self.colocation.is_pinned(name) {
            let message = format!(
                "on other nodes, `{}` is a copy that is updated on the next apply",
                path.written
            );
            self.note(name, "volumes", &mount.location, &message, "");
        }
    }

    /// Converts the path of a bind mount. Earlier versions took Swarm's placeholders literally, and
    /// the engine created that directory. It stays in use where it is found, since it has the data.
    fn host_path(&mut self, name: &str, path: &Path, location: &SourceLocation) -> String {
        let text = path.display().to_string();
        let Some(template) = self.swarm_template(name, &text) else {
            return escape_template(&text);
        };
        if !self.convert_options.local
            || !matches!(self.directories.entry(path, self.files), Entry::Directory(_))
        {
            let message = format!("the placeholders in `{text}` are replaced, as in Swarm");
            let hint = "earlier versions took them literally; if a node has data under that name, move it first";
            self.warning(name, "volumes", location, &message, hint);
            return template;
        }
        let message = format!(
            "`{text}` exists under this literal name, so its placeholders are not replaced"
        );
        self.warning(
            name,
            "volumes",
            location,
            &message,
            "rename the directory to what they stand for",
        );
        escape_template(&text)
    }

    /// Mounts a project file: the original on the node that has the project, a copy elsewhere.
    fn project_file(
        &mut self,
        file: &ProjectFile<'_>,
        target: &str,
        executable: bool,
        mount: &Located<Mount>,
    ) -> Map {
        let ProjectFile { path, written, private } = file;
        let (resource, key) = match private {
            Some(_) => self.private_file(path, written, &mount.location),
            None => self.file(path, written, &mount.location),
        };
        let mut map = self.resource(&resource, &key, target, private.is_none());
        let mode = |mode: u32| Yaml::Literal(format!("0{mode:o}"));
        if let Some(PrivatePermissions { owner, group, mode: bits }) = private {
            let permissions = Map::default().with("owner", *owner).with("group", *group);
            map = map.with("permissions", permissions.with("permissions", mode(*bits)));
        } else if executable {
            map = map.with("permissions", Map::default().with("permissions", mode(0o755)));
        }
        let local = self.convert_options.local;
        if local {
            map = map.with("hostPath", escape_template(&path.display().to_string()));
        }
        if mount.is_read_only() {
            map = map.with("readOnly", true);
        }
        if let Some(label) =
            mount.bind.as_ref().and_then(|it| it.selinux.as_ref()).filter(|_| local)
        {
            map = map.with("selinux", label.as_str());
        }
        map
    }

    fn volume(&mut self, name: &str, owner: &str, mount: &Located<Mount>, map: Map) -> Map {
        let target = mount.target();
        let mut map = map.with("type", "volume");
        match mount.volume_name() {
            None => {
                let path = target.trim_matches('/').replace('/', "-");
                let own = format!("{}-{}-{path}", self.group, object_name(owner));
                let index = if owner == name { "(( .index ))" } else { "1" };
                map = map.with("name", format!("{}-{index}", sanitized_name(&own)));
            }
            Some(key) => {
                let volume = self.project.volumes.get(key);
                let external = volume.filter(|it| it.external.as_ref().is_some_and(|it| it.is));
                let engine = external.and_then(|it| it.name.as_ref());
                let written = volume.and_then(|it| it.name.as_ref());
                let template = written.and_then(|it| self.swarm_template(name, it));
                let is_per_replica = template.as_ref().is_some_and(|it| it.contains("(("));
                let source = template.or_else(|| Some(engine?.value.clone()));
                map = map
                    .with("name", source.unwrap_or_else(|| fit_object_name(sanitized_name(key))));
                if external.is_some() {
                    map = map.with("exactName", true);
                }
                let scope = volume.map_or(VolumeScope::Local, volume_scope);
                if scope == VolumeScope::Shared {
                    // The rule implies it, but stored definitions have the mark, and must not change.
                    map = map.with("movable", true);
                } else if scope == VolumeScope::Local {
                    if external.is_some() {
                        map = map.with("external", true);
                    }
                    if !is_per_replica && self.shares_volumes(name) {
                        map = map.with("shared", true);
                    }
                }
            }
        }
        map = self.volume_options(name, mount, map.with("mountPoint", target));
        if mount.is_read_only() { map.with("readOnly", true) } else { map }
    }

    fn resource(&self, name: &str, key: &str, target: &str, raw: bool) -> Map {
        let map = Map::default().with("group", self.group.as_str()).with("name", name);
        let map = map.with("key", key).with("mountPoint", target);
        if raw { map.with("raw", true) } else { map }
    }

    /// Builds the mount entry for a config or secret.
    fn grant_mount(
        &mut self,
        name: &str,
        field: &str,
        grant: &Located<Grant>,
        (resource, key): (String, String),
        target: String,
        raw: bool,
    ) -> Map {
        let mut map = self.resource(&resource, &key, &target, raw);
        let mut permissions = Map::default();
        for (owner, id) in [("owner", &grant.uid), ("group", &grant.gid)] {
            let Some(id) = id else { continue };
            match id.parse::<u32>() {
                Ok(number) => permissions = permissions.with(owner, number),
                Err(_) => {
                    let message = format!("`{}` is not a number", id.value);
                    self.error(
                        name,
                        field,
                        &id.location,
                        &message,
                        "use the numeric ID, not the name",
                    );
                }
            }
        }
        if let Some(mode) = &grant.mode {
            permissions = permissions.with("permissions", Yaml::Literal(format!("0{:o}", mode.0)));
        }
        if !permissions.is_empty() {
            map = map.with("permissions", permissions);
        }
        map
    }
}

/// Returns whether a node copies a secret, because it looks like a private file of `volumes`. The
/// others are read-only files in memory.
fn is_copied_secret(grant: &Grant, target: &str) -> bool {
    !target.starts_with("/run/secrets/")
        && grant.uid.is_some()
        && grant.gid.is_some()
        && grant.mode.is_some()
}

/// Returns the target path of a config or secret. Relative paths are resolved against `base`.
fn absolute_target(grant: &Grant, base: &str, source: &str) -> String {
    let target = grant.target.as_ref().map_or(source, |it| it.as_str());
    if target.starts_with('/') { target.to_owned() } else { format!("{base}{target}") }
}

fn with_executable_mode(map: Map, executable: bool) -> Map {
    let mode = || Map::default().with("permissions", Yaml::Literal("0755".to_owned()));
    if executable { map.with("fileInfo", mode()) } else { map }
}
