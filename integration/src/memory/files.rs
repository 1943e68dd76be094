//! A container's mounts, and the files that are copied into and out of it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{
    State,
    containers::Container,
    elements,
    server::{Outcome, Refusal, Reply, Request},
    text,
};

pub(super) struct Mount {
    /// The name of the volume; `None` for a host path.
    pub(super) volume: Option<String>,
    pub(super) is_anonymous: bool,
    source: PathBuf,
    target: String,
    is_writable: bool,
}

impl Mount {
    pub(super) fn to_json(&self) -> Value {
        let mut shown = json!({
            "Type": "bind", "Source": self.source, "Destination": self.target, "RW": self.is_writable,
        });
        if let Some(name) = &self.volume {
            shown["Type"] = "volume".into();
            shown["Name"] = name.as_str().into();
            shown["Driver"] = "local".into();
        }
        shown
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.source.exists() {
            return Ok(());
        }
        let problem = "invalid mount config for type \"bind\": bind source path does not exist";
        Err(Refusal(400, format!("{problem}: {}", self.source.display())))
    }
}

impl State {
    /// Returns the mounts of a new container, and creates the volumes that they need.
    pub(super) fn create_mounts(
        &mut self,
        host: &Value,
        declared: &Value,
    ) -> Result<Vec<Mount>, Refusal> {
        let mut wanted: Vec<Value> = elements(&host["Mounts"]).cloned().collect();
        for bind in elements(&host["Binds"]) {
            let parts: Vec<&str> = text(bind).split(':').collect();
            let kind = if parts[0].starts_with('/') { "bind" } else { "volume" };
            let read_only = parts.get(2).is_some_and(|modes| modes.split(',').any(|it| it == "ro"));
            wanted.push(json!({"Type": kind, "Source": parts[0], "Target": parts[1], "ReadOnly": read_only}));
        }
        for path in declared.as_object().into_iter().flat_map(|paths| paths.keys()) {
            if !wanted.iter().any(|mount| mount["Target"] == *path) {
                wanted.push(json!({"Type": "volume", "Target": path}));
            }
        }
        let mut mounts = Vec::new();
        for it in wanted.iter().filter(|mount| mount["Type"] != "tmpfs") {
            let mut mount = Mount {
                volume: None,
                is_anonymous: text(&it["Source"]).is_empty(),
                source: text(&it["Source"]).into(),
                target: text(&it["Target"]).to_owned(),
                is_writable: it["ReadOnly"] != true,
            };
            if it["Type"] == "volume" {
                let request =
                    json!({"Name": it["Source"], "Labels": it["VolumeOptions"]["Labels"]});
                let volume = self.create_volume(&request)?;
                mount.volume = Some(text(&volume["Name"]).to_owned());
                mount.source = text(&volume["Mountpoint"]).into();
            }
            mount.check()?;
            mounts.push(mount);
        }
        Ok(mounts)
    }
}

impl Container {
    pub(super) fn check_mounts(&self) -> Result<(), Refusal> {
        self.mounts.iter().try_for_each(Mount::check)
    }

    /// Returns where a path of the container is on the host.
    pub(super) fn host_path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let roots = self.mounts.iter().map(|it| (&it.source, it.target.as_str()));
        let roots = roots.chain([(&self.layer, "/")]);
        let inside =
            roots.filter_map(|(source, target)| Some((source, path.strip_prefix(target).ok()?)));
        let (source, rest) =
            inside.min_by_key(|(_, rest)| rest.as_os_str().len()).unwrap_or((&self.layer, path));
        source.components().chain(rest.components()).collect()
    }

    pub(super) fn unpack(&self, request: &Request) -> Outcome {
        let base = Path::new(request.parameter("path"));
        for entry in tar::Archive::new(request.body.as_slice()).entries()? {
            let mut entry = entry?;
            let place = self.host_path(base.join(entry.path()?));
            if entry.header().entry_type().is_file() {
                fs::create_dir_all(place.parent().unwrap_or(&place))?;
                io::copy(&mut entry, &mut fs::File::create(place)?)?;
            }
        }
        Ok(Reply::Empty(200))
    }

    pub(super) fn archive(&self, path: &str) -> Outcome {
        let (place, mut archive) = (self.host_path(path), tar::Builder::new(Vec::new()));
        let name = Path::new(path).file_name().unwrap_or(".".as_ref());
        if place.is_dir() {
            archive.append_dir_all(name, place)?;
        } else if place.exists() {
            archive.append_path_with_name(place, name)?;
        } else {
            return Err(Refusal(
                404,
                format!("Could not find the file {path} in container {}", self.id),
            ));
        }
        Ok(Reply::Bytes(archive.into_inner()?))
    }
}
