//! The tables of `smr ps`, which keep the columns from before `smrctl` existed.

use jiff::Timestamp;
use smr_model::ReplicaStatus;
use smr_wire::{GitopsObjectState, GitopsView};

use super::{
    CellColour, Table,
    gitops_tables::{revision, short_commit, state_colour},
    tables::{engine_state, or_dash, ports, replica_colour, smr_state},
};

/// Builds the table of `smr ps`, with one row per replica.
pub fn legacy_replica_table(replicas: &[ReplicaStatus], now: Timestamp) -> Table {
    let mut table = Table::new(["NODE", "RESOURCE", "PORTS", "DEPS", "ENGINE STATE", "SMR STATE"]);
    for replica in replicas {
        table.row([
            (replica.node.clone(), CellColour::Plain),
            (replica.key.to_string(), CellColour::Plain),
            (ports(replica), CellColour::Plain),
            (or_dash(replica.dependencies.join(" ")), CellColour::Plain),
            (engine_state(replica), CellColour::Plain),
            (smr_state(replica, now), replica_colour(replica)),
        ]);
    }
    table
}

/// Builds the table of `smr ps gitops`.
pub fn legacy_gitops_table(list: &[GitopsView]) -> Table {
    let header = ["RESOURCE", "REPOSITORY", "REVISION", "SYNCED", "AUTO", "STATE", "STATUS"];
    let mut table = Table::new(header);
    for view in list {
        let status = &view.status;
        let commit = short_commit(status.commit.as_ref(), "Not pulled");
        let is_same = |state| matches!(state, GitopsObjectState::Synced | GitopsObjectState::Kept);
        let is_synced =
            status.synced.is_some() && status.objects.iter().all(|object| is_same(object.state));
        let synced =
            short_commit(status.synced.as_ref().map(|synced| &synced.commit), "Never synced");
        let plain = [
            view.key.to_string(),
            format!("{} ({commit})", view.repository),
            revision(view),
            synced,
            view.automatic_sync.to_string(),
            if is_synced { "InSync" } else { "Drifted" }.to_owned(),
        ];
        let cells = plain.into_iter().map(|cell| (cell, CellColour::Plain));
        table.row(cells.chain([(status.state.as_str().to_owned(), state_colour(status.state))]));
    }
    table
}
