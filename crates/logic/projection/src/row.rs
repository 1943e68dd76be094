//! A row as a worker gets it, and the digests by which a manager finds the rows that a worker lacks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smr_state::KeyValue;

/// The number of buckets that the keys hash onto.
const BUCKETS: usize = 256;

/// A row in a view. Its confidential values are still encrypted with the cluster's data key.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// The row.
    pub kv: KeyValue,
    pub(crate) bucket: u8,
    stamp: u64,
}

/// A reduced form of a row. It takes the place of the row's version, because the form can change
/// while the revision stays.
#[derive(Debug, Clone, Copy)]
#[repr(u64)]
pub(crate) enum Reduced {
    /// Only what the replicas of other objects need.
    Outline = 0,
    /// Everything but the confidential values.
    Masked = u64::MAX,
}

impl Row {
    pub(crate) fn whole(kv: KeyValue) -> Arc<Self> {
        Arc::new(Self { bucket: bucket(&kv.key), stamp: stamp(&kv), kv })
    }

    pub(crate) fn reduced(kv: &KeyValue, form: Reduced, value: Vec<u8>) -> Arc<Self> {
        Self::whole(KeyValue { key: kv.key.clone(), value, version: form as u64, ..*kv })
    }

    /// Returns whether it is the stored row. A reduced one has no confidential values.
    pub fn is_whole(&self) -> bool {
        ![Reduced::Outline as u64, Reduced::Masked as u64].contains(&self.kv.version)
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.stamp == other.stamp
    }
}

/// A digest of the keys, revisions and forms of the rows in each bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests(Vec<u64>);

impl Digests {
    /// Returns the digests of a mirror's rows.
    pub fn of_mirror(kvs: &[KeyValue]) -> Self {
        Self::sum(kvs.iter().map(|kv| (bucket(&kv.key), stamp(kv))))
    }

    /// Returns the buckets in which the rows of a view differ from these digests. The default
    /// differs in all.
    pub(crate) fn differing(&self, rows: &[Arc<Row>]) -> Vec<u8> {
        let Self(wanted) = Self::sum(rows.iter().map(|row| (row.bucket, row.stamp)));
        let differs = |it: &u8| self.0.get(usize::from(*it)) != wanted.get(usize::from(*it));
        (0..=u8::MAX).filter(differs).collect()
    }

    fn sum(stamps: impl Iterator<Item = (u8, u64)>) -> Self {
        let mut sums = vec![0_u64; BUCKETS];
        for (bucket, stamp) in stamps {
            sums[usize::from(bucket)] = sums[usize::from(bucket)].wrapping_add(stamp);
        }
        Self(sums)
    }
}

/// Returns the bucket of a key. All versions must compute the same.
pub(crate) fn bucket(key: &str) -> u8 {
    hash(key).to_be_bytes()[0]
}

fn stamp(kv: &KeyValue) -> u64 {
    mix(mix(hash(&kv.key) ^ kv.mod_revision) ^ kv.version)
}

/// FNV-1a. The standard library's hashers may change between releases.
fn hash(key: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    mix(key.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

/// The finalizer of SplitMix64.
fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
