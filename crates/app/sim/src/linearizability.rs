//! A per-key linearizability checker: Wing and Gong's search with memoization.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// An operation on a key and its result. Each value is written only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    /// Wrote a value.
    Wrote(u64),
    /// Replaced the first value (`None` for an absent key) with the second.
    Swapped(Option<u64>, u64),
    /// Read this value.
    Read(Option<u64>),
}

/// One operation, with monotonic logical timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// The operation and its result.
    pub kind: OperationKind,
    /// When the operation was invoked.
    pub called: u64,
    /// When the operation returned; `None` if its outcome is unknown.
    pub returned: Option<u64>,
}

/// The history of user operations, by key.
#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<String, Vec<Operation>>,
}

impl History {
    /// Adds an operation.
    pub fn add(&mut self, key: &str, operation: Operation) {
        self.keys.entry(key.to_owned()).or_default().push(operation);
    }

    /// Returns the number of operations.
    pub fn len(&self) -> usize {
        self.keys.values().map(Vec::len).sum()
    }

    /// Returns whether the history is empty.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Describes the first key whose operations are not linearizable, if any.
    pub fn violation(&self) -> Option<String> {
        let (key, operations) = self.keys.iter().find(|(_, it)| !is_linearizable(it))?;
        let mut sorted = operations.clone();
        sorted.sort_by_key(|it| it.called);
        let lines: Vec<String> = sorted
            .iter()
            .map(|it| {
                let returned = it.returned.map_or("?".to_owned(), |at| at.to_string());
                format!("  {}-{returned} {:?}", it.called, it.kind)
            })
            .collect();
        Some(format!("operations on {key} are not linearizable:\n{}", lines.join("\n")))
    }
}

/// Returns whether there is an order in which each operation takes effect between its call and its
/// return.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    let seen: BTreeSet<u64> = operations
        .iter()
        .filter_map(|it| match it.kind {
            OperationKind::Read(value) => value,
            OperationKind::Swapped(value, _) => value,
            OperationKind::Wrote(_) => None,
        })
        .collect();
    // Drop operations with an unknown outcome whose value was never observed: they may not have
    // happened.
    let counts = |it: &&Operation| {
        it.returned.is_some()
            || match it.kind {
                OperationKind::Wrote(value) | OperationKind::Swapped(_, value) => {
                    seen.contains(&value)
                }
                OperationKind::Read(_) => false,
            }
    };
    let mut all: Vec<Operation> = operations.iter().filter(counts).copied().collect();
    all.sort_by_key(|it| it.called);
    let mut search = Search { done: vec![false; all.len()], visited: HashSet::new(), all: &all };
    search.linearize_from(0, None)
}

struct Search<'a> {
    all: &'a [Operation],
    done: Vec<bool>,
    visited: HashSet<(Vec<bool>, usize, Option<u64>)>,
}

impl Search<'_> {
    /// Returns whether the remaining operations can be ordered starting from this value. All
    /// operations before `first` are done.
    fn linearize_from(&mut self, first: usize, value: Option<u64>) -> bool {
        let mut first = first;
        while self.done.get(first).is_some_and(|done| *done) {
            first += 1;
        }
        let open = || (first..self.all.len()).filter(|at| !self.done[*at]);
        // The earliest remaining return: operations invoked after it must come later.
        let Some(limit) = open().filter_map(|at| self.all[at].returned).min() else { return true };
        let window: Vec<usize> = open().filter(|at| self.all[*at].called < limit).collect();
        let last = window.last().map_or(first, |at| at + 1);
        if !self.visited.insert((self.done[first..last].to_vec(), first, value)) {
            return false;
        }
        for at in window {
            let next = match self.all[at].kind {
                OperationKind::Wrote(new) => Some(new),
                OperationKind::Swapped(old, new) if old == value => Some(new),
                OperationKind::Read(seen) if seen == value => value,
                OperationKind::Swapped(..) | OperationKind::Read(_) => continue,
            };
            self.done[at] = true;
            if self.linearize_from(first, next) {
                return true;
            }
            self.done[at] = false;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(operations: &[(OperationKind, u64, Option<u64>)], expected: bool) {
        let operation = |&(did, called, returned)| Operation { kind: did, called, returned };
        let all: Vec<Operation> = operations.iter().map(operation).collect();
        assert_eq!(is_linearizable(&all), expected, "{all:?}");
    }

    #[test]
    fn a_valid_order_is_found_if_one_exists() {
        use OperationKind::{Read, Swapped, Wrote};
        check(&[], true);
        check(&[(Wrote(1), 1, Some(2)), (Read(Some(1)), 3, Some(4))], true);
        check(&[(Wrote(1), 1, Some(4)), (Read(None), 2, Some(3))], true);
        check(&[(Wrote(1), 1, Some(2)), (Read(None), 3, Some(4))], false);
        check(&[(Wrote(1), 1, None), (Read(Some(1)), 9, Some(10))], true);
        check(&[(Wrote(1), 1, None), (Read(None), 9, Some(10))], true);
        let both = [(Wrote(1), 1, None), (Read(Some(1)), 3, Some(4)), (Read(None), 5, Some(6))];
        check(&both, false);
        check(&[(Swapped(None, 1), 1, Some(9)), (Swapped(None, 2), 2, Some(8))], false);
        check(&[(Swapped(Some(2), 1), 1, Some(9)), (Swapped(None, 2), 2, Some(8))], true);
    }
}
