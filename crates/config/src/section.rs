//! The sections of `smr.toml`.

/// A table of the file.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) key: &'static str,
    pub(crate) doc: &'static str,
}

/// All tables, in output order.
pub(crate) const SECTIONS: &[Section] = &[
    Section { key: "node", doc: "Who this node is." },
    Section {
        key: "node.reserved",
        doc: "What containers do not get: kept for the machine itself.",
    },
    Section {
        key: "api",
        doc: "The control API: TLS 1.3, a client certificate of the cluster is required.",
    },
    Section {
        key: "cluster",
        doc: "The other nodes: where this one is reached by them, and which cluster it joins.",
    },
    Section {
        key: "overlay",
        doc: "The network `cluster` between containers of all nodes. Where the machine lacks \
              something for it, the node starts without and `smrctl net status` says what.",
    },
    Section {
        key: "dns",
        doc: "The resolver of containers: names of replicas, and all other names by forwarding. \
              It listens on the addresses of Docker's bridges, never on those of the machine.",
    },
    Section {
        key: "etcd",
        doc: "The network's leases and `custom` objects for programs that speak to etcd (v3).",
    },
    Section { key: "telemetry", doc: "Metrics, health and logs." },
    Section {
        key: "dashboard",
        doc: "Live pages for browsers of other machines: phones, and screens on a wall. `smrctl dashboard` needs nothing \
              of this for a browser of its own machine.",
    },
    Section { key: "data", doc: "What the node keeps on disk." },
    Section { key: "docker", doc: "The container engine." },
    Section { key: "bootstrap", doc: "What is applied when the node starts." },
    Section {
        key: "gitops",
        doc: "The Git repository that the cluster is made from, and Git servers that tell of new commits. More \
              repositories are `gitops` objects.",
    },
    Section {
        key: "packs",
        doc: "Packs of registries. What one node asks of them holds in the whole cluster.",
    },
    Section {
        key: "alerts",
        doc: "Who is told of trouble. What the node that leads has here counts: write the same on all that vote.",
    },
    Section {
        key: "certificates",
        doc: "How long new certificates live. They are renewed after two thirds of it, without a restart.",
    },
    Section { key: "store", doc: "History and snapshots of the cluster's objects." },
    Section { key: "contexts", doc: "The admin context for the command line on this machine." },
];
