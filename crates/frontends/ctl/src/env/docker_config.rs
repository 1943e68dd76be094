//! The configuration directory of the `docker` command: `config.json` and the contexts.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};
use smr_cli_runtime::error::Error;
use smr_pki::{Context, write_private};

use super::{variables::variable, write_certificates};

/// The name of the Docker context for the cluster.
pub(super) const CONTEXT: &str = "smr";
/// The context for Docker's default socket.
pub(crate) const DEFAULT_CONTEXT: &str = "default";
/// The field of our context's metadata that names the context it replaced.
const PREVIOUS: &str = "PreviousContext";
/// Docker's default table, with a column for the node.
const PS_FORMAT: &str = "table {{.ID}}\\t{{.Image}}\\t{{.Command}}\\t{{.RunningFor}}\\t{{.Status}}\\t{{.Ports}}\\t\
                         {{.Label \"io.smr.NODE\"}}\\t{{.Names}}";

/// Docker's configuration directory, with the contents of its `config.json`.
pub(crate) struct DockerConfig {
    dir: PathBuf,
    settings: Map<String, Value>,
}

impl DockerConfig {
    /// Reads the directory that `docker` uses.
    pub(crate) fn read(home: &Path) -> Result<Self, Error> {
        Self::read_from(variable("DOCKER_CONFIG").map_or_else(|| home.join(".docker"), Into::into))
    }

    pub(crate) fn read_from(dir: PathBuf) -> Result<Self, Error> {
        let settings = read_object(&dir.join("config.json"))?.unwrap_or_default();
        Ok(Self { dir, settings })
    }

    /// Returns the name of the current context.
    pub(crate) fn current(&self) -> &str {
        let name = self.settings.get("currentContext").and_then(Value::as_str);
        name.filter(|name| !name.is_empty()).unwrap_or(DEFAULT_CONTEXT)
    }

    /// Returns the `meta.json` of a context, or null if there is no such context.
    pub(crate) fn context(&self, name: &str) -> Result<Value, Error> {
        Ok(read_object(&self.context_dir("meta", name).join("meta.json"))?
            .map_or(Value::Null, Value::Object))
    }

    /// If `name` is the cluster's context, returns the context that was current before it.
    pub(crate) fn replaced_by(&self, name: &str) -> Result<Option<String>, Error> {
        if name != CONTEXT {
            return Ok(None);
        }
        let Some(previous) = self.context(name)?["Metadata"][PREVIOUS].as_str().map(str::to_owned)
        else {
            return Ok(None);
        };
        // The user may have removed the previous context in the meantime.
        Ok(Some(if self.context(&previous)?.is_null() {
            DEFAULT_CONTEXT.to_owned()
        } else {
            previous
        }))
    }

    /// Creates or updates the cluster's context and makes it current. Returns the context that it replaces.
    pub(super) fn select_cluster(
        &mut self,
        host: &str,
        context: Option<&Context>,
    ) -> Result<String, Error> {
        let replaced = self.replaced_by(CONTEXT)?;
        if replaced.is_none() && !self.context(CONTEXT)?.is_null() {
            return Err(Error::usage(
                format!(
                    "the Docker context `{CONTEXT}` exists and was not created by `smrctl env`"
                ),
                format!(
                    "remove it with `docker context rm {CONTEXT}`, or use `eval $(smrctl env)`"
                ),
            ));
        }
        let previous = match self.current() {
            CONTEXT => replaced.unwrap_or_else(|| DEFAULT_CONTEXT.to_owned()),
            current => current.to_owned(),
        };
        let certificates = self.context_dir("tls", CONTEXT);
        match context {
            Some(context) => write_certificates(context, &certificates.join("docker"))?,
            None => remove_dir(&certificates)?,
        }
        let meta = json!({
            "Name": CONTEXT,
            "Metadata": {"Description": "smr cluster", PREVIOUS: previous},
            "Endpoints": {"docker": {"Host": host, "SkipTLSVerify": false}},
        });
        write_private(
            &self.context_dir("meta", CONTEXT).join("meta.json"),
            meta.to_string().as_bytes(),
        )?;
        self.settings.insert("currentContext".to_owned(), CONTEXT.into());
        self.settings.entry("psFormat").or_insert_with(|| PS_FORMAT.into());
        self.save()?;
        Ok(previous)
    }

