//! Short names without the domain, such as `app`, `app.shop` and `tasks.app`, whose meaning depends
//! on the querying container.
//!
//! Programs with their own resolver, such as nginx, ignore the container's search domains. The
//! server therefore identifies the container by the query's source address and resolves the name
//! for it.

use std::{
    collections::{BTreeMap, HashMap},
    net::Ipv4Addr,
    sync::Arc,
};

use super::{
    NameLookup, SVC_LABEL, Zone,
    records::{Node, Records},
};
use crate::name::{self, MAX_NAME_LEN, NameError};

/// The prefix label that selects an object's running replicas instead of its virtual address.
const TASKS_LABEL: &[u8] = b"\x05tasks";

/// The group under which network aliases are indexed. No group of containers has an underscore.
pub(super) const ALIAS_GROUP: &[u8] = b"\x06_alias";

/// The group of the containers of `docker run`.
const DOCKER_GROUP: &[u8] = b"\x06docker";

/// Part of a name in wire form, without the root label.
type Labels = Box<[u8]>;

/// A querying container: its group and networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientContainer {
    group: Labels,
    networks: Box<[Labels]>,
    /// Names that only this container has for others, each with the other's name.
    links: Vec<(Labels, Labels)>,
    /// Names that lead only this container to itself.
    own_names: Option<(Vec<Labels>, OwnAddress)>,
}

/// A container's address, with its record.
#[derive(Debug, Clone)]
struct OwnAddress(Ipv4Addr, Arc<Node>);

impl PartialEq for OwnAddress {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for OwnAddress {}

/// A name or alias of an object, with its group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectName {
    pub(super) name: Labels,
    pub(super) group: Labels,
}

impl ClientContainer {
    /// Creates a container in a group. If it shares several networks with an object, the first one
    /// on which the object has an address is used.
    pub fn new<'n>(
        group: &str,
        networks: impl IntoIterator<Item = &'n str>,
    ) -> Result<Self, NameError> {
        let labels = |text: &str| name::labels(text).map(Vec::into_boxed_slice);
        let networks: Result<Vec<_>, _> = networks.into_iter().map(labels).collect();
        Ok(Self {
            group: labels(group)?,
            networks: networks?.into(),
            links: Vec::new(),
            own_names: None,
        })
    }

    /// Returns whether `NETWORK` or `GROUP.NETWORK` begins one of the container's search domains.
    ///
    /// Those are fixed when it is created, and `docker network connect` changes its networks later.
    /// A container of `docker run` may therefore search the domains of any network.
    fn searches(&self, scope: &[u8]) -> bool {
        let is_own = |group: &[u8]| group.is_empty() || *group == *self.group;
        let mut groups = self.networks.iter().filter_map(|it| scope.strip_suffix(&**it));
        let is_docker_run = *self.group == *DOCKER_GROUP && !scope.is_empty();
        groups.any(is_own) || (is_docker_run && split_last(scope).is_none_or(|it| is_own(it.0)))
    }

    /// Answers the container's queries for these short names with its own address.
    #[must_use]
    pub fn with_own_names(self, names: &[String], address: Ipv4Addr) -> Self {
        let names = names.iter().filter_map(|it| name::labels(it).ok()).map(Labels::from).collect();
        let record = Records { v4: [address].into(), ..Records::default() }.encode(0, &[0]);
        Self { own_names: Some((names, OwnAddress(address, Arc::new(record)))), ..self }
    }

    /// Adds links, each `CONTAINER:ALIAS`. Those that are not DNS names are skipped.
    #[must_use]
    pub fn with_links<'l>(mut self, links: impl IntoIterator<Item = &'l str>) -> Self {
        let labels =
            |text: &str| name::labels(text).ok().filter(|it| !it.is_empty()).map(Labels::from);
        let pairs = links.into_iter().filter_map(|link| link.split_once(':'));
        self.links.extend(pairs.filter_map(|(target, alias)| labels(alias).zip(labels(target))));
        self
    }
}

/// An index from object name to the groups that have such an object, updated part by part.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The groups with a count of parts, because objects in one group can share an alias.
    by_name: HashMap<Labels, BTreeMap<Labels, u32>>,
    parts: HashMap<Arc<str>, Vec<ObjectName>>,
    /// The largest label count of any name since the zone was built.
    max_labels: usize,
}

