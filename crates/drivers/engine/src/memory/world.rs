//! The state of the in-memory engine and its transitions.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_model::{EngineSpec, EngineState};
use tokio::sync::{mpsc, watch};

use super::{Call, Operation, program::Program};
use crate::{
    error::{Error, ErrorClass, PullFailure},
    ownership::Owner,
    types::{Chunk, Container, EngineEvent, EngineEventKind, Network, Volume},
};

/// A source of the current time.
pub(super) type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// A container with its simulated process and log.
pub(super) struct SimulatedContainer {
    pub(super) container: Container,
    pub(super) spec: EngineSpec,
    pub(super) program: Program,
    pub(super) logs: Vec<(Timestamp, Chunk)>,
    /// The number of starts, so that an earlier run's exit is not applied to the current one.
    pub(super) run: u64,
    /// The networks that it joins when started.
    pub(super) networks: Vec<String>,
    /// Whether every start fails, as after an interrupted one.
    pub(super) is_unstartable: bool,
}

pub(super) struct Subscriber {
    pub(super) owner: Owner,
    pub(super) sender: mpsc::UnboundedSender<EngineEvent>,
}

pub(super) struct World {
    pub(super) clock: Clock,
    pub(super) reachable: bool,
    pub(super) rootless: bool,
    /// How many images fit on the disk, if it can be measured.
    pub(super) image_capacity: Option<u64>,
    pub(super) images: BTreeSet<String>,
    /// Ids of images that were loaded or tagged, by reference.
    pub(super) image_ids: BTreeMap<String, String>,
    /// Digests (`repository@sha256:...`) of pulled images, by id.
    pub(super) image_digests: BTreeMap<String, String>,
    /// The digests that registries report, by reference.
    pub(super) registry_digests: BTreeMap<String, String>,
    /// Architectures of images, by id.
    pub(super) image_architectures: BTreeMap<String, String>,
    /// Mount points of declared volumes, by image.
    pub(super) image_volumes: BTreeMap<String, Vec<String>>,
    pub(super) registry: BTreeMap<String, Result<(), PullFailure>>,
    pub(super) programs: HashMap<String, Program>,
    pub(super) containers: BTreeMap<String, SimulatedContainer>,
    pub(super) networks: BTreeMap<String, Network>,
    pub(super) volumes: BTreeMap<String, Volume>,
    /// Volumes that a container has written to.
    pub(super) written: BTreeSet<String>,
    /// File contents, by volume and path.
    pub(super) files: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
    pub(super) failures: HashMap<Operation, VecDeque<ErrorClass>>,
    pub(super) latency: HashMap<Operation, Duration>,
    /// Number of containers that will be marked `spoiled` at their next start.
    pub(super) starts_to_break: usize,
    pub(super) calls: Vec<Call>,
    /// Creation warnings, by container name.
    pub(super) warnings: BTreeMap<String, String>,
    pub(super) subscribers: Vec<Subscriber>,
    /// A counter incremented on every change, to wake waiters.
    pub(super) version: watch::Sender<u64>,
    id_counter: u64,
}

impl World {
    pub(super) fn new() -> Self {
        let builtin = |name: &str, driver: &str| {
            let network = Network {
                id: format!("builtin-{name}"),
                name: name.to_owned(),
                driver: driver.to_owned(),
                ..Default::default()
            };
            (name.to_owned(), network)
        };
        Self {
            clock: Arc::new(Timestamp::now),
            reachable: true,
            rootless: false,
            image_capacity: None,
            images: BTreeSet::new(),
            image_ids: BTreeMap::new(),
            image_digests: BTreeMap::new(),
            registry_digests: BTreeMap::new(),
            image_architectures: BTreeMap::new(),
            image_volumes: BTreeMap::new(),
            registry: BTreeMap::new(),
            programs: HashMap::new(),
            containers: BTreeMap::new(),
            networks: BTreeMap::from([
                builtin("bridge", "bridge"),
                builtin("host", "host"),
                builtin("none", "null"),
            ]),
            volumes: BTreeMap::new(),
            written: BTreeSet::new(),
            files: BTreeMap::new(),
            failures: HashMap::new(),
            latency: HashMap::new(),
            starts_to_break: 0,
            calls: Vec::new(),
            warnings: BTreeMap::new(),
            subscribers: Vec::new(),
            version: watch::Sender::new(0),
            id_counter: 0,
        }
    }

    pub(super) fn image_id(&self, reference: &str) -> String {
        let known = self.image_ids.get(reference).cloned();
        known.unwrap_or_else(|| format!("memory:{reference}"))
    }

