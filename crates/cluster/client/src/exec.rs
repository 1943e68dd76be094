//! Runs commands in containers over a WebSocket.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{BoxStream, SplitSink, SplitStream},
};
use hyper_util::rt::TokioIo;
use smr_model::ObjectKey;
use smr_wire::{
    ApplyQuery, Endpoint, ExecControl, ExecQuery, PortQuery, Resize, StreamItem, content::Binary,
    endpoints,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{self, Message, client::IntoClientRequest as _, protocol::Role},
};

use crate::{
    Client, Error, LogSource,
    call::websocket_request,
    connection::{Transport, parse_error_body, rebased},
    dial::dial,
    error::{Cause, transport_error},
    shared_connection::SharedConnection,
    stream::items,
};

/// The transport underneath the WebSocket.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Io for S {}

type Socket = WebSocketStream<Box<dyn Io>>;

/// A running command.
pub struct Exec {
    url: String,
    input: ExecInput,
    messages: SplitStream<Socket>,
}

/// The sending side of a running command.
pub struct ExecInput {
    url: String,
    sink: SplitSink<Socket, Message>,
}

/// The output of a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Bytes that the command wrote.
    Bytes(LogSource, Bytes),
    /// The exit code. This is always the last item.
    Exit(i64),
}

impl Client {
    /// Runs a command in the container of a replica.
    ///
    /// # Errors
    /// [`Error::Api`] when the cluster rejects the request, and the other variants when it is
    /// unreachable.
    pub async fn exec(&self, group: &str, replica: &str, query: &ExecQuery) -> Result<Exec, Error> {
        self.open_session(&endpoints::EXEC, [group, replica], query).await
    }

    /// Runs a command in a one-off container next to a replica.
    ///
    /// # Errors
    /// As for [`exec`](Self::exec).
    pub async fn run(&self, group: &str, replica: &str, query: &ExecQuery) -> Result<Exec, Error> {
        self.open_session(&endpoints::RUN, [group, replica], query).await
    }

    /// Prepares a command in a service of the project in `body`. Returns the service to [`run`](Self::run)
    /// it beside, and a stream of heartbeats. A temporary service is removed once that is dropped.
    ///
    /// # Errors
    /// As for [`exec`](Self::exec).
    pub async fn prepare_one_off(
        &self,
        service: &ObjectKey,
        query: &ApplyQuery,
        body: String,
    ) -> Result<(ObjectKey, BoxStream<'static, Result<StreamItem, Error>>), Error> {
        let endpoint = &endpoints::PREPARE_ONE_OFF;
        let request = self.request(endpoint, [&service.group, &service.name], query, body);
        let mut stream = items(self.chunks(request, true).await?, endpoint.route.path).boxed();

        match stream.next().await.transpose()? {
            Some(StreamItem::Event(event)) => Ok((event.object, stream)),
            _ => Err(closed_error(self.url())),
        }
    }

    /// Connects to a TCP port of a replica's container. The session's input and standard output are
    /// the two directions of the connection.
    ///
    /// # Errors
    /// As for [`exec`](Self::exec).
    pub async fn connect_port(&self, group: &str, replica: &str, port: u16) -> Result<Exec, Error> {
        self.open_session(&endpoints::CONNECT_PORT, [group, replica], &PortQuery { port }).await
    }

    async fn open_session<Q: serde::Serialize + Sync>(
        &self,
        endpoint: &Endpoint<2, Q, (), Binary>,
        names: [&str; 2],
        query: &Q,
    ) -> Result<Exec, Error> {
        // Build a request only to encode the query the same way as everywhere else.
        let url = self.request(endpoint, names, query, ()).build();
        let url = url.map_err(|err| self.request_error(err))?.url().clone();
        let route = endpoint.route.path;

        self.in_time(async {
            // A command forwards many ports at once, and one whose container does not read would stall the input of the others.
            if let Transport::Network { shared: Some(shared), .. } = self.transport()
                && endpoint.route != endpoints::CONNECT_PORT.route
            {
                return self.open_shared_session(shared, route, &url).await;
            }

            self.endpoints().connect(|base| self.connect_session(route, rebased(&url, base))).await
        })
        .await
    }

    /// Opens the websocket as a stream of HTTP/2 (RFC 8441).
    async fn open_shared_session(
        &self,
        shared: &SharedConnection,
        route: &str,
        url: &reqwest::Url,
    ) -> Result<Exec, Error> {
        let lost = |err: Cause| transport_error(self.url(), err, false);
        let turn = self.turn(shared).await?;

        let request = websocket_request(&rebased(url, turn.url()));
        let response = match turn.send(request.map_err(|err| lost(err.into()))?).await {
            Ok(response) => response,
            Err(err) => {
                // A node that is too old resets the stream.
                self.check_node_version().await?;
                return Err(lost(err));
            }
        };

        if !response.status().is_success() {
            let status = response.status().as_u16();
            let body = self.body(response.map(reqwest::Body::wrap).into()).await?;
            return Err(parse_error_body(route, status, &body));
        }

        let stream = hyper::upgrade::on(response).await.map_err(|err| lost(err.into()))?;
        let stream: Box<dyn Io> = Box::new(TokioIo::new(stream));
        Ok(Exec::new(self.url(), Socket::from_raw_socket(stream, Role::Client, None).await))
    }

