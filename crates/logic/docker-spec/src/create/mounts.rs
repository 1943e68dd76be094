//! The mounts of a container: `-v`, `--mount`, `--tmpfs` and `--volumes-from`.

use std::collections::BTreeMap;

use smr_compose::escape_template;
use smr_model::spec::{Volume, VolumeType};

use super::{ContainerRequest, Fields, Neighbor, Purpose, Reference, Result, invalid};

/// The maximum number of volumes in a request. Each may need a write to the store.
const MAX_VOLUMES: usize = 256;

/// A volume that a request mounts. The settings apply only if it does not exist yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedVolume {
    /// Its name; empty if the name is to be generated.
    pub name: String,
    /// Its driver; empty for the default.
    pub driver: String,
    /// The driver's options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The index of its mount in `spec.volumes`.
    index: usize,
}

/// Resolves `.`, `..` and repeated slashes in an absolute path, as Docker does. Any other text is
/// returned unchanged.
pub(super) fn clean_path(path: &str) -> String {
    if !path.starts_with('/') {
        return path.to_owned();
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

impl ContainerRequest {
    pub(super) fn read_mounts(&mut self, config: &mut Fields<'_>, host: &mut Fields<'_>) -> Result {
        let defaults = RequestedVolume { driver: host.text("VolumeDriver")?, ..Default::default() };
        for (path, options) in host.map("Tmpfs")? {
            let path = self.free_mount_point(&path)?;
            self.spec.tmpfs.insert(path, options);
        }
        for bind in host.list("Binds")? {
            self.read_bind(&bind, defaults.clone())?;
        }
        for mount in host.objects("Mounts")? {
            self.read_mount(mount)?;
        }
        for (path, _) in config.entries("Volumes")? {
            if !self.is_mounted(&clean_path(path)) {
                let mount = Volume { mount_point: path.to_owned(), ..Volume::default() };
                self.add_volume(mount, defaults.clone())?;
            }
        }
        for source in host.list("VolumesFrom")? {
            let (target, mode) = source.split_once(':').unwrap_or((&source, "rw"));
            if !matches!(mode, "ro" | "rw") {
                return invalid(format!("invalid mode: {mode}"));
            }
            let purpose = Purpose::Volumes { read_only: mode == "ro" };
            self.references.push(Reference { target: target.to_owned(), purpose });
        }
        if self.volumes.len() > MAX_VOLUMES {
            return invalid(format!("a container can mount at most {MAX_VOLUMES} volumes"));
        }
        self.check_lookups()
    }

    /// Reads `[SOURCE:]TARGET[:MODES]`.
    fn read_bind(&mut self, text: &str, volume: RequestedVolume) -> Result {
        let (source, target, modes) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, modes] if !source.is_empty() => (source, target, modes),
            _ => return invalid(format!("invalid volume specification: '{text}'")),
        };
        let is_path = source.starts_with('/');
        let mut mount = Volume { mount_point: target.to_owned(), ..Volume::default() };
        for mode in modes.split(',').filter(|_| !modes.is_empty()) {
            match mode {
                "ro" | "rw" => mount.read_only |= mode == "ro",
                "z" | "Z" => mode.clone_into(&mut mount.selinux),
                "nocopy" if !is_path => mount.no_copy = true,
                "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" if is_path => {
                    mode.clone_into(&mut mount.propagation);
                }
                // Docker on Linux ignores these too.
                "consistent" | "cached" | "delegated" => {}
                _ => return invalid(format!("invalid mode: {modes}")),
            }
        }
        if is_path {
            self.add_bind(mount, source)
        } else {
            self.add_volume(mount, RequestedVolume { name: source.to_owned(), ..volume })
        }
    }

    fn read_mount(&mut self, mut fields: Fields<'_>) -> Result {
        let (kind, source) = (fields.text("Type")?, fields.text("Source")?);
        let (mount_point, read_only) = (fields.text("Target")?, fields.flag("ReadOnly")?);
        let mut mount = Volume { mount_point, read_only, ..Volume::default() };
        fields.value("Consistency");

        let options = match kind.as_str() {
            "bind" => {
                let mut options = fields.object("BindOptions")?;
                mount.propagation = options.text("Propagation")?;
                mount.no_create = !options.flag("CreateMountpoint")?;
                let modes = [
                    ("ReadOnlyNonRecursive", "writable"),
                    ("ReadOnlyForceRecursive", "readonly"),
                    ("NonRecursive", "disabled"),
                ];
                for (key, mode) in modes {
                    if options.flag(key)? {
                        mode.clone_into(&mut mount.recursive);
                    }
                }
                self.add_bind(mount, &source)?;
                options
            }
            "volume" => {
                let mut options = fields.object("VolumeOptions")?;
                mount.no_copy = options.flag("NoCopy")?;
                mount.subdirectory = options.text("Subpath")?;
                let mut driver = options.object("DriverConfig")?;
                let volume = RequestedVolume {
                    name: source,
                    driver: driver.text("Name")?,
                    options: driver.map("Options")?,
                    labels: options.map("Labels")?,
                    index: 0,
                };
                self.add_volume(mount, volume)?;
                options
            }
            "tmpfs" if source.is_empty() => {
                let mut options = fields.object("TmpfsOptions")?;
                let mut words = Vec::from_iter(read_only.then(|| "ro".to_owned()));
                words.extend(options.amount("SizeBytes")?.map(|bytes| format!("size={bytes}")));
                words.extend(options.amount("Mode")?.map(|mode| format!("mode={mode:o}")));
                for option in options.value("Options").as_array().into_iter().flatten() {
                    let parts =
                        option.as_array().into_iter().flatten().filter_map(|it| it.as_str());
                    words.push(parts.collect::<Vec<_>>().join("="));
                }
                let path = self.free_mount_point(&mount.mount_point)?;
                self.spec.tmpfs.insert(path, words.join(","));
                options
            }
            "tmpfs" => {
                return invalid(
                    "invalid mount config for type \"tmpfs\": field Source must not be specified",
                );
            }
            "image" => {
                return invalid(
                    "invalid mount config for type \"image\": a cluster does not mount images; add the files to the \
                     container's image with `COPY --from`, or put them into a volume",
                );
            }
            _ => {
                return invalid(format!(
                    "invalid mount config for type {kind:?}: mount type unknown; use bind, volume or tmpfs"
                ));
            }
        };

        self.warnings.extend(fields.unused().chain(options.unused()));
        Ok(())
    }

    fn add_bind(&mut self, mount: Volume, source: &str) -> Result {
        if !source.starts_with('/') {
            return invalid(format!("invalid mount path: '{source}' mount path must be absolute"));
        }
        let mount_point = self.free_mount_point(&mount.mount_point)?;
        let host_path = escape_template(&clean_path(source));
        self.spec.volumes.push(Volume { kind: VolumeType::Bind, host_path, mount_point, ..mount });
        Ok(())
    }

    fn add_volume(&mut self, mount: Volume, volume: RequestedVolume) -> Result {
        let is_plain = Volume { mount_point: String::new(), ..mount.clone() } == Volume::default();
        let mount_point = self.free_mount_point(&mount.mount_point)?;
        // An anonymous volume needs a `volume` object only if it has settings.
        if is_plain && volume == RequestedVolume::default() {
            self.spec.engine.anonymous_volumes.push(mount_point);
            return Ok(());
        }
        // A placeholder, which `Self::mount` replaces with the generated name.
        let name = if volume.name.is_empty() { "anonymous" } else { &volume.name }.to_owned();
        self.volumes.push(RequestedVolume { index: self.spec.volumes.len(), ..volume });
        self.spec.volumes.push(Volume { kind: VolumeType::Volume, name, mount_point, ..mount });
        Ok(())
    }

    /// Sets the actual name of a requested volume, once the volume exists.
    pub fn mount(&mut self, volume: &RequestedVolume, name: String) {
        self.spec.volumes[volume.index].name = name;
    }

    /// Adds the mounts of another container, except at paths where the request has its own mount.
    pub(super) fn inherit_mounts(&mut self, neighbor: &Neighbor<'_>, read_only: bool) -> Result {
        for other in neighbor.mounts {
            let path = clean_path(&other.destination);
            self.spec.engine.anonymous_volumes.retain(|anonymous| *anonymous != path);
            if self.is_mounted(&path) {
                continue;
            }
            let read_only = read_only || other.read_only;
            let mount = Volume { mount_point: path, read_only, ..Volume::default() };
            if other.source.contains(smr_model::MASK) {
                let path = &mount.mount_point;
                return invalid(format!(
                    "the host path at `{path}` is confidential; mount it with `--volume`"
                ));
            }
            if other.volume.is_empty() {
                self.add_bind(mount, &other.source)?;
            } else {
                let name = other.volume.clone();
                self.spec.volumes.push(Volume { kind: VolumeType::Volume, name, ..mount });
            }
        }
        Ok(())
    }

    fn is_mounted(&self, path: &str) -> bool {
        self.spec.tmpfs.contains_key(path)
            || self.spec.volumes.iter().any(|volume| volume.mount_point == path)
            || self.spec.engine.anonymous_volumes.iter().any(|anonymous| anonymous == path)
    }

    /// Returns the normalized path. Fails if it is invalid or in use, or if there are too many
    /// mounts.
    fn free_mount_point(&self, path: &str) -> Result<String> {
        /// Bounds the time that the search for duplicates takes.
        const MAX_MOUNTS: usize = 1024;
        let (spec, clean) = (&self.spec, clean_path(path));
        if spec.volumes.len() + spec.engine.anonymous_volumes.len() >= MAX_MOUNTS {
            invalid(format!("a container can have at most {MAX_MOUNTS} mounts"))
        } else if !clean.starts_with('/') {
            invalid(format!("invalid mount path: '{path}' mount path must be absolute"))
        } else if clean == "/" {
            invalid("invalid specification: destination can't be '/'")
        } else if self.is_mounted(&clean) {
            invalid(format!("Duplicate mount point: {clean}"))
        } else {
            Ok(clean)
        }
    }
}
