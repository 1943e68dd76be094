//! Runs the local node in a Docker container.

use std::{
    io,
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use smr_cli_runtime::{args::ManagerStartArgs, error::Error, settings::Settings};
use smr_config::{Config, Override};
use smr_engine::{
    ContainerEngine as _, DockerEngine, NodeContainer, NodeContainerRequest, NodeContainerState,
    Owner, container_of,
};

/// Image tags to look for, in addition to the current version.
const FALLBACK_TAGS: [&str; 2] = ["latest", "dev"];
/// Host directories mounted at the same path: the socket for `wg show`, and the name servers of
/// systemd-resolved.
const HOST_MOUNTS: [&str; 2] = ["/run/wireguard", "/run/systemd/resolve"];

/// Timeout for an image lookup in the engine.
const IMAGE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The TUN device, which the overlay network needs.
const TUN_DEVICE: &str = "/dev/net/tun";

/// Returns whether the process runs as root.
pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Selects the image to run the node from. `None` means that it runs as a host process.
pub(super) async fn image(
    settings: &Settings,
    args: &ManagerStartArgs,
    config: &Config,
) -> Result<Option<String>, Error> {
    if args.host {
        return Ok(None);
    }
    let engine = NodeContainer::at(&config.docker.host);
    // The name that `cargo xtask image` uses.
    let default_image = format!("smr:{}", smr_wire::program_version().replace('+', "-"));
    let requested =
        args.image.as_deref().filter(|image| image.parse::<std::net::IpAddr>().is_err());
    let requested = requested.map(|image| match &args.tag {
        Some(tag) if !image.rsplit('/').next().unwrap_or(image).contains(':') => {
            format!("{image}:{tag}")
        }
        _ => image.to_owned(),
    });
    let fallbacks = FALLBACK_TAGS.map(|tag| format!("smr:{tag}"));
    for image in requested.iter().chain([&default_image]).chain(&fallbacks) {
        let response = tokio::time::timeout(IMAGE_LOOKUP_TIMEOUT, engine.has_image(image)).await;
        // The engine is unresponsive. A host process can wait for it and needs no image.
        let Ok(response) = response else { break };
        match response {
            Ok(true) => return Ok(Some(image.clone())),
            Ok(false) if Some(image) == requested.as_ref() => settings.printer.note(format_args!(
                "note: `{image}` is not an smr image on this machine, and is not needed"
            )),
            Ok(false) => {}
            Err(_) if is_root() => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    if is_root() {
        return Ok(None);
    }
    make_image(settings, &engine, &default_image).await?;
    Ok(Some(default_image))
}

/// Builds an image that contains only the running binary, which must be static.
async fn make_image(settings: &Settings, engine: &NodeContainer, name: &str) -> Result<(), Error> {
    if !cfg!(target_feature = "crt-static") {
        return Err(Error::NoImage { name: name.to_owned() });
    }
    let path = super::background::current_binary();
    settings.printer.note(format_args!("building the image {name} from {}", path.display()));
    let file_system =
        file_system(&path).map_err(|source| Error::Read { path: path.clone(), source })?;
    Ok(engine.import_image(name, file_system).await?)
}

/// Builds a root file system with the binary under its three names.
fn file_system(program: &Path) -> io::Result<Bytes> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o1777);
    header.set_size(0);
    archive.append_data(&mut header, "tmp/", io::empty())?;
    let mut file = std::fs::File::open(program)?;
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o755);
    header.set_size(file.metadata()?.len());
    archive.append_data(&mut header, "smr", &mut file)?;
    for name in ["smrctl", "smrmgr"] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_mode(0o777);
        header.set_size(0);
        archive.append_link(&mut header, name, "smr")?;
    }
    Ok(archive.into_inner()?.into())
}

/// Runs the node in a container and waits until it is ready.
pub(super) async fn start(
    settings: &Settings,
    config: &Config,
    file: Option<&Path>,
    overrides: &[Override],
    image: String,
    timeout: Duration,
) -> Result<(), Error> {
    // Create the directory as this user, because the engine would create it as root.
    smr_pki::ensure_private_dir(&config.contexts.dir)?;
    let mut arguments = vec!["start".to_owned()];
    for Override { key, value, .. } in overrides {
        arguments.extend(["--option".to_owned(), format!("{key}={value}")]);
    }
    let mut environment = vec![format!("HOME={}", settings.home.display())];
    environment.extend(file.map(|file| format!("SMR_CONFIG={}", file.display())));
    let binds = binds(config, file);
    let has_tun = Path::new(TUN_DEVICE).exists();
    let request = NodeContainerRequest { image, arguments, environment, binds, has_tun };
    run(config, &request, timeout).await
}

