//! The binary of the last release, for upgrade tests. It is built once from the repository's
//! history and cached.

use std::{env, fs, path::PathBuf};

use anyhow::{Context as _, Result};

use crate::cache::cache_dir;

/// The commit of the last release.
pub const RELEASE: &str = "170e0246e70600ba1a00ad8081be002ac688ccf4";

/// Returns the cache path of the release binary, which `cargo xtask test` builds.
pub fn released_binary_path() -> PathBuf {
    cache_dir().join("released").join(RELEASE).join("smr")
}

/// Returns the release binary: `SMR_BIN_RELEASED`, or the cached one.
pub fn released_binary() -> Result<PathBuf> {
    if let Some(path) = env::var_os("SMR_BIN_RELEASED") {
        let what = || format!("SMR_BIN_RELEASED={}", path.display());
        return fs::canonicalize(&path).with_context(what);
    }
    let place = released_binary_path();
    fs::canonicalize(&place).with_context(|| {
        format!(
            "the program of the release is not at `{}`: run `cargo xtask released`, which builds it out of the \
             repository's history, or name one in SMR_BIN_RELEASED",
            place.display()
        )
    })
}
