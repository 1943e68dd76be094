//! Fields that have no effect in a cluster. They are errors if ignoring them would lose data or
//! weaken security.

use super::Converter;
use crate::{
    place::{At, Place},
    service::Service,
};

/// A field name with its location, message and hint.
type Said<'a> = (&'static str, Option<&'a Place>, &'static str, &'static str);

pub(super) fn at<T>(field: Option<&At<T>>) -> Option<&Place> {
    field.map(|it| &it.place)
}

impl Converter<'_> {
    pub(super) fn unsupported(&mut self, name: &str, service: &At<Service>) {
        let real_time = "real-time scheduling is not set";
        let warnings: [Said<'_>; 18] = [
            (
                "annotations",
                at(service.annotations.as_ref()),
                "annotations are not set",
                "write `labels`",
            ),
            ("blkio_config", at(service.blkio_config.as_ref()), "disks are not limited", ""),
            ("cpu_count", at(service.cpu_count.as_ref()), "is for Windows", "write `cpus`"),
            ("cpu_percent", at(service.cpu_percent.as_ref()), "is for Windows", "write `cpus`"),
            ("cpu_rt_period", at(service.cpu_rt_period.as_ref()), real_time, ""),
            ("cpu_rt_runtime", at(service.cpu_rt_runtime.as_ref()), real_time, ""),
            ("credential_spec", at(service.credential_spec.as_ref()), "is for Windows", ""),
            (
                "develop",
                at(service.develop.as_ref()),
                "is for `docker compose watch`",
                "apply again after a change",
            ),
            (
                "external_links",
                at(service.external_links.as_ref()),
                "containers of others are not linked",
                "put both on one network, and use the name",
            ),
            ("isolation", at(service.isolation.as_ref()), "is for Windows", ""),
            (
                "mac_address",
                at(service.mac_address.as_ref()),
                "addresses are given by the cluster",
                "",
            ),
            ("mem_swappiness", at(service.mem_swappiness.as_ref()), "is not set", ""),
            (
                "oom_kill_disable",
                at(service.oom_kill_disable.as_ref()),
                "is not set",
                "write `oom_score_adj`",
            ),
            (
                "post_start",
                at(service.post_start.as_ref()),
                "is not run",
                "begin the command of the service with it",
            ),
            (
                "pre_stop",
                at(service.pre_stop.as_ref()),
                "is not run",
                "react to the stop signal instead",
            ),
            (
                "pull_refresh_after",
                at(service.pull_refresh_after.as_ref()),
                "has no effect",
                "`smrctl restart --pull` looks for a newer image",
            ),
            ("storage_opt", at(service.storage_opt.as_ref()), "is not set", ""),
            (
                "use_api_socket",
                at(service.use_api_socket.as_ref()),
                "is not set",
                "mount `/var/run/docker.sock`",
            ),
        ];
        for (field, place, message, hint) in warnings {
            if let Some(place) = place {
                self.warning(name, field, place, message, hint);
            }
        }
        let job = "make a service of it, and wait for it with `condition: service_completed_successfully`";
        let refused: [Said<'_>; 3] = [
            (
                "pre_start",
                at(service.pre_start.as_ref()),
                "is not run before the service starts",
                job,
            ),
            (
                "provider",
                at(service.provider.as_ref()),
                "programs of others are not run",
                "name an `image`",
            ),
            (
                "models",
                at(service.models.as_ref()),
                "models are not run",
                "run one as a service of its own",
            ),
        ];
        for (field, place, message, hint) in refused {
            if let Some(place) = place {
                self.error(name, field, place, message, hint);
            }
        }
    }
}