/// Creates and starts the container, replacing an exited one.
pub(super) async fn run(
    config: &Config,
    request: &NodeContainerRequest,
    timeout: Duration,
) -> Result<(), Error> {
    let engine = NodeContainer::at(&config.docker.host);
    if let Some(existing) = engine.find().await? {
        reject_foreign_container(&existing)?;
        engine.remove().await?;
    }
    engine.run(request).await?;
    // Wait inside the container: the node's name is in its data directory, which this user may not
    // be able to read.
    let seconds = timeout.as_secs().to_string();
    let wait = [
        smr_host::IMAGE_PROGRAM,
        "agent",
        "events",
        "--wait",
        "cluster_started",
        "--timeout",
        &seconds,
    ];
    let owner = Owner { cluster: String::new(), node: String::new() };
    let wait = wait.map(str::to_owned);
    let wait_result = DockerEngine::new(&config.docker.host, owner)
        .exec_check(engine.name(), &wait, timeout + Duration::from_secs(5))
        .await;
    let state = engine.find().await?;
    let is_running = state.as_ref().is_some_and(|state| state.pid.is_some());
    if !is_running {
        let log = engine.log_tail().await.unwrap_or_default();
        engine.remove().await?;
        let code = state.map(|state| state.exit_code).unwrap_or_default();
        return Err(Error::ContainerExited { code, log });
    }
    if !wait_result.is_ok_and(|outcome| outcome.exit_code == 0) {
        return Err(Error::WaitTimeout {
            what: "ready".to_owned(),
            seconds: timeout.as_secs(),
            missing: vec!["the node is still starting; `docker logs smr` shows its log".to_owned()],
        });
    }
    Ok(engine.enable_restart().await?)
}

/// Refuses to replace a container that `smrmgr` did not create, because its mounts and settings are
/// unknown.
fn reject_foreign_container(existing: &NodeContainerState) -> Result<(), Error> {
    if existing.is_managed {
        return Ok(());
    }
    Err(Error::usage(
        "the `smr` container on this machine was not created by `smrmgr`",
        "start it with `docker start smr`; to change its version, recreate it with the original command and the same \
         data",
    ))
}

/// Returns the bind mounts that give the node the same paths as a host process.
fn binds(config: &Config, file: Option<&Path>) -> Vec<String> {
    let bind_mount = |path: &Path| format!("{0}:{0}", path.display());
    let mut binds = vec![bind_mount(&config.data.dir), bind_mount(&config.contexts.dir)];
    let socket = config.docker.host.strip_prefix("unix://").unwrap_or(&config.docker.host);
    let is_socket = std::fs::metadata(socket).is_ok_and(|it| it.file_type().is_socket());
    if is_socket {
        binds.push(bind_mount(Path::new(socket)));
    }
    // Mount smr's own directories whole, because a file mount does not see a file that an editor
    // replaced.
    let smr_dirs = [Path::new("/etc/smr"), config.contexts.dir.parent().unwrap_or(Path::new("/"))];
    let inputs: Vec<PathBuf> = [file, config.cluster.token_file.as_deref()]
        .into_iter()
        .flatten()
        .map(|file| match file.parent() {
            Some(dir) if smr_dirs.contains(&dir) => dir.to_owned(),
            _ => file.to_owned(),
        })
        .chain(config.bootstrap.manifests.clone())
        .collect();
    let host_dirs = HOST_MOUNTS.into_iter().map(PathBuf::from).filter(|host_dir| host_dir.exists());
    for path in inputs.into_iter().chain(host_dirs) {
        let bind = bind_mount(&path);
        if !binds.contains(&bind) {
            binds.push(bind);
        }
    }
    with_docker_api(binds, config)
}

