//! `cargo xtask dist`: builds all release artifacts into one directory.

use std::{
    fs,
    io::BufWriter,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    apt,
    checksum::sha256,
    compression::{Compression, gzip},
    deb, dependencies, image, licences, options,
    paths::{root, source_time, target, version},
    program::{Binary, COMPLETED, NAMES},
    release_build,
    run::{say, timed},
    tree::Tree,
};

/// Name of the checksum file, in the format of `sha256sum --check`.
const SUMS: &str = "SHA256SUMS";

/// Writes the binary archive, image, package, SBOM, licences and checksums, replacing the
/// directory's contents.
pub(crate) fn dist(words: &[&str]) -> Result<()> {
    let [program, out] = options::parse(words, ["--program", "--out"])?;
    apt::ensure(&[apt::PACKAGES])?;
    let program = release_build::program(program)?;
    let compression = Compression::for_program(&program)?;
    let folder = match out {
        Some(folder) => PathBuf::from(folder),
        None => target()?.join("dist"),
    };
    let version = version();
    let output = program.run(NAMES[0], &["--version"])?;
    ensure!(
        output.trim().ends_with(&format!(" {version}")),
        "the program says that it is `{}`, and the release is {version}; SMR_BUILD_VERSION names another",
        output.trim()
    );
    clear(&folder)?;
    let name = format!("smr-{version}-linux-{}", program.machine.oci);
    let third_party = licences::third_party(&dependencies::smr_packages()?)?;
    timed(&format!("writing {name}.tar.gz"), || {
        archive(&program, &name, &third_party, compression, &folder)
    })?;
    image::write(&program, compression, &folder.join(format!("{name}-image.tar")))?;
    deb::write(&program, &version, compression, &folder)?;
    fs::copy(root().join("LICENSE"), folder.join("LICENSE")).context("copy `LICENSE`")?;
    fs::write(folder.join(licences::THIRD_PARTY), third_party)?;
    let sums = sums(&folder)?;
    fs::write(folder.join(SUMS), &sums)?;
    say(&format!("{}:\n{}", folder.display(), sums.trim_end()));
    Ok(())
}

/// Creates the directory, or empties it if it holds an earlier release.
fn clear(folder: &Path) -> Result<()> {
    let is_empty = fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    if folder.exists() && !is_empty {
        ensure!(
            folder.join(SUMS).exists(),
            "`{}` has files in it that are no release; choose another folder",
            folder.display()
        );
        fs::remove_dir_all(folder).with_context(|| format!("empty `{}`", folder.display()))?;
    }
    fs::create_dir_all(folder).with_context(|| format!("create `{}`", folder.display()))
}

/// Writes a tarball of the binary and its support files, for installation without a package.
fn archive(
    program: &Binary,
    name: &str,
    third_party: &str,
    compression: Compression,
    folder: &Path,
) -> Result<()> {
    let mut tree = Tree::default();
    let root = root();
    tree.copy(&format!("{name}/smr"), 0o755, &program.file);
    for other in &NAMES[1..] {
        tree.link(&format!("{name}/{other}"), NAMES[0]);
    }
    for shell in ["bash", "zsh", "fish"] {
        for completed in COMPLETED {
            let script = program.run(completed, &["completion", shell])?;
            tree.text(&format!("{name}/completions/{completed}.{shell}"), 0o644, script);
        }
    }
    tree.copy(&format!("{name}/smr.service"), 0o644, &root.join("packaging/smr.service"));
    tree.copy(&format!("{name}/LICENSE"), 0o644, &root.join("LICENSE"));
    tree.text(&format!("{name}/{}", licences::THIRD_PARTY), 0o644, third_party);
    tree.copy_folder(&format!("{name}/man"), &root.join("docs/man"))?;
    let tar = folder.join(format!("{name}.tar"));
    tree.write_tar(source_time()?, BufWriter::new(fs::File::create(&tar)?))?.into_inner()?;
    gzip(&tar, compression)?;
    Ok(fs::remove_file(&tar)?)
}

/// Returns one checksum line per file in the directory.
fn sums(folder: &Path) -> Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    let line = |name: &String| Ok(format!("{}  {name}\n", sha256(&folder.join(name))?));
    names.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_previous_release_is_replaced_and_other_files_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        fs::write(folder.join("letter"), "dear").unwrap();
        let refused = clear(folder).unwrap_err().to_string();
        assert!(refused.contains("files in it that are no release"), "{refused}");
        assert!(folder.join("letter").exists());
        fs::write(folder.join(SUMS), sums(folder).unwrap()).unwrap();
        clear(folder).unwrap();
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
        clear(&folder.join("new")).unwrap();
        assert!(folder.join("new").exists());
    }
}
