//! The checks that protect existing data from an apply, and the holds that keep a second writer waiting.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{DIRECTORIES, HOLDS, INVENTORIES, LOCATIONS, OBJECTS, service_of};
use smr_model::{Definition, DirectorySource, Kind, MadeState, ObjectKey, ReplicaKey, Spec};
use smr_reconcile::{
    DeployFacts, Hold, Writer, deploy_notes, hold_name, is_in_stack, project_notes,
};
use smr_scheduler::{Cluster, Workload};
use smr_wire::Warning;

use crate::{ApplyRequest, Error, Planner, TxnPart};

impl Planner<'_> {
    /// Checks the volumes of an apply before it is stored, and returns its warnings.
    pub(crate) fn admit_volumes(
        &self,
        apply: &ApplyRequest,
        definitions: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let mut warnings = self.failover_warnings(definitions, &[], Some(apply))?;
        for definition in definitions {
            warnings.extend(self.check_engine_name(definition)?);
            if apply.is_from_files {
                self.check_backup_target(definition, definitions)?;
            }
            warnings.extend(self.backup_warning(definition, definitions)?);
        }
        Ok(warnings)
    }

    /// Returns the members that the constraints of a service allow, whatever their state.
    pub(crate) fn allowed_nodes(&self, definition: &Definition) -> Result<BTreeSet<u64>, Error> {
        let mut allowed: BTreeSet<u64> = self.node_names()?.into_keys().collect();
        let Definition { meta, spec: Spec::Containers(spec, _), .. } = definition else {
            return Ok(allowed);
        };

        // A global service has no replica to explain before it is placed.
        let mut spec = spec.clone();
        if let Some(placement) = &mut spec.placement {
            placement.strategy = None;
        }

        let workload = Workload::new(&meta.group, &meta.name, &meta.labels, self.node_id, &spec);
        let cluster =
            Cluster { now: self.now, nodes: self.scheduler_nodes()?, workloads: vec![workload] };
        let first = ReplicaKey::new(&meta.group, &meta.name, 1);
        for node in smr_scheduler::explain(&cluster, &first).iter().flat_map(|it| &it.nodes) {
            if node.refused.iter().any(|it| it.filter == "constraint") {
                allowed.remove(&node.id);
            }
        }
        Ok(allowed)
    }

    /// Refuses a new backup to a target that does not exist. A sync only warns, because another
    /// repository may be about to bring the target.
    fn check_backup_target(
        &self,
        service: &Definition,
        applied: &[Definition],
    ) -> Result<(), Error> {
        let target_of = |definition: &Definition| match &definition.spec {
            Spec::Containers(spec, _) => spec.backup_target(),
            _ => None,
        };
        let Some(target) = target_of(service) else { return Ok(()) };
        let stored = self.stored_object(&service.key()).ok().flatten();
        if stored.and_then(|it| target_of(&it.definition)).as_ref() == Some(&target)
            || applied.iter().any(|it| it.key() == target)
            || self.has_row(&OBJECTS.key(&target))?
        {
            return Ok(());
        }

        let message = format!("`{}` does not exist, so every backup would fail", target.short());
        Err(Error::invalid(
            &service.key(),
            "spec.backup.to",
            message,
            "apply the target first, or correct `to`",
        ))
    }

    /// Warns of backups that would fail tonight, when nobody looks.
    fn backup_warning(
        &self,
        service: &Definition,
        applied: &[Definition],
    ) -> Result<Option<Warning>, Error> {
        let Spec::Containers(spec, _) = &service.spec else { return Ok(None) };
        let Some(key) = spec.backup_target() else { return Ok(None) };
        let stored = self.stored_object(&key).ok().flatten().map(|it| it.definition);
        let mut targets = applied.iter().chain(&stored).filter(|it| it.kind() == key.kind);
        let message = format!(
            "backups of `{}` will fail until `{key}` exists; apply it, or correct `to`",
            service.key()
        );
        Ok((!targets.any(|it| it.key() == key)).then_some(Warning { message }))
    }

    /// Returns notes about what will not fail over once the definitions are stored. `image_volumes`
    /// are the paths at which their image declares volumes, if the caller knows them.
    pub fn pin_warnings(
        &self,
        definitions: &[Definition],
        image_volumes: &[String],
    ) -> Result<Vec<Warning>, Error> {
        self.failover_warnings(definitions, image_volumes, None)
    }

    fn failover_warnings(
        &self,
        definitions: &[Definition],
        image_volumes: &[String],
        apply: Option<&ApplyRequest>,
    ) -> Result<Vec<Warning>, Error> {
        let mut notes = Vec::new();
        let has_services = definitions.iter().any(|it| it.kind() == Kind::Containers);
        if !has_services || self.rows.nodes()?.members.len() < 2 {
            return Ok(Vec::new());
        }
        let stored = self.scan(OBJECTS.of_kind(Kind::Volume).query())?.kvs;
        let stored = stored.iter().filter_map(|kv| Some(self.decode(kv).ok()?.definition));
        let applied = definitions.iter().filter(|it| it.kind() == Kind::Volume).cloned();
        let objects: BTreeMap<_, _> = stored.chain(applied).map(|it| (it.key(), it)).collect();
        let lists = std::sync::LazyLock::new(|| self.node_volumes().unwrap_or_default());
        let is_shared = &|name: &str| lists.values().any(|list| list.shared.contains(name));
        for wanted in definitions.iter().filter(|it| service_of(&it.key()).is_some()) {
            let first = ReplicaKey::new(&wanted.meta.group, &wanted.meta.name, 1);
            let recorded = &self.row(&LOCATIONS.key(first))?.unwrap_or_default();
            let stored = self.stored_object(&wanted.key()).ok().flatten();
            // `docker stack deploy` prints the warnings of updates only, so it has yet to show these.
            let is_told = |it: &crate::DecryptedObject| it.generation > 1 || !is_in_stack(wanted);
            let stored = stored.filter(is_told).map(|it| it.definition);
            let facts = DeployFacts { objects: &objects, is_shared, recorded, image_volumes };
            notes.extend(if apply.is_some_and(|it| it.is_compose_service(&wanted.key())) {
                project_notes(wanted, stored.as_ref(), &facts)
            } else {
                deploy_notes(wanted, stored.as_ref(), &facts)
            });
            if stored.as_ref() != Some(wanted) {
                notes.extend(self.standby_notes(wanted)?);
            }
        }
        Ok(notes.into_iter().map(|message| Warning { message }).collect())
    }

    /// Refuses to point a used `volume` object at another Docker volume, because nodes delete their
    /// volumes that no object names. Warns if a new object passes over a volume with its bare name.
    fn check_engine_name(&self, definition: &Definition) -> Result<Option<Warning>, Error> {
        let (Spec::Volume(spec), key) = (&definition.spec, definition.key()) else {
            return Ok(None);
        };
        let (name, bare) = (spec.name_on_engine(&key.group, &key.name), &key.name);
        let stored = self.stored_object(&key).ok().flatten();
        if let Some(Spec::Volume(before)) = stored.as_ref().map(|it| &it.definition.spec) {
            let before = before.name_on_engine(&key.group, bare);
            if before != name && self.exists_on_a_node(&before)? {
                let message = format!(
                    "changing its Docker name from `{before}` to `{name}` would delete `{before}` with its data"
                );
                let hint = format!(
                    "declare `{name}` as another volume and mount that; `smrctl remove {}` then deletes the old one",
                    key.short()
                );
                return Err(Error::invalid(&key, "spec.engineName", message, hint));
            }
            return Ok(None);
        }
        if !spec.engine_name.is_empty() {
            return Ok(None);
        }
        let lists = self.node_volumes()?;
        let node_with = |name: &str| lists.iter().find(|(_, it)| it.volumes.contains_key(name));
        let (None, Some((node, _))) = (node_with(&name), node_with(bare)) else { return Ok(None) };
        let node = self.node_names()?.remove(node).unwrap_or_else(|| "a node".to_owned());
        let message = format!(
            "`{}` is the new, empty Docker volume `{name}`, not the volume `{bare}` on {node}; to use that one, remove \
             these objects and apply them with `engineName: {bare}` in the volume's `spec`",
            key.short()
        );
        Ok(Some(Warning { message }))
    }

    /// Returns whether a node has a volume, also one that no replica has written to.
    fn exists_on_a_node(&self, name: &str) -> Result<bool, Error> {
        let (records, lists) = (self.replica_volumes()?, self.node_volumes()?);
        Ok(records.values().flat_map(|it| &it.volumes).any(|it| it.source == name)
            || lists.values().any(|it| it.volumes.contains_key(name) || it.shared.contains(name)))
    }

    /// Refuses another driver or other options for a volume that exists. Docker cannot change those, so
    /// the data would go on being written where it was.
    pub(crate) fn check_volume_change(
        &self,
        wanted: &Definition,
        stored: Option<&Definition>,
    ) -> Result<(), Error> {
        let (Spec::Volume(new), Some(Spec::Volume(old))) =
            (&wanted.spec, stored.map(|it| &it.spec))
        else {
            return Ok(());
        };
        let key = wanted.key();
        let name = new.name_on_engine(&key.group, &key.name);
        let driver = |driver: &str| if driver.is_empty() { "local" } else { driver }.to_owned();
        let has_same_driver = driver(&new.driver) == driver(&old.driver);
        if name != old.name_on_engine(&key.group, &key.name)
            || (has_same_driver && new.driver_opts == old.driver_opts)
        {
            return Ok(());
        }

        // An object that differs from its volume may be about to be corrected.
        let inventories = self.table(&INVENTORIES)?;
        let is_wrong = |state| matches!(state, MadeState::Differs | MadeState::Failed);
        if !self.exists_on_a_node(&name)?
            || inventories.values().any(|it| is_wrong(it.state_of(&key, 0).0))
        {
            return Ok(());
        }
        let message =
            format!("Docker cannot change the driver or options of the existing volume `{name}`");
        let hint = format!(
            "declare it under another name, or remove it and its services first with `smrctl remove {}`, which \
             deletes the data that Docker keeps in it",
            key.short()
        );
        let field = if has_same_driver { "spec.driver_opts" } else { "spec.driver" };
        Err(Error::invalid(&key, field, message, hint))
    }

    /// Makes each definition wait that starts to write to the volume of a running object
    /// which `definitions` omit, and ends the waits that no longer apply. The objects that are
    /// `leaving` are removed without a user. Those that are `displaced` have stopped writing.
    pub(crate) fn plan_holds(
        &self,
        definitions: &[&Definition],
        leaving: &BTreeSet<ObjectKey>,
        displaced: &BTreeSet<&ObjectKey>,
    ) -> Result<(Vec<TxnPart>, Vec<Warning>), Error> {
        if !definitions.iter().any(|it| Writer::new(it, &BTreeMap::new()).is_some()) {
            return Ok(Default::default());
        }

        let stored = self.stored_objects()?.objects;
        let all = stored.iter().map(|it| &it.definition).chain(definitions.iter().copied());
        let volumes: BTreeMap<ObjectKey, Definition> =
            all.filter(|it| it.kind() == Kind::Volume).map(|it| (it.key(), it.clone())).collect();
        let mut omitted: BTreeMap<ObjectKey, _> = stored
            .iter()
            .filter_map(|it| Some((it.key(), (&it.uid, Writer::new(&it.definition, &volumes)?))))
            .collect();
        let before: Vec<_> = definitions
            .iter()
            .map(|it| omitted.remove(&it.key()).filter(|_| !displaced.contains(&it.key())))
            .collect();

        let (mut warnings, mut parts) = (Vec::new(), Vec::new());
        for (definition, before) in definitions.iter().zip(before) {
            let Some(writer) = Writer::new(definition, &volumes) else { continue };
            let Some(path) = service_of(&definition.key()).map(|it| HOLDS.key(it)) else {
                continue;
            };
            let known = self.row(&path)?.unwrap_or_default();

            let mut hold = Hold::new();
            for (key, (uid, other)) in omitted.iter().filter(|(key, _)| {
                key.group == definition.meta.group || key.name == definition.meta.name
            }) {
                // The steps of a release run before its orphans stop.
                if definition.step_of().is_some() && leaving.contains(key) {
                    continue;
                }

                let name = hold_name(&definition.meta.group, key);
                let is_held = known.get(&name) == Some(uid);
                let is_new = |source: &str| !before.iter().any(|(_, it)| it.writes_to(source));
                // A project under a new name has the same services and directories. Otherwise, groups share
                // data on purpose.
                let directories = self.row(&DIRECTORIES.key(&key.group))?.unwrap_or_default();
                let may_be_renamed = |source: &&str| {
                    key.group == definition.meta.group
                        || directories.values().any(|it| matches!(it, DirectorySource::Host { path, .. } if path.trim_end_matches('/') == *source))
                };
                let Some(source) =
                    writer.conflicts(other).filter(may_be_renamed).find(|it| is_held || is_new(it))
                else {
                    continue;
                };

                let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
                // A service that is not ready may be a part of the same `stack deploy`.
                let is_running = replicas.iter().any(|it| {
                    if writer.is_service() {
                        it.status.ready
                    } else {
                        !it.status.state.is_inactive()
                    }
                });
                if is_held || is_running {
                    hold.insert(name, (*uid).clone());
                    let message = writer.hold_warning(other, source);
                    warnings.extend((!leaving.contains(key)).then_some(Warning { message }));
                }
            }

            if hold != known {
                let op = if hold.is_empty() { path.delete() } else { path.put(&hold) };
                parts.push(TxnPart::unconditional(op));
            }
        }
        Ok((parts, warnings))
    }
}
