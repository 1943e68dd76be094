//! Test controls for setting up, inspecting and injecting faults into the in-memory engine.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use smr_model::{EngineSpec, EngineState};

use super::{Call, MemoryEngine, Operation, Program, world::SimulatedContainer};
use crate::{
    error::{ErrorClass, PullFailure},
    types::{Container, EngineEventKind, Health, Volume},
};

impl MemoryEngine {
    /// Replaces the default wall clock.
    pub fn set_clock(&self, clock: impl Fn() -> Timestamp + Send + Sync + 'static) {
        self.world().clock = Arc::new(clock);
    }

    /// Adds a local image.
    pub fn add_image(&self, reference: &str) {
        self.world().images.insert(reference.to_owned());
    }

    /// Sets the architecture that the image with this id has, now or once it is loaded.
    pub fn set_image_architecture(&self, id: &str, arch: &str) {
        self.world().image_architectures.insert(id.to_owned(), arch.to_owned());
    }

    /// Marks the image with this id as pulled from `repository@sha256:...`.
    pub fn set_image_digest(&self, id: &str, digest: &str) {
        self.world().image_digests.insert(id.to_owned(), digest.to_owned());
    }

    /// Sets the digest that the registry reports for a tag.
    pub fn set_registry_digest(&self, reference: &str, digest: &str) {
        self.world().registry_digests.insert(reference.to_owned(), digest.to_owned());
    }

    /// Sets the volumes that an image declares.
    pub fn declare_volumes(&self, reference: &str, mount_points: &[&str]) {
        let mount_points = mount_points.iter().map(|it| (*it).to_owned()).collect();
        self.world().image_volumes.insert(reference.to_owned(), mount_points);
    }

    /// Gives the engine a disk of this many MiB, of which each image reference takes one.
    pub fn set_disk(&self, mebibytes: u64) {
        self.world().image_capacity = Some(mebibytes);
    }

    /// Removes a local image.
    pub fn remove_image(&self, reference: &str) {
        self.world().images.remove(reference);
    }

    /// Sets the result of pulling an image. Pulls of other images fail as not found.
    pub fn set_pull(&self, reference: &str, result: Result<(), PullFailure>) {
        self.world().registry.insert(reference.to_owned(), result);
    }

    /// Sets the behavior of new containers with this name or image, and of commands with this first
    /// word.
    ///
    /// By default, containers interpret the few commands that [`Program`] knows and otherwise run
    /// until stopped. Unknown exec commands exit with code 127.
    pub fn set_program(&self, name_or_image: &str, program: Program) {
        self.world().programs.insert(name_or_image.to_owned(), program);
    }

    /// Emits a warning whenever a container with this name is created.
    pub fn warn_about(&self, name: &str, warning: &str) {
        self.world().warnings.insert(name.to_owned(), warning.to_owned());
    }

    /// Pauses or unpauses a container.
    pub fn pause(&self, id_or_name: &str, paused: bool) {
        let mut world = self.world();
        let Some(id) = world.resolve(id_or_name) else { return };
        let (state, event) = if paused {
            (EngineState::Paused, EngineEventKind::Paused)
        } else {
            (EngineState::Running, EngineEventKind::Unpaused)
        };
        if let Some(simulated) = world.containers.get_mut(&id) {
            simulated.container.state = state;
        }
        world.emit(&id, event);
    }

    /// Makes the next `times` calls fail.
    pub fn fail(&self, operation: Operation, times: usize, class: ErrorClass) {
        let mut world = self.world();
        let queue = world.failures.entry(operation).or_default();
        queue.extend(std::iter::repeat_n(class, times));
    }

    /// Makes the next `containers` started containers fail this and every later start, as after an
    /// engine crash during a start.
    pub fn fail_starts_permanently(&self, containers: usize) {
        self.world().starts_to_break = containers;
    }

    /// Sets the latency of an operation. Above two minutes, calls fail with a timeout.
    pub fn set_latency(&self, operation: Operation, latency: Duration) {
        self.world().latency.insert(operation, latency);
    }

    /// Makes the engine report that it is rootless.
    pub fn set_rootless(&self) {
        self.world().rootless = true;
    }

    /// Starts or ends an outage. Containers keep running, but event streams end.
    pub fn set_reachable(&self, reachable: bool) {
        let mut world = self.world();
        world.reachable = reachable;
        if !reachable {
            world.subscribers.clear();
        }
    }

    /// Ends all event streams, as an engine restart does.
    pub fn break_events(&self) {
        self.world().subscribers.clear();
    }

    /// Terminates a container's main process. Has no effect if it is not running.
    pub fn kill(&self, id_or_name: &str, exit_code: i64) {
        let mut world = self.world();
        if let Some(id) = world.resolve(id_or_name) {
            world.end_run(&id, None, exit_code);
        }
    }

