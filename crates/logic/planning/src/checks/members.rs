//! Warns at an apply where the members of a set would not get what they need.

use std::collections::BTreeMap;

use smr_model::{DataLayout, Definition, ServiceKey, Spec, spec::ContainersSpec};
use smr_wire::Warning;

use crate::{Error, Planner};

/// Two services that look alike are usually independent, and could not form a majority anyway.
const MIN_LOOKALIKES: usize = 3;

type Service<'a> = (&'a Definition, &'a ContainersSpec);

impl Planner<'_> {
    pub(crate) fn member_warnings(
        &self,
        definitions: &[Definition],
    ) -> Result<Vec<Warning>, Error> {
        let mut sets = BTreeMap::<ServiceKey, Vec<Service<'_>>>::new();
        let mut same_image = BTreeMap::<(&str, &str), Vec<Service<'_>>>::new();
        for definition in definitions {
            let Definition { meta, spec: Spec::Containers(spec, _), .. } = definition else {
                continue;
            };
            let services = match spec.member_set(&meta.name) {
                Some(set) => sets.entry(ServiceKey::new(&meta.group, set)).or_default(),
                None if spec.volumes.is_empty() => continue,
                None => same_image.entry((&meta.group, &spec.image)).or_default(),
            };
            services.push((definition, spec));
        }

        let mut messages = Vec::new();
        for (set, services) in &sets {
            if services.iter().any(|(it, _)| self.is_changed(it)) {
                messages.extend(self.too_few_nodes(set, services)?);
                messages.extend(unchecked(set, services));
                for service in services {
                    messages.extend(self.surplus_primary(service)?);
                }
            }
        }
        for services in same_image.values().filter(|it| it.len() >= MIN_LOOKALIKES) {
            messages.extend(self.lookalikes(services));
        }
        Ok(messages.into_iter().map(|message| Warning { message }).collect())
    }

    fn is_changed(&self, definition: &Definition) -> bool {
        let stored = self.stored_object(&definition.key()).ok().flatten();
        stored.is_none_or(|it| it.definition.spec != definition.spec)
    }

    fn too_few_nodes(
        &self,
        set: &ServiceKey,
        services: &[Service<'_>],
    ) -> Result<Option<String>, Error> {
        let mut nodes = std::collections::BTreeSet::new();
        for (definition, _) in services {
            nodes.extend(self.allowed_nodes(definition)?);
        }
        let (count, nodes) = (member_count(services), nodes.len());
        if count <= nodes {
            return Ok(None);
        }

        let must_wait = |(_, spec): &Service<'_>| {
            spec.has_one_member_per_node() && spec.replica_count() as usize > nodes
        };
        let result = if services.iter().any(must_wait) {
            "the others wait for a node, because two on one node would write to the same volume"
        } else {
            "some share a node, and are lost together if it fails"
        };
        let ServiceKey { group, name } = set;
        Ok(Some(format!(
            "`{group}/{name}` has {count} members, and nodes for only {nodes} of them: {result}; add nodes"
        )))
    }

    /// A scale removes the highest numbers, whatever their role.
    fn surplus_primary(&self, (definition, spec): &Service<'_>) -> Result<Option<String>, Error> {
        let (meta, count) = (&definition.meta, spec.replica_count());
        let (_, views) = self.replica_views(Some(&meta.group), Some(&meta.name))?;
        let primary = views.iter().map(|it| &it.status).find(|it| {
            count > 0 && it.key.index > count && it.role.is_some_and(|role| role.is_primary())
        });
        Ok(primary.map(|it| {
            format!(
                "this removes the primary, `{}`, so clients wait for an election; a switchover beforehand \
                 avoids that",
                it.key
            )
        }))
    }

    /// Speaks once, when the services are created.
    fn lookalikes(&self, services: &[Service<'_>]) -> Option<String> {
        let layouts: Vec<DataLayout> = services.iter().map(|(_, it)| DataLayout::new(it)).collect();
        let first = layouts.iter().position(DataLayout::has_data)?;
        let alike = services.iter().zip(&layouts).enumerate().filter(|(index, (_, layout))| {
            *index == first || layouts[first].looks_like_member_with(layout)
        });
        let alike: Vec<&Definition> = alike.map(|(_, ((definition, _), _))| *definition).collect();

        let is_new = |it: &&Definition| self.stored_object(&it.key()).is_ok_and(|it| it.is_none());
        if alike.len() < MIN_LOOKALIKES || !alike.iter().any(is_new) {
            return None;
        }
        let [one, other, ..] = alike[..] else { return None };
        Some(format!(
            "`{}`, `{}` and {} more look like members of one cluster; if they are, give each `x-members: {{set: NAME}}`, \
             so that their names are their own addresses instead of virtual IPs, and a drain stops only one at a time",
            one.meta.name,
            other.meta.name,
            alike.len() - 2
        ))
    }
}

fn member_count(services: &[Service<'_>]) -> usize {
    services.iter().map(|(_, spec)| spec.replica_count() as usize).sum()
}

fn unchecked(ServiceKey { group, name }: &ServiceKey, services: &[Service<'_>]) -> Option<String> {
    let lacks_check = services.iter().any(|(_, spec)| spec.readiness.is_empty());
    (lacks_check && member_count(services) > 1).then(|| {
        format!(
            "unless its image has a health check, a member of `{group}/{name}` counts as back 5 s after its start, and the \
             next one may then be stopped; add a `healthcheck` that passes once it has rejoined"
        )
    })
}
