//! Builds the release binary, statically linked.

use std::{fs, path::Path};

use anyhow::{Result, bail};

use crate::{
    apt, cross,
    paths::target,
    program::{Binary, TargetArchitecture},
    run::{cargo, run, say, timed},
};

/// A binary above this size in MB has kept its symbols, or embeds something by mistake.
const LIMIT_MB: f64 = 80.0;

/// The flag that links the C library statically.
pub(crate) const STATIC: &str = "-C target-feature=+crt-static";

/// Returns the linker arguments that reduce the binary's size, followed by `more`.
fn link_arguments(more: Vec<String>) -> Vec<String> {
    let arguments = [
        // Packs relative relocations into one bit each instead of 24 bytes.
        "-Wl,-z,pack-relative-relocs".to_owned(),
        // Folds identical functions. No code may rely on distinct function addresses, which Rust
        // does not guarantee anyway.
        "-Wl,--icf=all".to_owned(),
    ];
    let arguments = arguments.into_iter().chain(more);
    arguments.flat_map(|it| ["-C".to_owned(), format!("link-arg={it}")]).collect()
}

/// Returns the given binary, or builds the release binary for the named architecture, by default
/// that of this machine.
pub(crate) fn program(given: Option<String>, architecture: Option<String>) -> Result<Binary> {
    let wanted = architecture.as_deref().map(TargetArchitecture::named).transpose()?;
    let Some(file) = given else {
        return build(wanted.map_or_else(TargetArchitecture::native, Ok)?, None);
    };
    let program = Binary::read(Path::new(&file))?;
    if let Some(wanted) = wanted.filter(|wanted| *wanted != program.machine) {
        bail!("`{file}` is for {}, not for {}", program.machine.oci, wanted.oci);
    }
    Ok(program)
}

/// Builds the release binary for an architecture. With `url`, it can download the files of its release.
pub(crate) fn build(machine: &TargetArchitecture, url: Option<&str>) -> Result<Binary> {
    apt::ensure(&[apt::PACKAGES])?;
    let (mut build, linker) = if machine.is_cross() {
        (cross::cargo("rustc")?, cross::lld_arguments()?)
    } else if machine.is_native() {
        let mut build = cargo();
        build.args(["rustc", "--target", machine.triple]);
        build.env("RUSTFLAGS", STATIC);
        (build, Vec::new())
    } else {
        bail!("this machine cannot build for {}; give a binary with `--program`", machine.oci);
    };
    build.envs(url.map(|url| ("SMR_RELEASE_URL", url)));
    build.args(["--profile", "packaged", "--package", "smr", "--bin", "smr", "--"]);
    let what = format!(
        "building the static release program for {} (over half an hour on two cores)",
        machine.oci
    );
    timed(&what, || run(build.args(link_arguments(linker))))?;
    let file = target()?.join(machine.triple).join("packaged/smr");
    let program = Binary::read(&file)?;
    if !program.is_static() {
        bail!("`{}` is not static: it needs {:?}", file.display(), program.libraries);
    }
    #[expect(clippy::cast_precision_loss, reason = "a size for people")]
    let megabytes = fs::metadata(&program.file)?.len() as f64 / 1e6;
    if megabytes > LIMIT_MB {
        bail!("`{}` has {megabytes:.1} MB, at most {LIMIT_MB} MB", file.display());
    }
    say(&format!("{}: {megabytes:.1} MB, static", file.display()));
    Ok(program)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::run::output;

    /// Tests do not build a release, so this checks the linker flags on a small program.
    #[test]
    fn the_linker_produces_a_static_binary_that_runs() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        fs::write(file("hello.rs"), "fn main() { println!(\"{:?}\", Some(\"hello\")); }").unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(STATIC.split(' ')).args(link_arguments(Vec::new()));
        output(rustc.arg(file("hello.rs")).arg("-o").arg(file("hello"))).unwrap();
        assert!(Binary::read(&file("hello")).unwrap().is_static());
        assert_eq!(output(&mut Command::new(file("hello"))).unwrap(), "Some(\"hello\")\n");
    }
}
