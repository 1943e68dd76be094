//! The local admin context, which lets the CLI work on a node's host without setup.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use jiff::Timestamp;

use super::normalize_url;
use crate::{Authority, Context, ContextError, ContextStore, Role, Subject, issuing_node};

/// Settings of the local admin context.
#[derive(Debug, Clone, Copy)]
pub struct LocalAdmin<'a> {
    /// Name of the context.
    pub context: &'a str,
    /// Id of the node, whose removal revokes the certificate.
    pub node: u64,
    /// Name in the certificate.
    pub user: &'a str,
    /// The API address on this host; see [`local_api`].
    pub api: &'a str,
    /// Lifetime of the certificate.
    pub lifetime: Duration,
}

/// Returns the address at which a local client reaches an API bound to `bound`. This is
/// `localhost:PORT` if any address is loopback or a wildcard; otherwise it is the first address,
/// which must be in the node's certificate. Returns `None` if `bound` is empty.
pub fn local_api(bound: &[SocketAddr]) -> Option<String> {
    let is_local =
        |ip: IpAddr| ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    match bound.iter().find(|address| is_local(address.ip())) {
        Some(address) => Some(format!("localhost:{}", address.port())),
        None => bound.first().map(SocketAddr::to_string),
    }
}

/// Issues an admin certificate and returns a context for `admin.api`.
///
/// # Errors
/// Fails on invalid names and errors of the cryptographic library.
pub fn generate_local_admin(
    authority: &Authority,
    admin: LocalAdmin<'_>,
    now: Timestamp,
) -> Result<Context, ContextError> {
    let mut subject = Subject::user(admin.user, Role::Admin)?;
    subject.issuing_node = Some(admin.node);
    let credentials = authority.issue(&subject, admin.lifetime, now)?;
    Context::new(admin.context, admin.api, credentials.bundle())
}

/// Ensures that `store` has a usable local admin context, and returns whether it wrote one. An
/// existing context is kept if it was issued by `authority`, not by another node, has this address
/// and is not due for renewal.
///
/// The context becomes active if no other is. When first created, it also replaces an active
/// context left over from a previous cluster on this host.
///
/// # Errors
/// Fails if files cannot be read or written.
pub fn ensure_local_admin(
    store: &ContextStore,
    authority: &Authority,
    admin: LocalAdmin<'_>,
    now: Timestamp,
) -> Result<bool, ContextError> {
    let is_first = !store.contains(admin.context);
    let usable = match store.get(admin.context) {
        Ok(context) => is_usable(&context, authority, admin, now),
        Err(ContextError::NotFound { .. } | ContextError::NotAContext { .. }) => false,
        Err(ContextError::BadUrl { .. }) => false,
        Err(err) => return Err(err),
    };
    if !usable {
        store.save(&generate_local_admin(authority, admin, now)?)?;
    }
    let is_replaced = match store.current_name()? {
        None => true,
        Some(name) if is_first => {
            is_from_previous_cluster(store.get(&name).ok().as_ref(), authority, admin, now)
        }
        Some(_) => false,
    };
    if is_replaced {
        store.switch(admin.context)?;
    }
    Ok(!usable)
}

/// Returns whether a context points to this node's address but is not valid for its cluster.
fn is_from_previous_cluster(
    context: Option<&Context>,
    authority: &Authority,
    admin: LocalAdmin<'_>,
    now: Timestamp,
) -> bool {
    let local =
        |url: &str| url.replace("//127.0.0.1:", "//localhost:").replace("//[::1]:", "//localhost:");
    let Some(context) = context else { return false };
    let is_here = normalize_url(admin.api).is_ok_and(|url| local(context.api_url()) == local(&url));
    is_here
        && !context.credentials().is_ok_and(|credentials| credentials.is_issued_by(authority, now))
}

fn is_usable(
    context: &Context,
    authority: &Authority,
    admin: LocalAdmin<'_>,
    now: Timestamp,
) -> bool {
    let Ok(credentials) = context.credentials() else { return false };
    let identity = credentials.identity();
    normalize_url(admin.api).is_ok_and(|url| context.api_url() == url)
        && identity.name == admin.user
        && identity.role == Role::Admin
        && issuing_node(&identity.serial).is_none_or(|node| node == admin.node)
        && credentials.is_issued_by(authority, now)
        && !credentials.is_due(authority, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_preferred() {
        let api = |bound: &[&str]| {
            local_api(&bound.iter().map(|a| a.parse().unwrap()).collect::<Vec<SocketAddr>>())
        };
        assert_eq!(api(&["[::]:9"]).unwrap(), "localhost:9");
        assert_eq!(api(&["192.0.2.1:8", "127.0.0.1:9"]).unwrap(), "localhost:9");
        assert_eq!(api(&["192.0.2.1:8"]).unwrap(), "192.0.2.1:8");
        assert_eq!(api(&[]), None);
    }
}
