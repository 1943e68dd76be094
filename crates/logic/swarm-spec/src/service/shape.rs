//! The types and defaults of a `ServiceSpec`.
//!
//! A spec is returned as it was sent, so one field of the wrong type would make every client fail
//! to decode the list of services. All known fields are therefore checked, even those without
//! effect.

use serde_json::Value;
use smr_docker_spec::request::{Request, Types};

use super::{Names, Result, invalid, items, object, text};

/// The fields of a spec and of its parts.
const TYPES: Types = Types(&[
    (
        "Service",
        "Name:s Labels:m TaskTemplate:Task Mode:Mode UpdateConfig:Update RollbackConfig:Update \
         Networks:*Network EndpointSpec:Endpoint",
    ),
    (
        "Task",
        "ContainerSpec:Container Resources:Resources RestartPolicy:Restart Placement:Placement \
         Networks:*Network LogDriver:Driver ForceUpdate:n Runtime:s PluginSpec:Any NetworkAttachmentSpec:Any",
    ),
    (
        "Container",
        "Image:s Labels:m Command:*s Args:*s Hostname:s Env:*s Dir:s User:s Groups:*s Privileges:Privileges \
         Init:b StopSignal:s TTY:b OpenStdin:b ReadOnly:b Mounts:*Mount StopGracePeriod:n Healthcheck:Health \
         Hosts:*s DNSConfig:Dns Secrets:*Data Configs:*Data Isolation:s Sysctls:m CapabilityAdd:*s \
         CapabilityDrop:*s Ulimits:*Ulimit OomScoreAdj:i",
    ),
    (
        "Privileges",
        "CredentialSpec:Any SELinuxContext:SELinux Seccomp:Profile AppArmor:Profile NoNewPrivileges:b",
    ),
    ("SELinux", "Disable:b User:s Role:s Type:s Level:s"),
    ("Profile", "Mode:s Profile:s"),
    (
        "Mount",
        "Type:s Source:s Target:s ReadOnly:b Consistency:s BindOptions:Bind VolumeOptions:Volume \
         TmpfsOptions:Tmpfs ClusterOptions:Any ImageOptions:Volume",
    ),
    (
        "Bind",
        "Propagation:s NonRecursive:b CreateMountpoint:b ReadOnlyNonRecursive:b ReadOnlyForceRecursive:b",
    ),
    ("Volume", "NoCopy:b Labels:m Subpath:s DriverConfig:Driver"),
    ("Tmpfs", "SizeBytes:n Mode:w Options:**s"),
    ("Driver", "Name:s Options:m"),
    ("Health", "Test:*s Interval:n Timeout:n StartPeriod:n StartInterval:n Retries:n"),
    ("Dns", "Nameservers:*s Search:*s Options:*s"),
    ("Data", "File:File Runtime:Any SecretID:s SecretName:s ConfigID:s ConfigName:s"),
    ("File", "Name:s UID:s GID:s Mode:w"),
    ("Ulimit", "Name:s Soft:i Hard:i"),
    ("Resources", "Limits:Amounts Reservations:Amounts SwapBytes:i MemorySwappiness:i"),
    ("Amounts", "NanoCPUs:n MemoryBytes:n Pids:i GenericResources:*Generic"),
    ("Generic", "DiscreteResourceSpec:Discrete NamedResourceSpec:Named"),
    ("Discrete", "Kind:s Value:n"),
    ("Named", "Kind:s Value:s"),
    ("Restart", "Condition:s Delay:n MaxAttempts:n Window:n"),
    ("Placement", "Constraints:*s Preferences:*Preference MaxReplicas:n Platforms:*Platform"),
    ("Preference", "Spread:Spread"),
    ("Spread", "SpreadDescriptor:s"),
    ("Platform", "Architecture:s OS:s"),
    ("Network", "Target:s Aliases:*s DriverOpts:m"),
    ("Mode", "Replicated:Counts Global:Any ReplicatedJob:Counts GlobalJob:Any"),
    ("Counts", "Replicas:n MaxConcurrent:n TotalCompletions:n"),
    ("Update", "Parallelism:n Delay:n FailureAction:s Monitor:n MaxFailureRatio:f Order:s"),
    ("Endpoint", "Mode:s Ports:*Port"),
    ("Port", "Name:s Protocol:s TargetPort:w PublishedPort:w PublishMode:s"),
]);

/// The key of each mode in a spec, and its name in filters.
const MODES: [(&str, &str); 4] = [
    ("Replicated", "replicated"),
    ("Global", "global"),
    ("ReplicatedJob", "replicated-job"),
    ("GlobalJob", "global-job"),
];

/// Swarm's default for the restart delay and the monitoring of an update, in nanoseconds.
pub(super) const FIVE_SECONDS: u64 = 5_000_000_000;
/// Swarm's default for the stop grace period, in nanoseconds.
pub(super) const TEN_SECONDS: u64 = 2 * FIVE_SECONDS;

/// Returns `replicated`, `global`, `replicated-job` or `global-job`.
pub fn mode(spec: &Value) -> &'static str {
    MODES.iter().find(|(key, _)| !spec["Mode"][key].is_null()).unwrap_or(&MODES[0]).1
}

/// Returns whether the tasks of a spec run to completion.
pub fn is_job(spec: &Value) -> bool {
    mode(spec).ends_with("-job")
}

