//! A cache of routes, `certkey` objects and host records. Each record is decrypted once per change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use smr_control::{Control, Error};
use smr_ingress::{Exposures, ObjectRoute};
use smr_keyspace::{Change, HEALTH, OBJECTS, Row, SITE_RENEWALS, STATUSES};
use smr_model::{Kind, ObjectKey, ServiceKey, Spec, spec::RouteTls};
use smr_pki::HostCertificate;
use smr_state::{Cache, Event, KeyValue, Revision};
use smr_wire::Secret;

use crate::{
    Pem,
    encrypted::Encrypted,
    site::{HostRecord, Issuer, SITES},
    web_authority::{StoredAuthority, WEB_AUTHORITY},
};

/// Where a host's certificate should come from. If its routes disagree, stored definitions win over
/// earlier releases, and then the greatest value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Internal,
    Acme,
    /// The ACME certificate of this wildcard.
    Wildcard(String),
    Certkey(ObjectKey),
}

/// The hosts that need a certificate, each with its source and the object that asks for it.
pub(crate) type Wanted<'a> = BTreeMap<&'a str, (Source, ObjectKey)>;

/// A decoded host record.
pub(crate) struct LoadedHostRecord {
    pub(crate) revision: Revision,
    pub(crate) site: HostRecord,
    /// The certificate with its decrypted key.
    pub(crate) pem: Option<Pem>,
    /// The response to a TLS-ALPN-01 challenge.
    pub(crate) alpn: Option<Pem>,
}

/// A `certkey` object. Most hold SSH or age keys, so they are parsed only when a route uses them.
struct Certkey {
    record: KeyValue,
    parsed: OnceLock<Result<(Pem, HostCertificate), String>>,
}

/// The part of the keyspace that determines certificates.
pub(crate) struct HostCache {
    control: Control,
    pub(crate) revision: Revision,
    /// Whether anything relevant has changed since this flag was last reset.
    pub(crate) has_changed: bool,
    exposures: Exposures,
    /// The routes in `exposures`, those of stored definitions first.
    pub(crate) routes: Vec<ObjectRoute>,
    /// The records by host, or why they cannot be read.
    pub(crate) records: BTreeMap<String, Result<LoadedHostRecord, String>>,
    /// The hosts with a pending renewal request.
    pub(crate) requests: BTreeSet<String>,
    certkeys: BTreeMap<ObjectKey, Certkey>,
    /// The revision of the web CA, and its record if that can be read.
    pub(crate) authority: Option<(Revision, Option<StoredAuthority>)>,
}

impl HostCache {
    pub(crate) fn new(control: &Control) -> Self {
        Self {
            control: control.clone(),
            revision: 0,
            has_changed: true,
            exposures: Exposures::default(),
            routes: Vec::new(),
            records: BTreeMap::new(),
            requests: BTreeSet::new(),
            certkeys: BTreeMap::new(),
            authority: None,
        }
    }

    /// Reads the current state from the local copy.
    pub(crate) fn read(control: &Control) -> Result<Self, Error> {
        let mut sites = Self::new(control);
        smr_control::read(control.store(), &mut sites)?;
        Ok(sites)
    }

