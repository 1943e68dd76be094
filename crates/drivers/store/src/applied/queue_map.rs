//! An ordered map for keys that are added at the end and removed from the start.
//!
//! Ascending keys leave the nodes of a `BTreeMap` half empty, which doubles the memory of the
//! history's index. Here a change in the middle is correct too, but takes linear time.

use std::{collections::VecDeque, mem};

#[derive(Debug)]
pub(super) struct QueueMap<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for QueueMap<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<K: AsRef<[u8]>, V> QueueMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.find(key).ok().map(|index| &self.0[index].1)
    }

    /// Returns the entries from `start` up to, but not including, `end`.
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &(K, V)> {
        let [start, end] = [start, end].map(|key| self.find(key).unwrap_or_else(|next| next));
        self.0.range(start..end.max(start))
    }

    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let index = match self.find(key.as_ref()) {
            Ok(index) => return Some(mem::replace(&mut self.0[index].1, value)),
            Err(index) => index,
        };
        // A ring touches all of its capacity over time, so doubling it would waste memory.
        if self.len() == self.0.capacity() {
            self.0.reserve_exact(self.len() / 8 + 1);
        }
        self.0.insert(index, (key, value));
        None
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let (_, value) = self.0.remove(self.find(key).ok()?)?;
        if self.len() < self.0.capacity() / 2 {
            self.0.shrink_to_fit();
        }
        Some(value)
    }

    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.as_ref().cmp(key))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn random_changes_agree_with_a_btree_map() {
        let mut random = fastrand::Rng::with_seed(smr_testkit::seed());
        let (mut map, mut model) = (QueueMap::default(), BTreeMap::new());
        for value in 0..5000 {
            let [key, start, end] = [(); 3].map(|()| [random.u8(..40)]);
            // The map alternately grows and shrinks.
            if (random.u8(..8) == 0) == (value % 400 < 200) {
                assert_eq!(map.insert(key, value), model.insert(key, value));
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            assert_eq!(map.get(&start), model.get(&start));
            assert!(map.keys().eq(model.keys()));
            let found = map.range(&start, &end).map(|(key, value)| (key, value));
            assert!(found.eq(model.range(start..end.max(start))));
        }
    }

    #[test]
    fn the_capacity_follows_the_length() {
        let mut map = QueueMap::default();
        for number in 0..1100_u32 {
            map.insert(number.to_be_bytes(), ());
        }
        assert!(map.0.capacity() <= 1250);
        for number in 0..1000_u32 {
            map.remove(&number.to_be_bytes());
        }
        assert!(map.0.capacity() <= 201);
    }
}
