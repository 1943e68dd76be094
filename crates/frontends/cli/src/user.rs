//! `user`: creates, lists and removes users, on a node.

use std::net::SocketAddr;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{UserCommand, UserCreateArgs, UserNodeArgs},
    error::Error,
    settings::Settings,
};
use smr_config::Config;
use smr_ctl::user;
use smr_pki::{Authority, Context, Subject, local_api};

use super::{Outcome, block_on, node};

/// The directory of the CA, relative to the data directory.
const PKI_DIR: &str = "pki";

/// Runs a `user` subcommand.
pub(crate) fn run(settings: &Settings, command: UserCommand) -> Outcome {
    match command {
        UserCommand::Create(args) => create(settings, &args),
        UserCommand::Ls(args) => {
            let client = node::local_client(settings, &load(settings, &args.node)?)?;
            block_on(user::list(settings, &client, args.output.output))
        }
        UserCommand::Rm(args) => {
            let client = node::local_client(settings, &load(settings, &args.node)?)?;
            block_on(user::remove(settings, &client, &args.user))
        }
    }
}

fn load(settings: &Settings, args: &UserNodeArgs) -> Result<Config, Error> {
    node::load_with_data(settings, &args.config, args.data_dir.as_deref())
}

fn create(settings: &Settings, args: &UserCreateArgs) -> Outcome {
    let config = load(settings, &args.node)?;
    let args = &args.user;
    let subject = Subject::user(&args.name, args.role.into())?;
    user::check_name_is_free(settings, args)?;
    let api = match &args.api {
        Some(api) => api.clone(),
        None => match address(&config, args.save)? {
            // Flags may override the configured listen address; the node's own context has the
            // actual one.
            (api, true) => node::local_api(&config).unwrap_or(api),
            (api, false) => api,
        },
    };
    let lifetime = user::lifetime(args).unwrap_or(config.certificates.user);
    let pki = config.data.dir.join(PKI_DIR);
    // Before its first start a node has the CA key on disk. Afterwards the cluster stores it.
    let context = if pki.join("ca.key").exists() {
        let authority = Authority::load(&pki, Timestamp::now())?;
        let authority =
            authority.ok_or_else(|| Error::NoAuthority { dir: config.data.dir.clone() })?;
        Context::new(
            &args.name,
            &api,
            authority.issue(&subject, lifetime, Timestamp::now())?.bundle(),
        )?
    } else if pki.exists() {
        block_on(user::issue(&node::local_client(settings, &config)?, args, &api, Some(lifetime)))?
    } else {
        return Err(Error::NoAuthority { dir: config.data.dir });
    };
    user::hand_over(settings, args, &context)
}

/// Returns the address for the new context, and whether it only works on this machine.
fn address(config: &Config, local_only: bool) -> Result<(String, bool), Error> {
    let unknown = || {
        let hint = "specify it with `--api HOST:PORT`";
        Error::usage("cannot determine the node's API address from the configuration", hint)
    };
    let listen: Vec<SocketAddr> =
        config.api.listen.iter().copied().filter(|address| address.port() != 0).collect();
    let port = listen.first().ok_or_else(unknown)?.port();
    let local = local_api(&listen).ok_or_else(unknown)?;
    if local_only || listen.iter().all(|address| address.ip().is_loopback()) {
        return Ok((local, true));
    }
    if let Some(domain) = config.node.domains.iter().find(|domain| !domain.starts_with('*')) {
        return Ok((format!("{domain}:{port}"), false));
    }
    let configured = config.node.ips.first().map(|ip| SocketAddr::new(*ip, port));
    let bound = listen
        .iter()
        .copied()
        .find(|address| !address.ip().is_unspecified() && !address.ip().is_loopback());
    match configured.or(bound) {
        Some(address) => Ok((address.to_string(), false)),
        None => Ok((local, true)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api(text: &str, here: bool) -> String {
        let host = smr_config::Host { hostname: "n".to_owned(), home: "/root".into() };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("smr.toml");
        std::fs::write(&path, text).unwrap();
        let (api, is_local) = address(&Config::load(&path, &host).unwrap(), here).unwrap();
        format!("{api} {is_local}")
    }

    #[test]
    fn an_externally_reachable_address_is_preferred_if_configured() {
        assert_eq!(api("", false), "localhost:1443 true");
        let open = "[api]\nlisten = [\"[::]:9\"]\n";
        assert_eq!(api(open, false), "localhost:9 true");
        let named = format!("[node]\ndomains = [\"*.x.org\", \"n.x.org\"]\n{open}");
        assert_eq!(api(&named, false), "n.x.org:9 false");
        assert_eq!(api(&named, true), "localhost:9 true");
        let v6 = format!("[node]\nips = [\"2001:db8::1\"]\n{open}");
        assert_eq!(api(&v6, false), "[2001:db8::1]:9 false");
        assert_eq!(api("[api]\nlisten = [\"192.0.2.1:8\"]\n", false), "192.0.2.1:8 false");
    }
}
