//! OpenTofu with its Docker provider from conda-forge, and Ansible with `community.docker` from PyPI.

use std::{path::PathBuf, process::Command};

use anyhow::Result;

use crate::{cache::cached_build, packages::run};

const CONDA_PACKAGES: [&str; 4] =
    ["opentofu=1.11.5", "terraform-provider-docker=4.2.0", "python=3.13", "pip"];
/// `ansible` has the collection, whose modules for Swarm need the other two.
const PYTHON_PACKAGES: [&str; 3] = ["ansible==14.5.0", "docker", "jsondiff"];

/// The directory in which the tools are installed.
#[derive(Debug, Clone)]
pub struct DeclarativeTools(PathBuf);

impl DeclarativeTools {
    /// Installs the tools unless they are cached. Returns `None` if that needs `micromamba`, and it is missing.
    pub fn get(progress: &dyn Fn(&str)) -> Result<Option<Self>> {
        if run(Command::new("micromamba").arg("--version")).is_err() {
            return Ok(None);
        }

        let recipe = format!("{CONDA_PACKAGES:?} {PYTHON_PACKAGES:?}");
        let tree =
            cached_build("declarative", &recipe, "OpenTofu and Ansible", progress, |tree| {
                let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"];
                run(Command::new("micromamba").args(create).arg(tree).args(CONDA_PACKAGES))?;

                let install = ["-m", "pip", "install", "--quiet", "--no-compile"];
                run(Command::new(tree.join("bin/python")).args(install).args(PYTHON_PACKAGES))
                    .map(drop)
            })?;
        Ok(Some(Self(tree)))
    }

    /// Returns the path of `tofu`.
    pub fn tofu(&self) -> PathBuf {
        self.0.join("bin/tofu")
    }

    /// Returns the directory for `tofu init -plugin-dir`.
    pub fn providers(&self) -> PathBuf {
        self.0.join("plugins")
    }

    /// Returns the Python that has Ansible. Its scripts name the directory before it was renamed, so
    /// run it as `python -m ansible`.
    pub fn python(&self) -> PathBuf {
        self.0.join("bin/python")
    }
}