    /// Simulates an OOM kill of the main process.
    pub fn kill_for_memory(&self, id_or_name: &str) {
        let mut world = self.world();
        let Some(id) = world.resolve(id_or_name) else { return };
        world.emit(&id, EngineEventKind::OutOfMemory);
        world.end_run(&id, None, 137);
        if let Some(simulated) = world.containers.get_mut(&id) {
            simulated.container.oom_killed = true;
        }
    }

    /// Disconnects a container from a network, like `docker network disconnect`.
    pub fn disconnect(&self, id_or_name: &str, network: &str) {
        let mut world = self.world();
        let Some(id) = world.resolve(id_or_name) else { return };
        if let Some(simulated) = world.containers.get_mut(&id) {
            simulated.container.addresses.remove(network);
            simulated.container.gateways.remove(network);
        }
        world.emit(&id, EngineEventKind::Disconnected(network.to_owned()));
    }

    /// Removes a container, like `docker rm -f`.
    pub fn remove_externally(&self, id_or_name: &str) {
        let mut world = self.world();
        if let Some(id) = world.resolve(id_or_name) {
            world.discard(&id);
        }
    }

    /// Sets the result of a container's health check.
    pub fn set_health(&self, id_or_name: &str, health: Health) {
        let mut world = self.world();
        let Some(id) = world.resolve(id_or_name) else { return };
        if let Some(simulated) = world.containers.get_mut(&id) {
            simulated.container.health = health;
        }
        world.emit(&id, EngineEventKind::Health(health));
    }

    /// Adds a volume that smr did not create.
    pub fn add_foreign_volume(&self, name: &str) {
        let volume = Volume {
            name: name.to_owned(),
            driver: "local".to_owned(),
            options: Default::default(),
            is_global: false,
            mount_point: format!("/var/lib/memory/volumes/{name}"),
            labels: Default::default(),
        };
        self.world().volumes.insert(name.to_owned(), volume);
    }

    /// Returns the text of a file in a volume.
    pub fn volume_text(&self, volume: &str, path: &str) -> Option<String> {
        let world = self.world();
        let bytes = world.files.get(volume)?.get(path)?;
        Some(String::from_utf8_lossy(bytes).into_owned())
    }

    /// Deletes a volume without an event, as when its disk is gone.
    pub fn lose_volume(&self, volume: &str) {
        self.empty_volume(volume);
        self.world().volumes.remove(volume);
    }

    /// Makes a volume count as empty, as if its containers had written nothing.
    pub fn empty_volume(&self, volume: &str) {
        self.world().written.remove(volume);
    }

    /// Simulates an application writing a file into a volume.
    pub fn write_to_volume(&self, volume: &str, path: &str, text: &str) {
        let mut world = self.world();
        let files = world.files.entry(volume.to_owned()).or_default();
        files.insert(path.to_owned(), text.as_bytes().to_vec());
    }

    /// Changes a file that was copied into a container, as its program would.
    pub fn write_to_container(&self, id: &str, path: &str, text: &str) {
        let mut world = self.world();
        let files = world.containers.get_mut(id).into_iter().flat_map(|it| &mut it.spec.files);
        for file in files.filter(|file| file.path == path) {
            *file = file.with_bytes(text.as_bytes());
        }
    }

    /// Adds a running container that smr did not create.
    pub fn add_foreign(&self, name: &str, image: &str) -> String {
        let mut world = self.world();
        let (id, now) = (world.next_id(), world.now());
        let container = Container {
            id: id.clone(),
            name: name.to_owned(),
            image: image.to_owned(),
            state: EngineState::Running,
            created_at: Some(now),
            started_at: Some(now),
            ..Default::default()
        };
        let simulated = SimulatedContainer {
            container,
            spec: EngineSpec::default(),
            program: Program::forever(),
            logs: Vec::new(),
            run: 1,
            networks: Vec::new(),
            is_unstartable: false,
        };
        world.containers.insert(id.clone(), simulated);
        id
    }

    /// Returns a container of any owner, without recording a call.
    pub fn container(&self, id_or_name: &str) -> Option<Container> {
        let world = self.world();
        let id = world.resolve(id_or_name)?;
        world.containers.get(&id).map(|simulated| simulated.container.clone())
    }

    /// Returns the spec that a container was created from.
    pub fn spec(&self, id_or_name: &str) -> Option<EngineSpec> {
        let world = self.world();
        let id = world.resolve(id_or_name)?;
        world.containers.get(&id).map(|simulated| simulated.spec.clone())
    }

    /// Returns the sorted names of all containers, of any owner.
    pub fn names(&self) -> Vec<String> {
        let world = self.world();
        let mut names: Vec<String> =
            world.containers.values().map(|simulated| simulated.container.name.clone()).collect();
        names.sort();
        names
    }

    /// Takes the calls recorded so far.
    pub fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.world().calls)
    }

    /// Waits until `wanted` holds, checking after every change.
    pub async fn until(&self, wanted: impl Fn(&Self) -> bool) {
        let mut changes = self.world().version.subscribe();
        while !wanted(self) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
