//! Pebble, the ACME test server of Let's Encrypt, with a mock DNS server that resolves every name
//! to one address. Pebble uses no other resolver, so validation never leaves the test's network.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{Launcher, free_port, packages::run, ready::tail, wait};

const PROGRAMS: &[&str] = &["pebble", "pebble-challtestsrv", "openssl", "curl"];
/// The startup timeout. Pebble generates RSA keys first, which takes seconds on a busy machine.
const START: Duration = Duration::from_secs(60);

/// The settings of a [`Pebble`].
#[derive(Debug, Clone)]
pub struct PebbleOptions {
    /// The address that the servers listen on.
    pub listen: Ipv4Addr,
    /// The port of the mock DNS server; a free one if `None`. Use 53 to make it a host's resolver.
    pub dns_port: Option<u16>,
    /// The DNS server to ask instead of the mock.
    pub resolver: Option<String>,
    /// The address that every name resolves to.
    pub default_address: Ipv4Addr,
    /// The port that HTTP-01 validation connects to.
    pub http_port: u16,
    /// The port that TLS-ALPN-01 validation connects to.
    pub tls_port: u16,
    /// The lifetime of issued certificates.
    pub lifetime: Duration,
    /// Names for which orders are refused.
    pub blocked: Vec<String>,
    /// The key ID and base64url key that new accounts must be bound to.
    pub external_account: Option<(String, String)>,
}

impl PebbleOptions {
    /// Returns the settings for a server on loopback that validates against these loopback ports.
    pub fn loopback(http_port: u16, tls_port: u16) -> Self {
        Self {
            listen: Ipv4Addr::LOCALHOST,
            dns_port: None,
            resolver: None,
            default_address: Ipv4Addr::LOCALHOST,
            http_port,
            tls_port,
            lifetime: Duration::from_hours(90 * 24),
            blocked: Vec::new(),
            external_account: None,
        }
    }
}

/// A running ACME server and its DNS server, killed on drop.
pub struct Pebble<'l> {
    dir: PathBuf,
    launch: &'l Launcher<'l>,
    directory: String,
    management: String,
    dns_management: String,
    children: Vec<Child>,
}

impl<'l> Pebble<'l> {
    /// Starts the servers with their files in `dir`. If a binary is missing, prints the reason and
    /// returns `None`, or panics with `SMR_LAB=required`.
    ///
    /// # Panics
    /// If the servers fail to start although the prerequisites are met.
    pub fn require(dir: &Path, launch: &'l Launcher<'l>, options: &PebbleOptions) -> Option<Self> {
        if !smr_testkit::require_programs(PROGRAMS) {
            return None;
        }
        let started = Self::start(&dir.join("pebble"), launch, options);
        Some(started.unwrap_or_else(|error| panic!("no ACME server: {error:#}")))
    }