/// Checks the types in a spec and returns it as Swarm stores it: with keys in canonical case,
/// network names replaced by ids, and the defaults that clients rely on.
pub fn normalize(spec: &Value, names: &dyn Names) -> Result<Value> {
    let Request { body: mut spec, mistyped, .. } = TYPES.read(spec, "Service", "the spec");
    if let Some(problem) = mistyped.first() {
        return invalid(format!("invalid JSON: {problem}"));
    }
    if !spec["TaskTemplate"]["ContainerSpec"].is_object() {
        return invalid(
            "a service needs a `TaskTemplate.ContainerSpec`; plugins are not supported",
        );
    }
    if MODES.iter().filter(|(key, _)| !spec["Mode"][key].is_null()).count() > 1 {
        return invalid("must specify only one service mode");
    }

    normalize_service_fields(&mut spec);

    // Before API 1.25, networks were a field of the service.
    let former = spec.as_object_mut().and_then(|fields| fields.shift_remove("Networks"));
    let task = &mut spec["TaskTemplate"];
    if let Some(networks) = former.filter(|it| !items(it).is_empty())
        && items(&task["Networks"]).is_empty()
    {
        task["Networks"] = networks;
    }
    for network in list_mut(task, "Networks") {
        if let Some((id, _)) = names.network(text(&network["Target"])) {
            network["Target"] = id.into();
        }
    }

    if let Some(policy) = task.get_mut("RestartPolicy").filter(|it| it.is_object()) {
        default(&mut policy["Condition"], "any".into());
        default(&mut policy["MaxAttempts"], 0.into());
    }
    default(&mut task["ForceUpdate"], 0.into());
    default(&mut task["Runtime"], "container".into());
    default(&mut task["ContainerSpec"]["Isolation"], "default".into());
    for mount in list_mut(&mut task["ContainerSpec"], "Mounts") {
        default(&mut mount["Type"], "bind".into());
    }
    Ok(spec)
}

/// Fills in the defaults outside of `TaskTemplate`.
fn normalize_service_fields(spec: &mut Value) {
    match mode(spec) {
        "replicated" => default(&mut spec["Mode"]["Replicated"]["Replicas"], 1.into()),
        "replicated-job" => {
            let job = &mut spec["Mode"]["ReplicatedJob"];
            default(&mut job["MaxConcurrent"], 1.into());
            let concurrent = job["MaxConcurrent"].clone();
            default(&mut job["TotalCompletions"], concurrent);
        }
        _ => {}
    }
    default(&mut spec["Labels"], object(&[]));

    for key in ["UpdateConfig", "RollbackConfig"] {
        if let Some(policy) = spec.get_mut(key).filter(|it| it.is_object()) {
            default(&mut policy["Parallelism"], 0.into());
            default(&mut policy["FailureAction"], "pause".into());
            default(&mut policy["MaxFailureRatio"], 0.into());
            default(&mut policy["Order"], "stop-first".into());
        }
    }

    if let Some(endpoint) = spec.get_mut("EndpointSpec").filter(|it| it.is_object()) {
        default(&mut endpoint["Mode"], "vip".into());
        for port in list_mut(endpoint, "Ports") {
            default(&mut port["Protocol"], "tcp".into());
            default(&mut port["PublishMode"], "ingress".into());
        }
    }
}

/// Adds the defaults that `docker service inspect` requests with `insertDefaults`.
pub fn insert_defaults(spec: &mut Value) {
    let task = &mut spec["TaskTemplate"];
    default(&mut task["ContainerSpec"]["StopGracePeriod"], TEN_SECONDS.into());
    default(&mut task["ContainerSpec"]["DNSConfig"], object(&[]));
    default(&mut task["Resources"], object(&[]));
    default(&mut task["Placement"], object(&[]));
    default(&mut task["RestartPolicy"]["Condition"], "any".into());
    default(&mut task["RestartPolicy"]["Delay"], FIVE_SECONDS.into());
    default(&mut task["RestartPolicy"]["MaxAttempts"], 0.into());
    if is_job(spec) {
        return;
    }
    for key in ["UpdateConfig", "RollbackConfig"] {
        let policy = &mut spec[key];
        default(&mut policy["Parallelism"], 1.into());
        default(&mut policy["FailureAction"], "pause".into());
        default(&mut policy["Monitor"], FIVE_SECONDS.into());
        default(&mut policy["MaxFailureRatio"], 0.into());
        default(&mut policy["Order"], "stop-first".into());
    }
}

/// Returns the items of the list at `key`. Unlike indexing, this does not insert a missing key.
pub(super) fn list_mut<'v>(parent: &'v mut Value, key: &str) -> &'v mut [Value] {
    parent.get_mut(key).and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

fn default(field: &mut Value, value: Value) {
    if field.is_null() || field == "" {
        *field = value;
    }
}

/// Returns the fields of an object of the type `kind`, in the order in which Swarm writes them.
pub(super) fn in_order(value: &Value, kind: &str) -> Value {
    TYPES.fields(kind).filter_map(|(name, _)| Some((name, value.get(name)?.clone()))).collect()
}

/// Returns a warning for each field of a spec that is set but never read.
pub fn ignored_fields(spec: &Value) -> Vec<String> {
    TYPES.read(spec, "Service", "the spec").ignored
}
