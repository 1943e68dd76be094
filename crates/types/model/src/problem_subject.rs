//! What a problem or an alert is about.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{JobKey, Kind, OWN_JOB, ObjectKey, ReplicaKey, ServiceKey};

/// The identity of a problem. It is stored and sent as the text given with each variant, so that text
/// never changes. Problems are listed in the order of the variants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum ProblemSubject {
    /// `address-hook`: the program in `http.address_hook`.
    AddressHook,
    /// `api/NODE`: the port of a node's control API.
    ControlPort(String),
    /// `certificate/authority`: the cluster's CA.
    Authority,
    /// `certificate/NODE`: a node's certificate.
    Certificate(String),
    /// `cluster`: its quorum.
    Cluster,
    /// `connection/NODE`: the connections between a node and the voters.
    Connection(String),
    /// `containers/GROUP/GROUP-NAME-INDEX`: a replica, and those that fail like it.
    Replica(ReplicaKey),
    /// `data/GROUP/NAME/NODE/PART`: a service's data on one node.
    Data {
        /// The service.
        service: ServiceKey,
        /// The name of the node.
        node: String,
        /// A volume, a path without its first slash, or what a neighbour does, such as `second-writer`.
        part: String,
    },
    /// `disk/NODE`: the disk of a node's engine.
    Disk(String),
    /// `gitops/GROUP/NAME`: a repository.
    Repository(ObjectKey),
    /// `guard/GROUP/NAME`: the auth server of a service's routes.
    Guard(ServiceKey),
    /// `guard/GROUP/NAME/take-over`: the ports that a take-over has opened.
    OpenedPorts(ServiceKey),
    /// `host/NODE`: the settings of a node's host.
    Host(String),
    /// `image/GROUP/NAME`: news about a service's image. It is sent once, and is no problem.
    Image(ServiceKey),
    /// `job/GROUP/NAME[/JOB]`: a job, a backup or a copy.
    Job(JobKey),
    /// `join/NODE`: a node that has the join token of another cluster.
    Join(String),
    /// `lag/NODE`: a node's copy of the cluster's state.
    Lag(String),
    /// `link/NODE`: the overlay's paths to a node.
    Link(String),
    /// `node/NODE`: a node or its engine.
    Node(String),
    /// `port/NODE`: the published ports and the ports of routes on a node.
    Port(String),
    /// `primary/GROUP/SET`: a set of members that has no primary.
    Primary(ServiceKey),
    /// `receiver/NAME`: a receiver of alerts.
    Receiver(String),
    /// `release/GROUP`: a project's release.
    Release(String),
    /// `rollout/GROUP/NAME`: a service's rollout, and the replicas that it has updated.
    Rollout(ServiceKey),
    /// `route/HOST`: the certificate of a host.
    RouteCertificate(String),
    /// `site/GROUP/NAME`: what the visitors of a service's routes get.
    Site(ServiceKey),
    /// `store/NODE`: the leader's store.
    Store(String),
    /// `trust/certificate/authority`: a CA whose key was on a worker.
    ExposedAuthority,
    /// `trust/NODE`: a worker that is not restricted yet.
    Trust(String),
    /// `unsafe/KIND/GROUP/NAME`: a stored object with a setting that is now refused.
    Unsafe(ObjectKey),
    /// `user/NAME`: a user's certificate.
    User(String),
    /// A kind of a newer version, which is passed on as it is.
    Other(String),
}

