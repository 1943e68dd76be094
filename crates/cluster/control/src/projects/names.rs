//! Keeps a Compose project from changing the objects of another project or of a stack.
//!
//! `my_shop` and `my-shop` are two projects, but both have the group `my-shop`. The name of the one
//! that came first is stored, and the other is refused while any of its objects exists.

use std::collections::BTreeSet;

use smr_keyspace::{PROJECT_NAMES, PROJECTS, ProjectName};
use smr_model::{
    Definition, Kind, Spec,
    annotations::{DOCKER_REQUEST, SWARM_ID},
    docker_names,
};

use crate::{Control, Error, documents::Documents};

fn group_of(project: &str) -> String {
    project.replace('_', "-").trim_matches('-').to_owned()
}

fn is_from_stack(definition: &Definition) -> bool {
    definition.meta.annotations.contains_key(SWARM_ID)
}

fn is_service_of_stack(definition: &Definition, stack: &str) -> bool {
    let request = definition.meta.annotations.get(DOCKER_REQUEST);
    let request = request.and_then(|it| serde_json::from_str::<serde_json::Value>(it).ok());
    request.is_some_and(|it| it["Labels"]["com.docker.stack.namespace"] == stack)
}

/// Returns the project that a network or volume is named after. Older versions stored no name.
fn named_after(definition: &Definition) -> Option<&str> {
    let project = match &definition.spec {
        Spec::Network(_) => definition.meta.name.strip_suffix("_default"),
        Spec::Volume(it) => it.engine_name.strip_suffix(&definition.meta.name)?.strip_suffix('_'),
        _ => None,
    };
    project.filter(|it| group_of(it) == definition.meta.group)
}

impl Control {
    /// Rejects Compose projects whose group belongs to another project or to a stack, and unless
    /// `dry_run` records that it is theirs. `names` is separated by commas.
    pub async fn claim_projects(
        &self,
        names: &str,
        definitions: &[&Definition],
        dry_run: bool,
    ) -> Result<(), Error> {
        let mut claims: Vec<(String, ProjectName)> = Vec::new();
        for name in names.split(',').filter(|it| !it.is_empty()) {
            let group = group_of(name);
            let own: Vec<_> = definitions.iter().filter(|it| it.meta.group == group).collect();
            let Some(first) = own.last().map(|it| it.key()) else { continue };
            self.barrier().await?;
            let all = self.objects().await?.objects;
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
                // What the project has itself may carry another name on purpose.
                let is_own = |it: &Definition| {
                    own.iter()
                        .any(|own| own.key() == it.key() && named_after(own) == named_after(it))
                };
                let holders = stored.iter().filter_map(|it| Some((named_after(it)?, is_own(it))));
                let holders = holders.filter(|(holder, is_own)| *holder == name || !is_own);
                holders.map(|(holder, _)| holder).max_by_key(|holder| *holder == name)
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
            // A new project must not join a stack either: the stack lists and removes its whole
            // group, and with the same name they would write to the same volumes.
            let is_wanted = |it: &Definition| own.iter().any(|own| own.key() == it.key());
            let is_new = group != docker_names::GROUP && !stored.iter().any(|it| is_wanted(it));
            let is_neighbor = |it: &Definition| {
                it.kind() == Kind::Containers
                    && (it.meta.group == group || is_service_of_stack(it, name))
            };
            let mut of_stacks = all.filter(|it| is_from_stack(it));
            if let Some(other) = of_stacks.find(|it| is_wanted(it) || (is_new && is_neighbor(it))) {
                let message =
                    format!("belongs to a Docker stack or service, not to the project `{name}`");
                let hint = "give the project another name with `-p` or `name:`, or first run `docker stack rm`, \
                    which keeps the volumes";
                return Err(Error::invalid(&other.key(), "meta.group", message, hint));
            }
            objects.extend(own.iter().map(|it| it.key()));
            claims.push((group, ProjectName { name: name.to_owned(), objects }));
        }
        for (group, holder) in claims.into_iter().filter(|_| !dry_run) {
            let key = PROJECT_NAMES.key(group);
            if self.row(&key)?.as_ref() != Some(&holder) {
                self.write(vec![key.put(&holder)]).await?;
            }
        }
        Ok(())
    }

    /// Rejects the removal of the documents of Compose projects that do not have their group.
    pub async fn check_project_removal(
        &self,
        names: &str,
        body: &str,
        source: &str,
    ) -> Result<(), Error> {
        if names.is_empty() {
            return Ok(());
        }
        let definitions = Documents::read_encrypted(body, source)?.definitions;
        self.claim_projects(names, &definitions.iter().collect::<Vec<_>>(), true).await
    }

    /// Returns the name of the Compose project that has services in the group that a project of this
    /// name would have, from the local copy.
    pub async fn project_in(&self, name: &str) -> Result<Option<String>, Error> {
        let group = &group_of(name);
        let holder = self.row(&PROJECT_NAMES.key(group))?.unwrap_or_default();
        let listed = self.row(&PROJECTS.key(group))?.unwrap_or_default();
        for key in holder.objects.union(&listed).filter(|it| it.kind == Kind::Containers) {
            if self.object(key).await?.is_some_and(|it| !is_from_stack(&it.definition)) {
                let name = if holder.name.is_empty() { group } else { &holder.name };
                return Ok(Some(name.to_owned()));
            }
        }
        Ok(None)
    }
}
