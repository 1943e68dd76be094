//! Typed handles on a table, on a span of its rows, and on one row.

use std::{borrow::Cow, fmt, marker::PhantomData, ops::Deref};

use serde::{Serialize, de::DeserializeOwned};
use smr_model::{Kind, ObjectKey};
use smr_state::{CmpOp, Compare, KeyRange, KeyValue, Op, RangeQuery, Revision, Target};

use crate::{AsKey, DecodeError, Key, OfService, Row, decode, encode};

/// The value of a table that this crate cannot decode: text, or a type that only the writer knows.
/// The writer gives it that type with [`Table::view`].
#[derive(Debug, Clone, Copy)]
pub enum Raw {}

/// The rows under one prefix, with keys of the form `K` and JSON values of the type `V`.
#[derive(Debug)]
pub struct Table<K, V> {
    prefix: &'static str,
    types: PhantomData<fn() -> (K, V)>,
}

/// The key of a row whose value has the type `V`.
pub struct RowKey<V> {
    text: Cow<'static, str>,
    value: PhantomData<fn() -> V>,
}

/// The rows whose keys begin with the same elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span(String);

impl<K: Key, V> Table<K, V> {
    pub(crate) const fn new(prefix: &'static str) -> Self {
        Self { prefix, types: PhantomData }
    }

    /// Returns this table with another value type: a part of `V`, which is faster to decode, or the
    /// type of a [`Raw`] value.
    pub const fn view<W>(&self) -> Table<K, W> {
        Table::new(self.prefix)
    }

    /// Returns the start of all keys.
    pub const fn prefix(&self) -> &'static str {
        self.prefix
    }

    /// Returns the key of a row.
    pub fn key(&self, key: impl AsKey<K>) -> RowKey<V> {
        RowKey { text: self.path(key).into(), value: PhantomData }
    }

    /// Returns the key of a row as text.
    pub fn path(&self, key: impl AsKey<K>) -> String {
        let mut text = start(self.prefix);
        key.write(&mut text);
        text
    }

    /// Returns whether `path` begins like the keys of this table.
    pub fn contains(&self, path: &str) -> bool {
        path.starts_with(self.prefix)
    }

    /// Takes `path` apart, if it is a key of this table.
    pub fn parse(&self, path: &str) -> Option<K::Parsed> {
        let mut rest = path.strip_prefix(self.prefix)?;
        K::take(&mut rest).filter(|_| rest.is_empty())
    }

    /// Takes apart the key of a listed row, if it is of this table.
    pub fn key_of(&self, kv: &KeyValue) -> Option<K::Parsed> {
        self.parse(&kv.key)
    }

    /// Takes apart the keys of a listing.
    pub fn keys(&self, kvs: &[KeyValue]) -> Vec<K::Parsed> {
        kvs.iter().filter_map(|kv| self.parse(&kv.key)).collect()
    }

    /// Returns the range of all rows, to watch.
    pub fn range(&self) -> KeyRange {
        KeyRange::prefix(self.prefix)
    }

    /// Returns the operation that deletes all rows.
    pub fn delete_all(&self) -> Op {
        Op::delete_range(self.range())
    }

    /// Returns the query for all rows.
    pub fn query(&self) -> RangeQuery {
        RangeQuery::prefix(self.prefix)
    }

    /// Returns a compare that holds if no row was written after `seen`. It does not detect deletes.
    pub fn unchanged_since(&self, seen: Revision) -> Compare {
        Span(self.prefix.to_owned()).unchanged_since(seen)
    }
}

impl<K: Key, V: DeserializeOwned> Table<K, V> {
    /// Decodes a change of `path`, if that is a key of this table. Without `kv`, it was deleted.
    pub fn row(&self, path: &str, kv: Option<&KeyValue>) -> Option<(K::Parsed, Row<V>)> {
        Some((self.parse(path)?, Row::new(kv)))
    }

    /// Decodes the value of a row of this table.
    pub fn decode(&self, kv: &KeyValue) -> Result<V, DecodeError> {
        debug_assert!(self.contains(&kv.key), "`{}` is not under `{}`", kv.key, self.prefix);
        decode(kv)
    }

    /// Decodes a listing, with the revision of each row. Unreadable rows are logged and left out.
    pub fn readable(&self, kvs: &[KeyValue]) -> impl Iterator<Item = (K::Parsed, V, Revision)> {
        let row = |kv: &KeyValue| Some((self.parse(&kv.key)?, decode(kv).ok()?, kv.mod_revision));
        kvs.iter().filter_map(row)
    }
}

impl<A: Key, B: Key, V> Table<(A, B), V> {
    /// Returns the rows whose keys begin with `first`.
    pub fn under(&self, first: impl AsKey<A>) -> Span {
        let mut text = start(self.prefix);
        first.write(&mut text);
        Span(text + "/")
    }

    /// Returns the range of the rows under `first` from `start` up to, but without, `end`.
    pub fn between<T: AsKey<B>>(&self, first: impl AsKey<A>, start: T, end: T) -> KeyRange {
        KeyRange::Range { start: self.path((&first, start)), end: self.path((&first, end)) }
    }
}

impl<K: OfService, V> Table<K, V> {
    /// Returns the rows of a `containers` object.
    pub fn of_service(&self, group: &str, name: &str) -> Span {
        self.matching(Some(group), Some(name))
    }

