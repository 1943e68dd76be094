//! A table described as data, and the changes that turn one such description into another.

use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};

use super::{
    Chain, Change, Expressions, Family, MAX_COMMENT_LEN, NamedSet, add_chain, add_members,
    add_named_set, add_regular_chain, add_table, append_rule, delete_chain, delete_table,
    flush_chain,
    map::{add_slot_map, add_values},
    members, remove_members, rules,
};
use crate::netlink::{Netlink, text};

const INET: Family = Family::Inet;

/// The first ID for the maps that belong to single rules; named sets have lower ones.
const FIRST_SLOT_MAP_ID: u32 = 1 << 16;

/// A rule with its comment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) expressions: Expressions,
    /// If not empty, the expressions end by loading an index, and the destination is translated to
    /// the slot with that index. All slots have the same IP version.
    pub(crate) slots: Vec<SocketAddr>,
    pub(crate) comment: String,
}

/// The value of a set or map element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// None: the element of a set.
    Present,
    /// None, and the kernel removes the element this long after it was added.
    Expiring(Duration),
    /// A chain to go to.
    Chain(String),
    /// An address and port to translate to.
    Endpoint(SocketAddr),
}

/// The elements of a set or map by key.
pub(crate) type Elements = BTreeMap<Vec<u8>, Value>;

/// The contents of an `inet` table. All versions of one table have the same base chains and sets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    /// The rules by chain. Every base chain has an entry.
    pub(crate) chains: BTreeMap<String, Vec<Rule>>,
    pub(crate) sets: Vec<(NamedSet, Elements)>,
}

impl Ruleset {
    /// Appends a rule to a chain, which is created if needed.
    pub(crate) fn push(&mut self, chain: &str, expressions: Expressions, comment: &str) {
        let rule = Rule { expressions, slots: Vec::new(), comment: comment.to_owned() };
        self.chains.entry(chain.to_owned()).or_default().push(rule);
    }

    /// Returns the changes that replace the whole table.
    pub(crate) fn replace_all(&self, table: &str, base_chains: &[Chain]) -> Vec<Change> {
        // Deleting a missing table fails, so create it first.
        let reset = [add_table(INET, table), delete_table(INET, table), add_table(INET, table)];
        reset.into_iter().chain(self.contents(table, base_chains)).collect()
    }

    /// Returns the changes that fill an empty table.
    pub(crate) fn contents(&self, table: &str, base_chains: &[Chain]) -> Vec<Change> {
        let mut changes: Vec<_> =
            base_chains.iter().map(|chain| add_chain(INET, table, chain)).collect();
        changes.extend(self.sets.iter().map(|(set, _)| add_named_set(INET, table, set)));
        let empty = Self {
            chains: base_chains.iter().map(|chain| (chain.name.to_owned(), Vec::new())).collect(),
            sets: self.sets.iter().map(|(set, _)| (set.clone(), Elements::new())).collect(),
        };
        changes.extend(self.changes_from(table, &empty));
        changes
    }

    /// Returns the changes that update the table from `before`. They replace only the chains and
    /// elements that differ.
    pub(crate) fn changes_from(&self, table: &str, before: &Self) -> Vec<Change> {
        let new = self.chains.keys().filter(|name| !before.chains.contains_key(*name));
        let mut changes: Vec<Change> = new.map(|it| add_regular_chain(INET, table, it)).collect();
        let mut map_id = FIRST_SLOT_MAP_ID;
        for (chain, rules) in &self.chains {
            match before.chains.get(chain) {
                Some(known) if known == rules => continue,
                Some(known) if !known.is_empty() => changes.push(flush_chain(INET, table, chain)),
                _ => {}
            }
            for rule in rules {
                let mut expressions = rule.expressions.clone();
                if let Some(first) = rule.slots.first() {
                    map_id += 1;
                    changes.extend(add_slot_map(INET, table, map_id, &rule.slots));
                    expressions = expressions.dnat_to_slot(map_id, first.is_ipv4());
                }
                changes.push(append_rule(INET, table, chain, expressions, &rule.comment));
            }
        }
        for ((set, after), (_, before)) in self.sets.iter().zip(&before.sets) {
            // Removing an element that has expired would fail the commit, so add it first.
            let expiring = missing(before, after).filter(|it| matches!(it.1, Value::Expiring(_)));
            changes.extend(add_elements(table, set, expiring));
            let removed = missing(before, after).map(|(key, _)| key.clone());
            changes.extend(remove_members(INET, table, set, removed));
            changes.extend(add_elements(table, set, missing(after, before)));
        }
        // A chain can be deleted only after all rules that jump to it.
        let removed = || before.chains.keys().filter(|name| !self.chains.contains_key(*name));
        changes.extend(removed().map(|chain| flush_chain(INET, table, chain)));
        changes.extend(removed().map(|chain| delete_chain(INET, table, chain)));
        changes
    }

    /// Returns whether the kernel's table has rules with exactly these comments, and elements with
    /// exactly these keys.
    pub(crate) fn is_intact(&self, socket: &mut Netlink, table: &str) -> io::Result<bool> {
        let stored =
            |comment: &str| text(&comment.as_bytes()[..comment.len().min(MAX_COMMENT_LEN)]);
        let wanted = self.chains.iter().flat_map(|(chain, rules)| {
            rules.iter().map(|rule| (chain.clone(), Some(stored(&rule.comment))))
        });
        let mut found = rules(socket, INET, table, None)?;
        // Order matters within a chain, but not between chains.
        found.sort_by(|a, b| a.chain.cmp(&b.chain));
        if !found.into_iter().map(|rule| (rule.chain, rule.comment)).eq(wanted) {
            return Ok(false);
        }
        for (set, elements) in &self.sets {
            let can_expire = elements.values().any(|value| matches!(value, Value::Expiring(_)));
            if !can_expire && !members(socket, INET, table, &set.name)?.iter().eq(elements.keys()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the elements of `one` that are missing or different in `other`.
fn missing<'a>(
    one: &'a Elements,
    other: &'a Elements,
) -> impl Iterator<Item = (&'a Vec<u8>, &'a Value)> {
    one.iter().filter(|(key, value)| other.get(*key) != Some(value))
}

fn add_elements<'a>(
    table: &str,
    set: &NamedSet,
    elements: impl Iterator<Item = (&'a Vec<u8>, &'a Value)>,
) -> Vec<Change> {
    let (mut keys, mut endpoints, mut timeout) = (Vec::new(), Vec::new(), None);
    for (key, value) in elements {
        match value {
            Value::Present => keys.push((key.clone(), None)),
            Value::Expiring(after) => {
                timeout = Some(*after);
                keys.push((key.clone(), None));
            }
            Value::Chain(chain) => keys.push((key.clone(), Some(chain.as_str()))),
            Value::Endpoint(endpoint) => endpoints.push((key.clone(), *endpoint)),
        }
    }
    let mut changes = add_members(INET, table, set, keys, timeout);
    changes.extend(add_values(INET, table, set, endpoints));
    changes
}
