//! Applies the quotas of a connection's client to each of its requests.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::{
    body::{Body, Frame, Incoming, SizeHint},
    service::Service,
};
use tokio::sync::Mutex;

use crate::{Pass, Permit, Priority, Refusal};

/// The most that a request body counts for. Larger ones are streamed, or need a role that may run
/// containers anyway.
const MAX_COUNTED_BODY: u64 = 1 << 20;

/// A service that counts its requests and their data, and answers 429 beyond the quotas.
pub struct Counted<S, B> {
    service: S,
    pass: Pass,
    explain: fn(Refusal) -> Response<B>,
}

impl<S, B> Counted<S, B> {
    /// Wraps `service`. `explain` returns a refusal in the format of the frontend's errors.
    pub fn new(service: S, pass: Pass, explain: fn(Refusal) -> Response<B>) -> Self {
        Self { service, pass, explain }
    }

    /// Returns the permits of a request and of its body. Even an empty body needs one, which a
    /// client does not get while it leaves too much response data unread.
    fn admit(&self, body: &Incoming) -> Result<(Permit, Permit), Refusal> {
        let length = body.size_hint().upper().unwrap_or(u64::MAX).min(MAX_COUNTED_BODY);
        let request = self.pass.begin_request()?;
        Ok((request, self.pass.reserve_bytes(length as usize, self.pass.priority())?))
    }

    fn refuse(&self, refusal: Refusal, version: Version) -> Response<B> {
        tracing::debug!(%refusal, "refused a request");
        let mut response = (self.explain)(refusal);
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
        if version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl<S, B> Service<Request<Incoming>> for Counted<S, B>
where
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
{
    type Response = Response<CountedBody<B>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let pass = self.pass.clone();
        let (permit, body_permit) = match self.admit(request.body()) {
            Ok(permits) => permits,
            Err(refusal) => {
                let response = self.refuse(refusal, request.version());
                let response = response.map(|body| CountedBody { body, pass, _request: None });
                return Box::pin(std::future::ready(Ok(response)));
            }
        };
        let handler = self.service.call(request);
        Box::pin(async move {
            let response = match pass.priority() {
                Priority::Normal => in_turns(pass.turn(), handler).await?,
                Priority::High => handler.await?,
            };
            drop(body_permit);
            Ok(response.map(|body| CountedBody { body, pass, _request: Some(permit) }))
        })
    }
}

/// Polls `handler` only while it holds `turn`, which it releases whenever it waits.
///
/// The runtime serves tasks in order, so a thousand costly requests of one client would delay every
/// step of another's. This way they queue at the lock, and occupy one thread at most.
async fn in_turns<F: Future>(turn: &Mutex<()>, handler: F) -> F::Output {
    let mut handler = pin!(handler);
    loop {
        let guard = match turn.try_lock() {
            Ok(guard) => guard,
            Err(_) => {
                let guard = turn.lock().await;
                // The lock passes from task to task, so the runtime must get to poll its sockets.
                tokio::task::yield_now().await;
                guard
            }
        };
        let mut guard = Some(guard);
        // The first poll is the handler's. The second means that it was woken.
        let step = poll_fn(|context| match guard.take() {
            Some(_guard) => handler.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        });
        if let Some(output) = step.await {
            return output;
        }
    }
}

/// A response body. Its request counts until it is dropped, and its data until that is sent.
pub struct CountedBody<B> {
    body: B,
    pass: Pass,
    _request: Option<Permit>,
}

struct Unsent {
    data: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Self { body, pass, .. } = &mut *self;
        let count =
            |data: Bytes| Bytes::from_owner(Unsent { _permit: pass.count_bytes(data.len()), data });
        Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;
    use crate::{Admission, ClientId, Http, Quota, Quotas, ShutdownSignals};

    /// Requests 2 MiB, and returns the status and the connection with the unread rest.
    async fn ask(admission: &Admission, client: &str) -> (String, DuplexStream) {
        let pass = admission.admit(ClientId::Named(client.into()), Priority::Normal).unwrap();
        let large =
            |_| std::future::ready(Ok::<_, std::io::Error>(Response::new("x".repeat(2 << 20))));
        let explain = |refusal: Refusal| Response::new(refusal.to_string());
        let service = Counted::new(hyper::service::service_fn(large), pass, explain);
        let (server, mut client) = tokio::io::duplex(1024);
        let http = Http::new(std::time::Duration::from_secs(3600));
        tokio::spawn(async move {
            http.serve_stream(server, ShutdownSignals::default(), service).await
        });
        client.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut line = [0; 12];
        client.read_exact(&mut line).await.unwrap();
        (String::from_utf8_lossy(&line[9..]).into_owned(), client)
    }

    #[tokio::test]
    async fn a_client_that_leaves_too_much_unread_is_refused_until_it_reads() {
        let quotas = Quotas::for_connections(Quota::UNLIMITED);
        let admission =
            Admission::new(Quotas { buffered_bytes: Quota::new(1 << 20, 8 << 20), ..quotas });
        let (_, mut unread) = ask(&admission, "kim").await;
        assert_eq!(ask(&admission, "kim").await.0, "429");
        assert_eq!(ask(&admission, "lee").await.0, "200");
        unread.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(ask(&admission, "kim").await.0, "200");
    }

    #[tokio::test]
    async fn a_handler_runs_only_in_its_turn_and_releases_it_while_it_waits() {
        let turn = Mutex::new(());
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let mut waiting = pin!(in_turns(&turn, receiver));
        assert!(waiting.as_mut().now_or_never().is_none());
        let other = turn.try_lock().unwrap();
        sender.send(7).unwrap();
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(other);
        assert_eq!(waiting.await, Ok(7));
    }
}
