//! Arguments of `cp` and `port-forward`.

use std::{net::IpAddr, path::PathBuf};

use clap::Args;
use smr_model::ObjectRef;

use super::ReplicaArg;

/// Arguments of `cp`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl cp shop/web-1:/etc/nginx/nginx.conf .
  smrctl cp ./static shop/web-1:/usr/share/nginx/html
  smrctl cp shop/db:/backups - | gzip > backups.tar.gz")]
pub struct CpArgs {
    /// REPLICA:PATH, a local path, or `-` for a tar archive on standard input
    #[arg(value_parser = location)]
    pub source: CopyLocation,
    /// REPLICA:PATH, a local path, or `-` for a tar archive on standard output
    #[arg(value_parser = location)]
    pub destination: CopyLocation,
}

/// One end of a copy.
#[derive(Debug, Clone, PartialEq)]
pub enum CopyLocation {
    /// A path on this machine.
    Local(PathBuf),
    /// A tar archive on standard input or output.
    Stream,
    /// A path in a replica's container.
    Replica(ObjectRef, String),
}

impl CopyLocation {
    /// Reads `./SERVICE:PATH` as a path in a service of the project in this directory.
    #[must_use]
    pub fn in_this_project(self) -> Self {
        let in_service = || {
            let Self::Local(local) = &self else { return None };
            let (service, path) = local.to_str()?.split_once(':')?;
            let service = Some(service).filter(|it| it.starts_with('.') && !path.is_empty())?;
            Some(Self::Replica(super::target(service).ok()?, path.to_owned()))
        };
        in_service().unwrap_or(self)
    }
}

/// Parses one end of a copy. A local path with a colon starts with `/` or `.`.
fn location(text: &str) -> Result<CopyLocation, String> {
    match text.split_once(':') {
        _ if text == "-" => Ok(CopyLocation::Stream),
        Some((replica, path)) if !text.starts_with(['/', '.']) => {
            if path.is_empty() {
                return Err("expected a path after the colon".to_owned());
            }
            let replica = super::resource(replica).map_err(|error| error.to_string())?;
            Ok(CopyLocation::Replica(replica, path.to_owned()))
        }
        _ if text.is_empty() => Err("expected a path".to_owned()),
        _ => Ok(CopyLocation::Local(text.into())),
    }
}

/// Arguments of `port-forward`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl port-forward shop/db 5432
  smrctl port-forward shop/web-1 8080:80 0:443")]
pub struct PortForwardArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// TCP port in the container, optionally after a local port; local port 0 picks a free one
    #[arg(value_name = "[LOCAL:]PORT", required = true, value_parser = ports)]
    pub ports: Vec<(u16, u16)>,
    /// Local address to listen on; everyone who can reach it can connect to the container
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
}

/// Parses a local port and a container's port.
fn ports(text: &str) -> Result<(u16, u16), &'static str> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    match (local.parse(), remote.parse()) {
        (Ok(local), Ok(remote @ 1..)) => Ok((local, remote)),
        _ => Err("expected a port from 1 to 65535, as in `80` or `8080:80`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_names_a_replica_unless_the_path_is_explicit() {
        assert!(
            matches!(location("shop/web:/a:b"), Ok(CopyLocation::Replica(_, path)) if path == "/a:b")
        );
        assert_eq!(location("./a:b"), Ok(CopyLocation::Local("./a:b".into())));
        assert_eq!(location("-"), Ok(CopyLocation::Stream));
        assert!(location("shop/web:").is_err());
    }

    #[test]
    fn only_the_local_port_may_be_zero() {
        assert_eq!((ports("80"), ports("0:80")), (Ok((80, 80)), Ok((0, 80))));
        for bad in ["0", "80:0", "70000", "a:80", "1:2:3", ""] {
            assert!(ports(bad).is_err(), "{bad}");
        }
    }
}
