//! Container images built without a registry, from files in Debian packages and their libraries.
//!
//! A [`Recipe`] describes an image and [`install`] imports it into an engine. Builds are cached as
//! tar files keyed by a hash of the recipe (its stamp). The image carries the stamp as a label, so
//! a repeated call costs one Docker request. Needs `apt-get`, `dpkg-deb`, `tar` and `readelf`, but
//! neither root nor a chroot.

mod base;
mod build;
mod recipes;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use crate::{Docker, cache::cache_dir};
pub use base::install_base;
pub use recipes::{LARGE_RECIPES, RECIPES, Recipe};

/// The label that holds the stamp of an image's recipe.
const STAMP_LABEL: &str = "smr.example.recipe";

/// The outcome of [`install`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installed {
    /// The engine already had the image.
    Present,
    /// The image was imported, and built first if necessary.
    Imported,
}

/// Returns the full image name of a recipe, as used in definitions.
pub fn image_name(recipe: &str) -> String {
    format!("smr-examples/{recipe}:1")
}

/// Imports the image of a recipe into an engine as [`image_name`]. `progress` is called before any
/// step that takes longer than a second.
pub fn install(docker: &Docker, name: &str, progress: &dyn Fn(&str)) -> Result<Installed> {
    install_as(docker, name, &image_name(name), progress)
}

/// Like [`install`], with a custom image name.
pub fn install_as(
    docker: &Docker,
    name: &str,
    image: &str,
    progress: &dyn Fn(&str),
) -> Result<Installed> {
    let recipe = find(name)?;
    let stamp = recipe.stamp();
    if docker.image_label(image, STAMP_LABEL).as_deref() == Some(&stamp) {
        return Ok(Installed::Present);
    }
    let tar = archive(recipe, &stamp, progress)?;
    let mut changes: Vec<String> = recipe.changes.iter().map(|line| (*line).to_owned()).collect();
    changes.push(format!("LABEL {STAMP_LABEL}={stamp}"));
    docker.import(image, &tar, &changes)?;
    Ok(Installed::Imported)
}

/// Builds the image of a recipe into the cache if it is missing, so that [`install`] works without
/// a network, as in a lab.
pub fn prepare(name: &str, progress: &dyn Fn(&str)) -> Result<()> {
    root_archive(name, progress).map(drop)
}

/// Returns the path of a tar file with the root file system of a recipe.
pub fn root_archive(name: &str, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let recipe = find(name)?;
    archive(recipe, &recipe.stamp(), progress)
}

fn find(name: &str) -> Result<&'static Recipe> {
    RECIPES
        .iter()
        .chain(LARGE_RECIPES)
        .find(|recipe| recipe.name == name)
        .with_context(|| format!("no recipe for an image `{name}`"))
}

/// Returns the root file system archive of a recipe, building it on a cache miss.
fn archive(recipe: &Recipe, stamp: &str, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let cache = cache_dir();
    let images = cache.join("images");
    let tar = images.join(format!("{}-{stamp}.tar", recipe.name));
    if tar.exists() {
        return Ok(tar);
    }
    progress(&format!("building image {} from Debian packages", image_name(recipe.name)));
    fs::create_dir_all(&images).with_context(|| format!("create `{}`", images.display()))?;
    let unfinished = images.join(format!("{}.{}.part", recipe.name, std::process::id()));
    let built = build::build(recipe, &cache.join("packages"), &unfinished)
        .with_context(|| format!("build image `{}`", recipe.name));
    if built.is_err() {
        let _ = fs::remove_file(&unfinished);
    }
    built?;
    fs::rename(&unfinished, &tar)?;
    remove_older(&images, recipe.name, &tar);
    Ok(tar)
}

/// Removes the archives of earlier versions of a recipe.
fn remove_older(images: &Path, name: &str, keep: &Path) {
    for entry in fs::read_dir(images).into_iter().flatten().flatten() {
        let path = entry.path();
        let file = entry.file_name().to_string_lossy().into_owned();
        let stamp = file.strip_prefix(name).and_then(|rest| rest.strip_prefix('-'));
        if path != keep && stamp.is_some_and(|it| !it.contains('-')) {
            // Another run may have removed it already.
            let _ = fs::remove_file(path);
        }
    }
}
