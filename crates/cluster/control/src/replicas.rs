//! Replicas: statuses, details, restarts, images.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BTreeSet},
};

use smr_keyspace::{ASSIGNMENTS, RESTARTS, STATUSES, decode};
use smr_model::{
    Assignment, Kind, ObjectKey, Reason, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus,
    RunRequest, Spec, StopOptions, natural_cmp,
};
use smr_state::{KeyValue, Revision};
use smr_wire::{
    EventQuery, Image, ImageList, ReplicaDetail, ReplicaList, ReplicaQuery, RestartResponse,
};

use crate::{
    Actor, Control, Error, control::now, endpoint_mode, events::Filter, node_states::NodeStates,
    runs::is_kept,
};

/// Number of events shown with a replica.
const MAX_EVENTS: usize = 20;

impl Control {
    /// Lists replica statuses in natural order.
    pub async fn replicas(&self, query: &ReplicaQuery) -> Result<ReplicaList, Error> {
        self.barrier().await?;
        let (revision, views) =
            self.replica_views(query.group.as_deref(), query.name.as_deref())?;
        let mut items: Vec<ReplicaStatus> = views.into_iter().map(|view| view.status).collect();
        self.explain_data(&mut items);
        let objects: BTreeSet<_> =
            items.iter().map(|it| (it.key.group.clone(), it.key.name.clone())).collect();
        let addresses = self.service_addresses()?.into_iter();
        let addresses = addresses.filter(|(object, _)| objects.contains(object));
        let service_addresses = addresses
            .map(|((group, name), it)| {
                (format!("{group}/{name}"), endpoint_mode::format_addresses(it))
            })
            .collect();
        Ok(ReplicaList { revision, stale: self.is_stale(), items, service_addresses })
    }

    /// Finds a replica's status, including its node, by generated name. Reads the local copy.
    pub async fn find_replica(&self, group: &str, generated: &str) -> Result<ReplicaStatus, Error> {
        let (_, views) = self.replica_views(Some(group), None)?;
        let mut known = Vec::new();
        for ReplicaView { status, .. } in views {
            let name = status.key.generated_name();
            if name == generated {
                return Ok(status);
            }
            known.push(name);
        }
        known.truncate(10);
        Err(Error::NoReplica { group: group.to_owned(), name: generated.to_owned(), known })
    }

    /// Returns the details of a replica by generated name.
    pub async fn replica(&self, group: &str, generated: &str) -> Result<ReplicaDetail, Error> {
        self.barrier().await?;
        let mut status = self.find_replica(group, generated).await?;
        self.explain_data(std::slice::from_mut(&mut status));
        let definition = match self.get(&status.key.object(), false).await {
            Ok(object) => object.definition,
            // The object is deleted and the replica is about to be.
            Err(Error::NoObject { .. }) => serde_json::Value::Null,
            Err(error) => return Err(error),
        };
        let query = EventQuery {
            resource: Some(format!("{}/{group}/{generated}", Kind::Containers)),
            limit: Some(MAX_EVENTS),
            ..EventQuery::default()
        };
        let events = self.past_events(&query, &Filter::parse(&query)?)?.items;
        let service_addresses = self.service_addresses_of(&status.key.object())?;
        Ok(ReplicaDetail { status, definition, events, service_addresses })
    }

    /// Requests a restart. A replica's generated name restarts that replica immediately; the name
    /// of a `containers` object starts a rolling restart. Stopped replicas are started.
    pub async fn restart(
        &self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        if let Some(response) = self.restart_kept(group, name, actor).await? {
            return Ok(response);
        }
        let response = self.request_restart(group, name, actor).await?;
        // In this order a stopped replica gets one new container, not two.
        self.set_stopped(group, name, false, actor).await?;
        Ok(response)
    }