/// The part of the cluster that a problem belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemScope<'a> {
    /// Every project, since nothing can be changed.
    Everything,
    /// No project in particular.
    Administration,
    /// Whatever runs on the node with this name.
    Node(&'a str),
    /// The project with this group.
    Project(&'a str),
    /// An object, and so its project.
    Object {
        /// Its group.
        group: &'a str,
        /// Its name.
        name: &'a str,
    },
    /// The services that have a route with this host.
    Host(&'a str),
}

impl ProblemSubject {
    /// Returns what it belongs to.
    pub fn scope(&self) -> ProblemScope<'_> {
        match self {
            Self::Cluster | Self::Store(_) => ProblemScope::Everything,
            Self::AddressHook
            | Self::Authority
            | Self::ExposedAuthority
            | Self::Join(_)
            | Self::Receiver(_)
            | Self::User(_)
            | Self::Other(_) => ProblemScope::Administration,
            Self::ControlPort(node)
            | Self::Certificate(node)
            | Self::Connection(node)
            | Self::Disk(node)
            | Self::Host(node)
            | Self::Lag(node)
            | Self::Link(node)
            | Self::Node(node)
            | Self::Port(node)
            | Self::Trust(node) => ProblemScope::Node(node),
            Self::Release(group) => ProblemScope::Project(group),
            Self::Replica(ReplicaKey { group, name, .. })
            | Self::Job(JobKey { group, name, .. })
            | Self::Repository(ObjectKey { group, name, .. })
            | Self::Unsafe(ObjectKey { group, name, .. })
            | Self::Data { service: ServiceKey { group, name }, .. }
            | Self::Guard(ServiceKey { group, name })
            | Self::Image(ServiceKey { group, name })
            | Self::OpenedPorts(ServiceKey { group, name })
            | Self::Primary(ServiceKey { group, name })
            | Self::Rollout(ServiceKey { group, name })
            | Self::Site(ServiceKey { group, name }) => ProblemScope::Object { group, name },
            Self::RouteCertificate(host) => ProblemScope::Host(host),
        }
    }

    /// Returns whether its alert resolves without a quiet period, because its advice is then wrong or
    /// could harm data.
    pub fn resolves_at_once(&self) -> bool {
        match self {
            Self::Data { .. }
            | Self::Guard(_)
            | Self::Image(_)
            | Self::OpenedPorts(_)
            | Self::Receiver(_)
            | Self::Release(_)
            | Self::ExposedAuthority
            | Self::Trust(_)
            | Self::Join(_)
            | Self::User(_)
            | Self::Unsafe(_) => true,
            Self::ControlPort(_)
            | Self::AddressHook
            | Self::Authority
            | Self::Certificate(_)
            | Self::Cluster
            | Self::Connection(_)
            | Self::Replica(_)
            | Self::Disk(_)
            | Self::Repository(_)
            | Self::Host(_)
            | Self::Job(_)
            | Self::Lag(_)
            | Self::Link(_)
            | Self::Node(_)
            | Self::Port(_)
            | Self::Primary(_)
            | Self::Rollout(_)
            | Self::RouteCertificate(_)
            | Self::Site(_)
            | Self::Store(_)
            | Self::Other(_) => false,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split('/').collect();
        let job = |group: &str, name: &str, job: &str| {
            Self::Job(JobKey { group: group.into(), name: name.into(), job: job.into() })
        };

        Some(match parts[..] {
            ["address-hook"] => Self::AddressHook,
            ["cluster"] => Self::Cluster,
            ["certificate", "authority"] => Self::Authority,
            ["trust", "certificate", "authority"] => Self::ExposedAuthority,

            ["api", node] => Self::ControlPort(node.into()),
            ["certificate", node] => Self::Certificate(node.into()),
            ["connection", node] => Self::Connection(node.into()),
            ["disk", node] => Self::Disk(node.into()),
            ["host", node] => Self::Host(node.into()),
            ["join", node] => Self::Join(node.into()),
            ["lag", node] => Self::Lag(node.into()),
            ["link", node] => Self::Link(node.into()),
            ["node", node] => Self::Node(node.into()),
            ["port", node] => Self::Port(node.into()),
            ["store", node] => Self::Store(node.into()),
            ["trust", node] => Self::Trust(node.into()),

            ["receiver", name] => Self::Receiver(name.into()),
            ["release", group] => Self::Release(group.into()),
            ["route", host] => Self::RouteCertificate(host.into()),
            ["user", name] => Self::User(name.into()),

            ["containers", group, generated] => {
                let own = generated.strip_prefix(group)?.strip_prefix('-')?;
                let (name, index) = own.rsplit_once('-')?;
                Self::Replica(ReplicaKey::new(group, name, index.parse().ok()?))
            }
            ["data", group, name, node, ref part @ ..] => Self::Data {
                service: ServiceKey::new(group, name),
                node: node.into(),
                part: part.join("/"),
            },
            ["guard", group, name] => Self::Guard(ServiceKey::new(group, name)),
            ["guard", group, name, "take-over"] => Self::OpenedPorts(ServiceKey::new(group, name)),
            ["image", group, name] => Self::Image(ServiceKey::new(group, name)),
            ["job", group, name] => job(group, name, OWN_JOB),
            ["job", group, name, own] => job(group, name, own),
            ["primary", group, set] => Self::Primary(ServiceKey::new(group, set)),
            ["rollout", group, name] => Self::Rollout(ServiceKey::new(group, name)),
            ["site", group, name] => Self::Site(ServiceKey::new(group, name)),
            ["unsafe", kind, group, name] => {
                Self::Unsafe(ObjectKey::new(kind.parse().ok()?, group, name))
            }
            ["gitops", group, name] => Self::Repository(ObjectKey::new(Kind::Gitops, group, name)),
            [prefix, version, "kind", "gitops", group, name] => Self::Repository(ObjectKey {
                prefix: format!("{prefix}/{version}"),
                ..ObjectKey::new(Kind::Gitops, group, name)
            }),
            _ => return None,
        })
    }
}

impl fmt::Display for ProblemSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddressHook => f.write_str("address-hook"),
            Self::ControlPort(node) => write!(f, "api/{node}"),
            Self::Authority => f.write_str("certificate/authority"),
            Self::Certificate(node) => write!(f, "certificate/{node}"),
            Self::Cluster => f.write_str("cluster"),
            Self::Connection(node) => write!(f, "connection/{node}"),
            Self::Replica(replica) => write!(f, "{replica}"),
            Self::Data { service, node, part } => write!(f, "data/{service}/{node}/{part}"),
            Self::Disk(node) => write!(f, "disk/{node}"),
            Self::Repository(key) => write!(f, "{key}"),
            Self::Guard(service) => write!(f, "guard/{service}"),
            Self::OpenedPorts(service) => write!(f, "guard/{service}/take-over"),
            Self::Host(node) => write!(f, "host/{node}"),
            Self::Image(service) => write!(f, "image/{service}"),
            Self::Job(job) => write!(f, "job/{job}"),
            Self::Join(node) => write!(f, "join/{node}"),
            Self::Lag(node) => write!(f, "lag/{node}"),
            Self::Link(node) => write!(f, "link/{node}"),
            Self::Node(node) => write!(f, "node/{node}"),
            Self::Port(node) => write!(f, "port/{node}"),
            Self::Primary(set) => write!(f, "primary/{set}"),
            Self::Receiver(name) => write!(f, "receiver/{name}"),
            Self::Release(group) => write!(f, "release/{group}"),
            Self::Rollout(service) => write!(f, "rollout/{service}"),
            Self::RouteCertificate(host) => write!(f, "route/{host}"),
            Self::Site(service) => write!(f, "site/{service}"),
            Self::Store(node) => write!(f, "store/{node}"),
            Self::ExposedAuthority => f.write_str("trust/certificate/authority"),
            Self::Trust(node) => write!(f, "trust/{node}"),
            Self::Unsafe(key) => write!(f, "unsafe/{}", key.short()),
            Self::User(name) => write!(f, "user/{name}"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<&str> for ProblemSubject {
    /// The text is also the key of a stored alert, so one that would be written differently stays as it is.
    fn from(text: &str) -> Self {
        let known = Self::parse(text).filter(|subject| subject.to_string().as_str() == text);
        known.unwrap_or_else(|| Self::Other(text.to_owned()))
    }
}

impl From<String> for ProblemSubject {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

impl From<ProblemSubject> for String {
    fn from(subject: ProblemSubject) -> Self {
        subject.to_string()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KNOWN: &str = "address-hook api/n1 certificate/authority certificate/n1 cluster connection/n1 \
        containers/shop/shop-web-1 data/shop/db/n1/srv/db data/shop/db/n1/ disk/n1 gitops/shop/apps \
        example.com/v2/kind/gitops/shop/apps guard/shop/web guard/shop/web/take-over host/n1 job/shop/db \
        job/shop/db/volume.backup lag/n1 link/n1 node/n1 port/n1 receiver/ops release/shop rollout/shop/web \
        route/shop.test site/shop/web store/n1 trust/certificate/authority trust/n1 unsafe/containers/shop/web \
        join/n1 user/kim image/shop/web";

    #[test]
    fn every_name_is_written_as_it_was_read() {
        let unknown = ["", "backup/nightly", "containers/shop/web", "containers/shop/shop-web-01"];

        for text in KNOWN.split_whitespace().chain(unknown) {
            let subject: ProblemSubject = serde_json::from_value(json!(text)).unwrap();
            let is_unknown = matches!(subject, ProblemSubject::Other(_));
            assert_eq!((json!(subject), is_unknown), (json!(text), unknown.contains(&text)));
        }
    }

    #[test]
    fn a_replica_is_recognized_although_its_names_have_hyphens() {
        let subject = ProblemSubject::from("containers/my-shop/my-shop-web-2-10");

        assert_eq!(subject, ProblemSubject::Replica(ReplicaKey::new("my-shop", "web-2", 10)));
        assert_eq!(subject.scope(), ProblemScope::Object { group: "my-shop", name: "web-2" });
    }
}
