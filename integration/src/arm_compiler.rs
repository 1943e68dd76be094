//! A Rust compiler with the standard library for ARM64, for machines whose own toolchain lacks that
//! target. It is unpacked from Debian's packages, never installed.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::{
    cache::cached_build,
    packages::{Selection, Source, WorkDir, download, make_merged_usr, unpack},
};

/// The first Debian suite whose compiler builds the workspace.
const SUITE: &str = "forky";

/// Starts the compiler with the loader and libraries of its own suite. `LD_LIBRARY_PATH` would also
/// reach the linker, which belongs to this machine.
const WRAPPER: &str = r#"#!/bin/sh
lib="${0%/*}/usr/lib/x86_64-linux-gnu"
exec "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "${0%/*}/usr/bin/rustc" "$@"
"#;

/// Returns the path of a `rustc` that runs on x86-64 and compiles for both x86-64 and ARM64,
/// downloading it if necessary.
pub fn arm_compiler(progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let recipe = format!("1 {SUITE} {} {WRAPPER}", env!("CARGO_PKG_RUST_VERSION"));
    let what = format!("a Rust compiler for ARM64 from packages of Debian {SUITE}");
    Ok(cached_build("rust-arm64", &recipe, &what, progress, extract)?.join("rustc"))
}

fn extract(place: &Path) -> Result<()> {
    let work = WorkDir::create("rust")?;
    let mut compiler = Selection { from: work.0.join("unpacked"), to: place.to_owned() };
    for tree in [&compiler.from, &compiler.to] {
        make_merged_usr(tree)?;
    }
    let archives = work.0.join("archives");
    for package in download(Source::Suite(SUITE), &["rustc"], &archives, &work.0)? {
        unpack(&archives.join(package), &compiler.from)?;
    }
    for path in ["usr/bin/rustc", "usr/lib/rustlib"] {
        compiler.keep(Path::new(path))?;
    }
    let packages = download(Source::Arm(SUITE), &["libstd-rust-dev"], &archives, &work.0)?;
    let library = packages.iter().find(|name| name.starts_with("libstd-rust-dev_"));
    unpack(&archives.join(library.context("no standard library for ARM64")?), place)?;
    let wrapper = place.join("rustc");
    fs::write(&wrapper, WRAPPER)?;
    Ok(fs::set_permissions(wrapper, fs::Permissions::from_mode(0o755))?)
}
