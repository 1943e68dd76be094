//! Why a replica or a GitOps sync is in its state, and whose fault that is.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Why a replica is in its state: a machine-readable code and a human-readable message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reason {
    /// Stable code in CamelCase, for example `MissingObject`, `ImagePullFailed`, `CrashLoop`.
    #[schemars(with = "String")]
    pub code: ReasonCode,
    /// Description of what happened and what the replica is waiting for. Contains no secret values.
    pub message: String,
}

impl Reason {
    /// Creates a reason.
    pub fn new(code: ReasonCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns whether the scheduler has found no node that fits.
    pub fn is_about_fit(&self) -> bool {
        matches!(self.code, ReasonCode::Unschedulable | ReasonCode::Misplaced)
    }

    /// Returns whether data needs attention, whatever the replica's state.
    pub fn is_about_data(&self) -> bool {
        self.code.blame() == Blame::Data
    }
}

/// Whose fault a reason is, and so what could end it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// What the user wrote cannot work. Waiting does not help.
    Definition,
    /// The container starts, but its program fails.
    Application,
    /// Something that it needs is missing or has failed: an object, a replica, an image or a server.
    Dependency,
    /// This node cannot run it, and another one might.
    Node,
    /// The cluster lacks a quorum or a fitting node, or `smr` itself has failed.
    Cluster,
    /// Its data or backups are lost or in doubt, and a user has to decide.
    Data,
    /// Nothing is wrong: work is in progress, or a user has asked for this state.
    Nobody,
    /// The code is from a newer version.
    Unknown,
}