    /// Restarts a single kept container. Returns `None` if the name means anything else.
    async fn restart_kept(
        &self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<Option<RestartResponse>, Error> {
        self.strict_barrier().await?;
        let named = self.find_replica(group, name).await.ok().map(|status| status.key);
        let requested = || ObjectKey::new(Kind::Containers, group, name);
        let key = named.as_ref().map_or_else(requested, ReplicaKey::object);
        let Some(object) = self.object(&key).await?.filter(is_kept) else { return Ok(None) };
        let all = || self.replicas_of(&key, &object.definition.spec);
        let replicas = named.map_or_else(all, |replica| Ok(vec![replica]))?;
        let [replica] = &replicas[..] else { return Ok(None) };
        self.request_run(replica, &RunRequest::Restart(StopOptions::default()), actor).await?;
        let (revision, replicas) = (self.revision(), vec![replica.generated_name()]);
        Ok(Some(RestartResponse { revision, replicas, ..RestartResponse::default() }))
    }

    async fn request_restart(
        &self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let replica = match self.find_replica(group, name).await {
            Ok(status) => status.key,
            Err(missing) => {
                let key = ObjectKey::new(Kind::Containers, group, name);
                let object = self.object(&key).await?.ok_or(missing)?;
                let replicas = self.replicas_of(&key, &object.definition.spec)?;
                return self.restart_object(&key, &replicas, actor).await;
            }
        };

        // The node id disambiguates simultaneous requests on different nodes.
        let token = format!("{}-{}", now().as_nanosecond(), self.node_id());
        let generated = replica.generated_name();
        let object = ObjectKey::new(Kind::Containers, group, &generated);
        let event = self.event("restart", object, "restart requested", actor);

        let request = RESTARTS.key(&replica).put_raw(token.as_str());
        let revision = self.write(vec![request, self.event_op(&[event]).await?]).await?;
        Ok(RestartResponse { revision, replicas: vec![generated], ..RestartResponse::default() })
    }

    /// Lists the replicas' images, in natural order of the replicas.
    pub async fn images(&self) -> Result<ImageList, Error> {
        let replicas = self.replicas(&ReplicaQuery::default()).await?;
        let image = |status: ReplicaStatus| Image {
            container: status.key.to_string(),
            image: status.image,
            state: status.image_state,
        };
        let ReplicaList { revision, stale, items, .. } = replicas;
        Ok(ImageList { revision, stale, items: items.into_iter().map(image).collect() })
    }

    /// Returns an object's assigned or existing replicas, or the expected ones if the leader has
    /// not processed it yet.
    pub(crate) fn replicas_of(
        &self,
        key: &ObjectKey,
        spec: &Spec,
    ) -> Result<Vec<ReplicaKey>, Error> {
        let (_, views) = self.replica_views(Some(&key.group), Some(&key.name))?;
        if !views.is_empty() {
            return Ok(views.into_iter().map(|view| view.status.key).collect());
        }
        let Spec::Containers(spec, _) = spec else { return Ok(Vec::new()) };
        let replica = |index| ReplicaKey::new(&key.group, &key.name, index);
        Ok((1..=spec.replica_count()).map(replica).collect())
    }

    /// Returns one view per matching replica, in natural order. Reads the local copy.
    pub fn replica_views(
        &self,
        group: Option<&str>,
        name: Option<&str>,
    ) -> Result<(Revision, Vec<ReplicaView>), Error> {
        // Read at a single revision, so that statuses and assignments are consistent.
        let revision = self.revision();
        let found = self.replica_records(group, name, revision)?;
        let nodes = self.node_states()?;
        let mut views: Vec<ReplicaView> =
            found.iter().filter_map(|(key, records)| records.merge(key, &nodes)).collect();
        views.sort_by(|a, b| natural_order(&a.status.key, &b.status.key));
        Ok((revision, views))
    }

    /// Reads the stored records of the matching replicas.
    pub(crate) fn replica_records(
        &self,
        group: Option<&str>,
        name: Option<&str>,
        at: Revision,
    ) -> Result<BTreeMap<ReplicaKey, ReplicaRecords>, Error> {
        let mut found: BTreeMap<ReplicaKey, ReplicaRecords> = BTreeMap::new();
        for span in [STATUSES.matching(group, name), ASSIGNMENTS.matching(group, name)] {
            for kv in self.scan(span.query().at(at))?.kvs {
                ReplicaRecords::put(&mut found, &kv)?;
            }
        }
        found.retain(|key, _| {
            group.is_none_or(|group| group == key.group) && name.is_none_or(|name| name == key.name)
        });
        Ok(found)
    }
}

/// The view of one replica: the status from its node, or one derived from its assignment until the
/// node reports.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplicaView {
    /// The effective status.
    pub status: ReplicaStatus,
    /// Its assignment; `None` if it is being removed.
    pub assignment: Option<Assignment>,
    /// Whether the status comes from a node.
    pub is_reported: bool,
}

impl ReplicaView {
    /// Returns the generation that the replica should run.
    pub fn wanted_generation(&self) -> u64 {
        self.assignment.as_ref().map_or(self.status.generation, |wanted| wanted.generation)
    }
}

/// The stored records of one replica.
#[derive(Debug, Default)]
pub(crate) struct ReplicaRecords {
    /// Statuses by node id. Boxed, because there is usually one, and the map allocates room for eleven.
    statuses: BTreeMap<u64, Box<ReplicaStatus>>,
    assignment: Option<Assignment>,
}

