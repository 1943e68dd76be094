//! The certificates that each node signs for itself with the web CA: for hosts that have no ACME
//! certificate yet, and for clients that send no server name. They are not stored, so they need no
//! quorum.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_control::Control;
use smr_pki::{ExposeSecret as _, PkiError, PrivateKey, WebAuthority};
use smr_state::Revision;
use smr_wire::Secret;

use crate::{Pem, sites::HostCache, web_authority::CERTIFICATE_LIFETIME};

/// The name in the certificate for clients that send none. It reveals no route.
pub(crate) const FALLBACK_NAME: &str = "fallback.invalid";

/// The certificates that this node has signed.
#[derive(Default)]
pub(crate) struct InterimCertificates {
    issued: BTreeMap<String, Pem>,
    /// The revision of the CA that signed them; 0 without a stored CA.
    revision: Revision,
    /// When all of them are signed again.
    pub(crate) renew_at: Option<Timestamp>,
}

impl InterimCertificates {
    /// Returns a certificate for each of the sorted `hosts`. It stays the same from call to call,
    /// until it is renewed or the CA changes.
    pub(crate) fn update(
        &mut self,
        control: &Control,
        sites: &HostCache,
        hosts: &[&str],
        now: Timestamp,
    ) -> BTreeMap<String, Pem> {
        let revision = sites.authority.as_ref().map_or(0, |(revision, _)| *revision);
        if hosts.is_empty()
            || revision != self.revision
            || self.renew_at.is_some_and(|at| at <= now)
        {
            *self = Self { revision, ..Self::default() };
        }
        self.issued.retain(|host, _| hosts.binary_search(&host.as_str()).is_ok());
        if self.issued.len() < hosts.len() {
            self.renew_at.get_or_insert(now + CERTIFICATE_LIFETIME / 2);
            if let Err(error) = self.issue_missing(control, sites, hosts, now) {
                tracing::warn!(%error, "cannot sign an interim certificate");
            }
        }
        self.issued.clone()
    }

    fn issue_missing(
        &mut self,
        control: &Control,
        sites: &HostCache,
        hosts: &[&str],
        now: Timestamp,
    ) -> Result<(), PkiError> {
        let stored = sites.authority.as_ref().and_then(|(_, stored)| stored.as_ref());
        let stored = stored.filter(|it| it.is_usable(now)).and_then(|it| it.load(control).ok());
        // Most load balancers do not verify their backends, so an unknown CA is better than none.
        let authority =
            stored.map_or_else(|| WebAuthority::create(CERTIFICATE_LIFETIME, now), Ok)?;
        for host in hosts {
            if !self.issued.contains_key(*host) {
                let key = PrivateKey::generate()?;
                let chain = authority.issue(host, &key, CERTIFICATE_LIFETIME, now)?;
                let key = Secret::new(key.to_pem().expose_secret());
                self.issued.insert((*host).to_owned(), Pem { chain, key });
            }
        }
        Ok(())
    }
}
