//! Keeps a Compose project from changing the objects of another project, of a stack or of
//! `docker compose`.
//!
//! `my_shop` and `my-shop` are two projects, but both have the group `my-shop`. The name of the one
//! that came first is stored, and the other is refused while any of its objects exists.

use std::collections::BTreeSet;

use smr_keyspace::{PROJECT_NAMES, ProjectName};
use smr_model::{
    Definition, Deployment, Kind, Spec,
    annotations::{DOCKER_REQUEST, SWARM_ID},
    docker_names, project_group,
};

use crate::{Error, Planner};

/// Returns whether a Swarm stack has deployed it.
pub fn is_from_stack(definition: &Definition) -> bool {
    definition.meta.annotations.contains_key(SWARM_ID)
}

/// Returns the stack or Compose project `name`, if a Docker client created the object for it.
pub fn deployment_named(definition: &Definition, name: &str) -> Option<Deployment> {
    // Most requests need not be parsed.
    definition.meta.annotations.get(DOCKER_REQUEST).filter(|it| it.contains(name))?;
    Deployment::from_definition(definition).filter(|it| it.name() == name)
}

/// Returns the project that a network or volume is named after. Older versions stored no name.
fn named_after(definition: &Definition) -> Option<&str> {
    let project = match &definition.spec {
        Spec::Network(_) => definition.meta.name.strip_suffix("_default"),
        Spec::Volume(it) => it.engine_name.strip_suffix(&definition.meta.name)?.strip_suffix('_'),
        _ => None,
    };
    project.filter(|it| project_group(it) == definition.meta.group)
}

/// Returns the project that the `stored` objects of a group are named after, preferring `name`, whose
/// definitions are `own`.
fn holder_by_names<'a>(
    name: &str,
    own: &[&Definition],
    stored: &[&'a Definition],
) -> Option<&'a str> {
    // What the project has itself may carry another name on purpose.
    let is_own = |it: &Definition| {
        own.iter().any(|own| own.key() == it.key() && named_after(own) == named_after(it))
    };
    let holders = stored.iter().copied().filter_map(|it| Some((named_after(it)?, is_own(it))));
    let holders = holders.filter(|(holder, is_own)| *holder == name || !is_own);
    holders.map(|(holder, _)| holder).max_by_key(|holder| *holder == name)
}

/// Returns the stack or project of a Docker client that the project `name` would interfere with.
///
/// A new project must not join a stack: the stack lists and removes its whole group. With the name of a
/// stack or of `docker compose`, it would write to their volumes.
fn other_deployment<'a>(
    name: &str,
    group: &str,
    own: &[&Definition],
    stored: &[&Definition],
    mut all: impl Iterator<Item = &'a Definition>,
) -> Option<Deployment> {
    let is_wanted = |it: &Definition| own.iter().any(|own| own.key() == it.key());
    let is_new = group != docker_names::GROUP
        && !stored.iter().any(|it| it.kind() == Kind::Containers && !is_from_stack(it));
    let deployment_of = |it: &Definition| {
        let is_neighbor = is_new && it.kind() == Kind::Containers && it.meta.group == group;
        if is_from_stack(it) && (is_wanted(it) || is_neighbor) {
            let imported = || Deployment::Stack(group.to_owned());
            return Some(Deployment::from_definition(it).unwrap_or_else(imported));
        }
        is_new.then(|| deployment_named(it, name)).flatten()
    };
    all.find_map(deployment_of)
}

impl Planner<'_> {
    /// Refuses a project whose group or objects belong to another deployment. Returns the row that gives
    /// each project its group.
    pub fn claim_groups(
        &self,
        names: &[String],
        definitions: &[&Definition],
    ) -> Result<Vec<(String, ProjectName)>, Error> {
        let mut claims: Vec<(String, ProjectName)> = Vec::new();
        for name in names.iter().map(String::as_str) {
            let group = project_group(name);
            let own: Vec<_> =
                definitions.iter().copied().filter(|it| it.meta.group == group).collect();
            let Some(first) = own.last().map(|it| it.key()) else { continue };

            let all = self.stored_objects()?.objects;
            let all = all.iter().map(|it| &it.definition);
            let stored: Vec<_> = all.clone().filter(|it| it.meta.group == group).collect();
            let known = self.row(&PROJECT_NAMES.key(&group))?.unwrap_or_default();
            let existing = stored.iter().map(|it| it.key());
            let mut objects: BTreeSet<_> =
                existing.filter(|it| known.objects.contains(it)).collect();

            let holder = if let Some((_, earlier)) = claims.iter().find(|(it, _)| *it == group) {
                Some(earlier.name.as_str())
            } else if !objects.is_empty() {
                Some(known.name.as_str())
            } else {
                holder_by_names(name, &own, &stored)
            };
            if let Some(holder) = holder.filter(|it| *it != name) {
                let message = format!(
                    "the project `{name}` needs the group `{group}`, which the project `{holder}` has"
                );
                let hint = format!(
                    "give it another name with `-p` or `name:`, or use `-p {holder}` if you mean that project"
                );
                return Err(Error::invalid(&first, "meta.group", message, hint));
            }

            if let Some(other) = other_deployment(name, &group, &own, &stored, all) {
                let hint = "for a second project, choose another name with `-p` or `name:`";
                return Err(Error::invalid(&first, "meta.group", other.to_string(), hint));
            }

            objects.extend(own.iter().map(|it| it.key()));
            claims.retain(|(claimed, _)| *claimed != group);
            let origins = known.origins;
            claims.push((group, ProjectName { name: name.to_owned(), objects, origins }));
        }
        Ok(claims)
    }
}
