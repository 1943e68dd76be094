//! The table of all keys: kind, default, meaning. Parser, defaults, rendered files, schema and
//! reference page are made from it.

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
    /// Sentences for the reference page and the comments of rendered files.
    pub(crate) doc: &'static str,
    /// A value in TOML, for messages and for keys without default.
    pub(crate) example: &'static str,
}

impl Field {
    /// The table the key is in and its last part.
    pub(crate) fn split(&self) -> (&'static str, &'static str) {
        self.key.rsplit_once('.').expect("every key is in a table")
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

/// All keys, in the order they are written in.
pub(crate) const FIELDS: &[Field] = &[
    Field {
        key: "node.name",
        kind: Kind::Label,
        default: Default::Hostname,
        doc: "Name of the node in the cluster and in its certificate. A node that joins a cluster \
              without a name set here is named `node-` and its number.",
        example: "\"node-1\"",
    },
    Field {
        key: "node.id",
        kind: Kind::Integer { min: 1, max: i64::MAX },
        default: Default::Unset,
        doc: "Number of the node in the cluster, unique and never reused. Chosen when the node is \
              made unless it is set here.",
        example: "1",
    },
    Field {
        key: "node.domains",
        kind: Kind::Domains,
        default: Default::Is("[]"),
        doc: "DNS names under which the node is reached. They go into its certificate, beside \
              `localhost` and `node.private`.",
        example: "[\"node-1.example.com\"]",
    },
    Field {
        key: "node.ips",
        kind: Kind::Ips,
        default: Default::Is("[]"),
        doc: "IP addresses under which the node is reached. They go into its certificate, beside \
              127.0.0.1 and ::1.",
        example: "[\"192.0.2.10\"]",
    },
    Field {
        key: "node.labels",
        kind: Kind::Labels,
        default: Default::Is("{}"),
        doc: "Labels by which definitions can choose nodes.",
        example: "{ zone = \"a\" }",
    },
    Field {
        key: "node.reserved.cpu",
        kind: Kind::Number { min: 0.0, max: 4096.0 },
        default: Default::Is("0.0"),
        doc: "Processors.",
        example: "0.5",
    },
    Field {
        key: "node.reserved.memory",
        kind: Kind::Size { min: 0, max: 1 << 50 },
        default: Default::Is("\"0B\""),
        doc: "Memory.",
        example: "\"512MiB\"",
    },
    Field {
        key: "api.listen",
        kind: Kind::Addresses { empty: false },
        default: Default::Is("[\"127.0.0.1:1443\", \"[::1]:1443\"]"),
        doc: "Addresses the API listens on. The default is reachable from this machine only; \
              `[::]:1443` is every address, IPv4 included. Port 0 takes a free port.",
        example: "[\"[::]:1443\"]",
    },
    Field {
        key: "api.body_limit",
        kind: Kind::Size { min: KIB, max: GIB },
        default: Default::Is("\"16MiB\""),
        doc: "Longest body of a request.",
        example: "\"16MiB\"",
    },
    Field {
        key: "api.request_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Is("\"30s\""),
        doc: "Longest time for a request. Streams (logs, events, exec) may take longer.",
        example: "\"30s\"",
    },
    Field {
        key: "api.drain_timeout",
        kind: Kind::Duration { min: seconds(0), max: hours(1) },
        default: Default::Is("\"10s\""),
        doc: "How long requests in progress may go on when the node is told to stop.",
        example: "\"10s\"",
    },
    Field {
        key: "cluster.listen",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[\"127.0.0.1:9212\", \"[::1]:9212\"]"),
        doc: "Addresses that other nodes are answered at: TLS 1.3, a node certificate of the \
              cluster is required. The default is reachable from this machine only; empty: this \
              node stays alone. Port 0 takes a free port.",
        example: "[\"[::]:9212\"]",
    },
    Field {
        key: "cluster.address",
        kind: Kind::Peer,
        default: Default::Unset,
        doc: "Where other nodes reach this one. Unless it is set: the first of `node.domains`, \
              else of `node.ips` that is not loopback, else of `cluster.listen`, with the port of \
              `cluster.listen`.",
        example: "\"node-1.example.com:9212\"",
    },
    Field {
        key: "cluster.join",
        kind: Kind::Urls,
        default: Default::Is("[]"),
        doc: "Control APIs of members of the cluster to join, tried in this order, port 1443 \
              unless given. A node that is a member already does not join again. Without it, and \
              without `token_file`, a new node begins a cluster of its own.",
        example: "[\"https://node-1.example.com:1443\"]",
    },
    Field {
        key: "cluster.token_file",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File that holds a join token (`smrctl token create`). A token names the \
              members' addresses, so that `join` may stay empty. Not needed once the node is a \
              member.",
        example: "\"/etc/smr/join-token\"",
    },
    Field {
        key: "cluster.role",
        kind: Kind::Choice(&["voter", "worker"]),
        default: Default::Is("\"voter\""),
        doc: "What the node asks to be when it joins: a voter may be given a vote, a worker never \
              is. A join token may say otherwise.",
        example: "\"worker\"",
    },
    Field {
        key: "cluster.join_timeout",
        kind: Kind::Duration { min: millis(100), max: seconds(3600) },
        default: Default::Is("\"1m\""),
        doc: "How long members that cannot be reached, or have no leader, are tried before joining \
              is given up. Each is asked once at least.",
        example: "\"10m\"",
    },
    Field {
        key: "cluster.heartbeat",
        kind: Kind::Duration { min: millis(20), max: seconds(10) },
        default: Default::Is("\"250ms\""),
        doc: "How often the leader tells the others that it is there. The same on every node.",
        example: "\"250ms\"",
    },
    Field {
        key: "cluster.election_timeout",
        kind: Kind::Duration { min: millis(100), max: seconds(120) },
        default: Default::Is("\"1s\""),
        doc: "Silence of the leader after which another one is elected; each node waits a random \
              time between this and twice this. At least three heartbeats.",
        example: "\"1s\"",
    },
    Field {
        key: "cluster.down_after",
        kind: Kind::Duration { min: seconds(1), max: seconds(600) },
        default: Default::Is("\"5s\""),
        doc: "Silence of a node after which it is down, if a second node cannot reach it either: \
              what ran there is started elsewhere. The leader's value counts, unless the settings \
              of the cluster have one. At least twice `election_timeout`.",
        example: "\"5s\"",
    },
    Field {
        key: "overlay.enabled",
        kind: Kind::Bool,
        default: Default::Is("true"),
        doc: "Whether containers of this node can join the network `cluster`.",
        example: "false",
    },
    Field {
        key: "overlay.cidr",
        kind: Kind::PrivateNet,
        default: Default::Is("\"10.10.0.0/16\""),
        doc: "Range the nodes' subnets are cut from. It must not be in use where the nodes are; where the \
              host of the first node uses the default itself, another one is taken. \
              The first node writes it into the cluster. Another one that has the key must have the \
              same; without it, it has what the cluster has. `smrctl net set` changes the cluster's.",
        example: "\"10.10.0.0/16\"",
    },
    Field {
        key: "overlay.subnet_len",
        kind: Kind::Integer { min: 16, max: 29 },
        default: Default::Is("24"),
        doc: "Prefix length of the subnet each node gets: 24 is 253 containers. Longer than that \
              of `cidr`, and the cluster's as that is.",
        example: "24",
    },
    Field {
        key: "overlay.backend",
        kind: Kind::Choice(&["wireguard", "wireguard-kernel", "vxlan", "host-gw", "none"]),
        default: Default::Is("\"wireguard\""),
        doc: "How packets get to other nodes: WireGuard in this process (any kernel with TUN), \
              WireGuard of the kernel, VXLAN (**not encrypted**), or `host-gw` (also `none`): packets travel as \
              they are (**not encrypted**), by routes to nodes on the same link and by the \
              administrator's to others. The same on every node, but the first two may be mixed.",
        example: "\"wireguard-kernel\"",
    },
    Field {
        key: "overlay.port",
        kind: Kind::Integer { min: 1, max: 65_535 },
        default: Default::Is("51820"),
        doc: "UDP port for the packets of other nodes. It has to be open in firewalls. With \
              `vxlan` it is 8472 unless set, and the same on every node; `none` has no port. Unless it is set, \
              WireGuard moves to the next free port while a replica on this node publishes this one.",
        example: "51820",
    },
    Field {
        key: "overlay.interface",
        kind: Kind::Interface,
        default: Default::Is("\"smr0\""),
        doc: "Name of the interface towards other nodes. The bridge of the containers is called \
              `br-` and this.",
        example: "\"smr0\"",
    },
    Field {
        key: "overlay.mtu",
        kind: Kind::Integer { min: 576, max: 65_535 },
        default: Default::Unset,
        doc: "Largest packet of a container. Unless it is set: that of the interface towards the \
              other nodes, less what encryption adds.",
        example: "1420",
    },
    Field {
        key: "overlay.offload",
        kind: Kind::Bool,
        default: Default::Is("true"),
        doc: "Whether many encrypted packets are given to the kernel at once, which lets the network card \
              split them. Some cards lose packets then: large transfers between nodes are slow or hang, \
              pings are answered. Only for `overlay.backend = \"wireguard\"`.",
        example: "false",
    },
    Field {
        key: "overlay.public_address",
        kind: Kind::Ip,
        default: Default::Unset,
        doc: "Address other nodes send packets to. Unless it is set: that of `cluster.address`.",
        example: "\"192.0.2.10\"",
    },
    Field {
        key: "overlay.key_rotation",
        kind: Kind::Age { min: hours(1), max: hours(10 * 8760) },
        default: Default::Is("\"30d\""),
        doc: "How old this node's WireGuard key gets before it makes another one, give or take a \
              tenth so that nodes do not do that together; `off` for never. No connection breaks. \
              `smrctl net rotate-key` does it at once.",
        example: "\"30d\"",
    },
    Field {
        key: "dns.enabled",
        kind: Kind::Bool,
        default: Default::Is("true"),
        doc: "Whether containers get this node as their resolver. Without it Docker's resolver \
              answers, for containers of the same node and network.",
        example: "false",
    },
    Field {
        key: "dns.port",
        kind: Kind::Integer { min: 1, max: 65_535 },
        default: Default::Is("10053"),
        doc: "Port on which the resolver listens, on the addresses of Docker's bridges. Containers ask \
              at 53 and are led there, so that the host's port 53 is free for others. Unless it is set, the \
              resolver moves to the next free port while a replica on this node publishes this one.",
        example: "10053",
    },
    Field {
        key: "dns.upstreams",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[]"),
        doc: "Resolvers for all other names. Empty: those of the machine's `/etc/resolv.conf`.",
        example: "[\"192.0.2.53:53\"]",
    },
    Field {
        key: "dns.cache_size",
        kind: Kind::Size { min: 0, max: GIB },
        default: Default::Is("\"8MiB\""),
        doc: "Memory for the answers of other resolvers, about; 0 keeps none.",
        example: "\"32MiB\"",
    },
    Field {
        key: "dns.domain",
        kind: Kind::Label,
        default: Default::Is("\"private\""),
        doc: "Last part of the names of replicas. The same on every node.",
        example: "\"private\"",
    },
    Field {
        key: "etcd.enabled",
        kind: Kind::Bool,
        default: Default::Is("true"),
        doc: "Whether it answers at all.",
        example: "false",
    },
    Field {
        key: "etcd.listen",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[\"127.0.0.1:2379\"]"),
        doc: "Addresses it answers on. There is neither TLS nor a password, as stock flannel and \
              etcdctl expect it, so they must be loopback.",
        example: "[\"127.0.0.1:2379\"]",
    },
    Field {
        key: "etcd.containers",
        kind: Kind::Bool,
        default: Default::Is("true"),
        doc: "Whether containers may read `custom` objects (nothing else) at `node.private:2379`.",
        example: "false",
    },
    Field {
        key: "telemetry.listen",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[]"),
        doc: "Addresses that serve `/metrics`, `/healthz` and `/readyz` over plain HTTP, without \
              certificates. Off unless set; must be loopback unless `allow_remote` is true.",
        example: "[\"127.0.0.1:9443\"]",
    },
    Field {
        key: "telemetry.allow_remote",
        kind: Kind::Bool,
        default: Default::Is("false"),
        doc: "Whether `listen` may be reachable from other machines.",
        example: "true",
    },
    Field {
        key: "telemetry.log_level",
        kind: Kind::Choice(&["error", "warn", "info", "debug", "trace"]),
        default: Default::Is("\"info\""),
        doc: "Least severity that is logged.",
        example: "\"info\"",
    },
    Field {
        key: "telemetry.log_format",
        kind: Kind::Choice(&["text", "json"]),
        default: Default::Is("\"text\""),
        doc: "Lines for people, or one JSON object per line.",
        example: "\"json\"",
    },
    Field {
        key: "dashboard.listen",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[]"),
        doc: "Addresses that serve the dashboard's pages to browsers of other machines, over TLS. Off unless set. \
              `smrctl dashboard --at` makes the links that sign a browser in.",
        example: "[\"[::]:8443\"]",
    },
    Field {
        key: "dashboard.certificate",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with a certificate that browsers trust and those between it and its authority, in PEM form. It is \
              read again when it changes. Unless it is set browsers get the node's own certificate, and warn.",
        example: "\"/etc/smr/dashboard.crt\"",
    },
    Field {
        key: "dashboard.key",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with the private key of `certificate`, in PEM form.",
        example: "\"/etc/smr/dashboard.key\"",
    },
    Field {
        key: "dashboard.names",
        kind: Kind::Domains,
        default: Default::Is("[]"),
        doc: "Names under which browsers reach the pages; requests for others are refused. Unless it is set: those \
              in the certificate. `node.ips` and the address that was connected to always count.",
        example: "[\"smr.example.com\"]",
    },
    Field {
        key: "data.dir",
        kind: Kind::Path,
        default: Default::Is("\"/var/lib/smr\""),
        doc: "Directory of the store, the keys and the certificates. One node at a time uses it.",
        example: "\"/var/lib/smr\"",
    },
    Field {
        key: "docker.host",
        kind: Kind::Socket,
        default: Default::Is("\"unix:///var/run/docker.sock\""),
        doc: "Socket of the Docker engine.",
        example: "\"unix:///var/run/docker.sock\"",
    },
    Field {
        key: "docker.parallelism",
        kind: Kind::Integer { min: 1, max: 256 },
        default: Default::Is("8"),
        doc: "How many containers are created, started or removed at the same time.",
        example: "8",
    },
    Field {
        key: "docker.request_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Is("\"2m\""),
        doc: "Longest time for a request to the engine. Streams and image pulls may take longer.",
        example: "\"2m\"",
    },
    Field {
        key: "bootstrap.manifests",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "Directory of definitions that is applied at start and kept applied when its files \
              change.",
        example: "\"/etc/smr/manifests\"",
    },
    Field {
        key: "gitops.repository",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Address of a repository whose definitions are applied and kept applied, as `gitops/smr/main`.",
        example: "\"https://git.example.com/team/shop.git\"",
    },
    Field {
        key: "gitops.revision",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Branch, tag or commit; the repository's own branch unless set.",
        example: "\"main\"",
    },
    Field {
        key: "gitops.directory",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "Directory of the definitions in the repository; its top unless set.",
        example: "\"deploy/production\"",
    },
    Field {
        key: "gitops.user",
        kind: Kind::Text,
        default: Default::Unset,
        doc: "User who may read the repository over HTTPS.",
        example: "\"deploy\"",
    },
    Field {
        key: "gitops.password_file",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with that user's password or token.",
        example: "\"/etc/smr/git-token\"",
    },
    Field {
        key: "gitops.key_file",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with a private key that may read the repository over SSH.",
        example: "\"/etc/smr/git-key\"",
    },
    Field {
        key: "gitops.age_key_file",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with the age key that files encrypted with SOPS are read with.",
        example: "\"/etc/smr/age-key\"",
    },
    Field {
        key: "gitops.fetch_limit",
        kind: Kind::Size { min: KIB, max: 64 * GIB },
        default: Default::Is("\"256MiB\""),
        doc: "Most that is fetched of a repository at once.",
        example: "\"1GiB\"",
    },
    Field {
        key: "gitops.fetch_timeout",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Is("\"2m\""),
        doc: "Longest time for that.",
        example: "\"10m\"",
    },
    Field {
        key: "gitops.webhook_listen",
        kind: Kind::Addresses { empty: true },
        default: Default::Is("[]"),
        doc: "Addresses on which GitHub, GitLab, Gitea and Forgejo tell of new commits, over plain HTTP: put a proxy \
              with TLS before it. Off unless set.",
        example: "[\"127.0.0.1:9444\"]",
    },
    Field {
        key: "gitops.webhook_secret_file",
        kind: Kind::Path,
        default: Default::Unset,
        doc: "File with the secret that these servers were given. Nobody else is listened to.",
        example: "\"/etc/smr/webhook-secret\"",
    },
    Field {
        key: "packs.require_signature",
        kind: Kind::Bool,
        default: Default::Is("false"),
        doc: "Whether packs of registries are applied only if one of `trusted_keys` has signed them.",
        example: "true",
    },
    Field {
        key: "packs.trusted_keys",
        kind: Kind::Paths,
        default: Default::Is("[]"),
        doc: "Files with the public keys of those who sign packs, in PEM form.",
        example: "[\"/etc/smr/team.pub\"]",
    },
    Field {
        key: "alerts.receivers",
        kind: Kind::Receivers,
        default: Default::Is("{}"),
        doc: "Who is told, each a table `[alerts.receivers.NAME]` with a `type`: `webhook`, `slack`, `discord`, `ntfy`, `gotify` or `mail`. docs/alerts.md has an example of each.",
        example: "{ ops = { type = \"slack\", url_file = \"/etc/smr/slack-url\" } }",
    },
    Field {
        key: "alerts.after",
        kind: Kind::Duration { min: seconds(1), max: hours(1) },
        default: Default::Is("\"10s\""),
        doc: "How long trouble lasts before somebody is told. What comes within half of that is one message.",
        example: "\"10s\"",
    },
    Field {
        key: "alerts.waiting",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Is("\"1m\""),
        doc: "How long something may wait (for a node, an object, another replica, a sync) before that is trouble.",
        example: "\"5m\"",
    },
    Field {
        key: "alerts.quiet",
        kind: Kind::Duration { min: seconds(1), max: hours(24) },
        default: Default::Is("\"1m\""),
        doc: "How long everything has to be well before trouble is over, and the least time between two messages to a receiver.",
        example: "\"1m\"",
    },
    Field {
        key: "certificates.authority",
        kind: Kind::Duration { min: hours(24), max: hours(24 * 36_500) },
        default: Default::Is("\"3650d\""),
        doc: "The cluster's authority. It is made once; a change does not touch an existing one.",
        example: "\"3650d\"",
    },
    Field {
        key: "certificates.node",
        kind: Kind::Duration { min: hours(1), max: hours(24 * 3650) },
        default: Default::Is("\"90d\""),
        doc: "Certificates of nodes. Not longer than the authority's.",
        example: "\"90d\"",
    },
    Field {
        key: "certificates.user",
        kind: Kind::Duration { min: hours(1), max: hours(24 * 3650) },
        default: Default::Is("\"365d\""),
        doc: "Certificates of users. Not longer than the authority's.",
        example: "\"365d\"",
    },
    Field {
        key: "store.snapshot_every",
        kind: Kind::Integer { min: 100, max: 10_000_000 },
        default: Default::Is("10000"),
        doc: "Log entries between two snapshots. Fewer: faster start, more writing.",
        example: "10000",
    },
    Field {
        key: "store.keep_revisions",
        kind: Kind::Integer { min: 100, max: 10_000_000 },
        default: Default::Is("10000"),
        doc: "Revisions that stay readable, so that watches and event streams can resume.",
        example: "10000",
    },
    Field {
        key: "contexts.dir",
        kind: Kind::Path,
        default: Default::ContextsDir,
        doc: "Directory the admin context is written to (mode 0600) when the node starts.",
        example: "\"/root/.smrctl/contexts\"",
    },
];

/// The field of a key.
pub(crate) fn find(key: &str) -> Option<&'static Field> {
    FIELDS.iter().find(|field| field.key == key)
}

/// Whether a key is a table.
pub(crate) fn is_section(key: &str) -> bool {
    SECTIONS.iter().any(|section| section.key == key)
}

/// The last parts of all keys and tables directly in `table`; the tables of the file for `""`.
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
