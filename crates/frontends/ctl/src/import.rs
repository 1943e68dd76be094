//! `import swarm`: reads a Swarm manager and writes definitions. It sends only `GET` requests.

use std::{io::Read as _, path::Path, time::Duration};

use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use smr_cli_runtime::{args::ImportCommand, error::Error, settings::Settings};
use smr_engine::{ContainerEngine as _, DockerEngine, Owner, RelayBody};
use smr_swarm_spec::import::{self, MAX_SECRET_BYTES, Swarm};
use smr_wire::{ApiError, Code};

use super::{DONE, Outcome};
use crate::{convert, image::docker_host};

/// The timeout for one request to the manager.
const TIMEOUT: Duration = Duration::from_mins(2);
/// The maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Runs an `import` subcommand.
pub(crate) async fn run(settings: &Settings, command: ImportCommand) -> Outcome {
    let ImportCommand::Swarm(args) = command;
    let address = docker_host::find(&settings.home)?;
    let docker = DockerEngine::new(&address, Owner { cluster: String::new(), node: String::new() });
    let info = get(&docker, "info").await?;
    if info["Swarm"]["ControlAvailable"] != true {
        return Err(Error::usage(
            format!("Docker at `{address}` is not a Swarm manager"),
            "run this command on a manager, or set `DOCKER_HOST` to one",
        ));
    }
    let mut swarm = Swarm::default();
    for (path, list) in [
        ("services", &mut swarm.services),
        ("tasks", &mut swarm.tasks),
        ("nodes", &mut swarm.nodes),
        ("networks", &mut swarm.networks),
        ("configs", &mut swarm.configs),
        ("secrets", &mut swarm.secrets),
    ] {
        if let Value::Array(items) = get(&docker, path).await? {
            *list = items;
        }
    }
    for id in swarm.unlisted_networks() {
        // Ignore errors: the conversion reports any service whose network is missing.
        let found = get(&docker, &format!("networks/{id}")).await;
        swarm.networks.extend(found.ok());
    }
    if args.read_secrets {
        for (id, path) in swarm.local_secret_files(&info) {
            match read_secret(Path::new(&path)) {
                Ok(value) => drop(swarm.secret_values.insert(id, value)),
                Err(error) => {
                    settings.printer.note(format_args!("warning: cannot read `{path}`: {error}"))
                }
            }
        }
    }
    let imported = import::convert(&swarm);
    // Jobs go into a subdirectory, which `smrctl apply DIR` does not read.
    for (dir, files) in
        [(args.dir.clone(), &imported.files), (args.dir.join("jobs"), &imported.jobs)]
    {
        if !files.is_empty() {
            convert::write(&dir, files)?;
            settings
                .printer
                .lines(files.keys().map(|name| dir.join(name).display().to_string()))?;
        }
    }
    for note in &imported.notes {
        settings.printer.note(format_args!("{note}"));
    }
    if !imported.errors.is_empty() {
        return Err(Error::Definitions { issues: imported.errors });
    }
    Ok(DONE)
}

fn read_secret(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut value = Vec::new();
    std::fs::File::open(path)?.take(MAX_SECRET_BYTES + 1).read_to_end(&mut value)?;
    if value.is_empty() || value.len() as u64 > MAX_SECRET_BYTES {
        return Err(std::io::ErrorKind::InvalidData.into());
    }
    Ok(value)
}

async fn get(docker: &DockerEngine, path: &str) -> Result<Value, Error> {
    let failed = |cause: &dyn std::fmt::Display| {
        Error::from(ApiError::new(
            Code::EngineUnavailable,
            format!("cannot read `/{path}` from Docker: {cause}"),
        ))
    };
    let read = async {
        let request = Request::get(format!("/v1.44/{path}")).body(RelayBody::default());
        let response = docker.relay(request.map_err(|error| failed(&error))?).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| failed(&error))?.to_bytes();
        let value: Value = serde_json::from_slice(&body).map_err(|error| failed(&error))?;
        match status {
            StatusCode::OK => Ok(value),
            _ => Err(failed(&value["message"].as_str().unwrap_or(status.as_str()))),
        }
    };
    tokio::time::timeout(TIMEOUT, read).await.map_err(|error| failed(&error))?
}
