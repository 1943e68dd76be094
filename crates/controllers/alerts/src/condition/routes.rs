//! Alert conditions for route certificates. No I/O.

use jiff::{SignedDuration, Timestamp};
use smr_wire::{CertificateProblemCode as Code, CertificateSource, RouteCertificate};

use super::{Condition, LIFETIME_DIVISOR, format_minute};

/// The maximum time before expiry at which the warning starts, for long-lived certificates.
const MAX_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);

pub(super) fn alert_name(host: &str) -> String {
    format!("route/{host}")
}

pub(super) fn guard_condition(route: &smr_wire::RouteView, now: Timestamp) -> (String, Condition) {
    let reason = format!(
        "{}{} answers 503: {}",
        route.host,
        route.path,
        route.problem.as_deref().unwrap_or_default()
    );
    let condition = Condition {
        is_waiting: false,
        node: String::new(),
        state: "unavailable".to_owned(),
        reason,
        help: "smrctl get routes".to_owned(),
        since: now,
    };
    (format!("guard/{}/{}", route.object.group, route.object.name), condition)
}

/// Returns the condition of a certificate that is missing, fails to renew or expires soon.
pub(super) fn condition(certificate: &RouteCertificate, now: Timestamp) -> Option<Condition> {
    let is_overdue = certificate.renew_at.is_none_or(|planned| planned < now);
    let ends_soon = certificate.not_before.zip(certificate.not_after).filter(|(start, end)| {
        let warning = (end.duration_since(*start) / LIFETIME_DIVISOR as i32).min(MAX_WARNING);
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
    let (state, help) = (state.to_owned(), "smrctl get routes".to_owned());
    Some(Condition { is_waiting, node: String::new(), state, reason, help, since: now })
}

#[cfg(test)]
mod tests {
    use smr_wire::CertificateProblem;

    use super::*;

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
        condition(&certificate, day(today)).map(|it| (it.state, it.is_waiting))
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
