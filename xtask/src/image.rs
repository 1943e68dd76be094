//! `cargo xtask image`: builds a minimal container image with the binary.

mod archive;
mod config;
mod contents;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::{
    apt,
    compression::Compression,
    dependencies, host, licences, options,
    paths::{target, version},
    program::Binary,
    release_build,
    run::{output, say, timed},
    sbom,
};

/// The development tag. The image is also tagged with its version.
const NAME: &str = "smr:dev";

/// Writes the image archive. Without `--out`, also loads it into the local engine if that can run it.
pub(crate) fn image(words: &[&str]) -> Result<()> {
    let [program, architecture, out] = options::parse(words, ["--program", "--arch", "--out"])?;
    let program = release_build::program(program, architecture)?;
    let compression = Compression::for_program(&program)?;
    let is_native = program.machine.is_native();
    let file = match &out {
        Some(file) => PathBuf::from(file),
        None if is_native => target()?.join("image/smr-image.tar"),
        None => target()?.join(format!("image-{}/smr-image.tar", program.machine.oci)),
    };
    timed(&format!("writing {}", file.display()), || {
        write(&program, compression, &file, sbom::FILE)
    })?;
    if out.is_none() && is_native { load(&file) } else { Ok(()) }
}

/// Writes an image archive, and its SBOM next to it under the name `sbom_name`.
pub(crate) fn write(
    program: &Binary,
    compression: Compression,
    file: &Path,
    sbom_name: &str,
) -> Result<()> {
    let folder = match file.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    fs::create_dir_all(folder).with_context(|| format!("create `{}`", folder.display()))?;
    let version = version();
    let packages = dependencies::smr_packages(&[program.machine])?;
    let layer = contents::tree(program, &licences::third_party(&packages)?);
    let names = [NAME.to_owned(), format!("smr:{}", config::tag(&version))];
    archive::write(&layer, compression, &names, file, |layer| {
        config::config(program.machine, &version, layer)
    })?;
    fs::write(folder.join(sbom_name), sbom::document(&packages, &version, program.machine)?)?;
    #[expect(clippy::cast_precision_loss, reason = "a size for people")]
    let megabytes = fs::metadata(file)?.len() as f64 / 1e6;
    say(&format!("{}: {megabytes:.1} MB, {}", file.display(), names.join(", ")));
    Ok(())
}

/// Loads the archive and runs the binary in it as a smoke test.
fn load(file: &Path) -> Result<()> {
    apt::ensure(&[apt::ENGINE])?;
    let docker = host::engine(None)?;
    let client = |arguments: &[&str]| {
        let mut command = Command::new("docker");
        command.env_remove("DOCKER_TLS_VERIFY").env_remove("DOCKER_CONTEXT");
        command.args(["-H", &format!("unix://{}", docker.socket().display())]).args(arguments);
        output(&mut command)
    };
    client(&["load", "--input", &file.to_string_lossy()])?;
    let version = client(&["run", "--rm", "--network", "none", NAME, "--version"])?;
    say(&format!("`smr --version` in {NAME}: {}", version.trim()));
    Ok(())
}
