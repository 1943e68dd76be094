//! GitOps tables, built as pure functions of the data and the current time.

use jiff::Timestamp;
use smr_wire::{GitCommit, GitopsObjectState, GitopsState, GitopsSync, GitopsView};

use super::{CellColour, Table, age, tables::or_dash};

pub(super) fn state_colour(state: GitopsState) -> CellColour {
    match state {
        GitopsState::InSync => CellColour::Good,
        GitopsState::GitInvalid | GitopsState::DefinitionsInvalid => CellColour::Bad,
        _ => CellColour::Busy,
    }
}

pub(super) fn short_commit(commit: Option<&GitCommit>, fallback: &str) -> String {
    commit.map_or_else(|| fallback.to_owned(), |commit| commit.short().to_owned())
}

/// Returns the tracked revision.
pub(super) fn revision(view: &GitopsView) -> String {
    let followed = if view.revision.is_empty() { &view.status.branch } else { &view.revision };
    or_dash(followed.clone())
}

/// Builds the table of `gitops` and `ps gitops`.
pub fn gitops_table(list: &[GitopsView], wide: bool, now: Timestamp) -> Table {
    let mut header = vec!["RESOURCE", "REVISION", "SYNCED", "AUTO SYNC", "STATUS"];
    if wide {
        header.extend(["READY", "AGE", "COMMIT", "MESSAGE"]);
    }
    let mut table = Table::new(header);
    for view in list {
        let synced = view.status.synced.as_ref().map(|synced| &synced.commit);
        let mut cells = vec![
            (view.key.to_string(), CellColour::Plain),
            (revision(view), CellColour::Plain),
            (short_commit(synced, "Never synced"), CellColour::Plain),
            (view.automatic_sync.to_string(), CellColour::Plain),
            (view.status.state.as_str().to_owned(), state_colour(view.status.state)),
        ];
        if wide {
            let reason = view.status.reason.as_ref().map(|reason| reason.message.clone());
            let plain = [
                format!("{}/{}", view.ready, view.replicas),
                age(view.status.since, now),
                short_commit(view.status.commit.as_ref(), "Not pulled"),
                or_dash(reason.unwrap_or_default()),
            ];
            cells.extend(plain.into_iter().map(|cell| (cell, CellColour::Plain)));
        }
        table.row(cells);
    }
    table
}

/// Builds the table of `gitops repositories`.
pub fn repositories_table(list: &[GitopsView]) -> Table {
    let mut table = Table::new(["RESOURCE", "REPOSITORY", "COMMIT", "REVISION"]);
    for view in list {
        table.row([
            (view.key.to_string(), CellColour::Plain),
            (view.repository.clone(), CellColour::Plain),
            (short_commit(view.status.commit.as_ref(), "Not pulled"), CellColour::Plain),
            (revision(view), CellColour::Plain),
        ]);
    }
    table
}

/// Builds the table of `gitops definitions`.
pub fn definitions_table(view: &GitopsView, wide: bool, now: Timestamp) -> Table {
    let mut header = vec!["RESOURCE", "DEFINITIONS", "DRIFTED", "LAST SYNC"];
    if wide {
        header.extend(["FILE", "MESSAGE"]);
    }
    let mut table = Table::new(header);
    let synced = view.status.synced.as_ref();
    let last = synced.map_or_else(|| "never".to_owned(), |synced| age(synced.time, now));
    for object in &view.status.objects {
        let is_same = matches!(object.state, GitopsObjectState::Synced | GitopsObjectState::Kept);
        let is_same = is_same && synced.is_some();
        let (label, colour) = match object.state {
            GitopsObjectState::NotOwner => ("NotOwner", CellColour::Bad),
            _ if is_same => ("InSync", CellColour::Good),
            _ => ("Drifted", CellColour::Busy),
        };
        let mut cells = vec![
            (view.key.to_string(), CellColour::Plain),
            (object.key.to_string(), CellColour::Plain),
            (label.to_owned(), colour),
            (last.clone(), CellColour::Plain),
        ];
        if wide {
            cells.push((or_dash(object.file.clone()), CellColour::Plain));
            cells.push((or_dash(object.message.clone()), CellColour::Plain));
        }
        table.row(cells);
    }
    table
}

/// Builds the table of `gitops history`.
pub fn syncs_table(syncs: &[GitopsSync], now: Timestamp) -> Table {
    let mut table = Table::new(["COMMIT", "AGE", "BY", "CREATED", "CHANGED", "REMOVED", "SUBJECT"]);
    for sync in syncs {
        table.plain_row([
            sync.commit.short().to_owned(),
            age(sync.time, now),
            or_dash(sync.by.clone()),
            sync.created.to_string(),
            sync.changed.to_string(),
            sync.removed.to_string(),
            or_dash(sync.commit.subject.clone()),
        ]);
    }
    table
}
