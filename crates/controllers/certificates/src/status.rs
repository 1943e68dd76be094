//! Decides which certificate a host has at a given time, or why it has none.

use jiff::Timestamp;
use smr_model::ObjectKey;
use smr_wire::{CertificateProblem, CertificateProblemCode, CertificateSource, RouteCertificate};

use crate::{
    Pem,
    site::Issuer,
    sites::{HostCache, Source},
};

/// The state of one host's certificate.
pub(crate) struct HostStatus<'a> {
    /// The certificate to serve. After the issuer changes, the previous certificate is served until
    /// the new one is issued.
    pub(crate) pem: Option<&'a Pem>,
    pub(crate) view: RouteCertificate,
    /// The next time the status changes because a certificate expires or becomes valid.
    pub(crate) changes_at: Option<Timestamp>,
}

impl HostCache {
    pub(crate) fn status(&self, host: &str, source: &Source, now: Timestamp) -> HostStatus<'_> {
        let empty = |source| HostStatus {
            pem: None,
            view: RouteCertificate {
                source,
                not_before: None,
                not_after: None,
                renew_at: None,
                problem: None,
            },
            changes_at: None,
        };
        match source {
            Source::Certkey(key) => {
                self.supplied(empty(CertificateSource::Certkey), host, key, now)
            }
            Source::Acme => self.issued(empty(CertificateSource::Acme), host, now),
            Source::Wildcard(name) => self.issued(empty(CertificateSource::Acme), name, now),
            Source::Internal => self.issued(empty(CertificateSource::Internal), host, now),
        }
    }

    fn supplied<'a>(
        &'a self,
        mut status: HostStatus<'a>,
        host: &str,
        key: &ObjectKey,
        now: Timestamp,
    ) -> HostStatus<'a> {
        let (pem, certificate) = match self.certkey(key) {
            Ok(parsed) => parsed,
            Err(message) => return status.unusable(message),
        };
        let (start, end) = (certificate.validity.not_before, certificate.validity.not_after);
        if !certificate.covers(host) {
            return status.unusable(format!("the certificate in `{key}` is not valid for {host}"));
        }
        if now >= end {
            return status.unusable(format!("the certificate in `{key}` expired at {end}"));
        }
        if now < start {
            status.changes_at = Some(start);
            return status
                .unusable(format!("the certificate in `{key}` is not valid before {start}"));
        }
        (status.view.not_before, status.view.not_after) = (Some(start), Some(end));
        HostStatus { pem: Some(pem), changes_at: Some(end), ..status }
    }

    fn issued<'a>(
        &'a self,
        mut status: HostStatus<'a>,
        host: &str,
        now: Timestamp,
    ) -> HostStatus<'a> {
        let loaded = match self.records.get(host) {
            Some(Ok(loaded)) => loaded,
            Some(Err(message)) => return status.unusable(message.clone()),
            None => return status,
        };
        let site = &loaded.site;
        if let Some(certificate) = site.certificate.as_ref().filter(|it| now < it.renewal.not_after)
        {
            status.pem = loaded.pem.as_ref();
            status.changes_at = Some(certificate.renewal.not_after);
        }
        // The leader may not have reacted to a change of `tls` yet.
        if (site.issuer == Issuer::Internal) != (status.view.source == CertificateSource::Internal)
        {
            return status;
        }
        if let Some(certificate) = site.current_certificate().filter(|_| status.pem.is_some()) {
            status.view.not_before = Some(certificate.renewal.not_before);
            status.view.not_after = Some(certificate.renewal.not_after);
            status.view.renew_at = Some(certificate.renewal.due());
        }
        // A requested retry makes the previous problem obsolete.
        status.view.problem = site.problem.clone().filter(|_| !self.requests.contains(host));
        status
    }
}

impl HostStatus<'_> {
    fn unusable(mut self, message: String) -> Self {
        let code = CertificateProblemCode::Unusable;
        self.view.problem = Some(CertificateProblem { code, message, next_try: None });
        self
    }
}
