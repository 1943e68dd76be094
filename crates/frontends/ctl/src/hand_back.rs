//! `remove --hand-back`: returns a project to Docker Compose, or imported services to their Swarm.

mod compose;
mod docker_compose;

use std::path::Path;

use smr_cli_runtime::{args::RemoveArgs, settings::Settings};
use smr_wire::TakeOverPhase;

use crate::{DONE, Outcome, import, take_over};

pub(crate) async fn run(settings: &Settings, args: RemoveArgs) -> Outcome {
    let Some(name) = import::take_over_name(Path::new(&args.sources[0])) else {
        return compose::run(settings, args).await;
    };
    let client = settings.client()?;

    let plan = client.hand_back(&name, true).await?.plan;
    if args.dry_run {
        settings.printer.lines(&plan)?;
        return Ok(DONE);
    }
    for line in &plan {
        settings.printer.note(line);
    }
    crate::question::confirm(
        settings,
        args.yes,
        "Remove these services from the cluster, and create them in Swarm?",
    )?;

    let begun = client.hand_back(&name, false).await?;
    take_over::follow(settings, &client, begun, TakeOverPhase::Undone).await?;
    settings
        .printer
        .line("handed back to Swarm; `docker service ls` there shows its tasks starting")?;
    Ok(DONE)
}
