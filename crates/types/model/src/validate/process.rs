//! Validation of a container's process settings and resource limits.

use super::{Problems, is_template, mounts::absolute};
use crate::{
    parser::field_path,
    run::Ulimit,
    spec::{ContainersSpec, EngineOptions},
};

/// Minimum memory limit that the engine accepts.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// Rejects values that the engine accepts, but that are rarely intended.
pub(super) fn likely_mistakes(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, env) in spec.envs.iter().enumerate() {
        let key = env.split('=').next().unwrap_or_default();
        if !env.contains('=') || key.is_empty() || key.contains(char::is_whitespace) {
            // Show only the key: the value may be a secret.
            let path = format!("{root}.envs[{index}]");
            problems.error(path, format!("`{key}` is not `KEY=VALUE`"), "");
        }
    }
}

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if !spec.working_dir.is_empty() {
        absolute(&spec.working_dir, format!("{root}.workingDir"), problems);
    }
    for (field, names) in [("capabilities", &spec.capabilities), ("capDrop", &spec.engine.cap_drop)]
    {
        for (index, name) in names.iter().enumerate().filter(|(_, name)| !capability(name)) {
            let path = format!("{root}.{field}[{index}]");
            let message = format!("`{name}` is not a capability");
            problems.error(path, message, "use a name such as `NET_ADMIN`, or `ALL`");
        }
    }
    modes(&spec.engine, root, problems);
    if !spec.stop_signal.is_empty() && !signal(&spec.stop_signal) {
        let message = format!("`{}` is not a signal", spec.stop_signal);
        let hint = "use a name or number, such as `SIGTERM` or `15`";
        problems.error(format!("{root}.stopSignal"), message, hint);
    }
    if spec.user.contains(char::is_whitespace) || spec.user.matches(':').count() > 1 {
        let message = format!("`{}` is not a user", spec.user);
        let hint = "write `name`, `uid` or `uid:gid`";
        problems.error(format!("{root}.user"), message, hint);
    }
}

/// Validates values that the engine would otherwise reject only at container start.
fn modes(options: &EngineOptions, root: &str, problems: &mut Problems) {
    let modes = [
        ("pidMode", &options.pid_mode, &["host"][..]),
        ("ipcMode", &options.ipc_mode, &["private", "shareable", "host", "none"]),
        ("utsMode", &options.uts_mode, &["host"]),
        ("usernsMode", &options.userns_mode, &["host"]),
        ("cgroupnsMode", &options.cgroupns_mode, &["private", "host"]),
    ];
    for (field, mode, allowed) in modes {
        let of_other = matches!(field, "pidMode" | "ipcMode")
            && mode.strip_prefix("container:").is_some_and(|name| !name.is_empty());
        if !mode.is_empty() && !allowed.contains(&mode.as_str()) && !of_other {
            let allowed = allowed.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>();
            let hint = format!("allowed: {}", allowed.join(", "));
            problems.error(format!("{root}.{field}"), format!("`{mode}` is not a mode"), &hint);
        }
    }
    let score = &options.oom_score_adj;
    if !score.is_empty() && !score.parse().is_ok_and(|it: i32| (-1000..=1000).contains(&it)) {
        let path = format!("{root}.oomScoreAdj");
        problems.error(
            path,
            format!("`{score}` is not a valid OOM score adjustment"),
            "allowed: -1000 to 1000",
        );
    }
    if options.pids_limit == Some(0) {
        let hint = "omit it for no limit";
        problems.error(
            format!("{root}.pidsLimit"),
            "would prevent any process from starting",
            hint,
        );
    }
}

fn capability(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let name = name.strip_prefix("CAP_").unwrap_or(&name);
    name == "ALL" || CAPABILITIES.split(' ').any(|known| known == name)
}

/// The capabilities of Linux 6, without `CAP_`.
const CAPABILITIES: &str = "\
    AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN \
    DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE \
    LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE \
    NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYS_ADMIN SYS_BOOT \
    SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME \
    SYS_TTY_CONFIG SYSLOG WAKE_ALARM";

fn signal(text: &str) -> bool {
    if let Ok(number) = text.parse::<u8>() {
        return (1..=64).contains(&number);
    }
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let real_time = |prefix| {
        name.strip_prefix(prefix).is_some_and(|rest: &str| {
            rest.is_empty() || rest[1..].parse::<u8>().is_ok_and(|n| n <= 15)
        })
    };
    SIGNALS.split(' ').any(|known| known == name) || real_time("RTMIN") || real_time("RTMAX")
}

const SIGNALS: &str = "\
    ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV \
    STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

pub(super) fn limits(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if spec.cpus.is_some_and(|c| c.0 < 10) {
        problems.error(format!("{root}.cpus"), "is too low", "at least `10m` is needed");
    }
    if let Some(memory) = spec.memory.filter(|m| m.0 < MIN_MEMORY_BYTES) {
        let message = format!("`{memory}` is too low");
        problems.error(format!("{root}.memory"), message, "the engine needs at least `6MiB`");
    }
    if let (Some(limit), Some(promised)) = (spec.memory, spec.memory_reservation)
        && promised > limit
    {
        let message = format!("`{promised}` is more than `memory`, which is `{limit}`");
        problems.error(format!("{root}.memoryReservation"), message, "");
    }
    for (name, text) in &spec.ulimits {
        if let Err(error) = Ulimit::parse(name, text) {
            problems.error(field_path(&format!("{root}.ulimits"), name), error.to_string(), "");
        }
    }
    for name in spec.sysctls.keys() {
        let known = ["net.", "fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];
        // Docker replaces `IFNAME` with the name of the interface.
        let well_formed = name.replace("IFNAME", "").chars().all(|c| {
            c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-' | '/')
        });
        let path = field_path(&format!("{root}.sysctls"), name);
        if !well_formed || !known.iter().any(|prefix| name.starts_with(prefix)) {
            let message = format!("`{name}` is not a namespaced kernel parameter");
            let hint =
                "allowed: `net.*`, `fs.mqueue.*`, `kernel.msg*`, `kernel.sem`, `kernel.shm*`";
            problems.error(path, message, hint);
        } else if name.starts_with("net.") && spec.network_mode == "host" {
            let message = format!("`{name}` cannot be set with `network_mode: host`");
            problems.error(path, message, "");
        }
    }
    if spec.logging.as_ref().is_some_and(|it| it.driver.is_empty() && it.options.is_empty()) {
        let hint = "specify a log driver, for example `json-file`";
        problems.error(format!("{root}.logging.driver"), "is missing", hint);
    }
    if !spec.registry_auth.is_empty() && !is_template(&spec.registry_auth) {
        // The value is a password, so it is not shown.
        if !is_user_and_password(&spec.registry_auth) {
            let hint = "use `user:password` encoded as base64";
            problems.error(format!("{root}.registryAuth"), "cannot be decoded", hint);
        }
    }
}

fn is_user_and_password(text: &str) -> bool {
    use base64::{Engine, engine::general_purpose::STANDARD};
    STANDARD.decode(text.trim()).is_ok_and(|bytes| bytes.contains(&b':'))
}
