//! `cargo xtask dist`: builds all release artifacts into one directory.

use std::{
    fs,
    io::BufWriter,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    apt,
    checksum::sha256,
    compression::{Compression, gzip},
    deb, dependencies, image, install_script, licences, options,
    paths::{root, source_time, target, version},
    program::{AMD64, ARM64, Binary, COMPLETED, NAMES, TargetArchitecture},
    release_build,
    run::{say, timed},
    sbom,
    tree::Tree,
};

/// Name of the checksum file, in the format of `sha256sum --check`.
const SUMS: &str = "SHA256SUMS";

/// Writes the binary archive, image, package and SBOM of each architecture, and the licences and
/// checksums of all, replacing the directory's contents.
pub(crate) fn dist(words: &[&str]) -> Result<()> {
    let options = ["--program", "--arch", "--machine", "--out", "--url", "--mac-client"];
    let [files, architectures, machines, out, url, mac_client] =
        options::parse_repeated(words, options)?;
    ensure!(url.len() <= 1 && mac_client.len() <= 1, "give `--url` and `--mac-client` once each");
    let url = url.first().map(|url| install_script::checked_url(url)).transpose()?;
    let mac_client =
        mac_client.first().map(|file| fs::read(file).with_context(|| format!("read `{file}`")));
    let mac_client = mac_client.transpose()?;

    let named = architectures.iter().chain(&machines).flat_map(|list| list.split(','));
    let named = named.map(TargetArchitecture::named).collect::<Result<Vec<_>>>()?;
    let folder = match out.as_slice() {
        [] => target()?.join("dist"),
        [folder] => PathBuf::from(folder),
        _ => bail!("`--out` is given twice"),
    };

    apt::ensure(&[apt::PACKAGES])?;
    let mut programs =
        files.iter().map(|file| Binary::read(Path::new(file))).collect::<Result<Vec<_>>>()?;
    let given: Vec<_> = programs.iter().map(|program| program.machine).collect();
    for machine in to_build(&named, &given, TargetArchitecture::native()?)? {
        programs.push(release_build::build(machine, url)?);
    }

    let version = version();
    for program in &programs {
        let output = program.run(NAMES[0], &["--version"])?;
        ensure!(
            output.trim().ends_with(&format!(" {version}")),
            "the program says that it is `{}`, and the release is {version}; SMR_BUILD_VERSION names another",
            output.trim()
        );
    }

    let machines: Vec<_> = programs.iter().map(|program| program.machine).collect();
    let third_party = licences::third_party(&dependencies::smr_packages(&machines)?)?;
    clear(&folder)?;
    for program in &programs {
        let compression = Compression::for_program(program)?;
        let name = format!("smr-{version}-linux-{}", program.machine.oci);
        timed(&format!("writing {name}.tar.gz"), || {
            archive(program, &name, &third_party, compression, &folder)
        })?;
        let image = folder.join(format!("{name}-image.tar"));
        image::write(program, compression, &image, &sbom::release_file(program.machine))?;
        deb::write(program, &version, compression, &folder)?;
    }

    fs::copy(root().join("LICENSE"), folder.join("LICENSE")).context("copy `LICENSE`")?;
    fs::write(folder.join(licences::THIRD_PARTY), third_party)?;
    if let Some(client) = mac_client {
        fs::write(folder.join(format!("smrctl-{version}-macos-arm64")), client)?;
    }
    if let Some(url) = url {
        fs::write(
            folder.join("install.sh"),
            install_script::render(url, &version, &sums(&folder)?),
        )?;
    }

    let sums = sums(&folder)?;
    fs::write(folder.join(SUMS), &sums)?;
    say(&format!("{}:\n{}", folder.display(), sums.trim_end()));
    Ok(())
}

/// Returns the architectures to build: those that are named and have no given binary. Without any
/// names or binaries, these are all that the `native` machine can build.
fn to_build<'a>(
    named: &[&'a TargetArchitecture],
    given: &[&TargetArchitecture],
    native: &'a TargetArchitecture,
) -> Result<Vec<&'a TargetArchitecture>> {
    for (index, machine) in given.iter().enumerate() {
        let name = machine.oci;
        ensure!(!given[..index].contains(machine), "two programs are for {name}");
        ensure!(
            named.is_empty() || named.contains(machine),
            "a program is for {name}, which `--arch` leaves out"
        );
    }
    if named.is_empty() && given.is_empty() {
        return Ok(if native == AMD64 { vec![AMD64, ARM64] } else { vec![native] });
    }
    let mut missing = Vec::new();
    for machine in named {
        if !given.contains(machine) && !missing.contains(machine) {
            missing.push(*machine);
        }
    }
    Ok(missing)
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
    fn only_architectures_without_a_given_program_are_built() {
        assert_eq!(to_build(&[], &[], AMD64).unwrap(), [AMD64, ARM64]);
        assert_eq!(to_build(&[], &[], ARM64).unwrap(), [ARM64]);
        assert_eq!(to_build(&[ARM64, ARM64], &[], AMD64).unwrap(), [ARM64]);
        assert_eq!(to_build(&[AMD64, ARM64], &[AMD64], AMD64).unwrap(), [ARM64]);
        assert!(to_build(&[], &[AMD64], AMD64).unwrap().is_empty());
    }

    #[test]
    fn a_program_that_would_be_overwritten_or_left_out_is_refused() {
        let refused = |named, given| to_build(named, given, AMD64).unwrap_err().to_string();
        assert_eq!(refused(&[], &[ARM64, AMD64, ARM64]), "two programs are for arm64");
        assert_eq!(
            refused(&[ARM64], &[AMD64]),
            "a program is for amd64, which `--arch` leaves out"
        );
    }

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
