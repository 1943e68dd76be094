//! Runs the controllers while this node is the leader.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use smr_control::Control;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{PeerProbe, Settings, term::Term};

/// Delay before restarting stopped controllers.
const RETRY: Duration = Duration::from_millis(500);

/// Dependencies and settings of the leader's controllers.
#[derive(Clone)]
pub struct Options {
    /// The object API of this node, over its store.
    pub control: Control,
    /// Client for pinging other nodes.
    pub pings: Arc<dyn PeerProbe>,
    /// Intervals and timeouts.
    pub settings: Settings,
    /// Additional named controllers to run while this node is the leader. Each receives the term
    /// number.
    pub controllers: Vec<(&'static str, Controller)>,
}

/// A controller from another crate. It runs until it is dropped at the end of the term.
pub type Controller = Arc<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync>;

/// The cluster's controllers, which run while this node is the leader.
pub struct Leader {
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Leader {
    /// Starts watching leadership. Must be called within a tokio runtime.
    pub fn start(options: Options) -> Self {
        let stop = CancellationToken::new();
        let task = tokio::spawn(follow(options, stop.clone()));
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
async fn follow(options: Options, stop: CancellationToken) {
    let mut leadership = options.control.store().leadership();
    loop {
        let now = *leadership.borrow_and_update();
        if now.is_me && now.ready {
            tracing::info!(term = now.term, "this node is now the leader");
            let term = Term::new(options.clone(), now.term);
            let over = async {
                leadership
                    .wait_for(|it| !it.is_me || !it.ready || it.term != now.term)
                    .await
                    .is_ok()
            };
            let ended = tokio::select! {
                () = stop.cancelled() => return,
                goes_on = over => Some(goes_on),
                () = term.run() => None,
            };
            match ended {
                Some(true) => tracing::info!(term = now.term, "this node is no longer the leader"),
                Some(false) => return,
                None => tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(RETRY) => {}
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
