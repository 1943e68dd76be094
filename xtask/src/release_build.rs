//! Builds the release binary, statically linked and optimized for size.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, bail};

use crate::{
    apt,
    paths::{self, target},
    program::Binary,
    run::{cargo, output, run, say, timed},
};

/// Size limit of the binary, in MB.
const LIMIT_MB: f64 = 45.0;

/// The flag that links the C library statically.
const STATIC: &str = "-C target-feature=+crt-static";

/// Returns the linker arguments that reduce the binary's size.
fn link_arguments() -> Vec<String> {
    let order = paths::root().join("packaging/sections.ld");
    let arguments = [
        // Packs relative relocations into one bit each instead of 24 bytes.
        "-Wl,-z,pack-relative-relocs".to_owned(),
        // Folds identical functions. No code may rely on distinct function addresses, which Rust
        // does not guarantee anyway.
        "-Wl,--icf=all".to_owned(),
        "-T".to_owned(),
        order.display().to_string(),
    ];
    arguments.into_iter().flat_map(|it| ["-C".to_owned(), format!("link-arg={it}")]).collect()
}

/// Returns the given binary, or builds the release binary.
pub(crate) fn program(given: Option<String>) -> Result<Binary> {
    match given {
        Some(file) => Binary::read(Path::new(&file)),
        None => build(),
    }
}

fn build() -> Result<Binary> {
    apt::ensure(&[apt::PACKAGES])?;
    let host = output(Command::new("rustc").arg("-vV"))?;
    let triple = host
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .context("`rustc -vV` names no host")?
        .to_owned();
    timed("building the static release program (a quarter of an hour the first time)", || {
        let mut build = cargo();
        build.args([
            "rustc",
            "--profile",
            "packaged",
            "--package",
            "smr",
            "--bin",
            "smr",
            "--target",
            &triple,
        ]);
        run(build.env("RUSTFLAGS", STATIC).arg("--").args(link_arguments()))
    })?;
    let file = target()?.join(&triple).join("packaged/smr");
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
    use super::*;

    /// Tests do not build a release, so this checks the linker flags on a small program.
    #[test]
    fn the_linker_produces_a_static_binary_that_runs() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        fs::write(file("hello.rs"), "fn main() { println!(\"{:?}\", Some(\"hello\")); }").unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(STATIC.split(' ')).args(link_arguments());
        output(rustc.arg(file("hello.rs")).arg("-o").arg(file("hello"))).unwrap();
        assert!(Binary::read(&file("hello")).unwrap().is_static());
        assert_eq!(output(&mut Command::new(file("hello"))).unwrap(), "Some(\"hello\")\n");
    }
}
