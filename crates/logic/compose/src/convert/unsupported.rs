//! Fields that a cluster does not obey.
//!
//! One is refused if ignoring it can give a wrong result, a loss or a leak, unless `ignore` of the
//! `x-smr` beside it lists the field. The others get a warning.

use super::Converter;
use crate::{
    collection::RawValue,
    location::{Located, SourceLocation},
    report::Report,
    service::Service,
};

/// A field name with its location, message and hint.
type UnsupportedField<'a> = (&'static str, Option<&'a SourceLocation>, &'static str, &'static str);

/// The `x-smr` of a service, network, config or secret.
pub(super) type Settings<'a> = Option<&'a Located<RawValue>>;

pub(super) fn location_of<T>(field: Option<&Located<T>>) -> Option<&SourceLocation> {
    field.map(|it| &it.location)
}

/// Returns whether the user has accepted that a field has no effect.
pub(super) fn is_ignored(settings: Settings<'_>, field: &str) -> bool {
    let ignored = settings.and_then(|it| it.0["ignore"].as_array());
    ignored.is_some_and(|names| names.iter().any(|name| name == field))
}

/// A field that is an error unless it is [ignored](is_ignored).
pub(super) struct Refusal<'a> {
    /// The path of what has the `x-smr`, such as `services.web`.
    pub(super) owner: &'a str,
    /// The path of the field below that.
    pub(super) path: &'a str,
    /// Its name in `ignore`.
    pub(super) name: &'a str,
    pub(super) at: &'a SourceLocation,
}

impl Refusal<'_> {
    pub(super) fn report(
        &self,
        report: &mut Report,
        settings: Settings<'_>,
        message: &str,
        remedy: &str,
    ) {
        let Self { owner, path, name, at } = self;
        if !is_ignored(settings, name) {
            let hint =
                format!("{remedy}; or accept this with `x-smr: {{ignore: [{name}]}}` in `{owner}`");
            report.error(at, &format!("{owner}.{path}"), message, &hint);
        }
    }
}

impl Converter<'_> {
    /// Refuses a field of a service. The last part of `path` is its name in `ignore`.
    pub(super) fn refuse(
        &mut self,
        service: &str,
        path: &str,
        at: &SourceLocation,
        message: &str,
        remedy: &str,
    ) {
        // A step has the fields of its service, which is refused first.
        if self.step_owners.contains_key(service) {
            return;
        }

        let settings = self.project.services.get(service).and_then(|it| it.x_smr.as_ref());
        let name = path.rsplit('.').next().unwrap_or(path);
        let refusal = Refusal { owner: &format!("services.{service}"), path, name, at };
        refusal.report(self.report, settings, message, remedy);
    }

    pub(super) fn unsupported(&mut self, name: &str, service: &Located<Service>) {
        for (field, location, message, hint) in harmless_fields(service) {
            if let Some(location) = location.filter(|_| !is_ignored(service.x_smr.as_ref(), field))
            {
                self.warning(name, field, location, message, hint);
            }
        }
        for (field, location, message, remedy) in refused_fields(service) {
            if let Some(location) = location {
                self.refuse(name, field, location, message, remedy);
            }
        }
        self.external_links(name, service);

        // Such a service has no image, so there is nothing to run without the field.
        if let Some(provider) = &service.provider {
            let message = "external providers are not supported";
            self.error(name, "provider", &provider.location, message, "specify an `image`");
        }
    }

    /// A link adds nothing to the name of a container on a shared network, unless it has an alias.
    fn external_links(&mut self, name: &str, service: &Service) {
        for link in service.external_links.iter().flat_map(|it| &it.0) {
            let (target, alias) = link.split_once(':').unwrap_or((link, link));

            if alias == target && service.network_mode.is_none() {
                let message =
                    format!("has no effect: `{target}` is found only on a shared network");
                self.warning(name, "external_links", &link.location, &message, "");
            } else {
                let message =
                    format!("the name `{alias}` would not lead to the container `{target}`");
                let remedy =
                    "connect both to one network, and give that container the name in `aliases`";
                self.refuse(name, "external_links", &link.location, &message, remedy);
            }
        }
    }

    /// Refuses the drivers of configs and secrets, without which a service gets other content.
    pub(super) fn unsupported_files(&mut self) {
        for (kind, files) in
            [("configs", &self.project.configs), ("secrets", &self.project.secrets)]
        {
            for (key, file) in &files.entries {
                let drivers = [
                    (
                        "driver",
                        &file.driver,
                        "drivers are not supported",
                        "use `file` or `environment`",
                    ),
                    (
                        "template_driver",
                        &file.template_driver,
                        "the service would get the template itself",
                        "render the file before you apply it",
                    ),
                ];

                for (name, driver, message, remedy) in drivers {
                    let Some(driver) = driver else { continue };
                    let (owner, at) = (&format!("{kind}.{key}"), &driver.location);
                    let refusal = Refusal { owner, path: name, name, at };
                    refusal.report(self.report, file.x_smr.as_ref(), message, remedy);
                }
            }
        }
    }
}

/// Returns the fields that `docker compose up` ignores on Linux too, and one that only delays a pull.
fn harmless_fields(service: &Service) -> [UnsupportedField<'_>; 6] {
    let windows = "applies only to Windows";
    [
        ("cpu_count", location_of(service.cpu_count.as_ref()), windows, "use `cpus`"),
        ("cpu_percent", location_of(service.cpu_percent.as_ref()), windows, "use `cpus`"),
        ("credential_spec", location_of(service.credential_spec.as_ref()), windows, ""),
        (
            "develop",
            location_of(service.develop.as_ref()),
            "applies only to `docker compose watch`",
            "apply again after a change",
        ),
        ("isolation", location_of(service.isolation.as_ref()), windows, ""),
        (
            "pull_refresh_after",
            location_of(service.pull_refresh_after.as_ref()),
            "has no effect",
            "`x-auto-update` updates the image on a schedule",
        ),
    ]
}

fn refused_fields(service: &Service) -> [UnsupportedField<'_>; 4] {
    let resources = service.deploy.as_ref().and_then(|it| it.resources.as_ref());
    let generic = resources.and_then(|it| it.reservations.as_ref()?.generic_resources.as_ref());
    let generic = generic.filter(|it| it.0.as_array().is_none_or(|list| !list.is_empty()));
    [
        (
            "x-pre_deploy",
            location_of(service.x_pre_deploy.as_ref()),
            "would not run",
            "write it as `pre_start: [{command: ...}]`",
        ),
        (
            "use_api_socket",
            location_of(service.use_api_socket.as_ref().filter(|it| it.value)),
            "the service would get neither the socket nor your registry logins",
            "mount `/var/run/docker.sock`",
        ),
        (
            "deploy.resources.reservations.generic_resources",
            location_of(generic),
            "the service would run without them",
            "request GPUs with `gpus`, and select other hardware with `deploy.placement.constraints`",
        ),
        (
            "models",
            location_of(service.models.as_ref()),
            "models are not supported",
            "run the model as a separate service",
        ),
    ]
}
