//! `import swarm`: reads a Swarm manager and writes definitions.

mod secrets;
mod take_over;

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;
use smr_cli_runtime::{args::ImportCommand, error::Error, settings::Settings};
use smr_swarm_spec::import::{self, Imported, Swarm};

pub(crate) use self::take_over::take_over_name;
use super::{DONE, Outcome};
use crate::{convert, host_engine::HostEngine};

/// Runs an `import` subcommand.
pub(crate) async fn run(settings: &Settings, command: ImportCommand) -> Outcome {
    let ImportCommand::Swarm(args) = command;
    let docker = HostEngine::find(settings)?;

    let info = docker.get("info").await?;
    if info["Swarm"]["ControlAvailable"] != true {
        return Err(Error::usage(
            format!("Docker at `{}` is not a Swarm manager", docker.address),
            "run this command on a manager, or set `DOCKER_HOST` to one",
        ));
    }

    let mut swarm = read(&docker).await?;
    swarm.select_stacks(&args.stack).map_err(|(message, hint)| Error::usage(message, hint))?;
    if args.take_over {
        return Box::pin(take_over::run(settings, &docker, &info, swarm, &args)).await;
    }
    if args.read_secrets {
        secrets::read(&docker, &info, &mut swarm).await?;
    }

    let imported = import::convert(&swarm);
    write(settings, &args.dir, &imported)?;
    for note in &imported.notes {
        settings.printer.note(format_args!("{note}"));
    }
    if !imported.errors.is_empty() {
        return Err(Error::Definitions { issues: imported.errors });
    }
    Ok(DONE)
}

async fn read(docker: &HostEngine) -> Result<Swarm, Error> {
    let mut swarm = Swarm::default();
    for (path, list) in [
        ("services", &mut swarm.services),
        ("tasks", &mut swarm.tasks),
        ("nodes", &mut swarm.nodes),
        ("networks", &mut swarm.networks),
        ("configs", &mut swarm.configs),
        ("secrets", &mut swarm.secrets),
    ] {
        if let Value::Array(items) = docker.get(path).await? {
            *list = items;
        }
    }
    swarm.services.retain(|service| service["Spec"]["Name"] != secrets::READER);

    for id in swarm.unlisted_networks() {
        // Ignore errors: the conversion reports any service whose network is missing.
        swarm.networks.extend(docker.get(&format!("networks/{id}")).await.ok());
    }
    Ok(swarm)
}

fn write(settings: &Settings, dir: &Path, imported: &Imported) -> Result<(), Error> {
    // Jobs go into a subdirectory, which `smrctl apply DIR` does not read.
    let all: [(_, &BTreeMap<_, _>); 2] =
        [(dir.to_owned(), &imported.files), (dir.join("jobs"), &imported.jobs)];

    for (dir, files) in all.into_iter().filter(|(_, files)| !files.is_empty()) {
        convert::write(&dir, files)?;
        settings.printer.lines(files.keys().map(|name| dir.join(name).display().to_string()))?;
    }
    Ok(())
}
