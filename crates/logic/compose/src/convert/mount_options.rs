//! The options of mounts. Each pattern lists all fields, so one that is parsed and not handled does not compile.

use super::Converter;
use crate::{
    document::Map,
    mount::{Bind, Mount, TmpfsOptions, VolumeOptions},
};

/// Returns the options of a tmpfs, as `mount` takes them.
pub(super) fn tmpfs_options(mount: &Mount) -> String {
    let Some(TmpfsOptions { size, mode, marks: _ }) = mount.tmpfs.as_deref() else {
        return String::new();
    };
    let size = size.iter().map(|it| format!("size={}", it.0));
    size.chain(mode.iter().map(|it| format!("mode={:o}", it.0))).collect::<Vec<_>>().join(",")
}

impl Converter<'_> {
    pub(super) fn volume_options(&mut self, name: &str, mount: &Mount, mut map: Map) -> Map {
        let Some(VolumeOptions { nocopy, subpath, labels, marks: _ }) = mount.volume.as_deref()
        else {
            return map;
        };
        if nocopy.as_ref().is_some_and(|it| it.value) {
            map = map.with("noCopy", true);
        }
        if let Some(path) = subpath {
            map = map.with("subdirectory", path.as_str());
        }
        if let Some(labels) = labels {
            self.warning(
                name,
                "volumes",
                &labels.location,
                "`labels` have no effect on a mount",
                "",
            );
        }
        map
    }

    pub(super) fn bind_options(
        &mut self,
        name: &str,
        mount: &Mount,
        is_host_path: bool,
        mut map: Map,
    ) -> Map {
        let Some(Bind { selinux, propagation, create_host_path, recursive, marks: _ }) =
            mount.bind.as_deref()
        else {
            return map;
        };
        if is_host_path && create_host_path.as_ref().is_some_and(|it| !it.value) {
            map = map.with("noCreate", true);
        }
        if let Some(label) = selinux {
            map = map.with("selinux", label.as_str());
        }
        for (field, option, default) in
            [("propagation", propagation, "rprivate"), ("recursive", recursive, "enabled")]
        {
            let Some(option) = option.as_ref().filter(|it| it.as_str() != default) else {
                continue;
            };
            if is_host_path {
                map = map.with(field, option.as_str());
            } else if field == "propagation" && option.value != "private" {
                let message = format!(
                    "with a copy or a volume instead of the directory, `{}` would pass on no mounts",
                    option.value
                );
                let remedy = "mount an absolute path";
                self.refuse(name, "volumes.bind.propagation", &option.location, &message, remedy);
            } else {
                let message = format!("`{}` has no effect on a copy or a volume", option.value);
                self.warning(name, "volumes", &option.location, &message, "mount an absolute path");
            }
        }
        map
    }
}
