//! Mounts, in short syntax (`data:/data`, `./site.conf:/etc/site.conf:ro`) and long syntax.

use serde::{Serialize, Serializer};
use smr_model::tree::{Content, Node};

use crate::{
    collection::{Item, Labels},
    location::Located,
    reader::{Read, Reader, fields, plain_fields},
    scalar::{FilePath, Mode, Size},
};

fields! {
    /// A mount of a service.
    Mount {
        kind as "type": String,
        source: MountSource,
        target: String,
        read_only: bool,
        consistency: String,
        bind: Bind,
        volume: VolumeOptions,
        tmpfs: TmpfsOptions,
        image: ImageOptions,
    }
}

fields! {
    /// Options of a bind mount.
    Bind { selinux: String, propagation: String, create_host_path: bool, recursive: String, }
}

fields! {
    /// Options of a named volume.
    VolumeOptions { nocopy: bool, subpath: String, labels: Labels, }
}

fields! {
    /// Options of a tmpfs mount.
    TmpfsOptions { size: Size, mode: Mode, }
}

fields! {
    /// Options of an image mount.
    ImageOptions { subpath: String, }
}
plain_fields!(Bind, VolumeOptions, TmpfsOptions, ImageOptions);

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A named volume.
    Name(String),
    /// A host path.
    Path(FilePath),
}

impl Read for MountSource {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        reader.text(node).map(|text| Self::Name(text.to_owned()))
    }

    fn weight(&self) -> usize {
        match self {
            Self::Name(name) => name.len(),
            Self::Path(path) => path.weight(),
        }
    }
}

impl Serialize for MountSource {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Name(name) => serializer.serialize_str(name),
            Self::Path(path) => path.serialize(serializer),
        }
    }
}

const SYNTAX_HINT: &str = "write `NAME:/path`, `./path:/path` or `./path:/path:ro`";

impl Mount {
    /// Returns the mount type, such as `bind`, `volume` or `tmpfs`.
    pub fn kind(&self) -> &str {
        self.kind.as_ref().map_or("volume", |kind| kind.as_str())
    }

    /// Returns the path in the container.
    pub fn target(&self) -> &str {
        self.target.as_ref().map_or("", |target| target.as_str())
    }

    /// Returns whether the mount is read-only.
    pub fn is_read_only(&self) -> bool {
        self.read_only.as_ref().is_some_and(|it| it.value)
    }

    /// Returns the source if it is a host path.
    pub fn path(&self) -> Option<&FilePath> {
        match &self.source.as_ref()?.value {
            MountSource::Path(path) => Some(path),
            MountSource::Name(_) => None,
        }
    }

    /// Returns the source if it is a named volume.
    pub fn volume_name(&self) -> Option<&str> {
        match &self.source.as_ref()?.value {
            MountSource::Name(name) if self.kind() == "volume" => Some(name),
            _ => None,
        }
    }

