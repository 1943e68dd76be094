//! Validation of mounts and devices.

use std::collections::BTreeSet;

use super::{Problems, names};
use crate::{
    parser::field_path,
    socket_access::SOCKET_LABEL_VALUES,
    spec::{ContainersSpec, Volume, VolumeType},
};

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let mut points = BTreeSet::new();
    let mut unique = |point: &str, path: &str, problems: &mut Problems| {
        if !points.insert(normalize_path(point)) {
            problems.error(path, format!("mountpoints need to be unique: {point}"), "");
        }
    };

    for (index, volume) in spec.volumes.iter().enumerate() {
        let path = format!("{root}.volumes[{index}]");
        source(volume, &path, problems);
        files(volume, &path, problems);
        options(volume, &path, problems);
        warn_if_shared(spec, volume, &path, problems);
        selinux_label(&volume.selinux, &path, problems);
        let path = format!("{path}.mountPoint");
        if mount_point(&volume.mount_point, &path, problems) {
            unique(&volume.mount_point, &path, problems);
        }
    }

    for (index, resource) in spec.resources.iter().enumerate() {
        let path = format!("{root}.resources[{index}]");
        if !resource.host_path.is_empty() {
            absolute(&resource.host_path, format!("{path}.hostPath"), problems);
        }
        selinux_label(&resource.selinux, &path, problems);
        let path = format!("{path}.mountPoint");
        if mount_point(&resource.mount_point, &path, problems) {
            unique(&resource.mount_point, &path, problems);
        }
    }

    for (index, secret) in spec.secrets.iter().enumerate() {
        let path = format!("{root}.secrets[{index}].mountPoint");
        if !secret.key.is_empty() && mount_point(&secret.path(), &path, problems) {
            unique(&secret.path(), &path, problems);
        }
    }

    for point in spec.tmpfs.keys() {
        let path = field_path(&format!("{root}.tmpfs"), point);
        if mount_point(point, &path, problems) {
            unique(point, &path, problems);
        }
    }

    for (index, point) in spec.engine.anonymous_volumes.iter().enumerate() {
        let path = format!("{root}.anonymousVolumes[{index}]");
        if mount_point(point, &path, problems) {
            unique(point, &path, problems);
        }
    }

    movable(spec, root, problems);
    devices(spec, root, problems);
}

fn devices(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, device) in spec.devices.iter().enumerate() {
        let path = format!("{root}.devices[{index}]");
        absolute(&device.host, format!("{path}.host"), problems);
        if !device.container.is_empty() {
            absolute(&device.container, format!("{path}.container"), problems);
        }
        if device.permissions.chars().any(|c| !matches!(c, 'r' | 'w' | 'm')) {
            let message = format!("invalid device permissions `{}`", device.permissions);
            problems.error(format!("{path}.permissions"), message, "allowed: any of `r`, `w`, `m`");
        }
    }
}

/// A label that does not take effect would leave the container with the engine's socket, so every
/// doubt is an error.
pub(super) fn socket_labels(definition: &crate::Definition, problems: &mut Problems) {
    for label in definition.socket_labels() {
        if !SOCKET_LABEL_VALUES.contains(&label.value) {
            let hint = "allowed: `viewer`, `operator`, `admin`, `engine`";
            problems.error(label.path(), format!("`{}` is not a role", label.value), hint);
        } else if !label.is_mounted && label.value != "engine" {
            let hint = "mount the host path `/var/run/docker.sock`, or remove the label";
            problems.error(label.path(), "the container does not mount the Docker socket", hint);
        }
    }
}

fn movable(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    const MAX_PATHS: usize = 256;
    let label = field_path(&format!("{root}.labels"), crate::MOVABLE_LABEL);
    for (index, point) in spec.movable_paths().enumerate() {
        let is_in_list = index < spec.movable.len();
        let path = if is_in_list { format!("{root}.movable[{index}]") } else { label.clone() };
        if index == MAX_PATHS {
            return problems.error(path, format!("at most {MAX_PATHS} paths can be movable"), "");
        }
        let mut binds = spec.volumes.iter().filter(|it| it.kind == VolumeType::Bind);
        let is_mounted = spec.volumes.iter().any(|it| crate::is_same_path(&it.mount_point, point));
        if !point.starts_with('/') {
            let hint = "list the paths in the container, such as `/data`";
            problems.error(path, format!("`{point}` is not an absolute path"), hint);
        } else if let Some(bind) = binds.find(|it| it.host_path == point && !is_mounted) {
            let hint = format!("use its path in the container, `{}`", bind.mount_point);
            problems.warning(path, format!("`{point}` is a path on the host"), &hint);
        }
    }
}

fn source(volume: &Volume, path: &str, problems: &mut Problems) {
    match volume.kind {
        VolumeType::Bind => {
            let path = format!("{path}.hostPath");
            if volume.host_path.is_empty() {
                let hint = "specify a path on the host, or use `type: volume`";
                problems.error(path, "is missing", hint);
            } else {
                absolute(&volume.host_path, path, problems);
            }
        }
        VolumeType::Volume => {
            let name = &volume.name;
            if name.is_empty() {
                problems.error(format!("{path}.name"), "is missing", "specify a volume name");
            } else if !name.contains("((") && !engine_name(name) {
                let message = format!("`{name}` is not a valid volume name");
                problems.error(format!("{path}.name"), message, "");
            }
        }
        VolumeType::Tmpfs => {}
        VolumeType::Files => {
            names::name(&volume.name, &format!("{path}.name"), false, problems);
            if !volume.host_path.is_empty() {
                absolute(&volume.host_path, format!("{path}.hostPath"), problems);
            }
        }
    }
}

