//! `cert rotate-ca`: CA rotation, one step or all steps at once.

use std::time::Duration;

use smr_cli_runtime::{
    args::{Output, RotateArgs, RotateStep},
    error::Error,
    output::{CellColour, Table},
    settings::Settings,
};
use smr_client::Client;
use smr_pki::Remedy;
use smr_wire::{AuthoritiesInfo, RotateAction, RotateRequest, RotationState, TrustInfo};
use tokio::time::Instant;

use crate::{DONE, Outcome, with_progress_note};

/// Poll interval for the nodes' progress, which cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `cert rotate-ca`.
pub(super) async fn run(settings: &Settings, args: &RotateArgs) -> Outcome {
    let client = settings.client()?;
    let info = match args.step {
        None => run_all_steps(settings, &client, args).await?,
        Some(RotateStep::Status) => client.authorities().await?,
        Some(RotateStep::Begin) => step(settings, &client, RotateAction::Begin, args.force).await?,
        Some(RotateStep::Switch) => {
            step(settings, &client, RotateAction::Switch, args.force).await?
        }
        Some(RotateStep::Finish) => {
            step(settings, &client, RotateAction::Finish, args.force).await?
        }
        Some(RotateStep::Cancel) => {
            step(settings, &client, RotateAction::Cancel, args.force).await?
        }
        Some(RotateStep::Routes) => {
            step(settings, &client, RotateAction::Routes, args.force).await?
        }
    };
    show(settings, &info, args.output.output)?;
    let done = match args.step {
        None | Some(RotateStep::Finish) => Remedy::CaRotation,
        Some(RotateStep::Routes) => {
            settings.printer.note(format_args!(
                "replacing {}; `smrctl get routes` shows the progress. Clients of private names need the new \
                 `smrctl cert root`. Certificates from a public CA stay valid until they expire or are revoked there",
                Remedy::RouteRotation.credential_names()
            ));
            Remedy::RouteRotation
        }
        Some(_) => return Ok(DONE),
    };
    // A node that was removed after `begin` has the new CA's key too.
    let done = if info.exposed_to.is_empty() { done } else { Remedy::Removal };
    settings.printer.note(done.remaining_note());
    Ok(DONE)
}

async fn step(
    settings: &Settings,
    client: &Client,
    action: RotateAction,
    force: bool,
) -> Result<AuthoritiesInfo, Error> {
    let request = RotateRequest { action, force };
    Ok(with_progress_note(settings, "rotating the CA", client.rotate(&request)).await?)
}

/// Runs all remaining steps, waiting for the nodes between them.
async fn run_all_steps(
    settings: &Settings,
    client: &Client,
    args: &RotateArgs,
) -> Result<AuthoritiesInfo, Error> {
    let note = |text: &str| settings.printer.note(text);
    let mut info = client.authorities().await?;
    if info.state == RotationState::Stable {
        note("creating a new CA");
        info = step(settings, client, RotateAction::Begin, args.force).await?;
    }
    if info.state == RotationState::Begun {
        note("waiting for every node to trust the new CA");
        wait(settings, client, args, |node| node.current, "trusted by every node").await?;
        note("switching signing to the new CA");
        step(settings, client, RotateAction::Switch, args.force).await?;
    }
    note("waiting for every node to get a certificate from the new CA");
    let renewed = |node: &TrustInfo| node.renewed;
    info = wait(settings, client, args, renewed, "in use by every node").await?;
    if !info.old_users.is_empty() && !args.force {
        // The caller is one of these users, and finishing would lock them out.
        return Err(Error::UsersOnOldCa { users: info.old_users });
    }
    note("removing trust in the old CA");
    step(settings, client, RotateAction::Finish, args.force).await
}