    fn start(dir: &Path, launch: &'l Launcher<'l>, options: &PebbleOptions) -> Result<Self> {
        fs::create_dir_all(dir)?;
        create_server_certificate(dir, options.listen)?;
        let dns = options.dns_port.map_or_else(free_port, Ok)?;
        let [acme, management, dns, dns_management] =
            [free_port()?, free_port()?, dns, free_port()?]
                .map(|port| format!("{}:{port}", options.listen));
        let keys = options.external_account.iter().map(|(id, key)| (id.clone(), json!(key)));
        let config = json!({"pebble": {
            "listenAddress": acme,
            "managementListenAddress": management,
            "certificate": dir.join("server.crt"),
            "privateKey": dir.join("server.key"),
            "httpPort": options.http_port,
            "tlsPort": options.tls_port,
            "certificateValidityPeriod": options.lifetime.as_secs(),
            "domainBlocklist": options.blocked,
            "externalAccountBindingRequired": options.external_account.is_some(),
            "externalAccountMACKeys": Value::Object(keys.collect()),
        }});
        fs::write(dir.join("config.json"), config.to_string())?;
        let mut pebble = Self {
            dir: dir.to_owned(),
            launch,
            directory: format!("https://{acme}/dir"),
            management: format!("https://{management}"),
            dns_management: format!("http://{dns_management}"),
            children: Vec::new(),
        };
        pebble.spawn(
            launch("pebble-challtestsrv")
                .args(["-dns01", &dns, "-management", &dns_management])
                .args(["-defaultIPv4", &options.default_address.to_string()])
                .args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]),
        )?;
        pebble.spawn(
            launch("pebble")
                .args(["-dnsserver", options.resolver.as_ref().unwrap_or(&dns), "-config"])
                .arg(dir.join("config.json"))
                // By default, pebble delays validations, rejects nonces and reuses authorizations
                // at random.
                .env("PEBBLE_VA_NOSLEEP", "1")
                .env("PEBBLE_WFE_NONCEREJECT", "0")
                .env("PEBBLE_AUTHZREUSE", "0"),
        )?;
        let answered = wait("pebble to answer", START, || {
            let answer = pebble.curl(&[&pebble.directory]).and_then(|_| pebble.root());
            let answer = answer.and_then(|_| pebble.set_default_address(options.default_address));
            answer.map_err(|error| format!("{error:#}"))
        });
        answered.with_context(|| tail(&dir.join("log")))?;
        Ok(pebble)
    }

    fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let log = fs::File::options().create(true).append(true).open(self.dir.join("log"))?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        self.children.push(child.context("cannot run pebble")?);
        Ok(())
    }

    /// Returns the URL of the ACME directory.
    pub fn directory(&self) -> &str {
        &self.directory
    }

    /// Returns the PEM file of the CA that signed the server's own TLS certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca.crt")
    }

    /// Returns the PEM root of the certificates that the server issues.
    pub fn root(&self) -> Result<String> {
        self.curl(&[&format!("{}/roots/0", self.management)])
    }

    /// Returns the URL of the DNS server's management API, for `set-txt` and `clear-txt`.
    pub fn dns_management(&self) -> &str {
        &self.dns_management
    }

    /// Makes every name resolve to `address`.
    pub fn set_default_address(&self, address: Ipv4Addr) -> Result<()> {
        self.change_dns("set-default-ipv4", &json!({"ip": address.to_string()}))
    }

    /// Adds a TXT record. `name` ends with a dot.
    pub fn set_txt(&self, name: &str, value: &str) -> Result<()> {
        self.change_dns("set-txt", &json!({"host": name, "value": value}))
    }

    /// Returns the log of both servers.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Returns the number of orders that the server has accepted.
    pub fn orders(&self) -> Result<usize> {
        Ok(fs::read_to_string(self.dir.join("log"))?.matches("Added order ").count())
    }

    fn change_dns(&self, action: &str, body: &Value) -> Result<()> {
        let url = format!("{}/{action}", self.dns_management);
        self.curl(&["--data", &body.to_string(), &url]).map(drop)
    }

    fn curl(&self, arguments: &[&str]) -> Result<String> {
        run((self.launch)("curl")
            .args(["-fsS", "--max-time", "10", "--noproxy", "*", "--cacert"])
            .arg(self.ca_file())
            .args(arguments))
    }
}

impl Drop for Pebble<'_> {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Writes `ca.crt`, and `server.crt` and `server.key` for `address`.
fn create_server_certificate(dir: &Path, address: Ipv4Addr) -> Result<()> {
    let request = |name: &str| {
        let mut command = Command::new("openssl");
        command
            .current_dir(dir)
            .args(["req", "-x509", "-nodes", "-days", "30", "-newkey", "ec"])
            .args(["-pkeyopt", "ec_paramgen_curve:P-256", "-subj", &format!("/CN=pebble {name}")])
            .args(["-keyout", &format!("{name}.key"), "-out", &format!("{name}.crt")]);
        command
    };
    run(&mut request("ca"))?;
    run(request("server")
        .args(["-CA", "ca.crt", "-CAkey", "ca.key"])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-addext", &format!("subjectAltName=IP:{address}")]))
    .map(drop)
}
