//! What the network benchmarks share: alternating rounds, the nginx backend, and
//! clients and servers in the network namespaces of a rig.

use std::{
    ffi::OsStr,
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use smr_integration::{CurrentProgram, Rig, wait};

use crate::run::output;

/// Timeout for a server to answer its first request, and for any single read.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Concurrent connections of a load.
pub(super) const CONNECTIONS: &str = "32";

/// The backend answers with the client's address, or at `/large` with a file of 1 MB. It logs nothing
/// and never closes a connection.
const NGINX: &str = "user www-data;
worker_processes 1;
pid /run/nginx.pid;
events { worker_connections 4096; }
http {
  access_log off;
  keepalive_requests 1000000000;
  server {
    listen 80 backlog=4096;
    location / { return 200 $remote_addr; }
    location /large { root /; sendfile on; }
  }
}
";

/// The length and number of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rounds {
    pub(super) seconds: u32,
    pub(super) count: u32,
}

impl Rounds {
    /// Parses `[SECONDS [ROUNDS]]`.
    pub(super) fn parse(words: &[&str]) -> Result<Self> {
        ensure!(words.len() <= 2, "too many arguments; expected `[SECONDS [ROUNDS]]`");
        let number = |index: usize, default: u32| match words.get(index) {
            None => Ok(default),
            Some(word) => (word.parse().ok())
                .filter(|number| (1..=60).contains(number))
                .with_context(|| format!("`{word}` is not a number from 1 to 60")),
        };
        Ok(Self { seconds: number(0, 1)?, count: number(1, 7)? })
    }

    /// Returns each subject's measurements. Subjects take turns, so that other load on the machine
    /// affects them equally.
    pub(super) fn samples<T, S>(
        self,
        subjects: &[T],
        mut measure: impl FnMut(&T) -> Result<S>,
    ) -> Result<Vec<Vec<S>>> {
        let mut samples: Vec<_> = subjects.iter().map(|_| Vec::new()).collect();
        for _ in 0..self.count {
            for (subject, samples) in subjects.iter().zip(&mut samples) {
                samples.push(measure(subject)?);
            }
        }
        Ok(samples)
    }
}

/// Returns the definition of one nginx replica on a host, listening on port 80. `extra` is
/// appended to its `spec`.
pub(super) fn nginx(rig: &Rig, host: u32, name: &str, extra: &str) -> Result<String> {
    rig[host].image("nginx")?;
    let config = rig[host].dir().join("nginx.conf");
    fs::write(&config, NGINX)?;
    let large = rig[host].dir().join("large");
    fs::write(&large, vec![b'x'; 1_000_000])?;
    Ok(format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: bench, name: {name}}}\n\
         spec:\n  image: smr-examples/nginx\n  tag: '1'\n  \
         placement: {{constraints: ['node.name==n{host}']}}\n  \
         volumes: [{{type: bind, hostPath: '{}', mountPoint: /etc/nginx/nginx.conf, readOnly: true}}, \
         {{type: bind, hostPath: '{}', mountPoint: /large, readOnly: true}}]\n  \
         {extra}\n",
        config.display(),
        large.display()
    ))
}

/// Returns the address of a container on one of its networks.
pub(super) fn address(rig: &Rig, host: u32, container: &str, network: &str) -> Result<String> {
    let details = rig[host].docker().inspect(container)?;
    let address = details["NetworkSettings"]["Networks"][network]["IPAddress"].as_str();
    Ok(address.with_context(|| format!("`{container}` is not on `{network}`"))?.to_owned())
}

/// Builds a command that runs in the network namespace of the process `namespace`, and is killed
/// when the spawning thread exits.
pub(super) fn command(namespace: u32, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{namespace}/ns/net"));
    command.args(["--", "setpriv", "--pdeathsig", "KILL", "--"]).arg(program).stdin(Stdio::null());
    // A machine's OpenSSL settings may prefer P-384, which is so slow that it would hide every
    // other cost of a handshake. OpenSSL's default is X25519, as in browsers.
    command.env("OPENSSL_CONF", "/dev/null");
    command
}

/// Waits until `curl` with these arguments gets a successful response, and returns its body.
pub(super) fn first_response(client: u32, arguments: &[&str]) -> Result<String> {
    wait(&format!("a response to `curl {}`", arguments.join(" ")), PATIENCE, || {
        let mut curl = command(client, "curl");
        curl.args(["-sS", "--fail", "--noproxy", "*", "--max-time", "2"]).args(arguments);
        output(&mut curl).map_err(|error| format!("{error:#}"))
    })
}

/// Returns the TCP throughput in Gbit/s, from the namespace `client` to an address of the namespace `server`.
pub(super) fn iperf(
    rig: &Rig,
    client: u32,
    (server, address): (u32, SocketAddr),
    streams: u32,
    seconds: u32,
) -> Result<f64> {
    let port = address.port().to_string();
    let mut listener = command(server, smr_testkit::server("iperf3"));
    let _server =
        Server::start(listener.args(["--server", "--port", &port]), &rig.dir().join("iperf3.log"))?;
    wait("iperf3 to listen", PATIENCE, || {
        let sockets = output(command(server, "ss").args(["-Hltn", &format!("sport = :{port}")]));
        let sockets = sockets.map_err(|error| format!("{error:#}"))?;
        if sockets.is_empty() { Err("no socket".to_owned()) } else { Ok(()) }
    })?;
    let mut client = command(client, smr_testkit::server("iperf3"));
    client.args(["--client", &address.ip().to_string(), "--port", &port, "--json"]);
    client.args(["--time", &seconds.to_string(), "--parallel", &streams.to_string()]);
    let report: Value =
        serde_json::from_slice(&client.args(["--connect-timeout", "10000"]).output()?.stdout)?;
    let bits = report["end"]["sum_received"]["bits_per_second"].as_f64();
    Ok(bits.with_context(|| format!("iperf3 to {address}: {}", report["error"]))? / 1e9)
}

/// A server process. Dropping it kills it.
pub(super) struct Server(Child);

impl Server {
    /// Starts a server that writes its output to `log`.
    pub(super) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log)?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        child.map(Self).with_context(|| format!("cannot run {command:?}"))
    }

    /// Starts HAProxy with one thread. `sections` follows the defaults in its configuration.
    pub(super) fn haproxy(
        namespace: u32,
        config: &Path,
        max_connections: usize,
        sections: &str,
    ) -> Result<Self> {
        let text = format!(
            "global\n nbthread 1\n maxconn {max_connections}\n\
             defaults\n timeout connect 10s\n timeout client 10m\n timeout server 10m\n{sections}"
        );
        fs::write(config, text)?;
        let program = CurrentProgram::HAPROXY.program()?;
        output(command(namespace, &program).args(["-c", "-f"]).arg(config))?;
        let mut haproxy = command(namespace, &program);
        Self::start(haproxy.args(["-db", "-f"]).arg(config), &config.with_extension("log"))
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Ignore errors: it may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_take_turns() {
        let (mut values, rounds) = (1.., Rounds::parse(&["1", "2"]).unwrap());
        let samples = rounds.samples(&["a", "b"], |_| Ok(values.next().unwrap())).unwrap();
        assert_eq!(samples, [[1, 3], [2, 4]]);
        assert!(Rounds::parse(&["1", "0"]).is_err());
    }
}
