//! The schedules of a service: `x-schedule`, `x-jobs`, `x-backup`, `x-standby`, `x-auto-update`, and their labels.

use serde_json::json;
use smr_jobs::schedules_in_labels;

use super::{Converter, project_data::is_off, routes::yaml};
use crate::{document::Map, location::Located, service::Service};

const WATCHTOWER_LABEL: &str = "com.centurylinklabs.watchtower.enable";

impl Converter<'_> {
    /// The extensions take precedence over labels. They are validated with the definition.
    pub(super) fn schedules(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
        let at = deployed.or(service.labels.as_ref()).map_or(&service.location, |it| &it.location);
        let labels = service.labels.iter().chain(deployed).flat_map(|it| it.0.with_values());
        let found = schedules_in_labels(labels.map(|(name, label)| (name, label.value)));
        let found = found.unwrap_or_else(|message| {
            self.error(name, "labels", at, &message, "");
            Default::default()
        });
        for message in &found.warnings {
            self.warning(name, "labels", at, message, "");
        }
        // Whoever controls the tag would run code in the cluster, so this is never inferred.
        let mut own = service.labels.iter().flat_map(|it| it.0.with_values());
        if service.x_auto_update.is_none()
            && own.any(|(name, label)| name == WATCHTOWER_LABEL && label.value == "true")
        {
            let message = format!("`{WATCHTOWER_LABEL}` has no effect");
            self.warning(
                name,
                "labels",
                at,
                &message,
                "`x-auto-update` updates the image on a schedule",
            );
        }

        let jobs = (!found.jobs.is_empty()).then(|| json!(found.jobs));
        let (backup, standby) =
            (self.heirs.backup(name, service), self.heirs.standby(name, service));
        for (field, written, labelled) in [
            ("schedule", &service.x_schedule, found.schedule.map(|it| json!(it))),
            ("jobs", &service.x_jobs, jobs),
            ("backup", &backup, found.backup.map(|it| json!(it))),
            ("standby", &standby, found.standby.map(|it| json!(it))),
            ("autoUpdate", &service.x_auto_update, None),
        ] {
            match (written, labelled) {
                (Some(written), _)
                    if matches!(field, "backup" | "standby" | "autoUpdate") && is_off(written) => {}
                (Some(written), _) => spec.put(field, yaml(&written.0), &written.location),
                (None, Some(labelled)) => spec.put(field, yaml(&labelled), at),
                (None, None) => {}
            }
        }
    }
}
