//! Makes a project's own names win over those of its neighbours.
//!
//! The engine answers a container's query before the node does, and knows the names on an external
//! network. Any container there can thus take the name `db` from the project. Two measures prevent that:
//!
//! - Docker links hide the project's names on that network. This works for every program, but
//!   only for the services that exist when the container is created.
//! - The engine does not know `db.GROUP.NETWORK.svc.private`, so programs try that first, which `ndots:1`
//!   achieves. But with the DNS option `ndots`, the engine forwards no bare names, on which nginx's
//!   `resolver` relies. So the container gets a `resolv.conf` of its own.

use std::collections::BTreeSet;

use smr_control::Control;
use smr_model::{ContainerFile, EngineSpec, ReplicaKey};

use super::{BRIDGE, CLUSTER, NodeNetwork, joined_networks};

const PATH: &str = "/etc/resolv.conf";
/// The engine's resolver in each container on a user-defined network.
const ENGINE_RESOLVER: &str = "127.0.0.11";
/// Bounds the size of a container's label and links.
const MAX_HIDDEN_NAMES: usize = 512;

impl NodeNetwork {
    /// Splits a container's networks into the node's and the external ones, if it has both and the node's
    /// resolver answers it.
    fn own_and_external(&self, spec: &EngineSpec) -> Option<(Vec<String>, Vec<String>)> {
        let resolver = self.resolver.as_ref()?;
        let is_own = |network: &String| {
            [BRIDGE, CLUSTER].contains(&network.as_str())
                || self.overlays.contains_key(network)
                || resolver.listen_addresses.contains_key(network)
                || resolver.failed.contains(network)
        };
        let (own, external): (Vec<_>, Vec<_>) = joined_networks(spec).into_iter().partition(is_own);

        let is_served = own.iter().any(|network| resolver.listen_addresses.contains_key(network));
        (is_served && !external.is_empty()).then_some((own, external))
    }

    /// Hides the names of the services that a container reaches on the node's networks from its other ones.
    /// Comes after [`configure`](Self::configure).
    pub(crate) fn hide_own_names(&self, control: &Control, group: &str, spec: &mut EngineSpec) {
        // The engine then forwards no bare names, so a hidden one would lead nowhere.
        if spec.options.dns_options.iter().any(|option| option.starts_with("ndots:")) {
            return;
        }
        let Some((own, external)) = self.own_and_external(spec) else { return };
        let names =
            control.nodes().service_names_on(group, &own).into_iter().take(MAX_HIDDEN_NAMES);
        let names: BTreeSet<_> = names.collect();
        if names.is_empty() {
            return;
        }

        let label = names.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        spec.labels.insert(EngineSpec::HIDDEN_NAMES_LABEL.to_owned(), label);
        spec.hidden_names = external.into_iter().map(|network| (network, names.clone())).collect();
    }

    /// Returns the file for a container that is on both an external network and one of the node's.
    pub(super) fn resolv_conf(
        &self,
        replica: &ReplicaKey,
        spec: &EngineSpec,
    ) -> Option<ContainerFile> {
        let resolver = self.resolver.as_ref()?;
        let (mut own, _) = self.own_and_external(spec)?;
        let has_file = spec.files.iter().any(|file| file.path == PATH)
            || spec.mounts.iter().any(|mount| mount.target == PATH);
        if has_file {
            return None;
        }

        // Only the group's domains. Any other one could answer for the name of a neighbour, and the
        // node's resolver applies them itself to a bare name that the engine does not know.
        own.sort_by_key(|network| (network != CLUSTER, network == BRIDGE));
        let domain_of = |network: &String| {
            let [of_group, _] = resolver.search_domains(&replica.group, network);
            of_group
        };
        let search: Vec<_> = own.iter().map(domain_of).collect();
        let options = [&spec.options.dns_options[..], &["ndots:1".to_owned()]].concat();

        let (search, options) = (search.join(" "), options.join(" "));
        let content = format!("nameserver {ENGINE_RESOLVER}\nsearch {search}\noptions {options}\n");
        Some(ContainerFile { path: PATH.to_owned(), content, mode: 0o644, ..Default::default() })
    }
}

#[cfg(test)]
mod tests {
    use smr_model::NetworkAttachment;

    use super::{super::Resolver, *};

    fn content(networks: &[&str], search: &[&str]) -> Option<String> {
        let resolver = Resolver {
            listen_addresses: [("inner".to_owned(), [172, 20, 0, 1].into())].into(),
            domain: "private".to_owned(),
            search: vec!["example.com".to_owned()],
            ..Resolver::default()
        };
        let attachment =
            |name: &&str| NetworkAttachment { network: (*name).to_owned(), aliases: Vec::new() };
        let mut spec = EngineSpec {
            network_mode: networks[0].to_owned(),
            networks: networks.iter().map(attachment).collect(),
            dns_search: search.iter().map(|domain| (*domain).to_owned()).collect(),
            ..EngineSpec::default()
        };

        let network = NodeNetwork { resolver: Some(resolver), ..NodeNetwork::default() };
        network.configure(&ReplicaKey::new("shop", "web", 1), &mut spec);
        spec.files.pop().map(|file| file.content)
    }

    #[test]
    fn only_a_container_with_neighbours_searches_its_group_first() {
        assert_eq!(
            content(&["proxy", "inner"], &[]).unwrap(),
            "nameserver 127.0.0.11\nsearch shop.inner.svc.private\noptions ndots:1\n"
        );
        assert_eq!(content(&["inner"], &[]), None);
        assert_eq!(content(&["proxy"], &[]), None, "no resolver of the node answers there");
        assert_eq!(content(&["inner", "proxy"], &["corp"]), None, "the engine sets `ndots`");
    }
}