    pub(crate) fn wanted(&self) -> Wanted<'_> {
        let mut wanted = Wanted::new();
        let mut defined = BTreeSet::new();
        for ObjectRoute { object: ServiceKey { group, name }, route, is_defined } in &self.routes {
            let host = route.host.as_str();
            let source = match (&route.certificate, route.effective_tls()) {
                _ if !is_defined && defined.contains(host) => continue,
                (Some(it), _) => {
                    Source::Certkey(ObjectKey::new(Kind::Certkey, &it.group, &it.name))
                }
                (None, RouteTls::Acme) => Source::Acme,
                (None, RouteTls::Internal) => Source::Internal,
                (None, RouteTls::Off) => continue,
            };
            defined.extend(is_defined.then_some(host));
            if wanted.get(host).is_none_or(|(known, _)| *known < source) {
                wanted.insert(host, (source, ObjectKey::new(Kind::Containers, group, name)));
            }
        }
        self.share_wildcards(&mut wanted);
        wanted
    }

    /// A CA limits the orders per domain, which a preview for each branch soon exceeds. A host that
    /// has a certificate of its own keeps it.
    fn share_wildcards(&self, wanted: &mut Wanted<'_>) {
        let is_issued = |host: &str| {
            let record = self.records.get(host).and_then(|it| it.as_ref().ok()).map(|it| &it.site);
            record.is_some_and(|it| {
                it.issuer != Issuer::Internal && it.current_certificate().is_some()
            })
        };
        let ordered = wanted.iter().filter(|(_, (source, _))| *source == Source::Acme);
        let domains: BTreeSet<_> = ordered
            .filter_map(|(&host, _)| host.strip_prefix("*.").filter(|_| is_issued(host)))
            .collect();
        for (host, (source, _)) in wanted {
            if let Some((_, domain)) = host.split_once('.')
                && *source == Source::Acme
                && domains.contains(domain)
                && !is_issued(host)
            {
                *source = Source::Wildcard(format!("*.{domain}"));
            }
        }
    }

    /// Returns the certificate in a `certkey` object, or why it has no usable one.
    pub(crate) fn certkey(&self, key: &ObjectKey) -> Result<&(Pem, HostCertificate), String> {
        let certkey = self.certkeys.get(key).ok_or_else(|| format!("`{key}` does not exist"))?;
        let parse = || {
            let object = self.control.decode(&certkey.record).map_err(|it| it.to_string())?;
            let Spec::Certkey(spec) = object.definition.spec else {
                return Err(format!("`{key}` is not a `certkey` object"));
            };
            let pem = Pem {
                chain: decode_pem(&spec.certificate),
                key: Secret::new(decode_pem(&spec.private_key)),
            };
            let inspected =
                HostCertificate::inspect(&pem.chain, pem.key.expose(), &format!("`{key}`"));
            Ok((pem, inspected.map_err(|error| error.to_string())?))
        };
        certkey.parsed.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    fn update(&mut self, change: Change<'_>) {
        match change.written {
            Some(kv) => self.put(change.path, kv),
            None => self.delete(change.path),
        }
    }

    fn put(&mut self, path: &str, kv: &KeyValue) {
        if let Some(host) = SITES.parse(path) {
            let loaded = self.load_site(path, kv).map_err(|error| error.to_string());
            self.records.insert(host, loaded);
            self.has_changed = true;
        } else if let Some(host) = SITE_RENEWALS.parse(path) {
            self.has_changed |= self.requests.insert(host);
        } else if path == WEB_AUTHORITY.as_str() {
            self.authority = Some((kv.mod_revision, Row::new(Some(kv)).readable()));
            self.has_changed = true;
        } else if let Some(key) = OBJECTS.parse(path)
            && key.kind == Kind::Certkey
        {
            self.certkeys.insert(key, Certkey { record: kv.clone(), parsed: OnceLock::new() });
            self.has_changed |= !self.routes.is_empty();
        }
    }

    fn update_routes(&mut self) {
        if self.exposures.take_changed() {
            let routes = self.exposures.routes();
            self.has_changed |= routes != self.routes;
            self.routes = routes;
        }
    }

    fn load_site(&self, path: &str, kv: &KeyValue) -> Result<LoadedHostRecord, Error> {
        let site = SITES.decode(kv)?;
        let pem = |chain: &String, key: &Encrypted| {
            key.decrypt(&self.control, path).map(|key| Pem { chain: chain.clone(), key })
        };
        let alpn =
            site.order.as_ref().and_then(|it| Some(pem(it.alpn_certificate.as_ref()?, &it.key)));
        Ok(LoadedHostRecord {
            revision: kv.mod_revision,
            pem: site.certificate.as_ref().map(|it| pem(&it.chain, &it.key)).transpose()?,
            alpn: alpn.transpose()?,
            site,
        })
    }

    fn delete(&mut self, path: &str) {
        self.has_changed |= if let Some(host) = SITES.parse(path) {
            self.records.remove(&host).is_some()
        } else if let Some(host) = SITE_RENEWALS.parse(path) {
            self.requests.remove(&host)
        } else if path == WEB_AUTHORITY.as_str() {
            self.authority.take().is_some()
        } else {
            OBJECTS.parse(path).is_some_and(|key| self.certkeys.remove(&key).is_some())
        };
    }
}

impl Cache for HostCache {
    const PREFIXES: &'static [&'static str] = &[
        HEALTH.prefix(),
        OBJECTS.prefix(),
        SITE_RENEWALS.prefix(),
        SITES.prefix(),
        STATUSES.prefix(),
        WEB_AUTHORITY.as_str(),
    ];

    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]) {
        *self = Self { revision, ..Self::new(&self.control) };
        for kv in kvs {
            self.update(kv.into());
        }
        self.exposures.replace(revision, kvs);
        self.update_routes();
    }

    fn apply(&mut self, revision: Revision, events: &[Event]) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        for event in events {
            self.update(event.into());
        }
        self.exposures.apply(revision, events);
        self.update_routes();
    }
}

/// Decodes a value of a `certkey` object, which is base64 by convention but may be plain PEM.
fn decode_pem(text: &str) -> String {
    let decoded = STANDARD.decode(text.split_whitespace().collect::<String>());
    decoded.ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| text.to_owned())
}
