//! Removal of `gitops` objects. This also removes everything synced from the repository, which
//! users may not expect.

use std::io::{self, IsTerminal as _};

use smr_cli_runtime::{error::Error, prompt, settings::Settings};
use smr_client::Client;
use smr_model::{Kind, ObjectKey};
use smr_wire::PRUNE_LABEL;

use super::super::{DONE, Outcome, gitops::owned_objects};

/// Maximum number of objects listed before the confirmation prompt.
const MAX_LISTED: usize = 20;

/// Returns the objects that are removed with these `gitops` objects, also through nested ones.
pub(super) async fn pruned_with(
    client: &Client,
    applications: &[ObjectKey],
) -> Result<Vec<ObjectKey>, Error> {
    let (mut pruned, mut owners) = (Vec::new(), applications.to_vec());
    while !owners.is_empty() {
        let owned = owned_objects(client, &owners, None).await?.into_iter();
        let owned = owned.filter(|it| it.definition["meta"]["labels"][PRUNE_LABEL] != "false");
        let keys = owned.map(|it| it.key).filter(|key| key.kind != Kind::Volume);
        // A repository can contain its own `gitops` object.
        let new: Vec<ObjectKey> =
            keys.filter(|key| !pruned.contains(key) && !applications.contains(key)).collect();
        owners = new.iter().filter(|key| key.kind == Kind::Gitops).cloned().collect();
        pruned.extend(new);
    }
    Ok(pruned)
}

/// Lists the objects that would also be removed and asks for confirmation. Does nothing without a
/// terminal.
pub(super) async fn confirm_removal(
    settings: &Settings,
    applications: &[ObjectKey],
) -> Result<(), Error> {
    if applications.is_empty() || !io::stdin().is_terminal() {
        return Ok(());
    }
    let pruned = pruned_with(&settings.client()?, applications).await?;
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
