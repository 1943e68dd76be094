//! `cargo xtask deb`: builds a package for Debian and its derivatives.

mod contents;
mod control;
mod unit;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::{
    apt,
    compression::Compression,
    options,
    paths::{source_time, target},
    program::Binary,
    release_build,
    run::{output, say, timed},
};

/// Builds the package. `--out` sets the output directory.
pub(crate) fn deb(words: &[&str]) -> Result<()> {
    let [program, architecture, version, out] =
        options::parse(words, ["--program", "--arch", "--version", "--out"])?;
    apt::ensure(&[apt::PACKAGES])?;
    let program = release_build::program(program, architecture)?;
    let compression = Compression::for_program(&program)?;
    let folder = match out {
        Some(folder) => PathBuf::from(folder),
        None => target()?.join("debian"),
    };
    let version = version.unwrap_or_else(crate::paths::version);
    write(&program, &version, compression, &folder).map(drop)
}

/// Writes the package into a directory and returns its path.
pub(crate) fn write(
    program: &Binary,
    version: &str,
    compression: Compression,
    folder: &Path,
) -> Result<PathBuf> {
    let version = control::version(version);
    let architecture = program.machine.debian;
    let file = folder.join(format!("smr_{version}_{architecture}.deb"));
    timed(&format!("writing {}", file.display()), || {
        fs::create_dir_all(folder).with_context(|| format!("create `{}`", folder.display()))?;
        let time = source_time()?;
        let staging = tempfile::tempdir()?;
        // Use a subdirectory, because the temporary directory's private mode would become that of
        // `/`.
        let tree = staging.path().join("smr");
        fs::create_dir(&tree)?;
        contents::tree(program, &version, time)?.write_to(&tree)?;
        contents::compress(&tree)?;
        control::tree(program, &version, &tree)?.write_to(&tree)?;
        let mut pack = Command::new("dpkg-deb");
        pack.env("SOURCE_DATE_EPOCH", time.to_string()).arg("--root-owner-group");
        match compression {
            Compression::Fast => pack.args(["-Zgzip", "-z1"]),
            Compression::Best => pack.args(["-Zxz", "-z9"]),
        };
        output(pack.arg("--build").arg(&tree).arg(&file)).map(drop)
    })?;
    #[expect(clippy::cast_precision_loss, reason = "a size for people")]
    let megabytes = fs::metadata(&file)?.len() as f64 / 1e6;
    say(&format!("{}: {megabytes:.1} MB", file.display()));
    Ok(file)
}
