//! Registry credentials stored by this program, its predecessor, or Docker.

mod auth_file;
mod docker;
mod expiry;
mod helper;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use secrecy::SecretString;

pub use self::auth_file::{forget, store};
use self::docker::Source;
use crate::Error;

/// A user name and password.
#[derive(Debug, Clone)]
pub struct Credential {
    /// The user name.
    pub username: String,
    /// The password, redacted in debug output.
    pub password: SecretString,
}

/// Credential files, in order of precedence. Missing files are ignored.
#[derive(Debug, Clone, Default)]
pub struct CredentialFiles {
    /// `auth.yaml`, which [`store`] writes.
    pub auth_file: Option<PathBuf>,
    /// Docker's `config.json`.
    pub docker: Option<PathBuf>,
}

impl CredentialFiles {
    /// Returns the credentials for the registry `HOST[:PORT]`, or `None` for anonymous access.
    ///
    /// # Errors
    /// Fails if a file is malformed or has only an identity token, or a credential helper fails.
    pub async fn find(&self, registry: &str) -> Result<Option<Credential>, Error> {
        if let Some(path) = &self.auth_file
            && let Some(credential) = auth_file::find(path, registry)?
        {
            return Ok(Some(credential));
        }
        let Some(path) = &self.docker else { return Ok(None) };
        let Some(text) = read(path)? else { return Ok(None) };
        let damaged = || Error::Credentials { path: path.clone() };
        for source in docker::sources(&text, registry).ok_or_else(damaged)? {
            let found = match source {
                Source::Entry(credential) => Some(credential),
                Source::IdentityToken => {
                    let (path, registry) = (path.clone(), registry.to_owned());
                    return Err(Error::IdentityToken { path, registry });
                }
                Source::Helper { name, server } => helper::query(&name, &server).await?,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

/// Reads a file, or returns `None` if it does not exist.
fn read(path: &Path) -> Result<Option<String>, Error> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::Read { path: path.to_owned(), source }),
    }
}

/// Returns whether a key of a credentials file, either a host name or a URL, refers to `registry`.
fn matches_registry(key: &str, registry: &str) -> bool {
    let name = key.split_once("://").map_or(key, |(_, rest)| rest);
    let name = name.split('/').next().unwrap_or_default().to_ascii_lowercase();
    name == registry || (registry == "docker.io" && name == "index.docker.io")
}
