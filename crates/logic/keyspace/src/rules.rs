//! The columns that every table must fill in, and tables without their types.

use smr_model::{Kind, ObjectKey};
use smr_state::KeyRange;

use crate::{AsKey, Key};

/// Who writes a table, who may see it, and how long its rows live.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// Who puts rows. The leader and the removal of an object or node may also delete them.
    pub writers: &'static [Writer],
    /// What a restricted worker gets of it. `smr-projection` has the rule for each table of which
    /// it gets a part.
    pub worker: WorkerView,
    /// JSON pointers to the encrypted parts of a value; the empty one is the whole value.
    pub encrypted: &'static [&'static str],
    /// The kind of object whose deletion deletes its rows, in the same transaction.
    pub removed_with: Option<Kind>,
}

/// Someone who writes a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// A request of an operator or administrator, or GitOps in their place.
    User,
    /// A request of an administrator, or of a node that founds or joins the cluster.
    Admin,
    /// A controller of the leader.
    Leader,
    /// The node whose id is in the key.
    NodeInKey,
    /// Any node.
    AnyNode,
}

/// The rows of a table that a worker needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerView {
    /// None.
    Nothing,
    /// All.
    Whole,
    /// Those about itself or its replicas.
    Own,
    /// Its own, and some fields of others.
    Projected,
}

/// A table without its types, for code that handles all of them.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// The start of its keys, which ends with `/`, or else its only key.
    pub prefix: &'static str,
    /// Its rules.
    pub rules: Rules,
    of_object: fn(&ObjectKey) -> Option<String>,
    rewrite: fn(&str) -> Option<String>,
}

impl Layout {
    pub(crate) const fn table<K: Key>(prefix: &'static str, rules: Rules) -> Self
    where
        K::Parsed: AsKey<K>,
    {
        let rewrite = |mut rest: &str| {
            let (key, mut text) = (K::take(&mut rest)?, String::new());
            key.write(&mut text);
            rest.is_empty().then_some(text)
        };
        Self { prefix, rules, of_object: K::of_object, rewrite }
    }

    pub(crate) const fn single(key: &'static str, rules: Rules) -> Self {
        let rewrite = |rest: &str| rest.is_empty().then(String::new);
        Self { prefix: key, rules, of_object: |_| None, rewrite }
    }

    /// Returns the range of its keys.
    pub fn range(&self) -> KeyRange {
        range(self.prefix.to_owned())
    }

    /// Returns whether this table would write `key` exactly so.
    pub fn owns(&self, key: &str) -> bool {
        let rest = key.strip_prefix(self.prefix);
        rest.is_some_and(|rest| (self.rewrite)(rest).as_deref() == Some(rest))
    }

    /// Returns the rows that are deleted together with `object`.
    pub(crate) fn removed_with(&self, object: &ObjectKey) -> Option<KeyRange> {
        self.rules.removed_with.filter(|kind| *kind == object.kind)?;
        Some(range(format!("{}{}", self.prefix, (self.of_object)(object)?)))
    }
}

fn range(text: String) -> KeyRange {
    if text.ends_with('/') { KeyRange::Prefix(text) } else { KeyRange::Key(text) }
}
