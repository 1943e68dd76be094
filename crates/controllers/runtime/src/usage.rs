//! CPU and memory usage of containers and the host. It is sampled every few seconds, but only while
//! clients are requesting it.

pub(crate) mod machine;
mod scope;
mod series;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{StreamExt as _, future::join_all, stream};
use jiff::Timestamp;
use smr_control::{Control, ResourceUsage};
use smr_engine::ContainerEngine;
use smr_model::{Health, ObjectKey, ReplicaStatus, Spec};
use smr_wire::{
    ApiError, NodeUsage, NodeView, ReplicaQuery, ReplicaUsage, SilentNode, UsageList, UsageQuery,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use self::{
    scope::Scope,
    series::{Reading, Series},
};
use crate::other_nodes::{OtherNodes, forwarded_error};

/// Sampling interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before the second reading, which yields the first sample.
const FIRST_SAMPLE_DELAY: Duration = Duration::from_secs(1);
/// Time without requests after which sampling stops.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent engine requests for container usage.
const MAX_CONCURRENT_READS: usize = 8;
/// The series name of the host, which no replica can have.
const HOST_SERIES: &str = "";

/// Resource usage of all nodes.
#[derive(Clone)]
pub struct UsageSampler {
    control: Control,
    engine: Arc<dyn ContainerEngine>,
    others: OtherNodes,
    state: Arc<Mutex<SamplerState>>,
    /// Number of readings since sampling started.
    readings: watch::Sender<u64>,
}

#[derive(Default)]
struct SamplerState {
    series: BTreeMap<String, Series>,
    /// Time of the last request; `None` while sampling is stopped.
    last_request: Option<Instant>,
}

impl UsageSampler {
    /// Creates the sampler, which stays idle until the first request.
    pub fn new(engine: Arc<dyn ContainerEngine>, others: OtherNodes) -> Self {
        let control = others.control.with_stale_reads(true);
        let readings = watch::Sender::new(0);
        Self { control, engine, others, state: Arc::default(), readings }
    }

    fn state(&self) -> MutexGuard<'_, SamplerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts or extends sampling on this node and waits for the first sample.
    async fn ensure_sampling(&self) {
        let mut readings = self.readings.subscribe();
        if self.state().last_request.replace(Instant::now()).is_none() {
            self.readings.send_replace(0);
            tokio::spawn(self.clone().run_sampling());
        }
        // If the engine does not respond in time, report no usage.
        let _ = timeout(NODE_TIMEOUT / 2, readings.wait_for(|count| *count >= 2)).await;
    }

    /// Takes readings until there have been no requests for a while.
    async fn run_sampling(self) {
        let start = Instant::now();
        loop {
            let readings = self.readings_at(start).await;
            {
                let mut known = self.state();
                known.series.retain(|name, _| readings.iter().any(|(read, _)| read == name));
                for (name, reading) in readings {
                    known.series.entry(name).or_default().add(reading);
                }
                if known
                    .last_request
                    .is_none_or(|last_request| last_request.elapsed() > IDLE_TIMEOUT)
                {
                    *known = SamplerState::default();
                    return;
                }
            }
            let mut count = 0;
            self.readings.send_modify(|readings| {
                *readings += 1;
                count = *readings;
            });
            sleep(if count == 1 { FIRST_SAMPLE_DELAY } else { SAMPLE_INTERVAL }).await;
        }
    }

    async fn readings_at(&self, start: Instant) -> Vec<(String, Reading)> {
        let reading = |source: String, cpu, memory| Reading {
            source,
            clock: start.elapsed(),
            time: Timestamp::now(),
            cpu,
            memory,
        };
        let mut readings = Vec::new();
        match machine::read().await {
            Ok(it) => {
                readings.push((HOST_SERIES.to_owned(), reading(String::new(), it.cpu, it.memory)));
            }
            Err(error) => tracing::debug!(%error, "cannot read the machine's resource usage"),
        }
        let requests: Vec<_> = self
            .replicas()
            .await
            .into_iter()
            .map(|status| async move {
                let used = self.engine.usage(&status.container_id).await;
                (status, used)
            })
            .collect();
        let mut requests = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_READS);
        while let Some((status, used)) = requests.next().await {
            match used {
                Ok(Some(used)) => {
                    let reading = reading(status.container_id, used.cpu, used.memory);
                    readings.push((status.key.to_string(), reading));
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "cannot read a container's resource usage"),
            }
        }
        readings
    }

    /// Returns the replicas that have a container on this node.
    async fn replicas(&self) -> Vec<ReplicaStatus> {
        let found = self.control.replicas().list(&ReplicaQuery::default()).await;
        let mut replicas = found.map(|list| list.items).unwrap_or_default();
        let node = self.control.node_id();
        replicas.retain(|status| status.node_id == node && !status.container_id.is_empty());
        replicas
    }

    async fn local_usage(&self, node: &NodeView, history: bool, scope: &Scope) -> UsageList {
        self.ensure_sampling().await;
        let mut replicas = self.replicas().await;
        replicas.retain(|status| scope.includes(&status.key));
        let mut specs: BTreeMap<ObjectKey, Option<Spec>> = BTreeMap::new();
        for status in &replicas {
            if let Entry::Vacant(entry) = specs.entry(status.key.object()) {
                let object = self.control.object(entry.key()).await.ok().flatten();
                entry.insert(object.map(|object| object.definition.spec));
            }
        }
        let known = self.state();
        let samples = |name: &str| {
            known.series.get(name).map(|series| series.samples(history)).unwrap_or_default()
        };
        let replica = |status: &ReplicaStatus| {
            let name = status.key.to_string();
            let samples = samples(&name);
            let spec = match specs.get(&status.key.object()) {
                Some(Some(Spec::Containers(spec, _))) => Some(spec),
                _ => None,
            };
            (!samples.is_empty()).then(|| ReplicaUsage {
                replica: name,
                node: status.node.clone(),
                reserved_cpu_millis: spec.and_then(|it| it.cpu_reservation).map(|it| it.0),
                reserved_memory: spec.and_then(|it| it.memory_reservation).map(|it| it.0),
                limit_cpu_millis: spec.and_then(|it| it.cpus).map(|it| it.0),
                limit_memory: spec.and_then(|it| it.memory).map(|it| it.0),
                samples,
            })
        };
        let own = NodeUsage {
            node: node.status.name.clone(),
            cpu_millis: node.status.cpus * 1000,
            memory: node.status.memory,
            reserved_cpu_millis: node.requested_cpu_millis,
            reserved_memory: node.requested_memory,
            samples: samples(HOST_SERIES),
        };
        let replicas = replicas.iter().filter_map(replica).collect();
        UsageList { nodes: vec![own], replicas, silent: Vec::new() }
    }

    /// Returns the usage of one node, local or remote.
    async fn node_usage(
        &self,
        node: &NodeView,
        query: &UsageQuery,
        scope: &Scope,
    ) -> Result<UsageList, ApiError> {
        if node.status.id == self.control.node_id() {
            return Ok(self.local_usage(node, query.history, scope).await);
        }
        if let Some(health) = node.health.as_ref().filter(|health| health.state == Health::Down) {
            let message = format!("it is down: {}", health.message);
            return Err(ApiError::new(smr_wire::Code::Unavailable, message));
        }
        let (client, _) = self.others.client(node.status.id).await?;
        let query = UsageQuery { local: true, ..query.clone() };
        let timed_out = || ApiError::new(smr_wire::Code::Unavailable, "it is not responding");
        timeout(NODE_TIMEOUT, client.usage(&query))
            .await
            .map_err(|_| timed_out())?
            .map_err(forwarded_error)
    }
}

