//! The end of a tunnel on the container's node: an upgraded connection to the engine, or a TCP
//! connection to the container.

use std::{io, time::Duration};

use bytes::BytesMut;
use futures_util::{TryStreamExt as _, stream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use smr_control::{PORT_TUNNEL_PATH, RelayBody, RelayError, TUNNEL, TUNNEL_BODY_LENGTH};
use smr_engine::ContainerEngine;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_util::{io::StreamReader, task::AbortOnDropHandle};

/// The maximum size of the request body that precedes the input.
const MAX_BODY_BYTES: usize = 1 << 20;
/// The maximum number of output bytes per read.
const READ_BYTES: usize = 64 << 10;
/// The timeout for connecting to a container.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

type Input = Box<dyn tokio::io::AsyncBufRead + Send + Unpin>;

/// Opens the requested tunnel. If the engine does not upgrade the connection, returns the engine's
/// response.
pub(super) async fn open(
    engine: &dyn ContainerEngine,
    request: Request<RelayBody>,
) -> Result<Response<RelayBody>, RelayError> {
    let (mut parts, body) = request.into_parts();
    let mut input: Input =
        Box::new(StreamReader::new(body.into_data_stream().map_err(io::Error::other)));
    let protocol = parts.headers.remove(TUNNEL).ok_or("not a tunnel")?;
    let mut response = if let Some(target) = parts.uri.path().strip_prefix(PORT_TUNNEL_PATH) {
        match connect(engine, target).await {
            Ok(connection) => Response::new(join(Box::new(connection), input)),
            Err(error) => return Ok(refusal(&error.to_string())),
        }
    } else {
        let length = parts.headers.remove(TUNNEL_BODY_LENGTH);
        let length = length.and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(0);
        if length > MAX_BODY_BYTES {
            return Err("the request body is too large".into());
        }
        let mut body = vec![0; length];
        input.read_exact(&mut body).await?;
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        parts.headers.insert(header::UPGRADE, protocol.clone());
        let mut response = engine.relay(Request::from_parts(parts, full(body))).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let connection = TokioIo::new(hyper::upgrade::on(&mut response).await?);
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.map(|_| join(Box::new(connection), input))
    };
    response.headers_mut().insert(TUNNEL, protocol);
    Ok(response)
}

/// Connects to `<engine id>/<port>`.
async fn connect(engine: &dyn ContainerEngine, target: &str) -> Result<TcpStream, RelayError> {
    let (id, port) = target.split_once('/').ok_or("the port is missing")?;
    let container = engine.inspect(id).await?;
    let container = container.filter(|it| it.is_running() && engine.owner().owns(&it.labels));
    let container = container.ok_or("the container is not running")?;
    // Require a container address. Falling back to loopback would expose the node's own ports.
    let address = container.addresses.get("bridge").or(container.addresses.values().next());
    let address = address.ok_or("the container has no IP address of its own")?;
    let connection = TcpStream::connect((*address, port.parse()?));
    let connection = tokio::time::timeout(CONNECT_TIMEOUT, connection).await;
    let connection = connection.map_err(|_| "the connection timed out")??;
    connection.set_nodelay(true)?;
    Ok(connection)
}

/// Writes the input to the connection and returns its output. Dropping the output closes the
/// connection, whether or not the input has ended.
fn join(connection: Box<dyn Connection>, mut input: Input) -> RelayBody {
    let (reader, mut writer) = tokio::io::split(connection);
    // Write in a separate task, so that input keeps flowing while the client is not reading.
    let writing = AbortOnDropHandle::new(tokio::spawn(async move {
        // Ignore write errors: a process may close its input and still produce output.
        let _ = tokio::io::copy_buf(&mut input, &mut writer).await;
        let _ = writer.shutdown().await;
    }));
    let state = (reader, BytesMut::new(), writing);
    let output = stream::try_unfold(state, |(mut reader, mut buffer, writing)| async move {
        if buffer.capacity() < READ_BYTES / 4 {
            buffer.reserve(READ_BYTES);
        }
        match reader.read_buf(&mut buffer).await {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some((Frame::data(buffer.split().freeze()), (reader, buffer, writing)))),
            // The process ended before it had read all of its input.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            Err(error) => Err(RelayError::from(error)),
        }
    });
    StreamBody::new(output).boxed_unsync()
}

/// Returns an error response in the engine's format.
fn refusal(message: &str) -> Response<RelayBody> {
    let mut response = Response::new(full(serde_json::json!({ "message": message }).to_string()));
    *response.status_mut() = StatusCode::CONFLICT;
    response
}

fn full(bytes: impl Into<bytes::Bytes>) -> RelayBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}
