//! Turns failures of `ssh` and `sudo` into error messages. Each program uses one exit code for all
//! its failures, so the hint is chosen by matching its output. These matches never decide which
//! changes are made to a host.

use smr_cli_runtime::error::Error;

use super::{
    Output,
    host_key::{Config, fingerprint},
    printable,
};
use crate::record::Machine;

pub(super) const KEY_CHANGED: &str = "HOST IDENTIFICATION HAS CHANGED";

/// Creates an error that shows the last lines of `output`.
pub(crate) fn with_output(message: String, output: &str, hint: &str) -> Error {
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let lines = lines[lines.len().saturating_sub(8)..].iter().map(|line| printable(line)).collect();
    Error::Machine { message, lines, hint: (!hint.is_empty()).then(|| hint.to_owned()) }
}

/// Returns the error for a failed login. `known_key` is the expected host key.
pub(super) fn login_failed(
    machine: &Machine,
    config: &Config,
    known_key: &str,
    output: &Output,
) -> Error {
    let Machine { name, destination, .. } = machine;
    let text = format!("{}\n{}", output.stdout, output.stderr);
    if output.code != 255 {
        // Cloud images answer root with: Please login as the user "ubuntu" rather than ...
        let user = text.split_once("login as the user \"").and_then(|it| it.1.split_once('"'));
        let host = destination.rsplit('@').next().unwrap_or_default();
        let hint = match user {
            Some((user, _)) => format!("use `--host {}@{host}`", printable(user)),
            None => format!("check that `ssh {destination} sh -c true` works"),
        };
        return with_output(format!("`{destination}` does not run commands"), &text, &hint);
    }
    if text.contains(KEY_CHANGED) {
        let offered = text.split_whitespace().find(|word| word.starts_with("SHA256:"));
        let offered = offered.unwrap_or("unknown").trim_end_matches('.');
        let expected = fingerprint(known_key).unwrap_or_else(|| "unknown".to_owned());
        let mut remedy = format!("`ssh-keygen -R '{}'`", config.known_name());
        if !machine.host_key.is_empty() {
            remedy = format!("`smrctl machine rm --force {name}` and {remedy}");
        }
        return with_output(
            format!("the host key of `{destination}` has changed"),
            &format!("expected {expected}\noffered  {offered}"),
            &format!(
                "another machine may be answering at this address; if the host was reinstalled, run {remedy}, then \
                 add it again"
            ),
        );
    }
    let port = machine.port.map(|port| format!("-p {port} ")).unwrap_or_default();
    if text.contains("Permission denied (") || text.contains("Too many authentication failures") {
        let files = config.0.lines().filter_map(|line| line.strip_prefix("identityfile "));
        let mut keys = files.collect::<Vec<_>>().join(", ");
        if config.get("identitiesonly") != "yes" {
            keys += ", and those of the agent";
        }
        return with_output(
            format!("`{destination}` did not accept the login"),
            &format!("{}\nkeys that ssh tries: {keys}", text.trim().lines().last().unwrap_or("")),
            &format!(
                "choose a key with `--key FILE`, or install yours with `ssh-copy-id {port}{destination}`"
            ),
        );
    }
    let hint = format!("check that the host is running and that `ssh {port}{destination}` works");
    with_output(format!("cannot connect to `{destination}`"), &text, &hint)
}

/// The error for a connection that broke during a command.
pub(super) fn connection_lost(destination: &str, stderr: &str) -> Error {
    with_output(
        format!("the connection to `{destination}` was lost"),
        stderr,
        "an installation of packages continues on the host; run the same command again to resume",
    )
}

/// Returns whether `sudo` failed for a reason that another password would not change.
pub(super) fn is_sudo_denied(output: &Output) -> bool {
    let denials = ["sudoers", "not allowed", "may not run", "I'm afraid", "must have a tty"];
    output.code == 127 || denials.iter().any(|text| output.stderr.contains(text))
}

/// The error for a user who cannot become root.
pub(super) fn no_sudo(destination: &str, user: &str, output: &Output) -> Error {
    let host = destination.rsplit('@').next().unwrap_or_default();
    let install = if output.code == 127 { "install `sudo` and " } else { "" };
    with_output(
        format!("`{user}` cannot become root on `{host}`"),
        &output.stderr,
        &format!(
            "log in as root with `--host root@{host}`, or as root {install}run `usermod -aG sudo {user}` (the group is \
             `wheel` on Fedora, RHEL and Arch)"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(host_key: &str, code: i32, stderr: &str) -> String {
        let machine = Machine {
            name: "a".into(),
            destination: "root@h".into(),
            host_key: host_key.into(),
            ..Machine::default()
        };
        let config = Config("hostname h\nport 22\nidentityfile ~/.ssh/id_rsa\n".into());
        let output = Output { code, stderr: stderr.into(), ..Output::default() };
        login_failed(&machine, &config, "ssh-ed25519 YWJj", &output).report()
    }

    #[test]
    fn a_wrong_key_lists_the_keys_that_were_tried() {
        assert_eq!(
            report("", 255, "root@h: Permission denied (publickey).\r\n"),
            "error: `root@h` did not accept the login\n  root@h: Permission denied (publickey).\n  \
             keys that ssh tries: ~/.ssh/id_rsa, and those of the agent\n\
             hint: choose a key with `--key FILE`, or install yours with `ssh-copy-id root@h`\n"
        );
    }

    #[test]
    fn a_changed_host_key_shows_both_fingerprints() {
        let stderr =
            "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\nremote host is\nSHA256:new.\r\n";
        assert_eq!(
            report("", 255, stderr),
            "error: the host key of `root@h` has changed\n  \
             expected SHA256:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0\n  offered  SHA256:new\n\
             hint: another machine may be answering at this address; if the host was reinstalled, run \
             `ssh-keygen -R 'h'`, then add it again\n"
        );
        assert!(report("k", 255, stderr).contains("run `smrctl machine rm --force a` and `ssh-"));
    }

    #[test]
    fn a_cloud_image_that_refuses_root_names_its_user() {
        let text = "Please login as the user \"ubuntu\" rather than the user \"root\".\n";
        assert!(report("", 142, text).ends_with("hint: use `--host ubuntu@h`\n"));
    }

    #[test]
    fn a_user_without_sudo_is_told_both_ways() {
        let output = |code, text: &str| Output { code, stderr: text.into(), ..Output::default() };
        let denied = output(1, "kim is not in the sudoers file.\n");
        assert_eq!(
            no_sudo("kim@h", "kim", &denied).report(),
            "error: `kim` cannot become root on `h`\n  kim is not in the sudoers file.\n\
             hint: log in as root with `--host root@h`, or as root run `usermod -aG sudo kim` (the group is `wheel` \
             on Fedora, RHEL and Arch)\n"
        );
        assert!(is_sudo_denied(&denied) && is_sudo_denied(&output(127, "")));
        assert!(!is_sudo_denied(&output(1, "sudo: a password is required\n")));
    }

    #[test]
    fn a_lost_connection_says_how_to_resume() {
        assert_eq!(
            connection_lost("root@h", "\x1b[2JBroken pipe\n").report(),
            "error: the connection to `root@h` was lost\n  ?[2JBroken pipe\n\
             hint: an installation of packages continues on the host; run the same command again to resume\n"
        );
    }
}
