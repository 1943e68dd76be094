//! `cargo xtask prepare`: fills the caches of the tests on real hosts.

use std::thread;

use anyhow::Result;
use smr_integration::{
    DockerVersion, compose, images,
    vm::{Kernel, Release},
};

use crate::{apt, run::say};

/// Installs packages and caches images, engines and kernels, because a lab has no network access.
pub(crate) fn prepare() -> Result<()> {
    apt::ensure(&[apt::ENGINE, apt::OTHER_ENGINES, apt::TESTS])?;
    if !apt::is_root() {
        return Ok(());
    }
    for recipe in images::RECIPES {
        images::prepare(recipe.name, &say)?;
    }
    smr_integration::BackupServer::s3_program(&say);
    // Download concurrently, since each mostly waits for the mirror.
    thread::scope(|scope| {
        for version in DockerVersion::ALL {
            scope.spawn(move || {
                if let Err(error) = version.programs(&say) {
                    say(&format!("warning: no Docker {version} for tests: {error:#}"));
                }
            });
        }
    });
    // Only warn: the tests that need these report their absence.
    for version in compose::Version::ALL {
        if let Err(error) = version.program() {
            say(&format!("warning: no Docker Compose to compare with: {error:#}"));
        }
    }
    if let Err(error) = Kernel::get(&say) {
        say(&format!("warning: no kernel for virtual machines: {error:#}"));
    }
    for release in [Release::Bookworm, Release::Trixie] {
        if let Err(error) = release.tree(&say) {
            say(&format!("warning: no Debian {} for tests: {error:#}", release.suite()));
        }
    }
    if let Err(error) = smr_integration::vm::server::tree(&say) {
        say(&format!("warning: no server without Docker for tests: {error:#}"));
    }
    Ok(())
}
