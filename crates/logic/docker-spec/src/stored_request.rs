//! The request of `docker create` that a container's definition keeps.
//!
//! A definition loses how a setting was written: `Init: false` or no `Init`, `unless-stopped` or `always`.
//! Terraform and Ansible replace a container whose `inspect` differs from their request, so `inspect`
//! answers from this record. `update`, `connect` and `disconnect` keep it current.

use serde_json::{Map, Value};
use smr_model::{Definition, annotations::DOCKER_REQUEST};

use crate::{
    identity::{docker_id, docker_request},
    network::BRIDGE,
    request::{Types, is_zero},
};

/// The fields of the request.
pub(crate) const CONTAINER: Types = Types(&[
    (
        "Config",
        "Hostname:s Domainname:s User:s AttachStdin:b AttachStdout:b AttachStderr:b ExposedPorts:Any Tty:b \
         OpenStdin:b StdinOnce:b Env:*s Cmd:*s Healthcheck:Health ArgsEscaped:b Image:s Volumes:Any WorkingDir:s \
         Entrypoint:*s NetworkDisabled:b MacAddress:s OnBuild:*s Labels:m StopSignal:s StopTimeout:i Shell:*s \
         HostConfig:HostConfig NetworkingConfig:Networking",
    ),
    ("Health", "Test:*s Interval:i Timeout:i Retries:i StartPeriod:i StartInterval:i"),
    (
        "HostConfig",
        "Annotations:m AutoRemove:b Binds:*s BlkioDeviceReadBps:*Rate BlkioDeviceReadIOps:*Rate \
         BlkioDeviceWriteBps:*Rate BlkioDeviceWriteIOps:*Rate BlkioWeight:n BlkioWeightDevice:*Weight CapAdd:*s \
         CapDrop:*s Cgroup:s CgroupParent:s CgroupnsMode:s ConsoleSize:*n ContainerIDFile:s CpuPeriod:i CpuQuota:i \
         CpuRealtimePeriod:i CpuRealtimeRuntime:i CpuShares:i CpusetCpus:s CpusetMems:s DeviceCgroupRules:*s \
         DeviceRequests:*DeviceRequest Devices:*Device Dns:*s DnsOptions:*s DnsSearch:*s ExtraHosts:*s GroupAdd:*s \
         Init:b IpcMode:s Isolation:s Links:*s LogConfig:Log MaskedPaths:*s Memory:i MemoryReservation:i \
         MemorySwap:i MemorySwappiness:i Mounts:*Mount NanoCpus:i NetworkMode:s OomKillDisable:b OomScoreAdj:i \
         PidMode:s PidsLimit:i PortBindings:Any Privileged:b PublishAllPorts:b ReadonlyPaths:*s ReadonlyRootfs:b \
         RestartPolicy:Restart Runtime:s SecurityOpt:*s ShmSize:i StorageOpt:m Sysctls:m Tmpfs:m UTSMode:s \
         Ulimits:*Ulimit UsernsMode:s VolumeDriver:s VolumesFrom:*s",
    ),
    ("Rate", "Path:s Rate:n"),
    ("Weight", "Path:s Weight:n"),
    ("DeviceRequest", "Driver:s Count:i DeviceIDs:*s Capabilities:**s Options:m"),
    ("Device", "PathOnHost:s PathInContainer:s CgroupPermissions:s"),
    ("Log", "Type:s Config:m"),
    ("Restart", "Name:s MaximumRetryCount:i"),
    ("Ulimit", "Name:s Soft:i Hard:i"),
    ("Binding", "HostIp:s HostPort:s"),
    (
        "Mount",
        "Type:s Source:s Target:s ReadOnly:b Consistency:s BindOptions:Bind VolumeOptions:Volume TmpfsOptions:Tmpfs",
    ),
    (
        "Bind",
        "Propagation:s NonRecursive:b CreateMountpoint:b ReadOnlyNonRecursive:b ReadOnlyForceRecursive:b",
    ),
    ("Volume", "NoCopy:b Labels:m Subpath:s DriverConfig:Driver"),
    ("Driver", "Name:s Options:m"),
    ("Tmpfs", "SizeBytes:i Mode:w Options:**s"),
    ("Networking", "EndpointsConfig:Any"),
    ("Endpoint", "Aliases:*s Links:*s DriverOpts:m GwPriority:i IPAMConfig:Addresses"),
    ("Addresses", "LinkLocalIPs:*s"),
]);

