//! The directory of contexts, `~/.smrctl/contexts`: a file per context, `.active`, and the
//! addresses of each context's other nodes in `.NAME.nodes`.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use crate::{
    Context, ContextError, ExportedContext, PkiError,
    files::{ensure_private_dir, read_private, write_private},
    subject,
};

/// The active context when there is no `.active` file.
pub const DEFAULT_CONTEXT: &str = "default";

const ACTIVE_FILE: &str = ".active";
/// Suffix of the export keys that simplecontainer stores next to the contexts.
const KEY_SUFFIX: &str = ".key";

/// A directory of contexts. It is not created until a context is saved.
#[derive(Debug, Clone)]
pub struct ContextStore {
    dir: PathBuf,
}

impl ContextStore {
    /// Opens the contexts in `dir`, which need not exist.
    pub fn open(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the names of all contexts, sorted.
    pub fn list(&self) -> Result<Vec<String>, ContextError> {
        let failed = |source| ContextError::List { dir: self.dir.clone(), source };
        let entries = match fs::read_dir(&self.dir) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed)?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if check_name(&name).is_ok() && entry.path().is_file() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the name of the active context, or `None` if that context does not exist.
    pub fn current_name(&self) -> Result<Option<String>, ContextError> {
        let name = match read_private(&self.dir.join(ACTIVE_FILE))? {
            Some(bytes) => String::from_utf8_lossy(&bytes).trim().to_owned(),
            None => DEFAULT_CONTEXT.to_owned(),
        };
        let exists = check_name(&name).is_ok() && self.dir.join(&name).is_file();
        Ok(exists.then_some(name))
    }

    /// Returns the active context.
    ///
    /// # Errors
    /// [`ContextError::NoActive`], or any error reading its file.
    pub fn current(&self) -> Result<Context, ContextError> {
        let name = self.current_name()?.ok_or(ContextError::NoActive)?;
        self.get(&name)
    }

    /// Makes a context the active one.
    ///
    /// # Errors
    /// [`ContextError::NotFound`], which lists the existing contexts.
    pub fn switch(&self, name: &str) -> Result<(), ContextError> {
        self.get(name)?;
        let path = self.dir.join(ACTIVE_FILE);
        write_private(&path, name.as_bytes())?;
        Ok(self.chown_to_dir_owner(&path)?)
    }

    /// Reads a context.
    ///
    /// # Errors
    /// [`ContextError::NotFound`], [`ContextError::NotAContext`] with the path.
    pub fn get(&self, name: &str) -> Result<Context, ContextError> {
        let path = self.path(name)?;
        let Some(json) = read_private(&path)? else {
            return Err(ContextError::NotFound { name: name.to_owned(), known: self.list()? });
        };
        let origin = format!("`{}`", path.display());
        // The file name takes precedence, because users copy and rename these files.
        Ok(Context { name: name.to_owned(), ..Context::from_json(&json, &origin)? })
    }

    /// Returns whether a context with this name exists.
    pub fn contains(&self, name: &str) -> bool {
        self.path(name).is_ok_and(|path| path.is_file())
    }

    /// Writes a context, replacing one of the same name.
    pub fn save(&self, context: &Context) -> Result<(), ContextError> {
        let path = self.path(context.name())?;
        ensure_private_dir(&self.dir)?;
        write_private(&path, &context.to_json())?;
        Ok(self.chown_to_dir_owner(&path)?)
    }

    /// Records the API URLs of the cluster's nodes for a context. They have a file of their own, so
    /// that older versions and other tools still read the context.
    pub fn save_nodes(&self, context: &Context, urls: &[String]) -> Result<(), ContextError> {
        let path = self.nodes_path(context.name());
        let others = urls.iter().map(String::as_str).filter(|url| *url != context.api_url());
        let lines: Vec<&str> = [context.api_url()].into_iter().chain(others).collect();
        write_private(&path, format!("{}\n", lines.join("\n")).as_bytes())?;
        Ok(self.chown_to_dir_owner(&path)?)
    }

    /// Returns the recorded API URLs of a context's other nodes.
    pub fn other_nodes(&self, context: &Context) -> Vec<String> {
        let bytes = read_private(&self.nodes_path(context.name())).ok().flatten();
        let text = bytes.map(|it| String::from_utf8_lossy(&it).into_owned()).unwrap_or_default();
        let mut lines = text.lines();
        // The context may have been replaced by one for another cluster.
        if lines.next() != Some(context.api_url()) || lines.clone().next().is_none() {
            return context.other_nodes();
        }
        lines.map(str::to_owned).collect()
    }

    fn nodes_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!(".{name}.nodes"))
    }

    /// Changes a root-owned file to the directory's owner. A node runs as root but writes contexts
    /// for the user who started it.
    fn chown_to_dir_owner(&self, path: &Path) -> Result<(), PkiError> {
        let owner = |path: &Path| fs::metadata(path).map(|found| (found.uid(), found.gid()));
        let change_owner = || match (owner(&self.dir)?, owner(path)?) {
            ((user, group), (0, _)) if user != 0 => chown(path, Some(user), Some(group)),
            _ => Ok(()),
        };
        change_owner().map_err(|source| PkiError::Write { path: path.to_owned(), source })
    }

    /// Removes a context. If it was the active one, none is active afterwards.
    ///
    /// # Errors
    /// [`ContextError::NotFound`], [`ContextError::Remove`].
    pub fn remove(&self, name: &str) -> Result<(), ContextError> {
        let path = self.path(name)?;
        // Most contexts have no such file.
        let _ = fs::remove_file(self.nodes_path(name));
        match fs::remove_file(&path) {
            Ok(()) => Ok(()),
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                Err(ContextError::NotFound { name: name.to_owned(), known: self.list()? })
            }
            Err(source) => Err(ContextError::Remove { path, source }),
        }
    }

    /// Exports a context, with another address if `api` is given.
    ///
    /// # Errors
    /// Those of [`ContextStore::get`]; [`ContextError::BadUrl`].
    pub fn export(&self, name: &str, api: Option<&str>) -> Result<ExportedContext, ContextError> {
        let context = self.get(name)?;
        context.credentials()?;
        let context = context.clone().with_nodes(&self.other_nodes(&context));
        match api {
            Some(api) => context.with_api(api)?.export(),
            None => context.export(),
        }
    }

    /// Decrypts an exported context and names it `name`, or after its host by default. The context
    /// is not saved, so the caller can test it and ask before replacing another.
    ///
    /// # Errors
    /// See [`ExportedContext::decrypt`].
    pub fn import(
        &self,
        exported: &ExportedContext,
        name: Option<&str>,
    ) -> Result<Context, ContextError> {
        let context = exported.decrypt()?;
        // The colons of an IPv6 address are not allowed in a name.
        let name = name.map_or_else(
            || context.host().trim_start_matches(':').replace(':', "-"),
            str::to_owned,
        );
        context.renamed(&name)
    }

    fn path(&self, name: &str) -> Result<PathBuf, ContextError> {
        check_name(name)?;
        Ok(self.dir.join(name))
    }
}

/// Rejects names that are not plain file names; see [`ContextError::BadName`].
pub(crate) fn check_name(name: &str) -> Result<(), ContextError> {
    match subject::check_name(name) {
        Ok(()) if !name.ends_with(KEY_SUFFIX) => Ok(()),
        _ => Err(ContextError::BadName { name: name.to_owned() }),
    }
}
