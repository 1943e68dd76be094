//! The question before a change that is hard to undo.

use std::io::IsTerminal as _;

use smr_cli_runtime::{
    error::Error,
    settings::{Settings, stderr_is_terminal},
};

/// Names the cluster and asks on a terminal, unless `--yes` was given.
pub(crate) fn confirm(
    settings: &Settings,
    is_confirmed: bool,
    question: &str,
) -> Result<(), Error> {
    if is_confirmed || !std::io::stdin().is_terminal() || !stderr_is_terminal() {
        return Ok(());
    }
    settings.name_context();
    smr_cli_runtime::prompt::confirm(settings.printer, question)
}
