//! `cargo xtask released`: builds the binaries of earlier releases from the repository's history.
//!
//! Each is built once and cached. Both it and the current binary are built in the same directory with the
//! same features, so that they share the dependencies whose versions have not changed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use smr_integration::{RELEASES, ReleasedCommit};

use crate::{
    paths,
    run::{cargo, output, run, say, timed},
};

/// Builds the named releases, or all of them.
pub(crate) fn released(names: &[&str]) -> Result<()> {
    let named = names.iter().copied().map(ReleasedCommit::named).collect::<Result<Vec<_>>>()?;
    let releases = if named.is_empty() { RELEASES.to_vec() } else { named };
    releases.into_iter().try_for_each(|release| ensure(release, None))
}

/// Builds the binary of a release in `target` unless it is cached.
pub(crate) fn ensure(release: ReleasedCommit, target: Option<PathBuf>) -> Result<()> {
    let place = release.binary_path();
    if place.exists() {
        return Ok(());
    }
    let target = target.map_or_else(paths::target, Ok)?;
    timed(&format!("building the program of the release {}", release.name()), || {
        fetch(release)?;
        let folder = place.parent().context("it is in a folder")?;
        let source = folder.join("source");
        unpack(release, &source)?;
        let version = rename_version(release, &source)?;
        build(&source, &target, &version)?;
        let unfinished = folder.join("smr.part");
        let built = target.join("debug/smr");
        // Symbols make up most of its size and are not needed.
        if run(Command::new("strip").arg("-o").arg(&unfinished).arg(&built)).is_err() {
            fs::copy(&built, &unfinished)?;
        }
        // They must not be mistaken for the current binaries, which the next build puts back.
        fs::remove_file(&built)?;
        fs::remove_file(target.join("debug/examples/smr-next"))?;
        fs::rename(&unfinished, &place)?;
        fs::remove_dir_all(&source)?;
        Ok(())
    })
}

/// Reports lists of interfaces that are not those of the previous release.
pub(crate) fn problems(root: &Path) -> Vec<String> {
    let [.., previous] = RELEASES;
    let mut problems = Vec::new();
    for release in RELEASES {
        for list in ["commands", "metrics", "routes", "settings"] {
            let path = format!("integration/tests/released/{}/{list}.txt", release.name());
            if root.join(&path).exists() != (release == previous) {
                problems.push(format!("{path}: exactly the previous release has this list"));
            }
        }
    }
    problems
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(paths::root());
    git
}

/// Fetches the release commit if a shallow clone lacks it.
fn fetch(release: ReleasedCommit) -> Result<()> {
    let hash = release.hash;
    let commit = format!("{hash}^{{commit}}");
    let is_here = || output(git().args(["cat-file", "-e", &commit])).is_ok();
    if is_here() {
        return Ok(());
    }
    say("this clone lacks the history; fetching the commit");
    let fetched = output(git().args(["fetch", "--quiet", "--depth", "1", "origin", hash]));
    if !is_here() {
        let why = fetched.err().map(|error| format!(": {error:#}")).unwrap_or_default();
        bail!(
            "the commit {hash}, which counts as a release, is not in this clone{why}; run \
             `git fetch --unshallow`, or copy its program to `{}`",
            release.binary_path().display()
        );
    }
    Ok(())
}

fn unpack(release: ReleasedCommit, source: &Path) -> Result<()> {
    let hash = release.hash;
    let _ = fs::remove_dir_all(source);
    fs::create_dir_all(source).with_context(|| format!("create `{}`", source.display()))?;
    let mut archive =
        git().args(["archive", hash]).stdout(Stdio::piped()).spawn().context("run git")?;
    let pipe = archive.stdout.take().context("git has an output")?;
    let unpacked = Command::new("tar").arg("-x").arg("-C").arg(source).stdin(pipe).status()?;
    ensure!(archive.wait()?.success() && unpacked.success(), "cannot unpack commit {hash}");
    Ok(())
}

/// Gives the packages a version of their own, because cargo would confuse them with the current
/// ones. Returns the version that they had.
fn rename_version(release: ReleasedCommit, source: &Path) -> Result<String> {
    let manifest = source.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?;
    let version = text
        .lines()
        .find_map(|line| line.strip_prefix("version = \"")?.strip_suffix('"'))
        .with_context(|| format!("`{}` has no version", manifest.display()))?;

    let line = |version: &str| format!("\nversion = \"{version}\"\n");
    let own = format!("{version}-{}", release.name());
    fs::write(&manifest, text.replacen(&line(version), &line(&own), 1))?;
    Ok(version.to_owned())
}

fn build(source: &Path, target: &Path, version: &str) -> Result<()> {
    // Building an example unifies dependency features across the workspace, including those of
    // tests.
    let what = ["build", "--quiet", "--workspace", "--bin", "smr", "--example", "smr-next"];
    let mut command = cargo();
    command
        .args(what)
        .arg("--config")
        .arg(paths::root().join(".cargo/config.toml"))
        .current_dir(source)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("SMR_BUILD_VERSION", version);
    run(&mut command)
}
