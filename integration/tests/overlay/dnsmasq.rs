//! A host resolver with a single rule.

use std::process::{Child, Stdio};

use smr_integration::Rig;

/// A dnsmasq process on host 1.
pub(crate) struct Dnsmasq(Child);

impl Dnsmasq {
    pub(crate) fn start(rig: &Rig, port: u16, rule: &str) -> Self {
        let mut command = rig[1].command("dnsmasq");
        command.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]);
        command.args(["--bind-interfaces", "--listen-address=10.77.0.1", "--user=root"]);
        command.args([&format!("--port={port}"), rule]).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for Dnsmasq {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
