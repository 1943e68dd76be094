//! `cargo xtask macos`: type-checks the client for macOS on ARM64. Linking it needs Apple's SDK.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    apt, cross,
    paths::target,
    run::{cargo, output, run, say, timed},
};

const TRIPLE: &str = "aarch64-apple-darwin";
/// A Rust that builds the client, and that conda-forge has for this target.
const CONDA_RUST: &str = "1.96.0";

/// Runs `cargo check` for `smrctl`, after installing the target's standard library.
pub(crate) fn check() -> Result<()> {
    apt::ensure(&[apt::BUILD])?;
    // Another compiler would invalidate the usual build.
    let folder = target()?.join("macos");
    let mut check = cargo();
    check.args(["check", "--quiet", "--locked", "--package", "smrctl", "--target", TRIPLE]);
    check.arg("--target-dir").arg(&folder).env("CARGO_PROFILE_DEV_DEBUG", "0");
    // The build script of `ring` only compiles C, for which it needs the SDK. This replaces it.
    check.args(["--config", &format!("target.{TRIPLE}.{}.rustc-link-lib=[]", ring_library()?)]);
    if let Some(compiler) = other_compiler(&folder.join("toolchain"))? {
        cross::use_older_compiler(&mut check, &compiler, TRIPLE);
    }
    timed(&format!("checking smrctl for {TRIPLE}"), || run(&mut check))
}

/// Installs the standard library unless it is there: with a compiler from conda-forge if
/// `micromamba` is installed, and otherwise with rustup. Returns that compiler.
fn other_compiler(prefix: &Path) -> Result<Option<PathBuf>> {
    let has_target = |root: &Path| root.join("lib/rustlib").join(TRIPLE).join("lib").is_dir();
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    if has_target(Path::new(sysroot.trim())) {
        return Ok(None);
    }
    if !has_target(prefix) {
        if !apt::on_path("micromamba") {
            run(Command::new("rustup").args(["target", "add", TRIPLE]))
                .context("the standard library for macOS needs rustup or micromamba")?;
            return Ok(None);
        }
        say(&format!("installing Rust {CONDA_RUST} from conda-forge in `{}`", prefix.display()));
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        let packages = [format!("rust={CONDA_RUST}"), format!("rust-std-{TRIPLE}={CONDA_RUST}")];
        run(create.arg(prefix).args(packages))?;
    }
    Ok(Some(prefix.join("bin/rustc")))
}

/// Returns the `links` key of `ring`, which contains its version.
fn ring_library() -> Result<String> {
    let query = ["metadata", "--format-version", "1", "--locked", "--filter-platform", TRIPLE];
    let metadata: Value = serde_json::from_str(&output(cargo().args(query))?)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let ring = packages.find(|package| package["name"] == "ring");
    Ok(ring.and_then(|it| it["links"].as_str()).context("`ring` links no library")?.to_owned())
}
