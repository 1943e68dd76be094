//! Refuses labels that seem meant for smr, but are misspelt or stand where it does not read them.

use smr_model::{NamePlace, unread_label};

use crate::{collection::Labels, location::Located, model::Project, report::Report};

pub(super) fn check(project: &Project, report: &mut Report) {
    let mut check = |section: &str, name: &str, labels: Option<&Located<Labels>>, place| {
        for (key, label) in labels.into_iter().flat_map(|it| it.0.with_values()) {
            if let Some(message) = unread_label(key, place) {
                report.error(&label.location, &format!("{section}.{name}.labels"), &message, "");
            }
        }
    };

    for (name, service) in &project.services.entries {
        let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
        check("services", name, deployed, NamePlace::Service);
        check("services", name, service.labels.as_ref(), NamePlace::Service);
    }
    for (name, network) in &project.networks.entries {
        check("networks", name, network.labels.as_ref(), NamePlace::Network);
    }
    for (name, volume) in &project.volumes.entries {
        check("volumes", name, volume.labels.as_ref(), NamePlace::Volume);
    }
    for (section, files) in [("configs", &project.configs), ("secrets", &project.secrets)] {
        for (name, file) in &files.entries {
            check(section, name, file.labels.as_ref(), NamePlace::File);
        }
    }
}
