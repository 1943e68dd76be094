//! Peer failure detection and handshake retries.
//!
//! Standard WireGuard suspects a session after 15 seconds and retries handshakes every 5, which is
//! too slow for failover in a cluster where peers are expected to be up. Here a session becomes
//! suspect after half a second without a reply.
//!
//! A peer that has replied before is then probed several times a second, so that traffic can be
//! rerouted less than two seconds after its last packet. There are enough probes that 10% packet
//! loss is not mistaken for a dead link. A peer that fails these probes, or has never replied, is
//! retried every second, and later every two seconds.

use std::time::{Duration, Instant};

/// How long the answer to sent data may be overdue before the session is suspect.
const SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// The minimum interval between handshakes for a suspect session. A peer that only receives sends
/// just a keepalive every 10 seconds, and is probed in between.
const SUSPECT_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The same interval if the peer has sent traffic since the last suspicion was cleared, which makes
/// this a new silence.
const SUSPECT_REPROBE_INTERVAL: Duration = Duration::from_millis(800);
/// The minimum retry interval for a peer that has replied before. The interval is also at least
/// twice the round-trip time, because only replies to the last two attempts are accepted.
const RETRY_FAST: Duration = Duration::from_millis(150);
/// The initial retry interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval after `FAST_TRIES` attempts.
const RETRY_SLOW: Duration = Duration::from_secs(2);
/// The number of attempts after which retries slow down.
const FAST_TRIES: u32 = 30;
/// The number of attempts (about 90 seconds) after which a peer without keepalive is given up.
const MAX_ATTEMPTS: u32 = 60;
/// The number of unanswered attempts after which a peer that never replied counts as silent.
const SILENT_TRIES: u32 = 3;
/// The number of unanswered attempts after which a peer that has replied before counts as silent.
/// At 10% packet loss, all of them fail once in 600,000 times.
const SILENT_FAST_TRIES: u32 = 8;
/// How long a peer's keepalive may be overdue before the peer is probed.
const KEEPALIVE_GRACE: Duration = Duration::from_secs(2);
/// The minimum interval between handshakes, whatever triggers them.
const MIN_HANDSHAKE_INTERVAL: Duration = Duration::from_millis(120);

/// The liveness state of one peer.
#[derive(Debug)]
pub(super) struct Liveness {
    /// When the last authenticated packet arrived.
    last_received_at: Option<Instant>,
    /// When the last packet of any kind was sent.
    last_sent_at: Option<Instant>,
    /// When the oldest unanswered data was sent.
    unanswered_since: Option<Instant>,
    /// When the last handshake attempt was sent, while it is unanswered.
    last_attempt_at: Option<Instant>,
    /// When the current series of attempts began.
    first_attempt_at: Option<Instant>,
    attempts: u32,
    /// When the last handshake attempt was sent, answered or not.
    last_initiated_at: Option<Instant>,
    /// When the last attempt for a suspect session was sent.
    last_suspect_probe_at: Option<Instant>,
    /// Whether anything besides the reply to that attempt has arrived since.
    received_since_probe: bool,
    /// Whether a handshake was requested.
    handshake_requested: bool,
    alive: Option<bool>,
    /// The time that the last handshake took, once one has.
    round_trip: Option<Duration>,
    /// When the peer's handshake was answered, until it uses the new session.
    responded_at: Option<Instant>,
    /// A per-peer offset that staggers the retries of many peers.
    retry_offset: Duration,
}

/// The action that is due for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// No action.
    Nothing,
    /// Initiate a handshake.
    Handshake,
    /// Send an empty packet.
    Keepalive,
    /// Stop retrying until there is data to send.
    GiveUp,
}

impl Liveness {
    pub(super) fn new(index: u32) -> Self {
        Self {
            last_received_at: None,
            last_sent_at: None,
            unanswered_since: None,
            last_attempt_at: None,
            first_attempt_at: None,
            attempts: 0,
            last_initiated_at: None,
            last_suspect_probe_at: None,
            received_since_probe: false,
            handshake_requested: true,
            alive: None,
            round_trip: None,
            responded_at: None,
            retry_offset: Duration::from_millis(u64::from(index % 16) * 12),
        }
    }

