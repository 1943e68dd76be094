//! Fields that have no effect in a cluster. They are errors if ignoring them would lose data or
//! weaken security.

use super::Converter;
use crate::{
    location::{Located, SourceLocation},
    service::Service,
};

/// A field name with its location, message and hint.
type UnsupportedField<'a> = (&'static str, Option<&'a SourceLocation>, &'static str, &'static str);

pub(super) fn location_of<T>(field: Option<&Located<T>>) -> Option<&SourceLocation> {
    field.map(|it| &it.location)
}

impl Converter<'_> {
    pub(super) fn unsupported(&mut self, name: &str, service: &Located<Service>) {
        let real_time = "real-time scheduling is not supported";
        let warnings: [UnsupportedField<'_>; 19] = [
            (
                "x-pre_deploy",
                location_of(service.x_pre_deploy.as_ref()),
                "does not run",
                "write it as `pre_start: [{command: ...}]`",
            ),
            (
                "annotations",
                location_of(service.annotations.as_ref()),
                "annotations are not supported",
                "use `labels`",
            ),
            (
                "blkio_config",
                location_of(service.blkio_config.as_ref()),
                "block I/O limits are not supported",
                "",
            ),
            (
                "cpu_count",
                location_of(service.cpu_count.as_ref()),
                "applies only to Windows",
                "use `cpus`",
            ),
            (
                "cpu_percent",
                location_of(service.cpu_percent.as_ref()),
                "applies only to Windows",
                "use `cpus`",
            ),
            ("cpu_rt_period", location_of(service.cpu_rt_period.as_ref()), real_time, ""),
            ("cpu_rt_runtime", location_of(service.cpu_rt_runtime.as_ref()), real_time, ""),
            (
                "credential_spec",
                location_of(service.credential_spec.as_ref()),
                "applies only to Windows",
                "",
            ),
            (
                "develop",
                location_of(service.develop.as_ref()),
                "applies only to `docker compose watch`",
                "apply again after a change",
            ),
            (
                "external_links",
                location_of(service.external_links.as_ref()),
                "links to external containers are not supported",
                "connect both to the same network and use the container name",
            ),
            ("isolation", location_of(service.isolation.as_ref()), "applies only to Windows", ""),
            (
                "mac_address",
                location_of(service.mac_address.as_ref()),
                "the cluster assigns addresses",
                "",
            ),
            (
                "mem_swappiness",
                location_of(service.mem_swappiness.as_ref()),
                "is not supported",
                "",
            ),
            (
                "oom_kill_disable",
                location_of(service.oom_kill_disable.as_ref()),
                "is not supported",
                "use `oom_score_adj`",
            ),
            (
                "post_start",
                location_of(service.post_start.as_ref()),
                "is not supported",
                "run it at the start of the service's command",
            ),
            (
                "pre_stop",
                location_of(service.pre_stop.as_ref()),
                "is not supported",
                "handle the stop signal instead",
            ),
            (
                "pull_refresh_after",
                location_of(service.pull_refresh_after.as_ref()),
                "has no effect",
                "`smrctl restart --pull` checks for a newer image",
            ),
            ("storage_opt", location_of(service.storage_opt.as_ref()), "is not supported", ""),
            (
                "use_api_socket",
                location_of(service.use_api_socket.as_ref()),
                "is not supported",
                "mount `/var/run/docker.sock`",
            ),
        ];
        for (field, location, message, hint) in warnings {
            if let Some(location) = location {
                self.warning(name, field, location, message, hint);
            }
        }
        let errors: [UnsupportedField<'_>; 2] = [
            (
                "provider",
                location_of(service.provider.as_ref()),
                "external providers are not supported",
                "specify an `image`",
            ),
            (
                "models",
                location_of(service.models.as_ref()),
                "models are not supported",
                "run the model as a separate service",
            ),
        ];
        for (field, location, message, hint) in errors {
            if let Some(location) = location {
                self.error(name, field, location, message, hint);
            }
        }
    }
}
