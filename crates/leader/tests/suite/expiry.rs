//! Expired records are deleted.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use smr_control::keyspace;

use crate::support::{cluster, put};

#[tokio::test]
async fn a_certificate_is_deleted_a_day_after_it_expired() {
    let it = cluster(1).await;
    for (serial, hours) in [("recent", 23), ("old", 25)] {
        let end = Timestamp::now() - SignedDuration::from_hours(hours);
        let record = json!({"serial": serial, "name": "kim", "role": "viewer", "issued": end, "notAfter": end});
        put(&it.control, keyspace::certificate(serial), &record).await;
    }
    let exists = |serial| it.control.store().get(&keyspace::certificate(serial)).unwrap().is_some();
    it.until("the old one is gone", || !exists("old")).await;
    assert!(exists("recent"));
}
