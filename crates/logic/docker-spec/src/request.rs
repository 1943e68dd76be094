//! Reads a JSON request as Docker does, and reports what will have no effect.
//!
//! Go matches keys without regard to case and takes `null` as the zero value. A table lists the
//! fields that the cluster reads. [`Types::read`] rewrites their keys to the canonical case, so that
//! later code can index the request, and reports every other field that is set.

use serde_json::{Map, Value};

/// The maximum number of fields that are reported for one request or object.
pub(crate) const MAX_WARNINGS: usize = 16;

/// The fields of each type, as `Name:type`. `s` is a string, `b` a boolean, `f` a float, `i` a
/// signed integer, `n` a non-negative integer, `w` an unsigned 32-bit integer, `m` a map of strings,
/// `Any` any object and `x` any value. The prefix `*` means a list.
#[derive(Debug, Clone, Copy)]
pub struct Types(pub &'static [(&'static str, &'static str)]);

/// The requests other than those for a new container and for a service.
pub const REQUESTS: Types = Types(&[
    (
        "NetworkCreate",
        "Name:s Driver:s Scope:s Internal:b Attachable:b Ingress:b ConfigOnly:b ConfigFrom:Source \
         CheckDuplicate:b EnableIPv4:b EnableIPv6:b IPAM:Ipam Options:m Labels:m",
    ),
    ("Source", "Network:s"),
    ("Ipam", "Driver:s Config:*Pool"),
    ("Pool", "Subnet:s IPRange:s Gateway:s AuxiliaryAddresses:m"),
    ("NetworkConnect", "Container:s EndpointConfig:Any"),
    ("NetworkDisconnect", "Container:s Force:b"),
    ("VolumeCreate", "Name:s Driver:s DriverOpts:m Labels:m ClusterVolumeSpec:x"),
    (
        "ContainerUpdate",
        "NanoCpus:i Memory:i MemoryReservation:i MemorySwap:i CpuShares:i CpusetCpus:s PidsLimit:i \
         RestartPolicy:Restart BlkioWeight:n CpuPeriod:i CpuQuota:i CpuRealtimePeriod:i \
         CpuRealtimeRuntime:i CpusetMems:s",
    ),
    ("Restart", "Name:s MaximumRetryCount:i"),
    ("ExecStart", "Detach:b Tty:b"),
    ("Secret", "Name:s Labels:m Data:s Driver:Driver Templating:Driver"),
    ("Driver", "Name:s"),
    ("Node", "Name:s Labels:m Role:s Availability:s"),
    (
        "SwarmInit",
        "ListenAddr:s AdvertiseAddr:s DataPathAddr:s Availability:s DataPathPort:n DefaultAddrPool:*s \
         SubnetSize:n ForceNewCluster:b AutoLockManagers:b Spec:Swarm",
    ),
    (
        "SwarmJoin",
        "ListenAddr:s AdvertiseAddr:s DataPathAddr:s Availability:s RemoteAddrs:*s JoinToken:s",
    ),
    (
        "Swarm",
        "Name:s Labels:m Orchestration:Orchestration Raft:Raft Dispatcher:Dispatcher CAConfig:Ca \
         EncryptionConfig:Encryption TaskDefaults:TaskDefaults",
    ),
    ("Orchestration", "TaskHistoryRetentionLimit:i"),
    (
        "Raft",
        "SnapshotInterval:n KeepOldSnapshots:n LogEntriesForSlowFollowers:n ElectionTick:n HeartbeatTick:n",
    ),
    ("Dispatcher", "HeartbeatPeriod:n"),
    ("Ca", "NodeCertExpiry:n ExternalCAs:x SigningCACert:s SigningCAKey:s ForceRotate:n"),
    ("Encryption", "AutoLockManagers:b"),
    ("TaskDefaults", "LogDriver:Driver"),
]);

/// A request, and what is wrong with it. The messages quote no values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The request with its known keys in canonical case.
    pub body: Value,
    /// A warning for each field that is set but has no effect.
    pub ignored: Vec<String>,
    /// For each field of the wrong type, what it must be.
    pub mistyped: Vec<String>,
}

/// Returns the warning for a field that is set but not read. `prefix` is empty or ends with a dot.
pub(crate) fn no_effect(prefix: &str, key: &str) -> String {
    format!("{prefix}{} has no effect in a cluster", excerpt(key))
}

/// Returns the start of a client's text, without control characters, for use in a message.
pub fn excerpt(text: &str) -> String {
    text.escape_debug().take(64).collect()
}

/// Returns whether a value has only zero values, which clients send for options that were not given.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.iter().all(is_zero),
        Value::Object(fields) => fields.values().all(is_zero),
        other => *other == 0 || *other == "",
    }
}

