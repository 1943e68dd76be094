//! The real failure detector, while the manager that reports the workers' heartbeats fails.

use std::{collections::BTreeMap, time::Duration};

use smr_membership::{
    Check as Probe, CheckResult, FailureDetector, MemberState, PingResult, Request, Settings, Step,
};
use smr_model::Health;

use super::keyspace::WORKERS;
use crate::{Bug, Check, Failure, Options, random::Random};

const LEADER: u64 = 1;
const TICK_MILLIS: u64 = 250;

/// Simulates the loss of the manager that all workers have chosen. Returns the nodes that were
/// marked down.
///
/// # Errors
/// Fails if a worker is among them.
pub fn lost_manager(options: &Options) -> Result<Vec<u64>, Failure> {
    let mut random = Random::new(options.seed);
    let settings =
        Settings { down_after: Duration::from_secs(random.between(2, 5)), ..Settings::default() };
    let (lost, lost_at) = (random.between(2, 3), random.between(3000, 6000));
    // A worker waits three seconds for its manager, and then tries the others.
    let resumed_at: BTreeMap<u64, u64> =
        WORKERS.map(|id| (id, lost_at + random.between(3000, 5000))).collect();

    let state = |id| MemberState {
        health: Some(Health::Ready),
        is_restricted: WORKERS.contains(&id),
        ..MemberState::default()
    };
    let mut detector = FailureDetector::new(LEADER, Duration::ZERO);
    detector.set_members(Duration::ZERO, &(1..=*WORKERS.end()).map(|id| (id, state(id))).collect());

    let mut down = Vec::new();
    for millis in (0..80).map(|tick| tick * TICK_MILLIS) {
        let now = Duration::from_millis(millis);
        let answers = |node: u64| match resumed_at.get(&node) {
            // Without a report of its heartbeats, a worker is asked like any other node.
            Some(at) => {
                !(lost_at..*at).contains(&millis) || options.bug != Some(Bug::TrustSummaries)
            }
            None => node != lost || millis < lost_at,
        };

        let mut requests = if millis % 1000 == 0 { detector.ping() } else { Vec::new() };
        for step in detector.evaluate(now, &settings, |_| false) {
            match step {
                Step::Send(request) => requests.push(request),
                Step::Down { node, message, .. } if WORKERS.contains(&node) => {
                    return Err(Failure {
                        check: Check::WorkersStayReady,
                        message: format!("worker {node}: {message}"),
                    });
                }
                Step::Down { node, cause, .. } => {
                    detector.health_written(node, Health::Down, Some(cause));
                    down.push(node);
                }
                Step::Ready { .. } | Step::TransferLeadership { .. } => {}
            }
        }

        for Request { id, check } in requests {
            let reached =
                |node| if answers(node) { PingResult::Reached } else { PingResult::Unreachable };
            let result = match check {
                Probe::Ping(node) if answers(node) => {
                    CheckResult::Pong { disk_stalled: Duration::ZERO }
                }
                Probe::IndirectPing { via, target } if answers(via) => {
                    CheckResult::Probed(reached(target))
                }
                Probe::Reach(node) => CheckResult::Probed(reached(node)),
                Probe::Ping(_) | Probe::IndirectPing { .. } => CheckResult::None,
            };
            detector.record_response(now, id, result);
        }
    }
    Ok(down)
}
