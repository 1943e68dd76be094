//! The table of all keys with their kind, default and description. The parser, defaults, rendered
//! files, schema and reference page are all derived from it.

use std::time::Duration;

pub(crate) use crate::kind::{Default, Kind};
use crate::section::SECTIONS;

/// One key of `smr.toml`.
#[derive(Debug)]
pub(crate) struct Field {
    /// Dotted key.
    pub(crate) key: &'static str,
    pub(crate) kind: Kind,
    pub(crate) default: Default,
    /// The description for the reference page and for comments in rendered files.
    pub(crate) doc: &'static str,
    /// An example value in TOML, for error messages and for keys without a default.
    pub(crate) example: &'static str,
}

impl Field {
    /// Splits the key into its table and its last part.
    pub(crate) fn split(&self) -> (&'static str, &'static str) {
        self.key.rsplit_once('.').expect("every key has the form `table.name`")
    }
}

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

const fn hours(n: u64) -> Duration {
    Duration::from_secs(n * 3600)
}

const KIB: u64 = 1 << 10;
const GIB: u64 = 1 << 30;

/// All keys, in output order.
pub(crate) const FIELDS: &[Field] = &[
    Field {
        key: "node.name",
        kind: Kind::Label,
        default: Default::Hostname,
        doc: "Name of the node in the cluster and in its certificate. A node that joins a cluster without this key is named `node-` followed by its id.",
        example: "\"node-1\"",
    },
    Field {
        key: "node.id",
        kind: Kind::Integer { min: 1, max: i64::MAX },
        default: Default::Unset,
        doc: "Numeric id of the node, unique in the cluster and never reused. If unset, it is assigned when the node is created.",
        example: "1",
    },
    Field {
        key: "node.domains",
        kind: Kind::Domains,
        default: Default::Literal("[]"),
        doc: "DNS names of the node. They are added to its certificate, along with `localhost` and `node.private`.",
        example: "[\"node-1.example.com\"]",
    },
    Field {
        key: "node.ips",
        kind: Kind::Ips,
        default: Default::Literal("[]"),
        doc: "IP addresses of the node. They are added to its certificate, along with 127.0.0.1 and ::1.",
        example: "[\"192.0.2.10\"]",
    },
    Field {
        key: "node.labels",
        kind: Kind::Labels,
        default: Default::Literal("{}"),
        doc: "Labels that definitions can use to select nodes.",
        example: "{ zone = \"a\" }",
    },
    Field {
        key: "node.open_firewall",
        kind: Kind::Bool,
        default: Default::Literal("false"),
        doc: "Whether the node opens its own ports where the host's iptables or nftables rules close them, again after each boot and reload: those of `api.listen`, `cluster.listen` and WireGuard, and those of `http` while there are routes. ufw, firewalld and the firewall of NixOS are left alone. `smrctl machine add --fix` sets it where it is needed.",
        example: "true",
    },
    Field {
        key: "node.reserved.cpu",
        kind: Kind::Number { min: 0.0, max: 4096.0 },
        default: Default::Literal("0.0"),
        doc: "Number of CPUs reserved for the host.",
        example: "0.5",
    },
    Field {
        key: "node.reserved.memory",
        kind: Kind::Size { min: 0, max: 1 << 50 },
        default: Default::Literal("\"0B\""),
        doc: "Memory reserved for the host.",
        example: "\"512MiB\"",
    },
    Field {
        key: "api.listen",
        kind: Kind::Addresses { empty: false, public: true },
        default: Default::Literal("[\"127.0.0.1:1443\", \"[::1]:1443\"]"),
        doc: "Addresses the API listens on. The default is reachable from this machine only. `[::]:1443` listens on all addresses, including IPv4. Port 0 picks a free port.",
        example: "[\"[::]:1443\"]",
    },
    Field {
        key: "api.body_limit",
        kind: Kind::Size { min: KIB, max: GIB },
        default: Default::Literal("\"16MiB\""),
        doc: "Maximum size of a request body.",
        example: "\"16MiB\"",
    },
    Field {
        key: "api.request_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Literal("\"30s\""),
        doc: "Timeout for a request. Streams (logs, events, exec) may take longer.",
        example: "\"30s\"",
    },
    Field {
        key: "api.drain_timeout",
        kind: Kind::Duration { min: seconds(0), max: hours(1) },
        default: Default::Literal("\"10s\""),
        doc: "How long requests in progress may continue when the node shuts down.",
        example: "\"10s\"",
    },
    Field {
        key: "cluster.listen",
        kind: Kind::Addresses { empty: true, public: true },
        default: Default::Literal("[\"127.0.0.1:9212\", \"[::1]:9212\"]"),
        doc: "Addresses to listen on for other nodes. Connections require TLS 1.3 and a node certificate of the cluster. The default is reachable from this machine only. If empty, the node runs standalone. Port 0 picks a free port.",
        example: "[\"[::]:9212\"]",
    },
    Field {
        key: "cluster.address",
        kind: Kind::Peer,
        default: Default::Unset,
        doc: "Address advertised to other nodes. Defaults to the first entry of `node.domains`, the first non-loopback entry of `node.ips` or the first entry of `cluster.listen`, in that order, with the port of `cluster.listen`.",
        example: "\"node-1.example.com:9212\"",
    },
    Field {
        key: "cluster.join",
        kind: Kind::Urls,
        default: Default::Literal("[]"),
        doc: "Control API URLs of members of the cluster to join, tried in order. The default port is 1443. A node that is already a member does not join again. Without this key and `token_file`, a new node starts its own cluster.",
        example: "[\"https://node-1.example.com:1443\"]",
    },
    Field {
        key: "cluster.token_file",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "File that holds a join token (`smrctl token create`). The token contains the members' addresses, so `join` may be empty. Not needed once the node is a member.",
        example: "\"/etc/smr/join-token\"",
    },
    Field {
        key: "cluster.role",
        kind: Kind::Choice(&["voter", "worker"]),
        default: Default::Literal("\"voter\""),
        doc: "Role to request when joining: a voter is eligible to vote, a worker never votes and gets only what its own replicas need. A node that joins with a token gets the role of the token instead.",
        example: "\"worker\"",
    },
    Field {
        key: "cluster.workers",
        kind: Kind::Choice(&["restricted"]),
        default: Default::Literal("\"restricted\""),
        doc: "Has no effect, because workers are always restricted. A node that needs the whole state must be a manager.",
        example: "\"restricted\"",
    },
    Field {
        key: "cluster.keep_secrets",
        kind: Kind::Bool,
        default: Default::Literal("false"),
        doc: "On a worker: keep the key of its secrets on disk, so that all its replicas start after a reboot without a manager.",
        example: "true",
    },
    Field {
        key: "cluster.join_timeout",
        kind: Kind::Duration { min: millis(100), max: seconds(3600) },
        default: Default::Literal("\"1m\""),
        doc: "How long to retry members that are unreachable or have no leader before joining fails. Each member is tried at least once.",
        example: "\"10m\"",
    },
    Field {
        key: "cluster.heartbeat",
        kind: Kind::Duration { min: millis(20), max: seconds(10) },
        default: Default::Literal("\"250ms\""),
        doc: "Interval between the leader's heartbeats. Must be the same on every node.",
        example: "\"250ms\"",
    },
    Field {
        key: "cluster.election_timeout",
        kind: Kind::Duration { min: millis(100), max: seconds(120) },
        default: Default::Literal("\"1s\""),
        doc: "Time without contact from the leader before a new election. Each node waits a random time between this value and twice this value. Must be at least three heartbeats.",
        example: "\"1s\"",
    },
    Field {
        key: "cluster.down_after",
        kind: Kind::Duration { min: seconds(1), max: seconds(600) },
        default: Default::Literal("\"5s\""),
        doc: "Time without contact before a node is marked down, provided that a second node cannot reach it either. Its replicas are then started elsewhere. The leader's value applies, unless the cluster settings override it. Must be at least twice `election_timeout`.",
        example: "\"5s\"",
    },
    Field {
        key: "overlay.enabled",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether containers on this node can join the network `cluster`.",
        example: "false",
    },
    Field {
        key: "overlay.cidr",
        kind: Kind::PrivateNet,
        default: Default::Literal("\"10.10.0.0/16\""),
        doc: "Address range from which node subnets are allocated. It must not be in use on the nodes' networks. If the first node's host already uses the default range, another one is chosen. The first node stores the range in the cluster. Other nodes inherit it, and must set the same value if they set this key. `smrctl net set` changes the cluster's range.",
        example: "\"10.10.0.0/16\"",
    },
    Field {
        key: "overlay.subnet_len",
        kind: Kind::Integer { min: 16, max: 29 },
        default: Default::Literal("24"),
        doc: "Prefix length of each node's subnet; 24 allows 253 containers. Must be longer than the prefix of `cidr`. Like `cidr`, it is stored in the cluster and must be the same on all nodes.",
        example: "24",
    },
    Field {
        key: "overlay.backend",
        kind: Kind::Choice(&["wireguard", "wireguard-kernel", "vxlan", "host-gw", "none"]),
        default: Default::Literal("\"wireguard\""),
        doc: "How packets travel between nodes: userspace WireGuard (any kernel with TUN), kernel WireGuard, VXLAN (**not encrypted**), or `host-gw` (alias `none`, **not encrypted**). `host-gw` uses no encapsulation: it adds routes to nodes on the same link, and relies on the administrator's routes for the others. Must be the same on every node, except that the two WireGuard backends can be mixed.",
        example: "\"wireguard-kernel\"",
    },
    Field {
        key: "overlay.port",
        kind: Kind::Integer { min: 1, max: 65_535 },
        default: Default::Literal("51820"),
        doc: "UDP port for overlay traffic from other nodes. It must be open in firewalls. With `vxlan` it defaults to 8472 and must be the same on every node; `host-gw` uses no port. If unset, WireGuard moves to the next free port while a replica on this node publishes the default one.",
        example: "51820",
    },
    Field {
        key: "overlay.interface",
        kind: Kind::Interface,
        default: Default::Literal("\"smr0\""),
        doc: "Name of the overlay interface. The container bridge has the same name prefixed with `br-`.",
        example: "\"smr0\"",
    },
    Field {
        key: "overlay.mtu",
        kind: Kind::Integer { min: 576, max: 65_535 },
        default: Default::Unset,
        doc: "MTU for containers. Defaults to the MTU of the interface towards the other nodes or 1500, whichever is less, minus the encryption overhead, and at least 1280. Set it lower if `smrctl status` names a link that loses packets, and higher only if every path between the nodes carries jumbo frames.",
        example: "1420",
    },
    Field {
        key: "overlay.offload",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether encrypted packets are passed to the kernel in batches, so that the network card can segment them. Some cards then drop packets: large transfers between nodes are slow or hang, while pings work. Only applies to `overlay.backend = \"wireguard\"`.",
        example: "false",
    },
    Field {
        key: "overlay.public_address",
        kind: Kind::Ip,
        default: Default::Unset,
        doc: "Address that other nodes send overlay packets to. Defaults to the host of `cluster.address`.",
        example: "\"192.0.2.10\"",
    },
    Field {
        key: "overlay.key_rotation",
        kind: Kind::Age { min: hours(1), max: hours(10 * 8760) },
        default: Default::Literal("\"30d\""),
        doc: "Age at which this node rotates its WireGuard key, with up to 10% jitter so that nodes do not rotate together. `off` disables rotation. Connections are not interrupted. `smrctl net rotate-key` rotates immediately.",
        example: "\"30d\"",
    },
    Field {
        key: "dns.enabled",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether containers use this node as their DNS resolver. If disabled, Docker's resolver answers, but only for containers on the same node and network.",
        example: "false",
    },
    Field {
        key: "dns.port",
        kind: Kind::Integer { min: 1, max: 65_535 },
        default: Default::Literal("10053"),
        doc: "Port the resolver listens on, at the addresses of Docker's bridges. Container queries to port 53 are redirected to it, so the host's port 53 stays free. If unset, the resolver moves to the next free port while a replica on this node publishes the default one.",
        example: "10053",
    },
    Field {
        key: "dns.upstreams",
        kind: Kind::Addresses { empty: true, public: false },
        default: Default::Literal("[]"),
        doc: "Upstream resolvers for all other names. If empty, those in the host's `/etc/resolv.conf` are used.",
        example: "[\"192.0.2.53:53\"]",
    },
    Field {
        key: "dns.cache_size",
        kind: Kind::Size { min: 0, max: GIB },
        default: Default::Literal("\"8MiB\""),
        doc: "Approximate memory limit for cached upstream answers. 0 disables the cache.",
        example: "\"32MiB\"",
    },
    Field {
        key: "dns.domain",
        kind: Kind::Label,
        default: Default::Literal("\"private\""),
        doc: "Last label of replica names. Must be the same on every node.",
        example: "\"private\"",
    },
    Field {
        key: "http.listen",
        kind: Kind::Addresses { empty: true, public: true },
        default: Default::Literal("[\"0.0.0.0:80\", \"[::]:80\"]"),
        doc: "Addresses for plain HTTP: redirects to HTTPS, ACME challenges, and routes with `tls: off`.",
        example: "[\"192.0.2.10:80\"]",
    },
    Field {
        key: "http.listen_tls",
        kind: Kind::Addresses { empty: true, public: true },
        default: Default::Literal("[\"0.0.0.0:443\", \"[::]:443\"]"),
        doc: "Addresses for HTTPS. Redirects always name port 443. If both lists are empty, this node serves no routes.",
        example: "[\"192.0.2.10:443\"]",
    },
    Field {
        key: "http.trusted",
        kind: Kind::Networks,
        default: Default::Literal("[]"),
        doc: "Load balancers in front of the node. Their `X-Forwarded-*` headers are kept; those of other clients are replaced. They may use the PROXY protocol, and TLS without a server name. List a TCP load balancer only if it sends the PROXY protocol.",
        example: "[\"192.0.2.0/24\"]",
    },
    Field {
        key: "http.access_log",
        kind: Kind::Choice(&["off", "text", "json"]),
        default: Default::Literal("\"off\""),
        doc: "Whether and how each request is written to the node's log. Query strings are left out.",
        example: "\"json\"",
    },
    Field {
        key: "http.prefer_near",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether routes prefer the replicas whose round trip is within 10 ms of the nearest one. The others get requests when those fail or are busy.",
        example: "false",
    },
    Field {
        key: "http.address_hook",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "Program that leads visitors to the nodes that serve, by editing DNS records or moving a floating address. The leader runs it as `PROGRAM ADDRESS...` whenever that list changes, and after an election. Set it on every manager.",
        example: "\"/etc/smr/address-hook\"",
    },
    Field {
        key: "etcd.enabled",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether the etcd API is served.",
        example: "false",
    },
    Field {
        key: "etcd.listen",
        kind: Kind::Addresses { empty: true, public: false },
        default: Default::Literal("[\"127.0.0.1:2379\"]"),
        doc: "Addresses the etcd API listens on. They must be loopback, because there is no TLS or authentication, as stock flannel and etcdctl expect.",
        example: "[\"127.0.0.1:2379\"]",
    },
    Field {
        key: "etcd.containers",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether containers may read `custom` objects (nothing else) at `node.private:2379`.",
        example: "false",
    },
    Field {
        key: "telemetry.listen",
        kind: Kind::Addresses { empty: true, public: false },
        default: Default::Literal("[]"),
        doc: "Addresses that serve `/metrics`, `/healthz` and `/readyz` over plain HTTP, without certificates. Disabled by default. Must be loopback unless `allow_remote` is true.",
        example: "[\"127.0.0.1:9443\"]",
    },
    Field {
        key: "telemetry.allow_remote",
        kind: Kind::Bool,
        default: Default::Literal("false"),
        doc: "Whether `listen` may be reachable from other machines.",
        example: "true",
    },
    Field {
        key: "telemetry.log_level",
        kind: Kind::Choice(&["error", "warn", "info", "debug", "trace"]),
        default: Default::Literal("\"info\""),
        doc: "Minimum severity to log.",
        example: "\"info\"",
    },
    Field {
        key: "telemetry.log_format",
        kind: Kind::Choice(&["text", "json"]),
        default: Default::Literal("\"text\""),
        doc: "Log format: human-readable text, or one JSON object per line.",
        example: "\"json\"",
    },
    Field {
        key: "dashboard.listen",
        kind: Kind::Addresses { empty: true, public: true },
        default: Default::Literal("[]"),
        doc: "Addresses that serve the dashboard to remote browsers over TLS. Disabled by default. `smrctl dashboard --at` creates sign-in links.",
        example: "[\"[::]:8443\"]",
    },
    Field {
        key: "dashboard.certificate",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "PEM file with a certificate that browsers trust, followed by its intermediates. It is reloaded when it changes. If unset, the node's own certificate is used, and browsers show a warning.",
        example: "\"/etc/smr/dashboard.crt\"",
    },
    Field {
        key: "dashboard.key",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "PEM file with the private key of `certificate`.",
        example: "\"/etc/smr/dashboard.key\"",
    },
    Field {
        key: "dashboard.names",
        kind: Kind::Domains,
        default: Default::Literal("[]"),
        doc: "Host names at which browsers reach the dashboard. Requests for other names are rejected. Defaults to the names in the certificate. `node.ips` and the address that the browser connected to are always accepted.",
        example: "[\"smr.example.com\"]",
    },
    Field {
        key: "data.dir",
        kind: Kind::Path,
        default: Default::Literal("\"/var/lib/smr\""),
        doc: "Directory for the store, keys and certificates. Only one node can use it at a time.",
        example: "\"/var/lib/smr\"",
    },
    Field {
        key: "docker.host",
        kind: Kind::Socket,
        default: Default::Literal("\"unix:///var/run/docker.sock\""),
        doc: "Socket of the Docker engine.",
        example: "\"unix:///var/run/docker.sock\"",
    },
    Field {
        key: "docker.parallelism",
        kind: Kind::Integer { min: 1, max: 256 },
        default: Default::Literal("8"),
        doc: "Maximum number of containers that are created, started or removed concurrently.",
        example: "8",
    },
    Field {
        key: "docker.request_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Literal("\"2m\""),
        doc: "Timeout for a request to the engine. Streams and image pulls may take longer.",
        example: "\"2m\"",
    },
    Field {
        key: "docker.image_cleanup_percent",
        kind: Kind::Integer { min: 1, max: 100 },
        default: Default::Literal("80"),
        doc: "Usage of the engine's disk above which the node removes images that it pulled or copied and that no container or kept release uses. 100 turns the cleanup off.",
        example: "80",
    },
    Field {
        key: "docker.image_cleanup_free",
        kind: Kind::Size { min: 1 << 20, max: 1 << 50 },
        default: Default::Literal("\"20GiB\""),
        doc: "Free space that is enough for the engine's disk, even above `image_cleanup_percent`.",
        example: "\"20GiB\"",
    },
    Field {
        key: "docker_api.enabled",
        kind: Kind::Bool,
        default: Default::Literal("true"),
        doc: "Whether the node serves Docker's API on `socket` and on the port of the control API.",
        example: "false",
    },
    Field {
        key: "docker_api.socket",
        kind: Kind::Path,
        default: Default::Literal("\"/run/smr/docker.sock\""),
        doc: "Path of the Unix socket. Everyone who can connect to it is an administrator of the cluster.",
        example: "\"/run/smr/docker.sock\"",
    },
    Field {
        key: "docker_api.group",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Name or id of the group that may use `socket`. If unset, it is the group that may use the engine's socket, usually `docker`.",
        example: "\"docker\"",
    },
    Field {
        key: "bootstrap.manifests",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "Directory of definitions that is applied at start and again whenever its files change.",
        example: "\"/etc/smr/manifests\"",
    },
    Field {
        key: "gitops.repository",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "URL of a repository whose definitions are applied and kept in sync, as `gitops/smr/main`.",
        example: "\"https://git.example.com/team/shop.git\"",
    },
    Field {
        key: "gitops.revision",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Branch, tag or commit. Defaults to the repository's default branch.",
        example: "\"main\"",
    },
    Field {
        key: "gitops.directory",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Directory of the definitions in the repository. Defaults to its root.",
        example: "\"deploy/production\"",
    },
    Field {
        key: "gitops.user",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "User name for reading the repository over HTTPS.",
        example: "\"deploy\"",
    },
    Field {
        key: "gitops.password_file",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "File with the password or token of `user`.",
        example: "\"/etc/smr/git-token\"",
    },
    Field {
        key: "gitops.key_file",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "File with a private key for reading the repository over SSH.",
        example: "\"/etc/smr/git-key\"",
    },
    Field {
        key: "gitops.age_key_file",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "File with the age key for decrypting SOPS files.",
        example: "\"/etc/smr/age-key\"",
    },
    Field {
        key: "gitops.fetch_limit",
        kind: Kind::Size { min: KIB, max: 64 * GIB },
        default: Default::Literal("\"256MiB\""),
        doc: "Maximum size of a single fetch.",
        example: "\"1GiB\"",
    },
    Field {
        key: "gitops.fetch_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Literal("\"2m\""),
        doc: "Timeout for a single fetch.",
        example: "\"10m\"",
    },
    Field {
        key: "gitops.webhook_listen",
        kind: Kind::Addresses { empty: true, public: true },
        default: Default::Literal("[]"),
        doc: "Addresses that receive push webhooks from GitHub, GitLab, Gitea and Forgejo. They use plain HTTP, so put a TLS proxy in front. Disabled by default.",
        example: "[\"127.0.0.1:9444\"]",
    },
    Field {
        key: "gitops.webhook_secret_file",
        kind: Kind::SecretFile,
        default: Default::Unset,
        doc: "File with the webhook secret configured on the Git server. Webhooks without it are rejected.",
        example: "\"/etc/smr/webhook-secret\"",
    },
    Field {
        key: "packs.require_signature",
        kind: Kind::Bool,
        default: Default::Literal("false"),
        doc: "Whether packs from registries are only applied if they are signed by one of `trusted_keys`.",
        example: "true",
    },
    Field {
        key: "packs.trusted_keys",
        kind: Kind::Paths,
        default: Default::Literal("[]"),
        doc: "PEM files with the public keys of trusted pack signers.",
        example: "[\"/etc/smr/team.pub\"]",
    },
    Field {
        key: "alerts.receivers",
        kind: Kind::Receivers,
        default: Default::Literal("{}"),
        doc: "Alert receivers. Each is a table `[alerts.receivers.NAME]` with a `type`: `webhook`, `slack`, `discord`, `ntfy`, `gotify`, `mail` or `heartbeat`. docs/reference/alerts.md has an example of each. Those of `smrctl alerts add` are used in addition.",
        example: "{ ops = { type = \"slack\", url_file = \"/etc/smr/slack-url\" } }",
    },
    Field {
        key: "alerts.after",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Literal("\"10s\""),
        doc: "How long a problem must last before receivers are notified. Alerts that arrive within half of this time are grouped into one message.",
        example: "\"10s\"",
    },
    Field {
        key: "alerts.waiting",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Literal("\"1m\""),
        doc: "How long something may be pending (on a node, an object, another replica or a sync) before it counts as a problem.",
        example: "\"5m\"",
    },
    Field {
        key: "alerts.quiet",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Literal("\"1m\""),
        doc: "Time without problems before an alert resolves, and the minimum interval between two messages to a receiver.",
        example: "\"1m\"",
    },
    Field {
        key: "logs.keep",
        kind: Kind::Duration { min: seconds(60), max: hours(24 * 365) },
        default: Default::Literal("\"7d\""),
        doc: "How long the log of a removed container is kept.",
        example: "\"7d\"",
    },
    Field {
        key: "logs.max_size",
        kind: Kind::Size { min: 1 << 20, max: 4 << 30 },
        default: Default::Literal("\"512MiB\""),
        doc: "Disk space for these logs. The object that takes the most loses its oldest log first.",
        example: "\"512MiB\"",
    },
    Field {
        key: "acme.dns_hook",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "Program that edits DNS records for wildcard certificates, and for names that the CA cannot reach. It is run as `PROGRAM present NAME VALUE` and must exit when the TXT record is published, and later as `PROGRAM cleanup NAME VALUE`.",
        example: "\"/etc/smr/dns-hook\"",
    },
    Field {
        key: "certificates.authority",
        kind: Kind::Duration { min: hours(24), max: hours(24 * 36_500) },
        default: Default::Literal("\"3650d\""),
        doc: "Lifetime of the cluster's CA certificate. Changing it does not affect an existing CA.",
        example: "\"3650d\"",
    },
    Field {
        key: "certificates.node",
        kind: Kind::Duration { min: hours(1), max: hours(24 * 3650) },
        default: Default::Literal("\"90d\""),
        doc: "Lifetime of node certificates. Must not exceed that of the CA.",
        example: "\"90d\"",
    },
    Field {
        key: "certificates.user",
        kind: Kind::Duration { min: hours(1), max: hours(24 * 3650) },
        default: Default::Literal("\"365d\""),
        doc: "Lifetime of user certificates. Must not exceed that of the CA.",
        example: "\"365d\"",
    },
    Field {
        key: "store.snapshot_every",
        kind: Kind::Integer { min: 100, max: 10_000_000 },
        default: Default::Literal("10000"),
        doc: "Number of log entries between snapshots. A lower value means faster starts but more disk writes.",
        example: "10000",
    },
    Field {
        key: "store.keep_revisions",
        kind: Kind::Integer { min: 100, max: 10_000_000 },
        default: Default::Literal("10000"),
        doc: "Number of past revisions kept so that watches and event streams can resume.",
        example: "10000",
    },
    Field {
        key: "contexts.dir",
        kind: Kind::Path,
        default: Default::ContextsDir,
        doc: "Directory to which the node writes the admin context (mode 0600) at start.",
        example: "\"/root/.smrctl/contexts\"",
    },
];

/// Returns the field for a key.
pub(crate) fn find(key: &str) -> Option<&'static Field> {
    FIELDS.iter().find(|field| field.key == key)
}

/// Returns whether a key is a table.
pub(crate) fn is_section(key: &str) -> bool {
    SECTIONS.iter().any(|section| section.key == key)
}

/// Returns the names of the keys and tables directly in `table`. `""` is the top level.
pub(crate) fn children(table: &str) -> Vec<&'static str> {
    let keys = FIELDS.iter().map(|field| field.key);
    let tables = SECTIONS.iter().map(|section| section.key);
    let mut names: Vec<&str> = keys
        .chain(tables)
        .filter_map(|key| match key.rsplit_once('.') {
            Some((parent, name)) => (parent == table).then_some(name),
            None => table.is_empty().then_some(key),
        })
        .collect();
    names.sort_unstable();
    names
}
