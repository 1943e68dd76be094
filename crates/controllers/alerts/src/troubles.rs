//! Stores what this node sees going wrong, so that every node can list it as a problem.

mod control_ports;
mod members;
mod tracker;

use std::time::Duration;

use jiff::Timestamp;
use smr_control::Control;
use smr_keyspace::TROUBLES;
use smr_model::{NodeTroubles, TroubleSubject};
use smr_peer::Peers;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

pub use self::control_ports::ControlPortProbe;
use self::{control_ports::ControlPortChecks, members::MemberChecks, tracker::Tracker};

/// How often a node looks. It writes no more often, unless it finds a control port closed.
const INTERVAL: Duration = Duration::from_secs(5);

/// What does not work at one moment, each with a description.
pub type Observations = Vec<(TroubleSubject, String)>;

/// Reports the lasting ones of `observe`, and on the leader those of the members, until the future is dropped.
pub async fn report_troubles(
    control: Control,
    peers: Peers,
    probe: impl ControlPortProbe,
    observe: impl Fn() -> Observations,
) {
    // Checks and writes can both wait for seconds, which must not delay the observations.
    let (of_members, member_observations) = watch::channel(Observations::new());
    let (of_ports, mut port_observations) = watch::channel(Observations::new());
    let (wanted, to_store) = watch::channel(stored(&control));

    let checking = async {
        let mut checks = MemberChecks::default();
        let mut ticks = ticks();
        loop {
            ticks.tick().await;
            of_members.send_replace(checks.observe(&control, &peers).await);
        }
    };
    let probing = async {
        let mut checks = ControlPortChecks::default();
        let mut ticks = ticks();
        loop {
            ticks.tick().await;
            let closed = checks.observe(&control, &peers, &probe).await;
            of_ports.send_if_modified(|known| {
                let has_grown = closed.len() > known.len();
                *known = closed;
                has_grown
            });
        }
    };
    let tracking = async {
        let started = Instant::now();
        let mut tracker = Tracker::resume(stored(&control));
        let mut ticks = ticks();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = port_observations.changed() => {}
            }
            let mut seen = observe();
            seen.extend(port_observations.borrow().iter().cloned());
            seen.extend(member_observations.borrow().iter().cloned());
            wanted.send_replace(tracker.update(seen, started.elapsed(), Timestamp::now()));
        }
    };
    tokio::join!(checking, probing, tracking, keep_stored(&control, to_store));
}

fn ticks() -> tokio::time::Interval {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

fn stored(control: &Control) -> NodeTroubles {
    control.row(&TROUBLES.key(control.node_id())).ok().flatten().unwrap_or_default()
}

/// Compares with the stored row each time, since a write that seemed to fail may have been committed.
async fn keep_stored(control: &Control, mut wanted: watch::Receiver<NodeTroubles>) {
    let key = TROUBLES.key(control.node_id());
    // A member that lags does not see its own write, and must not repeat it for ever.
    let mut written: Option<(NodeTroubles, u64)> = None;

    while wanted.changed().await.is_ok() {
        let troubles = wanted.borrow_and_update().clone();
        let present = match &written {
            Some((unseen, revision)) if control.revision() < *revision => unseen.clone(),
            _ => stored(control),
        };
        if troubles == present {
            continue;
        }

        let op = if troubles.items.is_empty() { key.delete() } else { key.put(&troubles) };
        match control.write(vec![op]).await {
            Ok(revision) => written = Some((troubles, revision)),
            Err(error) => tracing::debug!(%error, "cannot store this node's troubles yet"),
        }
    }
}
