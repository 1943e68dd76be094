//! Schedules the next attempt for one name: backoff, challenge fallback and staging. No I/O.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Attempt, ChallengeKind, OrderKind, renewal::add};

/// The backoff after each consecutive failure, in minutes. The last value repeats.
const PAUSES: [i64; 5] = [1, 10, 60, 6 * 60, 24 * 60];

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The production server issued a certificate.
    Issued,
    /// The staging server validated the name.
    StagingPassed,
    /// The server could not validate the name.
    Invalid,
    /// The response to the challenge could not be published, so the server was not asked to validate.
    NotPublished,
    /// The attempt failed before an order was stored, so nothing was validated or issued.
    NotOrdered,
    /// The attempt failed, and its order will be resumed.
    Interrupted,
    /// The attempt failed, and its order was dropped in an unknown state.
    Dropped,
}

/// The stored state of the attempts to get a certificate for one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// The number of backoff periods since the last certificate was issued.
    failures: u32,
    paused_until: Option<Timestamp>,
    /// The end of the CA's `Retry-After` delay. Unlike the backoff, users cannot skip it.
    retry_after: Option<Timestamp>,
    is_staging: bool,
    prefers_alpn: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    prefers_dns: bool,
    /// The number of challenge types that have failed since the last backoff.
    #[serde(skip_serializing_if = "is_zero")]
    fallbacks: usize,
    attempts: Vec<Attempt>,
}

impl Progress {
    /// Returns the earliest time for the next request, if the last one failed.
    pub fn next_try(&self) -> Option<Timestamp> {
        self.paused_until.max(self.retry_after)
    }

    /// Returns whether the next order goes to the staging server, where failures do not count
    /// against the production rate limits.
    pub fn is_staging(&self) -> bool {
        self.is_staging
    }

    /// Returns the [`ChallengeKind::usable`] types for the next order, the preferred one first.
    pub fn challenges(&self, usable: &[ChallengeKind]) -> Vec<ChallengeKind> {
        let preferred = match (self.prefers_dns, self.prefers_alpn) {
            (true, _) => ChallengeKind::Dns,
            (false, true) => ChallengeKind::TlsAlpn,
            (false, false) => ChallengeKind::Http,
        };
        let mut kinds = usable.to_vec();
        kinds.rotate_left(usable.iter().position(|kind| *kind == preferred).unwrap_or(0));
        kinds
    }

    /// Returns the attempts for [`crate::check_limits`].
    pub fn attempts(&self) -> &[Attempt] {
        &self.attempts
    }

    /// Records that an order is about to be created at a server with rate limits. Store the updated
    /// state before creating the order.
    pub fn begin(&mut self, kind: OrderKind, now: Timestamp) {
        self.abandon(now);
        self.attempts.retain(|attempt| attempt.is_relevant(now));
        self.attempts.push(Attempt {
            ended: None,
            may_have_failed: true,
            may_have_issued: false,
            is_replacement: kind == OrderKind::Replacement,
            is_renewal: kind == OrderKind::Renewal,
        });
    }

    /// Records that the signing request is about to be sent, without which no certificate is
    /// issued. Store the updated state before sending it.
    pub fn finalize(&mut self) {
        if let Some(open) = self.open_attempt() {
            open.may_have_issued = true;
        }
    }

    /// Records that the attempt in progress, if any, will not be continued.
    pub fn abandon(&mut self, now: Timestamp) {
        if let Some(open) = self.open_attempt() {
            open.ended = Some(now);
        }
    }

    /// Records the outcome of an attempt. `has_staging` tells whether the CA has a staging server.
    pub fn finish(
        &mut self,
        usable: &[ChallengeKind],
        outcome: Outcome,
        has_staging: bool,
        now: Timestamp,
    ) {
        self.paused_until = None;
        match outcome {
            Outcome::Issued => {
                self.close(false, true, now);
                self.clear_backoff();
                self.retry_after = None;
            }
            Outcome::StagingPassed => self.is_staging = false,
            Outcome::Invalid => {
                self.close(true, false, now);
                self.is_staging = has_staging;
                self.fall_back(usable, now);
            }
            Outcome::NotPublished => {
                self.close(false, false, now);
                self.fall_back(usable, now);
            }
            Outcome::Interrupted => self.pause(now),
            Outcome::NotOrdered | Outcome::Dropped => {
                if outcome == Outcome::Dropped {
                    self.abandon(now);
                } else {
                    self.close(false, false, now);
                }
                // An outage of the staging server must not block renewals.
                self.is_staging = false;
                self.pause(now);
            }
        }
    }

    /// Records the CA's `Retry-After`.
    pub fn defer(&mut self, delay: Duration, now: Timestamp) {
        self.retry_after = Some(now.checked_add(delay).unwrap_or(Timestamp::MAX));
    }

    /// Clears the backoff, after a user has requested a retry or changed the settings.
    pub fn clear_backoff(&mut self) {
        (self.failures, self.paused_until, self.fallbacks) = (0, None, 0);
    }

    /// Resets the state for a new CA. Attempts are kept, in case the previous CA is selected again.
    pub fn change_server(&mut self, now: Timestamp) {
        self.abandon(now);
        *self = Self { attempts: std::mem::take(&mut self.attempts), ..Self::default() };
    }

    /// Prefers the next challenge type. Often only one of them can work, so all are tried before a
    /// pause.
    fn fall_back(&mut self, usable: &[ChallengeKind], now: Timestamp) {
        let next = self.challenges(usable).get(1).copied();
        self.prefers_alpn = next == Some(ChallengeKind::TlsAlpn);
        self.prefers_dns = next == Some(ChallengeKind::Dns);
        self.fallbacks += 1;
        if self.fallbacks >= usable.len() {
            self.pause(now);
        }
    }

    fn open_attempt(&mut self) -> Option<&mut Attempt> {
        self.attempts.last_mut().filter(|attempt| attempt.ended.is_none())
    }

    fn pause(&mut self, now: Timestamp) {
        let minutes = PAUSES[(self.failures as usize).min(PAUSES.len() - 1)];
        self.paused_until = Some(add(now, SignedDuration::from_mins(minutes)));
        self.failures = self.failures.saturating_add(1);
        self.fallbacks = 0;
    }

    fn close(&mut self, may_have_failed: bool, may_have_issued: bool, now: Timestamp) {
        if let Some(open) = self.open_attempt() {
            *open = Attempt { ended: Some(now), may_have_failed, may_have_issued, ..*open };
        }
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests;
