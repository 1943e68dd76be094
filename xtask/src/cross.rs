//! Compiling for ARM64 on an x86-64 machine.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    apt,
    paths::target,
    program::{AMD64, ARM64},
    release_build::STATIC,
    run::{self, output, run, say, timed},
};

/// Runs programs for ARM64.
pub(crate) const EMULATOR: &str = "qemu-aarch64";
/// Strips them.
pub(crate) const STRIP: &str = "aarch64-linux-gnu-strip";
const C_COMPILER: &str = "aarch64-linux-gnu-gcc";

/// Returns a cargo command that builds static programs for ARM64 and runs them in the emulator.
/// Installs what that needs.
pub(crate) fn cargo(subcommand: &str) -> Result<Command> {
    ensure!(AMD64.is_native(), "cross builds for ARM64 need an x86-64 machine");
    apt::ensure(&[apt::BUILD, apt::ARM])?;
    let mut command = run::cargo();
    command.args([subcommand, "--target", ARM64.triple]);
    if !rust_library()?.join(ARM64.triple).join("lib").is_dir() {
        use_older_compiler(&mut command, &smr_integration::arm_compiler(&say)?, ARM64.triple);
    }
    command
        .env("RUSTFLAGS", STATIC)
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", C_COMPILER)
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", EMULATOR)
        // These take precedence over a `CC` and `AR` that name this machine's tools.
        .env("CC_aarch64_unknown_linux_gnu", C_COMPILER)
        .env("AR_aarch64_unknown_linux_gnu", "aarch64-linux-gnu-ar")
        // Debug information would only make linking and the emulated machine slower.
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("CARGO_PROFILE_DEV_STRIP", "symbols");
    Ok(command)
}

/// Makes cargo use the compiler of a distribution. Those lag behind the version that the workspace requires,
/// and cargo would refuse them even for code that they can build.
pub(crate) fn use_older_compiler(cargo: &mut Command, compiler: &Path, triple: &str) {
    say(&format!(
        "compiling with `{}`; if that is too old, run `rustup target add {triple}`",
        compiler.display()
    ));
    cargo.env("RUSTC", compiler).arg("--ignore-rust-version");
}

/// Returns the linker arguments that select Rust's own `lld`. It is the default only on x86-64, and
/// GNU `ld` cannot fold identical functions.
pub(crate) fn lld_arguments() -> Result<Vec<String>> {
    let folder = rust_library()?.join(AMD64.triple).join("bin/gcc-ld");
    ensure!(folder.is_dir(), "no `lld` in `{}`; install Rust with rustup", folder.display());
    Ok(vec![format!("-B{}", folder.display()), "-fuse-ld=lld".to_owned()])
}

/// Makes a development build of `smr`, and returns its path.
pub(crate) fn development_build() -> Result<PathBuf> {
    let mut build = cargo("rustc")?;
    build.args(["--quiet", "--package", "smr", "--bin", "smr", "--"]);
    // The C library reaches only the first 32 kB of the GOT, and that of an unoptimized program is
    // larger. `lld` fills it in the order of the inputs, and only a wrapper can put one first.
    let linker = target()?.join("arm64-linker");
    fs::create_dir_all(target()?)?;
    fs::write(
        &linker,
        format!("#!/bin/sh\nexec {C_COMPILER} -Wl,-Bstatic -lc -lm -lgcc_eh -lgcc \"$@\"\n"),
    )?;
    fs::set_permissions(&linker, fs::Permissions::from_mode(0o755))?;
    build.arg(format!("-Clinker={}", linker.display()));
    build.args(lld_arguments()?.iter().map(|it| format!("-Clink-arg={it}")));
    timed("building for ARM64", || run(&mut build))?;
    Ok(target()?.join(ARM64.triple).join("debug/smr"))
}

/// Returns the version of the C library that is linked into programs for ARM64.
pub(crate) fn c_library_version() -> Result<String> {
    let query = ["--show", "--showformat=${Version}", "libc6-dev-arm64-cross"];
    let version = output(Command::new("dpkg-query").args(query))?;
    Ok(version.split_once('-').context("a Debian version has a revision")?.0.to_owned())
}

/// Returns the directory with the targets of this machine's toolchain.
fn rust_library() -> Result<PathBuf> {
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    Ok(Path::new(sysroot.trim()).join("lib/rustlib"))
}
