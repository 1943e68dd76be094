//! The container lifecycle of the in-memory engine.

use std::{sync::Arc, time::Duration};

use smr_model::{EngineSpec, EngineState, MountKind, spec::is_emptied};

use super::{
    MemoryEngine, Program, source,
    world::{SimulatedContainer, World},
};
use crate::{
    error::{Conflict, Error},
    ownership::Ownership,
    types::{Container, EngineEventKind},
};

fn describe(id_or_name: &str) -> String {
    format!("container `{id_or_name}`")
}

fn create_and_seed_volumes(world: &mut World, spec: &EngineSpec) {
    for mount in spec.mounts.iter().filter(|mount| mount.kind == MountKind::Volume) {
        world.volumes.entry(mount.source.clone()).or_default().name = mount.source.clone();
        let seed = spec.seeds.iter().find(|seed| seed.target == mount.target);
        if let Some(seed) = seed.filter(|_| !mount.must_exist)
            && !world.written.contains(&mount.source)
        {
            let files = seed.files.iter().map(|it| (it.path.clone(), it.bytes().into_owned()));
            world.files.entry(mount.source.clone()).or_default().extend(files);
        }
        if !mount.read_only {
            world.written.insert(mount.source.clone());
        }
    }
}

impl MemoryEngine {
    pub(super) fn not_found(id_or_name: &str) -> Error {
        Error::NotFound { what: describe(id_or_name), source: None }
    }

    /// Returns the container's id if it exists, or an error if it has another owner.
    pub(super) fn owned_id(&self, id_or_name: &str) -> Result<Option<String>, Error> {
        match self.container(id_or_name) {
            None => Ok(None),
            Some(container) if self.owner.owns(&container.labels) => Ok(Some(container.id)),
            Some(_) => Err(Error::NotOurs { what: describe(id_or_name) }),
        }
    }

    pub(super) fn create_container(
        &self,
        spec: &EngineSpec,
        ownership: &Ownership,
    ) -> Result<String, Error> {
        let operation = format!("create {}", describe(&spec.name));
        if ownership.owner() != self.owner {
            return Err(Error::NotOurs { what: describe(&spec.name) });
        }
        if spec.files.iter().any(|f| !f.path.starts_with('/') || f.path.contains("/../")) {
            return Err(Error::Refused { operation, source: source("invalid file path") });
        }

        let mut world = self.world();
        if !world.images.contains(&spec.image) {
            return Err(Error::ImageMissing { image: spec.image.clone(), source: None });
        }
        if world.resolve(&spec.name).is_some() {
            let conflict = Conflict::Name(spec.name.clone());
            return Err(Error::Conflict { operation, conflict, source: None });
        }
        let networks = joined_networks(spec);
        if let Some(missing) = networks.iter().find(|name| !world.networks.contains_key(*name)) {
            return Err(Error::NotFound { what: format!("network `{missing}`"), source: None });
        }

        create_and_seed_volumes(&mut world, spec);

        let id = world.next_id();
        let now = world.now();
        let mut labels = spec.labels.clone();
        labels.extend(ownership.labels(now));
        let container = Container {
            id: id.clone(),
            name: spec.name.clone(),
            state: EngineState::Created,
            created_at: Some(now),
            image: spec.image.clone(),
            image_id: world.image_id(&spec.image),
            ownership: Some(ownership.clone()),
            labels,
            mounts: spec.mounts.iter().filter(|it| it.kind != MountKind::Tmpfs).cloned().collect(),
            ..Default::default()
        };

        let arranged = world.programs.get(&spec.name).or_else(|| world.programs.get(&spec.image));
        let words = [&spec.entrypoint, &spec.command].into_iter().filter(|it| !is_emptied(it));
        let command: Vec<String> = words.flatten().cloned().collect();
        let program = arranged.cloned();
        let program = program.or_else(|| Program::from_command(&command, &spec.files));

        let simulated = SimulatedContainer {
            container,
            spec: spec.clone(),
            program: program.unwrap_or_else(Program::forever),
            logs: Vec::new(),
            run: 0,
            networks,
            is_unstartable: false,
        };
        world.containers.insert(id.clone(), simulated);
        world.emit(&id, EngineEventKind::Created);
        Ok(id)
    }

