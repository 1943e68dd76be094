//! Workspace paths and metadata.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::run::{cargo, output};

/// Returns the root of the checkout.
pub(crate) fn root() -> PathBuf {
    let own = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    own.parent().map(Path::to_path_buf).unwrap_or(own)
}

/// Returns the workspace version, unless `SMR_BUILD_VERSION` overrides it.
pub(crate) fn version() -> String {
    let own = std::env::var("SMR_BUILD_VERSION").ok().filter(|version| !version.is_empty());
    own.unwrap_or_else(|| env!("CARGO_PKG_VERSION").to_owned())
}

/// Returns the Unix timestamp for packaged files: `SOURCE_DATE_EPOCH`, or the commit time.
pub(crate) fn source_time() -> Result<u64> {
    let text = match std::env::var("SOURCE_DATE_EPOCH") {
        Ok(given) if !given.is_empty() => given,
        _ => output(Command::new("git").current_dir(root()).args(["log", "-1", "--format=%ct"]))
            .context("outside of a clone, SOURCE_DATE_EPOCH has to say what time it is")?,
    };
    text.trim().parse().with_context(|| format!("`{}` are no seconds since 1970", text.trim()))
}

/// Returns the development node's directory, which git ignores.
pub(crate) fn dev() -> PathBuf {
    root().join(".smr-dev")
}

/// Returns cargo's metadata for the workspace, without dependencies.
pub(crate) fn metadata() -> Result<serde_json::Value> {
    let text = output(cargo().args(["metadata", "--format-version", "1", "--no-deps"]))?;
    serde_json::from_str(&text).context("output of `cargo metadata`")
}

/// Returns cargo's target directory.
pub(crate) fn target() -> Result<PathBuf> {
    let metadata = metadata()?;
    metadata["target_directory"].as_str().map(PathBuf::from).context("no target_directory")
}