#[async_trait]
impl ResourceUsage for UsageSampler {
    async fn usage(&self, query: &UsageQuery) -> Result<UsageList, ApiError> {
        let scope = Scope::parse(query.of.as_deref())?;
        let mut nodes = self.control.nodes().list().await?.items;
        nodes.retain(|node| !query.local || node.status.id == self.control.node_id());
        if let Scope::Workload(key) = &scope {
            let wanted =
                ReplicaQuery { group: Some(key.group.clone()), name: Some(key.name.clone()) };
            let holders = self.control.replicas().list(&wanted).await?.items;
            nodes.retain(|node| holders.iter().any(|status| status.node_id == node.status.id));
        }
        let requests = nodes.iter().map(|node| self.node_usage(node, query, &scope));
        let mut all = UsageList::default();
        for (node, response) in nodes.iter().zip(join_all(requests).await) {
            match response {
                Ok(list) => {
                    all.nodes.extend(list.nodes);
                    all.replicas.extend(list.replicas);
                    if !node.status.engine_ready {
                        let message = "its engine is not responding".to_owned();
                        all.silent.push(SilentNode { node: node.status.name.clone(), message });
                    }
                }
                Err(error) => all
                    .silent
                    .push(SilentNode { node: node.status.name.clone(), message: error.message }),
            }
        }
        scope.narrow(&mut all);
        Ok(all)
    }
}
