//! Lists replicas and their images, shows one in detail, and requests restarts.

use std::collections::BTreeSet;

use smr_keyspace::{RESTARTS, SERVICE_ADDRESSES};
use smr_model::{
    Kind, ObjectKey, ReplicaKey, ReplicaStatus, ServiceKey, Spec, StartRequest, StopOptions,
};
use smr_planning::{Actor, ReplicaView};
use smr_state::Revision;
use smr_wire::{
    EventQuery, Image, ImageList, ReplicaDetail, ReplicaList, ReplicaQuery, RestartResponse,
};

use crate::{Error, ReplicasHandle, events::log::Filter, now};

/// Number of events shown with a replica.
const MAX_EVENTS: usize = 20;

impl ReplicasHandle<'_> {
    /// Returns one view per matching replica, in natural order. Reads the local copy.
    pub fn replica_views(
        self,
        group: Option<&str>,
        name: Option<&str>,
    ) -> Result<(Revision, Vec<ReplicaView>), Error> {
        Ok(self.control.planner().replica_views(group, name)?)
    }

    /// Lists replica statuses in natural order.
    pub async fn list(self, query: &ReplicaQuery) -> Result<ReplicaList, Error> {
        self.control.barrier().await?;
        let (revision, views) =
            self.replica_views(query.group.as_deref(), query.name.as_deref())?;
        let mut items: Vec<ReplicaStatus> = views.into_iter().map(|view| view.status).collect();
        self.complete(&mut items);
        let objects: BTreeSet<_> = items.iter().map(|it| it.key.service()).collect();
        let addresses_of = |service: ServiceKey| {
            let stored = self.control.row(&SERVICE_ADDRESSES.key(&service)).ok()??;
            Some((service.to_string(), smr_planning::format_addresses(stored)))
        };
        let service_addresses = objects.into_iter().filter_map(addresses_of).collect();
        Ok(ReplicaList { revision, stale: self.control.is_stale(), items, service_addresses })
    }

    /// Adds what no node stores: the problems of each replica's data, and whether it works now.
    fn complete(self, statuses: &mut [ReplicaStatus]) {
        self.control.data().explain_data(statuses);

        let now = now();
        for status in statuses {
            status.serving_state = Some(status.serving_state(now));
        }
    }

    /// Finds a replica's status, including its node, by generated name. Reads the local copy.
    pub async fn find_replica(self, group: &str, generated: &str) -> Result<ReplicaStatus, Error> {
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
    pub async fn replica(self, group: &str, generated: &str) -> Result<ReplicaDetail, Error> {
        self.control.barrier().await?;
        let mut status = self.find_replica(group, generated).await?;
        self.complete(std::slice::from_mut(&mut status));
        let definition = match self.control.objects().get(&status.key.object(), false).await {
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
        let events = self.control.events().past_events(&query, &Filter::parse(&query)?)?.items;
        let service_addresses =
            self.control.planner().service_addresses_of(&status.key.object())?;
        Ok(ReplicaDetail { status, definition, events, service_addresses })
    }

    /// Requests a restart. A replica's generated name restarts that replica immediately; the name
    /// of a `containers` object starts a rolling restart. Stopped replicas are started.
    pub async fn restart(
        self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        self.restart_with(group, name, false, actor).await
    }

    /// Like [`restart`](Self::restart). With `is_forced`, a single member does not wait for its turn.
    pub async fn restart_with(
        self,
        group: &str,
        name: &str,
        is_forced: bool,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        if let Some(response) = self.restart_kept(group, name, actor).await? {
            return Ok(response);
        }
        let response = self.request_restart(group, name, is_forced, actor).await?;
        // In this order a stopped replica gets one new container, not two.
        self.set_stopped(group, name, false, actor).await?;
        Ok(response)
    }

    /// Restarts a single kept container. Returns `None` if the name means anything else.
    async fn restart_kept(
        self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<Option<RestartResponse>, Error> {
        self.control.strict_barrier().await?;
        let named = self.find_replica(group, name).await.ok().map(|status| status.key);
        let requested = || ObjectKey::new(Kind::Containers, group, name);
        let key = named.as_ref().map_or_else(requested, ReplicaKey::object);
        let Some(object) = self.control.object(&key).await?.filter(|it| it.is_kept()) else {
            return Ok(None);
        };
        let all = || self.replicas_of(&key, &object.definition.spec);
        let replicas = named.map_or_else(all, |replica| Ok(vec![replica]))?;
        let [replica] = &replicas[..] else { return Ok(None) };
        self.request_start(replica, &StartRequest::Restart(StopOptions::default()), actor).await?;
        let (revision, replicas) = (self.control.revision(), vec![replica.generated_name()]);
        Ok(Some(RestartResponse { revision, replicas, ..RestartResponse::default() }))
    }

    async fn request_restart(
        self,
        group: &str,
        name: &str,
        is_forced: bool,
        actor: &Actor,
    ) -> Result<RestartResponse, Error> {
        let replica = match self.find_replica(group, name).await {
            Ok(status) => status.key,
            Err(missing) => {
                let key = ObjectKey::new(Kind::Containers, group, name);
                let object = self.control.object(&key).await?.ok_or(missing)?;
                if is_forced {
                    let allowed = format!(
                        "only for one replica; if a restart of all waits, `smrctl rollout resume {group}/{name} --force` continues it"
                    );
                    return Err(Error::Parameter {
                        name: "force",
                        value: "true".to_owned(),
                        allowed,
                    });
                }
                let replicas = self.replicas_of(&key, &object.definition.spec)?;
                return self.control.releases().restart_object(&key, &replicas, actor).await;
            }
        };

        // The node id disambiguates simultaneous requests on different nodes.
        let token = format!("{}-{}", now().as_nanosecond(), self.control.node_id());
        let generated = replica.generated_name();
        let object = ObjectKey::new(Kind::Containers, group, &generated);
        let event = self.control.event("restart", object, "restart requested", actor);

        let request = async |tx: &mut crate::Transaction| {
            if !is_forced {
                let ask = |plan: &mut smr_operations::Plan<'_>| {
                    plan.require_turn(&replica, smr_operations::StopTime::Now)
                };
                let ((), guards) = self.control.data().decide(tx, actor, ask).await?;
                tx.add(guards);
            }
            tx.push(RESTARTS.key(&replica).put_raw(token.as_str()));
            tx.event(event.clone());
            tx.commit().await
        };
        let revision = self.control.update(&replica.to_string(), request).await?;
        Ok(RestartResponse { revision, replicas: vec![generated], ..RestartResponse::default() })
    }

    /// Lists the replicas' images, in natural order of the replicas.
    pub async fn images(self) -> Result<ImageList, Error> {
        let replicas = self.list(&ReplicaQuery::default()).await?;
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
        self,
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
}
