//! Conversion of mounts to and from the engine's API.

use std::collections::HashMap;

use bollard::models::{self as api, MountBindOptions, MountPoint, MountType, MountVolumeOptions};
use smr_model::{EngineSpec, Mount, MountKind};

use super::{
    cluster_socket::is_cluster_socket, file_volume::is_in_file_volume, secrets::is_secret,
};
use crate::ownership::IMAGE_VOLUME;

/// Returns the mounts that need the legacy `docker run -v` form: host directories to create if
/// missing, and mounts with an SELinux label.
pub(super) fn binds(spec: &EngineSpec) -> Option<Vec<String>> {
    let bind = |mount: &Mount| {
        let flag = |is_set, mode| if is_set { mode } else { "" };
        let (read_only, no_copy) = (flag(mount.read_only, "ro"), flag(mount.no_copy, "nocopy"));
        let modes = [read_only, &mount.selinux, &mount.propagation, no_copy];
        let modes: Vec<&str> = modes.into_iter().filter(|mode| !mode.is_empty()).collect();
        let colon = if modes.is_empty() { "" } else { ":" };
        format!("{}:{}{colon}{}", mount.source, mount.target, modes.join(","))
    };
    let binds: Vec<String> = spec.mounts.iter().filter(|mount| is_bind(mount)).map(bind).collect();
    (!binds.is_empty()).then_some(binds)
}

/// Returns all other mounts. In this form, a missing host directory is an error and a missing
/// volume is created. `replica` is the generated name, whatever the container is called.
pub(super) fn mounts(spec: &EngineSpec, replica: &str) -> Option<Vec<api::Mount>> {
    let mount = |mount: &Mount| {
        // Only image-declared volumes have such names. The label identifies them for removal.
        let of_image = mount.kind == MountKind::Volume
            && mount.source.strip_prefix(replica).is_some_and(|rest| rest.starts_with('.'));
        let labels = HashMap::from([(IMAGE_VOLUME.to_owned(), replica.to_owned())]);
        // While such a volume is empty, the engine would give it to the owner of the image's directory.
        let has_owner =
            spec.seeds.iter().any(|it| it.target == mount.target && it.default_owner.is_some());
        let volume = MountVolumeOptions {
            labels: of_image.then_some(labels),
            // A seeded volume must not be initialized from the image.
            no_copy: (mount.no_copy || has_owner || (!of_image && is_seeded(spec, mount)))
                .then_some(true),
            subpath: Some(mount.subdirectory.clone()).filter(|path| !path.is_empty()),
            ..Default::default()
        };
        let is = |mode: &str| (mount.recursive == mode).then_some(true);
        let may_create = !mount.recursive.is_empty() && !mount.must_exist && !mount.no_create;
        let bind = MountBindOptions {
            propagation: mount.propagation.parse().ok().filter(|_| !mount.propagation.is_empty()),
            non_recursive: is("disabled"),
            read_only_non_recursive: is("writable"),
            read_only_force_recursive: is("readonly"),
            create_mountpoint: may_create.then_some(true),
        };
        api::Mount {
            typ: Some(match mount.kind {
                MountKind::Bind => MountType::BIND,
                MountKind::Volume => MountType::VOLUME,
                MountKind::Tmpfs => MountType::TMPFS,
            }),
            source: (mount.kind != MountKind::Tmpfs).then(|| mount.source.clone()),
            target: Some(mount.target.clone()),
            read_only: mount.read_only.then_some(true),
            volume_options: Some(volume).filter(|it| *it != MountVolumeOptions::default()),
            bind_options: Some(bind).filter(|it| *it != MountBindOptions::default()),
            ..Default::default()
        }
    };
    let mounts: Vec<api::Mount> =
        spec.mounts.iter().filter(|mount| !is_bind(mount)).map(mount).collect();
    (!mounts.is_empty()).then_some(mounts)
}

/// Returns whether a volume may need seeding before the first start.
pub(super) fn is_seeded(spec: &EngineSpec, mount: &Mount) -> bool {
    mount.kind == MountKind::Volume
        && !mount.must_exist
        && spec.seeds.iter().any(|seed| seed.target == mount.target)
}

/// Returns whether a mount uses the legacy form, which creates missing directories. That form
/// cannot express paths with colons.
fn is_bind(mount: &Mount) -> bool {
    let is_made = mount.kind == MountKind::Bind && !mount.must_exist && !mount.no_create;
    let is_labelled = mount.kind != MountKind::Tmpfs && !mount.selinux.is_empty();
    (is_made || is_labelled)
        && mount.recursive.is_empty()
        && ![&mount.source, &mount.target].into_iter().any(|path| path.contains(':'))
}

