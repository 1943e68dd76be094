//! `cargo xtask prepare`: fills the caches of the tests on real hosts.

use std::{panic::resume_unwind, thread};

use anyhow::{Result, ensure};
use smr_integration::{
    BackupServer, DeclarativeTools, DockerVersion, compose, images, prepare_peers,
    vm::{self, Kernel, Release},
};

use crate::{apt, npm, run::say};

/// Installs packages and caches what the main flows need, because a lab has no network access.
pub(super) fn prepare_main_flows() -> Result<()> {
    ensure!(apt::is_root(), "test hosts need root");
    apt::ensure_test_tools()?;
    for recipe in images::RECIPES {
        images::prepare(recipe.name, &say)?;
    }
    DockerVersion::selected()?.programs(&say).map(drop)
}

/// Also caches the other engines, clients and servers.
pub(super) fn prepare_ci() -> Result<()> {
    prepare_main_flows()?;
    prepare_programs()
}

/// Also caches the images of real applications.
pub(super) fn prepare_long_tests() -> Result<()> {
    prepare_ci()?;
    prepare_large_images()
}

/// Caches all that any test needs, including virtual machines.
pub(crate) fn prepare() -> Result<()> {
    npm::ensure_packages()?;
    prepare_main_flows()?;
    prepare_large_images()?;
    // Tests package the binaries of releases.
    apt::ensure(&[apt::RELEASES])?;
    DeclarativeTools::get(&say)?;
    thread::scope(|scope| {
        let machines = scope.spawn(prepare_machines);
        prepare_programs().and(machines.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

fn prepare_large_images() -> Result<()> {
    images::LARGE_RECIPES.iter().try_for_each(|recipe| images::prepare(recipe.name, &say))
}

fn prepare_programs() -> Result<()> {
    BackupServer::s3_program(&say);
    for version in DockerVersion::ALL {
        version.programs(&say)?;
    }
    for version in compose::Version::ALL {
        version.program()?;
        version.buildx()?;
    }
    prepare_peers(&say)
}

fn prepare_machines() -> Result<()> {
    Kernel::get(&say)?;
    for release in [Release::Bookworm, Release::Trixie] {
        release.tree(&say)?;
    }
    vm::server::tree(&say).map(drop)
}
