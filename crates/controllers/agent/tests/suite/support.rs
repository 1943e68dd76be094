//! A test node in a temporary directory, with store, object API, engine and agent.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc, time::Duration};

use smr_agent::{Agent, EngineStatus, Options, PastLogs, VolumeSeeds};
use smr_control::{Actor, Control};
use smr_engine::{Call, MemoryEngine, Operation, Owner};
use smr_keyspace::own_range;
use smr_model::{Kind, ObjectKey, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_pki::DataKey;
use smr_reconcile::is_previous;
use smr_store::Store;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::assign::assign;

/// Timeout for all waits, far above the expected duration.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Statuses by generated name.
pub(crate) type Statuses = BTreeMap<String, ReplicaStatus>;

pub(crate) struct Node {
    pub(crate) control: Control,
    pub(crate) engine: MemoryEngine,
    /// The node's network settings for containers.
    pub(crate) network: tokio::sync::watch::Sender<smr_agent::NodeNetwork>,
    /// The fake host, if any.
    pub(crate) host: Option<Arc<dyn smr_agent::Host>>,
    /// Log storage for the next agent.
    pub(crate) past_logs: PastLogs,
    /// Seed records for the next agent.
    pub(crate) volume_seeds: VolumeSeeds,
    /// The images of other nodes.
    pub(crate) images: Option<Arc<dyn smr_agent::OtherNodesImages>>,
    /// The state of the disk for the next agent.
    pub(crate) disk: smr_agent::EngineDisk,
    agent: Option<(Agent, Runtime)>,
    /// The store's directory, if the node has its own store.
    dir: Option<TempDir>,
}

impl Node {
    /// Starts a node with a running agent and the images `web:1` and `web:2`.
    pub(crate) async fn start() -> Self {
        let mut node = Self::without_agent().await;
        node.start_agent().await;
        node
    }

    pub(crate) async fn without_agent() -> Self {
        // Every test tries; the first one in the process succeeds.
        smr_pki::install_provider();
        let dir = TempDir::new().unwrap();
        let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
        let mut node = Self::member(store, 1);
        node.dir = Some(dir);
        node
    }

    /// Creates a cluster member on a shared store, without starting its agent.
    pub(crate) fn member(store: Store, id: u64) -> Self {
        let name = format!("node-{id}");
        let options = smr_control::Options { node_id: id, node_name: name.clone() };
        let control = Control::new(store, DataKey::from_bytes(&[7; 32]), options);
        let engine = MemoryEngine::new(Owner { cluster: "test".to_owned(), node: name });
        engine.add_image("web:1");
        engine.add_image("web:2");
        let network = tokio::sync::watch::Sender::default();
        let past_logs = PastLogs::default();
        Self {
            control,
            engine,
            network,
            host: None,
            past_logs,
            volume_seeds: VolumeSeeds::default(),
            images: None,
            disk: smr_agent::EngineDisk::default(),
            agent: None,
            dir: None,
        }
    }

    /// Starts the agent on its own runtime, so that it can be killed.
    pub(crate) async fn start_agent(&mut self) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let options = Options {
            control: self.control.clone(),
            engine: Arc::new(self.engine.clone()),
            parallelism: 8,
            network: self.network.subscribe(),
            drain_barrier: None,
            route_installer: None,
            host: self.host.clone(),
            past_logs: self.past_logs.clone(),
            copies: Default::default(),
            volume_seeds: self.volume_seeds.clone(),
            images: self.images.clone(),
            disk: self.disk.clone(),
        };
        let agent = runtime.spawn(Agent::start(options)).await.unwrap().unwrap();
        self.agent = Some((agent, runtime));
    }

    /// Subscribes to the networks that need a subnet.
    pub(crate) fn asked(&self) -> tokio::sync::watch::Receiver<std::collections::BTreeSet<String>> {
        let (agent, _) = self.agent.as_ref().expect("an agent runs");
        agent.needed_networks()
    }

    /// Kills the agent like a crash, without finishing actions or storing statuses.
    pub(crate) async fn kill_agent(&mut self) {
        let (_agent, runtime) = self.agent.take().expect("an agent runs");
        let ended = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(DEADLINE));
        ended.await.unwrap();
        // The store outlives the agent here. This write is a barrier for the agent's pending
        // writes.
        self.control.store().put("/test/killed", "").await.unwrap();
    }

    /// Shuts the agent down gracefully.
    pub(crate) async fn stop_agent(&mut self) {
        let (agent, runtime) = self.agent.take().expect("an agent runs");
        tokio::time::timeout(DEADLINE, agent.shutdown()).await.expect("the agent stops");
        runtime.shutdown_background();
    }

    /// Shuts the agent down as when its machine does.
    pub(crate) async fn power_off(&mut self) {
        self.agent.as_ref().expect("an agent runs").0.expect_power_off();
        self.stop_agent().await;
    }

    /// Waits until the agent reports a matching engine status.
    pub(crate) async fn engine_is(&self, wanted: impl Fn(&EngineStatus) -> bool) {
        let (agent, _) = self.agent.as_ref().expect("an agent runs");
        let mut status = agent.engine_status();
        let found = tokio::time::timeout(DEADLINE, status.wait_for(wanted)).await;
        assert!(found.expect("the agent notices the engine").is_ok());
    }

    pub(crate) async fn apply(&self, text: &str) {
        if let Err(error) = self.control.objects().apply(text, "test.yaml", false, &kim()).await {
            panic!("{error}: {error:?}");
        }
        self.assign().await;
    }

    /// Assigns every replica to this node.
    pub(crate) async fn assign(&self) -> u64 {
        assign(&self.control, |_| 1).await
    }

    /// Applies definitions and waits until the statuses reflect them.
    pub(crate) async fn apply_and_settle(&self, text: &str) {
        self.control.objects().apply(text, "test.yaml", false, &kim()).await.unwrap();
        let revision = self.assign().await;
        let (agent, _) = self.agent.as_ref().expect("an agent runs");
        let mut settled = agent.settled();
        let wait = settled.wait_for(|settled| *settled >= revision);
        tokio::time::timeout(DEADLINE, wait).await.expect("the change is taken in").unwrap();
    }

    pub(crate) async fn remove(&self, kind: Kind, group: &str, name: &str) {
        let key = ObjectKey::new(kind, group, name);
        self.control.objects().delete_all(vec![key], None, &kim()).await.unwrap();
        self.assign().await;
    }

    pub(crate) async fn restart(&self, group: &str, name: &str) {
        self.control.replicas().restart(group, name, &kim()).await.unwrap();
    }

    pub(crate) async fn statuses(&self) -> Statuses {
        let (_, statuses) = self.control.replicas().statuses().await.unwrap();
        statuses.into_iter().map(|status| (status.key.generated_name(), status)).collect()
    }

    /// Waits until the stored statuses satisfy `wanted`.
    #[track_caller]
    pub(crate) fn until<'a>(
        &'a self,
        what: &'a str,
        wanted: impl Fn(&Statuses) -> bool + 'a,
    ) -> impl Future<Output = Statuses> + 'a {
        let place = std::panic::Location::caller();
        async move {
            // Any later write wakes this watch.
            let mut changes = self.control.store().watch(own_range(), None).unwrap();
            let met = async {
                loop {
                    let statuses = self.statuses().await;
                    if wanted(&statuses) {
                        return statuses;
                    }
                    changes.next().await.unwrap().unwrap();
                }
            };
            let Ok(statuses) = tokio::time::timeout(DEADLINE, met).await else {
                panic!("{place}: not so in time: {what}\n{}", self.describe().await);
            };
            statuses
        }
    }

    /// Waits until exactly these replicas exist, all are in `state`, and no previous container is
    /// left.
    #[track_caller]
    pub(crate) fn until_all<'a>(
        &'a self,
        names: &'a [&'a str],
        state: ReplicaState,
    ) -> impl Future<Output = Statuses> + 'a {
        let statuses = self.until("all replicas in that state", move |statuses| {
            statuses.keys().eq(names.iter()) && statuses.values().all(|s| s.state == state)
        });
        let alone = self.until_engine("nothing from before", |engine| {
            !engine.names().iter().any(|name| is_previous(name))
        });
        async move {
            let statuses = statuses.await;
            alone.await;
            statuses
        }
    }

    #[track_caller]
    pub(crate) fn until_running<'a>(
        &'a self,
        names: &'a [&'a str],
    ) -> impl Future<Output = Statuses> + 'a {
        self.until_all(names, ReplicaState::Running)
    }

    /// Waits until the engine satisfies `wanted`.
    #[track_caller]
    pub(crate) fn until_engine<'a>(
        &'a self,
        what: &'a str,
        wanted: impl Fn(&MemoryEngine) -> bool + 'a,
    ) -> impl Future<Output = ()> + 'a {
        let place = std::panic::Location::caller();
        async move {
            let met = tokio::time::timeout(DEADLINE, self.engine.until(wanted)).await;
            assert!(met.is_ok(), "{place}: not so in time: {what}\n{}", self.describe().await);
        }
    }

    async fn describe(&self) -> String {
        let mut text = String::new();
        for (name, status) in self.statuses().await {
            let reason = status.reason.map(|r| format!("{}: {}", r.code, r.message));
            let _ = writeln!(text, "{name} {} {}", status.state, reason.unwrap_or_default());
            if let Some((agent, _)) = &self.agent {
                for line in agent.debug_log().read(&status.key).0.iter().rev().take(12).rev() {
                    let _ = writeln!(text, "    {line}");
                }
            }
        }
        text + &format!("containers: {:?}", self.engine.names())
    }

    /// Returns container ids by name.
    pub(crate) fn ids(&self) -> BTreeMap<String, String> {
        let names = self.engine.names();
        names.into_iter().map(|n| (n.clone(), self.engine.container(&n).unwrap().id)).collect()
    }

    pub(crate) fn id(&self, name: &str) -> String {
        self.engine.container(name).unwrap_or_else(|| panic!("no container `{name}`")).id
    }

    /// Returns the kinds of a replica's events, oldest first.
    pub(crate) async fn events(&self, key: &ReplicaKey) -> Vec<String> {
        let resource = format!("containers/{}/{}", key.group, key.generated_name());
        let query = smr_wire::EventQuery { resource: Some(resource), ..Default::default() };
        self.control
            .events()
            .list(&query)
            .await
            .unwrap()
            .items
            .into_iter()
            .map(|e| e.kind)
            .collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((_, runtime)) = self.agent.take() {
            runtime.shutdown_background();
        }
        drop(self.dir.take());
    }
}

