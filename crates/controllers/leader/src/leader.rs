//! Runs the controllers while this node is the leader.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    drained, encryption, error::ControllerError, finished, garbage_collection, health, members,
    options::Options, orphans, placement, rollbacks, service_addresses, term::Term,
};

/// Delay before restarting stopped controllers.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The cluster's controllers, which run while this node is the leader.
pub struct Leader {
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Leader {
    /// Starts watching leadership. Must be called within a tokio runtime.
    pub fn start(options: Options) -> Self {
        let stop = CancellationToken::new();
        let task = tokio::spawn(watch_leadership(options, stop.clone()));
        Self { stop, task: Mutex::new(Some(task)) }
    }

    /// Stops all controllers and waits for them. An in-flight write may or may not be committed.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task
            && let Err(error) = task.await
        {
            tracing::error!(%error, "leader controllers panicked");
        }
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Runs a [`Term`] whenever this node is the leader and ready, and ends it as soon as that changes.
async fn watch_leadership(options: Options, stop: CancellationToken) {
    let mut leadership = options.control.store().leadership();
    loop {
        let current = *leadership.borrow_and_update();
        if current.is_me && current.ready {
            tracing::info!(term = current.term, "this node is now the leader");
            let term = Term::new(options.clone(), current.term);
            let term_ended = async {
                leadership
                    .wait_for(|it| !it.is_me || !it.ready || it.term != current.term)
                    .await
                    .is_ok()
            };
            let outcome = tokio::select! {
                () = stop.cancelled() => return,
                goes_on = term_ended => Some(goes_on),
                () = run_controllers(term) => None,
            };
            match outcome {
                Some(true) => {
                    tracing::info!(term = current.term, "this node is no longer the leader")
                }
                Some(false) => return,
                None => tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(RESTART_DELAY) => {}
                },
            }
            continue;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Runs all controllers until one of them stops. Dropping the future cancels them all.
async fn run_controllers(term: Term) {
    let mut controllers = JoinSet::new();
    controllers.spawn(named("placement", placement::run(term.clone())));
    controllers.spawn(named("rollbacks", rollbacks::run(term.clone())));
    controllers.spawn(named("orphans", orphans::run(term.clone())));
    controllers.spawn_on(named("health", health::run(term.clone())), &term.options.pings.runtime());
    controllers.spawn(named("members", members::run(term.clone())));
    controllers.spawn(named("cleaning", garbage_collection::run(term.clone())));
    controllers.spawn(named("finished", finished::run(term.clone())));
    controllers.spawn(named("jobs", crate::jobs::run(term.clone())));
    controllers.spawn(named("image updates", crate::image_updates::run(term.clone())));
    controllers.spawn(named("drained", drained::run(term.clone())));
    controllers.spawn(named("encryption", encryption::run(term.clone())));
    controllers.spawn(named("services", service_addresses::run(term.clone())));
    for (name, controller) in &term.options.controllers {
        let future = controller(term.number);
        controllers.spawn(named(name, async move {
            future.await;
            Ok(())
        }));
    }
    drop(term);
    match controllers.join_next().await {
        Some(Ok((_, Ok(())))) | None => {}
        Some(Ok((controller, Err(error)))) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(controller, error, "leader controller failed, restarting it");
        }
        Some(Err(error)) => tracing::error!(%error, "leader controller panicked"),
    }
}

async fn named(
    name: &'static str,
    controller: impl Future<Output = Result<(), ControllerError>>,
) -> (&'static str, Result<(), ControllerError>) {
    (name, controller.await)
}
