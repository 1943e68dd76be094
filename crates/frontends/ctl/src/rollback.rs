//! `rollback`: shows what returning to the last good release changes, and returns to it.

use std::io::{self, IsTerminal as _};

use smr_cli_runtime::{
    args::{Output, RollbackArgs, resource},
    error::Error,
    prompt,
    settings::Settings,
};
use smr_model::vocabulary;
use smr_wire::{RollbackRequest, RollbackResponse};

use super::{
    DONE, Outcome, apply::change_line, rollout::containers_key, waiting, with_progress_note,
};
use crate::{
    release_plan::{self, Plan},
    wait_state::ReadinessWait,
};

pub(crate) async fn run(settings: &Settings, args: &RollbackArgs) -> Outcome {
    let (mut request, printer) = (request(settings, args).await?, settings.printer);
    let client = settings.client()?;
    let asks = !args.yes && !args.dry_run && io::stdin().is_terminal();
    if asks {
        let plan = client.roll_back(&RollbackRequest { dry_run: true, ..request.clone() }).await?;
        if !plan.results.is_empty() {
            let planned = lines(settings, &plan, Tense::Planned, args.reveal)?;
            printer.note(planned.join("\n"));
            if plan.releases.is_empty() {
                settings.name_context();
            }
            prompt::confirm(printer, "Roll back?")?;
        }
        request.revision = Some(plan.revision);
    }
    let mut response =
        with_progress_note(settings, "rolling back", client.roll_back(&request)).await?;
    match args.output.output {
        Output::Json => printer.json(&response)?,
        Output::Yaml => printer.yaml(&response)?,
        Output::Name => printer.lines(response.results.iter().map(|it| &it.key))?,
        Output::Table | Output::Wide => {
            // The user has just read the changes.
            if asks {
                response.results.iter_mut().for_each(|it| it.changes.clear());
            }
            let tense = if args.dry_run { Tense::DryRun } else { Tense::Begun };
            let mut lines = lines(settings, &response, tense, args.reveal)?;
            if asks && !response.releases.is_empty() {
                lines.truncate(1);
            }
            printer.lines(lines)?;
        }
    }
    for warning in &response.warnings {
        printer.note(format_args!("note: {}", reword(&warning.message, &response, &request)));
    }
    if args.waiting.wait && !args.dry_run {
        let changed: Vec<_> =
            response.results.into_iter().map(|it| (it.key, it.generation)).collect();
        // An automatic rollback of one of the objects may still be in progress.
        let mut wanted = changed.clone();
        for key in request.objects.into_iter().filter(|key| changed.iter().all(|(it, _)| it != key))
        {
            wanted.push((key, 0));
        }
        let monitor = args.waiting.monitor.map(|it| it.0);
        let wanted = ReadinessWait::new(wanted)
            .monitoring(changed.iter().map(|(key, _)| key), monitor)
            .of_releases(response.releases, false)
            .in_project_words();
        waiting::ready(settings, &client, wanted, &changed, args.waiting.timeout.0).await?;
    }
    Ok(DONE)
}

async fn request(settings: &Settings, args: &RollbackArgs) -> Result<RollbackRequest, Error> {
    let mut request =
        RollbackRequest { to: args.to, dry_run: args.dry_run, ..RollbackRequest::default() };
    for target in &args.targets {
        let target = &crate::names::qualify(settings, target).await?;
        if !target.contains('/') {
            request.projects.push(smr_model::project_group(target));
            continue;
        }
        let invalid = |error| {
            let hint = "specify `containers/GROUP/NAME`, or the name of a project";
            Error::usage(format!("`{target}` is not an object: {error}"), hint)
        };
        request.objects.push(containers_key(settings, &resource(target).map_err(invalid)?).await?);
    }
    Ok(request)
}

/// A request that changes nothing makes no release, but still speaks of its projects.
fn reword(message: &str, response: &RollbackResponse, request: &RollbackRequest) -> String {
    let text = release_plan::reword(message, &response.releases);
    request.projects.iter().fold(text, |text, group| vocabulary::shorten_keys(&text, group))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tense {
    Planned,
    DryRun,
    Begun,
}

/// Formats the release of each project, and each other object with its changes. A release names no values,
/// so with `must_reveal` the fields of its services follow.
fn lines(
    settings: &Settings,
    response: &RollbackResponse,
    tense: Tense,
    must_reveal: bool,
) -> Result<Vec<String>, Error> {
    let (context, services) = (settings.context()?, &response.services[..]);
    let (cluster, is_dry_run) = (context.name(), tense == Tense::DryRun);
    let mut lines: Vec<String> = (response.releases.iter())
        .flat_map(|release| Plan { cluster, release, services, objects: &[], is_dry_run }.lines())
        .collect();

    let verb = match tense {
        Tense::Planned => "will be rolled back",
        Tense::DryRun => "would be rolled back",
        Tense::Begun => "rolling back",
    };
    let reveals = must_reveal || settings.printer.is_terminal();
    for it in &response.results {
        if services.iter().all(|own| own.key != it.key) {
            lines.push(format!(
                "{}: {verb} to generation {}, as generation {}",
                it.key, it.restores, it.generation
            ));
        } else if must_reveal && !it.changes.is_empty() {
            lines.push(format!("{}:", it.key.service()));
        } else {
            continue;
        }
        lines.extend(
            it.changes.iter().map(|change| format!("    {}", change_line(change, reveals))),
        );
    }
    Ok(lines)
}
