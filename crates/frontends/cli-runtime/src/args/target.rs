//! Arguments that name a project, a service or a replica.

use std::path::{Path, PathBuf};

use smr_model::ObjectRef;
use smr_pack::ComposeOptions;

/// Parses a resource as [`resource`](super::resource) does. In addition, `.` is the Compose project in the
/// current directory, and `./NAME` one of its services or replicas.
pub fn target(text: &str) -> Result<ObjectRef, String> {
    let expanded = expand_dot(text)?;
    if expanded == text {
        return super::resource(text).map_err(|error| error.to_string());
    }
    // The project may be named like a kind.
    Ok(implied(&expanded))
}

/// Returns `PROJECT` or `PROJECT/NAME` as a reference, whatever the project is called.
pub fn implied(text: &str) -> ObjectRef {
    let (group, name) = match text.split_once('/') {
        Some((group, name)) => (Some(group.to_owned()), name),
        None => (None, text),
    };
    ObjectRef {
        prefix: smr_model::DEFAULT_PREFIX.to_owned(),
        kind: smr_model::Kind::Containers,
        group,
        name: Some(name.to_owned()),
        field: None,
        is_kind_implied: true,
    }
}

/// Lets an argument that names a project, a service or a replica default to the project here.
pub fn project_by_default(arg: clap::Arg) -> clap::Arg {
    arg.required(false).default_value(".").hide_default_value(true).value_name("NAME").help(
        "A project (`shop`), a service (`shop/web`), a replica (`shop/web-1`) or a Docker name. In a project's \
         directory, that project is the default, and `web` means its service",
    )
}

/// Returns the directory of the Compose project here, which may be above the current one.
pub fn project_directory() -> Option<PathBuf> {
    let here = Path::new(".");
    let is_named = std::env::var_os("COMPOSE_FILE").is_some_and(|it| !it.is_empty());
    if is_named { Some(here.to_owned()) } else { smr_pack::find_project_directory(here) }
}

/// Replaces `.` at the start of an argument with the project in the current directory.
pub fn expand_dot(text: &str) -> Result<String, String> {
    let rest = match text {
        "." | "./" => "",
        _ if text.starts_with("./") => &text[1..],
        _ => return Ok(text.to_owned()),
    };

    Ok(smr_model::project_group(&project_name(".")?) + rest)
}

/// Replaces the argument `.` with the name of the project here.
pub fn project_name(text: &str) -> Result<String, String> {
    if text != "." {
        return Ok(text.to_owned());
    }

    let unicode = |(key, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((key.into_string().ok()?, value.into_string().ok()?))
    };
    let environment = std::env::vars_os().filter_map(unicode).collect();
    let options = ComposeOptions { environment, ..ComposeOptions::default() };

    match project_directory().map_or(Ok(None), |dir| smr_pack::project_name(&dir, &options)) {
        Ok(Some(name)) => Ok(name),
        Ok(None) => {
            Err("this directory has no Compose file; name the project, as `smrctl status` does"
                .to_owned())
        }
        Err(smr_pack::Error::Compose { issues }) => Err(issues.join("\n")),
        Err(error) => Err(error.to_string()),
    }
}
