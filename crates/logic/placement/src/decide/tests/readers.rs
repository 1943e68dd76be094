//! Replicas that only read a volume which has copies.

use serde_json::json;
use smr_keyspace::COPIES;
use smr_model::{CopiedVolume, CopyState, DataSet, VolumeCopy};

use super::*;

const READER: &str = "  volumes: [{type: volume, name: data, mountPoint: /data, readOnly: true}]\n";

/// Records that `shop/db` has its volume on one node, and an old copy on another.
fn locate(cluster: &mut Cluster, data_node: u64, copy_node: u64) {
    let writer = ReplicaKey::new("shop", "db", 1);
    let volume = json!({"type": "volume", "source": "data", "mountPoint": "/data", "node": data_node, "since": cluster.now});
    cluster.put(LOCATIONS.path(&writer), &json!({"volumes": [volume]}));
    let volumes = vec![CopiedVolume { source: "data".to_owned(), is_directory: false }];
    let set = DataSet { volumes, ..DataSet::default() };
    let copy = VolumeCopy::begun(CopyState::Old, set, None, cluster.now);
    cluster.put(COPIES.path((&writer, copy_node)), &copy);
    cluster.settle();
}

#[test]
fn a_reader_follows_its_data_unless_it_reads_another_volume_of_that_name() {
    for (copy_node, expected) in [(1, 2), (3, 1)] {
        let mut cluster = Cluster::new(3);
        cluster.define("web", 1, READER);
        cluster.settle();
        assert_eq!(cluster.place(1).0, Some(1));
        locate(&mut cluster, 2, copy_node);
        assert_eq!(cluster.place(1).0, Some(expected));
    }
}

#[test]
fn a_new_reader_goes_to_the_data_and_not_to_its_copy() {
    let mut cluster = Cluster::new(3);
    locate(&mut cluster, 2, 1);
    cluster.define("web", 1, READER);
    cluster.settle();
    assert_eq!(cluster.place(1).0, Some(2));
}