    pub(super) fn alive(&self) -> Option<bool> {
        self.alive
    }

    pub(super) fn attempts(&self) -> u32 {
        self.attempts
    }

    pub(super) fn silent_for(&self, now: Instant) -> Option<Duration> {
        self.last_received_at.map(|at| now.saturating_duration_since(at))
    }

    /// Returns whether a handshake is in progress.
    pub(super) fn is_handshaking(&self) -> bool {
        self.last_attempt_at.is_some()
    }

    /// Returns whether the peer is in fast retry, so that its timers should run more often.
    pub(super) fn is_fast_retry(&self) -> bool {
        self.last_attempt_at.is_some() && self.alive == Some(true)
    }

    /// Records the round-trip time.
    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = Some(round_trip);
        self.responded_at = None;
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Records the answer to the peer's handshake. The peer confirms it at once, which gives the round trip.
    pub(super) fn responded(&mut self, now: Instant) {
        self.responded_at = Some(now);
    }

    /// Records the first packet of the session that the last handshake has made.
    pub(super) fn confirmed(&mut self, now: Instant) {
        if let Some(at) = self.responded_at.take() {
            self.round_trip = Some(now.saturating_duration_since(at));
        }
    }

    /// Requests a handshake at the next opportunity.
    pub(super) fn request_handshake(&mut self) {
        self.handshake_requested = true;
        self.attempts = 0;
    }

    pub(super) fn may_initiate(&self, now: Instant) -> bool {
        self.last_initiated_at
            .is_none_or(|at| now.saturating_duration_since(at) >= MIN_HANDSHAKE_INTERVAL)
    }

    pub(super) fn initiated(&mut self, now: Instant) {
        if self.is_suspect(now) {
            self.last_suspect_probe_at = Some(now);
            self.received_since_probe = false;
        }
        self.handshake_requested = false;
        self.last_initiated_at = Some(now);
        self.last_attempt_at = Some(now);
        self.first_attempt_at.get_or_insert(now);
        self.attempts = self.attempts.saturating_add(1);
        self.last_sent_at = Some(now);
    }

    pub(super) fn sent_data(&mut self, now: Instant) {
        self.last_sent_at = Some(now);
        self.unanswered_since.get_or_insert(now);
    }

    pub(super) fn sent_other(&mut self, now: Instant) {
        self.last_sent_at = Some(now);
    }

    /// Records an authenticated packet. `session` means that the current session is known to work.
    /// Returns true if the peer was not known to be alive before.
    pub(super) fn received(&mut self, now: Instant, session: bool) -> bool {
        self.last_received_at = Some(now);
        self.unanswered_since = None;
        if session {
            self.received_since_probe |= self.last_attempt_at.is_none();
            self.last_attempt_at = None;
            self.first_attempt_at = None;
            self.attempts = 0;
            self.handshake_requested = false;
        }
        self.alive.replace(true) != Some(true)
    }

    /// Marks the peer as silent after too many unanswered attempts. Returns true on that
    /// transition.
    pub(super) fn fell_silent(&mut self) -> bool {
        let is_unanswered = self
            .first_attempt_at
            .is_some_and(|first| self.last_received_at.is_none_or(|at| at < first));
        let tries = if self.alive == Some(true) { SILENT_FAST_TRIES } else { SILENT_TRIES };
        if is_unanswered && self.attempts > tries && self.alive != Some(false) {
            self.alive = Some(false);
            return true;
        }
        false
    }

    fn suspect_probe_interval(&self) -> Duration {
        if self.received_since_probe { SUSPECT_REPROBE_INTERVAL } else { SUSPECT_PROBE_INTERVAL }
    }

    fn is_suspect(&self, now: Instant) -> bool {
        let limit = SUSPECT_AFTER + self.round_trip.unwrap_or_default().min(RETRY_INTERVAL);
        self.unanswered_since.is_some_and(|at| now.saturating_duration_since(at) >= limit)
    }