    fn parse_short(node: &Node, text: &str, reader: &mut Reader<'_>) -> Option<Self> {
        let location = reader.location(node.position);
        let at = |text: &str| Located { location: location.clone(), value: text.to_owned() };

        let parts = split_short_syntax(text);
        if parts.iter().any(|part| part.is_empty()) || parts.len() > 3 {
            let fault = if parts.len() > 3 { "too many colons" } else { "empty section" };
            reader.error(node, &format!("invalid mount `{text}`: {fault}"), SYNTAX_HINT);
            return None;
        }
        let (source, target) = match parts.as_slice() {
            [target] => (None, *target),
            [source, target, ..] => (Some(*source), *target),
            [] => return None,
        };

        let mut mount = Self { target: Some(at(&clean_path(target))), ..Self::default() };
        let is_path = source.is_some_and(|source| {
            source.starts_with(['.', '/', '~', '\\']) || source.get(1..2) == Some(":")
        });
        mount.kind = Some(at(if is_path { "bind" } else { "volume" }));
        let located = |value| Located { location: location.clone(), value };
        mount.source = source.map(|source| {
            if is_path {
                located(MountSource::Path(FilePath::new(source, reader)))
            } else {
                located(MountSource::Name(source.to_owned()))
            }
        });

        let mut bind = Bind::default();
        let mut volume = VolumeOptions::default();
        let on = || Some(Located { location: location.clone(), value: true });
        for option in parts.get(2).into_iter().flat_map(|options| options.split(',')) {
            match option {
                "ro" => mount.read_only = on(),
                "rw" => mount.read_only = None,
                "nocopy" => volume.nocopy = on(),
                "z" | "Z" => bind.selinux = Some(at(option)),
                "rprivate" | "private" | "rshared" | "shared" | "rslave" | "slave" => {
                    bind.propagation = Some(at(option));
                }
                "cached" | "delegated" | "consistent" => {}
                _ if resembles_read_only(option) => {
                    let message =
                        format!("`{option}` is no option, so the mount would be writable");
                    reader.defer_error(node, &message, "write `ro`");
                }
                _ => {
                    let hint = "allowed: `ro`, `rw`, `z`, `Z`, `nocopy` and the propagation modes";
                    let message = format!("unknown mount option `{option}` is ignored");
                    reader.warning(node, &message, hint);
                }
            }
        }

        if is_path {
            bind.create_host_path = on();
            mount.bind = Some(Located { location: location.clone(), value: bind });
        } else {
            mount.volume = Some(Located { location: location.clone(), value: volume });
        }
        Some(mount)
    }

    fn parse_long(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut mount = Self::read_fields(node, reader, &[])?;
        let kinds = ["bind", "volume", "tmpfs", "image", "cluster", "npipe"];
        let Some(kind) = mount.kind.clone() else {
            reader.error(node, "`type` is missing", "write `type: volume` or `type: bind`");
            return None;
        };
        if !kinds.contains(&kind.as_str()) {
            let message = format!("unknown mount type `{}`", kind.value);
            reader.error(node, &message, "allowed: `bind`, `volume`, `tmpfs`, `image`");
            return None;
        }
        if mount.target.is_none() {
            reader.error(node, "`target` is missing", "specify a path in the container");
            return None;
        }
        if let Some(target) = &mut mount.target {
            target.value = clean_path(target);
        }
        if kind.value == "bind" {
            let Some(Located { location, value: MountSource::Name(source) }) = mount.source else {
                reader.error(node, "`source` is missing", "specify a host path");
                return None;
            };
            let path = MountSource::Path(FilePath::new(&source, reader));
            mount.source = Some(Located { location, value: path });
        }
        Some(mount)
    }
}

impl Item for Mount {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        let mount = match node.content {
            Content::Map(_) => Self::parse_long(node, reader),
            _ => reader.text(node).and_then(|text| Self::parse_short(node, text, reader)),
        };
        mount.into_iter().collect()
    }

    fn key(&self) -> String {
        self.target().to_owned()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }

    fn duplicate_warning(&self) -> Option<String> {
        Some(format!("duplicate mount point `{}`", self.target()))
    }
}

/// Splits `SOURCE:TARGET:OPTIONS` at its colons.
fn split_short_syntax(text: &str) -> Vec<&str> {
    // Skip the colon of a Windows drive letter. Without a target after it, as in `a:/data`, the letter is a volume.
    let has_drive = matches!(text.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic())
        && (text[2..].starts_with('\\') || text[2..].contains(":/"));
    let skip = usize::from(has_drive) * 2;
    match text[skip..].split_once(':') {
        Some((_, rest)) => {
            let source = &text[..text.len() - rest.len() - 1];
            std::iter::once(source).chain(rest.split(':')).collect()
        }
        None => vec![text],
    }
}

fn resembles_read_only(option: &str) -> bool {
    let letters = option.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    matches!(letters.as_str(), "r" | "ro" | "r0" | "rro" | "readonly")
}

/// Removes repeated slashes, trailing slashes and `.` components from a container path.
fn clean_path(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let start = if path.starts_with('/') { "/" } else { "" };
    format!("{start}{}", parts.join("/"))
}
