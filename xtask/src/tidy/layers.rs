//! The layers of crates. The folder of a crate, `crates/LAYER/NAME`, decides its layer.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The folders below `crates`, lowest first. No dependency points upwards.
pub(super) const LAYERS: [&str; 7] =
    ["types", "logic", "drivers", "cluster", "controllers", "frontends", "app"];

/// The layers that do no I/O, never wait and never read a clock.
pub(super) const PURE: [&str; 2] = ["types", "logic"];

/// Returns the folders of the crates of these layers, sorted.
pub(super) fn crates_of(root: &Path, layers: &[&str]) -> Vec<PathBuf> {
    let entries = layers.iter().flat_map(|layer| fs::read_dir(root.join("crates").join(layer)));
    let mut folders: Vec<PathBuf> = entries.flatten().flatten().map(|it| it.path()).collect();
    folders.sort();
    folders
}

/// Returns the folders of all crates, sorted.
pub(crate) fn crates(root: &Path) -> Vec<PathBuf> {
    crates_of(root, &LAYERS)
}

/// Returns the layer of the crate in this folder.
pub(super) fn layer_of(folder: &Path) -> Option<&'static str> {
    let parent =
        folder.parent().filter(|it| it.parent().is_some_and(|it| it.ends_with("crates")))?;
    LAYERS.into_iter().find(|layer| parent.ends_with(layer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_layer_has_crates() {
        for layer in LAYERS {
            let found = crates_of(&crate::paths::root(), &[layer]);
            assert_eq!(found.first().and_then(|it| layer_of(it)), Some(layer));
        }
    }
}