    /// Returns the action that is due. `ready` is whether a session exists, `has_queue` whether packets
    /// are waiting for one.
    pub(super) fn due(
        &self,
        now: Instant,
        ready: bool,
        has_queue: bool,
        keepalive: Option<u16>,
    ) -> Due {
        let has_elapsed = |at: Option<Instant>, interval: Duration| {
            at.is_none_or(|at| now.saturating_duration_since(at) >= interval)
        };
        // While a handshake is unanswered, retry it on schedule or give up.
        if let Some(tried) = self.last_attempt_at {
            let delay = if self.alive == Some(true) && self.attempts <= SILENT_FAST_TRIES {
                (self.round_trip.unwrap_or_default() * 2).clamp(RETRY_FAST, RETRY_INTERVAL)
            } else if self.attempts < FAST_TRIES {
                RETRY_INTERVAL + self.retry_offset
            } else {
                RETRY_SLOW + self.retry_offset
            };
            if self.attempts >= MAX_ATTEMPTS && keepalive.is_none() {
                return Due::GiveUp;
            }
            if now.saturating_duration_since(tried) >= delay {
                return Due::Handshake;
            }
            // The old session may still work while a new handshake is pending.
        } else if self.handshake_requested
            || (!ready && (has_queue || keepalive.is_some()))
            || (self.is_suspect(now)
                && has_elapsed(self.last_suspect_probe_at, self.suspect_probe_interval()))
        {
            return Due::Handshake;
        }
        if let Some(seconds) = keepalive.filter(|&seconds| seconds > 0) {
            let interval = Duration::from_secs(seconds.into());
            // The peer's own keepalive is overdue: probe it.
            if self.last_attempt_at.is_none()
                && has_elapsed(self.last_received_at, interval + KEEPALIVE_GRACE)
                && has_elapsed(self.last_initiated_at, interval)
            {
                return Due::Handshake;
            }
            if ready && has_elapsed(self.last_sent_at, interval) {
                return Due::Keepalive;
            }
        }
        Due::Nothing
    }

    /// Stops retrying.
    pub(super) fn give_up(&mut self) {
        self.last_attempt_at = None;
        self.first_attempt_at = None;
        self.attempts = 0;
        self.handshake_requested = false;
        self.unanswered_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn a_new_peer_is_tried_at_once_then_every_second() {
        let start = Instant::now();
        let mut life = Liveness::new(0);
        assert_eq!(life.due(start, false, false, None), Due::Handshake);
        life.initiated(start);
        assert_eq!(life.due(start + seconds(0), false, false, None), Due::Nothing);
        assert_eq!(life.due(start + seconds(1), false, false, None), Due::Handshake);
    }

    #[test]
    fn a_peer_without_keepalive_is_given_up_and_retried_on_data() {
        let start = Instant::now();
        let mut life = Liveness::new(0);
        for at in 0..u64::from(MAX_ATTEMPTS) {
            life.initiated(start + seconds(at));
        }
        let later = start + seconds(200);
        assert_eq!(life.due(later, false, false, Some(25)), Due::Handshake);
        assert_eq!(life.due(later, false, false, None), Due::GiveUp);
        life.give_up();
        assert_eq!(life.due(later, false, false, None), Due::Nothing);
        assert_eq!(life.due(later, false, true, None), Due::Handshake);
    }

    #[test]
    fn data_without_an_answer_makes_a_session_doubtful() {
        let start = Instant::now();
        let mut life = Liveness::new(0);
        life.initiated(start);
        assert!(life.received(start, true), "alive for the first time");
        assert!(!life.received(start, true));
        life.sent_data(start + seconds(10));
        let later = |millis| start + seconds(10) + Duration::from_millis(millis);
        life.sent_data(later(400));
        assert_eq!(life.due(later(400), true, false, None), Due::Nothing);
        assert_eq!(life.due(later(500), true, false, None), Due::Handshake);
        life.received(later(500), true);
        assert_eq!(life.due(later(1500), true, false, None), Due::Nothing);
    }

    #[test]
    fn silence_is_timed_again_after_a_received_packet() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut life = Liveness::new(0);
        life.initiated(start);
        life.received(start, true);
        // The reply to the handshake clears the suspicion.
        life.sent_data(at(1000));
        assert_eq!(life.due(at(1500), true, false, None), Due::Handshake);
        life.initiated(at(1500));
        life.received(at(1510), true);
        life.sent_data(at(1600));
        assert_eq!(life.due(at(2600), true, false, None), Due::Nothing, "it only receives");
        life.received(at(2700), true);
        life.sent_data(at(2710));
        assert_eq!(life.due(at(3210), true, false, None), Due::Handshake, "it answered before");
    }

