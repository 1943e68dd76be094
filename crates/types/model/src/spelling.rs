//! Alternative field names and spellings from other tools and published examples.

use crate::shape::same_word;

/// How to treat a field name from Docker, Compose or Kubernetes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Foreign {
    /// An alias of this field.
    Same(&'static str),
    /// Read as this field, with this hint as a warning, because the name means different things in
    /// different tools.
    Like(&'static str, &'static str),
    /// Rejected with this hint: there is no equivalent, and ignoring it would lose data or weaken
    /// security.
    Refused(&'static str),
}

use Foreign::{Like, Refused, Same};

const LIMITS_HINT: &str = "set `memory` and `cpus` in `spec`";
const SECURITY_HINT: &str =
    "set `user`, `readOnly`, `privileged`, `capabilities`, `capDrop` and `securityOpt` in `spec`";
const VARIABLES_HINT: &str = "put the variables in `envs` or in a `configuration` object";

/// Entries are (type, field as written, treatment).
const FOREIGN_FIELDS: &[(&str, &str, Foreign)] = &[
    (
        "ContainersSpec",
        "command",
        Like("entrypoint", "the equivalent of Docker's `command` is `args`"),
    ),
    ("ContainersSpec", "cmd", Same("args")),
    ("ContainersSpec", "env", Same("envs")),
    ("ContainersSpec", "environment", Same("envs")),
    ("ContainersSpec", "port", Same("ports")),
    ("ContainersSpec", "route", Same("routes")),
    ("ContainersSpec", "volume", Same("volumes")),
    ("ContainersSpec", "cap_add", Same("capabilities")),
    ("ContainersSpec", "mem_limit", Same("memory")),
    ("ContainersSpec", "mem_reservation", Same("memoryReservation")),
    ("ContainersSpec", "cpu", Same("cpus")),
    ("ContainersSpec", "restartPolicy", Same("restart")),
    ("ContainersSpec", "imagePullPolicy", Same("pullPolicy")),
    ("ContainersSpec", "runAsUser", Same("user")),
    ("ContainersSpec", "readOnlyRootfs", Same("readOnly")),
    ("ContainersSpec", "readOnlyRootFilesystem", Same("readOnly")),
    ("ContainersSpec", "stop_grace_period", Same("stopTimeout")),
    ("ContainersSpec", "securityContext", Refused(SECURITY_HINT)),
    ("ContainersSpec", "pid", Same("pidMode")),
    ("ContainersSpec", "ipc", Same("ipcMode")),
    ("ContainersSpec", "uts", Same("utsMode")),
    ("ContainersSpec", "cgroup", Same("cgroupnsMode")),
    ("ContainersSpec", "dns_opt", Same("dnsOptions")),
    ("ContainersSpec", "memswap_limit", Same("memorySwap")),
    ("ContainersSpec", "limits", Refused(LIMITS_HINT)),
    ("ContainersSpec", "deploy", Refused("set `replicas`, `memory` and `cpus` in `spec`")),
    ("ContainersSpec", "env_file", Refused(VARIABLES_HINT)),
    ("ContainersSpec", "envFrom", Refused(VARIABLES_HINT)),
    ("ContainersSpec", "mounts", Refused("use `volumes`")),
    ("ContainersSpec", "volumeMounts", Refused("use `volumes`")),
    ("ContainersSpec", "net", Refused("use `network_mode` or `networks`")),
    ("ContainersSpec", "network", Refused("use `network_mode` or `networks`")),
    ("Volume", "ro", Same("readOnly")),
    ("Volume", "target", Same("mountPoint")),
    ("Volume", "destination", Same("mountPoint")),
    ("Volume", "dst", Same("mountPoint")),
    ("Volume", "mountPath", Same("mountPoint")),
    ("Volume", "rw", Refused("use `readOnly: true` for a read-only mount")),
    ("Volume", "mode", Refused("use `readOnly: true` for a read-only mount")),
    ("Volume", "options", Refused("use `readOnly: true` for a read-only mount")),
    ("ResourceMount", "target", Same("mountPoint")),
    ("ResourceMount", "mountPath", Same("mountPoint")),
    ("ResourceMount", "mode", Same("permissions")),
    ("ResourceMount", "owner", Refused("write `permissions: {owner: UID}`")),
    ("ResourceMount", "uid", Refused("write `permissions: {owner: UID}`")),
    ("ResourceMount", "gid", Refused("write `permissions: {group: GID}`")),
    ("Permissions", "mode", Same("permissions")),
    ("Permissions", "user", Same("owner")),
    ("Permissions", "uid", Same("owner")),
    ("Permissions", "gid", Same("group")),
    ("Port", "containerPort", Same("container")),
    ("Port", "target", Same("container")),
    ("Port", "hostPort", Same("host")),
    ("Port", "published", Same("host")),
    ("Port", "hostIP", Refused("write `host: \"127.0.0.1:8080\"`")),
    ("Port", "ip", Refused("write `host: \"127.0.0.1:8080\"`")),
    ("Port", "protocol", Refused("write `container: 53/udp`")),
    ("Route", "insecureSkipVerify", Refused("write `verify: false`")),
    ("Route", "ca", Same("caCertificate")),
    ("Route", "basicAuth", Refused("write `auth: {group: GROUP, name: NAME}`")),
    ("ForwardAuth", "address", Same("url")),
    ("ForwardAuth", "authResponseHeaders", Same("headers")),
    ("ContainersSpec", "allow", Refused("move it into an entry of `routes` or `ports`")),
    ("ContainersSpec", "forwardAuth", Refused("move it into an entry of `routes`")),
    ("Healthcheck", "test", Same("command")),
    ("NetworkSpec", "subnet", Same("ipv4AddressPool")),
    ("HttpauthSpec", "user", Same("username")),
    ("DataSpec", "stringData", Same("data")),
    ("GitopsSpec", "url", Same("repoURL")),
    ("GitopsSpec", "branch", Same("revision")),
    ("GitopsSpec", "path", Same("directoryPath")),
];

/// Names that only get a "did you mean" hint, because the value has a different form. Entries are (type, written, intended).
const SUGGESTIONS: &[(&str, &str, &str)] = &[
    ("Meta", "label", "labels"),
    ("ContainersSpec", "depends_on", "dependencies"),
    ("ContainersSpec", "hosts", "extraHosts"),
    ("ContainersSpec", "resource", "resources"),
    ("Probe", "http", "url"),
];

/// The near misses of a field that are only a warning; all others are an error. Entries are (type, written).
const HARMLESS: &[(&str, &str)] = &[
    // simplecontainer's own examples have it, and it has no effect there either.
    ("Meta", "label"),
];

/// Fields that older servers added to their output. They are ignored.
const SERVER_OWNED: &[(&str, &str)] =
    &[("GitopsSpec", "API"), ("GitopsSpec", "context"), ("Meta", "runtime"), ("Meta", "owner")];

/// Looks up another tool's field name in an object of type `title`.
pub(crate) fn foreign(title: &str, written: &str) -> Option<Foreign> {
    let found = FOREIGN_FIELDS.iter().find(|(t, w, _)| *t == title && same_word(w, written));
    found.map(|(_, _, treatment)| *treatment)
}

/// Returns the field that `written` probably refers to in an object of type `title`.
pub(crate) fn suggested_field(title: &str, written: &str) -> Option<&'static str> {
    SUGGESTIONS
        .iter()
        .find(|(t, w, _)| *t == title && same_word(w, written))
        .map(|(_, _, suggestion)| *suggestion)
}

