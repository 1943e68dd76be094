//! Checks that code watches the keyspace only through `smr_control::Reflector`.

use std::path::Path;

use super::{product, shown};

/// Files that may watch the store directly: the reflector, API frontends that forward every
/// change, and the cache of nodes, which cannot wait for a reload.
const WATCHERS: &[&str] = &[
    "crates/cluster/control/src/events/stream.rs",
    "crates/cluster/control/src/keyspace/reflector.rs",
    "crates/cluster/control/src/nodes/cache.rs",
    "crates/cluster/etcd/src/watch/watcher.rs",
];

/// Patterns that indicate a direct watch.
const WORDS: &[&str] = &["store.watch(", "store().watch("];

/// Reports product code that watches the store directly.
pub(super) fn problems(root: &Path) -> Vec<String> {
    product::code(&root.join("crates"))
        .iter()
        .map(|(path, code)| (shown(root, path), code))
        .filter(|(name, code)| name.contains("/src/") && is_watcher(code))
        .filter(|(name, _)| !WATCHERS.contains(&name.as_str()))
        .map(|(name, _)| format!("{name}: watches the store; use `smr_control::Reflector`"))
        .collect()
}

fn is_watcher(code: &str) -> bool {
    let dense: String = code.chars().filter(|letter| !letter.is_whitespace()).collect();
    WORDS.iter().any(|word| dense.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_is_found_however_its_line_is_broken() {
        assert!(is_watcher("control\n    .store()\n    .watch(range, None)"));
        assert!(!is_watcher("client.watch(&query)"));
    }
}
