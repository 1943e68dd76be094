//! Temporary directories that only their owner can enter.

use std::{fs, os::unix::fs::PermissionsExt as _};

pub use tempfile::TempDir;

use crate::error::Error;

/// Creates a directory with a random name that begins with `prefix`. It is removed on drop.
pub fn private_temp_dir(prefix: &str) -> Result<TempDir, Error> {
    let base = std::env::temp_dir();
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix).permissions(fs::Permissions::from_mode(0o700));

    let created = fs::create_dir_all(&base).and_then(|()| builder.tempdir_in(&base));
    created.map_err(|source| Error::Write { path: base, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_can_enter_the_directory() {
        let dir = private_temp_dir("smr-").unwrap();
        assert_eq!(dir.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }
}
