//! Reproducible gzip compression, without a file name or timestamp.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{apt, program::Binary};

/// The compression level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    /// Takes only seconds; for tests.
    Fast,
    /// The smallest output; for releases.
    Best,
}

impl Compression {
    /// Chooses `Best` for a static binary, which is a release. A development build is dynamically
    /// linked and three times as large.
    pub(crate) fn for_program(program: &Binary) -> Result<Self> {
        if !program.is_static() {
            return Ok(Self::Fast);
        }
        apt::ensure(&[apt::RELEASES])?;
        Ok(Self::Best)
    }
}

/// Compresses a file to a sibling with the suffix `.gz`.
pub(crate) fn gzip(file: &Path, compression: Compression) -> Result<PathBuf> {
    let (program, level) = match compression {
        Compression::Fast => ("gzip", "-1"),
        // The same format, but 4% smaller.
        Compression::Best => ("libdeflate-gzip", "-12"),
    };
    let mut name = file.as_os_str().to_owned();
    name.push(".gz");
    let to = PathBuf::from(name);
    let status = Command::new(program)
        .args(["-n", level, "-c"])
        .arg(file)
        .stdin(Stdio::null())
        .stdout(fs::File::create(&to).with_context(|| format!("create `{}`", to.display()))?)
        .status()
        .with_context(|| format!("cannot run `{program}`"))?;
    ensure!(status.success(), "`{program} {}` ended with {status}", file.display());
    Ok(to)
}
