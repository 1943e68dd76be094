//! `x-members` and its labels.

use serde_json::json;
use smr_model::members_in_labels;

use super::{Converter, project_data::is_off, routes::yaml};
use crate::{document::Map, location::Located, service::Service};

impl Converter<'_> {
    /// The extension takes precedence over labels. It is validated with the definition.
    pub(super) fn members(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        if let Some(written) = &service.x_members {
            if !is_off(&written.0) {
                spec.put("members", yaml(&written.0.0), &written.location);
            }
            return;
        }

        let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
        let at = deployed.or(service.labels.as_ref()).map_or(&service.location, |it| &it.location);
        match members_in_labels(labels(service)) {
            Ok(Some(members)) => spec.put("members", yaml(&json!(members)), at),
            Ok(None) => {}
            Err(message) => self.error(name, "labels", at, &message, ""),
        }
    }
}

/// Returns whether the replicas of a service are members.
pub(super) fn has_members(service: &Service) -> bool {
    match &service.x_members {
        Some(written) => !is_off(&written.0),
        None => members_in_labels(labels(service)).is_ok_and(|it| it.is_some()),
    }
}

fn labels(service: &Service) -> impl Iterator<Item = (&str, &str)> {
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    let labels = service.labels.iter().chain(deployed).flat_map(|it| it.0.with_values());
    labels.map(|(name, label)| (name, label.value))
}
