//! Refuses malformed cron expressions, unless their object already has them.
//!
//! Earlier releases accepted them, so they are in files and repositories that must still apply. Validation
//! does not know what is stored, and therefore lets them pass.

use smr_model::{Definition, Spec, spec::Schedule};
use smr_wire::Warning;

use crate::{Error, Replacement};

/// Returns a warning for each malformed expression that stays.
pub(crate) fn check_schedules(changes: &[Replacement<'_>]) -> Result<Vec<Warning>, Error> {
    let mut warnings = Vec::new();

    for Replacement { wanted, stored } in changes {
        for (path, schedule) in cron_fields(wanted) {
            let Some(correction) = schedule.correction() else { continue };
            let (key, cron) = (wanted.key(), schedule.cron.escape_debug());

            let known = stored.map(cron_fields).unwrap_or_default();
            if known.iter().all(|(_, it)| it.cron != schedule.cron) {
                let message = format!("the schedule `{cron}` is malformed or ambiguous");
                let hint = format!("write `{correction}`, if that is what you mean");
                return Err(Error::invalid(&key, path, message, hint));
            }
            let message = format!(
                "`{key}`: the schedule `{cron}` is malformed or ambiguous, and keeps running as \
                 `{correction}`; write that instead"
            );
            warnings.push(Warning { message });
        }
    }
    Ok(warnings)
}

fn cron_fields(definition: &Definition) -> Vec<(String, Schedule)> {
    match &definition.spec {
        Spec::Containers(spec, _) => spec.cron_fields(),
        _ => Vec::new(),
    }
}
