//! Tests of the control loop with a real store and the in-memory engine.

use smr_engine::{MemoryEngine, Owner};
use smr_pki::{DataKey, Role};
use smr_store::Store;

use super::{catch_up::CATCH_UP_TIMEOUT, *};

struct Lab {
    control_loop: ControlLoop,
    control: Control,
    _dir: tempfile::TempDir,
    _reports: mpsc::UnboundedReceiver<Item>,
}

async fn lab(interior: Option<Arc<dyn crate::RouteInstaller>>, network: NodeNetwork) -> Lab {
    let dir = tempfile::TempDir::new().unwrap();
    let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
    let options = smr_control::Options { node_id: 1, node_name: "one".to_owned() };
    let control = Control::new(store, DataKey::from_bytes(&[7; 32]), options);
    apply(&control, "1").await;
    let engine = MemoryEngine::new(Owner { cluster: "c".into(), node: "one".into() });
    engine.add_image("i:1");
    let (reports, received) = mpsc::unbounded_channel();
    let (revision, kvs) = read_all(&control).unwrap();
    let controller = Controller::new(1, "one", revision, &kvs, &Records(control.clone()));
    let network = watch::channel(network).1;
    let engine = Arc::new(engine);
    let images = Arc::new(ImageSource::new(control.clone(), engine.clone(), None));
    let parts = LoopDependencies {
        power_off: CancellationToken::new(),
        control: control.clone(),
        engine,
        images,
        parallelism: 1,
        messages: mpsc::unbounded_channel().0,
        reports,
        desired: watch::channel(Desired::default()).0,
        status: watch::channel(EngineStatus::Unknown).0,
        network_changes: watch::channel(()).0,
        needed_networks: watch::channel(BTreeSet::new()).0,
        volume_query: watch::channel(VolumeQuery::default()).0,
        debug: DebugLog::default(),
        network: network.clone(),
        routes: Arc::new(ContainerRoutes::new(interior, network)),
        publisher: EndpointPublisher::new(controller.statuses(), None, watch::channel((0, 0)).0),
        published_ports: PublishedPorts::default(),
        past_logs: PastLogs::default(),
        volume_seeds: VolumeSeeds::default(),
    };
    Lab {
        control_loop: ControlLoop::new(controller, parts),
        control,
        _dir: dir,
        _reports: received,
    }
}

async fn apply(control: &Control, tag: &str) {
    let definition = format!(
        "kind: containers\nmeta: {{group: g, name: web}}\nspec: {{image: i, tag: '{tag}'}}\n"
    );
    let actor = smr_control::Actor { name: "kim".to_owned(), role: Role::Admin };
    control.objects().apply(&definition, "test.yaml", false, &actor).await.unwrap();
}

/// A starting node waits to catch up with the cluster, but only up to a timeout.
#[tokio::test]
async fn without_quorum_the_node_continues_with_its_cached_state() {
    let mut lab = lab(None, NodeNetwork::default()).await;
    let store = lab.control.store().clone();
    let revision = caught_up(store.clone()).await.expect("this one answers");
    assert!(revision >= lab.control_loop.controller.revision());
    assert!(lab.control_loop.controller.is_behind());
    store.shutdown().await;
    let begun = Instant::now();
    assert_eq!(caught_up(store).await, None);
    assert!(begun.elapsed() >= CATCH_UP_TIMEOUT);
    let mut changes = lab.control_loop.watch();
    lab.control_loop.begin(None, &mut changes);
    assert!(!lab.control_loop.controller.is_behind());
}

/// Changes committed while the node was down apply before its first plan.
#[tokio::test]
async fn a_starting_node_begins_with_the_current_state() {
    let mut lab = lab(None, NodeNetwork::default()).await;
    let mut changes = lab.control_loop.watch();
    let before = lab.control_loop.controller.revision();
    apply(&lab.control, "2").await;
    let revision = caught_up(lab.control.store().clone()).await;
    lab.control_loop.begin(revision, &mut changes);
    let known = &lab.control_loop.controller;
    assert!(known.revision() > before && Some(known.revision()) >= revision);
    let tags = known.definitions().filter_map(|it| match &it.spec {
        smr_model::Spec::Containers(spec, _) => Some(spec.tag.as_str()),
        _ => None,
    });
    assert_eq!(tags.collect::<Vec<_>>(), ["2"]);
}

/// A fake that forwards the container names of requested routes to a channel.
struct Routes(mpsc::UnboundedSender<Vec<String>>);

#[async_trait::async_trait]
impl crate::RouteInstaller for Routes {
    async fn ensure(&self, ways: Vec<crate::RequiredRoute>) -> Vec<Result<(), String>> {
        let outcomes = ways.iter().map(|_| Ok(())).collect();
        let _ = self.0.send(ways.into_iter().map(|way| way.container).collect());
        outcomes
    }

    fn set_problems(&self, _: Vec<String>) {}
}

/// Reconnecting a running container to a network loses its routes. The event alone must restore
/// them, because this test never lists containers again.
#[tokio::test]
async fn a_reconnected_network_gets_its_route_back_immediately() {
    use smr_engine::{EngineEvent, EngineEventKind, NetworkRequest, Ownership};
    use smr_model::{EngineSpec, NetworkAttachment};

    let (sender, mut made) = mpsc::unbounded_channel();
    let ranges = BTreeSet::from(["10.10.0.0/16".parse().unwrap()]);
    let ranges = BTreeMap::from([("cluster".to_owned(), ranges)]);
    let network = NodeNetwork { ranges, ..NodeNetwork::default() };
    let mut lab = lab(Some(Arc::new(Routes(sender))), network).await;
    let engine = Arc::clone(&lab.control_loop.deps.engine);
    let subnet = "10.10.1.0/24".to_owned();
    let cluster = NetworkRequest { name: "cluster".to_owned(), subnet, ..Default::default() };
    engine.ensure_network(&cluster).await.unwrap();
    let joined = NetworkAttachment { network: "cluster".to_owned(), aliases: Vec::new() };
    let spec = EngineSpec {
        name: "g-web-1".to_owned(),
        image: "i:1".to_owned(),
        networks: vec![joined],
        ..EngineSpec::default()
    };
    let own = Ownership {
        cluster: "c".to_owned(),
        node: "one".to_owned(),
        replica: ReplicaKey::new("g", "web", 1),
        role: smr_engine::Role::Main,
        spec_hash: String::new(),
        generation: 1,
    };
    let id = engine.create(&spec, &own).await.unwrap();
    engine.start(&id).await.unwrap();
    lab.control_loop.apply_list(lab.control_loop.controller.change_counter(), engine.list().await);
    assert_eq!(made.recv().await.unwrap(), ["g-web-1"]);

    for kind in [EngineEventKind::Disconnected, EngineEventKind::Connected] {
        let kind = kind("cluster".to_owned());
        let is_back = matches!(kind, EngineEventKind::Connected(_));
        lab.control_loop.engine_event(&EngineEvent {
            time: Timestamp::now(),
            container_id: id.clone(),
            name: String::new(),
            ownership: None,
            kind,
        });
        lab.control_loop.reconcile();
        if is_back {
            let made = tokio::time::timeout(Duration::from_secs(10), made.recv()).await;
            assert_eq!(made.expect("a route is made").unwrap(), ["g-web-1"]);
        } else {
            assert!(made.is_empty());
        }
    }
}
