//! The members of one cluster, such as etcd's, and the services that look like them. Those must not fail together.

mod labels;
mod role;
mod turn;

use std::collections::BTreeSet;

pub use self::{
    labels::{MEMBERS_LABEL, members_in_labels},
    role::{Election, MemberRole, keep_primary},
    turn::{ClusterMember, MemberFacts, MemberReport, MemberState, StopCause, may_stop},
};
use crate::spec::{ContainersSpec, VolumeType};

/// The image of a service, and where it keeps its named volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataLayout {
    /// Without the tag, because members are upgraded one at a time.
    image: String,
    /// The path and the name of each volume that it writes to, and that pins it.
    written: BTreeSet<(String, String)>,
    /// The names of all volumes that it mounts.
    mounted: BTreeSet<String>,
    has_separate_volumes: bool,
}

impl DataLayout {
    /// Reads it from a definition.
    pub fn new(spec: &ContainersSpec) -> Self {
        let mut layout = Self { image: spec.image.clone(), ..Self::default() };
        let has_replicas = spec.is_global() || spec.replica_count() > 1;
        let is_spread = spec.placement.is_some() || spec.spread.is_some();
        layout.has_separate_volumes = spec.members.is_some();

        for volume in spec.volumes.iter().filter(|it| it.kind == VolumeType::Volume) {
            layout.mounted.insert(volume.name.clone());
            if spec.is_pinned_by(volume) {
                let path = volume.mount_point.trim_end_matches('/').to_owned();
                layout.written.insert((path, volume.name.clone()));

                let is_separate = volume.name.contains("((") || (is_spread && !volume.shared);
                layout.has_separate_volumes |= has_replicas && is_separate;
            }
        }
        layout
    }

    /// Returns whether the service writes to a named volume that pins it.
    pub fn has_data(&self) -> bool {
        !self.written.is_empty()
    }

    /// Returns whether the replicas of the service are members, or look like them: each has a volume of its own.
    pub fn has_separate_volumes(&self) -> bool {
        self.has_separate_volumes
    }

    /// Returns whether two services look like members: they have one image, mount separate volumes at
    /// the same path, and share none. Two independent databases look the same.
    pub fn looks_like_member_with(&self, other: &Self) -> bool {
        let has_same_path =
            self.written.iter().any(|(path, _)| other.written.iter().any(|it| it.0 == *path));
        self.image == other.image && has_same_path && !self.feeds(other) && !other.feeds(self)
    }

    /// Returns whether it writes to a volume that the other service mounts.
    fn feeds(&self, other: &Self) -> bool {
        self.written.iter().any(|(_, name)| other.mounted.contains(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Placement, Volume};

    /// Each mount is written as in a Compose file.
    fn service(image: &str, mounts: &[&str]) -> ContainersSpec {
        let volume = |text: &&str| {
            let parts: Vec<&str> = text.split(':').collect();
            Volume {
                kind: VolumeType::Volume,
                name: parts[0].to_owned(),
                mount_point: parts[1].to_owned(),
                read_only: parts.len() > 2,
                ..Volume::default()
            }
        };
        let volumes = mounts.iter().map(volume).collect();
        ContainersSpec { image: image.to_owned(), volumes, ..ContainersSpec::default() }
    }

    #[test]
    fn members_have_one_image_and_separate_volumes_at_one_path() {
        let first = DataLayout::new(&service("etcd", &["a:/data", "certs:/certs:ro"]));

        for (other, expected) in [
            (service("etcd", &["b:/data/", "certs:/certs:ro"]), true),
            (service("redis", &["b:/data"]), false),
            (service("etcd", &["b:/other"]), false),
            (service("etcd", &["a:/data"]), false),
            (service("etcd", &["b:/data", "a:/source:ro"]), false),
            (service("etcd", &["b:/data:ro"]), false),
        ] {
            let other = DataLayout::new(&other);
            assert_eq!(first.looks_like_member_with(&other), expected, "{other:?}");
            assert_eq!(other.looks_like_member_with(&first), expected, "{other:?}");
        }
    }

    #[test]
    fn replicas_are_members_unless_they_share_their_volume() {
        let mut spec = service("etcd", &["a:/data"]);
        spec.placement = Some(Placement::default());
        assert!(!DataLayout::new(&spec).has_separate_volumes());

        spec.replicas = Some(3);
        assert!(DataLayout::new(&spec).has_separate_volumes());

        spec.volumes[0].shared = true;
        assert!(!DataLayout::new(&spec).has_separate_volumes());
    }
}
