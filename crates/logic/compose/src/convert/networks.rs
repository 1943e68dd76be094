//! Network attachments, aliases and published ports of a service.

use std::collections::{BTreeMap, BTreeSet};

use super::{Converter, LONGEST_NAME, object_name, service_object_name};
use crate::{
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    model::Project,
    service::Service,
};

/// The service names and link aliases of a project.
#[derive(Default)]
pub(super) struct Names {
    /// Object names of the services.
    services: BTreeSet<String>,
    /// Aliases that other services' `links` give to each service.
    links: BTreeMap<String, Vec<Located<String>>>,
}

impl Names {
    pub(super) fn from_project(project: &Project) -> Self {
        let group = object_name(&project.name);
        let services =
            project.services.names().map(|name| service_object_name(&group, name)).collect();
        let mut names = Self { services, ..Self::default() };
        for (_, service) in &project.services.entries {
            for link in service.links.iter().flat_map(|it| &it.0) {
                let (target, alias) = link.split_once(':').unwrap_or((link, ""));
                names.links.entry(target.to_owned()).or_default().push(link.with(alias.to_owned()));
            }
        }
        names
    }
}

impl Converter<'_> {
    pub(super) fn attachments(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        if let Some(networks) = &service.networks {
            let mut items = Vec::new();
            for (key, attachment) in &networks.entries {
                let declared = self.project.networks.get(key);
                let is_external = self.is_external_network(key);
                let mut map = Map::default();
                if !is_external {
                    map = map.with("group", self.group.as_str());
                }
                map = map.with("name", self.network_name(key));

                // A network has the project's name in its own, unless the file gives it another.
                let own_name = format!("{}_{key}", self.project.name.as_str());
                let given = declared.and_then(|it| it.name.as_ref());
                let is_shared =
                    is_external || given.is_some_and(|given| given.as_str() != own_name);

                let domains = domain_names(service, attachment.aliases.iter().flat_map(|it| &it.0));
                if is_shared && !domains.is_empty() {
                    map = map.with("aliases", domains.as_slice());
                }
                items.push((Yaml::Map(map), Some(attachment.location.clone())));
            }
            spec.put("networks", items, &networks.location);
        }
        self.endpoint(name, service, spec);
        let aliases = self.aliases(name, service);
        if let Some((_, location)) = aliases.first() {
            let location = location.clone();
            let items = aliases.into_iter().map(|(alias, at)| (alias.into(), Some(at)));
            spec.put("aliases", items.collect::<Vec<_>>(), &location);
        }
        if let Some(hostname) = &service.hostname {
            let text =
                self.swarm_template(name, hostname).unwrap_or_else(|| hostname.value.clone());
            spec.put("hostname", text, &hostname.location);
        }
    }

    /// Converts `deploy.endpoint_mode`, which determines what the service name resolves to.
    fn endpoint(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let Some(mode) = service.deploy.as_ref().and_then(|it| it.endpoint_mode.as_ref()) else {
            return;
        };
        let has_addresses = service
            .network_mode
            .as_ref()
            .is_none_or(|it| matches!(it.as_str(), "bridge" | "default"));
        let (message, hint) = match mode.as_str() {
            "vip" if has_addresses => return spec.put("endpoint", "vip", &mode.location),
            "dnsrr" if has_addresses => return spec.put("endpoint", "dns", &mode.location),
            "vip" | "dnsrr" => ("has no effect with this `network_mode`", ""),
            _ => ("is unknown and has no effect", "write `vip` or `dnsrr`"),
        };
        self.warning(name, "deploy.endpoint_mode", &mode.location, message, hint);
    }

    /// Returns the DNS names of a service other than its object name.
    fn aliases(&mut self, name: &str, service: &Located<Service>) -> Vec<(String, SourceLocation)> {
        let own = service_object_name(&self.group, name);
        let mut seen: BTreeSet<String> = BTreeSet::new();
        let mut aliases: Vec<(String, SourceLocation)> = Vec::new();
        let mut add = |alias: &str, location: &SourceLocation| {
            let alias = alias.to_lowercase();
            let is_taken = alias == own || self.names.services.contains(&alias);
            if !alias.is_empty() && !is_taken && seen.insert(alias.clone()) {
                aliases.push((alias, location.clone()));
            }
        };
        // On the default bridge, only a link gives a container a name.
        let is_linked = |mode: &str| {
            matches!(mode, "bridge" | "default") && self.names.links.contains_key(name)
        };
        if service.network_mode.as_ref().is_some_and(|mode| !is_linked(mode)) {
            return Vec::new();
        }
        if name.len() <= LONGEST_NAME {
            add(name, &service.location);
        }
        for (_, attachment) in service.networks.iter().flat_map(|it| &it.entries) {
            for alias in attachment.aliases.iter().flat_map(|it| &it.0) {
                add(alias, &alias.location);
            }
        }
        // The engine takes any text, such as a name with a port. An alias cannot be that, nor a template.
        let hostname = service.hostname.as_ref().filter(|it| smr_model::is_host_name(it));
        for explicit in service.container_name.iter().chain(hostname) {
            add(explicit, &explicit.location);
        }
        for alias in self.names.links.get(name).into_iter().flatten() {
            add(alias, &alias.location);
        }
        aliases
    }
}