impl Types {
    /// Returns the names and types of the fields of the type `kind`.
    pub fn fields(self, kind: &str) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let known = self.0.iter().find(|it| it.0 == kind).map_or("", |it| it.1);
        known.split(' ').filter_map(|field| field.split_once(':'))
    }

    /// Reads a value of the type `kind`. `name` stands for it in messages.
    pub fn read(self, value: &Value, kind: &str, name: &str) -> Request {
        let mut request = Request::default();
        request.body = self.visit(value, kind, name, &mut Vec::new(), &mut request);
        request
    }

    /// Returns the canonical form of a value. `path` has the keys that lead to it.
    fn visit(
        self,
        value: &Value,
        kind: &str,
        name: &str,
        path: &mut Vec<&'static str>,
        found: &mut Request,
    ) -> Value {
        let (is_valid, expected) = match (kind, value) {
            (_, Value::Null) | ("x", _) => (true, ""),
            ("s", _) => (value.is_string(), "be a string"),
            ("b", _) => (value.is_boolean(), "be true or false"),
            ("f", _) => (value.as_f64().is_some_and(|it| it.abs() <= 1e38), "be a number"),
            ("i", _) => (value.is_i64(), "be an integer"),
            ("n", _) => (value.is_i64() && value.is_u64(), "be an integer that is not negative"),
            ("w", _) => {
                (value.as_u64().is_some_and(|it| it >> 32 == 0), "be an integer of 32 bits")
            }
            ("m", _) => {
                let is_text = |it: &Value| it.is_string() || it.is_null();
                let is_map = value.as_object().is_some_and(|it| it.values().all(is_text));
                (is_map, "be an object of strings")
            }
            ("Any", _) => (value.is_object(), "be an object"),
            (_, Value::Array(list)) if kind.starts_with('*') => {
                if list.contains(&Value::Null) {
                    (false, "not contain null")
                } else {
                    return list
                        .iter()
                        .map(|it| self.visit(it, &kind[1..], name, path, found))
                        .collect();
                }
            }
            _ if kind.starts_with('*') => (false, "be a list"),
            (_, Value::Object(fields)) => return self.visit_fields(fields, kind, path, found),
            _ => (false, "be an object"),
        };
        if !is_valid && found.mistyped.len() < MAX_WARNINGS {
            found.mistyped.push(format!("{name} must {expected}"));
        }
        value.clone()
    }

    fn visit_fields(
        self,
        fields: &Map<String, Value>,
        kind: &str,
        path: &mut Vec<&'static str>,
        found: &mut Request,
    ) -> Value {
        let mut result = Map::new();
        for (key, value) in fields {
            let known = self.fields(kind).find(|(name, _)| name.eq_ignore_ascii_case(key));
            let Some((key, kind)) = known else {
                if !is_zero(value) && found.ignored.len() < MAX_WARNINGS {
                    let prefix: String = path.iter().flat_map(|key| [*key, "."]).collect();
                    found.ignored.push(no_effect(&prefix, key));
                }
                result.insert(key.clone(), value.clone());
                continue;
            };
            path.push(key);
            let value = self.visit(value, kind, key, path, found);
            path.pop();
            result.insert(key.to_owned(), value);
        }
        Value::Object(result)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_are_read_in_any_case_and_those_of_maps_are_kept() {
        let sent = json!({"name": "a", "INTERNAL": true, "labels": {"name": "x"},
            "ipam": {"config": [{"subnet": "10.0.0.0/8"}]}});
        let body = json!({"Name": "a", "Internal": true, "Labels": {"name": "x"},
            "IPAM": {"Config": [{"Subnet": "10.0.0.0/8"}]}});
        let expected = Request { body, ..Request::default() };
        assert_eq!(REQUESTS.read(&sent, "NetworkCreate", "it"), expected);
    }

    #[test]
    fn fields_that_are_set_but_not_read_are_reported_without_their_values() {
        let sent = json!({"Internal": "yes", "IPAM": {"Options": {"a": "hunter2"}},
            "Unset": {"a": [0, ""], "b": false}});
        let request = REQUESTS.read(&sent, "NetworkCreate", "it");
        assert_eq!(request.ignored, ["IPAM.Options has no effect in a cluster"]);
        assert_eq!(request.mistyped, ["Internal must be true or false"]);
        let many: Value = (0..100).map(|it| (format!("{it:01000}"), 1)).collect();
        let ignored = REQUESTS.read(&many, "Node", "it").ignored;
        assert!(ignored.len() == MAX_WARNINGS && ignored[0].len() < 100, "{ignored:?}");
    }

    #[test]
    fn every_type_in_the_table_is_declared() {
        for types in [REQUESTS, crate::stored_request::CONTAINER] {
            for (_, kind) in types.0.iter().flat_map(|(kind, _)| types.fields(kind)) {
                let kind = kind.trim_start_matches('*');
                assert!(
                    kind.len() == 1 || kind == "Any" || types.fields(kind).count() > 0,
                    "{kind}"
                );
            }
        }
    }
}
