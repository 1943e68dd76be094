//! The users of a cluster, as its certificates show them.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::{Access, CertificateInfo};

/// A name and a role that have a valid certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UserInfo {
    /// The name in the certificates.
    pub name: String,
    /// Role: `admin`, `operator` or `viewer`.
    pub role: String,
    /// When the certificate that lasts longest was issued.
    pub issued: Timestamp,
    /// When that certificate expires.
    pub not_after: Timestamp,
    /// The serial numbers of all valid certificates.
    pub serials: Vec<String>,
}

/// The users that have access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct UserList {
    /// Sorted by name and role.
    pub items: Vec<UserInfo>,
}

impl UserInfo {
    /// Returns the lifetime of the certificate that lasts longest.
    pub fn lifetime(&self) -> SignedDuration {
        self.not_after.duration_since(self.issued)
    }
}

impl UserList {
    /// Leaves out nodes, join tokens and the administrators of machines, which the nodes renew.
    pub fn new(certificates: &[CertificateInfo], now: Timestamp) -> Self {
        let is_users = |it: &&CertificateInfo| {
            it.node.is_none() && it.local.is_none() && Access::Viewer.allows(&it.role)
        };
        let is_valid = |it: &&CertificateInfo| {
            it.revoked.is_none() && !it.authority_ended && now <= it.not_after
        };

        let mut users = BTreeMap::new();
        for certificate in certificates.iter().filter(is_users).filter(is_valid) {
            let CertificateInfo { name, role, issued, not_after, serial, .. } = certificate;
            let user = users.entry((name, role)).or_insert_with(|| UserInfo {
                name: name.clone(),
                role: role.clone(),
                issued: *issued,
                not_after: *not_after,
                serials: Vec::new(),
            });

            user.serials.push(serial.clone());
            if user.not_after < *not_after {
                (user.issued, user.not_after) = (*issued, *not_after);
            }
        }
        Self { items: users.into_values().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(day: i64) -> Timestamp {
        Timestamp::from_second(day * 24 * 3600).unwrap()
    }

    fn certificate(name: &str, role: &str, last_day: i64) -> CertificateInfo {
        CertificateInfo {
            serial: last_day.to_string(),
            name: name.to_owned(),
            role: role.to_owned(),
            node: None,
            local: None,
            issued: day(0),
            not_after: day(last_day),
            days_left: 0,
            authority_ended: false,
            revoked: None,
            reason: String::new(),
        }
    }

    #[test]
    fn a_user_lasts_as_long_as_the_last_valid_certificate() {
        let certificates = [
            certificate("kim", "admin", 20),
            certificate("kim", "admin", 300),
            certificate("kim", "viewer", 30),
            CertificateInfo { revoked: Some(day(1)), ..certificate("kim", "admin", 400) },
            CertificateInfo { authority_ended: true, ..certificate("kim", "admin", 500) },
            certificate("expired", "admin", 5),
            certificate("token", "join", 20),
            CertificateInfo { node: Some(1), ..certificate("node-1", "node", 20) },
            CertificateInfo { local: Some(1), ..certificate("admin", "admin", 20) },
        ];

        let users = UserList::new(&certificates, day(10)).items;
        let found: Vec<_> =
            users.iter().map(|it| (&*it.name, &*it.role, it.not_after, it.serials.len())).collect();
        assert_eq!(found, [("kim", "admin", day(300), 2), ("kim", "viewer", day(30), 1)]);
    }
}
