//! The loads of the `http` benchmark, and the clients that send them.

use std::{fs, path::Path};

use anyhow::{Context, Result, bail, ensure};

use super::{Proxy, TLS_HOST};
use crate::{
    bench::traffic::{CONNECTIONS, command},
    run::output,
};

const CIPHER: &str = "TLS_AES_128_GCM_SHA256";
/// A machine's OpenSSL may prefer P-384, whose few handshakes would take a tenth of a round.
const KEY_EXCHANGE: &str = "X25519";

/// What Chrome sends when a visitor with a session follows a link.
const BROWSER_HEADERS: [&str; 14] = [
    r#"sec-ch-ua: "Chromium";v="156", "Not(A:Brand";v="24""#,
    "sec-ch-ua-mobile: ?0",
    r#"sec-ch-ua-platform: "Linux""#,
    "Upgrade-Insecure-Requests: 1",
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36",
    "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    "Sec-Fetch-Site: same-origin",
    "Sec-Fetch-Mode: navigate",
    "Sec-Fetch-User: ?1",
    "Sec-Fetch-Dest: document",
    "Referer: https://tls.test/products?page=2",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Accept-Language: en-US,en;q=0.9",
    "Cookie: session=6f1c2a9e4b7d80355e21c9a0d4f3b768; theme=dark; consent=necessary",
];

fn header_arguments() -> impl Iterator<Item = &'static str> {
    BROWSER_HEADERS.into_iter().flat_map(|header| ["--header", header])
}

/// HTTPS requests for one path, one at a time on each connection.
pub(super) struct Load {
    pub(super) name: &'static str,
    client: Client,
    path: &'static str,
}

/// A client's pace decides how many requests a proxy handles per wake-up, and so their cost.
enum Client {
    Wrk,
    H2load { is_http2: bool },
}

pub(super) const LOADS: [Load; 4] = [
    Load { name: "HTTP/1.1, wrk", client: Client::Wrk, path: "/" },
    Load { name: "HTTP/1.1", client: Client::H2load { is_http2: false }, path: "/" },
    Load { name: "HTTP/2", client: Client::H2load { is_http2: true }, path: "/" },
    Load { name: "HTTP/2, 1 MB", client: Client::H2load { is_http2: true }, path: "/large" },
];

/// What a client measured.
#[derive(Debug, PartialEq)]
pub(super) struct Responses {
    pub(super) count: f64,
    pub(super) seconds: f64,
    pub(super) p99_micros: f64,
}

impl Load {
    pub(super) fn is_small(&self) -> bool {
        self.path == "/"
    }

    /// Fails if any request failed.
    pub(super) fn run(&self, dir: &Path, proxy: &Proxy, seconds: u32) -> Result<Responses> {
        let url = format!("https://{TLS_HOST}{}", self.path);
        match self.client {
            Client::Wrk => wrk(dir, proxy, &url, seconds),
            Client::H2load { is_http2 } => h2load(dir, proxy, &url, seconds, is_http2),
        }
    }
}

fn h2load(dir: &Path, proxy: &Proxy, url: &str, seconds: u32, is_http2: bool) -> Result<Responses> {
    let log = dir.join("requests.tsv");
    fs::write(&log, "")?;
    let mut h2load = command(proxy.client, "h2load");
    h2load.args(["--clients", CONNECTIONS, "--duration", &seconds.to_string()]);
    h2load.args((!is_http2).then_some("--h1")).arg("--log-file").arg(&log);
    h2load.args(["--tls13-ciphers", CIPHER, "--groups", KEY_EXCHANGE]).args(header_arguments());
    h2load.args(["--connect-to", &format!("{}:{}", proxy.address, proxy.https_port), url]);
    let report = output(&mut h2load)?;
    let used_http2 = report.contains("Application protocol: h2");
    let is_clean = report.contains(" 0 failed, 0 errored, 0 timeout");
    ensure!(is_clean && used_http2 == is_http2, "unexpected report:\n{report}");
    parse_h2load(&fs::read_to_string(log)?, seconds)
}

/// Parses lines of start time, status and microseconds.
fn parse_h2load(log: &str, seconds: u32) -> Result<Responses> {
    let parse = |line: &str| {
        let micros = line.split_once("\t200\t").and_then(|it| it.1.parse().ok());
        micros.with_context(|| format!("a request failed: {line}"))
    };
    let mut micros = log.lines().map(parse).collect::<Result<Vec<f64>>>()?;
    micros.sort_by(f64::total_cmp);
    let p99_micros = *micros.get(micros.len() * 99 / 100).context("no request was answered")?;
    Ok(Responses { count: micros.len() as f64, seconds: seconds.into(), p99_micros })
}

fn wrk(dir: &Path, proxy: &Proxy, url: &str, seconds: u32) -> Result<Responses> {
    // `wrk` has no flags for the address, the cipher, or a report without units.
    let (script, openssl) = (dir.join("wrk.lua"), dir.join("openssl.cnf"));
    let Proxy { address, https_port, .. } = proxy;
    let lua = format!(
        "function wrk.resolve() wrk.addrs = wrk.lookup('{address}', '{https_port}') end
         function done(summary, latency)
           local errors = 0
           for _, count in pairs(summary.errors) do errors = errors + count end
           print(errors, summary.requests, summary.duration / 1e6, latency:percentile(99))
         end"
    );
    fs::write(&script, lua)?;
    let sections = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = tls";
    fs::write(
        &openssl,
        format!("{sections}\n[tls]\nCiphersuites = {CIPHER}\nGroups = {KEY_EXCHANGE}\n"),
    )?;
    let mut wrk = command(proxy.client, "wrk");
    wrk.args(["--threads", "1", "--connections", CONNECTIONS, "--duration", &seconds.to_string()]);
    wrk.args(header_arguments());
    parse_wrk(&output(wrk.env("OPENSSL_CONF", openssl).arg("--script").arg(script).arg(url))?)
}

/// Parses the last line, which the script prints.
fn parse_wrk(report: &str) -> Result<Responses> {
    let fields = report.lines().last().unwrap_or_default().split('\t');
    match fields.map_while(|it| it.parse().ok()).collect::<Vec<f64>>()[..] {
        [0.0, count @ (1.0..), seconds, p99_micros] => Ok(Responses { count, seconds, p99_micros }),
        _ => bail!("unexpected report:\n{report}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_with_failed_requests_is_not_a_result() {
        let one = Responses { count: 1.0, seconds: 2.0, p99_micros: 70.0 };
        assert_eq!(parse_h2load("1\t200\t70\n", 2).unwrap(), one);
        assert!(parse_h2load("1\t200\t70\n2\t502\t200\n", 2).is_err());
        assert!(parse_h2load("", 2).is_err());
        assert_eq!(parse_wrk("Running\n0\t1\t2\t70\n").unwrap(), one);
        assert!(parse_wrk("1\t1\t2\t70\n").is_err());
        assert!(parse_wrk("0\t0\t2\t0\n").is_err());
    }
}
