//! Shows what an apply takes away, and asks before it does.

use smr_cli_runtime::{error::Error, prompt, settings::Settings};
use smr_wire::{ApplyResponse, Code};

/// Prints the losses to standard error.
pub(super) fn print(settings: &Settings, response: &ApplyResponse) {
    for loss in &response.losses {
        settings.printer.note(format_args!(
            "loss: {}",
            crate::release_plan::reword(&loss.message, &response.releases)
        ));
    }
}

/// Asks if the dry run takes anything away. Returns what limits the apply to that.
pub(super) fn confirm(settings: &Settings, preview: &ApplyResponse) -> Result<String, Error> {
    print(settings, preview);
    for other in &preview.displaced {
        settings.printer.note(format_args!(
            "loss: `{other}` publishes the same port, and loses its clients on some nodes"
        ));
    }

    if !preview.losses.is_empty() || !preview.displaced.is_empty() {
        settings.name_context();
        prompt::confirm(settings.printer, "Apply anyway?")?;
    }
    Ok(preview.confirmation.clone())
}

/// Returns whether an apply may have been refused because the cluster has changed since the question.
pub(super) fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Client(smr_client::Error::Api(error)) if error.code == Code::Conflict)
}
