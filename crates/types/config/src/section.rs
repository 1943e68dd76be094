//! The sections of `smr.toml`.

/// A table of the file.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) key: &'static str,
    pub(crate) doc: &'static str,
}

/// All tables, in output order.
pub(crate) const SECTIONS: &[Section] = &[
    Section { key: "node", doc: "Identity of this node." },
    Section {
        key: "node.reserved",
        doc: "Resources reserved for the host and not available to containers.",
    },
    Section {
        key: "api",
        doc: "The control API. It requires TLS 1.3 and a client certificate issued by the cluster.",
    },
    Section { key: "cluster", doc: "How other nodes reach this one, and which cluster it joins." },
    Section {
        key: "overlay",
        doc: "The `cluster` overlay network, which connects containers on all nodes. If the host lacks a \
            prerequisite, the node starts without it and `smrctl net status` shows what is missing.",
    },
    Section {
        key: "dns",
        doc: "The DNS resolver for containers. It resolves replica names and forwards all other queries. It listens \
            only on the addresses of Docker's bridges, never on the host's other addresses.",
    },
    Section {
        key: "http",
        doc: "The HTTP proxy for `routes`. It listens only while the cluster has a route.",
    },
    Section {
        key: "etcd",
        doc: "An etcd v3 API that exposes subnet leases and `custom` objects to etcd clients.",
    },
    Section { key: "telemetry", doc: "Metrics, health and logs." },
    Section {
        key: "dashboard",
        doc: "The dashboard for remote browsers, such as phones and wall displays. `smrctl dashboard` does not need \
            these settings for a local browser.",
    },
    Section { key: "data", doc: "The node's on-disk state." },
    Section { key: "docker", doc: "The container engine." },
    Section {
        key: "docker_api",
        doc: "Docker's API for the whole cluster, for the `docker` command.",
    },
    Section { key: "bootstrap", doc: "Definitions applied when the node starts." },
    Section {
        key: "gitops",
        doc: "The Git repository that the cluster is synced from, and push webhooks from Git servers. Add more \
            repositories as `gitops` objects.",
    },
    Section {
        key: "packs",
        doc: "Requirements for packs from registries. A requirement set on one node applies to the whole cluster.",
    },
    Section {
        key: "alerts",
        doc: "Alert receivers and timing. The leader's settings apply, so use the same ones on all voters.",
    },
    Section {
        key: "logs",
        doc: "The logs of removed containers, which each node keeps in its data directory.",
    },
    Section {
        key: "acme",
        doc: "Certificates for routes. The leader's settings apply, so use the same ones on all voters. Choose the CA \
            with `smrctl acme set`.",
    },
    Section {
        key: "certificates",
        doc: "Lifetimes of new certificates. They are renewed after two thirds of their lifetime, without a restart.",
    },
    Section { key: "store", doc: "History and snapshots of the cluster's objects." },
    Section { key: "contexts", doc: "The admin context for the command line on this machine." },
];
