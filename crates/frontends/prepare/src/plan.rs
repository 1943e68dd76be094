//! Reads and validates a plan.

use std::{
    fs::{self, File},
    io::Read as _,
    net::IpAddr,
    path::Path,
};

use crate::{
    Result,
    protocol::{Code, Failure, MAX_PLAN_BYTES, Plan, Task},
};

/// Reads a plan file and deletes it, because it may contain a join token. A file that is not a JSON
/// object with a `task` is kept, because its path was probably passed by mistake.
pub fn take_plan(path: &Path) -> Result<Plan> {
    let invalid = |why: &str| {
        Failure::new(Code::InvalidPlan, format!("the plan `{}` {why}", path.display()), "")
    };
    let unreadable = |err| invalid(&format!("cannot be read: {err}"));
    let metadata = fs::symlink_metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > MAX_PLAN_BYTES {
        return Err(invalid("is not a regular file of at most 64 KiB"));
    }
    let mut text = String::new();
    let read = File::open(path).and_then(|it| it.take(MAX_PLAN_BYTES).read_to_string(&mut text));
    read.map_err(unreadable)?;
    let json = serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default();
    if !json["task"].is_string() {
        return Err(invalid("is not a JSON object with a `task`"));
    }
    fs::remove_file(path).map_err(|err| invalid(&format!("cannot be deleted: {err}")))?;
    // Report only the position, because the parser's message could quote the token.
    serde_json::from_str(&text).map_err(|err| Failure {
        hint: "if `smrctl` is newer than this host's `smr`, run `smrctl upgrade` first".to_owned(),
        ..invalid(&format!("has an invalid value at line {}, column {}", err.line(), err.column()))
    })
}

/// Checks the fields that do not go through the validation of `smr.toml`.
pub(crate) fn validate(plan: &Plan) -> Result {
    let invalid = |message: String, hint: &str| Err(Failure::new(Code::InvalidPlan, message, hint));
    let is_name = |char: char| char.is_ascii_alphanumeric() || "._-@".contains(char);
    if plan.user.len() > 64 || plan.user.starts_with('-') || !plan.user.chars().all(is_name) {
        return invalid(format!("`{}` is not a user name", plan.user.escape_debug()), "");
    }
    if plan.task == Task::Listen && !is_nonce(&plan.nonce) {
        return invalid("the nonce is not 32 hexadecimal digits".to_owned(), "");
    }
    if let Some(url) = &plan.docker_repository
        && !(url.starts_with("https://") && url.chars().all(|char| char.is_ascii_graphic()))
    {
        let hint = "give the `https://` address of a `.repo` file";
        return invalid("the Docker repository is not an HTTPS URL".to_owned(), hint);
    }
    if let Some(address) = plan.address.filter(|address| !is_reachable(*address)) {
        let hint = "give an address at which other machines reach this host";
        return invalid(format!("`{address}` cannot be the address of a node"), hint);
    }
    Ok(())
}

pub(crate) fn is_nonce(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns whether other machines could reach a node at this address.
pub(crate) fn is_reachable(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_deleted_and_never_quoted_but_other_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plan");
        let take = |text: &str| {
            fs::write(&path, text).unwrap();
            (take_plan(&path).map(|plan| plan.name), path.exists())
        };
        let plan = Plan { name: "n".to_owned(), ..Plan::default() };
        assert_eq!(take(&plan.to_json()), (Ok("n".to_owned()), false));
        let (result, exists) = take(r#"{"task":"start","worker":"SECRET"}"#);
        assert!(!exists && !result.unwrap_err().message.contains("SECRET"));
        let large = format!(r#"{{"task":"start"}}{}"#, " ".repeat(70_000));
        for other in ["[node]\n", "{}", &large] {
            let (result, exists) = take(other);
            assert!(exists && result.unwrap_err().code == Code::InvalidPlan);
        }
    }

    #[test]
    fn values_that_could_be_options_or_are_unusable_are_refused() {
        assert_eq!(validate(&Plan { user: "deploy.1".to_owned(), ..Plan::default() }), Ok(()));
        for plan in [
            Plan { user: "-o".to_owned(), ..Plan::default() },
            Plan { user: "a b".to_owned(), ..Plan::default() },
            Plan { task: Task::Listen, nonce: "abc".to_owned(), ..Plan::default() },
            Plan { docker_repository: Some("http://a.test/x".to_owned()), ..Plan::default() },
            Plan { docker_repository: Some("https://a.test/\nx".to_owned()), ..Plan::default() },
            Plan { address: "::ffff:127.0.0.1".parse().ok(), ..Plan::default() },
            Plan { address: "fe80::1".parse().ok(), ..Plan::default() },
        ] {
            assert_eq!(validate(&plan).unwrap_err().code, Code::InvalidPlan);
        }
    }
}
