//! Fixed addresses on the project's own networks.
//!
//! Each node has its own subnet of such a network, so the cluster assigns the addresses. That harms
//! nothing unless the project relies on one, which it can only do by naming it.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Converter, Object, network_options::fixed_addresses};
use crate::location::SourceLocation;

impl Converter<'_> {
    /// Refuses each fixed address that stands in one of the converted objects, which have the values
    /// of all variables and the files that were read. The others get a warning.
    pub(super) fn check_fixed_addresses<'o>(&mut self, objects: impl Iterator<Item = &'o Object>) {
        let mut fixed = Vec::new();
        for (name, service) in &self.project.services.entries {
            let attachments = service.networks.iter().flat_map(|it| &it.entries);
            for (key, attachment) in attachments.filter(|it| !self.is_external_network(it.0)) {
                for (field, _, address) in fixed_addresses(service, attachment) {
                    fixed.push((name, format!("networks.{key}.{field}"), address));
                }
            }
        }
        if fixed.is_empty() {
            return;
        }

        let mut uses: BTreeMap<IpAddr, Option<String>> =
            fixed.iter().filter_map(|it| Some((it.2.parse().ok()?, None))).collect();
        for object in objects {
            object.spec.visit_texts(&object.location, &mut |text, at| {
                for address in addresses_in(text) {
                    if let Some(first) = uses.get_mut(&address) {
                        first.get_or_insert_with(|| describe_use(object, at));
                    }
                }
            });
        }

        for (name, path, address) in fixed {
            let Some(user) = address.parse().ok().and_then(|it| uses.get(&it)?.as_ref()) else {
                let message = "has no effect: the cluster assigns addresses";
                self.warning(name, &path, &address.location, message, "use the service name");
                continue;
            };

            let message =
                format!("the cluster assigns addresses, but {user} relies on `{}`", address.value);
            let remedy = format!(
                "use the name `{name}` there; where only an address will do, as in `dns`, publish the port and use the \
                 node's address"
            );
            self.refuse(name, &path, &address.location, &message, &remedy);
        }
    }
}

fn describe_use(object: &Object, at: &SourceLocation) -> String {
    let line = format!("{}:{}", at.source.name, at.line);
    if matches!(object.kind, "resource" | "secret") { format!("a file of {line}") } else { line }
}

/// Returns the IP addresses in a text.
fn addresses_in(text: &str) -> impl Iterator<Item = IpAddr> {
    let v4 = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    let v6 = text.split(|c: char| !c.is_ascii_hexdigit() && c != ':');

    v4.map(|word| word.trim_matches('.')).chain(v6).filter_map(|word| word.parse().ok())
}
