//! The rate limits of Let's Encrypt, checked before each order so that none is exceeded. No I/O.

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::renewal::add;

/// An order at the production server, and which rate limits it may count against.
///
/// The attempt is stored before the order is created, and initially counts as both a failure and an
/// issued certificate. The flags are corrected once the outcome is known, so a crash can only
/// overestimate the usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// When the attempt ended; `None` while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended: Option<Timestamp>,
    pub(crate) may_have_failed: bool,
    pub(crate) may_have_issued: bool,
    /// Whether the order replaces a certificate using the CA's renewal information (ARI), which
    /// exempts it from the per-domain limit.
    pub(crate) is_replacement: bool,
}

impl Attempt {
    /// Returns whether any limit still counts this attempt.
    pub(crate) fn is_relevant(&self, now: Timestamp) -> bool {
        let longest = if self.may_have_issued { Limit::PerName } else { Limit::Orders };
        self.ended.is_none_or(|ended| add(ended, longest.allowance().1) > now)
    }
}

/// A rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Failed validations of one name.
    Failures,
    /// Certificates for one name.
    PerName,
    /// New certificates below one registered domain.
    PerDomain,
    /// Orders of the account.
    Orders,
}

impl Limit {
    /// Returns the allowed count and its period.
    fn allowance(self) -> (usize, SignedDuration) {
        let hours = SignedDuration::from_hours;
        match self {
            Self::Failures => (5, hours(1)),
            Self::PerName => (5, hours(7 * 24)),
            Self::PerDomain => (50, hours(7 * 24)),
            Self::Orders => (300, hours(3)),
        }
    }

    /// Returns whether an attempt for `other` counts against an order for `host`.
    fn counts(self, host: &str, other: &str, attempt: &Attempt) -> bool {
        match self {
            Self::Failures => attempt.may_have_failed && base_name(host) == base_name(other),
            Self::PerName => attempt.may_have_issued && host == other,
            Self::PerDomain => {
                attempt.may_have_issued && !attempt.is_replacement && domain(host) == domain(other)
            }
            Self::Orders => true,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::Failures => "failed validations per name and hour",
            Self::PerName => "certificates per name and week",
            Self::PerDomain => "new certificates per domain and week",
            Self::Orders => "orders in 3 hours",
        };
        write!(f, "{} {what}", self.allowance().0)
    }
}

/// Checks whether an order for `host` is within all limits, given the attempts for all hosts.
///
/// # Errors
/// The limit that blocks the order the longest, and until when.
pub fn check_limits(
    host: &str,
    is_replacement: bool,
    attempts: &[(&str, Attempt)],
    now: Timestamp,
) -> Result<(), (Limit, Timestamp)> {
    let blocked_until = |limit: Limit| {
        let (allowed, period) = limit.allowance();
        let counted = attempts.iter().filter(|(other, it)| limit.counts(host, other, it));
        let mut times: Vec<Timestamp> = counted.map(|(_, it)| it.ended.unwrap_or(now)).collect();
        times.sort_unstable();
        let until = add(*times.iter().nth_back(allowed - 1)?, period);
        (until > now).then_some((limit, until))
    };
    [Limit::Failures, Limit::PerName, Limit::PerDomain, Limit::Orders]
        .into_iter()
        .filter(|limit| !(is_replacement && *limit == Limit::PerDomain))
        .filter_map(blocked_until)
        .max_by_key(|(_, until)| *until)
        .map_or(Ok(()), Err)
}

/// Returns the name that is validated for `host`.
fn base_name(host: &str) -> &str {
    host.strip_prefix("*.").unwrap_or(host)
}

/// Returns the last two labels. Under a public suffix such as `co.uk`, this counts several
/// registered domains as one, which errs on the safe side and avoids the Public Suffix List.
fn domain(host: &str) -> &str {
    host.rmatch_indices('.').nth(1).map_or(host, |(dot, _)| &host[dot + 1..])
}