impl Groups {
    /// Replaces the names of `part`.
    pub(super) fn replace_part(&mut self, part: &Arc<str>, names: Vec<ObjectName>) {
        for ObjectName { name, group } in self.parts.remove(part).unwrap_or_default() {
            let Some(groups) = self.by_name.get_mut(&name) else { continue };
            if let Some(count) = groups.get_mut(&group) {
                *count -= 1;
                if *count == 0 {
                    groups.remove(&group);
                }
            }
            if groups.is_empty() {
                self.by_name.remove(&name);
            }
        }
        if names.is_empty() {
            return;
        }
        for ObjectName { name, group } in &names {
            self.max_labels = self.max_labels.max(count_labels(name));
            *self.by_name.entry(name.clone()).or_default().entry(group.clone()).or_default() += 1;
        }
        self.parts.insert(Arc::clone(part), names);
    }

    fn has(&self, name: &[u8], group: &[u8]) -> bool {
        self.by_name.get(name).is_some_and(|groups| groups.contains_key(group))
    }
}

/// The kind of addresses to look up for an object.
#[derive(Clone, Copy)]
enum Lookup {
    /// The virtual address, or the ready replicas if there is none.
    Service,
    Replicas,
}

impl Zone {
    /// Returns whether an absolute name has few enough labels to be a short name. This cheaply
    /// rules out most names.
    pub(crate) fn may_be_short(&self, name: &[u8]) -> bool {
        let max_labels = self.groups.max_labels;
        max_labels > 0 && count_labels(name) <= max_labels + 1
    }

    /// Returns whether an absolute name could refer to an object for some container.
    pub(crate) fn may_be_object(&self, name: &[u8]) -> bool {
        let Some(name) = name.strip_suffix(&[0]) else { return false };
        let is_name = |name: &[u8]| self.groups.by_name.contains_key(name);
        is_name(name)
            || split_last(name).is_some_and(|(name, group)| {
                self.groups.has(name, group) || (is_name(name) && group.contains(&b'_'))
            })
            || is_replica_name(name)
            || name.strip_prefix(TASKS_LABEL).is_some_and(is_name)
    }