    /// Undoes [`Self::select_cluster`], but keeps the user's later changes. Returns the current
    /// context.
    pub(super) fn remove_cluster(&mut self) -> Result<String, Error> {
        let before = self.settings.clone();
        let replaced = self.replaced_by(CONTEXT)?;
        match replaced.as_deref().filter(|_| self.current() == CONTEXT) {
            Some(DEFAULT_CONTEXT) => drop(self.settings.shift_remove("currentContext")),
            Some(name) => drop(self.settings.insert("currentContext".to_owned(), name.into())),
            None => {}
        }
        if self.settings.get("psFormat").is_some_and(|format| format == PS_FORMAT) {
            self.settings.shift_remove("psFormat");
        }
        if self.settings != before {
            self.save()?;
        }
        if replaced.is_some() {
            remove_dir(&self.context_dir("tls", CONTEXT))?;
            remove_dir(&self.context_dir("meta", CONTEXT))?;
        }
        Ok(self.current().to_owned())
    }

    fn context_dir(&self, part: &str, name: &str) -> PathBuf {
        self.dir.join("contexts").join(part).join(hex::encode(digest(&SHA256, name.as_bytes())))
    }

    /// Replaces `config.json` atomically, because it holds registry credentials. The file may be a
    /// symlink into a dotfiles repository, so this replaces the target and keeps its owner and
    /// mode.
    fn save(&self) -> Result<(), Error> {
        let path = self.dir.join("config.json");
        let path = fs::canonicalize(&path).unwrap_or(path);
        let old = fs::metadata(&path);
        write_private(&path, format!("{:#}\n", Value::Object(self.settings.clone())).as_bytes())?;
        let Ok(old) = old else { return Ok(()) };
        // Ignore errors: only root can change the owner, but only root can have replaced another
        // user's file.
        let _ = chown(&path, Some(old.uid()), Some(old.gid()));
        fs::set_permissions(&path, old.permissions())
            .map_err(|source| Error::Write { path, source })
    }
}

/// Reads a JSON object; `None` if the file is missing or empty.
fn read_object(path: &Path) -> Result<Option<Map<String, Value>>, Error> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result.map_err(|source| Error::Read { path: path.to_owned(), source })?,
    };
    match serde_json::from_str(&text) {
        Ok(Value::Object(object)) => Ok(Some(object)),
        _ if text.trim().is_empty() => Ok(None),
        // Omit the parser's message, which could quote credentials.
        _ => Err(Error::usage(
            format!("`{}` is not a JSON object", path.display()),
            "correct or remove the file",
        )),
    }
}

fn remove_dir(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Write { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    /// Writes a configuration whose current context is user-defined.
    pub(crate) fn with_own_context(dir: &Path, name: &str, host: &str) -> DockerConfig {
        let settings = json!({"auths": {"r.io": {"auth": "eDp5"}}, "currentContext": name});
        fs::write(dir.join("config.json"), settings.to_string()).unwrap();
        let config = DockerConfig::read_from(dir.to_owned()).unwrap();
        let meta = json!({"Name": name, "Endpoints": {"docker": {"Host": host}}}).to_string();
        write_private(&config.context_dir("meta", name).join("meta.json"), meta.as_bytes())
            .unwrap();
        config
    }

    /// Selects a cluster as `env --default` does.
    pub(crate) fn select(config: &mut DockerConfig) -> Result<String, Error> {
        config.select_cluster("unix:///cluster", None)
    }

    #[test]
    fn the_users_configuration_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let (link, file) = (dir.path().join("config.json"), dir.path().join("dotfile"));
        symlink(&file, &link).unwrap();
        let mut config = with_own_context(dir.path(), "rootless", "unix:///mine");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        let before = read_object(&file).unwrap();
        for _ in 0..2 {
            assert_eq!(select(&mut config).unwrap(), "rootless");
        }
        let selected = read_object(&file).unwrap().unwrap();
        assert_eq!(
            (&selected["currentContext"], &selected["psFormat"]),
            (&json!("smr"), &json!(PS_FORMAT))
        );
        assert_eq!(config.remove_cluster().unwrap(), "rootless");
        assert_eq!(
            (read_object(&file).unwrap(), config.context(CONTEXT).unwrap()),
            (before, Value::Null)
        );
        assert!(link.is_symlink() && file.metadata().unwrap().mode() & 0o777 == 0o640);
    }

    #[test]
    fn nothing_of_the_users_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = with_own_context(dir.path(), CONTEXT, "unix:///mine");
        assert!(select(&mut config).is_err());
        assert_eq!(config.remove_cluster().unwrap(), CONTEXT);
        assert!(config.context(CONTEXT).unwrap().is_object());

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        fs::write(&path, r#"{"psFormat": "{{.ID}}"}"#).unwrap();
        let mut config = DockerConfig::read_from(dir.path().to_owned()).unwrap();
        select(&mut config).unwrap();
        config.remove_cluster().unwrap();
        assert_eq!(json!(read_object(&path).unwrap()), json!({"psFormat": "{{.ID}}"}));
        fs::write(&path, r#"{"auths": "#).unwrap();
        assert!(DockerConfig::read_from(dir.path().to_owned()).is_err());
    }
}
