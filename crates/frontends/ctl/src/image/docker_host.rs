//! Finds the user's engine: the one that `docker` connects to, or did before `smrctl env`.

use std::{
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use smr_cli_runtime::error::Error;

use crate::env::{
    docker_config::{DEFAULT_CONTEXT, DockerConfig},
    variables::{Lookup, original, variable},
};

/// The default engine address.
const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";
/// How long a socket has to say what it is.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// How to reach an engine.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    /// The Docker context that has this address, if it came from one.
    pub(crate) context: Option<String>,
}

impl Endpoint {
    fn at(address: &str) -> Self {
        Self { address: address.to_owned(), context: None }
    }
}

/// Returns the address of [`find_endpoint`].
pub(crate) fn find(home: &Path) -> Result<String, Error> {
    find_endpoint(home).map(|endpoint| endpoint.address)
}

/// Returns the engine from `DOCKER_HOST`, the current Docker context or the default socket, in that
/// order. Those that lead to a cluster are skipped.
pub(crate) fn find_endpoint(home: &Path) -> Result<Endpoint, Error> {
    let Endpoint { address, context } =
        select(&variable, &|| DockerConfig::read(home), &is_cluster)?;
    let with_tls = original("DOCKER_TLS_VERIFY", &variable).is_some();
    Ok(Endpoint { address: ensure_supported(address, with_tls)?, context })
}

fn select(
    lookup: Lookup<'_>,
    config: &dyn Fn() -> Result<DockerConfig, Error>,
    is_cluster: &dyn Fn(&str) -> bool,
) -> Result<Endpoint, Error> {
    if let Some(host) = original("DOCKER_HOST", lookup).filter(|host| !is_cluster(host)) {
        return Ok(Endpoint::at(&host));
    }
    // Like `docker`, continue without a file that cannot be read.
    let Ok(config) = config() else { return Ok(Endpoint::at(DEFAULT_HOST)) };
    let name = original("DOCKER_CONTEXT", lookup).unwrap_or_else(|| config.current().to_owned());
    let name = config.replaced_by(&name)?.unwrap_or(name);
    if name == DEFAULT_CONTEXT {
        return Ok(Endpoint::at(DEFAULT_HOST));
    }
    match config.context(&name)?["Endpoints"]["docker"]["Host"].as_str() {
        None | Some("") => Err(Error::usage(
            format!("Docker context `{name}` has no engine endpoint"),
            "choose another one with `docker context use`",
        )),
        Some(host) if is_cluster(host) => Ok(Endpoint::at(DEFAULT_HOST)),
        Some(host) => Ok(Endpoint { address: host.to_owned(), context: Some(name) }),
    }
}

/// Returns whether a node serves this socket. A user may have selected it without `smrctl env`.
fn is_cluster(address: &str) -> bool {
    let ping = || {
        let mut stream = UnixStream::connect(address.strip_prefix("unix://")?).ok()?;
        stream.set_read_timeout(Some(PING_TIMEOUT)).ok()?;
        stream
            .write_all(b"HEAD /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n")
            .ok()?;
        let mut head = String::new();
        stream.take(4096).read_to_string(&mut head).ok().map(|_| head)
    };
    ping().is_some_and(|head| head.lines().any(|line| line.eq_ignore_ascii_case("server: smr")))
}

/// Rejects transports that only the `docker` command supports, such as SSH and TLS.
fn ensure_supported(address: String, with_tls: bool) -> Result<String, Error> {
    let is_known = ["unix://", "tcp://", "http://"].iter().any(|it| address.starts_with(it));
    if (address.starts_with("unix://") || !with_tls) && is_known {
        return Ok(address);
    }
    let message = format!(
        "cannot connect to Docker at `{address}`: this kind of connection is not supported"
    );
    let hint = "forward it to a local socket, e.g. with `ssh -L /tmp/docker.sock:/var/run/docker.sock HOST`, and set \
        `DOCKER_HOST` to that socket";
    Err(Error::usage(message, hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::docker_config::tests as docker_config;

    #[test]
    fn the_engine_is_the_one_that_docker_uses_unless_that_is_a_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let engine = |variables: &[(&str, &str)]| {
            let lookup =
                |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            let config = || DockerConfig::read_from(dir.path().to_owned());
            select(&lookup, &config, &|host| host == "unix:///by-hand").ok().map(|it| it.address)
        };
        assert_eq!(engine(&[]).unwrap(), DEFAULT_HOST);
        let mut config = docker_config::with_own_context(dir.path(), "rootless", "unix:///mine");
        let evaluated = [("DOCKER_HOST", "tcp://n:1443"), ("SMR_DOCKER_HOST", "tcp://n:1443")];
        for _ in 0..2 {
            assert_eq!(engine(&[]).unwrap(), "unix:///mine");
            assert_eq!(
                engine(&[("DOCKER_HOST", "tcp://h:1"), ("DOCKER_CONTEXT", "x")]).unwrap(),
                "tcp://h:1"
            );
            assert_eq!(engine(&[("DOCKER_CONTEXT", "default")]).unwrap(), DEFAULT_HOST);
            assert_eq!(engine(&[("DOCKER_CONTEXT", "missing")]), None);
            assert_eq!(engine(&[("DOCKER_HOST", "unix:///by-hand")]).unwrap(), "unix:///mine");
            assert_eq!(engine(&evaluated).unwrap(), "unix:///mine");
            docker_config::select(&mut config).unwrap();
        }
        assert!(ensure_supported("ssh://me@host".into(), false).is_err());
        assert!(ensure_supported("tcp://h:1".into(), true).is_err());
    }
}
