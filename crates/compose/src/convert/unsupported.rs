//! Fields that have no effect in a cluster. They are errors if ignoring them would lose data or
//! weaken security.

use super::Converter;
use crate::{
    place::{Located, SourceLocation},
    service::Service,
};

/// A field name with its location, message and hint.
type UnsupportedField<'a> = (&'static str, Option<&'a SourceLocation>, &'static str, &'static str);

pub(super) fn at<T>(field: Option<&Located<T>>) -> Option<&SourceLocation> {
    field.map(|it| &it.place)
}

impl Converter<'_> {
    pub(super) fn unsupported(&mut self, name: &str, service: &Located<Service>) {
        let real_time = "real-time scheduling is not supported";
        let warnings: [UnsupportedField<'_>; 18] = [
            (
                "annotations",
                at(service.annotations.as_ref()),
                "annotations are not supported",
                "use `labels`",
            ),
            (
                "blkio_config",
                at(service.blkio_config.as_ref()),
                "block I/O limits are not supported",
                "",
            ),
            ("cpu_count", at(service.cpu_count.as_ref()), "applies only to Windows", "use `cpus`"),
            (
                "cpu_percent",
                at(service.cpu_percent.as_ref()),
                "applies only to Windows",
                "use `cpus`",
            ),
            ("cpu_rt_period", at(service.cpu_rt_period.as_ref()), real_time, ""),
            ("cpu_rt_runtime", at(service.cpu_rt_runtime.as_ref()), real_time, ""),
            (
                "credential_spec",
                at(service.credential_spec.as_ref()),
                "applies only to Windows",
                "",
            ),
            (
                "develop",
                at(service.develop.as_ref()),
                "applies only to `docker compose watch`",
                "apply again after a change",
            ),
            (
                "external_links",
                at(service.external_links.as_ref()),
                "links to external containers are not supported",
                "connect both to the same network and use the container name",
            ),
            ("isolation", at(service.isolation.as_ref()), "applies only to Windows", ""),
            ("mac_address", at(service.mac_address.as_ref()), "the cluster assigns addresses", ""),
            ("mem_swappiness", at(service.mem_swappiness.as_ref()), "is not supported", ""),
            (
                "oom_kill_disable",
                at(service.oom_kill_disable.as_ref()),
                "is not supported",
                "use `oom_score_adj`",
            ),
            (
                "post_start",
                at(service.post_start.as_ref()),
                "is not supported",
                "run it at the start of the service's command",
            ),
            (
                "pre_stop",
                at(service.pre_stop.as_ref()),
                "is not supported",
                "handle the stop signal instead",
            ),
            (
                "pull_refresh_after",
                at(service.pull_refresh_after.as_ref()),
                "has no effect",
                "`smrctl restart --pull` checks for a newer image",
            ),
            ("storage_opt", at(service.storage_opt.as_ref()), "is not supported", ""),
            (
                "use_api_socket",
                at(service.use_api_socket.as_ref()),
                "is not supported",
                "mount `/var/run/docker.sock`",
            ),
        ];
        for (field, location, message, hint) in warnings {
            if let Some(location) = location {
                self.warning(name, field, location, message, hint);
            }
        }
        let job_hint = "run it as a separate service and wait for it with `condition: service_completed_successfully`";
        let errors: [UnsupportedField<'_>; 3] = [
            ("pre_start", at(service.pre_start.as_ref()), "is not supported", job_hint),
            (
                "provider",
                at(service.provider.as_ref()),
                "external providers are not supported",
                "specify an `image`",
            ),
            (
                "models",
                at(service.models.as_ref()),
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
