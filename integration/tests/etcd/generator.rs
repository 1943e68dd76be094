//! Random operations for both servers. Revisions are relative to each server's starting revision.

use smr_etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest, WatchCreateRequest, compare::TargetUnion, request_op::Request,
};
use smr_integration::Random;

const ROOT: &str = "/coreos.com/network/t/";
const KEYS: [&str; 10] = ["a", "b", "c", "b/1", "b/2", "b/2/x", "c/1", "d", "é", "~"];

/// An etcd operation.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant { id: i64, ttl: i64 },
    Revoke { id: i64 },
    KeepAlive { id: i64 },
    TimeToLive { id: i64, keys: bool },
    Leases,
    Watch(WatchCreateRequest),
    Unwatch { id: i64 },
}

/// A generator of operations that are consistent with the state so far.
pub(crate) struct Generator {
    pub(crate) random: Random,
    /// The latest revision, from the last response.
    pub(crate) revision: i64,
    /// The latest compacted revision, or 0.
    pub(crate) compacted: i64,
    /// Watches that are open.
    pub(crate) watches: Vec<i64>,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), revision: 0, compacted: 0, watches: Vec::new() }
    }

    pub(crate) fn operation(&mut self) -> Operation {
        match self.random.below(1000) {
            0..250 => Operation::Range(self.range()),
            250..500 => Operation::Put(self.put()),
            500..600 => Operation::Delete(self.delete()),
            600..800 => {
                let deletes_inside = self.random.chance(30);
                Operation::Txn(self.txn(2, deletes_inside))
            }
            800..805 => Operation::Compact(self.compact()),
            805..845 => Operation::Grant {
                id: self.lease(),
                ttl: *self.random.pick(&[600, 3600, 9_000_000_000, 9_000_000_001]),
            },
            845..865 => Operation::Revoke { id: self.lease() },
            865..900 => Operation::KeepAlive { id: self.lease() },
            900..940 => Operation::TimeToLive { id: self.lease(), keys: self.random.chance(70) },
            940..950 => Operation::Leases,
            950..980 if self.watches.len() < 24 => Operation::Watch(self.watch()),
            _ => match self.watches.len() {
                0..8 => Operation::Range(self.range()),
                _ => Operation::Unwatch { id: *self.random.pick(&self.watches) },
            },
        }
    }

    fn key(&mut self) -> Vec<u8> {
        if self.random.chance(1) {
            return Vec::new();
        }
        format!("{ROOT}{}", self.random.pick(&KEYS)).into_bytes()
    }

    /// Returns a range within the writable prefix.
    fn keys(&mut self) -> (Vec<u8>, Vec<u8>) {
        let key = self.key();
        let end = match self.random.below(10) {
            0..5 => Vec::new(),
            5..8 => prefix_end(&key),
            _ => self.key(),
        };
        (key, end)
    }

    /// Returns a range for a compare, which must stay within one key area.
    fn compared_keys(&mut self) -> (Vec<u8>, Vec<u8>) {
        match self.random.below(12) {
            0 => (b"/coreos.com/network/t/\xc3".to_vec(), b"/coreos.com/network/t/\xc4".to_vec()),
            1 => (b"/coreos.com/network/".to_vec(), b"/coreos.com/network0".to_vec()),
            _ => self.keys(),
        }
    }

    /// Returns an arbitrary range.
    fn wide_keys(&mut self) -> (Vec<u8>, Vec<u8>) {
        match self.random.below(20) {
            0 => (vec![0], vec![0]),
            1 => (self.key(), vec![0]),
            2 => (b"/".to_vec(), b"0".to_vec()),
            3 => (b"/coreos.com".to_vec(), b"/coreos.con".to_vec()),
            4 => (b"/coreos.com/network/t/\xc3".to_vec(), b"/coreos.com/network/t/\xc4".to_vec()),
            _ => self.keys(),
        }
    }

    fn value(&mut self) -> Vec<u8> {
        match self.random.below(6) {
            0 => Vec::new(),
            n => format!("value-{n}").into_bytes(),
        }
    }

    fn lease(&mut self) -> i64 {
        1000 + self.random.below(6) as i64
    }

    /// Returns a revision in or just outside the readable range.
    fn some_revision(&mut self) -> i64 {
        let oldest = (self.compacted - 2).max(1);
        let width = self.revision - oldest + 4;
        oldest + self.random.below(width.max(1) as u64) as i64
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.wide_keys();
        let mut request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            serializable: self.random.chance(30),
            keys_only: self.random.chance(15),
            count_only: self.random.chance(10),
            ..RangeRequest::default()
        };
        if self.random.chance(30) {
            request.limit = self.random.below(5) as i64 - 1;
        }
        if self.random.chance(30) {
            let negative = self.compacted > 0 && self.random.chance(5);
            request.revision = if negative { -3 } else { self.some_revision() };
        }
        if self.random.chance(40) {
            request.sort_order = self.random.below(3) as i32;
            request.sort_target = self.random.below(5) as i32;
        }
        for bound in [
            &mut request.min_mod_revision,
            &mut request.max_mod_revision,
            &mut request.min_create_revision,
            &mut request.max_create_revision,
        ] {
            if self.random.chance(6) {
                let back = self.random.below(30) as i64;
                *bound = (self.revision - back).max(1);
            }
        }
        request
    }

    fn put(&mut self) -> PutRequest {
        let mut request = PutRequest {
            key: self.key().into(),
            value: self.value().into(),
            prev_kv: self.random.chance(30),
            ..PutRequest::default()
        };
        if self.random.chance(25) {
            request.lease = self.lease();
        }
        if self.random.chance(8) {
            request.ignore_value = true;
            if self.random.chance(80) {
                request.value = Vec::new().into();
            }
        }
        if self.random.chance(8) {
            request.ignore_lease = true;
            if self.random.chance(80) {
                request.lease = 0;
            }
        }
        request
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.keys();
        DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: self.random.chance(40),
        }
    }

    fn compact(&mut self) -> CompactionRequest {
        let revision = match self.random.below(10) {
            0 => self.revision + 3,
            1 => self.compacted.max(1),
            _ => {
                let oldest = self.compacted + 1;
                let width = (self.revision - oldest).max(1);
                oldest + self.random.below(width as u64) as i64
            }
        };
        CompactionRequest { revision, physical: self.random.chance(50) }
    }

    fn compare(&mut self) -> Compare {
        let (key, range_end) =
            if self.random.chance(30) { self.compared_keys() } else { (self.key(), Vec::new()) };
        let target = self.random.below(5) as i32;
        let union = match target {
            0 => {
                TargetUnion::Version(self.random.below(4) as i64 - i64::from(self.random.chance(5)))
            }
            1 => TargetUnion::CreateRevision(self.near_revision()),
            2 => TargetUnion::ModRevision(self.near_revision()),
            3 => TargetUnion::Value(self.value().into()),
            _ => TargetUnion::Lease(if self.random.chance(50) { 0 } else { self.lease() }),
        };
        Compare {
            result: self.random.below(4) as i32,
            target,
            key: key.into(),
            range_end: range_end.into(),
            target_union: Some(union),
        }
    }

    /// Returns 0 for "does not exist", or a recent revision.
    fn near_revision(&mut self) -> i64 {
        if self.random.chance(40) {
            return 0;
        }
        (self.revision - self.random.below(20) as i64).max(1)
    }

    fn txn(&mut self, depth: u32, deletes_inside: bool) -> TxnRequest {
        let compares = self.random.below(3);
        let then = self.random.below(4);
        let otherwise = self.random.below(3);
        TxnRequest {
            compare: (0..compares).map(|_| self.compare()).collect(),
            success: (0..then).map(|_| self.part(depth, deletes_inside)).collect(),
            failure: (0..otherwise).map(|_| self.part(depth, deletes_inside)).collect(),
        }
    }

    /// Generates one operation of a transaction. Nested transactions have puts or deletes but not
    /// both: etcd and smr record different histories for a key that is written and deleted in one
    /// revision.
    fn part(&mut self, depth: u32, deletes_inside: bool) -> RequestOp {
        let outermost = depth == 2;
        let request = match self.random.below(10) {
            0..4 if outermost || !deletes_inside => Request::RequestPut(self.put()),
            0..6 if outermost || deletes_inside => Request::RequestDeleteRange(self.delete()),
            6..8 if depth > 0 => Request::RequestTxn(self.txn(depth - 1, deletes_inside)),
            _ => Request::RequestRange(self.range()),
        };
        RequestOp { request: Some(request) }
    }

    fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.wide_keys();
        let start_revision = match self.random.below(10) {
            0..4 => 0,
            4 if self.compacted > 1 => self.compacted - 1,
            5 => self.revision + 2,
            _ => {
                let width = (self.revision - self.compacted).max(1);
                self.compacted + 1 + self.random.below(width as u64) as i64
            }
        };
        let filters = match self.random.below(10) {
            0 => vec![0],
            1 => vec![1],
            2 => vec![0, 1],
            _ => Vec::new(),
        };
        WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision,
            filters,
            prev_kv: self.random.chance(40),
            fragment: self.random.chance(30),
            ..WatchCreateRequest::default()
        }
    }
}

/// Returns the range end for the prefix `key`, as clients compute it.
pub(crate) fn prefix_end(key: &[u8]) -> Vec<u8> {
    let mut end = key.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}
