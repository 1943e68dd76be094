//! Where the volumes of a replica are.

use jiff::Timestamp;
use smr_model::{LocatedVolume, ReplicaVolumes, VolumeClaim, VolumeFacts, VolumeOrigin};

fn claim(kind: VolumeOrigin, source: &str, node: u64, movable: bool) -> VolumeClaim {
    let volume = LocatedVolume {
        kind,
        source: source.to_owned(),
        mount_point: "/data".to_owned(),
        name: String::new(),
        node,
        since: Timestamp::UNIX_EPOCH,
        is_discarded: false,
        facts: VolumeFacts::default(),
    };
    VolumeClaim { volume, movable }
}

#[test]
fn a_volume_stays_where_it_is_unless_it_may_be_left_behind() {
    let mut known = ReplicaVolumes::default();
    let here = [claim(VolumeOrigin::Volume, "data", 1, false)];
    assert_eq!(known.claim(&here), Ok(true));
    assert_eq!(known.claim(&here), Ok(false));
    let before = known.clone();
    let there = [
        claim(VolumeOrigin::Bind, "/new", 2, false),
        claim(VolumeOrigin::Volume, "data", 2, false),
    ];
    assert_eq!(known.claim(&there).unwrap_err().node, 1);
    assert_eq!(known, before, "all or nothing");
    assert_eq!(known.claim(&[claim(VolumeOrigin::Volume, "data", 2, true)]), Ok(true));
    assert_eq!(known.volumes.len(), 1);
    assert_eq!(known.volumes[0].node, 2);
}

#[test]
fn image_declared_volumes_are_identified_by_their_mount_point() {
    let mut known = ReplicaVolumes::default();
    known.claim(&[claim(VolumeOrigin::Image, "abc", 1, false)]).unwrap();
    assert!(known.claim(&[claim(VolumeOrigin::Image, "def", 2, false)]).is_err());
    known.claim(&[claim(VolumeOrigin::Image, "def", 1, false)]).unwrap();
    let listed: Vec<_> = known.volumes.iter().map(|it| (it.kind, it.source.as_str())).collect();
    assert_eq!(listed, [(VolumeOrigin::Image, "def"), (VolumeOrigin::Volume, "abc")]);
}

#[test]
fn the_stored_form_is_pinned() {
    let mut known = ReplicaVolumes::default();
    known.claim(&[claim(VolumeOrigin::Volume, "shop-data", 3, false)]).unwrap();
    let text = r#"{"volumes":[{"type":"volume","source":"shop-data","mountPoint":"/data","node":3,"since":"1970-01-01T00:00:00Z"}]}"#;
    assert_eq!(serde_json::to_string(&known).unwrap(), text);
    assert_eq!(serde_json::from_str::<ReplicaVolumes>(text).unwrap(), known);
}
