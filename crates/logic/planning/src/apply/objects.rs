//! Plans the objects of an apply: compares them with the stored ones, checks ownership, and builds
//! their writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

use smr_keyspace::OBJECTS;
use smr_model::{Definition, Event, Kind, ObjectKey, Owner, is_scale_only};
use smr_state::KeyValue;
use smr_wire::{ApplyAction, ApplyResult, FieldChange, Warning};

use crate::{
    Actor, ApplyRequest, DecryptedObject, Error, Home, MAX_PART_BYTES, Planner, Precondition,
    Replacement, Resolved, TxnPart,
    apply::{
        container_name,
        engine_name::engine_name,
        origin::{self, Origin},
    },
    checks::{
        host_conflicts::ConflictCheck,
        owners::{check_owner, revert_warning},
    },
    diff,
    images::{self, digests},
    is_looked_up,
    lookups::{
        impact::{LookupChange, LookupImpact},
        retention::Referenced,
    },
    stored::{inputs::Versions, record::unmask},
    to_value,
    txn_part::merge_linked,
};

/// Maximum attempts for a request that conflicts with concurrent writes. Applies and deletes do not
/// use `Control::update`: they span transactions, and each attempt resumes where the last stopped.
pub const MAX_ATTEMPTS: usize = 16;

/// The context of a request being planned.
struct Request<'a> {
    /// Number of definitions in the request. Higher indexes are objects affected through lookups.
    asked: usize,
    apply: &'a ApplyRequest,
    actor: &'a Actor,
    names: BTreeMap<(Kind, String), ObjectKey>,
    /// Resolved image digests and platforms.
    digests: &'a BTreeMap<ObjectKey, Resolved>,
    /// The versions that kept generations refer to, loaded on first use.
    referenced: OnceLock<Referenced>,
    /// The looked-up objects of this request that exist or once existed.
    changed: BTreeMap<ObjectKey, LookupChange>,
    /// Objects that look them up.
    affected: BTreeMap<ObjectKey, LookupImpact>,
    /// Unfinished steps and their services, which start again.
    repeated: BTreeSet<ObjectKey>,
    conflicts: ConflictCheck,
    /// Member names, loaded on first use.
    nodes: OnceLock<std::sync::Arc<BTreeMap<u64, String>>>,
}

/// A desired definition together with the stored object.
pub(crate) struct Comparison {
    kv: Option<KeyValue>,
    stored: Option<DecryptedObject>,
    /// Last version of a deleted looked-up object that is being recreated.
    former: Option<DecryptedObject>,
    pub(crate) wanted: Definition,
}

impl Comparison {
    fn replacement(&self) -> Replacement<'_> {
        Replacement { wanted: &self.wanted, stored: self.stored.as_ref().map(|it| &it.definition) }
    }
}

/// What an apply brings to a stored object.
struct Update<'a> {
    stored: &'a DecryptedObject,
    wanted: &'a Definition,
    /// Whether the two definitions are equal.
    is_equal: bool,
    /// Whether it starts again, as an unfinished step or the service of one.
    is_repeated: bool,
    impact: Option<&'a LookupImpact>,
    resolved: Option<&'a Resolved>,
    new_images: Vec<FieldChange>,
    origin: Option<Origin>,
}

/// Planned results, by index in the request.
type Planned = Vec<(usize, ApplyResult)>;

/// The objects that the source of an apply no longer has.
#[derive(Clone, Copy)]
pub(crate) struct Orphans<'a> {
    /// Those that the apply or its release removes.
    pub(crate) leaving: &'a BTreeSet<ObjectKey>,
    /// All of them.
    pub(crate) omitted: &'a BTreeSet<&'a ObjectKey>,
}

/// The planned objects of an apply.
pub(crate) struct ObjectPlan {
    pub(crate) parts: Vec<TxnPart>,
    /// One for each definition, and for each other object that looks up a changed one.
    pub(crate) results: Planned,
    /// Warnings for the user, for example about changing owned objects.
    pub(crate) warnings: Vec<Warning>,
    /// Other objects that lose a published port on some nodes.
    pub(crate) displaced: Vec<ObjectKey>,
    /// The objects that look up a changed one.
    pub(crate) affected: BTreeSet<ObjectKey>,
}

