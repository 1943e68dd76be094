//! The role of a container within its replica.

/// The role of a container in a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The application container.
    Main,
    /// The container that runs to completion before the main one.
    Init,
}