/// Returns a service's names with dots on one network. Other projects resolve the aliases of an object
/// only if they have none, and those of an attachment in any case.
fn domain_names<'a>(
    service: &'a Service,
    aliases: impl Iterator<Item = &'a Located<String>>,
) -> Vec<String> {
    let names = aliases.chain(&service.hostname).chain(&service.container_name);
    let domains = names.filter(|name| name.contains('.') && smr_model::is_host_name(name));

    domains.map(|name| name.to_lowercase()).collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use crate::{ConvertOptions, MemoryFiles, Options, convert, load};

    #[test]
    fn names_with_dots_become_aliases_only_of_a_network_that_other_projects_share() {
        let text = "networks: {edge: {external: true}}\nservices: {web: {image: a, hostname: host.test, \
            networks: {default: {aliases: [own.test]}, edge: {aliases: [shared.test, short]}}}}\n";
        let files = MemoryFiles([("compose.yaml".into(), text.into())].into());
        let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
        let (project, mut report) = load(&["compose.yaml".into()], &options, &files);

        let made = convert(&project, ConvertOptions::default(), &files, &mut report);
        let lines: Vec<_> = made.last().unwrap().lines.iter().map(|line| &*line.text).collect();
        let mut parsed = smr_model::parse(&lines.join("\n"), &smr_model::SourceName::new("test"));
        let smr_model::Spec::Containers(spec, _) = parsed.documents.remove(0).definition.spec
        else {
            panic!("{lines:?}")
        };

        let aliases: Vec<_> = spec.networks.iter().map(|it| it.aliases.join(" ")).collect();
        assert_eq!(aliases, ["", "host.test shared.test"]);
    }

    #[test]
    fn the_endpoint_mode_is_carried_over_to_the_object() {
        let endpoint = |deploy: &str| {
            let text = format!("services: {{web: {{image: busybox{deploy}}}}}\n");
            let files = MemoryFiles([("compose.yaml".into(), text.into_bytes())].into());
            let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
            let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
            let made = convert(&project, ConvertOptions::default(), &files, &mut report);
            assert!(report.issues.is_empty(), "{:?}", report.issues);
            let lines =
                made.iter().flat_map(|it| &it.lines).map(|line| line.text.trim().to_owned());
            lines.filter(|line| line.starts_with("endpoint")).collect::<Vec<_>>().concat()
        };
        assert_eq!(endpoint(", deploy: {endpoint_mode: vip}"), "endpoint: vip");
        assert_eq!(endpoint(", deploy: {endpoint_mode: dnsrr}"), "endpoint: dns");
        assert_eq!(endpoint(""), "");
    }
}
