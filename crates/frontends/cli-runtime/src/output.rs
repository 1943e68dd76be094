//! Output formatting. All printing goes through this module.

mod age;
mod cluster_tables;
mod gitops_state;
mod gitops_tables;
mod legacy_tables;
mod printer;
mod qr;
mod table;
mod tables;

pub use age::age;
pub use cluster_tables::{
    certificate_table, copy_table, history_table, member_table, node_table, rollout_table,
    token_table, user_table, volume_table,
};
pub use gitops_state::gitops_state;
pub use gitops_tables::{definitions_table, gitops_table, repositories_table, syncs_table};
pub use legacy_tables::{legacy_gitops_table, legacy_replica_table};
pub use printer::Printer;
pub use qr::qr_code;
pub use table::{CellColour, Table};
pub use tables::{
    image_table, object_table, project_table, reason_lines, replica_table, sort_replicas,
    unavailable_node_notes,
};

use std::{collections::BTreeMap, fmt::Write as _, io::Write as _};

/// Formats a map as `a=b,c=d`.
pub fn pairs(map: &BTreeMap<String, String>) -> String {
    let mut text = String::new();
    for (key, value) in map {
        let comma = if text.is_empty() { "" } else { "," };
        let _ = write!(text, "{comma}{key}={value}");
    }
    text
}

/// Prints text to standard error with its control characters escaped, also before the settings exist.
pub fn write_stderr(text: &str) {
    let mut err = std::io::stderr().lock();
    let _ = err.write_all(printer::escape_controls(text).as_bytes()).and_then(|()| err.flush());
}

/// Wraps a line between words if standard error is a terminal. Further lines get `indent` spaces.
pub fn wrap_for_stderr(text: &str, indent: usize) -> String {
    match rustix::termios::tcgetwinsize(std::io::stderr()) {
        Ok(size) if size.ws_col > 0 => printer::fill(text, indent, size.ws_col.into()),
        _ => text.to_owned(),
    }
}