    /// If a name is an object's short name under a search domain that lacks it, returns the short
    /// name and the domain's group and network.
    ///
    /// The `nslookup` of busybox asks in all search domains, and fails if any of them lacks the name.
    /// An empty answer would end musl's search, so each domain answers as the short name does.
    pub(crate) fn missed_search<'n>(&self, name: &'n [u8]) -> Option<(&'n [u8], &'n [u8])> {
        let relative = name.strip_suffix(&**self.apexes.first()?)?;
        let relative = relative.strip_suffix(SVC_LABEL.as_bytes())?;
        let relative = relative.strip_suffix(&[SVC_LABEL.len() as u8])?;
        let (label, scope) = relative.split_at_checked(1 + usize::from(*relative.first()?))?;
        let is_missed = matches!(self.find(name), NameLookup::Missing { .. })
            && self.groups.by_name.contains_key(label);
        is_missed.then_some((label, scope))
    }

    /// Resolves one of a container's own names or links, alone or in one of its search domains.
    pub(crate) fn find_link<'a>(
        &'a self,
        name: &[u8],
        client: &'a ClientContainer,
    ) -> Option<&'a Node> {
        let is_search_domain = |domain: &[u8]| {
            let scope = domain.strip_suffix(&**self.apexes.first()?)?;
            let scope =
                scope.strip_suffix(SVC_LABEL.as_bytes())?.strip_suffix(&[SVC_LABEL.len() as u8])?;
            Some(client.searches(scope))
        };
        let is_asked = |alias: &Labels| {
            name.strip_prefix(&**alias)
                .is_some_and(|rest| rest == [0] || is_search_domain(rest) == Some(true))
        };
        if let Some((_, address)) =
            client.own_names.as_ref().filter(|(names, _)| names.iter().any(is_asked))
        {
            return Some(&address.1);
        }
        let (_, target) = client.links.iter().find(|(alias, _)| is_asked(alias))?;
        self.find_object(target, ALIAS_GROUP, client, Lookup::Service)
            .filter(|it| it.has_addresses())
    }

    /// Resolves an absolute lowercase name for a container: a short name, or a
    /// [missed search](Self::missed_search) in one of its own search domains. Returns `None` if no
    /// object matches, or if objects in several other groups do.
    pub(crate) fn find_short<'a>(
        &'a self,
        name: &[u8],
        client: &'a ClientContainer,
    ) -> Option<&'a Node> {
        if let Some(node) = self.find_link(name, client) {
            return Some(node);
        }
        if let Some((label, scope)) = self.missed_search(name) {
            if !client.searches(scope) {
                return None;
            }
            return self
                .find_short(&[label, &[0]].concat(), client)
                .filter(|it| it.has_addresses());
        }
        let name = name.strip_suffix(&[0]).filter(|name| !name.is_empty())?;
        let own = self.find_object(name, &client.group, client, Lookup::Service);
        let alias = self.find_object(name, ALIAS_GROUP, client, Lookup::Service);
        // The name of a stopped container hides no object, but is not forwarded either.
        own.or(alias.filter(|node| node.has_addresses()))
            .or_else(|| self.find_elsewhere(name, client))
            .or_else(|| self.find_compose_name(name, client))
            .or(alias)
    }

    /// Resolves the names that Compose adds: `PROJECT-SERVICE-1` and `SERVICE.NETWORK`.
    fn find_compose_name(&self, name: &[u8], client: &ClientContainer) -> Option<&Node> {
        let Some((service, network)) = split_last(name) else {
            if !is_replica_name(name) {
                return None;
            }
            let replica: Vec<u8> =
                name.iter().map(|byte| if *byte == b'_' { b'-' } else { *byte }).collect();
            let mut found =
                client.networks.iter().filter_map(|network| self.node_at(&[network, &replica]));
            return found.find(|node| node.has_addresses());
        };
        // A network such as `app` must not capture that top-level domain. Those of projects have an underscore.
        let network = client.networks.iter().find(|it| ***it == *network && it.contains(&b'_'))?;
        let client = &ClientContainer { networks: [network.clone()].into(), ..client.clone() };
        self.find_object(service, &client.group, client, Lookup::Service)
            .or_else(|| self.find_in_other_group(service, client, Lookup::Service))
    }

    /// Resolves a name that is neither an object of the client's group nor a network alias.
    fn find_elsewhere(&self, name: &[u8], client: &ClientContainer) -> Option<&Node> {
        let Some((first, group)) = split_last(name) else {
            return self.find_in_other_group(name, client, Lookup::Service);
        };
        self.find_object(first, group, client, Lookup::Service).or_else(|| {
            let object = name.strip_prefix(TASKS_LABEL)?;
            if self.groups.has(TASKS_LABEL, object) {
                return None;
            }
            self.find_object(object, &client.group, client, Lookup::Replicas)
                .or_else(|| self.find_in_other_group(object, client, Lookup::Replicas))
        })
    }

    /// Returns the object with this name if exactly one other group has one on the container's
    /// networks. Dotted names are excluded: an alias such as `api.example.com` must not divert the
    /// traffic of other groups.
    fn find_in_other_group(
        &self,
        name: &[u8],
        client: &ClientContainer,
        lookup: Lookup,
    ) -> Option<&Node> {
        if split_last(name).is_some() {
            return None;
        }
        let groups = self.groups.by_name.get(name)?.keys().filter(|group| ***group != *ALIAS_GROUP);
        let mut found = groups.filter_map(|group| self.find_object(name, group, client, lookup));
        let node = found.next()?;
        found.next().is_none().then_some(node)
    }

    /// Looks up an object on the first of the container's networks where it has addresses, or else
    /// the first where it exists.
    fn find_object(
        &self,
        name: &[u8],
        group: &[u8],
        client: &ClientContainer,
        lookup: Lookup,
    ) -> Option<&Node> {
        if !self.groups.has(name, group) {
            return None;
        }
        let mut empty = None;
        for network in &client.networks {
            let node = match lookup {
                Lookup::Service => self.node_at(&[
                    name,
                    group,
                    network,
                    &[SVC_LABEL.len() as u8],
                    SVC_LABEL.as_bytes(),
                ]),
                Lookup::Replicas => self
                    .node_at(&[b"\x06_tasks", network, group, name])
                    .or_else(|| self.node_at(&[network, group, name])),
            };
            match node {
                Some(node) if node.has_addresses() => return Some(node),
                _ => empty = empty.or(node),
            }
        }
        empty
    }

    /// Returns the records at a name relative to the domain.
    fn node_at(&self, labels: &[&[u8]]) -> Option<&Node> {
        let mut path = [0; MAX_NAME_LEN];
        let mut end = 0;
        for part in labels {
            path.get_mut(end..end + part.len())?.copy_from_slice(part);
            end += part.len();
        }
        self.names.get(&path[..end])
    }
}

