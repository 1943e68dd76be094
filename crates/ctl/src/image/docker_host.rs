//! Finds the engine that the user's `docker` command connects to.

use std::{env, path::Path};

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use smr_cli_runtime::error::Error;

/// The default engine address.
const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// A reference to an engine.
#[derive(Debug, PartialEq, Eq)]
enum EngineRef {
    /// An engine address.
    Address(String),
    /// The name of a Docker context.
    Context(String),
}

/// Returns the engine address from `DOCKER_HOST`, the current Docker context or the default socket,
/// in that order.
pub(super) fn find(home: &Path) -> Result<String, Error> {
    let set = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    let dir = set("DOCKER_CONFIG").map_or_else(|| home.join(".docker"), Into::into);
    let config = std::fs::read_to_string(dir.join("config.json")).ok();
    let address =
        match selected_engine(set("DOCKER_HOST"), set("DOCKER_CONTEXT"), config.as_deref()) {
            EngineRef::Address(address) => address,
            EngineRef::Context(name) => {
                let id = hex::encode(digest(&SHA256, name.as_bytes()));
                let path = dir.join("contexts/meta").join(id).join("meta.json");
                let text = std::fs::read_to_string(&path)
                    .map_err(|source| Error::Read { path: path.clone(), source })?;
                address_in(&text).ok_or_else(|| {
                    let message = format!("Docker context `{name}` has no engine endpoint");
                    Error::usage(message, "choose another one with `docker context use`")
                })?
            }
        };
    ensure_supported(address)
}

fn selected_engine(
    host: Option<String>,
    context: Option<String>,
    config: Option<&str>,
) -> EngineRef {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Config {
        current_context: Option<String>,
    }
    if let Some(host) = host {
        return EngineRef::Address(host);
    }
    let configured = || serde_json::from_str::<Config>(config?).ok()?.current_context;
    match context.or_else(configured) {
        Some(name) if !name.is_empty() && name != "default" => EngineRef::Context(name),
        _ => EngineRef::Address(DEFAULT_HOST.to_owned()),
    }
}

/// Extracts the engine address from a Docker context's `meta.json`.
fn address_in(text: &str) -> Option<String> {
    let context: serde_json::Value = serde_json::from_str(text).ok()?;
    let host = context.pointer("/Endpoints/docker/Host")?.as_str()?;
    (!host.is_empty()).then(|| host.to_owned())
}

/// Rejects transports that only the `docker` command supports, such as SSH and TLS.
fn ensure_supported(address: String) -> Result<String, Error> {
    let is_known = ["unix://", "tcp://", "http://"].iter().any(|it| address.starts_with(it));
    let with_tls = env::var_os("DOCKER_TLS_VERIFY").is_some_and(|value| !value.is_empty());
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

    #[test]
    fn the_engine_is_the_one_that_docker_uses() {
        let text = |text: &str| Some(text.to_owned());
        let config = Some(r#"{"currentContext": "rootless", "auths": {}}"#);
        let named_so = selected_engine(text("tcp://h:1"), text("other"), config);
        assert_eq!(named_so, EngineRef::Address("tcp://h:1".into()));
        assert_eq!(
            selected_engine(None, text("other"), config),
            EngineRef::Context("other".into())
        );
        assert_eq!(selected_engine(None, None, config), EngineRef::Context("rootless".into()));
        let usual = EngineRef::Address(DEFAULT_HOST.into());
        assert_eq!(selected_engine(None, text("default"), config), usual);
        assert_eq!(selected_engine(None, None, Some("{}")), usual);
        let meta =
            r#"{"Name": "a", "Endpoints": {"docker": {"Host": "unix:///run/user/1/docker.sock"}}}"#;
        assert_eq!(address_in(meta).as_deref(), Some("unix:///run/user/1/docker.sock"));
        assert_eq!(address_in("{}"), None);
        assert!(ensure_supported("ssh://me@host".into()).is_err());
    }
}
