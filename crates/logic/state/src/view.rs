//! The ordered storage interface of the keyspace, and an overlay of pending changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    error::Error,
    ops::{Bound, ControlFlow},
};

/// Storage changes by storage key: `Some` writes, `None` removes.
pub type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

type Change = Option<Vec<u8>>;

/// A plain map as storage, for tests and simulation.
pub type MemoryView = BTreeMap<Vec<u8>, Vec<u8>>;

/// A callback that receives each entry of a scan and can stop the scan.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Read access to ordered storage, which must not change during a keyspace operation.
pub trait View {
    /// The read error.
    type Error: Error + 'static;

    /// Reads one entry.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Visits entries from `start` (included) to `end` (excluded) in ascending byte order.
    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Self::Error>;

    /// Returns the keys from `start` (included) to `end` (excluded), without their values.
    fn keys(&self, start: &[u8], end: &[u8]) -> Result<BTreeSet<Vec<u8>>, Self::Error> {
        let mut keys = BTreeSet::new();
        self.scan(start, end, &mut |key, _| {
            keys.insert(key.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }
}

impl View for MemoryView {
    type Error = Infallible;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Infallible> {
        if start < end {
            for (key, value) in
                self.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)))
            {
                if visit(key, value).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Pending changes on top of a view. Reads see them, and they can be rolled back to the last mark.
#[derive(Debug)]
pub struct Overlay<'v, V> {
    base: &'v V,
    changes: Changes,
    /// Undo log since the last mark: the previous entries of `changes`, newest last.
    undo: Vec<(Vec<u8>, Option<Change>)>,
}

impl<'v, V: View> Overlay<'v, V> {
    /// Creates an empty overlay on `base`.
    pub fn new(base: &'v V) -> Self {
        Self { base, changes: Changes::new(), undo: Vec::new() }
    }

    /// Sets the savepoint for [`Overlay::rollback`].
    pub fn mark(&mut self) {
        self.undo.clear();
    }

    /// Undoes every change since the last mark.
    pub fn rollback(&mut self) {
        while let Some((key, before)) = self.undo.pop() {
            match before {
                Some(change) => self.changes.insert(key, change),
                None => self.changes.remove(&key),
            };
        }
    }

    /// Writes an entry.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.set(key, Some(value));
    }

    /// Removes an entry.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.set(key, None);
    }

    /// Returns the pending changes.
    pub fn into_changes(self) -> Changes {
        self.changes
    }

    fn set(&mut self, key: Vec<u8>, change: Option<Vec<u8>>) {
        let before = self.changes.insert(key.clone(), change);
        self.undo.push((key, before));
    }
}

impl<V: View> View for Overlay<'_, V> {
    type Error = V::Error;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, V::Error> {
        Layer { base: self.base, changes: &self.changes }.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), V::Error> {
        Layer { base: self.base, changes: &self.changes }.scan(start, end, visit)
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<BTreeSet<Vec<u8>>, V::Error> {
        Layer { base: self.base, changes: &self.changes }.keys(start, end)
    }
}

/// A view combined with a borrowed set of changes.
#[derive(Debug, Clone, Copy)]
pub struct Layer<'v, V> {
    /// The underlying view.
    pub base: &'v V,
    /// The changes that override it.
    pub changes: &'v Changes,
}

impl<V: View> View for Layer<'_, V> {
    type Error = V::Error;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, V::Error> {
        match self.changes.get(key) {
            Some(change) => Ok(change.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), V::Error> {
        if start >= end {
            return Ok(());
        }
        let mut pending = self
            .changes
            .range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)))
            .peekable();
        let mut ended = false;
        self.base.scan(start, end, &mut |key, value| {
            while let Some((changed, change)) =
                pending.next_if(|(changed, _)| changed.as_slice() <= key)
            {
                if let Some(value) = change
                    && visit(changed, value).is_break()
                {
                    ended = true;
                    return ControlFlow::Break(());
                }
                if changed.as_slice() == key {
                    return ControlFlow::Continue(());
                }
            }
            let flow = visit(key, value);
            ended = flow.is_break();
            flow
        })?;
        if !ended {
            for (key, change) in pending {
                if let Some(value) = change
                    && visit(key, value).is_break()
                {
                    break;
                }
            }
        }
        Ok(())
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<BTreeSet<Vec<u8>>, V::Error> {
        let mut keys = self.base.keys(start, end)?;
        if start < end {
            let range = (Bound::Included(start), Bound::Excluded(end));
            for (key, change) in self.changes.range::<[u8], _>(range) {
                match change {
                    Some(_) => keys.insert(key.clone()),
                    None => keys.remove(key),
                };
            }
        }
        Ok(keys)
    }
}
