//! Detection of references to an `ipv4_address`. The cluster assigns addresses itself, so the
//! configured one is unreachable.

use std::collections::BTreeMap;

use super::Converter;
use crate::location::SourceLocation;

impl Converter<'_> {
    /// Reports an error if name resolution depends on such an address, and a warning if a value
    /// mentions it.
    pub(super) fn check_fixed_addresses(&mut self) {
        let services = &self.project.services.entries;
        let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
        for (name, service) in services {
            let attachments = service.networks.iter().flat_map(|it| it.entries.values());
            let addresses = attachments.filter_map(|it| it.ipv4_address.as_ref());
            owners.extend(
                addresses.filter(|it| !it.is_empty()).map(|it| (it.as_str(), name.as_str())),
            );
        }
        if owners.is_empty() {
            return;
        }
        for (name, service) in services {
            let mut check = |field: &str, text: &str, location: &SourceLocation, is_error: bool| {
                let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
                let Some((address, owner)) = numbers.find_map(|it| owners.get_key_value(it)) else {
                    return;
                };
                let message = format!("`{owner}` will not be assigned the address `{address}`");
                let hint = match field {
                    "dns" => {
                        format!("publish port 53 of `{owner}` and use the address of its node")
                    }
                    "extra_hosts" => format!("add the name to the `aliases` of `{owner}` instead"),
                    _ => format!("use the name `{owner}` instead"),
                };
                let report = if is_error { Self::error } else { Self::warning };
                report(self, name, field, location, &message, &hint);
            };
            let servers = service.dns.iter().flat_map(|it| &it.0);
            let has_no_other = servers.clone().all(|it| owners.contains_key(it.as_str()));
            for server in servers {
                check("dns", server, &server.location, has_no_other);
            }
            for host in service.extra_hosts.iter().flat_map(|it| &it.0) {
                check("extra_hosts", &host.1, &host.location, false);
            }
            for (_, value) in service.environment.iter().flat_map(|it| it.with_values()) {
                check("environment", value.value, &value.location, false);
            }
            for (field, command) in
                [("command", &service.command), ("entrypoint", &service.entrypoint)]
            {
                if let Some(command) = command {
                    check(field, &command.0.join(" "), &command.location, false);
                }
            }
        }
    }
}
