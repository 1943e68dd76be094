//! Keeps two applications apart whose directories have the same name, such as `deploy`.
//!
//! Both are one project to the cluster, so the second would replace the first and start on its volumes.
//! Another origin alone proves nothing, because a pipeline may unpack the same files anywhere. It is
//! refused only if it also lacks a host, a port, a service or an image of the project.

use std::collections::BTreeSet;

use smr_keyspace::{PROJECT_NAMES, ProjectName, RELEASES};
use smr_model::{
    Definition, Kind, ProjectRelease, Spec, full_image_name, published_ports, spec::ContainersSpec,
};
use smr_wire::ErrorDetail;

use crate::{ComposeInput, Error, Planner};

/// The number of origins that a project keeps: its first one, and the latest.
const KEPT_ORIGINS: usize = 8;

impl Planner<'_> {
    /// Refuses to remove a project's objects by the file of another application, which is named after
    /// its directory `origin`. Equal files prove nothing here: a removal takes everything.
    pub fn check_removal_origin(
        &self,
        group: &str,
        origin: &str,
        with_volumes: bool,
        all: &[&Definition],
    ) -> Result<(), Error> {
        let Some(project) = self.row(&PROJECT_NAMES.key(group))? else { return Ok(()) };
        let Some(first) = project.origins.first() else { return Ok(()) };
        if origin.is_empty() || project.origins.iter().any(|it| it == origin) {
            return Ok(());
        }

        let reason = if with_volumes {
            "`--volumes` would delete the project's data".to_owned()
        } else if is_remote(origin) && project.origins.iter().any(|it| is_remote(it)) {
            "is another repository or another directory in it".to_owned()
        } else {
            let release = self.row(&RELEASES.key(group))?;
            let stored = self.own_services(&project, &ComposeInput::default(), release.as_ref());
            let Some(missing) = first_missing(&stored, all) else { return Ok(()) };
            format!("lacks {missing}")
        };
        let (name, flag) = (&project.name, if with_volumes { " --volumes" } else { "" });
        let hint = format!(
            "if you mean that project, run `smrctl remove {name}{flag}`, or add `-p {name}`"
        );
        Err(other_application(name, first, origin, &reason, hint))
    }

    /// Adds the origin of an apply to its project, or refuses it. `release` is the project's last one.
    pub(crate) fn admit_origin(
        &self,
        project: &mut ProjectName,
        compose: &ComposeInput,
        release: Option<&ProjectRelease>,
        all: &[&Definition],
    ) -> Result<(), Error> {
        let origin = &compose.origin;
        if origin.is_empty() || !compose.is_whole_project || project.origins.contains(origin) {
            return Ok(());
        }

        let stored = self.own_services(project, compose, release);
        let missing = first_missing(&stored, all);

        if compose.is_name_derived
            && let Some(first) = project.origins.first()
            && let Some(missing) = &missing
        {
            let name = &project.name;
            let hint = format!(
                "give another application its own name with `name:` or `-p`; if it is the same one, add \
                 `-p {name}`"
            );
            return Err(other_application(name, first, origin, &format!("lacks {missing}"), hint));
        }

        // What was removed or replaced on purpose has no claim to the name any more.
        if stored.is_empty() || missing.is_some() {
            project.origins.clear();
        }
        if project.origins.is_empty() || compose.is_name_derived {
            project.origins.push(origin.clone());
        }
        if project.origins.len() > KEPT_ORIGINS {
            project.origins.remove(1);
        }
        Ok(())
    }

    /// Returns the stored services that the project's own file would have.
    fn own_services(
        &self,
        project: &ProjectName,
        compose: &ComposeInput,
        release: Option<&ProjectRelease>,
    ) -> Vec<Definition> {
        // Steps, inactive services and earlier orphans are missing from the project's own file too.
        let services = project.objects.iter().filter(|key| {
            key.kind == Kind::Containers
                && !compose.inactive.contains(&key.name)
                && release.is_none_or(|it| it.services.contains_key(&key.name))
        });
        let stored = services.filter_map(|key| self.stored_object(key).ok().flatten());
        stored.map(|it| it.definition).filter(|it| it.step_of().is_none()).collect()
    }
}

/// Returns whether an origin is a repository on a server. The others are absolute paths.
fn is_remote(origin: &str) -> bool {
    !origin.starts_with(['/', '\\'])
}

fn other_application(name: &str, first: &str, origin: &str, reason: &str, hint: String) -> Error {
    let message = format!(
        "the project `{name}` comes from `{first}`; `{origin}` has that name only because of its \
         directory, and {reason}"
    );
    let detail = ErrorDetail { message, hint: Some(hint), ..ErrorDetail::default() };
    Error::Invalid { details: vec![detail] }
}

fn containers(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) => Some(spec),
        _ => None,
    }
}

/// Describes a host, a published port, a service or an image's repository that is `stored` and not `wanted`.
fn first_missing(stored: &[Definition], wanted: &[&Definition]) -> Option<String> {
    let old: Vec<&ContainersSpec> = stored.iter().filter_map(containers).collect();
    let new: Vec<&ContainersSpec> = wanted.iter().copied().filter_map(containers).collect();

    let hosts: BTreeSet<&String> =
        new.iter().flat_map(|it| &it.routes).map(|it| &it.host).collect();
    if let Some(route) = old.iter().flat_map(|it| &it.routes).find(|it| !hosts.contains(&it.host)) {
        return Some(format!("its host `{}`", route.host));
    }

    let ports = |specs: &[&ContainersSpec]| -> BTreeSet<_> {
        let bindings = specs.iter().flat_map(|it| published_ports(&it.ports));
        bindings.filter_map(|it| Some((it.host?, it.protocol))).collect()
    };
    let (before, after) = (ports(&old), ports(&new));
    if let Some((port, _)) = before.difference(&after).next() {
        return Some(format!("its port `{port}`"));
    }

    let keys: BTreeSet<_> = wanted.iter().map(|it| it.key()).collect();
    if let Some(service) = stored.iter().find(|it| !keys.contains(&it.key())) {
        return Some(format!("its service `{}`", service.meta.name));
    }

    let images: BTreeSet<_> = new.iter().map(|it| full_image_name(&it.image)).collect();
    let service = old.iter().find(|it| !images.contains(&full_image_name(&it.image)))?;
    Some(format!("its image `{}`", service.image))
}
