//! The parameters of `docker stop`, `kill` and `update`.

use std::time::Duration;

use serde_json::Value;
use smr_model::{
    Bytes, Cpus, StopOptions,
    spec::{ContainersSpec, RestartPolicy, UPDATABLE_KEYS},
};

use crate::{InvalidRequest, Query};

/// The number of `SIGKILL`.
pub const SIGKILL: u8 = 9;
/// Linux's signals, beginning with number 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
                       TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
/// The longest grace period, which also stands for `-t -1`.
const MAX_GRACE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the number of a signal such as `9`, `term` or `SIGRTMIN+3`.
pub fn signal_number(text: &str) -> Result<u8, InvalidRequest> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let offset = |rest: &str| if rest.is_empty() { Some(0) } else { rest.parse::<i8>().ok() };
    let number = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => offset(rest).and_then(|it| 34_u8.checked_add_signed(it)),
        (_, Some(rest)) => offset(rest).and_then(|it| 64_u8.checked_add_signed(it)),
        _ => (1..).zip(SIGNALS.split(' ')).find(|(_, it)| *it == name).map(|(number, _)| number),
    };
    let number = number.or_else(|| text.parse().ok()).filter(|number| (1..=64).contains(number));
    number.ok_or_else(|| InvalidRequest(format!("invalid signal: {text}")))
}

/// Returns whether a signal is meant to stop the container, in which case the container must not be
/// restarted.
pub fn ends_container(signal: u8, spec: &ContainersSpec) -> bool {
    matches!(signal, 2 | SIGKILL | 15) || signal_number(&spec.stop_signal) == Ok(signal)
}

/// Reads the `signal` and `t` (timeout) parameters of a stop or restart request.
pub fn stop_options(query: &Query) -> Result<StopOptions, InvalidRequest> {
    let signal = Some(query.text("signal")).filter(|it| !it.is_empty()).map(signal_number);
    let timeout = Some(query.text("t")).filter(|it| !it.is_empty()).map(|text| {
        let invalid = |_| InvalidRequest(format!("invalid timeout: {text}"));
        let seconds = u64::try_from(text.parse::<i64>().map_err(invalid)?);
        Ok(seconds.map_or(MAX_GRACE, Duration::from_secs).min(MAX_GRACE))
    });
    Ok(StopOptions {
        signal: signal.transpose()?.map(|it| it.to_string()),
        timeout: timeout.transpose()?,
    })
}

/// Applies the body of `docker update`, in which 0 and the empty string mean "unchanged".
pub fn apply_update(request: &Value, spec: &mut ContainersSpec) -> Result<(), InvalidRequest> {
    let is_set = |value: &Value| !(value.is_null() || *value == 0 || *value == "");
    let number = |field: &str| match &request[field] {
        value if !is_set(value) => Ok(None),
        value => value.as_u64().map(Some).ok_or_else(|| {
            InvalidRequest(format!(
                "{field} must be a positive number; to remove a limit, create the container again"
            ))
        }),
    };
    let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    spec.cpus = number("NanoCpus")?.map(|nanos| Cpus(nanos.div_ceil(1_000_000))).or(spec.cpus);
    spec.memory = number("Memory")?.map(Bytes).or(spec.memory);
    spec.memory_reservation = number("MemoryReservation")?.map(Bytes).or(spec.memory_reservation);
    let options = &mut spec.engine;
    if request["MemorySwap"] == -1 {
        options.memory_swap = None;
        options.host_config.insert("MemorySwap".to_owned(), (-1).into());
    } else if let Some(bytes) = number("MemorySwap")? {
        options.memory_swap = Some(Bytes(bytes));
        options.host_config.remove("MemorySwap");
    }
    options.cpu_shares = number("CpuShares")?.map(count).or(options.cpu_shares);
    if let Some(cpus) = request["CpusetCpus"].as_str().filter(|it| !it.is_empty()) {
        cpus.clone_into(&mut options.cpuset);
    }
    for key in UPDATABLE_KEYS.into_iter().filter(|key| is_set(&request[*key])) {
        if options.host_config_value(key) != Some(&request[key]) {
            options.updated_limits.insert(key.to_owned(), request[key].clone());
        }
    }
    // For this field, `null` means "unchanged" and 0 means no limit.
    if let Some(limit) = request["PidsLimit"].as_i64() {
        options.pids_limit = u64::try_from(limit).ok().filter(|it| *it > 0).map(count);
    }
    update_restart_policy(&request["RestartPolicy"], spec)
}

