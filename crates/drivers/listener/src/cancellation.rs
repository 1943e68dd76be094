//! The cancellation of a token, for a task that is polled for every request.
//!
//! Each poll of the token's own future takes several locks. This one only reads a flag, until the token
//! has woken it.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// A future that is ready once a token is cancelled.
pub struct Cancellation {
    token: CancellationToken,
    wait: Pin<Box<WaitForCancellationFutureOwned>>,
    signal: Arc<Signal>,
    /// The waker that `signal` has.
    task: Waker,
}

struct Signal {
    is_raised: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_raised.store(true, Ordering::Release);
        self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
    }
}

impl Cancellation {
    /// Begins to wait for `token`.
    pub fn new(token: CancellationToken) -> Self {
        let task = Waker::noop().clone();
        let signal = Arc::new(Signal { is_raised: false.into(), task: task.clone().into() });
        let waker = Waker::from(Arc::clone(&signal));

        let mut wait = Box::pin(token.clone().cancelled_owned());
        if wait.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Self { token, wait, signal, task }
    }

    /// Returns whether the token is cancelled.
    pub fn has_happened(&self) -> bool {
        self.signal.is_raised.load(Ordering::Acquire) && self.token.is_cancelled()
    }
}

impl Future for Cancellation {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if !self.task.will_wake(context.waker()) {
            self.task = context.waker().clone();
            *self.signal.task.lock().unwrap_or_else(PoisonError::into_inner) = self.task.clone();
        }

        if self.signal.is_raised.load(Ordering::Acquire) {
            self.wait.as_mut().poll(context)
        } else {
            Poll::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn it_wakes_the_task_that_has_polled_it_last() {
        let token = CancellationToken::new();
        let mut cancellation = Cancellation::new(token.child_token());
        assert!((&mut cancellation).now_or_never().is_none() && !cancellation.has_happened());

        let waiting = tokio::spawn(cancellation);
        tokio::task::yield_now().await;
        token.cancel();
        waiting.await.unwrap();

        let late = Cancellation::new(token);
        assert!(late.has_happened() && late.now_or_never().is_some());
    }
}
