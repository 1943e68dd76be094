//! Executes the commands of a take-over. Each looks at what is there, so that it can be repeated.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use http::{Method, Request};
use serde_json::{Value, json};
use smr_control::{ApplyRequest, TakingOver};
use smr_model::{Kind, Neighbour, ObjectKey, ReleaseState};
use smr_takeover::{Command, OldContainer, OldNetwork, OldService, TakeOver, VolumeHolder};
use smr_wire::{
    AwaitedService, ServiceVerdict, TakeOverLease, TakeOverPhase, VerdictRequest, VolumePlace,
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    engine::{Engine, Failure, Result, encoded, is_managed},
    runner::Runner,
};
use crate::other_nodes::forwarded_error;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the replicas must stay up. One without a health check is ready even if it exits a moment later.
const STABLE_TIME: Duration = Duration::from_secs(5);
/// Short enough for several attempts before a lease expires.
const LEASE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PULL_TIMEOUT: Duration = Duration::from_mins(30);
/// How long the start of dependents waits for an old container to become healthy.
const HEALTH_TIMEOUT: Duration = Duration::from_mins(1);
/// How long Swarm may take to stop tasks, beyond their grace period.
const TASKS_TIMEOUT: Duration = Duration::from_mins(1);

fn container(id: &str, rest: &str) -> String {
    format!("containers/{}{rest}", encoded(id))
}