impl ReplicaRecords {
    /// Applies a put. Returns the replica and whether its view may have changed, or `None` for an
    /// unrelated key.
    pub(crate) fn put(
        known: &mut BTreeMap<ReplicaKey, Self>,
        kv: &KeyValue,
    ) -> Result<Option<(ReplicaKey, bool)>, Error> {
        if let Some(replica) = ASSIGNMENTS.key_of(kv) {
            let assignment = decode(kv)?;
            known.entry(replica.clone()).or_default().assignment = Some(assignment);
            return Ok(Some((replica, true)));
        }
        let Some((replica, node)) = STATUSES.key_of(kv) else { return Ok(None) };
        let status = decode(kv)?;
        let records = known.entry(replica.clone()).or_default();
        records.statuses.insert(node, Box::new(status));
        Ok(Some((replica, records.uses_status_of(node))))
    }

    /// Applies a delete. Returns the same as [`ReplicaRecords::put`].
    pub(crate) fn remove(
        known: &mut BTreeMap<ReplicaKey, Self>,
        path: &str,
    ) -> Option<(ReplicaKey, bool)> {
        let (replica, node) = match ASSIGNMENTS.parse(path) {
            Some(replica) => (replica, None),
            None => STATUSES.parse(path).map(|(replica, node)| (replica, Some(node)))?,
        };
        let records = known.entry(replica.clone()).or_default();
        let visible = match node {
            Some(node) => {
                records.statuses.remove(&node);
                records.uses_status_of(node)
            }
            None => records.assignment.take().is_some(),
        };
        if records.statuses.is_empty() && records.assignment.is_none() {
            known.remove(&replica);
        }
        Some((replica, visible))
    }

    /// Returns whether the view uses this node's status.
    fn uses_status_of(&self, node: u64) -> bool {
        self.assignment.as_ref().is_none_or(|assignment| assignment.node == Some(node))
    }

    /// Returns whether the view needs the name of a node that has not reported a status yet.
    pub(crate) fn needs_name(&self) -> bool {
        let node = self.assignment.as_ref().and_then(|assignment| assignment.node);
        node.is_some_and(|id| !self.statuses.contains_key(&id))
    }

    /// Returns whether no node can run the replica.
    pub(crate) fn has_no_node(&self) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.node.is_none())
    }

    /// Returns whether the replica is assigned to this node.
    pub(crate) fn is_on(&self, node: u64) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.node == Some(node))
    }

    /// Merges the records into one view; `None` if there are no records.
    pub(crate) fn merge(&self, key: &ReplicaKey, nodes: &NodeStates) -> Option<ReplicaView> {
        let view = |status, is_reported| {
            Some(ReplicaView { status, assignment: self.assignment.clone(), is_reported })
        };
        let Some(wanted) = &self.assignment else {
            // The replica is being removed. Prefer a node that still has its container.
            let last = self.statuses.values().max_by_key(|status| {
                (status.engine_state.is_some(), status.since, Reverse(status.node_id))
            })?;
            return view(ReplicaStatus::clone(last), true);
        };
        if let Some(status) = wanted.node.and_then(|id| self.statuses.get(&id)) {
            let mut status = ReplicaStatus::clone(status);
            // Only the leader knows why a replica stays on an unsuitable node.
            status.reason = status.reason.or_else(|| wanted.reason.clone());
            return view(nodes.mark_if_down(status, wanted.reason.as_ref()), true);
        }
        let mut status = match wanted.node {
            Some(id) => ReplicaStatus::new(key.clone(), nodes.name(id), id, wanted.since),
            None => ReplicaStatus::new(key.clone(), "", 0, wanted.since),
        };
        status.generation = wanted.generation;
        status.reason.clone_from(&wanted.reason);
        if wanted.node.is_none() && nodes.is_stopped(key) {
            status.state = ReplicaState::Stopped;
        } else if wanted.node.is_none() {
            status.state = ReplicaState::Pending;
            status
                .reason
                .get_or_insert_with(|| Reason::new(ReasonCode::NoNode, "no eligible node"));
        }
        view(nodes.mark_if_down(status, wanted.reason.as_ref()), false)
    }
}

pub(crate) fn natural_order(a: &ReplicaKey, b: &ReplicaKey) -> Ordering {
    natural_cmp(&a.group, &b.group)
        .then_with(|| natural_cmp(&a.name, &b.name))
        .then_with(|| a.index.cmp(&b.index))
}
