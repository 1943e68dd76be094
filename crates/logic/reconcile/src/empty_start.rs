//! Decides whether a replica would start without data that the cluster has recorded.
//!
//! A database initializes itself on an empty volume and then looks healthy. So a replica gets a new volume
//! in the place of recorded data only if its definition names that volume. The node asks before it creates
//! a container, and an apply asks for what no node can see: the records of other services.

use std::path::Path;

use smr_model::{
    Definition, LocatedVolume, Mobility, Mount, ReplicaVolumes, Spec, VolumeOrigin, is_same_path,
    spec::ContainersSpec,
};

use crate::volumes::{is_record_of, mobility, pinning_volumes, service_of, trimmed_source};

/// A replica that is about to get a new container.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    /// What it runs.
    pub definition: &'a Definition,
    /// The data that it is expected to have.
    pub known: &'a ReplicaVolumes,
    /// The paths at which its image declares volumes.
    pub image_volumes: &'a [String],
    /// The mounts of the container that it replaces, if that exists and was looked at.
    pub previous_mounts: Option<&'a [Mount]>,
    /// The paths at which the image of that container declares volumes.
    pub previous_image_volumes: &'a [String],
}

impl<'a> Start<'a> {
    /// Returns the recorded data that the replica would lose sight of by starting on `new`, although
    /// the user has not asked for that. The start is allowed if there is none, or all of it is empty.
    pub fn data_left_behind(&self, new: &LocatedVolume) -> Vec<&'a LocatedVolume> {
        let Spec::Containers(spec, _) = &self.definition.spec else { return Vec::new() };
        let is_recorded = |old: &LocatedVolume| old.source == new.source && old.node == new.node;
        if self.known.volumes.iter().any(is_recorded)
            || mobility(new, self.definition) != Some(Mobility::Pinned)
        {
            return Vec::new();
        }

        let is_left = |old: &&LocatedVolume| match new.kind {
            // Any node can create a path.
            VolumeOrigin::Bind => old.kind == new.kind && old.source == new.source,
            // An anonymous volume of a Compose file is named after its service.
            VolumeOrigin::Volume => {
                new.name.contains("((")
                    && new.name != old.name
                    && is_same_path(&old.mount_point, &new.mount_point)
            }
            VolumeOrigin::Image => !is_anonymous(spec, new) && self.is_displaced(spec, old, new),
        };
        self.known.volumes.iter().filter(|old| !old.is_discarded).filter(is_left).collect()
    }

    /// Returns whether a new volume of the image takes the place of `old`.
    fn is_displaced(
        &self,
        spec: &ContainersSpec,
        old: &LocatedVolume,
        new: &LocatedVolume,
    ) -> bool {
        if is_of_former_service(old, new) || spec.is_movable_path(&old.mount_point) {
            return false;
        }
        // Data at another volume of the image is where the image expects it.
        let is_expected = spec.volumes.iter().any(|mount| {
            is_record_of(old, mount)
                && !mount.read_only
                && self.image_volumes.iter().any(|it| is_same_path(it, &mount.mount_point))
                && !overlap(&mount.mount_point, &new.mount_point)
        });
        if is_expected {
            return false;
        }
        if is_same_path(&old.mount_point, &new.mount_point) {
            return true;
        }
        let is_nested = paths_overlap(old, new);
        match mobility(old, self.definition) {
            None => return is_nested,
            Some(Mobility::NoData | Mobility::Movable) => return false,
            Some(Mobility::Shared | Mobility::Pinned) => {}
        }

        // A record follows its mount at once, so only the previous container shows the path that it has left.
        let has_left = self.previous_mounts.into_iter().flatten().any(|mount| {
            trimmed_source(mount) == old.source
                && overlap(&mount.target, &new.mount_point)
                && spec.volumes.iter().all(|it| !is_same_path(&it.mount_point, &mount.target))
        });
        if has_left && old.kind != VolumeOrigin::Image {
            return true;
        }

        // It is still mounted, so the question is whether the image has moved its data away from it.
        let declares = |paths: &[String]| paths.iter().any(|it| is_same_path(it, &old.mount_point));
        let was_dropped = old.kind == VolumeOrigin::Image
            && !is_anonymous(spec, old)
            && !declares(self.image_volumes);
        let was_moved = declares(self.previous_image_volumes) && !declares(self.image_volumes);
        let is_gained = self.previous_mounts.map_or(!old.facts.may_be_nested, |mounts| {
            mounts.iter().all(|mount| !is_same_path(&mount.target, &new.mount_point))
        });
        let is_read_only = pinning_volumes(self.known, self.definition).contains(&(old, false));
        was_dropped || ((is_nested || was_moved) && is_gained && !is_read_only)
    }
}

/// Returns whether the definition asks for the volume at this path, without naming it.
pub(crate) fn is_anonymous(spec: &ContainersSpec, volume: &LocatedVolume) -> bool {
    spec.engine.anonymous_volumes.iter().any(|path| is_same_path(path, &volume.mount_point))
}

/// Returns whether one volume is mounted at, above or below the other.
pub fn paths_overlap(one: &LocatedVolume, other: &LocatedVolume) -> bool {
    overlap(&one.mount_point, &other.mount_point)
}

fn overlap(one: &str, other: &str) -> bool {
    let (one, other) = (Path::new(one), Path::new(other));
    one.starts_with(other) || other.starts_with(one)
}

