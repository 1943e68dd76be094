//! The kinds of values in `smr.toml`, and their defaults.

use std::time::Duration;

/// The type and constraints of a value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// A DNS label.
    Label,
    Integer {
        min: i64,
        max: i64,
    },
    Number {
        min: f64,
        max: f64,
    },
    Bool,
    Choice(&'static [&'static str]),
    Duration {
        min: Duration,
        max: Duration,
    },
    /// A duration, or `off`.
    Age {
        min: Duration,
        max: Duration,
    },
    /// Bytes.
    Size {
        min: u64,
        max: u64,
    },
    /// An absolute path.
    Path,
    /// The absolute path of a file that other users must not read.
    SecretFile,
    /// Absolute paths.
    Paths,
    /// `unix://` with an absolute path.
    Socket,
    /// IP addresses with a port. `empty` allows an empty list.
    Addresses {
        empty: bool,
        /// Whether the node listens there for other machines, so that a firewall may let them in.
        public: bool,
    },
    /// `host:port` of one machine.
    Peer,
    /// `https://host:port`.
    Urls,
    Domains,
    Ips,
    /// IP addresses or networks with a prefix length.
    Networks,
    /// One IP address of a machine.
    Ip,
    /// A private IPv4 network with its prefix length.
    PrivateNet,
    /// The name of a network interface.
    Interface,
    /// One line of text.
    Text,
    /// Names with text values.
    Labels,
    /// Alert receiver tables.
    Receivers,
}

/// The value of a key that is not set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Default {
    /// This TOML value.
    Literal(&'static str),
    /// No value.
    Unset,
    /// The first label of the host name.
    Hostname,
    /// `~/.smrctl/contexts`.
    ContextsDir,
}
