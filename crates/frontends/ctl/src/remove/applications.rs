//! Removal of `gitops` objects. This also removes everything synced from the repository, which
//! users may not expect.

use std::io::{self, IsTerminal as _};

use serde_json::Value;
use smr_cli_runtime::{error::Error, prompt, settings::Settings};
use smr_model::{Kind, ObjectKey};
use smr_wire::{ObjectQuery, PRUNE_LABEL};

use super::super::{DONE, Outcome};

/// Maximum number of objects listed before the confirmation prompt.
const MAX_LISTED: usize = 20;

/// Lists the objects that would also be removed and asks for confirmation. Does nothing without a
/// terminal.
pub(super) async fn confirm_removal(
    settings: &Settings,
    applications: &[ObjectKey],
) -> Result<(), Error> {
    if applications.is_empty() || !io::stdin().is_terminal() {
        return Ok(());
    }
    let client = settings.client()?;
    let objects = client.objects(&ObjectQuery::default()).await?.items;
    let is_owner = |owner: &Value, key: &ObjectKey| {
        owner["kind"] == key.kind.as_str()
            && owner["group"] == *key.group
            && owner["name"] == *key.name
    };
    let pruned = objects.iter().filter(|object| {
        let meta = &object.definition["meta"];
        let is_owned = applications.iter().any(|key| is_owner(&meta["owner"], key));
        is_owned && meta["labels"][PRUNE_LABEL] != "false" && object.key.kind != Kind::Volume
    });
    let pruned: Vec<String> = pruned.map(|object| object.key.to_string()).collect();
    if pruned.is_empty() {
        return Ok(());
    }
    let printer = settings.printer;
    printer.note(format_args!("These objects will also be removed and their containers stopped:"));
    for key in pruned.iter().take(MAX_LISTED) {
        printer.note(format_args!("  {key}"));
    }
    if pruned.len() > MAX_LISTED {
        printer.note(format_args!("  and {} more", pruned.len() - MAX_LISTED));
    }
    printer.note(format_args!("Use `--keep` to stop syncing but leave them running."));
    prompt::confirm(printer, "Remove the application?")
}

/// Removes `gitops` objects but keeps the objects synced from their repositories.
pub(super) async fn release(settings: &Settings, applications: &[ObjectKey]) -> Outcome {
    let client = settings.client()?;
    for key in applications {
        client.release_gitops(&key.group, &key.name).await?;
        settings
            .printer
            .line(format_args!("{key}: removed; the objects from its repository were kept"))?;
    }
    Ok(DONE)
}