fn update_restart_policy(policy: &Value, spec: &mut ContainersSpec) -> Result<(), InvalidRequest> {
    spec.restart = match policy["Name"].as_str().unwrap_or_default() {
        "" => return Ok(()),
        "no" => RestartPolicy::Never,
        _ if spec.remove_when_done => {
            let message =
                "Restart policy cannot be updated because AutoRemove is enabled for the container";
            return Err(InvalidRequest(message.to_owned()));
        }
        "always" | "unless-stopped" => RestartPolicy::Always,
        "on-failure" => RestartPolicy::OnFailure,
        other => {
            return Err(InvalidRequest(format!(
                "invalid restart policy: unknown policy '{other}'"
            )));
        }
    };
    let attempts = policy["MaximumRetryCount"].as_u64().and_then(|it| u32::try_from(it).ok());
    spec.restart_attempts =
        attempts.filter(|it| *it > 0 && spec.restart == RestartPolicy::OnFailure);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn signals_are_read_by_name_or_number() {
        let numbers = ["KILL", "sigterm", "10", "SYS", "SIGRTMIN+3", "RTMAX"].map(signal_number);
        assert_eq!(numbers, [9, 15, 10, 31, 37, 64].map(Ok));
        assert!(
            ["", "0", "65", "NOPE", "RTMAX+1", "SIG"].iter().all(|it| signal_number(it).is_err())
        );
        let options = stop_options(&Query::parse("t=-1&signal=INT")).unwrap();
        assert_eq!((options.signal.as_deref(), options.timeout), (Some("2"), Some(MAX_GRACE)));
        assert!(stop_options(&Query::parse("t=soon")).is_err());
    }

    #[test]
    fn an_update_changes_only_what_it_names() {
        let mut spec = ContainersSpec { memory: Some(Bytes(7)), ..ContainersSpec::default() };
        let policy = json!({ "Name": "on-failure", "MaximumRetryCount": 3 });
        let request =
            json!({ "NanoCpus": 500_000_000, "Memory": 0, "CpuQuota": 0, "RestartPolicy": policy });
        apply_update(&request, &mut spec).unwrap();
        assert_eq!(
            (spec.cpus, spec.memory, spec.restart_attempts),
            (Some(Cpus(500)), Some(Bytes(7)), Some(3))
        );
        for refused in [json!({ "Memory": -1 }), json!({ "Memory": "x" })] {
            assert!(apply_update(&refused, &mut spec).is_err(), "{refused}");
        }
    }

    #[test]
    fn an_update_of_a_quota_leaves_what_identifies_the_container() {
        let mut spec = ContainersSpec::default();
        spec.engine.host_config.insert("CpuQuota".to_owned(), 50_000.into());
        let created = spec.engine.clone();

        apply_update(&json!({"CpuQuota": 50_000, "CpuPeriod": 0}), &mut spec).unwrap();
        assert_eq!(spec.engine, created);
        for quota in [70_000, 50_000, -1] {
            apply_update(&json!({"CpuQuota": quota}), &mut spec).unwrap();
            assert_eq!(spec.engine.host_config_value("CpuQuota"), Some(&json!(quota)));
        }
        spec.engine.clear_limits();
        assert_eq!(spec.engine, created);
    }
}
