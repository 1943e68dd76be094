//! The rate limits of Let's Encrypt, checked before each order so that none is exceeded. No I/O.

use std::{fmt, net::IpAddr};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::renewal::add;

/// For how many refills of an empty bucket an attempt is kept. An attempt affects its bucket until
/// the bucket is full again, which takes longer than one refill if tokens are used meanwhile.
const REFILLS_KEPT: i32 = 8;

/// The kinds of order that the CA's limits distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderKind {
    /// The first certificate for a name.
    New,
    /// A further certificate for a name. It is exempt from the limits per domain and on orders.
    Renewal,
    /// A renewal in the window that the CA suggested (ARI). It is exempt from all limits.
    Replacement,
}

/// An order at the production server, and which rate limits it may count against.
///
/// The attempt is stored before the order is created, and marked as issued before the signing
/// request is sent. The flags are corrected once the outcome is known, so a crash can only
/// overestimate the usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// When the attempt ended; `None` while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended: Option<Timestamp>,
    pub(crate) may_have_failed: bool,
    pub(crate) may_have_issued: bool,
    /// Whether the order is an [`OrderKind::Replacement`].
    pub(crate) is_replacement: bool,
    /// Whether the order is an [`OrderKind::Renewal`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_renewal: bool,
}

impl Attempt {
    /// Returns whether any limit may still count this attempt.
    pub(crate) fn is_relevant(&self, now: Timestamp) -> bool {
        let longest = if self.may_have_issued { Limit::PerName } else { Limit::Orders };
        let (capacity, interval) = longest.bucket();
        self.ended.is_none_or(|ended| add(ended, interval * capacity * REFILLS_KEPT) > now)
    }

    fn kind(&self) -> OrderKind {
        match (self.is_replacement, self.is_renewal) {
            (true, _) => OrderKind::Replacement,
            (false, true) => OrderKind::Renewal,
            (false, false) => OrderKind::New,
        }
    }
}

/// A rate limit. Each is a token bucket.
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
    /// Returns the bucket's capacity, and the interval at which it regains one token.
    fn bucket(self) -> (i32, SignedDuration) {
        match self {
            Self::Failures => (5, SignedDuration::from_mins(12)),
            Self::PerName => (5, SignedDuration::from_hours(34)),
            Self::PerDomain => (50, SignedDuration::from_mins(202)),
            Self::Orders => (300, SignedDuration::from_secs(36)),
        }
    }

    fn applies_to(self, kind: OrderKind) -> bool {
        match kind {
            OrderKind::New => true,
            OrderKind::Renewal => matches!(self, Self::Failures | Self::PerName),
            OrderKind::Replacement => false,
        }
    }

    /// Returns whether an attempt for `other` takes a token from the bucket of `host`.
    fn counts(self, host: &str, other: &str, attempt: &Attempt) -> bool {
        // Orders run concurrently, so one that is in progress reserves its certificate.
        let is_issued = attempt.may_have_issued || attempt.ended.is_none();
        match self {
            Self::Failures => attempt.may_have_failed && base_name(host) == base_name(other),
            _ if !self.applies_to(attempt.kind()) => false,
            Self::PerName => is_issued && host == other,
            Self::PerDomain => is_issued && domain(host) == domain(other),
            Self::Orders => true,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, interval) = match self {
            Self::Failures => ("failed validations per name", "12 minutes"),
            Self::PerName => ("certificates per name", "34 hours"),
            Self::PerDomain => ("new certificates per domain", "202 minutes"),
            Self::Orders => ("orders", "36 seconds"),
        };
        write!(f, "{} {what}, and then one every {interval}", self.bucket().0)
    }
}

/// Checks whether an order for `host` is within all limits, given the attempts for all hosts.
///
/// # Errors
/// The limit that blocks the order the longest, and until when.
pub fn check_limits(
    host: &str,
    kind: OrderKind,
    attempts: &[(&str, Attempt)],
    now: Timestamp,
) -> Result<(), (Limit, Timestamp)> {
    let blocked_until = |limit: Limit| {
        let (capacity, interval) = limit.bucket();
        let counted = attempts.iter().filter(|(other, it)| limit.counts(host, other, it));
        let mut times: Vec<Timestamp> = counted.map(|(_, it)| it.ended.unwrap_or(now)).collect();
        times.sort_unstable();
        let full_at = times
            .into_iter()
            .fold(Timestamp::MIN, |full_at, time| add(full_at.max(time), interval));
        let until = add(full_at, -(interval * (capacity - 1)));
        (until > now).then_some((limit, until))
    };
    [Limit::Failures, Limit::PerName, Limit::PerDomain, Limit::Orders]
        .into_iter()
        .filter(|limit| limit.applies_to(kind))
        .filter_map(blocked_until)
        .max_by_key(|(_, until)| *until)
        .map_or(Ok(()), Err)
}

/// Returns the name that is validated for `host`.
pub fn base_name(host: &str) -> &str {
    host.strip_prefix("*.").unwrap_or(host)
}

/// Returns the last two labels. Under a public suffix such as `co.uk`, this counts several
/// registered domains as one, which errs on the safe side and avoids the Public Suffix List.
/// An IP address is a domain of its own.
fn domain(host: &str) -> &str {
    if host.parse::<IpAddr>().is_ok() {
        return host;
    }
    host.rmatch_indices('.').nth(1).map_or(host, |(dot, _)| &host[dot + 1..])
}
