//! Identities, kinds, definitions and statuses of `smr`, as plain data.
//!
//! Start reading at [`Definition`] (the object a user applies), [`EngineSpec`] (the input for
//! creating one container) and [`ReplicaStatus`] (the observed state). [`parse`] reads user input
//! and reports every error with its position; [`validate()`] is the single validation for all entry
//! points. This crate never does I/O, never reads a clock and knows nothing about Docker, HTTP or
//! storage.

mod address_hook;
pub mod annotations;
mod aside_copy;
mod cluster;
mod container_facts;
mod definition;
mod deployment;
mod diff;
mod digest;
mod disk;
pub mod docker_names;
mod event_kinds;
mod explain;
mod feature;
mod hazard;
mod host_need;
pub mod htpasswd;
mod image;
mod inventory;
mod issue;
mod key;
mod kind;
mod large_file;
mod location;
mod mask;
mod members;
mod mobility;
mod neighbour;
mod node_volumes;
mod own_names;
mod parser;
mod past_container;
mod ports;
mod problem_subject;
mod project_directories;
mod project_files;
mod project_origin;
mod project_variables;
mod reason;
mod redact;
mod release;
mod request_json;
mod role;
mod route_guards;
mod route_label;
mod routes;
mod run;
mod schedule;
mod schema;
mod service_addresses;
mod service_key;
mod serving;
mod shape;
mod shutdown;
mod socket_access;
pub mod spec;
mod spelling;
mod start_request;
mod status;
mod stopped;
pub mod stored_routes;
mod troubles;
mod ulimit;
mod upgrade_rule;
mod url_login;
mod validate;
mod variables;
pub mod vocabulary;
mod volume_copy;
mod volume_data;
mod yaml;

