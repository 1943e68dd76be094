//! Arguments that name a project, a service or a replica.

use std::path::Path;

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

/// Replaces `.` at the start of an argument with the project in the current directory.
pub fn expand_dot(text: &str) -> Result<String, String> {
    let rest = match text {
        "." | "./" => "",
        _ if text.starts_with("./") => &text[1..],
        _ => return Ok(text.to_owned()),
    };

    let unicode = |(key, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((key.into_string().ok()?, value.into_string().ok()?))
    };
    let environment = std::env::vars_os().filter_map(unicode).collect();
    let options = ComposeOptions { environment, ..ComposeOptions::default() };

    match smr_pack::project_name(Path::new("."), &options) {
        Ok(Some(name)) => Ok(smr_model::project_group(&name) + rest),
        Ok(None) => {
            Err("this directory has no Compose file; name the project, as `smrctl status` does"
                .to_owned())
        }
        Err(smr_pack::Error::Compose { issues }) => Err(issues.join("\n")),
        Err(error) => Err(error.to_string()),
    }
}