/// Returns strict mounts for the directories that must exist but that the legacy form would create.
pub(super) fn required_directories(spec: &EngineSpec) -> Option<Vec<api::Mount>> {
    let known = |mount: &&Mount| {
        mount.kind == MountKind::Bind && (mount.must_exist || mount.no_create) && is_bind(mount)
    };
    let plain = |mount: &Mount| Mount { selinux: String::new(), ..mount.clone() };
    let wanted = spec.mounts.iter().filter(known).map(plain).collect();
    mounts(&EngineSpec { mounts: wanted, ..Default::default() }, &spec.name)
}

/// Returns a container's volume and bind mounts, except its secrets, its socket of the cluster and
/// those of its file volume.
pub(super) fn mounted(points: Option<&[MountPoint]>) -> Vec<Mount> {
    let mount = |point: &MountPoint| {
        let (kind, source) = match point.typ.as_deref()? {
            "bind" => (MountKind::Bind, point.source.clone()?),
            "volume" => (MountKind::Volume, point.name.clone()?),
            _ => return None,
        };
        let target = point.destination.clone()?;
        let read_only = point.rw == Some(false);
        Some(Mount { kind, source, target, read_only, ..Default::default() })
            .filter(|mount| !is_in_file_volume(&mount.source) && !is_secret(&mount.source))
            .filter(|mount| !is_cluster_socket(&mount.source))
    };
    let mut mounts: Vec<Mount> = points.into_iter().flatten().filter_map(mount).collect();
    mounts.sort_by(|a, b| a.target.cmp(&b.target));
    mounts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(kind: MountKind, source: &str, must_exist: bool) -> Mount {
        let (source, target) = (source.to_owned(), "/data".to_owned());
        Mount { kind, source, target, must_exist, ..Default::default() }
    }

    #[test]
    fn a_directory_is_created_on_first_use_only() {
        let spec = |mount| EngineSpec {
            name: "g-a-1".to_owned(),
            mounts: vec![mount],
            ..Default::default()
        };
        let first = spec(mount(MountKind::Bind, "/srv/a", false));
        assert_eq!(
            (binds(&first), mounts(&first, "g-a-1")),
            (Some(vec!["/srv/a:/data".to_owned()]), None)
        );
        let labelled = |mount| Mount { selinux: "Z".to_owned(), read_only: true, ..mount };
        let known = spec(labelled(mount(MountKind::Bind, "/srv/a", true)));
        assert_eq!(binds(&known).unwrap(), ["/srv/a:/data:ro,Z"]);
        assert_eq!(
            required_directories(&known).unwrap().len(),
            1,
            "the engine does not look for it"
        );
        let volume = spec(labelled(mount(MountKind::Volume, "a", false)));
        assert_eq!(binds(&volume).unwrap(), ["a:/data:ro,Z"]);
        assert_eq!((required_directories(&volume), required_directories(&first)), (None, None));
        for mount in [
            mount(MountKind::Bind, "/srv/a", true),
            mount(MountKind::Bind, "/srv/a:b", false),
            mount(MountKind::Volume, "a", false),
        ] {
            let spec = spec(mount);
            assert_eq!((binds(&spec), mounts(&spec, "g-a-1").map(|it| it.len())), (None, Some(1)));
        }
    }

    #[test]
    fn volumes_of_images_are_marked() {
        let labels = |source: &str| {
            let mounts = vec![mount(MountKind::Volume, source, false)];
            let spec = EngineSpec { name: "web".to_owned(), mounts, ..Default::default() };
            mounts_of(&spec).volume_options.and_then(|options| options.labels)
        };
        assert!(labels("g-a-1.data").unwrap().contains_key(IMAGE_VOLUME));
        assert_eq!((labels("g-a-12"), labels("web.data")), (None, None));
    }

    #[test]
    fn options_reach_the_engine_in_both_forms() {
        let spec =
            |mount| EngineSpec { name: "a".into(), mounts: vec![mount], ..Default::default() };
        let shared = Mount { propagation: "rshared".into(), ..mount(MountKind::Bind, "/a", false) };
        assert_eq!(binds(&spec(shared.clone())).unwrap(), ["/a:/data:rshared"]);
        let strict = spec(Mount { no_create: true, recursive: "disabled".into(), ..shared });
        let options = serde_json::to_string(&mounts_of(&strict).bind_options).unwrap();
        assert_eq!(options, r#"{"Propagation":"rshared","NonRecursive":true}"#);
        let volume = mount(MountKind::Volume, "v", false);
        let part = spec(Mount { no_copy: true, subdirectory: "x".into(), ..volume });
        let options = serde_json::to_string(&mounts_of(&part).volume_options).unwrap();
        assert_eq!(options, r#"{"NoCopy":true,"Subpath":"x"}"#);
    }

    fn mounts_of(spec: &EngineSpec) -> api::Mount {
        mounts(spec, "g-a-1").unwrap().remove(0)
    }
}
