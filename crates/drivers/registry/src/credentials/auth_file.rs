//! `auth.yaml`: a mapping from registries to user name and password.

use std::{
    collections::BTreeMap,
    fs::{DirBuilder, OpenOptions},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};

use secrecy::{ExposeSecret as _, SecretString, zeroize::Zeroizing};

use super::{Credential, matches_registry, read};
use crate::Error;

/// The fields of each registry. All are strings, so a numeric-looking password is preserved.
type Entries = BTreeMap<String, BTreeMap<String, Option<String>>>;

/// Returns the credentials for a registry. Entries without a user name stem from anonymous access
/// and are ignored.
pub(super) fn find(path: &Path, registry: &str) -> Result<Option<Credential>, Error> {
    let mut entries = entries(path)?;
    let Some(key) = entries.keys().find(|key| matches_registry(key, registry)).cloned() else {
        return Ok(None);
    };
    let mut fields = entries.remove(&key).unwrap_or_default();
    let mut field = |name: &str| fields.remove(name).flatten().unwrap_or_default();
    let (username, password) = (field("username"), SecretString::from(field("password")));
    Ok((!username.is_empty()).then_some(Credential { username, password }))
}

/// Stores credentials in the file, which only its owner can read. Other entries are preserved.
///
/// # Errors
/// Fails if the file is malformed or cannot be written.
pub fn store(path: &Path, registry: &str, credential: &Credential) -> Result<(), Error> {
    let mut entries = entries(path)?;
    let key = entries.keys().find(|key| matches_registry(key, registry)).cloned();
    let fields = entries.entry(key.unwrap_or_else(|| registry.to_owned())).or_default();
    fields.entry("registry".to_owned()).or_insert_with(|| Some(registry.to_owned()));
    fields.insert("username".to_owned(), Some(credential.username.clone()));
    let password = credential.password.expose_secret().to_owned();
    fields.insert("password".to_owned(), Some(password));
    write(path, &entries)
}

/// Removes the credentials of a registry from the file and returns whether there were any.
///
/// # Errors
/// Fails if the file is malformed or cannot be written.
pub fn forget(path: &Path, registry: &str) -> Result<bool, Error> {
    let mut entries = entries(path)?;
    let before = entries.len();
    entries.retain(|key, _| !matches_registry(key, registry));
    if entries.len() == before {
        return Ok(false);
    }
    write(path, &entries)?;
    Ok(true)
}

fn entries(path: &Path) -> Result<Entries, Error> {
    let text = Zeroizing::new(read(path)?.unwrap_or_default());
    if text.lines().all(|line| line.trim().is_empty() || line.starts_with('#')) {
        return Ok(Entries::new());
    }
    // Drop the parser's error: it may quote lines of the file.
    serde_saphyr::from_str(&text).map_err(|_| Error::Credentials { path: path.to_owned() })
}

/// Writes the file atomically.
fn write(path: &Path, entries: &Entries) -> Result<(), Error> {
    let failed = |source| Error::Write { path: path.to_owned(), source };
    let text =
        serde_saphyr::to_string(entries).expect("a map of strings always serializes to YAML");
    let text = Zeroizing::new(text);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;

    // The library's own way to open it would put the random name into error messages.
    let create = |temporary: &Path| {
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(temporary)
    };
    let mut temporary = tempfile::Builder::new().make_in(dir, create).map_err(failed)?;
    let file = temporary.as_file_mut();
    file.write_all(text.as_bytes()).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    temporary.persist(path).map_err(|err| failed(err.error))?;
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    fn found(path: &Path, registry: &str) -> Option<(String, String)> {
        let found = find(path, registry).unwrap();
        found.map(|it| (it.username, it.password.expose_secret().to_owned()))
    }

    fn pair(username: &str, password: &str) -> Option<(String, String)> {
        Some((username.to_owned(), password.to_owned()))
    }

    #[test]
    fn credentials_are_stored_owner_only_alongside_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".smrctl/auth.yaml");
        assert_eq!(found(&path, "a.example.com"), None);
        assert!(!forget(&path, "a.example.com").unwrap());
        for password in ["007", "a: #b'\"\\", "1e5", "null", " ü ", "true", "~"] {
            let credential =
                Credential { username: "123".to_owned(), password: password.to_owned().into() };
            store(&path, "a.example.com", &credential).unwrap();
            assert_eq!(found(&path, "a.example.com"), pair("123", password));
        }
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "nothing is left");
    }

    #[test]
    fn legacy_credentials_are_read_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("auth.yaml");
        let text = "https://a.example.com:\n    registry: a.example.com\n    username: me\n    \
                    password: 0123\n    note: 0456\nb.example.com:\n    registry: b.example.com\n    \
                    username: \"\"\n    password:\n";
        fs::write(&path, text).unwrap();
        assert_eq!(found(&path, "a.example.com"), pair("me", "0123"));
        assert_eq!(found(&path, "b.example.com"), None, "as anybody");
        let new = Credential { username: "you".to_owned(), password: "x".into() };
        store(&path, "a.example.com", &new).unwrap();
        store(&path, "c.example.com:5000", &new).unwrap();
        assert_eq!(found(&path, "a.example.com"), pair("you", "x"));
        let kept = &entries(&path).unwrap()["https://a.example.com"];
        assert_eq!(kept["note"].as_deref(), Some("0456"));
        assert!(forget(&path, "a.example.com").unwrap());
        assert_eq!(entries(&path).unwrap().len(), 2);
    }

    #[test]
    fn a_damaged_file_is_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("auth.yaml");
        fs::write(&path, "a: [s3cret\n").unwrap();
        let err = find(&path, "a").unwrap_err();
        assert!(matches!(err, Error::Credentials { .. }));
        assert!(!format!("{err} {err:?}").contains("s3cret"));
    }
}
