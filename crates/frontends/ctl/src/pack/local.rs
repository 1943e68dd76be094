//! Local pack directories: creating a new one, and finding the one to push.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde_json::json;
use smr_cli_runtime::error::Error;

use super::error::invalid_error;

/// Creates an empty pack.
pub(super) fn init(dir: &Path) -> Result<(), Error> {
    let name = dir.file_name().and_then(|name| name.to_str()).ok_or_else(|| {
        let message = format!("`{}` does not end with a name", dir.display());
        Error::usage(message, "write `smrctl pack init NAME`")
    })?;
    let failed = |path: &Path, source| Error::Write { path: path.to_owned(), source };
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).map_err(|err| failed(parent, err))?;
    }
    fs::create_dir(dir).map_err(|err| match err.kind() {
        io::ErrorKind::AlreadyExists => invalid_error(
            format!("`{}` exists", dir.display()),
            "choose another name, or move it away",
        ),
        _ => failed(dir, err),
    })?;
    let definitions = dir.join("definitions");
    fs::create_dir(&definitions).map_err(|err| failed(&definitions, err))?;
    let metadata = smr_model::value_to_yaml(&json!({"name": name, "version": "0.0.1"}));
    for (path, text) in
        [(dir.join("Pack.yaml"), &*metadata), (definitions.join("variables.yaml"), "")]
    {
        fs::write(&path, text).map_err(|err| failed(&path, err))?;
    }
    Ok(())
}

/// Finds the directory to push. It is named after the last part of the repository, or after the
/// whole repository if it was pulled.
pub(super) fn source(repository: &str) -> Result<PathBuf, Error> {
    find(Path::new(""), repository).ok_or_else(|| {
        let name = repository.rsplit('/').next().unwrap_or_default();
        invalid_error(
            format!("no pack found in the directory `{name}`"),
            format!("run the command in the directory that contains `{name}`, or create the pack with `smrctl pack \
                init {name}`"),
        )
    })
}

fn find(base: &Path, repository: &str) -> Option<PathBuf> {
    let name = repository.rsplit('/').next()?;
    [name, repository].map(|dir| base.join(dir)).into_iter().find(|dir| smr_pack::is_pack(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_pack_can_be_read_and_is_found() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("0.5");
        init(&dir).unwrap();
        assert_eq!(
            fs::read_to_string(dir.join("Pack.yaml")).unwrap(),
            "name: \"0.5\"\nversion: \"0.0.1\"\n"
        );
        assert!(
            smr_pack::read_dir(&dir, &[], jiff::Timestamp::UNIX_EPOCH).unwrap().sources.is_empty()
        );
        assert!(init(&dir).unwrap_err().report().contains("exists"));
        assert_eq!(init(Path::new("..")).unwrap_err().exit_code(), 2);
        assert_eq!(find(home.path(), "group/0.5"), Some(dir));
        init(&home.path().join("group/name")).unwrap();
        assert_eq!(find(home.path(), "group/name"), Some(home.path().join("group/name")));
        assert_eq!(find(home.path(), "name"), None);
    }
}
