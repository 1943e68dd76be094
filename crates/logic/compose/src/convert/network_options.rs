//! The options of a service on each of its networks: addresses, and the name of its interface.

use serde_json::Value;

use super::{Converter, host_config::text_map, routes::yaml, unsupported::is_ignored};
use crate::{
    document::Map,
    location::Located,
    service::{Attachment, Service},
};

const INTERFACE_OPTION: &str = "com.docker.network.endpoint.ifname";

/// Returns the fixed addresses of an attachment, each with its field and its key in `networkOptions`.
pub(super) fn fixed_addresses<'a>(
    service: &'a Service,
    attachment: &'a Attachment,
) -> impl Iterator<Item = (&'static str, &'static str, &'a Located<String>)> {
    let addresses = [
        ("ipv4_address", "IPv4Address", &attachment.ipv4_address),
        ("ipv6_address", "IPv6Address", &attachment.ipv6_address),
    ];
    addresses.into_iter().filter_map(|(field, key, address)| {
        let is_wanted = !is_ignored(service.x_smr.as_ref(), field);
        Some((field, key, address.as_ref().filter(|it| is_wanted && !it.is_empty())?))
    })
}

impl Converter<'_> {
    pub(super) fn network_options(
        &mut self,
        name: &str,
        service: &Located<Service>,
        spec: &mut Map,
    ) {
        let attachments: Vec<_> = service.networks.iter().flat_map(|it| &it.entries).collect();
        let mut mac_address = service.mac_address.as_ref().filter(|it| !it.is_empty());

        // As in Compose, the service's MAC address is for the network with the highest priority.
        let priority = |it: &Attachment| it.priority.as_ref().map_or(0, |it| it.0);
        let primary =
            attachments.iter().min_by_key(|(key, it)| (std::cmp::Reverse(priority(it)), *key));

        let mut networks = Map::default();
        for (key, attachment) in &attachments {
            let inherited = mac_address.take_if(|_| primary.is_some_and(|it| it.0 == *key));
            let options = self.attachment_options(service, key, attachment, inherited);
            if !options.is_empty() {
                networks.put(&self.network_name(key), options, &attachment.location);
            }
            self.warn_of_priorities(name, key, attachment);
        }

        if let (Some(address), Some(mode)) = (mac_address, &service.network_mode) {
            if matches!(mode.as_str(), "host" | "none") || mode.contains(':') {
                let message = "has no effect with this `network_mode`";
                self.warning(name, "mac_address", &address.location, message, "");
            } else {
                let network = if mode.value == "default" { "bridge" } else { mode.as_str() };
                let options = Map::default().with("MacAddress", address.as_str());
                networks.put(network, options, &address.location);
            }
        }

        if !networks.is_empty() {
            spec.put("networkOptions", networks, &service.location);
        }
    }

    fn attachment_options(
        &self,
        service: &Service,
        key: &str,
        attachment: &Located<Attachment>,
        inherited_mac: Option<&Located<String>>,
    ) -> Map {
        let mut options = Map::default();
        if self.is_external_network(key) {
            for (_, option, address) in fixed_addresses(service, attachment) {
                options.put(option, address.as_str(), &address.location);
            }
        }

        let mac_address = attachment.mac_address.as_ref().filter(|it| !it.is_empty());
        if let Some(address) = mac_address.or(inherited_mac) {
            options.put("MacAddress", address.as_str(), &address.location);
        }
        if let Some(list) = attachment.link_local_ips.as_ref().filter(|it| !it.0.is_empty()) {
            options.put("LinkLocalIPs", super::string_list(&list.0), &list.location);
        }

        let mut driver = attachment.driver_opts.as_ref().map_or(Value::Null, |it| text_map(it));
        if let Some(interface) = attachment.interface_name.as_ref().filter(|it| !it.is_empty()) {
            driver[INTERFACE_OPTION] = interface.as_str().into();
        }
        if driver.as_object().is_some_and(|it| !it.is_empty()) {
            options.put("DriverOpts", yaml(&driver), &attachment.location);
        }
        options
    }

    fn warn_of_priorities(&mut self, name: &str, key: &str, attachment: &Attachment) {
        for (field, priority) in
            [("priority", &attachment.priority), ("gw_priority", &attachment.gw_priority)]
        {
            if let Some(priority) = priority {
                let message = "does not order the networks: the node chooses the default route";
                self.warning(
                    name,
                    &format!("networks.{key}.{field}"),
                    &priority.location,
                    message,
                    "",
                );
            }
        }
    }
}
