//! Persists `smrmgr` flags in `smr.toml`, so that they also apply to later starts.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_config::{Config, Override};

use crate::node;

/// First line of a new file.
const HEADER: &str =
    "# Written by `smrmgr start`. `smr config init -` prints every key with what it means.\n";

/// Writes the overrides into the configuration file. Returns the file, if any, and the overrides
/// that could not be persisted.
pub(super) fn write(
    settings: &Settings,
    explicit_path: Option<&Path>,
    config: &Config,
    overrides: Vec<Override>,
) -> Result<(Option<PathBuf>, Vec<Override>), Error> {
    let read_from =
        explicit_path.map_or_else(|| node::default_config_path(settings), Path::to_owned);
    if overrides.is_empty() {
        return Ok((read_from.exists().then_some(read_from), overrides));
    }
    let target = explicit_path.map_or_else(|| node::user_config_path(settings), Path::to_owned);
    let text = match fs::read_to_string(&read_from) {
        Ok(text) => Some(text),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Some(HEADER.to_owned()),
        // A file that is not UTF-8 is used as is and never rewritten.
        Err(err) if err.kind() == io::ErrorKind::InvalidData => None,
        Err(source) => return Err(Error::Read { path: read_from, source }),
    };
    let host = settings.host();
    let amended = text.as_ref().and_then(|text| config.amend_text(text, &overrides, &host));
    let Some(amended) = amended else {
        settings.printer.note(format_args!(
            "note: `{}` has conflicting settings that must be edited manually; the flags apply to this start only",
            read_from.display()
        ));
        return Ok((Some(read_from), overrides));
    };
    if target != read_from || text.as_ref() != Some(&amended) {
        if let Err(error) = replace(&target, &amended) {
            settings.printer.note(format_args!(
                "note: cannot write `{}` ({error}); the flags apply to this start only",
                target.display()
            ));
            return Ok((read_from.exists().then_some(read_from), overrides));
        }
        settings.printer.note(format_args!("configuration: {}", target.display()));
    }
    Ok((Some(target), Vec::new()))
}

/// Replaces a file atomically.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    // Replace the target of a symlink, not the link itself.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;

    // The file keeps its mode, because it may hold credentials.
    let mode = fs::metadata(&path).ok().map(|it| it.permissions().mode() & 0o7777);
    smr_pki::replace_file(&path, text.as_bytes(), mode)
}