impl Planner<'_> {
    /// Plans the definitions, except those that are `stored` already. Objects that look up a changed
    /// secret, configuration or resource get their next generation too, unless they are `leaving`.
    pub(crate) fn plan_objects(
        &self,
        apply: &ApplyRequest,
        definitions: &[Definition],
        digests: &BTreeMap<ObjectKey, Resolved>,
        stored: &BTreeMap<ObjectKey, ApplyResult>,
        orphans: Orphans<'_>,
        actor: &Actor,
    ) -> Result<ObjectPlan, Error> {
        let Orphans { leaving, omitted } = orphans;
        container_name::check_distinct(definitions)?;
        self.check_new_fields(definitions)?;
        self.check_second_project(apply, definitions, leaving)?;
        let mut volume_warnings = self.admit_volumes(apply, definitions)?;
        volume_warnings.extend(self.replaced_mount_warnings(definitions)?);
        volume_warnings.extend(self.member_warnings(definitions)?);
        let names = self.engine_names(definitions)?;
        let conflicts = self.conflict_check(definitions)?;

        let comparisons = self.compare_all(apply, definitions, stored)?;
        let replacements: Vec<_> = comparisons.iter().map(|(_, it)| it.replacement()).collect();
        crate::checks::socket_roles::check_socket_roles(&replacements, actor)?;
        for Replacement { wanted, stored } in &replacements {
            self.check_volume_change(wanted, *stored)?;
        }
        self.refuse_new_hazards(&replacements)?;
        let schedule_warnings = crate::checks::schedules::check_schedules(&replacements)?;
        let network_warnings = self.check_networks_exist(apply, &replacements)?;

        let of_project = (!apply.compose.projects.is_empty()).then_some(omitted);
        let mut admission = self.admit_ingress_without(&replacements, leaving, of_project)?;
        let as_written: Vec<_> = comparisons
            .iter()
            .map(|(index, it)| (&definitions[*index], it.replacement()))
            .collect();
        self.refuse_taken_ports(&admission, &as_written, apply)?;
        if let Some(claim) = apply.route_claim() {
            admission.claim_ports(&replacements, claim)?;
        }

        // An orphan serves until its successor is ready, and must not get the successor's files.
        let changed = changed_lookups(&comparisons);
        let mut affected = self.affected_by(&changed)?;
        for (key, impact) in &mut affected {
            impact.is_deferred |= apply.deferred_users.contains(key);
            if impact.is_deferred || leaving.contains(key) {
                impact.keep_generation();
            }
        }

        let mut request = Request {
            asked: definitions.len(),
            apply,
            actor,
            names,
            digests,
            referenced: OnceLock::new(),
            changed,
            affected,
            repeated: self.repeated_releases(&replacements, apply.home != Home::Kept)?,
            conflicts,
            nodes: OnceLock::new(),
        };
        let (mut results, parts) = self.plan_all(&comparisons, &request)?;

        let parts = if let Some(mut parts) = merge_linked(parts) {
            admission.guard_and_order(&mut parts);
            parts
        } else {
            request.pin_new_versions();
            let mut parts;
            (results, parts) = self.plan_all(&comparisons, &request)?;
            admission.guard(&mut parts);
            order_pins_first(parts)
        };

        let mut warnings = self.change_warnings(&comparisons, &results, &request)?;
        warnings.extend(admission.warnings);
        for (index, result) in results.iter().filter(|(index, _)| *index < definitions.len()) {
            let is_service = apply.is_compose_service(&result.key);
            warnings.extend(self.endpoint_warning(
                &definitions[*index],
                result.action,
                is_service,
            )?);
        }
        warnings.extend(volume_warnings.into_iter().chain(schedule_warnings));
        warnings.extend(network_warnings);

        let affected = request.affected.into_keys().collect();
        Ok(ObjectPlan { parts, results, warnings, displaced: admission.displaced, affected })
    }

    /// Loads the stored object of each definition, and checks the preconditions.
    fn compare_all(
        &self,
        apply: &ApplyRequest,
        definitions: &[Definition],
        stored: &BTreeMap<ObjectKey, ApplyResult>,
    ) -> Result<Vec<(usize, Comparison)>, Error> {
        let mut comparisons = Vec::new();

        for (index, definition) in definitions.iter().enumerate() {
            let key = definition.key();
            if stored.contains_key(&key) {
                continue;
            }

            let comparison = self.load_stored(definition, apply.owner.as_ref())?;
            let revision = comparison.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let is_violated = |precondition: &Precondition| matches!(precondition, Precondition::Revision(it, expected) if *it == key && *expected != revision);
            if apply.preconditions.iter().any(is_violated) {
                return Err(Error::Contended { key: key.to_string() });
            }
            comparisons.push((index, comparison));
        }
        Ok(comparisons)
    }

    /// Warns of changes that an owner will revert, and of objects that stay on another node.
    fn change_warnings(
        &self,
        comparisons: &[(usize, Comparison)],
        results: &Planned,
        request: &Request<'_>,
    ) -> Result<Vec<Warning>, Error> {
        let mut warnings = Vec::new();

        for ((_, comparison), (_, result)) in comparisons.iter().zip(results) {
            if result.action == ApplyAction::Unchanged {
                continue;
            }
            if let (None, Some(owner)) = (&request.apply.owner, &comparison.wanted.meta.owner) {
                warnings.push(revert_warning(&result.key, owner));
            }
            if let Some(Origin::StaysOn(node)) = self.origin(comparison, request)? {
                let nodes = self.names_of_nodes(request)?;
                warnings.push(origin::stays_warning(&result.key, node, nodes));
            }
        }
        Ok(warnings)
    }

    /// Returns the owner of an object, unless that owner no longer exists.
    pub(crate) fn existing_owner(&self, stored: &DecryptedObject) -> Result<Option<Owner>, Error> {
        let Some(owner) = &stored.definition.meta.owner else { return Ok(None) };
        let key = ObjectKey::new(owner.kind, &owner.group, &owner.name);
        Ok(self.has_row(&OBJECTS.key(key))?.then(|| owner.clone()))
    }

    /// Returns a definition as an apply by `owner` would store it.
    pub fn normalized(
        &self,
        definition: &Definition,
        owner: Option<&Owner>,
    ) -> Result<Definition, Error> {
        Ok(self.load_stored(definition, owner)?.wanted)
    }

    /// Loads the stored object for a definition, checks ownership, and replaces masks with the
    /// stored values.
    fn load_stored(
        &self,
        definition: &Definition,
        owner: Option<&Owner>,
    ) -> Result<Comparison, Error> {
        let key = definition.key();
        let path = OBJECTS.key(&key);
        let kv = self.raw_row(&path)?;
        let stored = kv.as_ref().map(|kv| self.decode(kv)).transpose()?;
        let live_owner =
            stored.as_ref().map(|stored| self.existing_owner(stored)).transpose()?.flatten();
        check_owner(&key, live_owner.as_ref(), owner)?;
        let mut wanted = definition.clone();
        if owner.is_none() {
            wanted.meta.owner = live_owner;
        }
        if key.kind.is_confidential() || wanted.is_masked() {
            let mut value = to_value(&wanted);
            let old = stored.as_ref().map(|stored| to_value(&stored.definition));
            if let Some(path) = unmask(&mut value, old.as_ref(), key.kind) {
                let hint = "provide the actual value; there is no stored value to keep";
                return Err(Error::invalid(
                    &key,
                    path,
                    "`******` is a placeholder for a masked value",
                    hint,
                ));
            }
            wanted = serde_json::from_value(value)
                .map_err(|source| Error::Damaged { key: path.into(), source })?;
        }
        self.normalize(&mut wanted, stored.as_ref().map(|it| &it.definition))?;
        let is_new = stored.is_none() && is_looked_up(key.kind);
        let deleted = if is_new { self.last_version(&key)? } else { None };
        Ok(Comparison { kv, stored, former: deleted, wanted })
    }

    /// Plans all definitions and the objects they affect. Results are indexed by position in the
    /// request; affected objects are numbered after them.
    fn plan_all(
        &self,
        comparisons: &[(usize, Comparison)],
        request: &Request<'_>,
    ) -> Result<(Planned, Vec<TxnPart>), Error> {
        let count = request.asked;
        let (mut planned, mut parts) = (Vec::new(), Vec::new());
        for (index, it) in comparisons {
            let (result, part) = self.plan_one(*index, it, request)?;
            planned.push((*index, result));
            parts.extend(part);
        }
        let requested: BTreeSet<ObjectKey> =
            comparisons.iter().map(|(_, it)| it.wanted.key()).collect();
        let others: BTreeSet<_> = request.affected.keys().chain(&request.repeated).collect();
        let others = others.into_iter().filter(|key| !requested.contains(key));
        for (index, key) in others.enumerate() {
            let Some(kv) = self.raw_row(&OBJECTS.key(key))? else { continue };
            let stored = self.decode(&kv)?;
            let wanted = stored.definition.clone();
            let it = Comparison { kv: Some(kv), stored: Some(stored), former: None, wanted };
            let (result, part) = self.plan_one(count + index, &it, request)?;
            if result.action != ApplyAction::Unchanged {
                planned.push((count + index, result));
            }
            parts.extend(part);
        }
        Ok((planned, parts))
    }

    /// The node that a stored object counts as applied at after this apply.
    fn origin(&self, it: &Comparison, request: &Request<'_>) -> Result<Option<Origin>, Error> {
        let (Some(stored), Home::Applied { here, .. }) = (&it.stored, request.apply.home) else {
            return Ok(None);
        };
        if stored.home == self.node_id {
            return Ok(Some(Origin::Here));
        }
        let nodes = self.names_of_nodes(request)?;
        Ok(Some(Origin::decide(&it.wanted, stored.home, here, self.node_id, nodes)))
    }

    fn names_of_nodes<'r>(
        &self,
        request: &'r Request<'_>,
    ) -> Result<&'r BTreeMap<u64, String>, Error> {
        Ok(get_or_try_init(&request.nodes, || self.shared_node_names())?)
    }

    /// Plans one definition.
    fn plan_one(
        &self,
        index: usize,
        it: &Comparison,
        request: &Request<'_>,
    ) -> Result<(ApplyResult, Option<TxnPart>), Error> {
        let Comparison { kv, stored, wanted, .. } = it;
        let Some(stored) = stored else { return self.plan_creation(index, it, request) };
        check_docker_id(wanted, &stored.definition)?;

        let key = wanted.key();
        let is_requested = index < request.asked;
        let resolved = request.digests.get(&key);
        let new_images = resolved.map(|it| images::changes(&stored.inputs.images, &it.digests));
        let update = Update {
            stored,
            wanted,
            is_equal: stored.definition == *wanted,
            is_repeated: request.repeated.contains(&key),
            impact: request.affected.get(&key),
            resolved,
            new_images: new_images.unwrap_or_default(),
            origin: if is_requested { self.origin(it, request)? } else { None },
        };

        let renews = self.has_new_inputs(&update, is_requested)?;
        if update.is_equal && !renews {
            return self.plan_unchanged(index, &update, kv.as_ref(), request);
        }

        let changes = self.reported_changes(&update, request)?;
        if !update.is_equal {
            self.check_overlay_network(wanted)?;
            request.conflicts.check(wanted, Some(&stored.definition))?;
        }

        let object = self.updated_object(&update, request)?;
        let event = self.change_event(&update, &object, &changes, request);
        let part = self.build_part(index, &object, kv.as_ref(), Some(event), request)?;
        let generation = object.generation;
        Ok((ApplyResult { key, action: ApplyAction::Updated, generation, changes }, Some(part)))
    }

    /// Plans an object that is not stored.
    fn plan_creation(
        &self,
        index: usize,
        it: &Comparison,
        request: &Request<'_>,
    ) -> Result<(ApplyResult, Option<TxnPart>), Error> {
        let Comparison { former, wanted, .. } = it;
        let key = wanted.key();
        if let Some(other) = engine_name(&key).and_then(|name| request.names.get(&name))
            && *other != key
        {
            return Err(Error::NameTaken { key: Box::new(key), other: Box::new(other.clone()) });
        }
        self.check_overlay_network(wanted)?;
        request.conflicts.check(wanted, None)?;

        let generation = former.as_ref().map_or(1, |deleted| deleted.generation + 1);
        let mut object = self.new_object(wanted, generation, request.actor);
        object.inputs.learn(request.digests.get(&key).unwrap_or(&Resolved::default()));

        let event = self.event("applied", key.clone(), "applied", request.actor);
        let part = self.build_part(index, &object, None, Some(event), request)?;
        let result =
            ApplyResult { key, action: ApplyAction::Created, generation, changes: Vec::new() };
        Ok((result, Some(part)))
    }

    /// Returns whether an object needs a new generation even if its definition stays.
    fn has_new_inputs(&self, update: &Update<'_>, is_requested: bool) -> Result<bool, Error> {
        let Update { stored, is_repeated, impact, origin, .. } = *update;
        Ok(is_repeated
            || impact.is_some_and(|impact| impact.needs_generation)
            || (is_requested && !stored.inputs.deferred.is_empty())
            || origin == Some(Origin::MovesHere)
            || (!update.new_images.is_empty() && !self.runs_already(stored, &update.new_images)?))
    }

    /// Plans an object that keeps its generation.
    ///
    /// Its inputs may change all the same: either only replicas on previous generations use the changed
    /// lookup, all replicas already run the resolved image, or only its platforms are new.
    fn plan_unchanged(
        &self,
        index: usize,
        update: &Update<'_>,
        before: Option<&KeyValue>,
        request: &Request<'_>,
    ) -> Result<(ApplyResult, Option<TxnPart>), Error> {
        let Update { stored, wanted, impact, resolved, .. } = *update;
        let result = ApplyResult {
            key: wanted.key(),
            action: ApplyAction::Unchanged,
            generation: stored.generation,
            changes: Vec::new(),
        };
        let Some(inputs) = stored.inputs.updated_in_place(impact, resolved) else {
            return Ok((result, None));
        };

        let object = DecryptedObject { inputs, ..stored.clone() };
        let part = self.build_part(index, &object, before, None, request)?;
        Ok((result, Some(part)))
    }

    /// Lists what an update changes: fields, looked-up objects, images and the node. Fails if the
    /// object cannot be applied at this node.
    fn reported_changes(
        &self,
        update: &Update<'_>,
        request: &Request<'_>,
    ) -> Result<Vec<FieldChange>, Error> {
        let Update { stored, wanted, impact, origin, .. } = *update;
        let mut changes = diff::changes(&stored.definition, wanted);

        if let Some(impact) = impact {
            changes.extend(impact.changes(&request.changed));
        }
        let deferred = stored.inputs.deferred.iter().filter_map(|path| OBJECTS.parse(path));
        changes.extend(deferred.map(|key| FieldChange {
            op: "replace".to_owned(),
            path: key.to_string(),
            old: None,
            new: None,
        }));
        changes.extend_from_slice(&update.new_images);

        if let (Some(origin), Home::Applied { mounts_here, .. }) = (origin, request.apply.home) {
            let nodes = self.names_of_nodes(request)?;
            origin.check(wanted, mounts_here, nodes)?;
            if origin == Origin::MovesHere {
                let name = |node| nodes.get(&node).map(|name| name.as_str().into());
                let (old, new) = (name(stored.home), name(self.node_id));
                changes.push(FieldChange {
                    op: "replace".to_owned(),
                    path: "node".to_owned(),
                    old,
                    new,
                });
            }
        }
        Ok(changes)
    }

    /// Creates the record of an object's next generation.
    fn updated_object(
        &self,
        update: &Update<'_>,
        request: &Request<'_>,
    ) -> Result<DecryptedObject, Error> {
        let Update { stored, wanted, is_equal, is_repeated, impact, resolved, origin, .. } =
            *update;
        let generation = stored.generation + 1;
        let kept_pins = match request.apply.route_claim() {
            Some(_) => self.pins_after_edit(stored, wanted)?,
            None => Versions::new(),
        };

        let mut object = DecryptedObject {
            definition: wanted.clone(),
            generation,
            updated: self.now,
            home: match origin {
                Some(Origin::MovesHere) => self.node_id,
                Some(Origin::Here) if !is_equal => self.node_id,
                _ => stored.home,
            },
            updated_by: request.actor.name.clone(),
            inputs: stored.inputs.next(
                generation,
                (&stored.definition, wanted),
                kept_pins,
                impact,
                resolved,
            ),
            ..stored.clone()
        };
        if is_repeated {
            object.inputs.repeat(
                generation,
                &stored.inputs,
                is_equal || is_scale_only(&stored.definition, wanted),
            );
        }
        Ok(object)
    }

    /// Returns the event of an update that stores `object`.
    fn change_event(
        &self,
        update: &Update<'_>,
        object: &DecryptedObject,
        changes: &[FieldChange],
        request: &Request<'_>,
    ) -> Event {
        let Update { stored, wanted, is_equal, is_repeated, .. } = *update;
        let verb = if is_repeated {
            "repeated".to_owned()
        } else if is_equal {
            let names: Vec<&str> = changes.iter().map(|it| it.path.as_str()).collect();
            format!("{} changed", names.join(", "))
        } else {
            "changed".to_owned()
        };

        let mut event = self.event("changed", wanted.key(), &verb, request.actor);
        if !is_equal && wanted.kind() == Kind::Containers {
            let summary = if request.apply.is_compose_service(&wanted.key()) {
                self.changed_service(&stored.definition, wanted, changes, false).summary()
            } else {
                crate::summary(stored, object)
            };
            event.message += &format!(": {summary}");
        }
        event
    }

    /// Returns whether all replicas already run the resolved images, for which no digest was stored
    /// yet.
    fn runs_already(&self, stored: &DecryptedObject, found: &[FieldChange]) -> Result<bool, Error> {
        let key = stored.key();
        let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
        let main = digests::images(&stored.definition).into_iter().next().unwrap_or_default();
        let runs = |it: &FieldChange| {
            let digest = it.new.as_ref().and_then(serde_json::Value::as_str);
            it.old.is_none()
                && it.path == format!("image {main}")
                && replicas.iter().all(|it| Some(it.status.image_digest.as_str()) == digest)
        };
        Ok(!replicas.is_empty() && found.iter().all(runs))
    }

    /// Creates the record of a new object.
    fn new_object(
        &self,
        definition: &Definition,
        generation: u64,
        actor: &Actor,
    ) -> DecryptedObject {
        let now = self.now;
        let seed = format!("{} {}", OBJECTS.path(definition.key()), now.as_nanosecond());
        let mut uid = self.cipher.fingerprint("uid", seed.as_bytes());
        uid.truncate(32);
        DecryptedObject {
            definition: definition.clone(),
            uid,
            generation,
            revision: 0,
            created: now,
            updated: now,
            home: self.node_id,
            updated_by: actor.name.clone(),
            inputs: crate::GenerationInputs::default(),
            lineage: Default::default(),
            start: Default::default(),
            is_outline: false,
        }
    }

    /// Builds the part that replaces `before` with `object`, including lookup versions, virtual
    /// addresses and the name reservation.
    fn build_part(
        &self,
        index: usize,
        object: &DecryptedObject,
        before: Option<&KeyValue>,
        event: Option<Event>,
        request: &Request<'_>,
    ) -> Result<TxnPart, Error> {
        let key = object.key();
        let mut part = self.write_part(object, before, event)?;
        part.indexes.push(index);
        let path = OBJECTS.key(&key);
        if let Some(changed) = request.changed.get(&key) {
            if let Some(before) = before {
                let referenced = get_or_try_init(&request.referenced, || self.referenced(&[]))?;
                part.add(self.version_ops(&key, before, changed.from, referenced)?);
            }
            part.links.insert(key.clone());
        }
        if let Some(impact) = request.affected.get(&key) {
            part.links.extend(impact.old_versions.keys().filter_map(|path| OBJECTS.parse(path)));
        }
        if part.bytes > MAX_PART_BYTES {
            return Err(Error::TooLarge {
                key: key.to_string(),
                bytes: part.bytes,
                limit: MAX_PART_BYTES,
            });
        }
        let is_service = request.apply.is_compose_service(&key);
        self.decide_endpoint(&object.definition, before.is_none(), is_service, &mut part)?;
        let compare = self.reserve_engine_name(&key, &path, &mut part.ops)?;
        part.compares.extend(compare);
        Ok(part)
    }

    /// Returns the next generation of an object with another definition. It keeps the image digests.
    pub fn edited(
        &self,
        stored: &DecryptedObject,
        definition: &Definition,
    ) -> Result<DecryptedObject, Error> {
        let generation = stored.generation + 1;
        let pins = self.pins_after_edit(stored, definition)?;
        let inputs =
            stored.inputs.next(generation, (&stored.definition, definition), pins, None, None);
        Ok(DecryptedObject { definition: definition.clone(), generation, inputs, ..stored.clone() })
    }

    /// Plans the next generation of the object in the row `before`, for a change that is no apply.
    pub fn plan_generation(
        &self,
        before: &KeyValue,
        next: DecryptedObject,
        event: Event,
        actor: &Actor,
    ) -> Result<Vec<TxnPart>, Error> {
        let stored = self.decode(before)?;
        let change = Replacement { wanted: &next.definition, stored: Some(&stored.definition) };
        crate::checks::socket_roles::check_socket_roles(&[change], actor)?;
        let admission = self.admit_ingress(&[change])?;

        let next = DecryptedObject { updated: self.now, updated_by: actor.name.clone(), ..next };
        let mut parts = vec![self.write_part(&next, Some(before), Some(event))?];
        admission.guard(&mut parts);
        Ok(parts)
    }

    /// Builds a part that replaces `before` with `object` and updates the history.
    pub(crate) fn write_part(
        &self,
        object: &DecryptedObject,
        before: Option<&KeyValue>,
        event: Option<Event>,
    ) -> Result<TxnPart, Error> {
        let mut object = self.with_recorded_images(object, before)?;
        let key = object.key();
        if let Some(before) = before.filter(|_| key.kind == Kind::Containers) {
            let before = self.decode(before)?;
            if before.generation < object.generation {
                object.to_mut().lineage = self.next_lineage(&before, &object)?;
            }
        }
        let path = OBJECTS.key(&key);
        let value = object.encode(self.cipher)?;
        let mut ops = self.history_ops(&object, &value, before)?;
        ops.push(path.put_raw(value));
        let mut part = TxnPart::new(&path, before.map_or(0, |kv| kv.mod_revision), ops, event);
        self.reserve_container_name(&object.definition, before, &mut part)?;
        Ok(part)
    }
}

