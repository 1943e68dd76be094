//! The typed specification of every kind.
//!
//! Field names match the YAML. Doc comments are shown by `smrctl explain` and in the JSON Schemas,
//! so they are written for users.

mod bridge_options;
mod containers;
mod data;
pub(crate) mod emptied;
mod engine_options;
mod files;
mod hooks;
mod ingress;
mod members;
mod option_table;
mod other;
mod placement;

pub use crate::schedule::{
    AutoUpdate, Backup, BackupCheck, BackupMode, BackupTargetSpec, Calendar, CalendarError, Job,
    JobPlace, Keep, Missed, Mistake, Overlap, Schedule, Standby,
};
pub use bridge_options::{ENCRYPTED_OPTION, HOST_BINDING_OPTION, network_restriction};
pub use containers::{
    Condition, ContainersSpec, Dependency, DeviceSpec, EndpointMode, Healthcheck, HttpMethod,
    Logging, NetworkRef, ObjectNameRef, Probe, PullPolicy, RestartPolicy, Spread, SpreadKind,
    Volume, VolumeType, VolumesFrom,
};
pub use data::DataSpec;
pub use emptied::is_emptied;
pub use engine_options::{CONTAINER_OPTIONS, EngineOptions, HOST_CONFIG_KEYS, UPDATABLE_KEYS};
pub use files::{FileInfo, Permissions, ResourceMount, SecretChange, SecretMount};
pub use hooks::Hook;
pub use ingress::{
    ForwardAuth, Port, PortAffinity, PortMode, ProxyProtocol, Route, RouteProtocol, RouteTls,
};
pub use members::Members;
pub use option_table::{ContainerOption, OptionChange, OptionField, OptionName};
pub use other::{
    CertkeySpec, CredentialRef, GitopsSpec, HttpauthSpec, MTU_OPTION, NetworkSpec, OVERLAY,
    VolumeSpec,
};
pub use placement::{FailureAction, Placement, Reschedule, Strategy, UpdateOrder, UpdatePolicy};