/// Declares the codes, so that none can be added without its blame.
macro_rules! reason_codes {
    ($($(#[$doc:meta])* $code:ident: $blame:ident,)*) => {
        /// The code of a [`Reason`]. The name of a variant is stored and sent, so it never changes.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ReasonCode {
            $($(#[$doc])* $code,)*
            /// A code of a newer version, which is passed on as it is.
            Other(String),
        }

        impl ReasonCode {
            /// Returns whose fault it is.
            pub fn blame(&self) -> Blame {
                match self {
                    $(Self::$code => Blame::$blame,)*
                    Self::Other(_) => Blame::Unknown,
                }
            }

            fn name(&self) -> &str {
                match self {
                    $(Self::$code => stringify!($code),)*
                    Self::Other(name) => name,
                }
            }

            fn from_name(name: String) -> Self {
                match name.as_str() {
                    $(stringify!($code) => Self::$code,)*
                    _ => Self::Other(name),
                }
            }
        }
    };
}

reason_codes! {
    // ---- Definitions and what they refer to
    /// A referenced object does not exist, or a network or volume is not ready.
    MissingObject: Dependency,
    /// A referenced object lacks the key.
    MissingKey: Definition,
    /// A template cannot be rendered.
    TemplateFailed: Definition,
    /// The rendered `registryAuth` has the wrong form.
    InvalidRegistryAuth: Definition,
    /// A rendered value is invalid.
    InvalidDefinition: Definition,
    /// The object is of another kind.
    NotContainers: Definition,
    /// The node does not have the assigned generation.
    UnknownGeneration: Node,
    /// The node cannot read a stored record.
    UnreadableObject: Node,
    /// It waits for another replica.
    DependencyNotReady: Dependency,
    /// It still waits for another replica after the timeout.
    DependencyTimeout: Dependency,
    /// A job that it waits for has failed.
    DependencyFailed: Dependency,
    /// The replica whose namespace it shares does not run on its node.
    NamespaceMissing: Dependency,
    /// The replica whose namespace it shares was replaced.
    NamespaceLost: Dependency,

    // ---- Placement
    /// It fits on no node.
    Unschedulable: Cluster,
    /// It runs on a node that its placement rules exclude, because it cannot move.
    Misplaced: Definition,
    /// The leader has assigned no node yet.
    NoNode: Nobody,
    /// A node has its container, but no assignment for it.
    Unassigned: Nobody,
    /// Its node is down.
    NodeUnavailable: Node,
    /// It keeps running on a drained node, because no other node can run it.
    NodeDrained: Nobody,
    /// It keeps running despite `node drain --stop`. This is a separate code, so that an assignment
    /// that predates that command is not taken for the leader's response to it.
    NodeStopped: Nobody,
    /// Its node stops its kept container until `node drain --stop` ends.
    StoppedByDrain: Nobody,
    /// It leaves its drained node once other replicas are ready.
    MoveQueued: Nobody,
    /// It leaves its node once the other members of its set are ready.
    MemberAway: Nobody,
    /// In a wait: no member of its set passes the `primary` check.
    NoPrimary: Application,
    /// It is a step or migration, and ends on its drained node.
    StepRunning: Nobody,
    /// It is moving between nodes. The spelling is part of the API.
    Transfering: Nobody,
    /// It has left this node; or, in a sync, the branch has moved during a push.
    Moved: Nobody,
    /// The replica of a job or command does not run on this node.
    NotHere: Nobody,
    /// It may not write to shared storage until its node has confirmed a quorum.
    NoQuorum: Cluster,
    /// It has stopped writing to shared storage, because its node lost the quorum.
    QuorumLost: Cluster,

    // ---- Volumes
    /// The nodes are being searched for its volume.
    VolumeSearch: Nobody,
    /// Its volume is on several nodes, or on none.
    VolumeUnclear: Dependency,
    /// The location of its data cannot be recorded yet.
    VolumeNotClaimed: Cluster,
    /// Another object writes to its volume.
    VolumeInUse: Dependency,
    /// The previous writer of its volume is being removed.
    VolumeReleasing: Nobody,
    /// Its data is on another node.
    DataElsewhere: Node,
    /// Its node does not reach the shared storage.
    ShareMissing: Node,
    /// It waits for work on its data.
    DataBusy: Nobody,
    /// Its volume or host directory is gone.
    VolumeMissing: Data,
    /// Its volume has lost its files, and must not displace a copy or a backup.
    DataDoubted: Data,
    /// After a restore of the cluster, another node reports newer data.
    DataDisputed: Data,
    /// It has no standby, because a diverged copy cannot make way for one.
    NoStandby: Data,
    /// Its backups are gone from their target.
    BackupsMissing: Data,
    /// Another machine has written into the series of its backups.
    BackupsShared: Data,
    /// Its directory was deleted, and it runs without the files.
    DirectoryDeleted: Data,
    /// Both the project and the service have changed a file.
    FileConflict: Data,
    /// It would start, or has started, on an empty volume in the place of its data.
    EmptyStart: Data,

    // ---- Images and the engine
    /// Its image is being pulled.
    Pulling: Nobody,
    /// No reachable node has the image.
    ImageMissing: Dependency,
    /// The registry did not deliver the image.
    ImagePullFailed: Dependency,
    /// The image exists only for other architectures.
    WrongPlatform: Definition,
    /// The engine rejects the container's configuration.
    EngineRefused: Definition,
    /// The engine will never start this kept container.
    StartRefused: Definition,
    /// The engine could not start this kept container.
    StartFailed: Node,
    /// A host port stays in use.
    HostPortTaken: Node,
    /// Another container has its name, or has just had its host port.
    Conflict: Node,
    /// The action would affect a container that `smr` did not create.
    NotOurs: Node,
    /// The node cannot keep secret files in memory.
    SecretsUnavailable: Node,
    /// Files that were copied into its previous container could not be put back.
    FilesNotRestored: Node,
    /// A request to the engine failed or timed out.
    EngineFailed: Node,
    /// The engine does not respond.
    EngineUnavailable: Node,
    /// The container disappeared during an action.
    NotFound: Node,
    /// The container was disconnected from a network.
    NetworkLost: Node,
    /// The action was cancelled.
    Cancelled: Nobody,
    /// The action hit a bug in `smr`.
    Panicked: Cluster,

    // ---- Processes and checks
    /// Its init container failed.
    InitFailed: Application,
    /// A readiness check failed.
    ReadinessFailed: Application,
    /// A liveness check failed.
    LivenessFailed: Application,
    /// It counts as ready, but the health check of its image has yet to pass.
    HealthStarting: Nobody,
    /// Its health check fails in the engine.
    Unhealthy: Application,
    /// It accepts no connections on the port of a route.
    NotListening: Application,
    /// It has accepted connections on a published port or that of a route, and now refuses them.
    PortClosed: Application,
    /// Its main process has exited.
    Exited: Application,
    /// It keeps exiting. This is set between runs, and while the latest run is still short.
    CrashLoop: Application,
    /// The previous container serves until the new one is ready.
    PreviousServes: Nobody,
    /// Its kept container is created, but nobody has started it.
    NotStarted: Nobody,
    /// A user is stopping it.
    Stopping: Nobody,
    /// Its container is paused.
    Paused: Nobody,
    /// It has finished, and is not restarted.
    Completed: Nobody,

    // ---- GitOps: fetching the source
    /// The address of the source is invalid.
    Address: Definition,
    /// The object with the credentials does not exist.
    NoCredentials: Definition,
    /// The SSH key cannot be used.
    PrivateKey: Definition,
    /// The server refuses the credentials.
    Unauthorized: Definition,
    /// There is no repository at the address.
    NoRepository: Definition,
    /// The branch, tag or version does not exist.
    NoRevision: Definition,
    /// The commit lacks the directory.
    NoDirectory: Definition,
    /// The server cannot be reached, or is busy.
    Unreachable: Dependency,
    /// Fetching or reading the source took too long.
    TimedOut: Dependency,
    /// The server redirects to another address.
    Redirected: Dependency,
    /// The server's SSH key is not the known one.
    HostKeyChanged: Dependency,
    /// The pack does not match its digest.
    Altered: Dependency,
    /// Another error of Git.
    Git: Dependency,
    /// Another error of the registry.
    Registry: Dependency,

    // ---- GitOps: reading and applying it
    /// The source exceeds a limit.
    TooLarge: Definition,
    /// A symbolic link points out of the repository.
    LeadsOut: Definition,
    /// A required signature is missing or invalid.
    Signature: Definition,
    /// The artifact is not a pack.
    NotAPack: Definition,
    /// The pack or project cannot be rendered.
    Pack: Definition,
    /// The files cannot be read.
    Files: Definition,
    /// An encrypted file cannot be decrypted.
    Encrypted: Definition,
    /// The directory has no definitions.
    NoDefinitions: Definition,
    /// A definition is invalid.
    Invalid: Definition,
    /// The cluster refuses the definitions.
    Refused: Definition,
    /// An object has another owner.
    NotOwner: Definition,
    /// An object was applied manually, and differs.
    AppliedByHand: Definition,
    /// A mounted directory is a submodule, which is not fetched.
    Submodule: Definition,
    /// The project's new name would leave its data behind.
    ProjectRenamed: Definition,
    /// No file defines the object that a commit is to change.
    NoDefinition: Definition,
    /// The file that a commit is to change is not UTF-8.
    Encoding: Definition,
    /// The file cannot be changed without touching other definitions.
    Edit: Definition,
    /// The commit was applied, and its release has failed.
    ReleaseFailed: Application,
    /// The sync was interrupted, or hit a bug in `smr`.
    Internal: Cluster,
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for ReasonCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ReasonCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from_name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The codes of `5864003`. Renaming a variant would change what is stored and what scripts read.
    const RELEASED: &str = "MissingObject MissingKey TemplateFailed InvalidRegistryAuth InvalidDefinition \
        NotContainers UnknownGeneration UnreadableObject DependencyNotReady DependencyTimeout \
        DependencyFailed NamespaceMissing NamespaceLost Unschedulable NoNode Unassigned \
        NodeUnavailable NodeDrained NodeStopped StoppedByDrain MoveQueued Transfering Moved \
        NotHere NoQuorum QuorumLost VolumeSearch VolumeUnclear VolumeNotClaimed VolumeInUse \
        VolumeReleasing DataElsewhere ShareMissing DataBusy VolumeMissing DataDoubted \
        DataDisputed BackupsMissing Pulling ImageMissing ImagePullFailed WrongPlatform \
        EngineRefused StartRefused StartFailed HostPortTaken Conflict NotOurs SecretsUnavailable \
        FilesNotRestored EngineFailed EngineUnavailable NotFound NetworkLost Cancelled Panicked \
        InitFailed ReadinessFailed LivenessFailed Unhealthy NotListening Exited CrashLoop \
        PreviousServes NotStarted Stopping Paused Completed Address NoCredentials PrivateKey \
        Unauthorized NoRepository NoRevision NoDirectory Unreachable TimedOut Redirected \
        HostKeyChanged Altered Git Registry TooLarge LeadsOut Signature NotAPack Pack Files \
        Encrypted NoDefinitions Invalid Refused NotOwner AppliedByHand Submodule ProjectRenamed \
        NoDefinition Encoding Edit ReleaseFailed Internal";

    fn round_trip(name: &str) -> ReasonCode {
        let stored = json!({"code": name, "message": "why"});
        let reason: Reason = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(json!(reason), stored);
        reason.code
    }

    #[test]
    fn released_codes_keep_their_names() {
        for name in RELEASED.split(' ') {
            assert_ne!(round_trip(name).blame(), Blame::Unknown, "{name}");
        }
    }

    #[test]
    fn a_code_of_a_newer_version_is_passed_on() {
        assert_eq!(round_trip("SolarFlare").blame(), Blame::Unknown);
    }
}