pub use address_hook::{
    AddressHookFailure, AddressHookState, PUBLIC_ADDRESS_LABEL, parse_public_addresses,
};
pub use aside_copy::{AsideCopy, AsideState, AsideVolume};
pub use cluster::{
    Assignment, Availability, BeforeShutdown, DownCause, Health, MachineAccess, Member, NodeHealth,
    NodeRole, NodeSettings, Rollout, RolloutState, TrustedFor,
};
pub use container_facts::{ContainerFacts, MountedPath, PublishedPort};
pub use definition::{Definition, InitContainer, Meta, Owner, Spec};
pub use deployment::{COMPOSE_PROJECT_LABEL, Deployment, STACK_LABEL};
pub use diff::{Change, ChangeOp, diff, is_scale_only};
pub use digest::canonical_json;
pub use disk::{DiskSpace, DiskState};
pub use explain::{Explanation, FieldSummary, UnknownPath, explain, explainable_paths};
pub use feature::{DEFINITIONS_VERSION, Feature, NodeFeatures, OlderNode, Support};
pub use hazard::{Hazard, dump_hazard, hazards, is_database_directory, login_hazards, new_hazard};
pub use host_need::HostNeed;
pub use image::{
    ImageOffer, ImageQuery, ImageRequest, REGISTRIES_GROUP, copied_digest, copy_name,
    full_image_name, platform_arch, registry_login, registry_logins, registry_of,
    registry_of_login,
};
pub use inventory::{Inventory, Made, MadeState};
pub use issue::{Issue, Problem, Severity, SourceName};
pub use key::{DEFAULT_PREFIX, KeyError, ObjectKey, ObjectRef, ReplicaKey, project_group};
pub use kind::{Kind, UnknownKind};
pub use large_file::{LARGE_FILES_REPOSITORY, LargeFile, MAX_LARGE_BYTES};
pub use location::{LocatedVolume, ReplicaVolumes, VolumeClaim, VolumeOrigin};
pub use mask::{Mask, MaskedText, alias_of};
pub use members::{
    ClusterMember, DataLayout, Election, MEMBERS_LABEL, MemberFacts, MemberReport, MemberRole,
    MemberState, StopCause, keep_primary, may_stop, members_in_labels,
};
pub use mobility::{
    DataMount, MOVABLE_LABEL, Mobility, VolumeFacts, VolumeScope, is_same_path, is_system_path,
    paths_in_label,
};
pub use natural::natural_cmp;
pub use neighbour::{Creator, Neighbour, NeighbourMount, is_anonymous_volume};
pub use node_volumes::{
    ListedVolume, MEMBER_VOLUME_SUFFIX, NodeVolumes, VolumeRemoval, VolumeSearch, is_directory,
    is_on_one_node,
};
pub use own_names::{NamePlace, is_own_extension, unread_extension, unread_label};
pub use parser::{
    Document, Parsed, Variable, Variables, ambiguous_mode, field_path, parse, parse_for_removal,
    parse_value, parse_variables, tree,
};
pub use past_container::{ContainerEnd, PastContainer};
pub use ports::{
    IngressPort, MAX_INGRESS_PORTS, MAX_PORTS, PortError, PortRange, ingress_ports, port_mappings,
    port_ranges, ports, published_ports,
};
pub use problem_subject::{ProblemScope, ProblemSubject};
pub use project_directories::{DirectoryMount, DirectorySource, ProjectDirectories};
pub use project_files::{
    FileRecord, FileSide, FileSync, KEPT_SUFFIX, LocalFiles, SyncReport, file_digest, is_data_file,
    is_placeholder_file,
};
pub use project_origin::ProjectOrigin;
pub use project_variables::{AppliedVariables, SealedVariables, UnsetVariable, VariableUse};
pub use quantity::{Bytes, Cpus, GoDuration, QuantityError};
pub use reason::{Blame, Reason, ReasonCode};
pub use redact::{MASK, OMITTED_SECRET, confidential, content_fields, hide_login, redact};
pub use release::{Gate, GenerationStatus, Orphan, ProjectRelease, ReleaseState, ReleaseStatus};
pub use request_json::parse_request_json;
pub use role::{Role, UnknownRole};
pub use route_guards::keep_guards;
pub use route_label::{ROUTES_LABEL, routes_in_label, show_routes_in_label};
pub use routes::{
    Exposure, HTTP_PORTS, best_route, is_allowed_target, is_redirect_loop, route_ports,
};
pub use run::{
    ContainerFile, Device, EngineSpec, FileDirectory, HealthCommand, HostOriginal, LogConfig,
    Mount, MountKind, NetworkAttachment, PortBinding, Protocol, RegistryAuth, SecretFile, Ulimit,
};
pub use schedule::{
    Copied, CopiedVolume, DataJob, DataTask, ImageCheck, ImageNews, ImageUpdate, JobKey,
    JobProgress, JobRun, JobRunState, JobState, MoveTask, OWN_JOB, PartStage, ProjectPart,
    ProjectRestore, RestoreMode, Snapshot, Task, UPDATE_JOB,
};
pub use schema::json_schema;
pub use service_addresses::{FormerServiceAddresses, ServiceAddresses};
pub use service_key::{InvalidServiceKey, ServiceKey};
pub use serving::Serving;
/// Quotes a name or path for a suggested command, which users paste into a shell.
pub use shell_words::quote as shell_word;
pub use shutdown::ShutdownStep;
pub use smr_values::{constraint, pattern};
use smr_values::{mode, natural, quantity, suggest, text, visible};
pub use socket_access::{
    SOCKET_LABEL, SWARM_SOCKET_LABEL, SocketAccess, SocketLabel, is_docker_socket,
};
pub use start_request::{
    StartIntent, StartRequest, StartState, StartStatus, StopOptions, is_in_place_change,
};
pub use status::{
    EngineState, Event, ImageState, NodeStatus, PortMapping, ReplicaState, ReplicaStatus,
};
pub use stopped::StoppedReplicas;
pub use text::{DecodeError, FileName, decode_text, is_wrapping};
pub use troubles::{NodeTroubles, Trouble, TroubleSubject};
pub use ulimit::{UlimitError, ulimits};
pub use upgrade_rule::{PREVIOUS_LEVEL, ProgramAge, TooOld, require_supported};
pub use validate::{RequestBudget, is_container_name, is_host_name, validate, validate_within};
pub use variables::{
    is_confidential_label, is_login_label, mask_changed_variable, mask_variables, masked_values,
    restore_variables, variable_fields,
};
pub use volume_copy::{CheckState, CopyState, DataSet, FailoverCheck, SetMember, VolumeCopy};
pub use volume_data::{
    Absence, BackupSeries, DirectoryHome, FileSample, VolumeContents, VolumeData, VolumeWriter,
};
pub use yaml::{to_yaml, value_to_yaml};