    /// Opens the websocket on a connection of its own.
    async fn connect_session(&self, route: &str, url: reqwest::Url) -> Result<Exec, Error> {
        let unreachable = |err: Cause| transport_error(self.url(), err, true);
        let stream: Box<dyn Io> = match self.transport() {
            Transport::InProcess(connect) => Box::new(connect()),
            Transport::Network { tls, .. } => Box::new(
                dial(url.as_str(), Arc::clone(tls), self.options().connect)
                    .await
                    .map_err(unreachable)?,
            ),
        };
        let address = url.as_str().replacen("https://", "wss://", 1);
        let request = address.into_client_request().map_err(|err| unreachable(err.into()))?;
        match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => Ok(Exec::new(self.url(), socket)),
            Err(tungstenite::Error::Http(response)) => {
                let body = response.body().as_deref().unwrap_or_default();
                Err(parse_error_body(route, response.status().as_u16(), body))
            }
            Err(err) => Err(transport_error(self.url(), Box::new(err), false)),
        }
    }
}

impl Exec {
    fn new(url: &str, socket: Socket) -> Self {
        let (sink, messages) = socket.split();
        Self { input: ExecInput { url: url.to_owned(), sink }, messages, url: url.to_owned() }
    }

    /// Splits the session so that input and output can run concurrently.
    pub fn split(self) -> (ExecInput, BoxStream<'static, Result<ExecOutput, Error>>) {
        let url: Arc<str> = self.url.into();
        let state = Some((self.messages, url));
        let output = futures_util::stream::unfold(state, |state| async move {
            let (mut messages, url) = state?;
            loop {
                let item = match messages.next().await {
                    Some(Ok(message)) => read(message, &url),
                    Some(Err(err)) => Some(Err(transport_error(&url, Box::new(err), false))),
                    None => Some(Err(closed_error(&url))),
                };
                let Some(item) = item else { continue };
                let has_more = matches!(item, Ok(ExecOutput::Bytes(..)));
                return Some((item, has_more.then_some((messages, url))));
            }
        });
        (self.input, output.boxed())
    }
}

/// Decodes a message. Returns `None` for messages without content, such as pings.
fn read(message: Message, url: &str) -> Option<Result<ExecOutput, Error>> {
    let protocol =
        |what: String| Error::Protocol { url: endpoints::EXEC.route.path.to_owned(), what };
    match message {
        Message::Binary(bytes) => {
            let source = match bytes.first() {
                Some(1) => LogSource::Stdout,
                Some(2) => LogSource::Stderr,
                Some(other) => {
                    return Some(Err(protocol(format!("unknown output stream {other}"))));
                }
                None => return None,
            };
            Some(Ok(ExecOutput::Bytes(source, bytes.slice(1..))))
        }
        Message::Text(text) => match serde_json::from_str(&text) {
            Ok(ExecControl::Exit(code)) => Some(Ok(ExecOutput::Exit(code))),
            Ok(ExecControl::Error(err)) => Some(Err(err.into())),
            Ok(ExecControl::Resize(_)) => None,
            Err(err) => Some(Err(protocol(format!("invalid message: {err}")))),
        },
        Message::Close(_) => Some(Err(closed_error(url))),
        Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => None,
    }
}

fn closed_error(url: &str) -> Error {
    let source = std::io::Error::new(
        std::io::ErrorKind::UnexpectedEof,
        "the connection closed before the command exited",
    );
    Error::Lost { url: url.to_owned(), source: source.into() }
}

impl ExecInput {
    /// Sends input. An empty chunk is skipped.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.send(Message::Binary(bytes)).await
    }

    /// Closes the command's standard input.
    pub async fn end(&mut self) -> Result<(), Error> {
        self.send(Message::Binary(Bytes::new())).await
    }

    /// Sends the terminal size.
    pub async fn resize(&mut self, width: u16, height: u16) -> Result<(), Error> {
        let control = ExecControl::Resize(Resize { width, height });
        let text =
            serde_json::to_string(&control).expect("a resize message always serializes to JSON");
        self.send(Message::Text(text.into())).await
    }

    async fn send(&mut self, message: Message) -> Result<(), Error> {
        self.sink
            .send(message)
            .await
            .map_err(|err| transport_error(&self.url, Box::new(err), false))
    }
}
