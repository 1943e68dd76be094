//! `[http]`: the proxy for routes.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::setting::Settings;

/// `[http]`: the proxy for routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http {
    /// The addresses for plain HTTP.
    pub listen: Vec<SocketAddr>,
    /// The addresses for HTTPS.
    pub listen_tls: Vec<SocketAddr>,
    /// The clients whose `X-Forwarded-*` headers are kept.
    pub trusted: Vec<IpNet>,
    /// Whether and how requests are logged.
    pub access_log: AccessLog,
    /// Whether requests go to the nearest replicas.
    pub prefers_near: bool,
    /// The program that the leader tells which nodes take visitors.
    pub address_hook: Option<std::path::PathBuf>,
}

/// The format of the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessLog {
    /// Requests are not logged.
    Off,
    /// One line of text per request.
    Text,
    /// One JSON object per request.
    Json,
}

impl Http {
    pub(crate) fn from_settings(settings: &Settings) -> Self {
        let trusted = settings.texts("http.trusted").iter();
        Self {
            listen: settings.addresses("http.listen").to_vec(),
            listen_tls: settings.addresses("http.listen_tls").to_vec(),
            trusted: trusted.filter_map(|text| parse_network(text)).collect(),
            prefers_near: settings.bool("http.prefer_near"),
            address_hook: settings.optional_text("http.address_hook").map(Into::into),
            access_log: match settings.text("http.access_log") {
                "text" => AccessLog::Text,
                "json" => AccessLog::Json,
                _ => AccessLog::Off,
            },
        }
    }
}

/// Parses a network with its prefix length, or a single address.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}