/// Returns whether a name has the form `GROUP-NAME-INDEX`.
fn is_replica_name(name: &[u8]) -> bool {
    split_last(name).is_none()
        && name.last().is_some_and(u8::is_ascii_digit)
        && name.iter().filter(|byte| matches!(byte, b'-' | b'_')).count() > 1
}

/// Returns the number of labels in a name, excluding the root.
fn count_labels(name: &[u8]) -> usize {
    let (mut at, mut count) = (0, 0);
    while let Some(length) = name.get(at).filter(|length| **length > 0) {
        at += 1 + usize::from(*length);
        count += 1;
    }
    count
}

/// Splits off the last label of a name. Returns `None` for a single label.
fn split_last(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    loop {
        let next = at + 1 + usize::from(*name.get(at)?);
        if next >= name.len() {
            return (at > 0).then(|| name.split_at(at));
        }
        at = next;
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Message;

    use super::*;
    use crate::{Replica, ZoneBuilder, wire::kind};

    /// Network, group and name of each object. A trailing number is the last octet of the object's
    /// address.
    const OBJECTS: [(&str, &str, &str); 9] = [
        ("cluster", "shop", "app1"),
        ("bridge", "shop", "app2"),
        ("cluster", "blog", "app3"),
        ("cluster", "blog", "db4"),
        ("cluster", "blog", "idle"),
        ("back", "wiki", "mail5"),
        ("cluster", "db", "tasks6"),
        ("cluster", "blog", "api.example.com7"),
        ("back", "blog", "cache8"),
    ];

    fn zone() -> Zone {
        let mut builder = ZoneBuilder::new("private").unwrap();
        for (network, group, object) in OBJECTS {
            let name = object.trim_end_matches(|it: char| it.is_ascii_digit());
            builder.headless(network, group, name);
            let Ok(number) = object[name.len()..].parse::<u8>() else { continue };
            builder.shared_records(&Replica {
                network,
                group,
                name,
                replica: &format!("{group}-{name}-1"),
                addresses: &[[10, 0, 0, number].into()],
                ports: &[],
                revision: "",
            });
        }
        builder.task("cluster", "blog", "idle", [10, 0, 0, 9].into());
        builder.service_address("cluster", "blog", &["db", "postgres"], [10, 9, 9, 9].into());
        builder.build()
    }

    /// Returns the addresses that a container receives for a name.
    fn said(zone: &Zone, group: &str, networks: &[&str], name: &str) -> String {
        let asker = ClientContainer::new(group, networks.iter().copied()).unwrap();
        let Some(bytes) = zone.answer_short(name, kind::A, &asker).unwrap() else {
            return "elsewhere".to_owned();
        };
        let answers = Message::from_vec(&bytes).unwrap().answers;
        answers.iter().map(|it| it.data.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_short_name_resolves_in_the_own_group_then_in_the_only_other_one() {
        let zone = zone();
        for (group, name, expected) in [
            ("shop", "app", "10.0.0.1"),
            ("blog", "app", "10.0.0.3"),
            ("wiki", "app", "elsewhere"),
            ("wiki", "app.shop", "10.0.0.1"),
            ("wiki", "APP.Blog", "10.0.0.3"),
            ("blog", "app.nobody", "elsewhere"),
            ("shop", "idle", ""),
            ("shop", "nobody", "elsewhere"),
            // Not on any of the container's networks.
            ("shop", "mail", "elsewhere"),
            ("shop", "mail.wiki", "elsewhere"),
            // A virtual address, under each of its names.
            ("blog", "db", "10.9.9.9"),
            ("shop", "db", "10.9.9.9"),
            ("shop", "postgres.blog", "10.9.9.9"),
            // Replicas; `tasks` is also an object of group `db`.
            ("blog", "tasks.app", "10.0.0.3"),
            ("blog", "tasks.idle", "10.0.0.9"),
            ("wiki", "tasks.app", "elsewhere"),
            ("blog", "tasks.db", "10.0.0.6"),
            // An alias does not divert other groups' lookups of Internet names.
            ("blog", "api.example.com", "10.0.0.7"),
            ("shop", "api.example.com", "elsewhere"),
            ("blog", "example.com", "elsewhere"),
            ("blog", "a.b.c.d.e", "elsewhere"),
            ("blog", "", "elsewhere"),
        ] {
            assert_eq!(said(&zone, group, &["cluster"], name), expected, "{name} for {group}");
        }
    }

    #[test]
    fn the_first_shared_network_with_an_address_counts() {
        let zone = zone();
        assert_eq!(said(&zone, "shop", &["cluster", "bridge"], "app"), "10.0.0.1");
        assert_eq!(said(&zone, "shop", &["bridge", "cluster"], "app"), "10.0.0.2");
        assert_eq!(said(&zone, "shop", &["cluster", "back"], "cache"), "10.0.0.8");
        assert_eq!(said(&zone, "shop", &["bridge"], "idle"), "elsewhere");
        assert_eq!(said(&zone, "shop", &[], "app"), "elsewhere");
    }

    #[test]
    fn a_network_alias_resolves_only_on_its_network() {
        let mut zone = zone();
        for (part, network, alias, addresses) in [
            ("a", "one", "db", vec![[10, 1, 0, 1].into()]),
            ("b", "two", "db", vec![[10, 2, 0, 1].into()]),
            ("c", "two", "DB", vec![[10, 2, 0, 2].into()]),
            ("d", "one", "a.b.c.d.e", vec![[10, 1, 0, 2].into()]),
            ("e", "cluster", "db", vec![]),
            ("f", "one", "stopped", vec![]),
        ] {
            let mut builder = ZoneBuilder::new("private").unwrap();
            zone.replace_part(part, builder.network_alias(network, alias, &addresses).build_part());
        }
        assert_eq!(said(&zone, "docker", &["cluster", "one"], "db"), "10.1.0.1");
        assert_eq!(said(&zone, "docker", &["two"], "db"), "10.2.0.1 10.2.0.2");
        assert_eq!(said(&zone, "docker", &["three"], "db"), "elsewhere");
        assert_eq!(said(&zone, "shop", &["one"], "a.b.c.d.e"), "10.1.0.2");
        assert_eq!(said(&zone, "shop", &["cluster"], "db"), "10.9.9.9");
        assert_eq!(said(&zone, "blog", &["one", "cluster"], "db"), "10.9.9.9");
        assert_eq!(said(&zone, "docker", &["one"], "stopped"), "");
        // It was created on `cluster`, whose search domains it keeps.
        let moved = ClientContainer::new("docker", ["one"]).unwrap();
        for (name, is_found) in [("db.docker.cluster", true), ("db.shop.cluster", false)] {
            let wire = name::absolute(&format!("{name}.svc.private")).unwrap();
            assert_eq!(zone.find_short(&wire, &moved).is_some(), is_found, "{name}");
        }
        // A link's alias exists only where its client can reach the linked container.
        for (network, name, is_found) in [
            ("one", "store", true),
            ("one", "store.docker.one.svc.private", true),
            ("one", "store.shop.one.svc.private", false),
            ("one", "store.example.com", false),
            ("three", "store", false),
        ] {
            let client =
                ClientContainer::new("docker", [network]).unwrap().with_links(["db:Store"]);
            let found = zone.find_short(&name::absolute(name).unwrap(), &client);
            assert_eq!(found.is_some(), is_found, "{name} on {network}");
        }
    }

    #[test]
    fn a_short_name_with_an_address_exists_in_all_search_domains_of_its_client_only() {
        let (zone, client) = (zone(), ClientContainer::new("shop", ["cluster", "back"]).unwrap());
        for (name, is_found) in [
            ("app.cluster", true),
            ("app.shop.back", true),
            ("mail.shop.cluster", true),
            ("app.wiki.cluster", false),
            ("app.shop.bridge", false),
            ("idle.shop.cluster", false),
            ("nobody.shop.cluster", false),
        ] {
            let wire = name::absolute(&format!("{name}.svc.private")).unwrap();
            assert_eq!(zone.find_short(&wire, &client).is_some(), is_found, "{name}");
        }
    }

    #[test]
    fn short_names_are_removed_with_their_zone_part() {
        let mut zone = zone();
        zone.replace_part("all", crate::ZonePart::default());
        assert_eq!(said(&zone, "shop", &["cluster"], "app"), "elsewhere");
        assert!(zone.groups.by_name.is_empty() && zone.groups.parts.is_empty());
    }
}
