//! `bench ship`: from a changed line until the new version answers, in an image of 200 MB
//! and in a project with several replicas.

mod large_image;
mod project;

use std::process::{Child, Stdio};

use anyhow::{Result, bail};
use serde_json::json;
use smr_integration::Rig;

use super::hosts::say_load;

const ROUNDS: u32 = 3;

/// Runs the part that `rest` names, or both.
pub(super) fn ship(rest: &[&str]) -> Result<()> {
    super::prepare()?;
    match rest {
        [] => large_image::compare().and_then(|()| project::compare())?,
        ["image"] => large_image::compare()?,
        ["project"] => project::compare()?,
        _ => bail!("give `image`, `project` or nothing"),
    }
    say_load();
    Ok(())
}

/// The registry through which Swarm gets its images. It stops when this value is dropped.
struct Registry {
    address: String,
    process: Child,
}

impl Registry {
    /// Starts it on this host, and lets all engines use it.
    fn start(rig: &Rig, host: u32) -> Result<Self> {
        let address = format!("{}:5000", rig[host].address());
        let storage = json!({"filesystem": {"rootdirectory": rig.dir().join("registry")}});
        let config = rig.dir().join("registry.yml");
        let settings = json!({"version": 0.1, "storage": storage, "http": {"addr": address}});
        std::fs::write(&config, settings.to_string())?;
        rig.hosts().iter().try_for_each(|it| it.allow_plain_registry(&address))?;

        let mut command = rig[host].command(smr_testkit::server("docker-registry"));
        command.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { address, process: command.spawn()? })
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Returns the `docker` command for the engine of a host.
fn docker(rig: &Rig, host: u32) -> String {
    format!("docker -H unix://{}", rig[host].docker().socket().display())
}
