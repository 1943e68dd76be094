//! What an apply prints once the cluster has answered.

use smr_cli_runtime::{
    args::{ApplyArgs, Output},
    error::Error,
    output::wrap_for_stderr,
    settings::{Persona, Settings},
};
use smr_model::{Kind, ObjectKey};
use smr_wire::{ApplyAction, ApplyResponse};

use crate::{
    release_plan::{Plan, reword},
    source::Body,
};

pub(super) fn print_results(
    settings: &Settings,
    body: &Body,
    response: &ApplyResponse,
    args: &ApplyArgs,
) -> Result<(), Error> {
    let (printer, results) = (settings.printer, response.results.iter());
    match args.output.output {
        Output::Json => printer.json(response),
        Output::Yaml => printer.yaml(response),
        Output::Name => printer.lines(results.map(|it| &it.key)),
        Output::Wide => {
            printer.lines(results.map(|it| format!("{}: {}", it.key, label(it.action))))
        }
        Output::Table => {
            print_releases(settings, response, args.dry_run)?;
            print_definitions(settings, body, response, args.dry_run)
        }
    }
}

/// The plan is the result of a dry run, and otherwise progress.
fn print_releases(
    settings: &Settings,
    response: &ApplyResponse,
    is_dry_run: bool,
) -> Result<(), Error> {
    let objects = [&response.results[..], &response.followers[..]].concat();

    for release in &response.releases {
        let context = settings.context()?;
        let (cluster, services) = (context.name(), &response.services[..]);
        let lines = Plan { cluster, release, services, objects: &objects, is_dry_run }.lines();
        if is_dry_run {
            settings.printer.lines(lines)?;
            crate::releases::print_order(settings.printer, release);
        } else {
            settings.printer.note(lines.join("\n"));
        }
    }
    Ok(())
}

/// Prints the objects outside of Compose projects, in the words of simplecontainer.
fn print_definitions(
    settings: &Settings,
    body: &Body,
    response: &ApplyResponse,
    is_dry_run: bool,
) -> Result<(), Error> {
    let printer = settings.printer;
    let is_outside = |key: &ObjectKey| response.releases.iter().all(|it| it.group != key.group);

    for result in response.results.iter().filter(|it| is_outside(&it.key)) {
        if is_dry_run {
            printer.line(format_args!("{}: would be {}", result.key, label(result.action)))?;
            continue;
        }
        printer.note(format_args!("{}: {}", result.key, label(result.action)));
        match settings.persona {
            _ if body.is_project => {}
            Persona::Smr => printer.line(format_args!("object applied: {}", result.key.kind))?,
            _ => printer.line(format_args!("object proposed for apply: {}", result.key.kind))?,
        }
    }

    for follower in
        response.followers.iter().filter(|it| is_outside(&it.key) && !it.changes.is_empty())
    {
        let would = if is_dry_run { "would roll" } else { "rolls" };
        let names: Vec<_> = follower.changes.iter().map(|change| change.path.as_str()).collect();
        printer.note(format_args!("{}: {would} {} out", follower.key, names.join(", ")));
    }
    Ok(())
}

/// Prints the warnings, and the losses unless the user has just confirmed them.
pub(super) fn print_warnings(
    settings: &Settings,
    body: &Body,
    response: &ApplyResponse,
    is_confirmed: bool,
) {
    for warning in &response.warnings {
        let text = reword(&body.localize_warning(warning), &response.releases);
        settings.printer.note(wrap_for_stderr(&format!("warning: {text}"), 2));
    }
    if !is_confirmed {
        super::losses::print(settings, response);
    }
}

/// Says what happens to the objects that have left a Compose project's file.
pub(super) fn print_orphans(
    settings: &Settings,
    body: &Body,
    response: &ApplyResponse,
    args: &ApplyArgs,
) {
    let is_leaving = |key: &ObjectKey| {
        response.removed.contains(key)
            || response.releases.iter().any(|it| it.orphans.contains(key))
    };
    // The plan has the services that go.
    for key in
        response.removed.iter().filter(|key| response.services.iter().all(|it| it.key != **key))
    {
        let verb = if args.dry_run { "would be removed" } else { "removed" };
        let line = format!("{key}: {verb} because it is no longer in the project");
        settings.printer.note(reword(&line, &response.releases));
    }
    let inactive = body.project.as_deref().unwrap_or_default();

    for key in response.left.iter().filter(|key| key.kind == Kind::Containers) {
        let name = key.service();
        // Services of inactive profiles are still in the file, so they are not orphans.
        if inactive.contains(&key.name) {
            settings.printer.note(format_args!(
                "note: `{name}` stays although its profile is not active; `smrctl remove {name}` removes it"
            ));
        } else if is_leaving(key) {
            // The plan has it.
        } else if super::is_further_file(&args.source) {
            settings
                .printer
                .note(format_args!("note: `{name}` is not in this file, and keeps running"));
        } else {
            settings.printer.note(format_args!(
                "warning: `{name}` is no longer in the project but is still running; use `--remove-orphans` to remove it"
            ));
        }
    }
}

fn label(action: ApplyAction) -> &'static str {
    match action {
        ApplyAction::Created => "created",
        ApplyAction::Updated => "changed",
        ApplyAction::Unchanged => "unchanged",
    }
}