pub(crate) fn kim() -> Actor {
    Actor { name: "kim".to_owned(), role: smr_pki::Role::Admin }
}

/// Returns a `containers` object in group `shop` with extra lines in its `spec`.
pub(crate) fn containers(name: &str, tag: &str, replicas: u32, spec: &str) -> String {
    containers_in("shop", name, tag, replicas, spec)
}

pub(crate) fn containers_in(
    group: &str,
    name: &str,
    tag: &str,
    replicas: u32,
    spec: &str,
) -> String {
    let lines = spec.replace('\n', "\n  ");
    format!(
        "kind: containers\nmeta: {{group: {group}, name: {name}}}\nspec:\n  image: web\n  \
         tag: \"{tag}\"\n  replicas: {replicas}\n  {lines}\n---\n"
    )
}

pub(crate) fn secret(name: &str, value: &str) -> String {
    format!(
        "kind: secret\nmeta: {{group: shop, name: {name}}}\nspec: {{data: {{key: {value}}}}}\n---\n"
    )
}

pub(crate) fn configuration(name: &str, value: &str) -> String {
    secret(name, value).replace("kind: secret", "kind: configuration")
}

/// Returns the calls of these operations.
pub(crate) fn calls_of(calls: &[Call], operations: &[Operation]) -> Vec<Call> {
    calls.iter().filter(|call| operations.contains(&call.operation)).cloned().collect()
}

/// The operations that modify containers.
pub(crate) const CHANGING: [Operation; 4] =
    [Operation::Create, Operation::Start, Operation::Stop, Operation::Remove];
