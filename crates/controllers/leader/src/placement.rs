//! The placement loop: watches the keyspace, decides on assignments and rollouts, and writes them.
//!
//! A single task owns all state. It decides at most once per debounce period: it runs the rollout
//! planner and the scheduler on the affected objects, and writes the differences. It then waits for
//! its own writes to arrive through the watch, so that it never decides on state it has already
//! replaced.

use std::{convert::Infallible, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_control::{Change, Control, Reflector};
use smr_keyspace::{list_together, own_range};
use smr_placement::{AppliedObject, AssignmentBatch, Controller, Decode};
use smr_store::WatchBatch;
use smr_wire::Rebalance;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{error::ControllerError, term::Term};

/// Delay before reloading the keyspace after an error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for the loop's own writes to arrive through the watch.
const WRITE_ECHO_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum sleep, which bounds how long a clock jump goes unnoticed.
const MAX_SLEEP: Duration = Duration::from_secs(30);

/// Runs until it is dropped at the end of the term.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    loop {
        let error = match PlacementLoop::load(term.clone()) {
            Ok(mut placement) => match placement.run().await {
                Ok(never) => match never {},
                Err(error) => error,
            },
            Err(error) => error,
        };
        log_restart(&error);
        sleep(RETRY_DELAY).await;
    }
}

fn log_restart(error: &ControllerError) {
    let error = error as &dyn std::error::Error;
    tracing::warn!(error, "restarting replica placement from the stored state");
}

/// Feeds the [`Controller`] and writes what it decides.
struct PlacementLoop {
    term: Term,
    controller: Controller,
    changes: Reflector,
    /// End of the current debounce period.
    due: Option<Instant>,
    /// Earliest time of the next decision. A change after a quiet period is decided at once, and the
    /// rest of a burst together.
    next_decision: Instant,
    /// Earliest time of the next rebalancing move.
    next_move: Instant,
}

impl PlacementLoop {
    fn load(term: Term) -> Result<Self, ControllerError> {
        let (revision, kvs) =
            list_together(&Controller::prefixes(), |query| term.store().range(query))?;
        let (name, ready_within) = (term.control().node_name(), term.options.settings.ready_within);
        let mut controller = Controller::new(name, ready_within, decode(term.control().clone()));
        controller.load(revision, kvs.iter(), Timestamp::now());
        let changes = Reflector::since(term.store(), own_range(), revision);
        term.nodes.send_replace(controller.nodes().clone());
        let now = Instant::now();
        Ok(Self { term, controller, changes, due: Some(now), next_decision: now, next_move: now })
    }

    async fn run(&mut self) -> Result<Infallible, ControllerError> {
        loop {
            let wake = self.wake();
            tokio::select! {
                change = self.changes.next() => self.handle(change)?,
                () = sleep_until(wake) => self.reconcile().await?,
            }
        }
    }

    /// Returns the next wake-up time.
    fn wake(&self) -> Instant {
        let now = Instant::now();
        let mut wake = now + MAX_SLEEP;
        if let Some(due) = self.due {
            wake = wake.min(due);
        }
        if let Some(at) = self.controller.wake_at() {
            let wait = at.duration_since(Timestamp::now()).max(SignedDuration::ZERO);
            // Add a millisecond, because stored timestamps are less precise than timers.
            wake = wake.min(now + wait.unsigned_abs() + Duration::from_millis(1));
        }
        if self.wants_balance() {
            wake = wake.min(self.next_move);
        }
        wake
    }

    fn handle(&mut self, change: Change) -> Result<(), ControllerError> {
        match change {
            Change::One(batch) => self.apply(&batch),
            Change::Everything => return Err(ControllerError::StaleCache),
        }
        Ok(())
    }

    fn apply(&mut self, batch: &WatchBatch) {
        let now = Timestamp::now();
        self.controller.advance_to(batch.revision);
        let mut nodes_changed = false;
        for change in batch.events.iter().map(smr_keyspace::Change::from) {
            nodes_changed |= self.controller.apply(change.path, change.written, now);
        }
        if nodes_changed {
            self.term.nodes.send_replace(self.controller.nodes().clone());
        }
        if self.controller.take_has_garbage() {
            self.term.gc_trigger.notify_one();
        }
        if self.controller.is_dirty() && self.due.is_none() {
            self.due = Some(self.next_decision);
        }
    }

    /// Decides on all dirty objects and writes the result.
    async fn reconcile(&mut self) -> Result<(), ControllerError> {
        // Decide on everything that is already committed, such as the rest of a large apply.
        while let Some(change) = self.changes.try_next() {
            self.handle(change)?;
        }
        self.due = None;
        // No nodes are known until the first member has registered.
        if self.controller.nodes().members.is_empty() {
            return Ok(());
        }
        self.load_missing_generations().await;
        let batch = self.controller.decide(Timestamp::now());
        self.next_decision = Instant::now() + self.term.options.settings.debounce;
        self.write(batch).await?;
        if self.wants_balance() && Instant::now() >= self.next_move {
            self.balance().await?;
        }
        Ok(())
    }

    /// Loads the previous definitions that the controller is missing.
    async fn load_missing_generations(&mut self) {
        for (key, generation) in self.controller.missing_generations() {
            let found = self
                .term
                .control()
                .objects()
                .object_at(&key, generation)
                .await
                .inspect_err(|error| {
                    let error = error as &dyn std::error::Error;
                    tracing::warn!(%key, generation, error, "failed to read a previous definition");
                });
            self.controller.set_previous_generation(
                &key,
                generation,
                found.ok().flatten().map(AppliedObject::from),
            );
        }
    }

    async fn write(&mut self, batch: AssignmentBatch) -> Result<(), ControllerError> {
        if batch.is_empty() {
            return Ok(());
        }
        let written =
            self.term.control().replicas().write_assignments(self.term.number, batch).await?;
        for object in written.conflicts {
            tracing::debug!(?object, "write conflict, recomputing placement");
            self.controller.mark_dirty(object);
        }
        if self.controller.is_dirty() {
            self.due = Some(Instant::now() + self.term.options.settings.debounce);
        }
        // Wait for these writes to arrive through the watch before deciding again.
        while self.controller.revision() < written.revision {
            match timeout(WRITE_ECHO_TIMEOUT, self.changes.next()).await {
                Ok(change) => self.handle(change)?,
                Err(_) => break,
            }
        }
        Ok(())
    }

    fn wants_balance(&self) -> bool {
        match self.controller.nodes().cluster.rebalance {
            Rebalance::Off => false,
            Rebalance::OnJoin => self.controller.has_new_nodes(),
            Rebalance::Continuous => true,
        }
    }

    /// Moves one replica to even out the load.
    async fn balance(&mut self) -> Result<(), ControllerError> {
        let per_minute = self.controller.nodes().cluster.moves_per_minute.max(1);
        self.next_move = Instant::now() + Duration::from_secs(60) / per_minute;
        self.load_missing_generations().await;
        let batch = self.controller.balance(Timestamp::now());
        self.write(batch).await
    }
}

/// Returns an object decoder that logs unreadable objects.
fn decode(control: Control) -> Decode {
    Box::new(move |kv| {
        let read = control.decode(kv).inspect_err(|error| {
            let error = error as &dyn std::error::Error;
            tracing::error!(error, "failed to read object, leaving its replicas unchanged");
        });
        read.ok().map(AppliedObject::from)
    })
}
