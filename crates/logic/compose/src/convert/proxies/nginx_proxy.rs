//! The variables and labels of nginx-proxy.

use smr_model::spec::{Route, RouteTls};

use super::{ProxySettings, labels, parse_scheme, words};
use crate::service::Service;

pub(super) fn read(service: &Service) -> Option<ProxySettings> {
    let variables = || {
        service.environment.iter().flat_map(|it| it.with_values()).filter(|(_, it)| !it.is_empty())
    };
    let hosts = variables().find(|(name, _)| name.starts_with("VIRTUAL_HOST"))?.1;
    let (mut found, mut route) = (ProxySettings::new(&hosts.location), Route::default());

    let mut hosts = "";
    for (name, value) in variables() {
        match (name, value.value) {
            ("VIRTUAL_HOST", value) => hosts = value,
            ("VIRTUAL_PORT", port) => port.clone_into(&mut route.port),
            ("VIRTUAL_PATH", path) => path.clone_into(&mut route.path),
            ("VIRTUAL_DEST", "/") => route.strip_path = true,
            ("VIRTUAL_PROTO", scheme) => match parse_scheme(scheme) {
                Some(protocol) => route.protocol = protocol,
                None => found.refuse(name, ""),
            },
            ("HTTPS_METHOD", "nohttps") => route.tls = Some(RouteTls::Off),
            ("HSTS", policy) if policy != "off" => {
                route.headers.insert("Strict-Transport-Security".to_owned(), policy.to_owned());
            }
            // Python sets the last one.
            ("NETWORK_ACCESS", "external")
            | ("HTTPS_METHOD", "redirect")
            | ("HSTS" | "LETSENCRYPT_HOST" | "ACME_HOST" | "VIRTUAL_ENV", _) => {}
            ("NETWORK_ACCESS", _) => found.refuse(name, "write the private networks in `allow`"),
            ("EXTERNAL_HTTP_PORT" | "EXTERNAL_HTTPS_PORT", _) => {
                found.refuse(name, "routes are served on ports 80 and 443");
            }
            _ if name.starts_with("VIRTUAL_") => found.refuse(name, ""),
            ("HTTPS_METHOD" | "CERT_NAME" | "SSL_POLICY" | "SERVER_TOKENS", _) => {
                found.drop_setting(name)
            }
            _ if name.starts_with("LETSENCRYPT_") || name.starts_with("ACME_") => {
                found.drop_setting(name)
            }
            // The other variables belong to the application.
            _ => {}
        }
    }

    for (key, label) in labels(service, "com.github.nginx-proxy.nginx-proxy.") {
        match key.as_str() {
            "keepalive" | "loadbalance" | "http2.enable" | "http3.enable" | "debug-endpoint"
            | "non-get-redirect" | "trust-default-cert" => found.drop_setting(label.name),
            _ => found.refuse(label.name, ""),
        }
    }

    for host in words(hosts) {
        found.add(Route { host: host.to_owned(), ..route.clone() });
    }
    Some(found)
}
