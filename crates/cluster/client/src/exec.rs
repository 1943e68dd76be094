//! Runs commands in containers over a WebSocket.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{BoxStream, SplitSink, SplitStream},
};
use smr_wire::{Endpoint, ExecControl, ExecQuery, PortQuery, Resize, content::Binary, endpoints};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{self, Message, client::IntoClientRequest as _},
};

use crate::{
    Client, Error, LogSource,
    connection::{Transport, parse_error_body, rebased},
    error::{Cause, transport_error},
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
        let after = self.options().response;

        let (route, first) = (endpoint.route.path, self.url());
        let connect = async {
            match self.connect_session(route, url.clone()).await {
                Err(Error::Unreachable { .. }) if self.endpoints().replace(first).await => {
                    self.connect_session(route, rebased(&url, self.url())).await
                }
                result => result,
            }
        };
        tokio::time::timeout(after, connect)
            .await
            .map_err(|_| Error::Timeout { url: self.url().to_owned(), after })?
    }

    async fn connect_session(&self, route: &str, url: reqwest::Url) -> Result<Exec, Error> {
        let unreachable = |err: Cause| transport_error(self.url(), err, true);
        let stream: Box<dyn Io> = match self.transport() {
            Transport::InProcess(connect) => Box::new(connect()),
            Transport::Network(tls) => {
                let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
                let port = url.port_or_known_default().unwrap_or(443);
                let tcp = TcpStream::connect((&*host, port));
                let tcp = tokio::time::timeout(self.options().connect, tcp)
                    .await
                    .map_err(|err| unreachable(err.into()))?
                    .map_err(|err| unreachable(err.into()))?;
                let _ = tcp.set_nodelay(true);
                let name = ServerName::try_from(host).map_err(|err| unreachable(err.into()))?;
                let connector = TlsConnector::from(Arc::clone(tls));
                // The kernel of a frozen node still accepts connections.
                let tls =
                    tokio::time::timeout(self.options().connect, connector.connect(name, tcp))
                        .await
                        .map_err(|err| unreachable(err.into()))?;
                Box::new(tls.map_err(|err| unreachable(err.into()))?)
            }
        };
        let address = url.as_str().replacen("https://", "wss://", 1);
        let request = address.into_client_request().map_err(|err| unreachable(err.into()))?;
        match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => {
                let (sink, messages) = socket.split();
                let url = self.url().to_owned();
                Ok(Exec { input: ExecInput { url: url.clone(), sink }, messages, url })
            }
            Err(tungstenite::Error::Http(response)) => {
                let body = response.body().as_deref().unwrap_or_default();
                Err(parse_error_body(route, response.status().as_u16(), body))
            }
            Err(err) => Err(transport_error(self.url(), Box::new(err), false)),
        }
    }
}

impl Exec {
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