    /// Returns the files of a volume, or an error if it does not exist.
    pub(super) fn files_of(
        &mut self,
        volume: &str,
    ) -> Result<&mut BTreeMap<String, Vec<u8>>, Error> {
        if crate::types::must_be_listed(volume) && !self.volumes.contains_key(volume) {
            return Err(Error::NotFound { what: format!("volume `{volume}`"), source: None });
        }
        Ok(self.files.entry(volume.to_owned()).or_default())
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Returns the next deterministic id.
    pub(super) fn next_id(&mut self) -> String {
        self.id_counter += 1;
        format!("{:064x}", self.id_counter)
    }

    pub(super) fn notify_change(&self) {
        self.version.send_modify(|version| *version += 1);
    }

    /// Resolves a container id or name to an id.
    pub(super) fn resolve(&self, id_or_name: &str) -> Option<String> {
        if self.containers.contains_key(id_or_name) {
            return Some(id_or_name.to_owned());
        }
        self.containers
            .values()
            .find(|simulated| simulated.container.name == id_or_name)
            .map(|simulated| simulated.container.id.clone())
    }

    pub(super) fn emit(&mut self, id: &str, kind: EngineEventKind) {
        let Some(simulated) = self.containers.get(id) else { return };
        let of_network =
            matches!(kind, EngineEventKind::Connected(_) | EngineEventKind::Disconnected(_));
        let event = EngineEvent {
            time: self.now(),
            container_id: id.to_owned(),
            name: if of_network { String::new() } else { simulated.container.name.clone() },
            ownership: if of_network { None } else { simulated.container.ownership.clone() },
            kind,
        };
        let labels = &simulated.container.labels;
        self.subscribers.retain(|subscriber| {
            !subscriber.owner.owns(labels) || subscriber.sender.send(event.clone()).is_ok()
        });
        self.notify_change();
    }

    /// Returns a host port that the container needs and another running container holds.
    pub(super) fn conflicting_port(&self, id: &str) -> Option<String> {
        let wanted = &self.containers.get(id)?.spec.ports;
        let others = self.containers.values();
        let running = others
            .filter(|simulated| simulated.container.is_running() && simulated.container.id != id);
        let used_ports: BTreeSet<_> = running
            .flat_map(|simulated| &simulated.spec.ports)
            .filter_map(|port| Some((port.host.filter(|p| *p != 0)?, port.protocol)))
            .collect();
        wanted
            .iter()
            .filter_map(|port| Some((port.host?, port.protocol)))
            .find(|key| used_ports.contains(key))
            .map(|(port, _)| port.to_string())
    }

    pub(super) fn begin_run(&mut self, id: &str) -> Option<(u64, Program)> {
        let now = self.now();
        let simulated = self.containers.get_mut(id)?;
        let number = u64::from_str_radix(id, 16).unwrap_or(1);
        simulated.run += 1;
        let container = &mut simulated.container;
        container.state = EngineState::Running;
        container.exit_code = None;
        container.oom_killed = false;
        container.error = String::new();
        container.started_at = Some(now);
        container.pid = Some(1000 + number as u32);
        simulated.logs.extend(simulated.program.output.iter().map(|chunk| (now, chunk.clone())));
        let (run, program) = (simulated.run, simulated.program.clone());
        for name in simulated.networks.clone() {
            self.join(id, &name);
        }
        self.emit(id, EngineEventKind::Started);
        Some((run, program))
    }

    pub(super) fn join(&mut self, id: &str, network: &str) {
        let number = u64::from_str_radix(id, 16).unwrap_or(1);
        let assigned = self.address(network, number).zip(self.address(network, 0));
        if let (Some(simulated), Some((address, gateway))) = (self.containers.get_mut(id), assigned)
        {
            simulated.container.addresses.insert(network.to_owned(), address);
            simulated.container.gateways.insert(network.to_owned(), gateway);
        }
        self.emit(id, EngineEventKind::Connected(network.to_owned()));
    }

    /// Returns the address of container `number` on a network. Number 0 is the host.
    fn address(&self, network: &str, number: u64) -> Option<IpAddr> {
        let base = match self.networks.get(network)?.subnets.first() {
            Some(subnet) => subnet.split('/').next()?.parse::<Ipv4Addr>().ok()?,
            // Probes connect to these addresses, and a test must not leave the machine.
            None => Ipv4Addr::new(127, 17, 0, 0),
        };
        Some(IpAddr::V4(Ipv4Addr::from(u32::from(base) + 1 + (number % 250) as u32)))
    }

    /// Ends a run, unless it has ended already.
    pub(super) fn end_run(&mut self, id: &str, run: Option<u64>, exit_code: i64) {
        let now = self.now();
        let Some(simulated) = self.containers.get_mut(id) else { return };
        if !simulated.container.is_running() || run.is_some_and(|run| run != simulated.run) {
            return;
        }
        let container = &mut simulated.container;
        container.state = EngineState::Exited;
        container.exit_code = Some(exit_code);
        container.finished_at = Some(now);
        container.pid = None;
        container.addresses.clear();
        container.gateways.clear();
        let networks = simulated.networks.clone();
        self.emit(id, EngineEventKind::Died(exit_code));
        for name in networks {
            self.emit(id, EngineEventKind::Disconnected(name));
        }
    }

    pub(super) fn discard(&mut self, id: &str) {
        self.end_run(id, None, 137);
        self.emit(id, EngineEventKind::Removed);
        self.containers.remove(id);
        self.notify_change();
    }
}