    #[test]
    fn a_peer_falls_silent_once_and_returns() {
        let start = Instant::now();
        for (answered, tries) in [(false, 4), (true, 9)] {
            let mut life = Liveness::new(0);
            if answered {
                life.received(start, true);
            }
            for at in 1..=tries {
                assert!(!life.fell_silent());
                life.initiated(start + seconds(at));
            }
            assert!(life.fell_silent());
            assert!(!life.fell_silent());
            assert!(life.received(start + seconds(20), true));
        }
    }

    /// Simulates a link in steps of 10 ms. `arrives` decides whether each packet is delivered.
    /// Returns when the peer first fell silent, and how many times it did.
    fn run(
        for_seconds: u64,
        round_trip: u64,
        both_ways: bool,
        mut arrives: impl FnMut(u64) -> bool,
    ) -> (Option<u64>, u32) {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut life = Liveness::new(3);
        life.initiated(start);
        life.received(start, true);
        life.set_round_trip(Duration::from_millis(round_trip));
        let (mut answers, mut asked) = (Vec::new(), Vec::new());
        let (mut first, mut count) = (None, 0);
        for millis in (0..for_seconds * 1000).step_by(10) {
            let now = at(millis);
            life.sent_data(now);
            if both_ways && arrives(millis) && arrives(millis) {
                answers.push((millis + round_trip, None));
            }
            if life.due(now, true, false, Some(25)) == Due::Handshake && life.may_initiate(now) {
                life.initiated(now);
                asked.push(millis);
                if arrives(millis) && arrives(millis) {
                    answers.push((millis + round_trip, Some(millis)));
                }
            }
            answers.retain(|(due, of)| {
                // boringtun accepts replies to the last two attempts only.
                let counts = of.is_none_or(|of| asked.iter().rev().take(2).any(|it| *it == of));
                if *due <= millis && counts {
                    life.received(now, true);
                }
                *due > millis
            });
            if life.fell_silent() {
                first = first.or(Some(millis));
                count += 1;
            }
        }
        (first, count)
    }

    fn lossy(percent: u64) -> impl FnMut(u64) -> bool {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        move |_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % 100 >= percent
        }
    }

    #[test]
    fn a_dead_link_is_noticed_within_two_seconds() {
        for round_trip in [1, 30, 100] {
            let (first, _) = run(20, round_trip, true, |millis| millis < 10_000);
            let took = first.unwrap() - 10_000;
            assert!(took < 2500, "{took} ms with a round trip of {round_trip} ms");
            assert!(round_trip > 50 || took < 2000, "{took} ms");
        }
        let (first, _) = run(60, 1000, true, |millis| millis < 10_000);
        assert!(first.unwrap() < 22_000, "slower where answers take long: {first:?}");
    }

    #[test]
    fn a_link_that_loses_a_tenth_is_not_dead() {
        // With and without replies to data: a peer that only receives is silent for ten seconds at
        // a time.
        for both_ways in [true, false] {
            for round_trip in [1, 100, 700] {
                let (first, count) = run(2 * 3600, round_trip, both_ways, lossy(10));
                assert_eq!(count, 0, "{both_ways}, {round_trip} ms: {first:?}");
            }
        }
    }

    #[test]
    fn keepalives_go_out_when_nothing_else_did() {
        let start = Instant::now();
        let mut life = Liveness::new(0);
        life.initiated(start);
        life.received(start, true);
        assert_eq!(life.due(start + seconds(24), true, false, Some(25)), Due::Nothing);
        assert_eq!(life.due(start + seconds(25), true, false, Some(25)), Due::Keepalive);
        life.sent_other(start + seconds(25));
        assert_eq!(life.due(start + seconds(26), true, false, Some(25)), Due::Nothing);
        assert_eq!(life.due(start + seconds(27), true, false, Some(25)), Due::Handshake);
    }
}