/// Returns a request with its keys in canonical case.
pub(crate) fn canonical(request: &Value) -> Value {
    CONTAINER.read(request, "Config", "").body
}

/// Returns the request of a container that a Docker client created. Earlier releases stored its keys
/// in the client's case.
pub(crate) fn read(definition: &Definition) -> Option<Value> {
    let request = docker_id(definition).and_then(|_| docker_request(definition));
    request.filter(Value::is_object).map(|it| canonical(&it))
}

/// Returns the fields of a value of the type `kind` that are set and have the right type. Clients fail to
/// decode a response with any other, although `create` takes a single string for a list.
pub(crate) fn valid_fields(value: &Value, kind: &str) -> Map<String, Value> {
    let value = CONTAINER.read(value, kind, "").body;
    let is_valid = |(key, kind): &(&str, &str)| {
        !value[*key].is_null() && CONTAINER.read(&value[*key], kind, "").mistyped.is_empty()
    };
    let fields = CONTAINER.fields(kind).filter(is_valid);
    fields.map(|(key, _)| (key.to_owned(), value[key].clone())).collect()
}

/// Returns whether a key of `EndpointsConfig` means the network with this name and id.
pub(crate) fn means_network(key: &str, name: &str, id: &str) -> bool {
    /// Clients shorten an id to this length. A shorter key is more likely another network's name.
    const SHORT_ID: usize = 12;
    key == name
        || (name == BRIDGE && matches!(key, "" | "default"))
        || (key.len() >= SHORT_ID && id.starts_with(key))
}

/// A change that a client makes to an existing container.
#[derive(Debug, Clone, Copy)]
pub enum Amendment<'a> {
    /// The body of `docker update`.
    Update(&'a Value),
    /// A container joins or leaves a network.
    Endpoint {
        /// The network's name.
        name: &'a str,
        /// The network's id.
        id: &'a str,
        /// The `EndpointConfig` of a join; null if the container leaves.
        settings: &'a Value,
    },
}

impl Amendment<'_> {
    /// Records the part of the change that the definition's own fields lose.
    pub fn record(self, definition: &mut Definition) {
        let Some(before) = read(definition) else { return };
        let mut request = before.clone();

        match self {
            Self::Update(update) => {
                for key in ["NanoCpus", "RestartPolicy"] {
                    if !is_zero(&update[key]) {
                        object_at(&mut request, &["HostConfig"])
                            .insert(key.to_owned(), update[key].clone());
                    }
                }
            }
            Self::Endpoint { name, id, settings } => {
                let all = object_at(&mut request, &["NetworkingConfig", "EndpointsConfig"]);
                all.retain(|key, _| !means_network(key, name, id));
                if !settings.is_null() {
                    all.insert(name.to_owned(), valid_fields(settings, "Endpoint").into());
                }
            }
        }

        if request != before {
            definition.meta.annotations.insert(DOCKER_REQUEST.to_owned(), request.to_string());
        }
    }
}

/// Returns the object at a path, and replaces whatever else is on the way to it.
pub(crate) fn object_at<'a>(value: &'a mut Value, path: &[&str]) -> &'a mut Map<String, Value> {
    if !value.is_object() {
        *value = Map::new().into();
    }
    match path.split_first() {
        Some((key, rest)) => object_at(&mut value[*key], rest),
        None => value.as_object_mut().expect("it was just made an object"),
    }
}
