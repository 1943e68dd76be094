//! Asks the nodes' engines for the containers that are not the cluster's.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use http::{Method, Request, StatusCode, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use smr_keyspace::OBJECTS;
use smr_model::{
    DEFAULT_PREFIX, Definition, Health, Kind, Neighbour, Spec, TroubleSubject,
    annotations::DOCKER_ID,
};
use smr_planning::{Actor, ApplyRequest, containers};
use smr_wire::{NodeNeighbours, NodeView};

use crate::{EngineRelay, Error, NodesHandle};

/// How long a node has to list its containers.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

const MAX_CONCURRENT_LISTS: usize = 64;

/// A list of ten thousand containers fits.
const MAX_ANSWER_BYTES: usize = 32 << 20;

/// What an engine has answered.
#[derive(Debug)]
pub struct EngineAnswer {
    /// The status.
    pub status: StatusCode,
    /// The last JSON value of the body, or `null`.
    pub body: Value,
}

impl NodesHandle<'_> {
    /// Returns whether a group has a `containers` object.
    pub fn has_services(self, group: &str) -> Result<bool, Error> {
        Ok(self.control.planner().has_services(group)?)
    }

    /// Sets the way to the nodes' engines. Without one, no node has neighbours.
    pub fn set_engines(self, engines: &Arc<dyn EngineRelay>) {
        // Only the first call takes effect.
        let _ = self.control.inner.engines.set(Arc::downgrade(engines));
    }

    /// Sends a request of Docker's API to a node's engine. `target` has no version.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn ask_engine(
        self,
        node: u64,
        request: http::request::Builder,
        (target, body): (&str, Option<&Value>),
        limit: Duration,
    ) -> Result<EngineAnswer, String> {
        let (status, bytes) =
            self.exchange_with_engine(node, request, (target, body), limit).await?;

        // A pull answers with one value after the other, of which the last has its result.
        let values = serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>();
        Ok(EngineAnswer { status, body: values.map_while(Result::ok).last().unwrap_or_default() })
    }

    /// Like [`ask_engine`](Self::ask_engine), for an answer that is not JSON.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn exchange_with_engine(
        self,
        node: u64,
        request: http::request::Builder,
        (target, body): (&str, Option<&Value>),
        limit: Duration,
    ) -> Result<(StatusCode, bytes::Bytes), String> {
        let engines = self
            .control
            .inner
            .engines
            .get()
            .and_then(Weak::upgrade)
            .ok_or("the node is stopping")?;
        let body = Full::from(body.map(Value::to_string).unwrap_or_default());

        let request =
            request.uri(format!("/v1.44/{target}")).header(CONTENT_TYPE, "application/json");
        let request = request.body(body.map_err(Into::into).boxed_unsync());
        let request = request.map_err(|error| error.to_string())?;

        let exchange = async {
            let response =
                engines.send(node, &Actor::node(self.control.node_name()), request).await;
            let (head, body) = response.map_err(|error| error.message)?.into_parts();
            let bytes = crate::read_whole(body, MAX_ANSWER_BYTES).await;
            Ok((head.status, bytes.map_err(|error| error.to_string())?))
        };
        let timed_out = |_| format!("its engine has not answered within {} s", limit.as_secs());
        tokio::time::timeout(limit, exchange).await.map_err(timed_out)?
    }

    async fn read_engine(self, node: u64, target: &str) -> Result<Value, String> {
        let request = Request::builder().method(Method::GET);
        let EngineAnswer { status, body } =
            self.ask_engine(node, request, (target, None), LIST_TIMEOUT).await?;

        if status.is_success() { Ok(body) } else { Err(format!("its engine answers {status}")) }
    }

    /// Lists the neighbours on every node that has an engine. With `asks_for_swarm`, also its id in a Swarm.
    pub async fn neighbours(self, asks_for_swarm: bool) -> Result<Vec<NodeNeighbours>, Error> {
        let mut nodes = self.list().await?.items;
        nodes.retain(|node| {
            !node.status.engine.is_empty() && self.control.inner.engines.get().is_some()
        });

        // Collected first: the compiler cannot prove a lazy stream of these futures `Send`.
        let lists: Vec<_> =
            nodes.iter().map(|node| self.neighbours_of(node, asks_for_swarm)).collect();
        Ok(stream::iter(lists).buffered(MAX_CONCURRENT_LISTS).collect().await)
    }

    async fn neighbours_of(self, node: &NodeView, asks_for_swarm: bool) -> NodeNeighbours {
        let id = node.status.id;
        let mut list = NodeNeighbours {
            node_id: id,
            node: node.status.name.clone(),
            ..NodeNeighbours::default()
        };

        let listing = async {
            if node.health.as_ref().is_some_and(|health| health.state == Health::Down) {
                return Err("it is down".to_owned());
            }
            let containers = Neighbour::list(&self.read_engine(id, "containers/json?all=1").await?);
            let info =
                if asks_for_swarm { self.read_engine(id, "info").await? } else { Value::Null };
            Ok((containers, info["Swarm"]["NodeID"].as_str().unwrap_or_default().to_owned()))
        };
        match listing.await {
            Ok(found) => (list.containers, list.swarm_node_id) = found,
            Err(error) => list.error = error,
        }
        list
    }

    /// Finds the names of services that lead elsewhere, in an engine's list of running containers.
    pub fn shadowed_names(self, running: &Value) -> Result<Vec<(TroubleSubject, String)>, Error> {
        let stored = self.control.stored_objects()?;
        let definitions = stored.objects.iter().map(|object| &object.definition);
        let services: Vec<_> = definitions
            .filter_map(|it| Some((&*it.meta.group, &*it.meta.name, containers(it)?)))
            .collect();

        Ok(smr_takeover::shadowed_names(running, &services))
    }

    /// Returns the names and aliases of a group's services on any of these networks, from the local copy.
    /// What Docker's clients have created is left out, because they compare its links with their request.
    pub fn service_names_on(self, group: &str, networks: &[String]) -> BTreeSet<String> {
        let services = OBJECTS.selecting(Some(DEFAULT_PREFIX), Some(Kind::Containers), Some(group));
        let rows = self.control.scan(services.query()).map(|it| it.kvs).unwrap_or_default();

        let mut names = BTreeSet::new();
        for object in rows.iter().filter_map(|row| self.control.decode(row).ok()) {
            let Definition { meta, spec: Spec::Containers(spec, _), .. } = object.definition else {
                continue;
            };
            let is_reached = spec.networks.iter().any(|it| networks.contains(&it.name));
            if is_reached && !meta.annotations.contains_key(DOCKER_ID) {
                names.extend(spec.aliases.into_iter().chain([meta.name]));
            }
        }
        names
    }

    /// Lists the neighbours, if an apply claims something that one of them may have.
    pub(crate) async fn neighbours_for(
        self,
        request: &ApplyRequest,
    ) -> Result<Option<Vec<NodeNeighbours>>, Error> {
        // Docker's clients get the engine's own errors, as they expect.
        let is_checked = request.is_from_files || !request.compose.projects.is_empty();
        // A take-over has checked before it stopped anything. Now a silent node would prolong its outage.
        let is_in_outage = request.taking_over.is_some() && !request.dry_run;
        if !is_checked || is_in_outage || self.control.inner.engines.get().is_none() {
            return Ok(None);
        }

        self.control.objects().barrier_for(request).await?;
        if self.control.planner().claims(request)?.is_empty() {
            return Ok(None);
        }
        self.neighbours(false).await.map(Some)
    }
}