/// An object with another Docker id is another object, which a create must not overwrite.
fn check_docker_id(wanted: &Definition, stored: &Definition) -> Result<(), Error> {
    let id = |it: &Definition| it.meta.annotations.get(smr_model::annotations::DOCKER_ID).cloned();
    if id(wanted).is_some() && id(wanted) != id(stored) {
        let key = wanted.key();
        return Err(Error::NameTaken { key: Box::new(key.clone()), other: Box::new(key) });
    }
    Ok(())
}

fn get_or_try_init<T>(
    cell: &OnceLock<T>,
    load: impl FnOnce() -> Result<T, Error>,
) -> Result<&T, Error> {
    match cell.get() {
        Some(value) => Ok(value),
        None => load().map(|value| cell.get_or_init(|| value)),
    }
}

/// Returns the looked-up objects of a request that replace an earlier version.
fn changed_lookups(comparisons: &[(usize, Comparison)]) -> BTreeMap<ObjectKey, LookupChange> {
    let lookup_change = |it: &Comparison| {
        let key = Some(it.wanted.key()).filter(|key| is_looked_up(key.kind))?;
        let stored = it.stored.as_ref().or(it.former.as_ref())?;
        let (before, after) = (stored.definition.clone(), Some(it.wanted.clone()));
        Some((key, LookupChange { from: stored.generation, before, after }))
    };
    comparisons.iter().filter_map(|(_, it)| lookup_change(it)).collect()
}

/// Orders parts that do not fit in one transaction: first the generations that pin new versions,
/// then the looked-up objects.
fn order_pins_first(mut parts: Vec<TxnPart>) -> Vec<TxnPart> {
    let is_looked_up = |part: &TxnPart| part.links.iter().any(|key| part.changes(key));
    parts.sort_by_key(is_looked_up);
    parts
}

impl Request<'_> {
    /// Pins the next generations to the new lookup versions, so that they wait until those are
    /// stored.
    fn pin_new_versions(&mut self) {
        let changed = &self.changed;
        for impact in self.affected.values_mut().filter(|impact| impact.needs_generation) {
            let to =
                |key: &ObjectKey| changed.get(key).filter(|it| it.differs()).map(|it| it.from + 1);
            let pin = |path: &String| Some((path.clone(), to(&OBJECTS.parse(path)?)?));
            impact.pins = impact.old_versions.keys().filter_map(pin).collect();
        }
    }
}
