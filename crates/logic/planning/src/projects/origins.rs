//! Keeps two applications apart whose directories have the same name, such as `deploy`.
//!
//! Both are one project to the cluster, so the second would replace the first and start on its volumes.
//! Another origin alone proves nothing, because a pipeline may unpack the same files anywhere. It is
//! refused only if it also lacks a host, a port, a service or an image of the project.

use std::collections::BTreeSet;

use smr_keyspace::{PROJECT_NAMES, ProjectName, RELEASES};
use smr_model::{
    Definition, Kind, ProjectOrigin, ProjectRelease, Spec, full_image_name, project_group,
    published_ports, spec::ContainersSpec,
};
use smr_wire::ErrorDetail;

use crate::{Error, Planner};

/// The number of origins that a project keeps: its first one, and the latest.
const KEPT_ORIGINS: usize = 8;

impl Planner<'_> {
    /// Refuses to remove a project's objects by the files of another application. Equal files prove
    /// nothing here: a removal takes everything.
    pub fn check_removal_origin(
        &self,
        origin: &ProjectOrigin,
        with_volumes: bool,
        all: &[&Definition],
    ) -> Result<(), Error> {
        let group = project_group(&origin.project);
        let Some(project) = self.row(&PROJECT_NAMES.key(&group))? else { return Ok(()) };
        // Without a record, this may be the project's own directory. Only its data is worth a doubt.
        let is_recorded = !project.origins.is_empty();
        if !origin.is_name_derived
            || origin.is_among(&project.origins)
            || !(is_recorded || with_volumes)
        {
            return Ok(());
        }

        let reason = if with_volumes && is_recorded {
            "`--volumes` would delete the project's data".to_owned()
        } else if is_remote(&origin.place) && project.origins.iter().any(|it| is_remote(it)) {
            "is another repository or another directory in it".to_owned()
        } else {
            let release = self.row(&RELEASES.key(&group))?;
            let stored = self.own_services(&project, origin, release.as_ref());
            let Some(missing) = first_missing(&stored, &of_project(all, origin)) else {
                return Ok(());
            };
            format!("lacks {missing}")
        };
        let (name, flag) = (&project.name, if with_volumes { " --volumes" } else { "" });
        let hint = format!(
            "if you mean that project, run `smrctl remove {name}{flag}`, or add `-p {name}`"
        );
        Err(other_application(&project, origin, &reason, hint))
    }

    /// Adds the origin of an apply to its project, or refuses it. `release` is the project's last one.
    pub(crate) fn admit_origin(
        &self,
        project: &mut ProjectName,
        origin: &ProjectOrigin,
        release: Option<&ProjectRelease>,
        all: &[&Definition],
    ) -> Result<(), Error> {
        if origin.is_among(&project.origins) {
            return Ok(());
        }

        let stored = self.own_services(project, origin, release);
        let missing = first_missing(&stored, &of_project(all, origin));

        if origin.is_name_derived
            && !project.origins.is_empty()
            && let Some(missing) = &missing
        {
            let hint = format!(
                "give another application its own name with `name:` or `-p`; if it is the same one, add \
                 `-p {}`",
                project.name
            );
            return Err(other_application(project, origin, &format!("lacks {missing}"), hint));
        }

        // What was removed or replaced on purpose has no claim to the name any more.
        if stored.is_empty() || missing.is_some() {
            project.origins.clear();
        }
        if project.origins.is_empty() || (origin.is_name_derived && !origin.place.is_empty()) {
            project.origins.push(origin.place.clone());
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
        origin: &ProjectOrigin,
        release: Option<&ProjectRelease>,
    ) -> Vec<Definition> {
        // Steps, inactive services and earlier orphans are missing from the project's own file too.
        let services = project.objects.iter().filter(|key| {
            key.kind == Kind::Containers
                && !origin.inactive.contains(&key.name)
                && release.is_none_or(|it| it.services.contains_key(&key.name))
        });
        let stored = services.filter_map(|key| self.stored_object(key).ok().flatten());
        stored.map(|it| it.definition).filter(|it| it.step_of().is_none()).collect()
    }
}

/// Leaves out the other projects of a request, whose images and hosts say nothing about this one.
fn of_project<'a>(all: &[&'a Definition], origin: &ProjectOrigin) -> Vec<&'a Definition> {
    let group = project_group(&origin.project);
    all.iter().copied().filter(|it| it.meta.group == group).collect()
}

/// Returns whether a place is in a repository on a server. The others are absolute paths and URLs.
fn is_remote(place: &str) -> bool {
    !place.is_empty() && !place.starts_with(['/', '\\']) && !place.contains("://")
}

fn other_application(
    project: &ProjectName,
    origin: &ProjectOrigin,
    reason: &str,
    hint: String,
) -> Error {
    let name = &project.name;
    let known = match project.origins.iter().find(|it| !it.is_empty()) {
        Some(first) => format!("the project `{name}` comes from `{first}`"),
        None => format!("the project `{name}` exists, and its origin is unknown"),
    };
    let source = match origin.place.as_str() {
        "" => "this source".to_owned(),
        place => format!("`{place}`"),
    };

    let message = format!("{known}; {source} has that name only by default, and {reason}");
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
