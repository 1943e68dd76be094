//! Requests that go to the engine that has the container: logs, attach, files and statistics.

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use smr_control::{RelayBody, RelayChunks};
use smr_docker_spec::ApiVersion;

use crate::{
    call::{Call, read_body},
    container::Container,
    put_files::put_files,
    relay::Format,
    reply::{Failure, Reply},
    route::{Route, route},
    stream_end::body_from,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/containers/{}/logs", Viewer, logs),
    route!(GET "/containers/{}/stats", Viewer, stats),
    route!(POST "/containers/{}/attach", Operator, attach),
    route!(GET "/containers/{}/attach/ws", Operator, attach_websocket),
    route!(POST "/containers/{}/resize", Operator, resize),
    route!(GET "/containers/{}/top", Operator, top),
    route!(GET "/containers/{}/changes", Operator, changes),
    route!(GET "/containers/{}/export", Operator, export),
    route!(GET "/containers/{}/archive", Operator, archive),
    route!(HEAD "/containers/{}/archive", Operator, archive),
    route!(PUT "/containers/{}/archive", Operator, put_files),
];

/// The first API version in which the content type indicates whether a stream is multiplexed.
const TYPED_STREAMS: ApiVersion = ApiVersion(42);
/// The maximum size of an engine's error response, or of one line of a JSON stream.
const MAX_DOCUMENT_BYTES: usize = 1 << 20;

async fn logs(mut call: Call, body: RelayBody) -> Reply {
    // With the log option `env`, details contain environment variables. Hide them from viewers.
    if !call.projection().shows_values() {
        call.query = call.query.with("details", "0");
    }
    relay_output(&call, "logs", body).await
}

async fn attach(call: Call, body: RelayBody) -> Reply {
    relay_output(&call, "attach", body).await
}

async fn attach_websocket(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "attach/ws", body).await
}

async fn resize(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "resize", body).await
}

async fn top(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "top", body).await
}

async fn changes(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "changes", body).await
}

async fn export(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "export", body).await
}

async fn archive(call: Call, body: RelayBody) -> Reply {
    relay_unchanged(&call, "archive", body).await
}

async fn stats(call: Call, body: RelayBody) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    let mut response = relay_to(&call, &container, Format::Opaque, "stats", body).await?;
    response.headers_mut().remove(header::CONTENT_LENGTH);
    let Container { id, name, .. } = container;
    let samples = move |body| json_lines(body).map_ok(move |it| with_identity(it, &id, &name));
    Ok(response.map(|body| body_from(samples(body).boxed())))
}

/// Replaces the engine's container id and name in a stats sample with the cluster's.
fn with_identity(line: Bytes, id: &str, name: &str) -> Bytes {
    let Ok(Value::Object(mut sample)) = serde_json::from_slice(&line) else { return line };
    sample.insert("id".into(), id.into());
    sample.insert("name".into(), format!("/{name}").into());
    format!("{}\n", Value::Object(sample)).into()
}

/// Splits a body into lines, each with its newline.
pub(crate) fn json_lines(body: RelayBody) -> RelayChunks {
    let state = (body.into_data_stream(), BytesMut::new());
    let lines = stream::try_unfold(state, |(mut chunks, mut rest)| async move {
        loop {
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                return Ok(Some((rest.split_to(end + 1).freeze(), (chunks, rest))));
            }
            if rest.len() > MAX_DOCUMENT_BYTES {
                return Err("the engine sent a line that is too long".into());
            }
            let Some(chunk) = chunks.try_next().await? else { return Ok(None) };
            rest.extend_from_slice(&chunk);
        }
    });
    lines.boxed()
}

async fn relay_unchanged(call: &Call, action: &str, body: RelayBody) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    relay_to(call, &container, Format::Opaque, action, body).await
}

/// Relays a request for the output of the container's main process.
async fn relay_output(call: &Call, action: &str, body: RelayBody) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    let format = output_format(container.spec().engine.tty);
    let response = relay_to(call, &container, format, action, body).await?;
    Ok(with_stream_type(response, format, call.version))
}

/// Relays the call to an endpoint of the container on its engine.
pub(crate) async fn relay_to(
    call: &Call,
    container: &Container,
    format: Format,
    action: &str,
    body: RelayBody,
) -> Reply {
    let (node, id) = container.location()?;
    let response = call.relay_as(format, node, &format!("/containers/{id}/{action}"), body).await?;
    check_status(response, container).await
}

/// Converts an engine's error response to a failure, and replaces the engine's container id with
/// the id that clients see.
pub(crate) async fn check_status(response: Response<RelayBody>, container: &Container) -> Reply {
    let status = response.status();
    if status < StatusCode::BAD_REQUEST {
        return Ok(response);
    }
    let bytes = read_body(response.into_body(), MAX_DOCUMENT_BYTES).await?;
    let error: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let message = error["message"].as_str().unwrap_or(text.trim());
    Err(Failure::new(status, message.replace(&container.status.container_id, &container.id)))
}

/// Returns the format of a process's output.
pub(crate) fn output_format(has_terminal: bool) -> Format {
    if has_terminal { Format::Opaque } else { Format::Multiplexed }
}

/// Sets the content type that the client's version expects; the engine may be older.
pub(crate) fn with_stream_type(
    mut response: Response<RelayBody>,
    format: Format,
    version: ApiVersion,
) -> Response<RelayBody> {
    let content_type = if format == Format::Multiplexed && version >= TYPED_STREAMS {
        "application/vnd.docker.multiplexed-stream"
    } else {
        "application/vnd.docker.raw-stream"
    };
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn samples_get_the_identity_of_the_cluster_however_they_are_chunked() {
        let text = b"{\"id\":\"e\",\"name\":\"/x\",\"n\":18446744073709551615}\n{\"n\":2}\n";
        let chunks = stream::iter(text.chunks(7).map(|it| Ok(Bytes::from_static(it))));
        let lines: Vec<Bytes> = json_lines(body_from(chunks.boxed())).try_collect().await.unwrap();
        assert_eq!(lines.len(), 2);
        let first: Value =
            serde_json::from_slice(&with_identity(lines[0].clone(), "c", "web")).unwrap();
        assert_eq!(first, serde_json::json!({ "id": "c", "name": "/web", "n": u64::MAX }));
    }
}
