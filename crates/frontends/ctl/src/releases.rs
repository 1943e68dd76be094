//! The releases of a Compose project, as `rollout history` and `rollout status` show them.

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, RolloutStatusArgs},
    error::Error,
    output::{Printer, Table, age},
    settings::Settings,
};
use smr_model::{Kind, ObjectKey, ObjectRef, ProjectRelease, vocabulary};
use smr_wire::{AppliedRelease, Code, ProjectView};

use crate::{DONE, Outcome, wait_state::ReadinessWait, waiting};

/// Returns the project with this name, if there is one.
pub(crate) async fn find_project(
    settings: &Settings,
    name: &str,
) -> Result<Option<ProjectView>, Error> {
    match settings.client()?.project(name).await {
        Ok(project) => Ok(Some(project)),
        Err(error) if error.code() == Some(Code::NotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the project that an argument names, unless it names a service, as it did in earlier versions.
pub(crate) async fn named_project(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<Option<ProjectView>, Error> {
    let is_single_word = resource.is_kind_implied && resource.group.is_none();
    let Some(name) = resource.name.as_ref().filter(|_| is_single_word) else { return Ok(None) };
    let Some(project) = find_project(settings, name).await? else { return Ok(None) };

    if let Ok(key) = crate::rollout::containers_key(settings, resource).await
        && settings.client()?.object(&key, false).await.is_ok()
    {
        return Ok(None);
    }
    Ok(Some(project))
}

/// Says in which order a planned release would start its services.
pub(crate) fn print_order(printer: Printer, release: &AppliedRelease) {
    let label = |name: &String| match release.steps.contains(name) {
        true => format!("the {}", vocabulary::step(name)),
        false => name.clone(),
    };

    for (name, awaited) in &release.waits {
        let awaited: Vec<String> = awaited.iter().map(label).collect();
        printer.note(format_args!("{} would start after {}", label(name), awaited.join(", ")));
    }
    for (name, orphans) in &release.stops {
        for orphan in orphans {
            printer.note(format_args!("{} would stop just before {name} starts", orphan.name));
        }
    }
}

/// Runs `rollout history PROJECT`.
pub(crate) fn history(settings: &Settings, project: &ProjectView, output: Output) -> Outcome {
    print(settings, project, output)
}

/// Runs `rollout status PROJECT`.
pub(crate) async fn status(
    settings: &Settings,
    mut project: ProjectView,
    args: &RolloutStatusArgs,
) -> Outcome {
    if args.wait {
        wait(settings, &project, args.timeout.0).await?;
        project = find_project(settings, &project.name).await?.unwrap_or(project);
    }

    project.releases.truncate(1);
    print(settings, &project, args.output.output)
}

async fn wait(settings: &Settings, project: &ProjectView, limit: Duration) -> Result<(), Error> {
    let group = &project.group;
    let Some(release) = project.releases.first() else { return Ok(()) };

    let key = |name: &String| ObjectKey::new(Kind::Containers, group, name);
    let services: Vec<_> = release.services.iter().map(|(name, it)| (key(name), *it)).collect();
    let changed: Vec<_> = release.changed.iter().map(key).collect();
    let applied = AppliedRelease::new(group, release);

    let wait = ReadinessWait::new(services.clone())
        .monitoring(&changed, None)
        .of_releases(vec![applied], true)
        .in_project_words();
    waiting::ready(settings, &settings.client()?, wait, &services, limit).await
}

fn print(settings: &Settings, project: &ProjectView, output: Output) -> Outcome {
    let (printer, ProjectView { group, releases, .. }) = (settings.printer, project);
    match output {
        Output::Json => printer.json(&releases)?,
        Output::Yaml => printer.yaml(&releases)?,
        Output::Name => printer.lines(releases.iter().map(|release| release.number))?,
        Output::Table | Output::Wide => printer.table(&table(group, releases, Timestamp::now()))?,
    }
    Ok(DONE)
}

fn table(group: &str, releases: &[ProjectRelease], now: Timestamp) -> Table {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let mut table = Table::new(["RELEASE", "AGE", "BY", "COMMIT", "CHANGED", "STATUS", "DETAILS"]);

    for release in releases {
        let changed: Vec<&str> =
            release.changed.difference(&release.steps).map(String::as_str).collect();
        let details = match release.restores {
            _ if !release.status.message.is_empty() => release.status.message.clone(),
            Some(0) => "rollback".to_owned(),
            Some(number) => format!("rollback to {number}"),
            None => String::new(),
        };
        table.plain_row([
            release.number.to_string(),
            age(release.time, now),
            release.by.clone(),
            or_dash(release.commit.chars().take(7).collect()),
            or_dash(changed.join(",")),
            release.status.state.as_str().to_owned(),
            or_dash(crate::release_plan::reword(&details, &[AppliedRelease::new(group, release)])),
        ]);
    }
    table
}
