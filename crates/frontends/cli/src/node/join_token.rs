//! Moves a join token into a file, so that it is never an argument and does not stay in the
//! environment.

use std::{
    ffi::OsString,
    fs,
    os::unix::{ffi::OsStrExt as _, fs::DirBuilderExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use smr_cli_runtime::prompt::read_input;
use smr_cli_runtime::{args::StartArgs, error::Error};
use smr_config::{Config, Override};

/// The file name that means standard input.
pub(crate) const STDIN: &str = "-";

/// The environment variable for a join token.
pub(crate) const VARIABLE: &str = "SMR_JOIN_TOKEN";

/// The token file in the data directory. It is named after the node's identity file, because a new
/// node rejects a directory that contains unknown files.
const TOKEN_FILE: &str = ".node.json.join-token";

/// Adds a placeholder token file for a token from standard input or the environment, so that the
/// configuration is validated in its final form.
pub(crate) fn add_placeholder(overrides: &mut Vec<Override>, args: &StartArgs) {
    let origin = match &args.overrides.token_file {
        Some(path) if path == Path::new(STDIN) => "--token-file -",
        None if token_from_env().is_some() => VARIABLE,
        _ => return,
    };
    overrides.push(Override {
        key: "cluster.token_file".to_owned(),
        value: format!("/{TOKEN_FILE}"),
        origin: origin.to_owned(),
    });
}

/// Saves a token from standard input or the environment to a file, and points the configuration at
/// it.
///
/// If the token is in the environment, re-executes the binary without it. Only that also hides it
/// from other processes.
pub(crate) fn move_to_file(config: Config, args: &StartArgs) -> Result<Config, Error> {
    let path = config.data.dir.join(TOKEN_FILE);
    let token_arg = args.overrides.token_file.as_deref();
    if let Some(token) = token_from_env() {
        let saved_path = match token_arg {
            Some(_) => None,
            None => {
                write_token(&path, token.as_bytes())?;
                Some(path.as_path())
            }
        };
        return Err(Error::Start { source: reexec(saved_path).into() });
    }
    if token_arg != Some(Path::new(STDIN)) {
        return Ok(config);
    }
    write_token(&path, read_input()?.as_bytes())?;
    Ok(config.override_with(&[Override {
        key: "cluster.token_file".to_owned(),
        value: path.display().to_string(),
        origin: "--token-file -".to_owned(),
    }])?)
}

/// Saves a token from the environment next to the contexts, where a node in a container can read
/// it. A container's environment would be visible to anyone with access to the engine.
pub(crate) fn for_container(config: &Config) -> Result<Option<PathBuf>, Error> {
    let Some(token) = token_from_env() else { return Ok(None) };
    let path = config.contexts.dir.join(TOKEN_FILE);
    write_token(&path, token.as_bytes())?;
    Ok(Some(path))
}

/// Returns the token from the environment.
fn token_from_env() -> Option<OsString> {
    std::env::var_os(VARIABLE).filter(|token| !token.is_empty())
}

/// Writes a token to an owner-only file.
fn write_token(path: &Path, token: &[u8]) -> Result<(), Error> {
    let failed = |source| Error::Write { path: path.to_owned(), source };
    let token = token.trim_ascii();
    if token.is_empty() {
        return Err(Error::usage(
            "the join token is empty",
            "`smrctl token create --quiet` prints one",
        ));
    }
    if let Some(dir) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
    }
    smr_pki::replace_file(path, &*[token, b"\n"].concat(), Some(0o600)).map_err(failed)
}

/// Re-executes the binary with the same arguments but without the variable. Returns only on
/// failure.
fn reexec(token_file: Option<&Path>) -> std::io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "smr".into());
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name).args(arguments).env_remove(VARIABLE);
    if let Some(path) = token_file {
        command.arg("--token-file").arg(path);
    }
    command.exec()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_token_file_is_readable_by_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data/join-token");
        for token in ["one", "  two \n"] {
            write_token(&path, token.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n", token.trim()));
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        }
        assert_eq!(write_token(&path, b" \n").unwrap_err().exit_code(), 2);
    }
}
