//! The certificates and challenge responses that every node serves.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use smr_acme::ChallengeKind;
use smr_control::{Control, Reflector};
use smr_wire::Secret;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    controller::sleep_until,
    interim::{FALLBACK_NAME, InterimCertificates},
    sites::{HostCache, Source},
};

/// A certificate chain with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pem {
    /// The certificates, leaf first.
    pub chain: String,
    /// The leaf's private key: PKCS#8, or for a user's certificate also PKCS#1 or SEC 1.
    pub key: Secret,
}

/// Everything that a node's proxy needs for TLS and for ACME validation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Served {
    /// The keyspace revision at which this last changed; 0 until the keyspace has been read.
    pub revision: u64,
    /// The certificate of each route host, or the reason it has none. Keys are hosts as they appear
    /// in routes, such as `*.example.com`. Hosts with `tls: off` are absent.
    pub hosts: BTreeMap<String, Result<Pem, String>>,
    /// Certificates from the web CA for the hosts that have no valid ACME certificate, by host. With
    /// them, a CDN or load balancer that forwards over TLS can deliver an HTTP-01 request.
    pub interim: BTreeMap<String, Pem>,
    /// A certificate from the web CA for clients that send no server name. It exists if any route
    /// does. While no route uses TLS, there is no web CA, and a temporary CA signs it.
    pub fallback: Option<Pem>,
    /// The key authorizations for `/.well-known/acme-challenge/<token>`, by token.
    pub http_challenges: BTreeMap<String, String>,
    /// The certificates for handshakes with the protocol `acme-tls/1`, by host. They have a
    /// critical extension that webpki rejects, so load them with `CertifiedKey::new`, not
    /// `CertifiedKey::from_der`.
    pub alpn_challenges: BTreeMap<String, Pem>,
}

/// Watches the local copy of the keyspace until `stop` is cancelled or all receivers are dropped.
/// Needs neither a leader nor a quorum. The first value is empty, with revision 0.
pub fn watch_served(control: Control, stop: CancellationToken) -> watch::Receiver<Arc<Served>> {
    let (sender, receiver) = watch::channel(Arc::default());
    tokio::spawn(async move {
        tokio::select! {
            () = follow(&control, &sender) => {}
            () = stop.cancelled() => {}
            () = sender.closed() => {}
        }
    });
    receiver
}

async fn follow(control: &Control, sender: &watch::Sender<Arc<Served>>) {
    let mut sites = HostCache::new(control);
    let mut changes = Reflector::for_cache::<HostCache>(control.store());
    changes.update(&mut sites).await;
    let (mut interim, mut changes_at) = (InterimCertificates::default(), None);
    loop {
        let now = Timestamp::now();
        if std::mem::take(&mut sites.has_changed) || changes_at.is_some_and(|at| at <= now) {
            let served;
            (served, changes_at) = collect(control, &sites, &mut interim, now);
            sender.send_replace(Arc::new(served));
        }
        tokio::select! {
            () = changes.update(&mut sites) => {}
            () = sleep_until(changes_at) => {}
        }
    }
}

/// Returns what to serve at `now`, and the next time a certificate expires or becomes valid.
fn collect(
    control: &Control,
    sites: &HostCache,
    interim: &mut InterimCertificates,
    now: Timestamp,
) -> (Served, Option<Timestamp>) {
    let mut served = Served { revision: sites.revision, ..Served::default() };
    let mut changes_at = None;
    let mut pending = Vec::from_iter((!sites.routes.is_empty()).then_some(FALLBACK_NAME));
    for (host, (source, _)) in sites.wanted() {
        let status = sites.status(host, &source, now);
        pending.extend(
            (matches!(source, Source::Acme | Source::Wildcard(_)) && status.pem.is_none())
                .then_some(host),
        );
        changes_at = changes_at.into_iter().chain(status.changes_at).min();
        let reason = || match status.view.problem {
            Some(problem) => problem.message,
            None => format!("the certificate for {host} has not been issued yet"),
        };
        served.hosts.insert(host.to_owned(), status.pem.cloned().ok_or_else(reason));
        let Some(Ok(loaded)) = sites.records.get(host) else { continue };
        if let Some(challenge) = loaded.site.challenge().filter(|it| it.kind == ChallengeKind::Http)
        {
            served.http_challenges.insert(challenge.token.clone(), challenge.response.clone());
        }
        served.alpn_challenges.extend(loaded.alpn.clone().map(|pem| (host.to_owned(), pem)));
    }
    pending.sort_unstable();
    pending.dedup();
    served.interim = interim.update(control, sites, &pending, now);
    served.fallback = served.interim.remove(FALLBACK_NAME);
    (served, changes_at.into_iter().chain(interim.renew_at).min())
}
