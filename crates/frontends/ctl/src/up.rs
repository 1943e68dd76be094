//! `up` and `down`: `apply` and `remove`, for the Compose project of the current directory.

use std::path::Path;

use smr_cli_runtime::{
    args::{DownArgs, SourceArgs, UpArgs},
    error::Error,
    settings::Settings,
};

use crate::Outcome;

/// Runs `apply . --build --wait --remove-orphans`, and starts what is stopped.
pub(crate) async fn up(settings: &Settings, args: UpArgs) -> Outcome {
    let UpArgs { mut apply, no_build, force_recreate, scale, .. } = args;
    if let Some(count) = scale.first() {
        let hint =
            format!("set `deploy.replicas` in the file, or run `smrctl scale {count}` afterwards");
        return Err(Error::usage("`up` has no `--scale`", hint));
    }
    if force_recreate {
        return Err(Error::usage(
            "`up` replaces only the services that have changed",
            "`smrctl restart` replaces the containers of all, one at a time",
        ));
    }
    require_compose_files(
        &apply.source,
        "`up` releases the whole project, and leaves unchanged services alone",
    )?;

    if apply.builds_from.is_none() && !no_build {
        apply.build.get_or_insert_default();
    }
    apply.remove_orphans |= !apply.take_over && is_whole_project(&apply.source);
    (apply.waiting.wait, apply.starts_stopped) = (true, true);
    crate::apply::run(settings, apply).await
}

/// Runs `remove PROJECT --wait`.
pub(crate) async fn down(settings: &Settings, args: DownArgs) -> Outcome {
    require_compose_files(
        &args.source,
        "`smrctl stop SERVICE` stops one service, and `smrctl remove PROJECT` takes a name",
    )?;
    crate::remove::remove_own_project(settings, &args, is_whole_project(&args.source)).await
}

/// A file that is named, such as `compose.test.yaml`, has the name of its directory's project, and may
/// describe only a part of that. What it lacks must then stay.
fn is_whole_project(source: &SourceArgs) -> bool {
    source.sources.iter().all(|name| Path::new(name).is_dir())
}

/// Compose takes services as arguments, and one may be named like the directory of its build.
fn require_compose_files(source: &SourceArgs, hint: &str) -> Result<(), Error> {
    let is_file = |name: &&String| *name == "-" || smr_pack::is_project(Path::new(name));
    match source.sources.iter().find(|name| !is_file(name)) {
        Some(name) if source.flag.filename > 0 && !Path::new(name).exists() => {
            Err(Error::NoSuchSource { source_name: name.clone() })
        }
        Some(name) => Err(Error::usage(format!("`{name}` is not a Compose file"), hint)),
        None => Ok(()),
    }
}
