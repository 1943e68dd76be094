//! Volumes of the `local` driver.

use std::fs;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    State, object,
    server::{Outcome, Refusal, Reply, Request},
    text,
};

impl State {
    pub(super) fn volume(&self, name: &str) -> Result<&Value, Refusal> {
        self.volumes.get(name).ok_or(Refusal(404, format!("get {name}: no such volume")))
    }

    fn is_in_use(&self, name: &str) -> bool {
        let mut mounts = self.containers.values().flat_map(|it| &it.mounts);
        mounts.any(|mount| mount.volume.as_deref() == Some(name))
    }

    pub(super) fn list_volumes(&self, request: &Request) -> Outcome {
        let (filters, mut rows) = (request.filters(), Vec::new());
        for (name, volume) in &self.volumes {
            let matches = |filter: &str, value: &str| match filter {
                "name" => Some(name.contains(value)),
                "dangling" => Some(self.is_in_use(name) != matches!(value, "1" | "true")),
                _ => None,
            };
            if filters.accept(&volume["Labels"], matches)? {
                rows.push(volume);
            }
        }
        Ok(Reply::Json(200, json!({"Volumes": rows})))
    }

    /// Returns the volume with the requested name, which it creates unless it exists.
    pub(super) fn create_volume(&mut self, request: &Value) -> Result<Value, Refusal> {
        let name = match text(&request["Name"]) {
            "" => self.new_id(),
            name => name.to_owned(),
        };
        if !self.volumes.contains_key(&name) {
            let dir = self.dir.join("volumes").join(&name);
            fs::create_dir_all(&dir)?;
            let volume = json!({
                "Name": name, "Driver": "local", "Scope": "local", "Mountpoint": dir,
                "Labels": object(&request["Labels"]), "Options": object(&request["DriverOpts"]),
                "CreatedAt": Timestamp::now(),
            });
            self.volumes.insert(name.clone(), volume);
            self.record("volume", "create", &name, json!({"driver": "local"}));
        }
        Ok(self.volumes[&name].clone())
    }

    pub(super) fn remove_volume(&mut self, name: &str) -> Outcome {
        let dir = text(&self.volume(name)?["Mountpoint"]);
        if self.is_in_use(name) {
            return Err(Refusal(409, format!("remove {name}: volume is in use")));
        }
        fs::remove_dir_all(dir)?;
        self.volumes.remove(name);
        self.record("volume", "destroy", name, json!({"driver": "local"}));
        Ok(Reply::Empty(204))
    }
}
