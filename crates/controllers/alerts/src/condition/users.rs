//! Conditions of users whose access is about to end.

use jiff::{SignedDuration, Timestamp};
use smr_model::ProblemSubject;
use smr_pki::Role;
use smr_wire::{UserInfo, UserList};

use super::{ClusterView, Condition, Evaluation, format_minute};

/// The longest time before the end at which the warning starts.
const MAX_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The shortest such time.
const MIN_WARNING: SignedDuration = SignedDuration::from_hours(2 * 24);
/// A certificate with a shorter lifetime is meant to run out, as a guest's is.
const SHORT_LIFETIME: SignedDuration = SignedDuration::from_hours(7 * 24 + 12);
/// The same for an administrator, who may be the only one that can issue another.
const SHORT_ADMIN_LIFETIME: SignedDuration = SignedDuration::from_hours(12);

impl ClusterView {
    pub(super) fn evaluate_users(&self, evaluation: &mut Evaluation, now: Timestamp) {
        for user in UserList::new(&self.certificates, now).items {
            let Some(since) = warning_start(&user).filter(|start| *start <= now) else { continue };

            let UserInfo { name, role, not_after, .. } = user;
            let reason = format!(
                "the certificate of this {role} expires at {}; renew it, or run `smrctl user rm {name}`",
                format_minute(not_after)
            );
            let condition =
                Condition::new("ends", reason, format!("smrctl user renew {name}"), since);
            evaluation.conditions.insert(ProblemSubject::User(name), condition.warning_if(true));
        }
    }
}

/// Returns when a user's certificate becomes a problem. One for a month would be so from its first day, so
/// the warning takes at most a third of the lifetime.
fn warning_start(user: &UserInfo) -> Option<Timestamp> {
    let is_admin = user.role == Role::Admin.as_str();
    let short = if is_admin { SHORT_ADMIN_LIFETIME } else { SHORT_LIFETIME };

    let warning = (user.lifetime() / 3).clamp(MIN_WARNING, MAX_WARNING);
    (user.lifetime() >= short).then(|| (user.not_after - warning).max(user.issued))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use smr_model::ProblemScope;
    use smr_wire::CertificateInfo;

    use super::*;

    fn day(day: i64) -> Timestamp {
        Timestamp::from_second(day * 24 * 3600).unwrap()
    }

    fn certificate(role: &str, first_day: i64, last_day: i64) -> CertificateInfo {
        CertificateInfo {
            serial: last_day.to_string(),
            name: "kim".to_owned(),
            role: role.to_owned(),
            node: None,
            local: None,
            issued: day(first_day),
            not_after: day(last_day),
            days_left: 0,
            authority_ended: false,
            revoked: None,
            reason: String::new(),
        }
    }

    fn first_warning(certificates: &[CertificateInfo]) -> Option<i64> {
        let view = ClusterView { certificates: certificates.to_vec(), ..ClusterView::default() };
        (0..800).find(|today| !view.evaluate(&BTreeSet::new(), day(*today)).conditions.is_empty())
    }

    #[test]
    fn a_user_is_a_problem_for_the_last_month_unless_the_certificate_is_meant_to_be_short() {
        for (role, days, expected) in [
            ("viewer", 365, Some(335)),
            ("operator", 90, Some(60)),
            ("operator", 30, Some(20)),
            ("operator", 7, None),
            ("admin", 1, Some(0)),
            ("join", 30, None),
        ] {
            assert_eq!(first_warning(&[certificate(role, 0, days)]), expected, "{role} {days}");
        }
    }

    #[test]
    fn a_renewed_or_removed_user_is_no_problem() {
        let old = certificate("admin", 0, 365);
        assert_eq!(first_warning(&[old.clone(), certificate("admin", 340, 705)]), Some(675));
        assert_eq!(first_warning(&[CertificateInfo { revoked: Some(day(1)), ..old }]), None);
    }

    #[test]
    fn a_colleagues_certificate_is_no_problem_of_a_project() {
        let certificates = vec![certificate("admin", 0, 1)];
        let view = ClusterView { certificates, ..ClusterView::default() };

        let [problem] = &view.problems(Vec::new(), day(0))[..] else { panic!("one problem") };
        assert_eq!(problem.object.scope(), ProblemScope::Administration);
        assert!(problem.services.is_empty());
    }
}
