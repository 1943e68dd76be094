//! Starts the proxies that the node's is compared with, on its host and in front of its replica.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use serde_json::json;
use smr_integration::{CondaPackage, CurrentProgram, Rig, program_version};

use super::{BACKEND, Kind, PLAIN_HOST, Proxy, TLS_HOST};
use crate::{
    bench::traffic::{self, Server, command},
    run::output,
};

/// Returns the peers, HAProxy first. They run until their servers are dropped.
pub(super) fn start(rig: &Rig, node: &Proxy) -> Result<(Vec<Proxy>, Vec<Server>)> {
    let (certificate, key) = &create_certificate(rig.dir())?;
    let backend = &traffic::address(rig, 1, BACKEND, "bridge")?;
    let peer = |name, version: String, kind, first_port: u16, server: Server| {
        let (name, pid) = (format!("{name} {version}"), server.pid());
        let (http_port, https_port) = (first_port + 80, first_port + 443);
        (Proxy { name, kind, pid, http_port, https_port, ..node.clone() }, server)
    };
    let haproxy = program_version(&CurrentProgram::HAPROXY.program()?, "-v")?;
    let nginx = program_version(&CurrentProgram::NGINX.program()?, "-v")?;
    let traefik = program_version(&CondaPackage::TRAEFIK.program()?, "version")?;
    let caddy = program_version(&CurrentProgram::CADDY.program()?, "version")?;
    let peers = [
        peer("HAProxy", haproxy, Kind::InC, 8000, start_haproxy(rig, backend, certificate)?),
        peer("nginx", nginx, Kind::InC, 9000, start_nginx(rig, backend, certificate, key)?),
        peer("Traefik", traefik, Kind::InGo, 11000, start_traefik(rig, backend, certificate, key)?),
        peer("Caddy", caddy, Kind::InGo, 12000, start_caddy(rig, backend, certificate, key)?),
    ];
    Ok(peers.into_iter().unzip())
}

/// Creates a certificate with an ECDSA P-256 key, as the cluster's authority does. Returns the
/// paths of the certificate and the key, which is where HAProxy looks for it.
fn create_certificate(dir: &Path) -> Result<(PathBuf, PathBuf)> {
    let (certificate, key) = (dir.join("peers.pem"), dir.join("peers.pem.key"));
    let names = format!("subjectAltName=DNS:{TLS_HOST}");
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]);
    openssl.args(["-nodes", "-subj", "/CN=bench", "-addext", &names]);
    output(openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key))?;
    Ok((certificate, key))
}

/// Starts HAProxy with the work that the others do by default: it routes by host name, adds
/// `X-Forwarded-For` and shares backend connections among clients.
fn start_haproxy(rig: &Rig, backend: &str, certificate: &Path) -> Result<Server> {
    let sections = format!(
        " mode http\n option forwardfor\n http-reuse always\n\
         frontend all\n bind :8080\n bind :8443 ssl crt {} alpn h2,http/1.1\n \
         use_backend web if {{ req.hdr(host),field(1,:) {PLAIN_HOST} {TLS_HOST} }}\n\
         backend web\n server web {backend}:80\n",
        certificate.display()
    );
    Server::haproxy(rig[1].namespace(), &rig.dir().join("haproxy.cfg"), 1024, &sections)
}

/// Starts nginx as one process that does the same, and like the others never spools to disk.
fn start_nginx(rig: &Rig, backend: &str, certificate: &Path, key: &Path) -> Result<Server> {
    let (dir, certificate, key) = (rig.dir().display(), certificate.display(), key.display());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = kinds.map(|kind| format!("{kind}_temp_path {dir}/{kind};")).join(" ");
    let text = format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; error_log stderr; events {{}}\n\
         http {{\n {temporary}\n access_log off; keepalive_requests 1000000000;\n \
         upstream web {{ server {backend}:80; keepalive 64; keepalive_requests 1000000000; }}\n \
         server {{\n  listen 9080; listen 9443 ssl; http2 on; server_name {PLAIN_HOST} {TLS_HOST};\n  \
         ssl_certificate {certificate}; ssl_certificate_key {key}; ssl_protocols TLSv1.3;\n  \
         location / {{\n   proxy_pass http://web; proxy_http_version 1.1; proxy_max_temp_file_size 0;\n   \
         proxy_set_header Connection ''; proxy_set_header Host $host;\n   \
         proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n  }}\n }}\n}}\n"
    );
    let config = rig.dir().join("proxy.conf");
    fs::write(&config, text)?;
    let mut nginx = command(rig[1].namespace(), CurrentProgram::NGINX.program()?);
    Server::start(nginx.args(["-e", "stderr", "-c"]).arg(&config), &config.with_extension("log"))
}

fn start_traefik(rig: &Rig, backend: &str, certificate: &Path, key: &Path) -> Result<Server> {
    let settings = json!({
        "http": {
            "routers": {
                "plain": {"rule": format!("Host(`{PLAIN_HOST}`)"), "service": "web"},
                "tls": {"rule": format!("Host(`{TLS_HOST}`)"), "service": "web", "tls": {}},
            },
            "services": {"web": {"loadBalancer": {"servers": [{"url": format!("http://{backend}")}]}}},
        },
        "tls": {"certificates": [{"certFile": certificate, "keyFile": key}]},
    });
    let config = rig.dir().join("traefik.yaml");
    fs::write(&config, settings.to_string())?;
    let mut traefik = command(rig[1].namespace(), CondaPackage::TRAEFIK.program()?);
    traefik.args(["--entrypoints.plain.address=:11080", "--entrypoints.tls.address=:11443"]);
    traefik.args(["--global.checknewversion=false", "--providers.file.filename"]).arg(&config);
    Server::start(traefik.env("NO_PROXY", "*"), &config.with_extension("log"))
}

fn start_caddy(rig: &Rig, backend: &str, certificate: &Path, key: &Path) -> Result<Server> {
    let text = format!(
        "{{\n admin off\n auto_https off\n persist_config off\n}}\n\
         http://{PLAIN_HOST}:12080 {{\n reverse_proxy {backend}:80\n}}\n\
         https://{TLS_HOST}:12443 {{\n tls {} {}\n reverse_proxy {backend}:80\n}}\n",
        certificate.display(),
        key.display()
    );
    let config = rig.dir().join("Caddyfile");
    fs::write(&config, text)?;
    let mut caddy = command(rig[1].namespace(), CurrentProgram::CADDY.program()?);
    caddy.args(["run", "--config"]).arg(&config).env("XDG_DATA_HOME", rig.dir());
    Server::start(caddy.env("NO_PROXY", "*"), &config.with_extension("log"))
}
