//! Three servers that shut down, lose their power and boot.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use smr_integration::{Cluster, Rig, process, wait};

use crate::bench::{binary, hosts::HOSTS};

/// `TimeoutStopSec` of the unit.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// Hosts have no systemd. This tells a node that its machine is shutting down.
const SYSTEMCTL: &str = "#!/bin/sh\necho stopping\nexit 1\n";

pub(super) struct Servers<'rig> {
    pub(super) rig: &'rig Rig,
    pub(super) cluster: Cluster<'rig>,
}

impl<'rig> Servers<'rig> {
    pub(super) fn start(rig: &'rig Rig) -> Result<Self> {
        let mut cluster = Cluster::prepare_binary(rig, &binary()?, "")?;
        for host in 1..=HOSTS {
            let path = format!("{}/bin:{}", cluster[host].dir().display(), env::var("PATH")?);
            cluster.node(host).set_variable("PATH", &path);
        }

        let cluster = cluster.start()?;
        cluster.wait_voters(HOSTS as usize)?;
        Ok(Self { rig, cluster })
    }

    /// Stops the node and then the engine, as systemd does.
    pub(super) fn shut_down(&mut self, host: u32) -> Result<()> {
        let node = self.cluster.node(host);
        let systemctl = write_systemctl(node.dir())?;
        process::signal(node.pid(), "TERM")?;
        wait("the node to stop", STOP_LIMIT, || {
            if node.is_running() { Err("it runs".to_owned()) } else { Ok(()) }
        })?;
        fs::remove_file(systemctl)?;

        self.rig[host].stop_dockerd()?;
        self.cut_power(host)
    }

    /// The link goes first, because the kernel would tell the peers of each killed process.
    pub(super) fn cut_power(&mut self, host: u32) -> Result<()> {
        self.rig.cut(host)?;
        self.cluster.node(host).kill()?;
        self.rig[host].power_off()
    }

    pub(super) fn boot(&mut self, host: u32) -> Result<()> {
        self.rig.join(host)?;
        self.rig[host].start_dockerd()?;
        self.cluster.node(host).restart()?;
        self.cluster.wait_ready()
    }
}

fn write_systemctl(node_dir: &Path) -> Result<PathBuf> {
    let file = node_dir.join("bin/systemctl");
    fs::write(&file, SYSTEMCTL)?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
    Ok(file)
}
