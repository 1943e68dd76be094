//! A firewalld for one lab, with its own configuration and D-Bus. The machine's are not touched.

use std::{
    fs,
    process::{Child, Command},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{DebianPackage, Lab, wait};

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
    /// Returns a command in whose `/usr` the unpacked packages fill in what the machine lacks.
    fn command(&self, program: &str) -> Result<Command> {
        let script = r#"mount -t overlay -o "lowerdir=/usr:$0/usr" overlay /usr && mount -t tmpfs tmpfs /run && exec "$@""#;
        let mut command = self.lab.command("unshare");
        command
            .args(["--mount", "sh", "-c", script])
            .arg(DebianPackage::FIREWALLD.tree(&|_| ())?)
            .arg(program);
        command.env(BUS_VARIABLE, bus_address(self.lab));
        // Unpacked modules have no bytecode, and that `/usr` is read-only.
        command.env("PYTHONPYCACHEPREFIX", self.lab.dir().join("pycache"));
        Ok(command)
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
        let mut daemon = firewalld.command("dbus-daemon")?;
        daemon.args(["--nofork", "--config-file"]).arg(bus);
        firewalld.daemons.push(daemon.spawn().context("cannot run dbus-daemon")?);
        wait("the bus", START, || {
            fs::metadata(lab.dir().join("dbus.sock")).map_err(|error| error.to_string())
        })?;
        let mut daemon = firewalld.command("firewalld")?;
        daemon.args(["--nofork", "--nopid", "--system-config"]).arg(&config);
        daemon.args(["--log-target", "file", "--log-file"]).arg(config.with_extension("log"));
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
        let output = self.command("sh")?.args(["-c", script]).output()?;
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