impl Runner {
    fn engine(&self) -> Engine<'_> {
        Engine::new(&self.control, self.record.node)
    }

    pub(super) async fn execute(&self, command: Command<'_>) -> Result {
        let engine = self.engine();

        match command {
            Command::RenewLease => self.require_lease(self.record.phase).await,
            Command::EndLease => self.require_lease(TakeOverPhase::Finishing).await,

            Command::Pull(image) => self.pull(image).await,
            Command::HoldVolumes(holder) => self.hold_volumes(holder).await,

            Command::DisableRestart(old) => {
                self.set_restart_policy(old, &json!({"Name": "no"})).await
            }
            Command::Stop(old) => {
                let engine = engine.waiting_longer(Duration::from_secs(old.stop_seconds));
                engine.post(&container(&old.id, "/stop"), None).await
            }
            Command::Rename(old) => self.rename(old, &old.parked_name()).await,
            Command::RemoveService(OldService { name, .. }) => match engine.service(name).await? {
                Some(_) => engine.delete(&format!("services/{}", encoded(name))).await,
                None => Ok(()),
            },
            Command::AwaitTasksGone => self.await_tasks_gone().await,
            Command::RemoveNetwork(network) => self.remove_network(network).await,

            Command::Apply | Command::RelaxPlacement => self.apply().await,
            Command::AwaitReady => self.await_ready().await,

            Command::RemoveContainer(old) => engine.delete(&container(&old.id, "")).await,
            Command::ReleaseVolumes(VolumeHolder { node, name, .. }) => {
                Engine::new(&self.control, *node).delete(&container(name, "")).await
            }

            Command::CheckWayBack => self.check_way_back().await,
            Command::RemoveObjects => self.remove_objects().await,
            Command::WithholdObjects => self.withhold_objects().await,

            Command::CreateNetwork(network) => self.create_network(network).await,
            Command::Restore(old) => self.restore(old).await,
            Command::Start(old) => self.start(old).await,
            Command::CreateService(OldService { name, spec }) => {
                match engine.service(name).await? {
                    None if spec.is_some() => engine.post("services/create", spec.as_ref()).await,
                    _ => Ok(()),
                }
            }
        }
    }

    /// Says what could not be done.
    pub(super) fn explain(command: Command<'_>, failure: &Failure) -> String {
        let (action, name) = match command {
            Command::Pull(image) => ("pull", image),
            Command::HoldVolumes(holder) => ("create container", &*holder.name),
            Command::DisableRestart(old) | Command::Stop(old) => ("stop", &*old.name),
            Command::Rename(old) => ("rename", &*old.name),
            Command::RemoveService(service) => ("remove service", &*service.name),
            Command::RemoveNetwork(network) => ("remove network", &*network.name),
            Command::RemoveContainer(old) => ("remove the parked", &*old.name),
            Command::ReleaseVolumes(holder) => ("remove container", &*holder.name),
            Command::CreateNetwork(network) => ("create network", &*network.name),
            Command::Restore(old) | Command::Start(old) => ("start", &*old.name),
            Command::CreateService(service) => ("create service", &*service.name),
            Command::RenewLease
            | Command::EndLease
            | Command::AwaitTasksGone
            | Command::Apply
            | Command::AwaitReady
            | Command::RelaxPlacement
            | Command::CheckWayBack
            | Command::WithholdObjects
            | Command::RemoveObjects => return failure.to_string(),
        };
        format!("cannot {action} `{name}`: {failure}")
    }

    /// Sends the record in this phase to the node of the old containers. Returns whether that has made a local undo.
    pub(super) async fn send_lease(&self, phase: TakeOverPhase) -> Result<bool> {
        let lease = TakeOverLease {
            record: json!(TakeOver { phase, ..self.record.clone() }),
            revision: self.revision,
            may_be_applied: self.may_be_applied,
        };
        let renewal = async {
            let (client, _) = self.node.others.client(self.record.node).await?;
            client.renew_take_over_lease(&lease).await.map_err(forwarded_error)
        };

        let cause = match timeout(LEASE_REQUEST_TIMEOUT, renewal).await {
            Ok(Ok(state)) => return Ok(state.undone),
            Ok(Err(error)) => error.message,
            Err(_) => "no answer".to_owned(),
        };
        Err(Failure::NoAnswer(format!("cannot reach the node of the old containers: {cause}")))
    }

    async fn require_lease(&self, phase: TakeOverPhase) -> Result {
        if self.send_lease(phase).await? && !self.record.is_on_way_back() {
            let message = "the node of the old containers was cut off, and has started them again";
            return Err(Failure::Final(message.to_owned()));
        }
        Ok(())
    }

    async fn pull(&self, image: &str) -> Result {
        let mut request = Request::builder().method(Method::POST);
        if let Some(auth) = self.control.images().registry_auth(image).await {
            let login = json!({"username": auth.username, "password": auth.password});
            request = request.header("X-Registry-Auth", URL_SAFE.encode(login.to_string()));
        }

        let target = format!("images/create?fromImage={}", encoded(image));
        match self.engine().waiting_longer(PULL_TIMEOUT).send(request, &target, None).await {
            Ok(Some(last)) => {
                last["error"].as_str().map_or(Ok(()), |why| Err(Failure::Final(why.to_owned())))
            }
            Ok(None) => Err(Failure::Final(
                "neither the node nor a registry has it; `--build` builds it".to_owned(),
            )),
            Err(failure) => Err(Failure::Final(failure.to_string())),
        }
    }

    async fn hold_volumes(
        &self,
        VolumeHolder { node, name, image, volumes }: &VolumeHolder,
    ) -> Result {
        let engine = Engine::new(&self.control, *node);
        if engine.get(&container(name, "/json")).await?.is_some() {
            return Ok(());
        }

        // Without a mount for each `VOLUME` of the image, the engine would make further empty ones.
        let declared =
            engine.get(&format!("images/{}/json", encoded(image))).await?.unwrap_or_default();
        let declared = declared["Config"]["Volumes"].as_object().into_iter().flatten();
        let scratch: Vec<Value> =
            declared.map(|(path, _)| json!({"Type": "tmpfs", "Target": path})).collect();

        let held = volumes.iter().map(|volume| {
            json!({"Type": "volume", "Source": volume, "Target": format!("/held/{volume}"), "ReadOnly": true, "VolumeOptions": {"NoCopy": true}})
        });
        let mounts: Vec<Value> = held.chain(scratch).collect();

        let body = json!({"Image": image, "Entrypoint": ["never-started"], "HostConfig": {"Mounts": mounts, "NetworkMode": "none"}});
        engine.post(&format!("containers/create?name={}", encoded(name)), Some(&body)).await
    }

    async fn inspect(&self, old: &OldContainer) -> Result<Value> {
        let found = self.engine().get(&container(&old.id, "/json")).await?;
        found.ok_or_else(|| Failure::Final(format!("container `{}` has been removed", old.name)))
    }

    async fn set_restart_policy(&self, old: &OldContainer, policy: &Value) -> Result {
        if self.inspect(old).await?["HostConfig"]["RestartPolicy"]["Name"] == policy["Name"] {
            return Ok(());
        }
        self.engine()
            .post(&container(&old.id, "/update"), Some(&json!({"RestartPolicy": policy})))
            .await
    }

    async fn rename(&self, old: &OldContainer, name: &str) -> Result {
        if self.inspect(old).await?["Name"] == format!("/{name}") {
            return Ok(());
        }
        self.engine()
            .post(&container(&old.id, &format!("/rename?name={}", encoded(name))), None)
            .await
    }

    async fn await_tasks_gone(&self) -> Result {
        let specs = self.record.services.iter().filter_map(|service| service.spec.as_ref());
        let grace = specs
            .filter_map(|spec| spec["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"].as_u64())
            .max();
        let deadline =
            Instant::now() + TASKS_TIMEOUT + Duration::from_nanos(grace.unwrap_or_default());

        for node in self.record.nodes() {
            loop {
                let listed = Engine::new(&self.control, node).get("containers/json?all=1").await?;
                let neighbours = Neighbour::list(&listed.unwrap_or_default());
                let Some(task) = neighbours.iter().find(|it| self.record.has_task(it)) else {
                    break;
                };

                if Instant::now() > deadline {
                    return Err(Failure::Final(format!(
                        "Swarm has not removed container `{}`",
                        task.name
                    )));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn remove_network(&self, OldNetwork { name, .. }: &OldNetwork) -> Result {
        if self.engine().network(name).await?.is_some() {
            self.engine().delete(&format!("networks/{}", encoded(name))).await?;
        }
        self.require_no_network(name, |_| true).await
    }

    /// The engines of a Swarm and the cluster's nodes each remove a network in their own time.
    async fn require_no_network(&self, name: &str, is_meant: fn(&Value) -> bool) -> Result {
        for node in self.record.nodes() {
            if Engine::new(&self.control, node).network(name).await?.as_ref().is_some_and(is_meant)
            {
                return Err(Failure::Refused("a node still has a network of that name".to_owned()));
            }
        }
        Ok(())
    }

    async fn apply(&self) -> Result {
        // After a restart, the user's next apply relaxes the placement.
        let Some(release) = &self.release else { return Ok(()) };

        let taking_over =
            Some(TakingOver { record: Arc::new(self.record.clone()), revision: self.revision });
        self.control
            .objects()
            .apply_request(ApplyRequest { taking_over, ..release.apply.clone() }, &self.actor)
            .await?;
        Ok(())
    }

    fn services(&self) -> Vec<&ObjectKey> {
        self.record.objects.iter().filter(|key| key.kind == Kind::Containers).collect()
    }

    async fn await_ready(&self) -> Result {
        let timeout = self.release.as_ref().map(|release| release.timeout).unwrap_or_default();
        let started = Instant::now();

        let awaited =
            |key: &ObjectKey| AwaitedService { key: key.clone(), generation: 0, is_required: true };
        let services = self.services().into_iter().map(awaited).collect();
        let mut request = VerdictRequest { services, ..VerdictRequest::default() };
        let mut up_since = None;

        loop {
            self.place_volumes().await;
            let Ok(verdicts) = self.control.releases().stored_verdicts(&request).await else {
                // Without a quorum, the replicas could not be removed either.
                sleep(POLL_INTERVAL).await;
                continue;
            };

            let is_up = verdicts.items.iter().all(|verdict| verdict.status.state.is_up());
            up_since = is_up.then(|| up_since.unwrap_or_else(Instant::now));
            request.after = (!is_up).then_some(verdicts.revision);

            let mut unready = verdicts.items;
            unready.retain(|verdict| verdict.status.state != ReleaseState::Ready);
            let has_failed = |it: &&ServiceVerdict| {
                !matches!(it.status.state, ReleaseState::Progressing | ReleaseState::Monitoring)
            };

            if let Some(ServiceVerdict { key, status, .. }) = unready.iter().find(has_failed) {
                return Err(Failure::Final(format!(
                    "`{}` is {}: {}",
                    key.short(),
                    status.state.as_str(),
                    status.message
                )));
            }
            if unready.is_empty() && up_since.is_some_and(|since| since.elapsed() >= STABLE_TIME) {
                return Ok(());
            }
            if is_up {
                sleep(POLL_INTERVAL).await;
            }

            if started.elapsed() > timeout && !unready.is_empty() {
                let states = unready.iter().flat_map(|it| {
                    self.control.releases().remaining_replicas(&it.key).unwrap_or_default()
                });
                let states = states.collect::<Vec<_>>().join("; ");
                return Err(Failure::Final(format!(
                    "not ready after {} s: {states}",
                    timeout.as_secs()
                )));
            }
        }
    }

    /// Chooses among several volumes of one name. A task that once ran elsewhere has left an outdated one there.
    async fn place_volumes(&self) {
        let (Ok(recorded), Ok(lists)) =
            (self.control.data().replica_volumes(), self.control.data().node_volumes())
        else {
            return;
        };

        for (volume, node) in &self.record.volume_nodes {
            let is_recorded =
                recorded.values().flat_map(|known| &known.volumes).any(|it| it.source == *volume);
            let has_twin =
                lists.iter().any(|(id, list)| id != node && list.volumes.contains_key(volume));

            if has_twin && !is_recorded {
                let place = VolumePlace {
                    volume: volume.clone(),
                    node: node.to_string(),
                    may_be_empty: false,
                };
                // It is refused until a replica waits for that volume.
                let _ = self.control.data().place_volume(&place, &self.actor).await;
            }
        }
    }

    async fn check_way_back(&self) -> Result {
        for old in self.record.containers.iter().filter(|old| old.was_running) {
            self.inspect(old).await?;
        }

        if !self.record.services.is_empty() && !self.engine().is_swarm_manager().await? {
            return Err(Failure::Refused("the Swarm is gone".to_owned()));
        }
        Ok(())
    }

    async fn remove_objects(&self) -> Result {
        let services: Vec<ObjectKey> = self.services().into_iter().cloned().collect();
        let revision =
            self.control.objects().delete_all(services.clone(), None, &self.actor).await?.revision;

        // Another project may have begun to use a network or a secret. That is no reason to stay down.
        for key in
            &super::read_objects::without_read_objects(&self.control, &self.record.objects).await?
        {
            if matches!(key.kind, Kind::Containers | Kind::Volume) {
                continue;
            }
            if let Err(error) =
                self.control.objects().delete_all(vec![key.clone()], None, &self.actor).await
            {
                match Failure::from(error) {
                    failure @ Failure::NoAnswer(_) => return Err(failure),
                    failure => tracing::warn!(%key, %failure, "an object of a take-over stays"),
                }
            }
        }

        // However long this takes: beside a replica that has not stopped, an old database would destroy its data.
        let removals =
            services.into_iter().map(|key| smr_wire::AwaitedRemoval { key, revision }).collect();
        let request = VerdictRequest { removals, ..VerdictRequest::default() };
        let has_replicas = |list: smr_wire::VerdictList| {
            !list.leftovers.is_empty() || !list.unreachable.is_empty()
        };
        while has_replicas(self.control.releases().verdicts(&request).await?)
            || self.has_replica_container().await?
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn withhold_objects(&self) -> Result {
        self.node.local_undos.add(&self.record).map_err(Failure::Refused)?;

        while self.may_be_applied && self.has_replica_container().await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Asks the engines too, because a node that has lost its quorum may have started one without a status.
    async fn has_replica_container(&self) -> Result<bool> {
        let services = self.services();

        for node in self.record.nodes() {
            let listed = Engine::new(&self.control, node)
                .get("containers/json?all=1")
                .await?
                .unwrap_or_default();
            let is_replica = |summary: &Value| {
                let labels = &summary["Labels"];
                services
                    .iter()
                    .any(|key| labels["smr.group"] == key.group && labels["smr.name"] == key.name)
            };
            if listed.as_array().is_some_and(|all| all.iter().any(is_replica)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn create_network(&self, OldNetwork { name, request }: &OldNetwork) -> Result {
        if self.may_be_applied {
            self.require_no_network(name, is_managed).await?;
        }
        if self.engine().network(name).await?.is_some() {
            return Ok(());
        }

        match self.engine().post("networks/create", Some(request)).await {
            // Another network may have got its addresses meanwhile.
            Err(Failure::Refused(_)) => {
                let mut request = request.clone();
                request["IPAM"] = Value::Null;
                self.engine().post("networks/create", Some(&request)).await
            }
            created => created,
        }
    }

    async fn restore(&self, old: &OldContainer) -> Result {
        self.rename(old, &old.name).await?;

        // A stopped container refers to its networks by their former ids.
        if self.inspect(old).await?["State"]["Running"] != true {
            for (network, settings) in &old.endpoints {
                let (engine, network) = (self.engine(), encoded(network).to_string());

                let leave = json!({"Container": old.id, "Force": true});
                if let Err(failure @ Failure::NoAnswer(_)) =
                    engine.post(&format!("networks/{network}/disconnect"), Some(&leave)).await
                {
                    return Err(failure);
                }
                let join = json!({"Container": old.id, "EndpointConfig": settings});
                engine.post(&format!("networks/{network}/connect"), Some(&join)).await?;
            }
        }
        self.set_restart_policy(old, &old.restart_policy).await
    }

    async fn start(&self, old: &OldContainer) -> Result {
        if self.inspect(old).await?["State"]["Running"] != true {
            self.engine().post(&container(&old.id, "/start"), None).await?;
        }

        let deadline = Instant::now() + HEALTH_TIMEOUT;
        while old.is_awaited
            && Instant::now() < deadline
            && self.inspect(old).await?["State"]["Health"]["Status"] == "starting"
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
