//! The files of the image.

use crate::{
    licences,
    paths::root,
    program::{Binary, NAMES},
    tree::Tree,
};

/// Returns the binary with its aliases, the directories it expects, and the licences.
pub(super) fn tree(program: &Binary, third_party: &str) -> Tree {
    let mut tree = Tree::default();
    tree.copy("smr", 0o755, &program.file);
    for name in &NAMES[1..] {
        tree.link(name, NAMES[0]);
    }
    tree.folder("etc/smr", 0o755);
    tree.folder("tmp", 0o1777);
    // A new volume mounted here inherits this mode.
    tree.folder("var/lib/smr", 0o700);
    tree.copy("LICENSE", 0o644, &root().join("LICENSE"));
    tree.text(licences::THIRD_PARTY, 0o644, third_party);
    // Only a development build has shared libraries.
    for library in &program.libraries {
        tree.copy(library.to_string_lossy().trim_start_matches('/'), 0o755, library);
    }
    tree
}