/// Validates the options that apply to one type of mount.
fn options(volume: &Volume, path: &str, problems: &mut Problems) {
    let (bind, named) = ((VolumeType::Bind, "bind"), (VolumeType::Volume, "volume"));
    let needs_mount_api = [
        ("subdirectory", !volume.subdirectory.is_empty(), named),
        ("recursive", !volume.recursive.is_empty(), bind),
    ];
    let others = [
        ("noCopy", volume.no_copy, named),
        ("noCreate", volume.no_create, bind),
        ("propagation", !volume.propagation.is_empty(), bind),
    ];
    for (field, is_set, (kind, word)) in needs_mount_api.into_iter().chain(others) {
        if is_set && volume.kind != kind {
            problems.error(format!("{path}.{field}"), format!("requires `type: {word}`"), "");
        }
    }
    for (field, ..) in needs_mount_api.iter().filter(|it| it.1 && !volume.selinux.is_empty()) {
        let message = "cannot be combined with `selinux`";
        problems.error(format!("{path}.{field}"), message, "remove one of the two");
    }
    let modes = ["", "private", "rprivate", "shared", "rshared", "slave", "rslave"];
    if !modes.contains(&volume.propagation.as_str()) {
        let message = format!("`{}` is not a propagation mode", volume.propagation);
        let hint = format!("allowed: {}", modes[1..].join(", "));
        problems.error(format!("{path}.propagation"), message, &hint);
    }
    if !matches!(volume.recursive.as_str(), "" | "disabled" | "writable" | "readonly") {
        let message = format!("`{}` is not a mode", volume.recursive);
        problems.error(
            format!("{path}.recursive"),
            message,
            "allowed: disabled, writable, readonly",
        );
    }
    let directory = &volume.subdirectory;
    if directory.starts_with('/') || directory.split('/').any(|part| part == "..") {
        let message = format!("`{directory}` is not a path inside the volume");
        let hint = "the path must not start with `/` or contain `..`";
        problems.error(format!("{path}.subdirectory"), message, hint);
    } else if !directory.is_empty() && !volume.seed.is_empty() && volume.default_owner.is_empty() {
        let message = "cannot be combined with `seed`";
        problems.error(format!("{path}.subdirectory"), message, "remove one of the two");
    }
}

fn selinux_label(label: &str, path: &str, problems: &mut Problems) {
    if !matches!(label, "" | "z" | "Z") {
        let message = format!("`{label}` is not an SELinux label option");
        let hint = "allowed: `z` (shared among containers), `Z` (private to this container)";
        problems.error(format!("{path}.selinux"), message, hint);
    }
}

/// Validates `seed`, `syncSeed` and `fileInfo`.
fn files(volume: &Volume, path: &str, problems: &mut Problems) {
    if !volume.default_owner.is_empty() && volume.default_owner_ids().is_none() {
        let message = format!("`{}` is no numeric user and group", volume.default_owner);
        problems.error(format!("{path}.defaultOwner"), message, "write them like `1000:1000`");
    }
    if !volume.seed_key.is_empty() && volume.kind != VolumeType::Bind {
        problems.error(format!("{path}.seedKey"), "requires `type: bind`", "");
    }
    if !volume.seed.is_empty() {
        let path = format!("{path}.seed");
        if volume.kind == VolumeType::Volume
            || (volume.kind == VolumeType::Bind && volume.sync_seed)
        {
            names::name(&volume.seed, &path, false, problems);
        } else {
            problems.error(path, "applies only to volumes", "write `type: volume`");
        }
    } else {
        if volume.kind != VolumeType::Files && volume.file_info.is_some() {
            let hint = "it applies only to `type: files` and volumes with a `seed`";
            problems.warning(format!("{path}.fileInfo"), "is accepted but has no effect", hint);
        }
        if volume.sync_seed {
            let hint = "set `seed` to a `resource` object";
            problems.warning(format!("{path}.syncSeed"), "is accepted but has no effect", hint);
        }
    }
}

/// Warns if replicas on the same node would write to the same volume, which few programs tolerate.
fn warn_if_shared(spec: &ContainersSpec, volume: &Volume, path: &str, problems: &mut Problems) {
    if volume.kind == VolumeType::Volume && spec.has_writers_on_one_node(volume) {
        problems.warning(
            format!("{path}.name"),
            "replicas on the same node write to the same volume",
            &format!(
                "to separate them, end its name with `-(( .index ))`; in a Compose file or stack, declare it \
                 with `name: \"{{{{.Service.Name}}}}-{}-{{{{.Task.Slot}}}}\"` under the top-level `volumes`",
                volume.name
            ),
        );
    }
}

/// Returns whether the engine accepts this network or volume name.
pub(super) fn engine_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

/// Validates a mount point and returns whether it is valid.
fn mount_point(point: &str, path: &str, problems: &mut Problems) -> bool {
    if point.is_empty() {
        problems.error(path, "is missing", "specify an absolute path in the container");
        return false;
    }
    if normalize_path(point) == "/" {
        problems.error(path, "cannot mount over the container's root directory", "");
        return false;
    }
    absolute(point, path.to_owned(), problems)
}

pub(super) fn absolute(text: &str, path: String, problems: &mut Problems) -> bool {
    let valid = text.starts_with('/')
        && !text.contains(|c: char| c.is_control())
        && text.split('/').all(|part| part != "..");
    if !valid {
        problems.error(
            path,
            format!("`{text}` is not an absolute path"),
            "the path must start with `/` and must not contain `..`",
        );
    }
    valid
}

/// Normalizes a path for comparison by removing `.` and repeated or trailing slashes.
fn normalize_path(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty() && *p != ".").collect();
    format!("/{}", parts.join("/"))
}
