//! Creating, showing and removing containers.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Instant};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    State, elements,
    files::Mount,
    object,
    program::Progress,
    server::{Outcome, Refusal, Reply, Request},
    text,
};

/// The time that Docker shows for something that has not happened.
const NEVER: &str = "0001-01-01T00:00:00Z";

#[derive(Default)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    image_id: String,
    /// `Config`, with the image's defaults.
    pub(super) config: Value,
    host_config: Value,
    /// The settings of each endpoint, by network name.
    pub(super) networks: BTreeMap<String, Value>,
    pub(super) mounts: Vec<Mount>,
    /// The directory of its writable layer.
    pub(super) layer: PathBuf,
    created: Timestamp,
    pub(super) started: Option<Timestamp>,
    pub(super) finished: Option<Timestamp>,
    pub(super) is_running: bool,
    pub(super) exit_code: i64,
    pub(super) health: Option<&'static str>,
    /// What its program does next, and when.
    pub(super) next: Option<(Instant, Progress)>,
}

impl Container {
    fn status(&self) -> &'static str {
        match (self.is_running, self.started) {
            (true, _) => "running",
            (false, Some(_)) => "exited",
            (false, None) => "created",
        }
    }

    fn summary(&self) -> Value {
        let status = match (self.is_running, self.health) {
            (false, _) => format!("Exited ({})", self.exit_code),
            (true, None) => "Up".to_owned(),
            (true, Some("starting")) => "Up (health: starting)".to_owned(),
            (true, Some(health)) => format!("Up ({health})"),
        };
        json!({
            "Id": self.id, "Names": [format!("/{}", self.name)], "Image": self.config["Image"],
            "ImageID": self.image_id, "Created": self.created.as_second(), "Ports": [],
            "Labels": self.config["Labels"], "State": self.status(), "Status": status,
            "NetworkSettings": {"Networks": self.networks},
            "Mounts": self.mounts.iter().map(Mount::to_json).collect::<Value>(),
        })
    }

    pub(super) fn inspection(&self) -> Value {
        let time = |time: Option<Timestamp>| time.map_or(NEVER.to_owned(), |it| it.to_string());
        let mut state = json!({
            "Status": self.status(), "Running": self.is_running, "Paused": false, "Pid": 0,
            "OOMKilled": false, "ExitCode": self.exit_code, "Error": "",
            "StartedAt": time(self.started), "FinishedAt": time(self.finished),
        });
        if let Some(health) = self.health {
            // With a shorter streak, `unhealthy` would be the trace of a pause.
            let retries = self.config["Healthcheck"]["Retries"].as_u64().filter(|it| *it > 0);
            let streak = if health == "unhealthy" { retries.unwrap_or(3) } else { 0 };
            state["Health"] = json!({"Status": health, "FailingStreak": streak, "Log": []});
        }
        json!({
            "Id": self.id, "Name": format!("/{}", self.name), "Created": self.created,
            "Image": self.image_id, "State": state, "RestartCount": 0, "Config": self.config,
            "HostConfig": self.host_config,
            "NetworkSettings": {"Networks": self.networks, "Ports": {}},
            "Mounts": self.mounts.iter().map(Mount::to_json).collect::<Value>(),
        })
    }
}

impl State {
    /// Finds a container by its name or the beginning of its id.
    pub(super) fn container_id(&self, name: &str) -> Result<String, Refusal> {
        let mut containers = self.containers.values();
        let found = containers.find(|it| it.name == name || it.id.starts_with(name));
        found.map(|it| it.id.clone()).ok_or(Refusal(404, format!("No such container: {name}")))
    }

    pub(super) fn running_ids(&self) -> Vec<String> {
        self.containers.values().filter(|it| it.is_running).map(|it| it.id.clone()).collect()
    }

