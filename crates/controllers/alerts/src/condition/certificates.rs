//! Conditions of the certificates of nodes and routes, and of the cluster's CA.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use smr_model::{ProblemSubject, ServiceKey};
use smr_wire::{
    CertificateInfo, CertificateProblemCode as Code, CertificateSource, RouteCertificate,
};

use super::{ClusterView, Condition, Evaluation, format_minute};

/// The alert threshold for certificates: less than one in this many parts of the lifetime remains.
/// Renewal starts at a third, so it has been failing for a long time by then.
const LIFETIME_DIVISOR: i32 = 5;
/// The remaining lifetime at which the CA should be replaced: that of node certificates.
const CA_WARNING: SignedDuration = SignedDuration::from_hours(90 * 24);
/// The maximum time before expiry at which the warning starts, for long-lived certificates of routes.
const MAX_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);

impl ClusterView {
    pub(super) fn evaluate_certificates(&self, evaluation: &mut Evaluation, now: Timestamp) {
        for certificate in self.newest_node_certificates() {
            let lifetime = certificate.not_after.duration_since(certificate.issued);
            if certificate.not_after.duration_since(now) >= lifetime / LIFETIME_DIVISOR {
                continue;
            }

            let expiry = format_minute(certificate.not_after);
            let reason = format!("it expires at {expiry} and has not been renewed");
            let condition =
                Condition::new("ends", reason, "smrctl cert ls", now).on(&certificate.name);
            evaluation.conditions.insert(
                ProblemSubject::Certificate(certificate.name.clone()),
                condition.warning_if(true),
            );
        }

        let signing = self.authorities.iter().filter(|authority| authority.signs);
        for not_after in signing.filter_map(|authority| authority.not_after) {
            if not_after.duration_since(now) < CA_WARNING {
                let reason = format!("the cluster CA expires at {}", format_minute(not_after));
                let condition = Condition::new("ends", reason, "smrctl cert rotate-ca", now);
                evaluation.conditions.insert(ProblemSubject::Authority, condition.warning_if(true));
            }
        }

        for (host, certificate) in &self.routes {
            if let Some(mut condition) = route_condition(certificate, now) {
                condition.services.extend(self.services_of_host(host));
                evaluation
                    .conditions
                    .insert(ProblemSubject::RouteCertificate(host.clone()), condition);
            } else if certificate.not_after.is_none() {
                // A retry is in progress, and may fail again.
                evaluation.unsettled.insert(ProblemSubject::RouteCertificate(host.clone()));
            }
        }
    }

    fn newest_node_certificates(&self) -> impl Iterator<Item = &CertificateInfo> {
        let mut newest: BTreeMap<u64, &CertificateInfo> = BTreeMap::new();
        for certificate in self.certificates.iter().filter(|it| it.revoked.is_none()) {
            let Some(node) = certificate.node else { continue };
            let known = newest.entry(node).or_insert(certificate);
            if known.not_after < certificate.not_after {
                *known = certificate;
            }
        }
        self.nodes.iter().filter_map(move |node| newest.get(&node.status.id).copied())
    }

    fn services_of_host(&self, host: &str) -> impl Iterator<Item = ServiceKey> {
        let serves =
            move |exposure: &smr_model::Exposure| exposure.routes.iter().any(|it| it.host == host);
        let replicas =
            self.replicas.iter().filter(move |it| it.exposure.as_ref().is_some_and(serves));
        replicas.map(|replica| replica.key.service())
    }
}

/// Returns the condition of a certificate that is missing, fails to renew or expires soon.
fn route_condition(certificate: &RouteCertificate, now: Timestamp) -> Option<Condition> {
    let is_overdue = certificate.renew_at.is_none_or(|planned| planned < now);
    let ends_soon = certificate.not_before.zip(certificate.not_after).filter(|(start, end)| {
        let warning = (end.duration_since(*start) / LIFETIME_DIVISOR).min(MAX_WARNING);
        is_overdue && end.duration_since(now) < warning
    });
    let (state, reason, is_waiting) = match (ends_soon, &certificate.problem) {
        (Some((_, end)), problem) => {
            let cause = match problem {
                Some(problem) => format!(": {}", problem.message),
                None if certificate.source == CertificateSource::Certkey => {
                    "; apply a new one".to_owned()
                }
                None => String::new(),
            };
            // The CA may suggest a late renewal. Delay the alert while that renewal is in progress.
            let is_renewing = problem.is_none() && certificate.renew_at.is_some();
            (
                "ends",
                format!("the certificate expires at {}{cause}", format_minute(end)),
                is_renewing,
            )
        }
        // Delay the alert if the previous certificate is still valid or the cause is often
        // temporary.
        (None, Some(problem)) => {
            let is_temporary = matches!(problem.code, Code::NoAddress | Code::Unavailable);
            let is_valid = certificate.not_after.is_some();
            let state = if is_valid { "not renewed" } else { "no certificate" };
            (state, problem.message.clone(), is_valid || is_temporary)
        }
        (None, None) => return None,
    };

    let is_valid = certificate.not_after.is_some_and(|end| now < end);
    Some(
        Condition::new(state, reason, "smrctl get routes", now)
            .waiting_if(is_waiting)
            .warning_if(is_valid),
    )
}

#[cfg(test)]
mod tests {
    use smr_wire::CertificateProblem;

    use super::*;
    use crate::condition::Urgency;

    fn day(day: i64) -> Timestamp {
        Timestamp::from_second(day * 24 * 3600).unwrap()
    }

    fn state(days: Option<i64>, code: Option<Code>, today: i64) -> Option<(String, bool)> {
        let certificate = RouteCertificate {
            source: CertificateSource::Certkey,
            not_before: days.map(|_| day(0)),
            not_after: days.map(day),
            renew_at: None,
            problem: code.map(|code| CertificateProblem {
                code,
                message: String::new(),
                next_try: None,
            }),
        };
        route_condition(&certificate, day(today))
            .map(|it| (it.state, it.urgency == Urgency::Waiting))
    }

    #[test]
    fn a_certificate_alerts_in_the_last_fifth_of_its_lifetime_but_at_most_a_month_early() {
        let ends = Some(("ends".to_owned(), false));
        assert_eq!((state(Some(90), None, 72), state(Some(90), None, 73)), (None, ends.clone()));
        assert_eq!((state(Some(365), None, 335), state(Some(365), None, 336)), (None, ends));
    }

    #[test]
    fn a_problem_waits_if_it_is_temporary_or_a_certificate_is_still_valid() {
        let missing = |is_waiting| Some(("no certificate".to_owned(), is_waiting));
        assert_eq!(state(None, None, 0), None);
        assert_eq!(state(None, Some(Code::Refused), 0), missing(false));
        assert_eq!(state(None, Some(Code::NoAddress), 0), missing(true));
        assert_eq!(
            state(Some(90), Some(Code::Refused), 61),
            Some(("not renewed".to_owned(), true))
        );
    }
}