/// Waits until `done` holds for every node. With `--force`, nodes that are down are skipped.
async fn wait(
    settings: &Settings,
    client: &Client,
    args: &RotateArgs,
    done: impl Fn(&TrustInfo) -> bool,
    what: &str,
) -> Result<AuthoritiesInfo, Error> {
    let deadline = Instant::now() + args.timeout.0;
    let mut reported = Vec::new();
    loop {
        let info = client.authorities().await?;
        let pending = pending_nodes(&info, args.force, &done);
        if pending.is_empty() {
            return Ok(info);
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(Error::CaRotationTimeout {
                what: what.to_owned(),
                seconds: args.timeout.0.as_secs(),
                nodes: pending,
            });
        }
        if reported != pending {
            settings.printer.note(format_args!("waiting for {}", pending.join(", ")));
            reported = pending;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the nodes that have not completed the step.
fn pending_nodes(
    info: &AuthoritiesInfo,
    force: bool,
    done: impl Fn(&TrustInfo) -> bool,
) -> Vec<String> {
    let pending = info.nodes.iter().filter(|node| !done(node) && (node.ready || !force));
    let names = pending.map(|node| match node.ready {
        true => node.name.clone(),
        false => format!("{} (down)", node.name),
    });
    names.collect()
}

fn show(settings: &Settings, info: &AuthoritiesInfo, output: Output) -> Result<(), Error> {
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(info),
        Output::Yaml => printer.yaml(info),
        Output::Name => printer.lines(info.authorities.iter().map(|found| &found.fingerprint)),
        Output::Table | Output::Wide => {
            printer.lines(summary(info))?;
            printer.line("")?;
            printer.table(&table(info))
        }
    }
}

fn summary(info: &AuthoritiesInfo) -> Vec<String> {
    let state = match info.state {
        RotationState::Stable => "no rotation in progress",
        RotationState::Begun => "begun: the old CA signs, both are trusted",
        RotationState::Switched => "switched: the new CA signs, both are trusted",
    };
    let mut lines = vec![state.to_owned()];
    for authority in &info.authorities {
        let short_id: String = authority.fingerprint.chars().take(16).collect();
        let expiry = authority.not_after.map(|end| format!(", until {end:.0}")).unwrap_or_default();
        let signs = if authority.signs { "signs" } else { "is trusted" };
        lines.push(format!("authority {short_id} {signs}{expiry}"));
    }
    if !info.old_users.is_empty() {
        let users = info.old_users.join(", ");
        lines.push(format!("users with certificates from another CA: {users}"));
    }
    if !info.exposed_to.is_empty() {
        let nodes = info.exposed_to.join(", ");
        lines.push(format!(
            "removed or restricted nodes that had the key of the signing CA: {nodes}"
        ));
    }
    lines
}

fn table(info: &AuthoritiesInfo) -> Table {
    let mut table = Table::new(["NODE", "ID", "ANSWERS", "TRUSTS", "CERTIFICATE"]);
    let cell = |good: bool, yes: &str, no: &str| match good {
        true => (yes.to_owned(), CellColour::Good),
        false => (no.to_owned(), CellColour::Busy),
    };
    for node in &info.nodes {
        table.row([
            (node.name.clone(), CellColour::Plain),
            (node.node.to_string(), CellColour::Plain),
            cell(node.ready, "yes", "no"),
            cell(node.current, "all", "not yet"),
            cell(node.renewed, "renewed", "old"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_nodes_are_skipped_only_with_force() {
        let node = |name: &str, ready, renewed| TrustInfo {
            node: 1,
            name: name.to_owned(),
            ready,
            current: true,
            renewed,
        };
        let nodes = vec![node("a", true, true), node("b", true, false), node("c", false, false)];
        let info = AuthoritiesInfo { nodes, ..AuthoritiesInfo::default() };
        assert_eq!(pending_nodes(&info, false, |node| node.renewed), ["b", "c (down)"]);
        assert_eq!(pending_nodes(&info, true, |node| node.renewed), ["b"]);
        assert!(pending_nodes(&info, false, |node| node.current).is_empty());
        assert!(table(&info).render(false).contains("c     1   no       all     old"));
    }
}
