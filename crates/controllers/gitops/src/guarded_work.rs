//! Isolated execution of work on untrusted input: repositories, packs and their files.
//!
//! Each parser has its own limits; this is the safety net. The work runs on a thread with a large
//! stack and is cancelled on timeout or when the caller stops waiting. A panic becomes the failure
//! of one object instead of a lost task.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot};
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

/// The thread's stack size in bytes. Only the used part takes memory.
const STACK_BYTES: usize = 64 << 20;

/// Runs `work` for at most `limit`. The token passed to it is cancelled on timeout, when `cancel`
/// is cancelled, or when this future is dropped.
pub(crate) async fn run<T: Send + 'static>(
    limit: Duration,
    cancel: &CancellationToken,
    work: impl FnOnce(&CancellationToken) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let token = cancel.child_token();
    let _when_dropped = token.clone().drop_guard();
    let (sender, receiver) = oneshot::channel();
    let (runtime, work_token) = (Handle::current(), token.clone());
    let body = move || {
        let _runtime = runtime.enter();
        // The caller may have stopped waiting.
        let _ = sender.send(catch_unwind(AssertUnwindSafe(|| work(&work_token))));
    };
    let started =
        thread::Builder::new().name("gitops".to_owned()).stack_size(STACK_BYTES).spawn(body);
    started.map_err(|error| Failure::internal(&format!("cannot start a thread: {error}")))?;
    tokio::select! {
        done = receiver => match done {
            // After cancellation, the result says nothing about the repository.
            _ if cancel.is_cancelled() => Err(Failure::cancelled()),
            Ok(Ok(done)) => done,
            Ok(Err(_)) | Err(_) => Err(Failure::panicked()),
        },
        () = tokio::time::sleep(limit) => Err(Failure::timed_out(limit)),
        () = cancel.cancelled() => Err(Failure::cancelled()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use smr_model::ReasonCode;

    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    /// Returns work that runs until cancelled and then signals `ended`.
    fn endless(ended: mpsc::Sender<()>) -> impl FnOnce(&CancellationToken) -> Result<(), Failure> {
        move |cancel| {
            while !cancel.is_cancelled() {
                thread::yield_now();
            }
            ended.send(()).unwrap();
            Ok(())
        }
    }

    #[tokio::test]
    async fn work_ends_on_timeout_on_object_removal_and_with_its_caller() {
        let (sender, ended) = mpsc::channel();
        let never = CancellationToken::new();
        let late = run(Duration::from_millis(1), &never, endless(sender.clone())).await;
        assert_eq!(late.unwrap_err().reason.code, ReasonCode::TimedOut);
        ended.recv().unwrap();

        let removed = CancellationToken::new();
        removed.cancel();
        assert!(run(LONG, &removed, endless(sender.clone())).await.unwrap_err().is_transient);
        ended.recv().unwrap();

        let waiting =
            tokio::time::timeout(Duration::from_millis(1), run(LONG, &never, endless(sender)));
        assert!(waiting.await.is_err());
        ended.recv().unwrap();
    }

    #[tokio::test]
    async fn a_panic_is_a_failure_and_deep_recursion_is_not() {
        fn depth(left: usize) -> usize {
            let room = std::hint::black_box([left; 64]);
            if left == 0 { 0 } else { depth(left - 1) + room[0] - left + 1 }
        }
        let never = CancellationToken::new();
        let failure = run::<()>(LONG, &never, |_| panic!("a bug")).await.unwrap_err();
        assert_eq!((failure.reason.code, failure.is_transient), (ReasonCode::Internal, false));
        assert_eq!(run(LONG, &never, |_| Ok(depth(20_000))).await, Ok(20_000));
    }
}
