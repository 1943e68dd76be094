//! A size-bounded cache of upstream responses, keyed by question.

use std::sync::{Arc, atomic::AtomicU64};

use quick_cache::{Weighter, sync::Cache as Store};

use crate::{
    options::CacheOptions,
    reply::{Entry, Reply},
};

/// The approximate bookkeeping overhead per entry, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 160;

/// The size of the largest response that is cached.
const MAX_RESPONSE_BYTES: usize = 16 << 10;

/// The response cache. Readers do not block each other.
#[derive(Debug)]
pub(crate) struct Cache {
    store: Store<Box<[u8]>, Arc<Entry>, ByteWeighter>,
    options: CacheOptions,
}

#[derive(Debug, Clone)]
struct ByteWeighter;

impl Weighter<Box<[u8]>, Arc<Entry>> for ByteWeighter {
    fn weight(&self, key: &Box<[u8]>, entry: &Arc<Entry>) -> u64 {
        (key.len() + entry.reply.size() + ENTRY_OVERHEAD_BYTES) as u64
    }
}

impl Cache {
    pub(crate) fn new(options: CacheOptions) -> Self {
        let entries = (options.bytes / 512).max(16);
        Self { store: Store::with_weighter(entries, options.bytes as u64, ByteWeighter), options }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Arc<Entry>> {
        self.store.get(key)
    }

    /// Caches a reply for its TTL, capped by the options. Returns the entry even if it is not
    /// cacheable, for the clients waiting for it.
    pub(crate) fn insert(&self, key: &[u8], reply: Reply, now: u64) -> Arc<Entry> {
        let max_ttl =
            if reply.negative { self.options.max_negative_ttl } else { self.options.max_ttl };
        let seconds = u64::from(reply.lifetime).min(max_ttl.as_secs());
        let expires = now + seconds * 1000;
        let stale = if seconds == 0 { 0 } else { self.options.max_stale.as_millis() as u64 };
        let is_cacheable =
            seconds > 0 && reply.size() <= MAX_RESPONSE_BYTES && self.options.bytes > 0;
        let entry = Arc::new(Entry {
            reply,
            stored: now,
            expires,
            stale_until: expires + stale,
            retry_at: AtomicU64::new(0),
        });
        if is_cacheable {
            self.store.insert(key.into(), Arc::clone(&entry));
        }
        entry
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.store.len()
    }

    /// Returns the approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.store.weight()
    }

    /// Removes all entries.
    pub(crate) fn clear(&self) {
        self.store.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::rcode;

    #[test]
    fn memory_is_bounded() {
        let cache = Cache::new(CacheOptions { bytes: 64 << 10, ..CacheOptions::default() });
        for number in 0_u32..10_000 {
            cache.insert(&number.to_be_bytes(), Reply::without_records(rcode::NXDOMAIN), 0);
        }
        assert!(cache.bytes() <= 64 << 10 && cache.len() > 50, "{} {}", cache.bytes(), cache.len());
        cache.clear();
        assert_eq!(cache.len(), 0);
    }
}
