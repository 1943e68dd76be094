//! The cache for downloads and builds shared by all tests.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context as _, Result};
pub(crate) use smr_testkit::cache_dir;

/// Returns the cached artifact for `recipe`. On a miss, removes those of older recipes and builds
/// it under a lock, while other processes wait.
pub(crate) fn cached_build(
    prefix: &str,
    recipe: &str,
    what: &str,
    progress: &dyn Fn(&str),
    make: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let mut hash = DefaultHasher::new();
    recipe.hash(&mut hash);
    let name = format!("{prefix}-{:016x}", hash.finish());
    let home = cache_dir().join("debian");
    let place = home.join(&name);
    if place.exists() {
        return Ok(place);
    }
    fs::create_dir_all(&home).with_context(|| format!("create `{}`", home.display()))?;
    let lock = fs::File::create(home.join(format!("{prefix}.lock")))?;
    lock.lock()?;
    if place.exists() {
        return Ok(place);
    }
    progress(&format!("building {what}; it is kept in `{}`", home.display()));
    let begun = Instant::now();
    for entry in fs::read_dir(&home)?.flatten() {
        let file = entry.file_name().to_string_lossy().into_owned();
        let rest = file.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('-'));
        if rest.is_some() {
            remove(&entry.path())?;
        }
    }
    let unfinished = home.join(format!("{name}.part"));
    make(&unfinished).with_context(|| format!("build {what}"))?;
    fs::rename(&unfinished, &place)?;
    progress(&format!("built {what} in {} s", begun.elapsed().as_secs()));
    Ok(place)
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.with_context(|| format!("remove `{}`", path.display()))
}
