//! The users of an `httpauth` object that have a password hash.

use serde_json::{Value, json};

use crate::spec::HttpauthSpec;

/// Each step doubles the time of a check, and any visitor can cause one. This takes about a second.
const MAX_BCRYPT_COST: u32 = 14;

/// Up to 0.6, an object without `username` was stored with this one and a password that nobody knows,
/// so that a binary without `htpasswd` would not admit the empty user.
const LOCKED_USER: &str = "htpasswd+needs+upgrade";

impl HttpauthSpec {
    /// Returns the name and hash of each line of `htpasswd`. A line without a hash has an empty one.
    pub fn hashed_users(&self) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.htpasswd.trim_start_matches('\u{feff}').lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
            let mut fields = line.split(':');
            (fields.next().unwrap_or_default(), fields.next().unwrap_or_default())
        })
    }
}

/// Checks that routes can verify a password against `hash`.
///
/// # Errors
/// Returns what is wrong, without quoting the hash.
pub fn check_hash(hash: &str) -> Result<(), &'static str> {
    let is_encoded = |text: &str, length: usize| {
        text.len() == length
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "./+=".contains(c))
    };

    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2x" | "2y", cost, rest] if cost.len() == 2 && is_encoded(rest, 53) => {
            match cost.parse() {
                Ok(4..=MAX_BCRYPT_COST) => Ok(()),
                _ => Err("has a bcrypt cost outside of 4 to 14"),
            }
        }
        ["", "apr1" | "1", salt, rest] if salt.len() <= 8 && is_encoded(rest, 22) => Ok(()),
        [sha] if sha.strip_prefix("{SHA}").is_some_and(|rest| is_encoded(rest, 28)) => Ok(()),
        _ => Err("has no complete bcrypt, MD5 or SHA-1 hash"),
    }
}

/// Returns whether a password is a hash, or a whole line of an htpasswd file. That includes the kinds
/// that routes cannot verify, and Compose's `$$`.
pub(crate) fn is_hash(password: &str) -> bool {
    const SCHEMES: [&str; 12] = [
        "$1$", "$2a$", "$2b$", "$2x$", "$2y$", "$5$", "$6$", "$apr1$", "$argon2", "$y$", "{SHA}",
        "{SSHA}",
    ];
    /// The shortest is MD5 without a salt.
    const MIN_LEN: usize = 26;

    let hash = password.trim().rsplit(':').next().unwrap_or_default().replace("$$", "$");
    hash.len() >= MIN_LEN && SCHEMES.iter().any(|scheme| hash.starts_with(scheme))
}

/// Removes the placeholder user from the JSON form of an `httpauth` object.
/// An object whose `htpasswd` an older version has dropped stays locked.
pub fn unlock(definition: &mut Value) {
    let Some(spec) = definition.get_mut("spec") else { return };
    if spec.get("htpasswd").is_some() && spec["username"] == LOCKED_USER {
        spec["username"] = json!("");
        spec["password"] = json!("");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_lock_is_removed_only_beside_its_hashes() {
        let written = json!({"spec": {"username": "", "password": "", "htpasswd": "a:b"}});
        let mut stored =
            json!({"spec": {"username": LOCKED_USER, "password": "random", "htpasswd": "a:b"}});

        let mut rewritten = stored.clone();
        rewritten["spec"].as_object_mut().unwrap().remove("htpasswd");
        unlock(&mut rewritten);
        assert_eq!(rewritten["spec"]["password"], "random");

        unlock(&mut stored);
        assert_eq!(stored, written);
    }

    #[test]
    fn damaged_and_slow_hashes_are_refused() {
        let bcrypt = |cost: &str| format!("$2y${cost}${}", "a".repeat(53));
        assert_eq!(check_hash(&bcrypt("05")), Ok(()));
        assert!(check_hash(&bcrypt("31")).unwrap_err().contains("cost"));
        for damaged in [&bcrypt("05").replace('$', "$$"), "$apr1", "secret", "$6$salt$abc", ""] {
            assert!(check_hash(damaged).is_err(), "{damaged}");
        }
    }
}
