//! Methods for objects, replicas, events and the node itself, one per route.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, Method, header};
use serde::Serialize;
use serde_json::Value;
use smr_model::ObjectKey;
use smr_pki::KeyLock;
use smr_wire::{
    ApiError, ApplyQuery, ApplyResponse, Code, DeleteQuery, DeleteResponse, EventList, EventQuery,
    Health, ImageList, LogQuery, Object, ObjectList, ObjectQuery, PackApply, ReplicaDetail,
    ReplicaList, ReplicaQuery, RestartQuery, RestartResponse, StreamItem, Version, WatchQuery,
    routes,
};

use crate::{
    Client, Error, LogChunk,
    stream::{chunks, frames, items},
    upload::with_body,
};

pub(crate) const YAML: &str = "application/yaml";
const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";

impl Client {
    /// Applies the YAML or JSON documents in `body` atomically.
    pub async fn apply(&self, query: &ApplyQuery, body: String) -> Result<ApplyResponse, Error> {
        let request = self.request(Method::POST, routes::APPLY).query(query);
        self.json(with_body(request.header(header::CONTENT_TYPE, YAML), body)).await
    }

    /// Applies unmodified registry packs together with other documents, atomically.
    pub async fn apply_packs(
        &self,
        query: &ApplyQuery,
        packs: &PackApply,
    ) -> Result<ApplyResponse, Error> {
        let request = self.request(Method::POST, routes::APPLY_PACKS).query(query);
        let body = serde_json::to_string(packs).expect("a pack request always serializes to JSON");
        self.json(with_body(request.header(header::CONTENT_TYPE, JSON), body)).await
    }

    /// Deletes every object defined in `body`.
    pub async fn remove(&self, query: &DeleteQuery, body: String) -> Result<DeleteResponse, Error> {
        let request = self.request(Method::POST, routes::REMOVE).query(query);
        self.json(with_body(request.header(header::CONTENT_TYPE, YAML), body)).await
    }

    /// Lists objects.
    pub async fn objects(&self, query: &ObjectQuery) -> Result<ObjectList, Error> {
        self.read(routes::OBJECTS, query).await
    }

    /// Returns an object, including confidential values if `reveal` is set and the role allows it.
    pub async fn object(&self, key: &ObjectKey, reveal: bool) -> Result<Object, Error> {
        let query = ObjectQuery { prefix: prefix(key), reveal, ..ObjectQuery::default() };
        self.read(&object_path(key), &query).await
    }

    /// Updates an object with a JSON merge patch (RFC 7396).
    pub async fn patch(&self, key: &ObjectKey, patch: &Value) -> Result<ApplyResponse, Error> {
        let query = DeleteQuery { prefix: prefix(key), ..DeleteQuery::default() };
        let request = self.request(Method::PATCH, &object_path(key)).query(&query);
        let body = patch.to_string();
        self.json(request.header(header::CONTENT_TYPE, MERGE_PATCH).body(body)).await
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &ObjectKey) -> Result<DeleteResponse, Error> {
        self.delete_with(key, DeleteQuery::default()).await
    }

    /// Deletes an object with options.
    pub async fn delete_with(
        &self,
        key: &ObjectKey,
        options: DeleteQuery,
    ) -> Result<DeleteResponse, Error> {
        let query = DeleteQuery { prefix: prefix(key), ..options };
        self.json(self.request(Method::DELETE, &object_path(key)).query(&query)).await
    }

    /// Lists replica statuses.
    pub async fn replicas(&self, query: &ReplicaQuery) -> Result<ReplicaList, Error> {
        self.read(routes::REPLICAS, query).await
    }

    /// Returns the details of a replica, given its generated name.
    pub async fn replica(&self, group: &str, replica: &str) -> Result<ReplicaDetail, Error> {
        self.read(&replica_path(routes::REPLICA, group, replica), &()).await
    }

    /// Restarts a replica, or all replicas of an object.
    pub async fn restart(
        &self,
        group: &str,
        replica: &str,
        query: &RestartQuery,
    ) -> Result<RestartResponse, Error> {
        let path = replica_path(routes::RESTART, group, replica);
        self.json(self.request(Method::POST, &path).query(query)).await
    }

    /// Stops or starts a replica, or all replicas of the object of that name.
    pub async fn set_stopped(
        &self,
        group: &str,
        replica: &str,
        is_stopped: bool,
    ) -> Result<smr_wire::StopResponse, Error> {
        let route = if is_stopped { routes::STOP } else { routes::START };
        self.json(self.request(Method::POST, &replica_path(route, group, replica))).await
    }

