//! Methods for objects, replicas, events and the node itself, one per route.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::HeaderValue;
use serde_json::Value;
use smr_model::ObjectKey;
use smr_pki::KeyLock;
use smr_wire::{
    ApplyQuery, ApplyResponse, DeleteQuery, DeleteResponse, EventList, EventQuery, Health,
    ImageList, LogQuery, Object, ObjectList, ObjectQuery, PackApply, PatchQuery, ReplicaDetail,
    ReplicaList, ReplicaQuery, RestartQuery, RestartResponse, StreamItem, Version, WatchQuery,
    endpoints, routes,
};

use crate::{
    Client, Error, LogChunk,
    stream::{chunks, frames, items},
};

impl Client {
    /// Applies the YAML or JSON documents in `body` atomically.
    pub async fn apply(&self, query: &ApplyQuery, body: String) -> Result<ApplyResponse, Error> {
        self.call(&endpoints::APPLY, [], query, body).await
    }

    /// Applies unmodified registry packs together with other documents, atomically.
    pub async fn apply_packs(
        &self,
        query: &ApplyQuery,
        packs: &PackApply,
    ) -> Result<ApplyResponse, Error> {
        self.call(&endpoints::APPLY_PACKS, [], query, packs).await
    }

    /// Deletes every object defined in `body`.
    pub async fn remove(&self, query: &DeleteQuery, body: String) -> Result<DeleteResponse, Error> {
        self.call(&endpoints::REMOVE, [], query, body).await
    }

    /// Lists objects.
    pub async fn objects(&self, query: &ObjectQuery) -> Result<ObjectList, Error> {
        let query = ObjectQuery { group: self.group_or(query.group.as_ref()), ..query.clone() };
        self.call(&endpoints::LIST_OBJECTS, [], &query, ()).await
    }

    /// Returns an object, including confidential values if `reveal` is set and the role allows it.
    pub async fn object(&self, key: &ObjectKey, reveal: bool) -> Result<Object, Error> {
        let query = ObjectQuery { prefix: prefix(key), reveal, ..ObjectQuery::default() };
        self.call(&endpoints::GET_OBJECT, object_names(key), &query, ()).await
    }

    /// Updates an object with a JSON merge patch (RFC 7396).
    pub async fn patch(&self, key: &ObjectKey, patch: &Value) -> Result<ApplyResponse, Error> {
        let query = PatchQuery { prefix: prefix(key), ..PatchQuery::default() };
        self.call(&endpoints::PATCH_OBJECT, object_names(key), &query, patch).await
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
        self.call(&endpoints::DELETE_OBJECT, object_names(key), &query, ()).await
    }

    /// Lists replica statuses.
    pub async fn replicas(&self, query: &ReplicaQuery) -> Result<ReplicaList, Error> {
        let query = ReplicaQuery { group: self.group_or(query.group.as_ref()), ..query.clone() };
        self.call(&endpoints::LIST_REPLICAS, [], &query, ()).await
    }

    /// Returns the details of a replica, given its generated name.
    pub async fn replica(&self, group: &str, replica: &str) -> Result<ReplicaDetail, Error> {
        self.call(&endpoints::GET_REPLICA, [group, replica], &(), ()).await
    }

    /// Restarts a replica, or all replicas of an object.
    pub async fn restart(
        &self,
        group: &str,
        replica: &str,
        query: &RestartQuery,
    ) -> Result<RestartResponse, Error> {
        self.call(&endpoints::RESTART_REPLICA, [group, replica], query, ()).await
    }

    /// Stops a replica, or all replicas of the object of that name.
    pub async fn stop(
        &self,
        group: &str,
        replica: &str,
        query: &smr_wire::StopQuery,
    ) -> Result<smr_wire::StopResponse, Error> {
        self.call(&endpoints::STOP_REPLICA, [group, replica], query, ()).await
    }

    /// Starts what [`stop`](Self::stop) has stopped.
    pub async fn start(&self, group: &str, replica: &str) -> Result<smr_wire::StopResponse, Error> {
        self.call(&endpoints::START_REPLICA, [group, replica], &(), ()).await
    }

    /// Streams the log of a container.
    pub async fn logs(
        &self,
        group: &str,
        replica: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<LogChunk, Error>>, Error> {
        let response =
            self.send(self.request(&endpoints::READ_LOGS, [group, replica], query, ())).await?;
        let chunks = chunks(self.url().to_owned(), response, None);
        Ok(frames(chunks, endpoints::READ_LOGS.route.path).boxed())
    }

    /// Streams the reconciler's log for a replica, as text.
    pub async fn debug(
        &self,
        group: &str,
        replica: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        self.chunks(self.request(&endpoints::READ_DEBUG_LOG, [group, replica], query, ()), false)
            .await
    }

    /// Lists past events.
    pub async fn events(&self, query: &EventQuery) -> Result<EventList, Error> {
        self.list_of_group(|it| async move {
            let group = query.group.clone().or(it.group);
            let query = EventQuery { follow: false, group, ..query.clone() };
            self.call(&endpoints::LIST_EVENTS, [], &query, ()).await
        })
        .await
    }

    /// Streams events and follows new ones. The stream ends with an error if the cluster is silent
    /// for too long; resume from the revision of the last item.
    pub async fn follow_events(
        &self,
        query: &EventQuery,
    ) -> Result<BoxStream<'static, Result<StreamItem, Error>>, Error> {
        let query = EventQuery { follow: true, ..query.clone() };
        let request = self.request(&endpoints::LIST_EVENTS, [], &query, ());
        Ok(items(self.chunks(request, true).await?, routes::EVENTS).boxed())
    }

    /// Streams the current state, followed by changes.
    pub async fn watch(
        &self,
        query: &WatchQuery,
    ) -> Result<BoxStream<'static, Result<StreamItem, Error>>, Error> {
        let query = WatchQuery { group: self.group_or(query.group.as_ref()), ..query.clone() };
        let request = self.request(&endpoints::WATCH, [], &query, ());
        Ok(items(self.chunks(request, true).await?, routes::WATCH).boxed())
    }

    /// Lists the images used by replicas.
    pub async fn images(&self) -> Result<ImageList, Error> {
        self.call(&endpoints::LIST_IMAGES, [], &(), ()).await
    }

    /// Returns the health of the node and its components. An unhealthy node is not an error.
    pub async fn health(&self) -> Result<Health, Error> {
        let request = self.request(&endpoints::GET_HEALTH, [], &(), ());
        let response = self.in_time(self.execute(request)).await?;
        let status = response.status().as_u16();
        let body = self.body(response).await?;
        let path = endpoints::GET_HEALTH.route.path;
        serde_json::from_slice(&body)
            .map_err(|_| crate::connection::parse_error_body(path, status, &body))
    }

    /// Returns the node's version information.
    pub async fn version(&self) -> Result<Version, Error> {
        self.call(&endpoints::GET_VERSION, [], &(), ()).await
    }

    /// Streams an online backup. If `lock` is given, the backup includes the cluster's data key,
    /// encrypted with it.
    pub async fn backup(
        &self,
        lock: Option<&KeyLock>,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let mut request = self.request(&endpoints::CREATE_BACKUP, [], &(), ());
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
        let request = self.request(&endpoints::CONNECT, [], &(), ());
        self.send(request).await.map(drop)
    }

    pub(crate) async fn chunks(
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

fn object_names(key: &ObjectKey) -> [&str; 3] {
    [key.kind.as_str(), &key.group, &key.name]
}
