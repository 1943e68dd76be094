//! Validates the connection details of a node's machine. Other administrators pass these values to
//! `ssh`, so no value may look like an option, shell syntax or a second line of `known_hosts`.

use smr_control::Error;
use smr_model::MachineAccess;

pub(crate) fn check(access: &MachineAccess) -> Result<(), Error> {
    let invalid = |name, value: &str, allowed: &str| {
        let value = value.chars().take(80).flat_map(char::escape_debug).collect();
        Err(Error::Parameter { name, value, allowed: allowed.to_owned() })
    };
    let MachineAccess { driver, destination, port, host_key } = access;
    if driver.len() > 32 || !is_word(driver, "-") {
        return invalid("machine.driver", driver, "a name such as `ssh` or `qemu`");
    }
    if destination.len() > 255 || !destination.split('@').all(|part| is_word(part, "._-:")) {
        return invalid("machine.destination", destination, "`USER@ADDRESS` or a host name");
    }
    if *port == Some(0) {
        return invalid("machine.port", "0", "1 to 65535");
    }
    let is_key = |(kind, data)| is_word(kind, "-@.") && is_word(data, "+/=");
    if host_key.len() > 4096
        || !(host_key.is_empty() || host_key.split_once(' ').is_some_and(is_key))
    {
        return invalid("machine.hostKey", host_key, "`TYPE BASE64`, at most 4096 characters");
    }
    Ok(())
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_destinations_and_single_keys_are_stored() {
        let is_valid = |destination: &str, key: &str| {
            let (driver, destination, host_key) = ("ssh".into(), destination.into(), key.into());
            check(&MachineAccess { driver, destination, port: None, host_key }).is_ok()
        };
        assert!(is_valid("root@2001:db8::1", "ssh-ed25519 AA+/=") && is_valid("web-1", ""));
        for destination in ["", "-v", "u@-v", "u@", "a b", "$(a)", &"a".repeat(256)] {
            assert!(!is_valid(destination, ""), "{destination}");
        }
        for key in ["ssh-rsa", "ssh-rsa AA comment", "ssh-rsa AA\nb"] {
            assert!(!is_valid("h", key), "{key}");
        }
    }
}
