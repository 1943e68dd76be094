//! The subject alternative names of a certificate.

use std::net::IpAddr;

use x509_parser::prelude::GeneralName;

use crate::identity::parse;

/// Returns the DNS names and IP addresses in a certificate.
pub(crate) fn names(certificate: &[u8]) -> Vec<String> {
    let Ok(parsed) = parse(certificate, "") else { return Vec::new() };
    let Ok(Some(found)) = parsed.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(domain) => Some(domain.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let ip = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            ip.ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    found.value.general_names.iter().filter_map(text).collect()
}