    pub(super) fn start_container(&self, id_or_name: &str) -> Result<(), Error> {
        let mut world = self.world();
        let id = world.resolve(id_or_name).ok_or_else(|| Self::not_found(id_or_name))?;
        if world.containers[&id].container.is_running() {
            return Ok(());
        }
        let spoils = world.starts_to_break > 0;
        if let Some(simulated) = world.containers.get_mut(&id)
            && (spoils || simulated.is_unstartable)
        {
            if !std::mem::replace(&mut simulated.is_unstartable, true) {
                world.starts_to_break -= 1;
            }
            let operation = format!("start {}", describe(id_or_name));
            return Err(Error::Other { operation, source: source("task already exists") });
        }
        if let Some(port) = world.conflicting_port(&id) {
            return Err(Error::Conflict {
                operation: format!("start {}", describe(id_or_name)),
                conflict: Conflict::Port(port),
                source: None,
            });
        }
        let Some((run, program)) = world.begin_run(&id) else { return Ok(()) };
        match program.run_time {
            None => {}
            Some(Duration::ZERO) => world.end_run(&id, Some(run), program.exit_code),
            Some(run_time) => {
                let shared = Arc::clone(&self.world);
                tokio::spawn(async move {
                    tokio::time::sleep(run_time).await;
                    let mut world =
                        shared.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                    world.end_run(&id, Some(run), program.exit_code);
                });
            }
        }
        Ok(())
    }

    pub(super) async fn stop_container(
        &self,
        id_or_name: &str,
        signal: Option<&str>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let Some(id) = self.owned_id(id_or_name)? else { return Ok(()) };
        let (run, obeys) = {
            let world = self.world();
            match world.containers.get(&id) {
                Some(simulated) if simulated.container.is_running() => {
                    (simulated.run, simulated.program.exits_on_signal)
                }
                _ => return Ok(()),
            }
        };
        let kills = matches!(signal, Some("SIGKILL" | "KILL" | "9"));
        if obeys && !kills {
            self.world().end_run(&id, Some(run), 143);
            return Ok(());
        }
        if !kills {
            // It may still exit on its own.
            let _ = tokio::time::timeout(timeout, self.wait_for(&id)).await;
        }
        self.world().end_run(&id, Some(run), 137);
        Ok(())
    }

    pub(super) fn rename_container(&self, id_or_name: &str, name: &str) -> Result<(), Error> {
        let Some(id) = self.owned_id(id_or_name)? else { return Err(Self::not_found(id_or_name)) };
        let mut world = self.world();
        match world.resolve(name) {
            Some(holder) if holder == id => return Ok(()),
            Some(_) => {
                let operation = format!("rename {}", describe(id_or_name));
                let conflict = Conflict::Name(name.to_owned());
                return Err(Error::Conflict { operation, conflict, source: None });
            }
            None => {}
        }
        if let Some(simulated) = world.containers.get_mut(&id) {
            name.clone_into(&mut simulated.container.name);
        }
        world.notify_change();
        Ok(())
    }

    pub(super) fn update_container(
        &self,
        id_or_name: &str,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        let Some(id) = self.owned_id(id_or_name)? else { return Err(Self::not_found(id_or_name)) };
        let (mut world, networks) = (self.world(), joined_networks(spec));
        if let Some(missing) = networks.iter().find(|name| !world.networks.contains_key(*name)) {
            return Err(Error::NotFound { what: format!("network `{missing}`"), source: None });
        }
        let Some(simulated) = world.containers.get_mut(&id) else { return Ok(()) };
        (simulated.spec, simulated.networks) = (spec.clone(), networks.clone());
        let container = &mut simulated.container;
        container.addresses.retain(|name, _| networks.contains(name));
        container.gateways.retain(|name, _| networks.contains(name));
        let is_new =
            |name: &String| container.is_running() && !container.addresses.contains_key(name);
        for network in networks.into_iter().filter(is_new).collect::<Vec<_>>() {
            world.join(&id, &network);
        }
        world.notify_change();
        Ok(())
    }

    pub(super) async fn wait_for(&self, id_or_name: &str) -> Result<i64, Error> {
        let mut changes = self.world().version.subscribe();
        loop {
            let container =
                self.container(id_or_name).ok_or_else(|| Self::not_found(id_or_name))?;
            if !container.is_running() {
                return Ok(container.exit_code.unwrap_or(0));
            }
            // The sender lives as long as the borrowed engine state.
            let _ = changes.changed().await;
        }
    }
}

/// Returns the networks on which the container gets an address.
fn joined_networks(spec: &EngineSpec) -> Vec<String> {
    let first = match spec.network_mode.as_str() {
        "host" | "none" => return Vec::new(),
        "" | "default" => "bridge",
        name => name,
    };
    let mut networks = vec![first.to_owned()];
    for attachment in &spec.networks {
        if !networks.contains(&attachment.network) {
            networks.push(attachment.network.clone());
        }
    }
    networks
}
