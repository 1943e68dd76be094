//! A firewalld for one lab, with its own configuration and D-Bus. The machine's are not touched.

use std::{fs, process::Child, time::Duration};

use anyhow::{Context as _, Result, ensure};

use crate::{Lab, wait};

/// The variable that selects the system bus for firewalld, its client and dockerd.
pub(crate) const BUS_VARIABLE: &str = "DBUS_SYSTEM_BUS_ADDRESS";

const START: Duration = Duration::from_mins(2);

/// Returns the address of the lab's bus, which exists only while its firewalld runs.
pub(crate) fn bus_address(lab: &Lab) -> String {
    format!("unix:path={}/dbus.sock", lab.dir().display())
}

/// A running firewalld. Dropping it kills the daemon and leaves its rules.
pub struct Firewalld<'lab> {
    lab: &'lab Lab,
    daemons: Vec<Child>,
}

impl<'lab> Firewalld<'lab> {
    /// Returns whether the machine has firewalld. `xtask` does not install it, because the package
    /// starts a firewall on the machine itself.
    pub fn is_installed() -> bool {
        crate::lab::on_path("firewalld")
    }

    /// Starts firewalld with only the cluster's ports open, and restarts the engine so that it
    /// registers its bridges.
    pub fn start(lab: &'lab Lab) -> Result<Self> {
        let mut firewalld = Self { lab, daemons: Vec::new() };
        let (bus, config) = (lab.dir().join("dbus.conf"), lab.dir().join("firewalld"));
        let text = format!(
            "<busconfig><listen>{}</listen><policy context='default'><allow own='*'/>\
             <allow send_destination='*'/><allow receive_sender='*'/></policy></busconfig>",
            bus_address(lab)
        );
        fs::write(&bus, text)?;
        fs::create_dir(&config)?;
        // Kernel modules are shared with the machine, so firewalld must not unload them.
        fs::write(config.join("firewalld.conf"), "DefaultZone=public\nCleanupModulesOnExit=no\n")?;
        lab.stop_dockerd()?;
        let mut daemon = lab.command("dbus-daemon");
        daemon.args(["--nofork", "--config-file"]).arg(bus);
        firewalld.daemons.push(daemon.spawn().context("cannot run dbus-daemon")?);
        wait("the bus", START, || {
            fs::metadata(lab.dir().join("dbus.sock")).map_err(|error| error.to_string())
        })?;
        let script = "mount -t tmpfs tmpfs /run && exec firewalld --nofork --nopid --system-config \"$0\" \
                      --log-target file --log-file \"$0.log\"";
        let mut daemon = lab.command("unshare");
        daemon
            .args(["--mount", "sh", "-c", script])
            .arg(config)
            .env(BUS_VARIABLE, bus_address(lab));
        firewalld.daemons.push(daemon.spawn().context("cannot run firewalld")?);
        wait("firewalld", START, || {
            firewalld.run("firewall-cmd --state").map_err(|it| it.to_string())
        })?;
        firewalld.run(
            "firewall-cmd --permanent --add-port=1443/tcp --add-port=9212/tcp --add-port=51820/udp && \
             firewall-cmd --reload",
        )?;
        lab.start_dockerd()?;
        Ok(firewalld)
    }

    /// Runs a shell command in which `firewall-cmd` talks to this daemon, and returns its output.
    pub fn run(&self, script: &str) -> Result<String> {
        let mut shell = self.lab.command("sh");
        let output =
            shell.args(["-c", script]).env(BUS_VARIABLE, bus_address(self.lab)).output()?;
        ensure!(output.status.success(), "`{script}` failed: {output:?}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Firewalld<'_> {
    fn drop(&mut self) {
        for daemon in self.daemons.iter_mut().rev() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}