    /// Returns the shortest span with all matching rows. `None` matches anything.
    pub fn matching(&self, group: Option<&str>, name: Option<&str>) -> Span {
        Span::new(self.prefix, &[group, name])
    }
}

impl<V> Table<ObjectKey, V> {
    /// Returns the shortest span with all matching objects. `None` matches anything.
    pub fn selecting(&self, prefix: Option<&str>, kind: Option<Kind>, group: Option<&str>) -> Span {
        Span::new(self.prefix, &[prefix, kind.map(Kind::as_str), group])
    }

    /// Returns the objects of a kind that have the default prefix.
    pub fn of_kind(&self, kind: Kind) -> Span {
        self.selecting(Some(smr_model::DEFAULT_PREFIX), Some(kind), None)
    }
}

impl<B: Key, V> Table<(ObjectKey, B), V> {
    /// Returns the rows of all objects of a kind that have the default prefix.
    pub fn of_kind(&self, kind: Kind) -> Span {
        Span::new(self.prefix, &[Some(smr_model::DEFAULT_PREFIX), Some(kind.as_str())])
    }
}

/// Returns `prefix` with room for the rest of a usual key.
fn start(prefix: &str) -> String {
    String::with_capacity(96) + prefix
}

impl Span {
    pub(crate) fn new(prefix: &str, elements: &[Option<&str>]) -> Self {
        let known = elements.iter().map_while(|element| *element);
        Self(known.fold(prefix.to_owned(), |text, element| text + element + "/"))
    }

    /// Returns the start of all keys.
    pub fn prefix(self) -> String {
        self.0
    }

    /// Returns the range of the rows, to watch.
    pub fn range(&self) -> KeyRange {
        KeyRange::prefix(self.0.as_str())
    }

    /// Returns the query for the rows.
    pub fn query(&self) -> RangeQuery {
        RangeQuery::new(self.range())
    }

    /// Returns the operation that deletes the rows.
    pub fn delete(&self) -> Op {
        Op::delete_range(self.range())
    }

    /// Returns a compare that holds if no row was written after `seen`. It does not detect deletes.
    pub fn unchanged_since(&self, seen: Revision) -> Compare {
        Compare { range: self.range(), op: CmpOp::Less, target: Target::ModRevision(seen + 1) }
    }
}

/// Returns the shortest range that has all the prefixes. One watch over it sees their changes in
/// commit order, which one watch for each would not.
pub fn spanning(prefixes: &[&str]) -> KeyRange {
    let start = prefixes.iter().min().copied().unwrap_or_default().to_owned();
    // `0` is the character after `/`.
    let ends = prefixes.iter().map(|prefix| format!("{}0", prefix.trim_end_matches('/')));
    KeyRange::Range { start, end: ends.max().unwrap_or_default() }
}

impl<V> RowKey<V> {
    pub(crate) const fn new(text: &'static str) -> Self {
        Self { text: Cow::Borrowed(text), value: PhantomData }
    }

    /// Returns this key with another value type, like [`Table::view`].
    pub const fn view<W>(&'static self) -> RowKey<W> {
        RowKey::new(self.as_str())
    }

    /// Returns this key without its value's type.
    pub fn raw(&self) -> RowKey<Raw> {
        RowKey { text: self.text.clone(), value: PhantomData }
    }

    /// Returns the key as text.
    pub const fn as_str(&self) -> &str {
        match &self.text {
            Cow::Borrowed(text) => text,
            Cow::Owned(text) => text.as_str(),
        }
    }

    /// Returns the range of only this row, to watch.
    pub fn range(&self) -> KeyRange {
        KeyRange::key(self.as_str())
    }

    /// Returns the query for this row.
    pub fn query(&self) -> RangeQuery {
        RangeQuery::key(self.as_str())
    }

    /// Returns a compare that holds if the row's revision is still `seen`; 0 means absent.
    pub fn unchanged(&self, seen: Revision) -> Compare {
        Compare::mod_revision(self.as_str(), CmpOp::Equal, seen)
    }

    /// Returns a compare that holds if the row exists.
    pub fn exists(&self) -> Compare {
        Compare::exists(self.as_str())
    }

    /// Returns a compare that holds if the row does not exist.
    pub fn absent(&self) -> Compare {
        Compare::absent(self.as_str())
    }

    /// Returns the operation that deletes the row.
    pub fn delete(&self) -> Op {
        Op::delete(self.as_str())
    }
}

impl<V: Serialize> RowKey<V> {
    /// Returns the operation that writes the row.
    pub fn put(&self, value: &V) -> Op {
        Op::put(self.as_str(), encode(value))
    }
}

impl RowKey<Raw> {
    /// Returns the key of a listed row of any table.
    pub fn listed(kv: &KeyValue) -> Self {
        Self { text: kv.key.clone().into(), value: PhantomData }
    }

    /// Returns the operation that writes a value which the caller has encoded.
    pub fn put_raw(&self, value: impl Into<Vec<u8>>) -> Op {
        Op::put(self.as_str(), value)
    }
}

impl<V> Clone for RowKey<V> {
    fn clone(&self) -> Self {
        Self { text: self.text.clone(), value: PhantomData }
    }
}

impl<V> Deref for RowKey<V> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl<V> From<RowKey<V>> for String {
    fn from(key: RowKey<V>) -> Self {
        key.text.into_owned()
    }
}

impl<V> fmt::Debug for RowKey<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl<V> fmt::Display for RowKey<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}
