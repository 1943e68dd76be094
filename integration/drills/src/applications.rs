//! The applications that drills deploy. All run `app.sh`, which answers with the version of every
//! part that it was given, and counts the rows that are written to it.

pub(crate) use smr_integration::memory::{CONFIG_PATH, DATA_PATH};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Application {
    pub(crate) name: &'static str,
    pub(crate) replicas: Replicas,
    pub(crate) storage: Storage,
    pub(crate) has_config: bool,
    pub(crate) has_secret: bool,
    pub(crate) has_health_check: bool,
    /// Whether it has a published port and a route with a password.
    pub(crate) is_served: bool,
    /// The application that it waits for, if its project has that.
    pub(crate) depends_on: Option<&'static str>,
    /// How long it goes on writing after its stop signal.
    pub(crate) flush_seconds: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Replicas {
    One,
    /// At least this many.
    Scalable(u32),
    OnEveryNode,
}

/// Where an application writes its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Storage {
    None,
    NamedVolume,
    /// A volume that only its image declares.
    ImageVolume,
    /// The writable layer of a container that was started by hand.
    Container,
}

const PLAIN: Application = Application {
    name: "",
    replicas: Replicas::One,
    storage: Storage::None,
    has_config: false,
    has_secret: false,
    has_health_check: false,
    is_served: false,
    depends_on: None,
    flush_seconds: 0,
};

pub(crate) const APPLICATIONS: &[Application] = &[
    Application {
        name: "web",
        replicas: Replicas::Scalable(2),
        has_config: true,
        has_secret: true,
        has_health_check: true,
        is_served: true,
        ..PLAIN
    },
    Application {
        name: "database",
        storage: Storage::NamedVolume,
        has_config: true,
        has_health_check: true,
        flush_seconds: 1,
        ..PLAIN
    },
    Application {
        name: "worker",
        replicas: Replicas::Scalable(1),
        depends_on: Some("database"),
        ..PLAIN
    },
    Application { name: "cache", storage: Storage::ImageVolume, ..PLAIN },
    Application { name: "agent", replicas: Replicas::OnEveryNode, ..PLAIN },
    Application { name: "tool", storage: Storage::Container, ..PLAIN },
];