    /// Streams the log of a container.
    pub async fn logs(
        &self,
        group: &str,
        replica: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<LogChunk, Error>>, Error> {
        let path = replica_path(routes::LOGS, group, replica);
        let response = self.send(self.request(Method::GET, &path).query(query)).await?;
        if (query.until.is_some() || query.find.is_some())
            && !response.headers().contains_key(routes::LOG_FILTERS_HEADER)
        {
            // An older node ignores these filters and would send everything.
            let message = "this older node version cannot filter logs by end time or content";
            let hint = "omit the filter, or upgrade the nodes";
            return Err(ApiError::new(Code::BadRequest, message).hint(hint).into());
        }
        Ok(frames(chunks(self.url().to_owned(), response, None), routes::LOGS).boxed())
    }

    /// Streams the reconciler's log for a replica, as text.
    pub async fn debug(
        &self,
        group: &str,
        replica: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        self.open(&replica_path(routes::DEBUG, group, replica), query, false).await
    }

    /// Lists past events.
    pub async fn events(&self, query: &EventQuery) -> Result<EventList, Error> {
        self.read(routes::EVENTS, &EventQuery { follow: false, ..query.clone() }).await
    }

    /// Streams events and follows new ones. The stream ends with an error if the cluster is silent
    /// for too long; resume from the revision of the last item.
    pub async fn follow_events(
        &self,
        query: &EventQuery,
    ) -> Result<BoxStream<'static, Result<StreamItem, Error>>, Error> {
        let query = EventQuery { follow: true, ..query.clone() };
        Ok(items(self.open_stored(routes::EVENTS, &query).await?, routes::EVENTS).boxed())
    }

    /// Streams the current state, followed by changes.
    pub async fn watch(
        &self,
        query: &WatchQuery,
    ) -> Result<BoxStream<'static, Result<StreamItem, Error>>, Error> {
        Ok(items(self.open_stored(routes::WATCH, query).await?, routes::WATCH).boxed())
    }

    /// Lists the images used by replicas.
    pub async fn images(&self) -> Result<ImageList, Error> {
        self.read(routes::IMAGES, &()).await
    }

    /// Returns the health of the node and its components. An unhealthy node is not an error.
    pub async fn health(&self) -> Result<Health, Error> {
        let request = self.request(Method::GET, routes::HEALTH).timeout(self.options().response);
        let response = self.execute(request).await?;
        let status = response.status().as_u16();
        let body = response.bytes().await.map_err(|err| self.request_error(err))?;
        serde_json::from_slice(&body)
            .map_err(|_| crate::connection::parse_error_body(routes::HEALTH, status, &body))
    }

    /// Returns the node's version information.
    pub async fn version(&self) -> Result<Version, Error> {
        self.get(routes::VERSION, &()).await
    }

    /// Streams an online backup. If `lock` is given, the backup includes the cluster's data key,
    /// encrypted with it.
    pub async fn backup(
        &self,
        lock: Option<&KeyLock>,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let mut request = self.request(Method::GET, routes::BACKUP);
        if let Some(lock) = lock {
            let mut value = HeaderValue::from_str(&lock.expose_encoded())
                .expect("an encoded lock contains only printable ASCII");
            value.set_sensitive(true);
            request = request.header(routes::BACKUP_LOCK, value);
        }
        self.chunks(request, true).await
    }

    /// Checks that the cluster accepts the credentials.
    pub async fn connect(&self) -> Result<(), Error> {
        let request = self.request(Method::GET, routes::CONNECT).timeout(self.options().response);
        self.send(request).await.map(drop)
    }

    async fn open(
        &self,
        path: &str,
        query: &impl Serialize,
        has_heartbeat: bool,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        self.chunks(self.request(Method::GET, path).query(query), has_heartbeat).await
    }

    /// Opens a stream of stored state, on which the server sends regular heartbeats.
    async fn open_stored(
        &self,
        path: &str,
        query: &impl Serialize,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        self.chunks(self.reading_request(Method::GET, path).query(query), true).await
    }

    async fn chunks(
        &self,
        request: reqwest::RequestBuilder,
        has_heartbeat: bool,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let response = self.send(request).await?;
        let idle_timeout = has_heartbeat.then_some(self.options().stream_idle);
        Ok(chunks(self.url().to_owned(), response, idle_timeout).boxed())
    }
}

fn prefix(key: &ObjectKey) -> Option<String> {
    (key.prefix != smr_model::DEFAULT_PREFIX).then(|| key.prefix.clone())
}

fn object_path(key: &ObjectKey) -> String {
    routes::OBJECT
        .replace("{kind}", key.kind.as_str())
        .replace("{group}", &escape(&key.group))
        .replace("{name}", &escape(&key.name))
}

pub(crate) fn replica_path(route: &str, group: &str, replica: &str) -> String {
    route.replace("{group}", &escape(group)).replace("{replica}", &escape(replica))
}

/// Percent-encodes everything that is not unreserved (RFC 3986), so that a name can never change
/// the path.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    // A lone dot segment would be resolved away by URL parsers, escaped or not.
    match out.as_str() {
        "." => "%252E".to_owned(),
        ".." => "%252E%252E".to_owned(),
        _ => out,
    }
}

impl Client {
    /// Returns the complete [`Client::debug`] log without following.
    pub async fn debug_text(&self, group: &str, replica: &str) -> Result<String, Error> {
        let mut stream = self.debug(group, replica, &LogQuery::default()).await?;
        let mut text = Vec::new();
        while let Some(chunk) = stream.next().await {
            text.extend_from_slice(&chunk?);
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use smr_model::Kind;

    use super::*;

    #[test]
    fn names_cannot_escape_their_path_segment() {
        let key = ObjectKey::new(Kind::Custom, "a/b", "c?d#e %");
        assert_eq!(object_path(&key), "/api/v1/objects/custom/a%2Fb/c%3Fd%23e%20%25");
        assert_eq!(
            replica_path(routes::LOGS, "..", "web-1"),
            "/api/v1/replicas/%252E%252E/web-1/logs"
        );
    }
}