/// Adds the directory of the socket for Docker's API, so that the host can reach it and the engine
/// can mount the secrets in it.
fn with_docker_api(mut binds: Vec<String>, config: &Config) -> Vec<String> {
    let dir =
        config.docker_api.socket.parent().filter(|dir| dir.has_root() && dir.parent().is_some());
    if let Some(dir) = dir
        && !binds.iter().any(|bind| bind.split(':').nth(1).map(Path::new) == Some(dir))
    {
        binds.push(format!("{0}:{0}", dir.display()));
    }
    binds
}

/// Returns the running container of the node with this data directory, if the user can see it.
pub(crate) async fn running(config: &Config) -> Option<NodeContainer> {
    let engine = NodeContainer::at(&config.docker.host);
    let state = engine.find().await.ok()??;
    let dir = config.data.dir.display().to_string();
    let is_here = state.binds.iter().any(|bind| bind.split(':').nth(1) == Some(dir.as_str()));
    (is_here && state.pid.is_some()).then_some(engine)
}

/// Returns the container that was created to run this node process. A node may also be started by
/// hand in a general-purpose container, which must not be stopped with it.
pub(crate) async fn container_of_node(config: &Config, process: i32) -> Option<NodeContainer> {
    let container = NodeContainer::named(&config.docker.host, &container_of(process)?);
    container.find().await.ok()?.map(|_| container)
}

/// Recreates the node's container from another image, and rolls back to the previous image on
/// failure.
pub(crate) async fn upgrade(
    settings: &Settings,
    config: &Config,
    image: &str,
    timeout: Duration,
) -> Result<(), Error> {
    let engine = NodeContainer::at(&config.docker.host);
    if !engine.has_image(image).await? {
        return Err(Error::usage(
            format!("`{image}` is not an smr image on this machine"),
            "get it with `docker load -i FILE` or `docker pull IMAGE`",
        ));
    }
    let Some(state) = engine.find().await? else {
        return Err(Error::NotRunning { dir: config.data.dir.clone() });
    };
    reject_foreign_container(&state)?;
    let request = |image: &str| NodeContainerRequest {
        image: image.to_owned(),
        arguments: state.arguments.clone(),
        environment: state.environment.clone(),
        binds: with_docker_api(state.binds.clone(), config),
        has_tun: Path::new(TUN_DEVICE).exists(),
    };
    settings.printer.note(format_args!("stopping the node; its containers keep running"));
    engine.stop(STOP_TIMEOUT).await?;
    let Err(error) = run(config, &request(image), timeout).await else {
        settings.printer.line(format_args!("the node runs from {image}"))?;
        return Ok(());
    };
    settings
        .printer
        .note(format_args!("the node failed with the new image; rolling back to {}", state.image));
    let works_again = run(config, &request(&state.image), timeout).await.is_ok();
    Err(Error::NotUpgraded { version: image.to_owned(), works_again, source: Box::new(error) })
}

/// Timeout for a node to exit.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_contains_the_binary_under_all_its_names() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("x");
        std::fs::write(&program, "program").unwrap();
        let bytes = file_system(&program).unwrap();
        let mut archive = tar::Archive::new(&bytes[..]);
        let names: Vec<_> = archive
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().display().to_string())
            .collect();
        assert_eq!(names, ["tmp/", "smr", "smrctl", "smrmgr"]);
    }

    #[test]
    fn the_node_finds_its_files_where_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let host = smr_config::Host { hostname: "h".to_owned(), home: dir.path().to_owned() };
        let mut config = Config::defaults(&host);
        config.docker.host = "tcp://h:1".to_owned();
        config.cluster.token_file = Some("/srv/token".into());
        let home = dir.path().display();
        let binds = binds(&config, Some(&dir.path().join(".smrctl/smr.toml")));
        let both = |path: String| format!("{path}:{path}");
        let expected = [
            both("/var/lib/smr".to_owned()),
            both(format!("{home}/.smrctl/contexts")),
            both(format!("{home}/.smrctl")),
            both("/srv/token".to_owned()),
        ];
        assert_eq!(binds[..4], expected);
        assert_eq!(binds.last().unwrap(), "/run/smr:/run/smr");
        assert_eq!(with_docker_api(binds.clone(), &config), binds, "an upgrade adds it once");
    }
}