    pub(super) fn list_containers(&self, request: &Request) -> Outcome {
        let (filters, mut rows) = (request.filters(), Vec::new());
        for it in self.containers.values().filter(|it| it.is_running || request.flag("all")) {
            let matches = |filter: &str, value: &str| match filter {
                "id" => Some(it.id.starts_with(value)),
                "status" => Some(it.status() == value),
                "volume" => Some(it.mounts.iter().any(|it| it.volume.as_deref() == Some(value))),
                "network" => Some(
                    self.network(value)
                        .is_ok_and(|own| it.networks.contains_key(text(&own["Name"]))),
                ),
                _ => None,
            };
            if filters.accept(&it.config["Labels"], matches)? {
                rows.push(it.summary());
            }
        }
        Ok(Reply::Json(200, rows.into()))
    }

    pub(super) fn create_container(&mut self, request: &Request) -> Outcome {
        let mut config = object(&request.json());
        let (host_config, networking) =
            (config["HostConfig"].take(), config["NetworkingConfig"].take());
        let image = self.image(text(&config["Image"]))?.clone();
        let id = self.new_id();
        let name = Some(request.parameter("name")).filter(|it| !it.is_empty()).unwrap_or(&id[..12]);
        self.check_name(name)?;
        config["Env"] =
            elements(&image.config["Env"]).chain(elements(&config["Env"])).cloned().collect();
        config["Labels"] = object(&config["Labels"]);
        let mounts = self.create_mounts(&host_config, &image.config["Volumes"])?;
        let endpoints = networking["EndpointsConfig"].as_object().into_iter().flatten();
        let mut networks: BTreeMap<_, _> =
            endpoints.map(|(name, settings)| (name.clone(), object(settings))).collect();
        if networks.is_empty() {
            let mode = host_config["NetworkMode"].as_str().filter(|mode| *mode != "default");
            networks.insert(mode.unwrap_or("bridge").to_owned(), json!({}));
        }
        let container = Container {
            id: id.clone(),
            name: name.to_owned(),
            image_id: image.id,
            config,
            host_config,
            networks,
            mounts,
            layer: self.dir.join("containers").join(&id),
            created: Timestamp::now(),
            ..Container::default()
        };
        self.containers.insert(id.clone(), container);
        self.record_container(&id, "create", &[]);
        Ok(Reply::Json(201, json!({"Id": id, "Warnings": []})))
    }

    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        let Some(holder) = self.containers.values().find(|it| it.name == name) else {
            return Ok(());
        };
        let holder = &holder.id;
        let message = format!(
            "Conflict. The container name \"/{name}\" is already in use by container \"{holder}\"."
        );
        Err(Refusal(409, message))
    }

    pub(super) fn rename(&mut self, id: &str, name: &str) -> Outcome {
        if self.containers[id].name == name {
            let message = "Renaming a container with the same name as its current name";
            return Err(Refusal(400, message.to_owned()));
        }
        self.check_name(name)?;
        self.containers.entry(id.to_owned()).and_modify(|it| it.name = name.to_owned());
        Ok(Reply::Empty(204))
    }

    pub(super) fn remove_container(&mut self, id: &str, request: &Request) -> Outcome {
        if self.containers[id].is_running {
            if !request.flag("force") {
                return Err(Refusal(409, format!("cannot remove container {id}: it is running")));
            }
            self.signal(id, "9");
        }
        self.record_container(id, "destroy", &[]);
        let removed = self.containers.remove(id).unwrap_or_default();
        let _ = fs::remove_dir_all(&removed.layer);
        let anonymous = removed.mounts.iter().filter(|it| it.is_anonymous && request.flag("v"));
        for volume in anonymous.filter_map(|it| it.volume.as_deref()) {
            // Like Docker, it keeps one that another container uses.
            let _ = self.remove_volume(volume);
        }
        Ok(Reply::Empty(204))
    }

    pub(super) fn record_container(&mut self, id: &str, action: &str, more: &[(&str, &str)]) {
        let container = &self.containers[id];
        let mut attributes = container.config["Labels"].clone();
        attributes["image"] = container.config["Image"].clone();
        attributes["name"] = container.name.as_str().into();
        for (key, value) in more {
            attributes[key] = (*value).into();
        }
        self.record("container", action, id, attributes);
    }
}
