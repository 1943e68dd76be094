//! The user's SSH configuration for a destination, and the host key that it trusts.

use std::{process::Command, time::Duration};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use ring::digest::{SHA256, digest};
use smr_cli_runtime::settings::home;

use super::process;

/// Timeout for programs that only read local files.
pub(super) const LOCAL_TIMEOUT: Duration = Duration::from_secs(20);

/// The output of `ssh -G`.
#[derive(Default)]
pub(super) struct Config(pub(super) String);

impl Config {
    /// Returns the value of a lower-case keyword, or an empty string if it is not set.
    pub(super) fn get(&self, keyword: &str) -> &str {
        let mut lines = self.0.lines();
        lines.find_map(|line| line.strip_prefix(keyword)?.strip_prefix(' ')).unwrap_or_default()
    }

    /// Returns the name under which `known_hosts` lists the host.
    pub(super) fn known_name(&self) -> String {
        match (self.get("hostkeyalias"), self.get("hostname"), self.get("port")) {
            ("", host, "22") => host.to_owned(),
            ("", host, port) => format!("[{host}]:{port}"),
            (alias, ..) => alias.to_owned(),
        }
    }

    /// Returns the host's key from the user's `known_hosts` files.
    pub(super) fn known_key(&self) -> Option<String> {
        let files = self.get("userknownhostsfile");
        let mut found = String::new();
        // `ssh -G` prints paths without quotes, so also try the whole value as a single path that
        // contains spaces.
        for file in files.split(' ').chain(files.contains(' ').then_some(files)) {
            let file = file.strip_prefix("~/").map_or_else(|| file.into(), |it| home().join(it));
            let mut command = Command::new("ssh-keygen");
            command.arg("-F").arg(self.known_name()).arg("-f").arg(file);
            found += &process::run(&mut command, None, LOCAL_TIMEOUT, &mut |_| {}).ok()?.stdout;
        }
        choose_key(&found)
    }
}

/// Chooses the key of the type that `ssh` prefers from lines of `known_hosts`. Returns `None` if
/// there are different keys of that type, because it is unknown which of them the host uses.
fn choose_key(lines: &str) -> Option<String> {
    let entries = lines.lines().filter(|line| !line.starts_with(['#', '@']));
    let keys: Vec<String> = entries
        .map(|line| line.split_whitespace().skip(1).take(2).collect::<Vec<_>>().join(" "))
        .filter(|key| fingerprint(key).is_some())
        .collect();
    let mut kinds = ["ssh-ed25519 ", "ecdsa-", "ssh-rsa "].into_iter();
    let kind = kinds.find(|kind| keys.iter().any(|key| key.starts_with(kind)))?;
    let mut keys = keys.iter().filter(|key| key.starts_with(kind));
    let first = keys.next()?;
    keys.all(|key| key == first).then(|| first.clone())
}

/// Returns the fingerprint of a `TYPE BASE64` key as `ssh` shows it; `None` for any other text.
pub(crate) fn fingerprint(key: &str) -> Option<String> {
    let (kind, data) = key.split_once(' ')?;
    if kind.is_empty() || !kind.chars().all(|c| c.is_ascii_alphanumeric() || "-@.".contains(c)) {
        return None;
    }
    let bytes = STANDARD.decode(data).ok().filter(|bytes| !bytes.is_empty())?;
    Some(format!("SHA256:{}", STANDARD_NO_PAD.encode(digest(&SHA256, &bytes))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preferred_key_is_chosen_unless_it_is_ambiguous() {
        let lines = "# Host h found: line 1\nh ssh-rsa AAAA\n@revoked h ssh-ed25519 CCCC\n|1|x|y ssh-ed25519 BBBB c\n";
        assert_eq!(choose_key(lines).as_deref(), Some("ssh-ed25519 BBBB"));
        assert_eq!(choose_key(&format!("{lines}h ssh-ed25519 DDDD\n")), None);
        assert_eq!(choose_key("@cert-authority * ssh-ed25519 AAAA\n"), None);
    }

    #[test]
    fn a_key_cannot_add_lines_to_known_hosts() {
        let abc = "SHA256:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0";
        assert_eq!(fingerprint("ssh-ed25519 YWJj").as_deref(), Some(abc));
        for key in ["", "ssh-rsa", "ssh-rsa ", "ssh-rsa YWJj\n* ssh-rsa YWJj", "a\nb YWJj"] {
            assert_eq!(fingerprint(key), None, "{key}");
        }
    }

    #[test]
    fn known_hosts_names_a_port_other_than_22() {
        let name = |text: &str| Config(text.to_owned()).known_name();
        assert_eq!(name("hostname h\nport 22\n"), "h");
        assert_eq!(name("hostname h\nport 2\n"), "[h]:2");
        assert_eq!(name("hostname h\nport 2\nhostkeyalias a\n"), "a");
    }
}
