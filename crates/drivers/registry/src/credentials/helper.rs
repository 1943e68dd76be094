//! Docker credential helpers: `docker-credential-NAME get`.

use std::{io, process::Stdio, time::Duration};

use secrecy::{SecretString, zeroize::Zeroizing};
use serde::Deserialize;
use tokio::{io::AsyncWriteExt as _, process::Command};

use super::Credential;
use crate::{Error, HelperFailure};

/// The helper timeout, long enough for a user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// The message that all helpers print when they have no credentials.
const NOT_FOUND_MESSAGE: &str = "credentials not found";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: SecretString,
}

/// Queries a helper for the credentials of a registry.
pub(super) async fn query(name: &str, server: &str) -> Result<Option<Credential>, Error> {
    let program = format!("docker-credential-{name}");
    let is_name =
        |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | '.');
    let found = if name.chars().all(is_name) {
        run(&program, server).await
    } else {
        // Other characters could turn the name into an arbitrary path.
        Err(HelperFailure::Spawn(io::ErrorKind::InvalidFilename.into()))
    };
    found.map_err(|why| Error::Helper { program, registry: server.to_owned(), why })
}

async fn run(program: &str, server: &str) -> Result<Option<Credential>, HelperFailure> {
    let mut child = Command::new(program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(HelperFailure::Spawn)?;
    let talk = async {
        if let Some(mut input) = child.stdin.take() {
            // If the helper does not read its input, its exit status reports the problem.
            let _ = input.write_all(server.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(HELPER_TIMEOUT, talk).await;
    let output = output
        .map_err(|_| HelperFailure::Timeout(HELPER_TIMEOUT))?
        .map_err(HelperFailure::Spawn)?;
    let stdout = Zeroizing::new(output.stdout);
    if !output.status.success() {
        let is_not_found = String::from_utf8_lossy(&stdout).contains(NOT_FOUND_MESSAGE);
        return if is_not_found { Ok(None) } else { Err(HelperFailure::Exited(output.status)) };
    }
    let Answer { username, secret: password } =
        serde_json::from_slice(&stdout).map_err(|_| HelperFailure::InvalidOutput)?;
    match username.as_str() {
        "" => Ok(None),
        "<token>" => Err(HelperFailure::IdentityToken),
        _ => Ok(Some(Credential { username, password })),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use secrecy::ExposeSecret as _;

    use super::*;

    /// Runs a helper script with these lines and returns the parsed result.
    async fn said(lines: &str) -> Result<Option<(String, String)>, HelperFailure> {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("docker-credential-test");
        fs::write(&program, format!("#!/bin/sh\nread server\n{lines}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let found = run(program.to_str().unwrap(), "a.example.com\n").await?;
        Ok(found.map(|it| (it.username, it.password.expose_secret().to_owned())))
    }

    #[tokio::test]
    async fn a_credential_helper_is_queried_for_the_registry() {
        let answer = r#"test "$1" = get && echo "{\"ServerURL\":\"$server\",\"Username\":\"$server\",\"Secret\":\"x\"}""#;
        let expected = ("a.example.com".to_owned(), "x".to_owned());
        assert_eq!(said(answer).await.unwrap(), Some(expected));
        let nothing = said("echo credentials not found in native keychain; exit 1").await;
        assert_eq!(nothing.unwrap(), None);
    }

    #[tokio::test]
    async fn a_failing_helper_is_named_and_its_output_not_shown() {
        let err = said("echo s3cret; exit 3").await.unwrap_err();
        assert!(matches!(err, HelperFailure::Exited(_)) && !format!("{err:?}").contains("s3cret"));
        assert!(matches!(said("echo s3cret").await, Err(HelperFailure::InvalidOutput)));
        let token = r#"echo '{"Username":"<token>","Secret":"x"}'"#;
        assert!(matches!(said(token).await, Err(HelperFailure::IdentityToken)));
        let err = query("a/b", "a").await.unwrap_err();
        assert!(matches!(err, Error::Helper { why: HelperFailure::Spawn(_), .. }));
    }
}
