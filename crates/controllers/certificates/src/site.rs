//! The stored record of one host: its certificate, the order in progress and the last problem.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_acme::{Challenge, OrderKind, Progress, Renewal};
use smr_keyspace::{Table, Text};
use smr_state::Revision;
use smr_wire::CertificateProblem;

use crate::encrypted::Encrypted;

pub(crate) const SITES: Table<Text, HostRecord> = smr_keyspace::SITES.view();

/// The record of a host. A single record makes every change atomic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HostRecord {
    pub(crate) certificate: Option<Certificate>,
    pub(crate) order: Option<StoredOrder>,
    pub(crate) problem: Option<CertificateProblem>,
    /// Why the previous challenge types failed, while the next one is being tried.
    pub(crate) first_refusal: Option<String>,
    pub(crate) progress: Progress,
    /// The issuer that `order`, `problem` and `progress` refer to.
    pub(crate) issuer: Issuer,
    /// The revision of the ACME settings that `order`, `problem` and `progress` refer to.
    pub(crate) settings_revision: Revision,
    /// Whether a user asked for a new certificate.
    pub(crate) is_renewal_requested: bool,
    /// When the last route stopped using this record.
    pub(crate) unused_since: Option<Timestamp>,
}

/// A CA that this crate gets certificates from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Issuer {
    /// The cluster's internal CA for routes.
    #[default]
    Internal,
    /// The ACME server with this directory URL, which is empty if none is configured.
    Acme(String),
}

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificate {
    pub(crate) issuer: Issuer,
    /// PEM, leaf first.
    pub(crate) chain: String,
    pub(crate) key: Encrypted,
    pub(crate) renewal: Renewal,
    /// The identifier for renewal information; removed once the CA rejects it in an order.
    pub(crate) renewal_id: Option<String>,
}

/// An order that the next leader can continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredOrder {
    /// The directory of the server that has the order, which may be the staging server.
    pub(crate) directory: String,
    pub(crate) url: String,
    /// The private key of the certificate being ordered.
    pub(crate) key: Encrypted,
    pub(crate) challenge: Option<Challenge>,
    /// The PEM certificate that answers a TLS-ALPN-01 challenge; its key is `key`.
    pub(crate) alpn_certificate: Option<String>,
}

impl HostRecord {
    /// Returns the challenge that the nodes or the DNS hook currently answer.
    pub(crate) fn challenge(&self) -> Option<&Challenge> {
        self.order.as_ref()?.challenge.as_ref()
    }

    /// Returns how the CA counts an order at `now`. It exempts a replacement only in its window,
    /// so an early `smrctl cert renew` is an ordinary renewal.
    pub(crate) fn order_kind(&self, now: Timestamp) -> OrderKind {
        let Some(certificate) = self.current_certificate() else { return OrderKind::New };
        let window = certificate.renewal.window.filter(|_| certificate.renewal_id.is_some());
        if window.is_some_and(|it| (it.start..it.end).contains(&now)) {
            OrderKind::Replacement
        } else {
            OrderKind::Renewal
        }
    }

    /// Returns the certificate if it is from the issuer in use.
    pub(crate) fn current_certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref().filter(|certificate| certificate.issuer == self.issuer)
    }
}
