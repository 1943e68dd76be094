//! Lets the replicas that start together share the inspections of their image.
//!
//! The containerd store adds up an image's size for every inspection, which costs a tenth of a
//! container's start. A cache could miss that a tag has just moved, so an answer is shared only with
//! callers that were waiting before its request was sent.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::time::{error::Elapsed, timeout};

/// The most references whose last answer is kept.
const MAX_REFERENCES: usize = 256;

tokio::task_local! {
    static STEP_BEGAN: Instant;
}

/// Runs a step in which an image that was found is not inspected again. It must not move or remove tags.
pub async fn inspecting_images_once<T>(step: impl Future<Output = T>) -> T {
    STEP_BEGAN.scope(Instant::now(), step).await
}

/// What the engine has found, and when it was asked. It is locked during a request.
type LastAnswer<T> = Arc<tokio::sync::Mutex<Option<(Instant, T)>>>;

/// The last answers, by reference.
#[derive(Debug, Default)]
pub(super) struct SharedLookups<T>(Mutex<HashMap<String, LastAnswer<T>>>);

impl<T: Clone> SharedLookups<T> {
    /// Returns the answer of `request`, or of another that is recent enough. Waits at most `limit` for
    /// earlier requests, whose timeouts would add up behind a hung engine.
    pub(super) async fn get<E>(
        &self,
        reference: &str,
        limit: Duration,
        request: impl Future<Output = Result<Option<T>, E>>,
    ) -> Result<Result<Option<T>, E>, Elapsed> {
        let asked = STEP_BEGAN.try_get().unwrap_or_else(|_| Instant::now());
        let mut last = timeout(limit, self.last_answer(reference).lock_owned()).await?;
        if let Some((_, found)) = last.as_ref().filter(|(sent, _)| asked < *sent) {
            return Ok(Ok(Some(found.clone())));
        }

        let sent = Instant::now();
        let answer = request.await;
        *last = answer.as_ref().ok().and_then(|found| Some((sent, found.clone()?)));
        Ok(answer)
    }

    fn last_answer(&self, reference: &str) -> LastAnswer<T> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MAX_REFERENCES {
            all.clear();
        }
        Arc::clone(all.entry(reference.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::pending};

    use futures_util::future::{join, join_all};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    /// An engine whose answer is the number of the request.
    #[derive(Default)]
    struct Engine {
        lookups: SharedLookups<u32>,
        requests: Cell<u32>,
        lacks_image: Cell<bool>,
    }

    impl Engine {
        async fn inspect(&self, reference: &str) -> Option<u32> {
            let request = async {
                self.requests.update(|it| it + 1);
                tokio::task::yield_now().await;
                Ok::<_, ()>((!self.lacks_image.get()).then(|| self.requests.get()))
            };
            self.lookups.get(reference, LIMIT, request).await.unwrap().unwrap()
        }
    }

    #[tokio::test]
    async fn an_answer_is_shared_only_with_those_who_asked_before_its_request() {
        let engine = Engine::default();
        let answers = join_all([(); 4].map(|()| engine.inspect("web"))).await;

        assert_eq!(answers, [1, 2, 2, 2].map(Some));
        assert_eq!(engine.inspect("web").await, Some(3));
    }

    #[tokio::test]
    async fn a_step_inspects_each_image_once_but_asks_again_for_a_missing_one() {
        let engine = Engine::default();
        engine.inspect("web").await;

        inspecting_images_once(async {
            engine.lacks_image.set(true);
            assert_eq!(engine.inspect("web").await, None);

            engine.lacks_image.set(false);
            for (reference, request) in [("web", 3), ("db", 4), ("web", 3)] {
                assert_eq!(engine.inspect(reference).await, Some(request));
            }
        })
        .await;
    }

    #[tokio::test]
    async fn nobody_waits_for_a_hung_request_beyond_the_limit() {
        let lookups = SharedLookups::<u32>::default();
        let ask = || {
            let hung = lookups.get("web", Duration::ZERO, pending::<Result<_, ()>>());
            timeout(Duration::from_millis(200), hung)
        };

        let (first, second) = join(ask(), ask()).await;
        assert!(first.is_err() && matches!(second, Ok(Err(_))));
    }
}
