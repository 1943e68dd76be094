//! The loads of the `http` benchmark, and the client that sends them.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};

use super::{Proxy, TLS_HOST};
use crate::{
    bench::traffic::{CONNECTIONS, command},
    run::output,
};

/// HTTPS requests for one path, one at a time on each connection.
pub(super) struct Load {
    pub(super) name: &'static str,
    is_http2: bool,
    path: &'static str,
}

pub(super) const LOADS: [Load; 3] = [
    Load { name: "HTTP/1.1", is_http2: false, path: "/" },
    Load { name: "HTTP/2", is_http2: true, path: "/" },
    Load { name: "HTTP/2, 1 MB", is_http2: true, path: "/large" },
];

impl Load {
    pub(super) fn is_small(&self) -> bool {
        self.path == "/"
    }

    /// Returns the latency of each request. Fails if any request failed.
    pub(super) fn run(&self, dir: &Path, proxy: &Proxy, seconds: u32) -> Result<Vec<Duration>> {
        let (origin, port) = (format!("https://{TLS_HOST}"), proxy.https_port);
        let log = dir.join("requests.tsv");
        fs::write(&log, "")?;
        let mut h2load = command(proxy.client, "h2load");
        h2load.args(["--clients", CONNECTIONS, "--duration", &seconds.to_string()]);
        h2load.args((!self.is_http2).then_some("--h1")).arg("--log-file").arg(&log);
        h2load.args(["--tls13-ciphers", "TLS_AES_128_GCM_SHA256"]);
        h2load.args(["--connect-to", &format!("{}:{port}", proxy.address), &(origin + self.path)]);
        let report = output(&mut h2load)?;
        let is_http2 = report.contains("Application protocol: h2");
        let is_clean = report.contains(" 0 failed, 0 errored, 0 timeout");
        ensure!(is_clean && is_http2 == self.is_http2, "unexpected report:\n{report}");
        latencies(&fs::read_to_string(log)?)
    }
}

/// Parses lines of start time, status and microseconds.
fn latencies(log: &str) -> Result<Vec<Duration>> {
    ensure!(!log.is_empty(), "no request was answered");
    let parse = |line: &str| {
        let micros = line.split_once("\t200\t").and_then(|it| it.1.parse().ok());
        micros.map(Duration::from_micros).with_context(|| format!("a request failed: {line}"))
    };
    log.lines().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_with_failed_requests_is_not_a_result() {
        assert_eq!(latencies("1\t200\t70\n").unwrap(), [Duration::from_micros(70)]);
        assert!(latencies("1\t200\t70\n2\t502\t200\n").is_err());
        assert!(latencies("").is_err());
    }
}