/// Returns the longest field whose name is the beginning of `written`, as in `readinessProbe`, or follows
/// the `x-` of a Compose file.
pub(crate) fn field_within<'a>(
    written: &str,
    fields: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    /// Shorter names begin unrelated words.
    const MIN_LEN: usize = 5;

    let written = written.strip_prefix("x-").unwrap_or(written).to_ascii_lowercase();
    let begins = |name: &&str| {
        same_word(name, &written)
            || (name.len() >= MIN_LEN && written.starts_with(&name.to_ascii_lowercase()))
    };
    fields.filter(begins).max_by_key(|name| name.len())
}

/// Returns whether this near miss of a field may be ignored.
pub(crate) fn is_harmless(title: &str, written: &str) -> bool {
    HARMLESS.iter().any(|(t, w)| *t == title && same_word(w, written))
}

/// Returns whether a field, known or not, is meant to restrict the visitors of a route.
pub(crate) fn is_meant_as_guard(title: &str, written: &str) -> bool {
    const STEMS: [&str; 15] = [
        "access",
        "acl",
        "allow",
        "auth",
        "block",
        "cidr",
        "deny",
        "list",
        "login",
        "middleware",
        "oidc",
        "password",
        "range",
        "restrict",
        "sso",
    ];
    title == "ForwardAuth"
        || (title == "Route" && STEMS.iter().any(|it| written.to_ascii_lowercase().contains(it)))
}

/// Returns whether the field is server-owned and ignored without a warning.
pub(crate) fn is_silently_ignored(title: &str, written: &str) -> bool {
    SERVER_OWNED.iter().any(|(t, w)| *t == title && w.eq_ignore_ascii_case(written))
}

/// Returns the aliases of an enumeration value.
pub(crate) fn choice(word: &str) -> &'static [&'static str] {
    match word {
        "bind" => &["hostPath"],
        "always" => &["unless-stopped"],
        "never" => &["no"],
        _ => &[],
    }
}

/// Normalizes an object prefix. An empty prefix means the default, as do two erroneous forms found
/// in published documentation: the plural and a bare word without a version.
pub(crate) fn prefix(written: &str) -> String {
    match written.trim() {
        "" | "simplecontainers.io/v1" => crate::key::DEFAULT_PREFIX.to_owned(),
        word if is_word(word) => crate::key::DEFAULT_PREFIX.to_owned(),
        other => other.to_owned(),
    }
}

/// Returns whether a prefix is a bare word such as `dev`, with neither domain nor version.
pub(crate) fn is_word(prefix: &str) -> bool {
    let prefix = prefix.trim();
    !prefix.is_empty() && prefix.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
}
