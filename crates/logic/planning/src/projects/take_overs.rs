//! Gives the applies of a project that was taken over what its old containers had.

pub(crate) mod ports;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use secrecy::ExposeSecret as _;
use smr_keyspace::TAKE_OVERS;
use smr_model::{
    Definition, Kind, ObjectKey, ReplicaKey, Spec, annotations::CONTAINER_NAME, spec::NetworkRef,
};
use smr_placement::{RecordedImage, TagImages};
use smr_scheduler::platform_arch;
use smr_state::{Compare, Revision};
use smr_takeover::{KeptService, Refusal, TakeOver};
use smr_wire::{TakeOverPhase, Warning};

use crate::{ApplyRequest, Error, Planner, Resolved};

/// The take-over that makes an apply.
#[derive(Debug, Clone)]
pub struct TakingOver {
    /// Its record.
    pub record: Arc<TakeOver>,
    /// The revision that its row must still have. An apply that comes late must not follow the undo.
    pub revision: Revision,
}

/// By group, the records of the projects in an apply that were taken over.
pub struct TakenOver {
    records: BTreeMap<String, Arc<TakeOver>>,
    /// Whether this apply replaces the old containers.
    is_first: bool,
}

impl Planner<'_> {
    /// Returns the record of a take-over and the revision of its row, from the local copy.
    pub fn take_over(&self, name: &str) -> Result<Option<(TakeOver, Revision)>, Error> {
        let key = TAKE_OVERS.key(name);
        let Some((encrypted, revision)) = self.row_with_revision(&key)? else { return Ok(None) };

        let plain = self.cipher.decrypt(&key, &encrypted)?;
        let record = serde_json::from_slice(plain.expose_secret()).map_err(|error| {
            let message =
                format!("the record of the take-over of `{name}` cannot be read: {error}");
            Error::from(vec![Refusal::new(message, "use a node with the newest version")])
        })?;
        Ok(Some((record, revision)))
    }

    /// Refuses another user's apply during a take-over, and returns what keeps one from beginning meanwhile.
    pub(crate) fn guard_take_overs(&self, request: &ApplyRequest) -> Result<Vec<Compare>, Error> {
        if let Some(TakingOver { record, revision }) = &request.taking_over {
            return Ok(vec![TAKE_OVERS.key(&record.name).unchanged(*revision)]);
        }

        let mut unchanged = Vec::new();
        let groups = request.compose.projects.iter().map(|name| smr_model::project_group(name));
        for group in groups.chain(request.compose.updated.iter().map(|(group, _)| group.clone())) {
            let stored = self.take_over(&group)?;
            if stored.as_ref().is_some_and(|(record, _)| record.phase.is_active()) {
                return Err(in_progress(&group));
            }
            unchanged
                .push(TAKE_OVERS.key(group).unchanged(stored.map_or(0, |(_, revision)| revision)));
        }
        Ok(unchanged)
    }

    /// Reads the take-overs of these definitions' projects. `own` is the one that applies them.
    pub fn taken_over(
        &self,
        definitions: &[Definition],
        own: Option<&TakingOver>,
    ) -> Result<TakenOver, Error> {
        if let Some(TakingOver { record, .. }) = own {
            let records = [(record.name.clone(), Arc::clone(record))].into();
            return Ok(TakenOver { records, is_first: record.phase != TakeOverPhase::Finishing });
        }

        let mut records = BTreeMap::new();
        for group in definitions.iter().map(|it| &it.meta.group).collect::<BTreeSet<_>>() {
            records.extend(
                self.take_over(group)?.map(|(record, _)| (group.clone(), Arc::new(record))),
            );
        }
        Ok(TakenOver { records, is_first: false })
    }

    /// Turns each `container_name` into the name of the container, where the old one had it. Scripts rely on
    /// the generated names of all other projects, so it returns the names that their new services do not get.
    pub(crate) fn name_containers(
        &self,
        definitions: &mut [Definition],
        taken_over: &TakenOver,
    ) -> Result<BTreeMap<ObjectKey, String>, Error> {
        let mut unused = BTreeMap::new();
        let mut renamed = BTreeMap::new();

        for definition in &mut *definitions {
            let Some(name) = definition.meta.annotations.remove(CONTAINER_NAME) else { continue };
            let key = definition.key();
            let generated = ReplicaKey::new(&key.group, &key.name, 1).generated_name();

            match &mut definition.spec {
                Spec::Containers(spec, _) if taken_over.records.contains_key(&key.group) => {
                    renamed.insert(format!("container:{generated}"), format!("container:{name}"));
                    spec.engine_name = name;
                }
                _ if self.has_row(&smr_keyspace::OBJECTS.key(&key))? => {}
                _ => drop(unused.insert(key, name)),
            }
        }

        // A service that shares the namespaces of another refers to that one's container.
        for definition in definitions {
            let Spec::Containers(spec, _) = &mut definition.spec else { continue };
            let spec = &mut **spec;

            for mode in
                [&mut spec.network_mode, &mut spec.engine.pid_mode, &mut spec.engine.ipc_mode]
            {
                if let Some(new) = renamed.get(mode) {
                    mode.clone_from(new);
                }
            }
        }
        Ok(unused)
    }

    /// Gives a service its name on the engine too, if a project that was taken over has that name on a network that
    /// both projects use. The engine answers before the cluster does, and would otherwise know only the other one.
    pub(crate) fn defend_own_names(
        &self,
        definitions: &mut [Definition],
        is_service: &(dyn Fn(&ObjectKey) -> bool + Sync),
    ) -> Result<Vec<Warning>, Error> {
        let shared: BTreeSet<(String, String)> = definitions
            .iter()
            .flat_map(|it| {
                external_networks(it).map(|network| (it.meta.group.clone(), network.name.clone()))
            })
            .collect();
        if shared.is_empty() || self.keys(&TAKE_OVERS)?.is_empty() {
            return Ok(Vec::new());
        }

        // By group of this apply and name, the other project's service.
        let stored = self.stored_objects()?;
        let mut rivals = BTreeMap::new();
        for other in stored.objects.iter().map(|object| &object.definition) {
            for network in external_networks(other) {
                let users = shared
                    .iter()
                    .filter(|(group, name)| *name == network.name && *group != other.meta.group);
                for (group, _) in users {
                    rivals.extend(
                        network
                            .engine_aliases
                            .iter()
                            .map(|alias| ((group.clone(), alias.clone()), other.key())),
                    );
                }
            }
        }

        let mut warnings = Vec::new();
        for definition in definitions.iter_mut().filter(|it| is_service(&it.key())) {
            let key = definition.key();
            let Spec::Containers(spec, _) = &mut definition.spec else { continue };

            for name in spec.aliases.clone().into_iter().chain([key.name.clone()]) {
                let Some(rival) = rivals.get(&(key.group.clone(), name.clone())) else { continue };

                let own = spec
                    .networks
                    .iter_mut()
                    .filter(|it| !it.group.is_empty() && !it.engine_aliases.contains(&name));
                own.for_each(|network| network.engine_aliases.push(name.clone()));

                let message = format!(
                    "`{name}` is also the name of `{}` on a network that both projects use, so a client may reach either; \
                     give `{}` an alias of its own",
                    rival.short(),
                    key.short()
                );
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
    }

    /// Sends the services that had old containers to the node of those.
    pub(crate) fn keep_on_old_nodes(
        &self,
        definitions: &mut [Definition],
        taken_over: &TakenOver,
        is_moving_here: bool,
    ) -> Result<(), Error> {
        for definition in definitions {
            let key = definition.key();
            let record = taken_over
                .records
                .get(&key.group)
                .filter(|it| it.kept.services.contains_key(&key.name));
            let (Some(record), Spec::Containers(spec, _)) = (record, &mut definition.spec) else {
                continue;
            };
            let Some(member) = self.member(record.node)? else { continue };
            if is_moving_here && !taken_over.is_first {
                continue;
            }

            // A manager carries out its own take-overs, so the objects count as applied there.
            let is_home = !member.restricted;
            KeptService::keep_on_node(spec, record.node, is_home, taken_over.is_first);
        }
        Ok(())
    }

    /// Makes the first release run the images of the old containers, so that a move upgrades nothing.
    pub(crate) fn keep_old_images(
        &self,
        request: &ApplyRequest,
        found: &mut BTreeMap<ObjectKey, Resolved>,
    ) -> Result<(), Error> {
        let Some(TakingOver { record, .. }) = &request.taking_over else { return Ok(()) };
        let machine = self.node_machines()?.remove(&record.node).unwrap_or_default();

        for definition in &request.definitions {
            let kept =
                record.kept.services.get(&definition.meta.name).and_then(|it| it.image_id.clone());
            let (Some(id), Spec::Containers(spec, _)) = (kept, &definition.spec) else { continue };

            let (tag, resolved) =
                (spec.image_reference(), found.entry(definition.key()).or_default());
            if resolved.built.contains_key(&tag) {
                continue;
            }
            let arch = platform_arch(&machine).to_owned();
            let image = RecordedImage {
                arch,
                id,
                node: Some(record.node),
                is_adopted: true,
                ..RecordedImage::default()
            };

            resolved.digests.remove(&tag);
            resolved.rebuilt.insert(tag, TagImages(vec![image]));
        }
        Ok(())
    }
}

impl TakenOver {
    /// Returns the directories that a project gets with this apply.
    pub(crate) fn new_directories(&self, group: &str) -> Option<&smr_model::ProjectDirectories> {
        self.records.get(group).filter(|_| self.is_first).map(|record| &record.kept.directories)
    }

    /// Gives services the anonymous volumes, aliases and file modes of their old containers. `has_object` knows the stored `volume` objects.
    pub(crate) fn add_kept(
        &self,
        definitions: &mut [Definition],
        has_object: impl Fn(&ObjectKey) -> bool,
    ) -> Result<(), Error> {
        if self.records.is_empty() {
            return Ok(());
        }
        let defined: BTreeSet<_> = definitions.iter().map(Definition::key).collect();

        for Definition { meta, spec, .. } in definitions {
            let kept =
                self.records.get(&meta.group).and_then(|it| it.kept.services.get(&meta.name));
            let (Some(kept), Spec::Containers(spec, _)) = (kept, spec) else { continue };

            let is_object = |name: &str| {
                let key = ObjectKey::new(Kind::Volume, &meta.group, name);
                defined.contains(&key) || has_object(&key)
            };
            kept.keep_aliases(&meta.name, spec);
            kept.keep_files_private(spec);
            kept.mount_volumes(&meta.name, spec, is_object).map_err(|refusal| vec![refusal])?;
        }
        Ok(())
    }
}

fn external_networks(definition: &Definition) -> impl Iterator<Item = &NetworkRef> {
    let networks = match &definition.spec {
        Spec::Containers(spec, _) => &spec.networks[..],
        _ => &[],
    };
    networks.iter().filter(|network| network.group.is_empty())
}

/// Returns the refusal of a change during a take-over.
pub fn in_progress(name: &str) -> Error {
    Error::VolumeRefused {
        message: format!("a take-over of `{name}` is in progress"),
        hint: "try again when it has ended; it is undone if it reaches its timeout".to_owned(),
    }
}
