//! Answers the health checks of load balancers, and takes a stopping node out of their rotation.
//!
//! A balancer notices a failing node only after several checks, and sends clients until then. A
//! fixed delay before each stop would be too short for some balancers and wasted where there is
//! none. So the proxy remembers who checks it, and waits for those.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use http::{Response, StatusCode};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{atomic_instant::AtomicInstant, body::Content, page};

/// The path that answers health checks, for any or no host.
pub const HEALTH_PATH: &str = "/.well-known/smr/health";

/// Who asks twice within this time is a balancer. AWS checks every 30 seconds by default.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(35);

/// The failed checks after which common balancers take a server out of rotation.
const FAILURES_TO_NOTICE: u32 = 3;

/// A balancer may need more failed checks, so it must also have sent no request for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The maximum number of checkers that are remembered.
const MAX_CHECKERS: usize = 256;

/// Whether load balancers should send clients to this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    /// They should.
    #[default]
    Ready,
    /// An administrator has drained the node.
    Drained,
    /// The node reaches none of the replicas.
    Isolated,
}

pub(crate) struct HealthChecks {
    state: watch::Sender<State>,
    is_stopping: AtomicBool,
    /// When the last request other than a check arrived. Updated only while the node stops.
    last_request: AtomicInstant,
}

#[derive(Default)]
struct State {
    health: Health,
    /// By address and use of TLS, because a balancer judges each port separately.
    checkers: HashMap<(IpAddr, bool), Checker>,
}

struct Checker {
    last_check: Instant,
    is_balancer: bool,
    /// The checks that have failed in a row.
    failures: u32,
}

impl State {
    fn forget_silent_checkers(&mut self, now: Instant) {
        self.checkers.retain(|_, it| now <= it.last_check + MAX_CHECK_INTERVAL);
    }

    fn record_check(&mut self, key: (IpAddr, bool), has_failed: bool, now: Instant) {
        self.forget_silent_checkers(now);
        let previous = self.checkers.remove(&key);
        let failures = previous.as_ref().map_or(0, |it| it.failures);
        let failures = if has_failed { failures.saturating_add(1) } else { 0 };
        if self.checkers.len() < MAX_CHECKERS {
            let checker = Checker { last_check: now, is_balancer: previous.is_some(), failures };
            self.checkers.insert(key, checker);
        }
    }

    fn balancers(&self) -> impl Iterator<Item = &Checker> {
        self.checkers.values().filter(|it| it.is_balancer)
    }
}

impl HealthChecks {
    pub(crate) fn new() -> Self {
        Self {
            state: watch::Sender::default(),
            is_stopping: AtomicBool::new(false),
            last_request: AtomicInstant::now(),
        }
    }

    pub(crate) fn set(&self, health: Health) {
        self.state.send_modify(|state| state.health = health);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    pub(crate) fn answer(&self, checker: IpAddr, uses_tls: bool) -> Response<Content> {
        let health = self.state.borrow().health;
        let problem = match health {
            _ if self.is_stopping() => Some("stopping"),
            Health::Drained => Some("drained"),
            Health::Isolated => Some("isolated"),
            Health::Ready => None,
        };
        let now = Instant::now();
        self.state.send_modify(|it| it.record_check((checker, uses_tls), problem.is_some(), now));
        let status = problem.map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
        page::local(status, "text/plain", format!("{}\n", problem.unwrap_or("ok")))
    }

    pub(crate) fn record_request(&self, now: Instant) {
        if self.is_stopping() {
            self.last_request.set(now);
        }
    }

    /// Fails all further checks. Returns whether a balancer has been checking.
    pub(crate) fn begin_stop(&self) -> bool {
        self.is_stopping.store(true, Relaxed);
        self.state.send_modify(|state| state.forget_silent_checkers(Instant::now()));
        self.state.borrow().balancers().next().is_some()
    }

    /// Waits until all balancers have seen the node fail, and requests have ceased.
    pub(crate) async fn wait_until_noticed(&self) {
        let have_noticed = |it: &State| it.balancers().all(|it| it.failures >= FAILURES_TO_NOTICE);
        let _ = self.state.subscribe().wait_for(have_noticed).await;
        self.last_request.set(Instant::now());
        while Instant::now() < self.last_request.get() + QUIET_TIME {
            sleep_until(self.last_request.get() + QUIET_TIME).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;
    use tokio::time::advance;

    use super::*;

    const BALANCER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[tokio::test(start_paused = true)]
    async fn only_repeated_recent_checks_delay_a_stop() {
        for (checks, silence, is_delayed) in
            [(0, 0, false), (1, 0, false), (2, 30, true), (2, 40, false)]
        {
            let health = HealthChecks::new();
            for _ in 0..checks {
                health.answer(BALANCER, false);
            }
            advance(Duration::from_secs(silence)).await;
            assert_eq!(health.begin_stop(), is_delayed, "{checks} checks, {silence} s ago");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_waits_for_three_failed_checks_of_each_port_and_for_the_last_request() {
        let health = HealthChecks::new();
        for uses_tls in [false, false, true, true] {
            health.answer(BALANCER, uses_tls);
        }
        assert!(health.begin_stop());
        let mut noticed = std::pin::pin!(health.wait_until_noticed());
        for uses_tls in [false, false, false, true, true, true] {
            advance(QUIET_TIME * 2).await;
            assert!(poll!(&mut noticed).is_pending());
            assert_eq!(health.answer(BALANCER, uses_tls).status(), 503);
        }
        for _ in 0..4 {
            assert!(poll!(&mut noticed).is_pending());
            advance(QUIET_TIME / 2).await;
            health.record_request(Instant::now());
        }
        let last_request = Instant::now();
        noticed.await;
        assert_eq!(last_request.elapsed(), QUIET_TIME);
    }
}
