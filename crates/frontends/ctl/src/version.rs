//! `version` and `health`.

use serde::Serialize;
use smr_cli_runtime::{
    args::{Output, VersionArgs},
    error::Error,
    output::{CellColour, Table},
    settings::Settings,
};
use smr_wire::{Health, Version, version_label};

use super::{DONE, Outcome};

#[derive(Serialize)]
struct Versions {
    client: &'static str,
    #[serde(rename = "clientCommit", skip_serializing_if = "Option::is_none")]
    commit: Option<&'static str>,
    server: Option<Version>,
}

/// Prints the client version, and the node's version if it is reachable.
pub(crate) async fn run(settings: &Settings, args: VersionArgs) -> Outcome {
    let own = smr_wire::program_version();
    let commit = smr_wire::program_commit();
    let (server, missing) = match args.client {
        true => (None, None),
        false => match server(settings).await {
            Ok(version) => (Some(version), None),
            Err(err) => (None, Some(err)),
        },
    };
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&Versions { client: own, commit, server })?,
        Output::Yaml => printer.yaml(&Versions { client: own, commit, server })?,
        // Scripts read this line, and so does a node that is given this binary.
        Output::Table | Output::Name if args.client => printer.line(format_args!("v{own}"))?,
        Output::Table | Output::Wide | Output::Name => {
            printer.line(version_label(own, commit))?;
            if let Some(server) = server {
                let engine = match server.engine.as_str() {
                    "" => String::new(),
                    engine => format!(", {engine}"),
                };
                let version = version_label(&server.version, server.commit.as_deref());
                printer.line(format_args!("{version} on {}{engine}", server.node))?;
            }
            if let Some(err) = missing {
                printer.note(format_args!("note: cannot get the node's version: {err}"));
            }
        }
    }
    Ok(DONE)
}

async fn server(settings: &Settings) -> Result<Version, Error> {
    Ok(settings.client()?.version().await?)
}

/// Prints the health of the node and its components. Exits with code 1 if it is unhealthy.
pub(crate) async fn health(settings: &Settings, output: Output) -> Outcome {
    let health = settings.client()?.health().await?;
    print(settings, &health, output)?;
    crate::cluster::print_notes(settings, &health.notes);
    if passes_all(&health) { Ok(DONE) } else { Err(Error::Unhealthy) }
}

/// Returns whether the node works and no check fails, not even one that it can work with.
fn passes_all(health: &Health) -> bool {
    health.ok && health.checks.iter().all(|check| check.ok)
}

/// Prints a health report.
pub fn print(settings: &Settings, health: &Health, output: Output) -> Result<(), Error> {
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(health),
        Output::Yaml => printer.yaml(health),
        Output::Name => printer.line(if passes_all(health) { "ok" } else { "not ok" }),
        Output::Table | Output::Wide => {
            let table = table(health);
            printer.table(&table)?;
            // The end of a message says what to do.
            let truncated = table.truncated("MESSAGE");
            for check in health.checks.iter().filter(|it| !it.ok && !truncated.is_empty()) {
                printer.note(format_args!("{}: {}", check.name, check.message));
            }
            Ok(())
        }
    }
}

fn table(health: &Health) -> Table {
    let mut table = Table::new(["PART", "STATE", "MESSAGE"]);
    for check in &health.checks {
        let state = match check.ok {
            true => ("ok".to_owned(), CellColour::Good),
            false => ("not ok".to_owned(), CellColour::Bad),
        };
        table.row([
            (check.name.clone(), CellColour::Plain),
            state,
            (check.message.clone(), CellColour::Plain),
        ]);
    }
    table
}