/// A Swarm service that is created again is meant to start fresh.
pub(crate) fn is_of_former_service(old: &LocatedVolume, new: &LocatedVolume) -> bool {
    let (before, now) = (service_of(&old.source), service_of(&new.source));
    new.kind == VolumeOrigin::Image
        && old.kind != VolumeOrigin::Bind
        && !before.is_empty()
        && !now.is_empty()
        && before != now
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::{SourceName, parse};

    use super::*;

    const DATA: &str = "volumes: [{type: volume, name: data, mountPoint: /srv/data}]";

    /// Reads `TYPE SOURCE PATH`, and optionally a node.
    fn volume(text: &str) -> LocatedVolume {
        let words: Vec<&str> = text.split(' ').collect();
        let node: u64 = words.get(3).map_or(1, |node| node.parse().unwrap());
        let record = json!({"type": words[0], "source": words[1], "mountPoint": words[2], "node": node,
            "since": "2026-01-01T00:00:00Z", "facts": {"rule": 1}});
        serde_json::from_value(record).unwrap()
    }

    fn is_refused(
        fields: &str,
        old: LocatedVolume,
        new: &str,
        image_volumes: &[&str],
        previous_mounts: Option<&[Mount]>,
    ) -> bool {
        let text = format!(
            "kind: containers\nmeta: {{group: a, name: db}}\nspec: {{image: db, {fields}}}"
        );
        let definition = &parse(&text, &SourceName::new("test")).documents.remove(0).definition;
        let known = &ReplicaVolumes { volumes: vec![old] };
        let image_volumes = &image_volumes.iter().map(ToString::to_string).collect::<Vec<_>>();

        // The previous container's image declares each of its mounts.
        let declared: Vec<_> =
            previous_mounts.into_iter().flatten().map(|it| it.target.clone()).collect();
        let previous_image_volumes = &declared;

        let start =
            Start { definition, known, image_volumes, previous_mounts, previous_image_volumes };
        !start.data_left_behind(&volume(new)).is_empty()
    }

    #[test]
    fn only_a_volume_that_the_user_wrote_takes_the_place_of_data() {
        let (data, above) = ("volume data /srv/data", "image a-db-1.srv /srv");
        let movable = format!("{DATA}, labels: {{io.smr.movable: /srv}}");
        let other = "volumes: [{type: volume, name: other, mountPoint: /srv/data}]";
        let directory = "volumes: ['/shop/data:/data']";

        for (fields, old, new, expected) in [
            (DATA, data, above, true),
            (DATA, data, "image a-db-1.srv_data_18 /srv/data/18", true),
            (DATA, data, "image a-db-1.logs /logs", false),
            (DATA, data, data, false),
            (&movable, data, above, false),
            (other, data, "volume other /srv/data", false),
            ("", data, "image a-db-1.srv_data /srv/data", true),
            ("volumes: ['/a.conf:/srv/a.conf:ro']", "bind /a.conf /srv/a.conf", above, false),
            ("", "image a-old-1.srv /srv", above, true),
            ("", "image a-db-1.srv-first /srv", "image a-db-1.srv-second /srv", false),
            (directory, "bind /shop/data /data 1", "bind /shop/data /data 2", true),
            (directory, "bind /shop/old /data 1", "bind /shop/data /data 2", false),
        ] {
            let found = is_refused(fields, volume(old), new, &[], None);
            assert_eq!(found, expected, "{fields}: {old} -> {new}");
        }
    }

    #[test]
    fn an_image_may_add_a_volume_but_not_move_one() {
        let check = |declared| {
            let old = volume("image a-db-1.data /data");
            is_refused("", old, "image a-db-1.db /db", declared, None)
        };
        assert!(check(&["/db"]));
        assert!(!check(&["/data", "/db"]));
    }

    #[test]
    fn an_image_may_not_move_its_volume_away_from_a_named_one() {
        let previous = [Mount { target: "/srv/data".to_owned(), ..Mount::default() }];
        let check = |declared| {
            let old = volume("volume data /srv/data");
            is_refused(DATA, old, "image a-db-1.db /db", declared, Some(&previous))
        };
        assert!(check(&["/db"]));
        assert!(!check(&["/srv/data", "/db"]));
    }

    #[test]
    fn a_named_volume_may_leave_a_volume_of_the_image_only_for_another() {
        let previous = [Mount {
            source: "data".to_owned(),
            target: "/db/data".to_owned(),
            ..Mount::default()
        }];

        // The leader may or may not have updated the record.
        for old in ["volume data /srv/data", "volume data /db/data"] {
            let check =
                |new, declared| is_refused(DATA, volume(old), new, declared, Some(&previous));
            assert!(check("image a-db-1.db_data /db/data", &["/db/data"]), "{old}");
            assert!(check("image a-db-1.db /db", &["/db"]), "{old}");
            assert!(!check("image a-db-1.db_data /db/data", &["/db/data", "/srv/data"]), "{old}");
            assert!(!check("image a-db-1.logs /logs", &["/logs", "/srv/data"]), "{old}");
        }
    }

    #[test]
    fn a_volume_of_the_image_that_may_have_been_there_before_displaces_nothing() {
        let check = |previous_mounts| {
            let mut old = volume("volume data /srv/data");
            old.facts.may_be_nested = true;
            is_refused(DATA, old, "image a-db-1.srv /srv", &["/srv"], previous_mounts)
        };
        assert!(!check(None));
        assert!(check(Some(&[])), "the previous container shows that it is new");
    }
}
