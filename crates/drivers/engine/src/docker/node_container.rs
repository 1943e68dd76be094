//! Management of the container that an smr node itself runs in.

use std::{fs, time::Duration};

use bollard::{
    body_full,
    models::{
        ContainerCreateBody, ContainerInspectResponse, ContainerUpdateBody, DeviceMapping,
        HostConfig, RestartPolicy, RestartPolicyNameEnum,
    },
    query_parameters::{
        CreateContainerOptionsBuilder, CreateImageOptionsBuilder, InspectContainerOptions,
        LogsOptionsBuilder, RemoveContainerOptionsBuilder, RemoveImageOptions,
        RestartContainerOptionsBuilder, StartContainerOptions, StopContainerOptionsBuilder,
    },
};
use bytes::Bytes;
use futures_util::StreamExt as _;

use super::{
    client::{Connection, Endpoint},
    failure::{OperationContext, classify, is_status},
};
use crate::{error::Error, reference::is_image_reference};

/// Default name of the node container.
const DEFAULT_NAME: &str = "smr";
/// Label and value that identify smr images.
const TITLE_LABEL: (&str, &str) = ("org.opencontainers.image.title", "smr");
/// Label and value of containers that this module creates.
const MADE_HERE: (&str, &str) = ("smr.made-by", "smrmgr");
/// Capabilities needed to configure the host's network and the routes inside containers.
const CAPABILITIES: [&str; 3] = ["NET_ADMIN", "SYS_ADMIN", "SYS_PTRACE"];
/// The TUN device that the overlay uses.
const TUN_DEVICE: &str = "/dev/net/tun";
/// Number of log lines shown to explain an exit.
const LAST_LINES: &str = "12";
/// A hung engine must not delay a health check for long.
const WARNING_TIMEOUT: Duration = Duration::from_millis(500);
/// Time allowed for the engine's response in addition to the container's stop timeout.
const RESPONSE_GRACE: Duration = Duration::from_secs(20);

/// Returns the id of the container that a process runs in, if any. Reads `/proc/<pid>/mountinfo`;
/// only the main process can be queried by every user.
pub fn container_of(process: i32) -> Option<String> {
    id_from_mountinfo(&fs::read_to_string(format!("/proc/{process}/mountinfo")).ok()?)
}

fn id_from_mountinfo(mounts: &str) -> Option<String> {
    smr_host::engine_mount(mounts).map(|(id, _)| id.to_owned())
}

/// A handle to the node's container on the local engine.
#[derive(Debug)]
pub struct NodeContainer {
    connection: Connection,
    name: String,
}

/// The configuration and state of the node container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeContainerState {
    /// The image reference it was created from.
    pub image: String,
    /// Command-line arguments of the binary.
    pub arguments: Vec<String>,
    /// Environment variables, as `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Bind mounts, as `HOST:CONTAINER`.
    pub binds: Vec<String>,
    /// Its host PID, while it runs.
    pub pid: Option<i32>,
    /// The exit code of its last run, if it is not running.
    pub exit_code: i64,
    /// Whether it was created by [`NodeContainer::run`] and not manually.
    pub is_managed: bool,
}

/// The settings for creating the node container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeContainerRequest {
    /// The image, which must be present locally.
    pub image: String,
    /// Command-line arguments of the binary.
    pub arguments: Vec<String>,
    /// Environment variables, as `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Bind mounts, as `HOST:CONTAINER`.
    pub binds: Vec<String>,
    /// Whether the machine has `/dev/net/tun`.
    pub has_tun: bool,
}

fn tun() -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(TUN_DEVICE.to_owned()),
        path_in_container: Some(TUN_DEVICE.to_owned()),
        cgroup_permissions: Some("rwm".to_owned()),
    }
}

impl NodeContainer {
    /// Returns a handle to the container named `smr`. `endpoint` is the engine's socket path or
    /// address.
    pub fn at(endpoint: &str) -> Self {
        Self::named(endpoint, DEFAULT_NAME)
    }

    /// Returns a handle to any container, by name or id.
    pub fn named(endpoint: &str, name: &str) -> Self {
        Self { connection: Connection::new(Endpoint::parse(endpoint)), name: name.to_owned() }
    }

    /// Returns a handle to the container that this process runs in, if any.
    pub fn own(endpoint: &str) -> Option<Self> {
        Some(Self::named(endpoint, &container_of(std::process::id().try_into().ok()?)?))
    }

    /// Returns a warning if the container is meant to restart, but would not after a crash of the engine.
    pub async fn restart_warning(&self) -> Option<String> {
        let found = tokio::time::timeout(WARNING_TIMEOUT, self.inspect()).await.ok()?.ok()??;
        let (policy, name) = (found.host_config?.restart_policy?.name?, found.name?);
        (policy == RestartPolicyNameEnum::UNLESS_STOPPED).then(|| {
            format!(
                "with `--restart unless-stopped`, the node can stay down after a crash of dockerd; run \
                 `docker update --restart always {}` on its host",
                name.trim_start_matches('/')
            )
        })
    }

    /// Returns the container's name or id.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the container's state, or `None` if it does not exist or is not an smr container.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn find(&self) -> Result<Option<NodeContainerState>, Error> {
        let Some(found) = self.inspect().await? else { return Ok(None) };
        let config = found.config.unwrap_or_default();
        let labels = config.labels.unwrap_or_default();
        let has_label = |(key, value): (&str, &str)| labels.get(key).is_some_and(|it| it == value);
        if !has_label(TITLE_LABEL) {
            return Ok(None);
        }
        let state = found.state.unwrap_or_default();
        let process = state.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 0);
        Ok(Some(NodeContainerState {
            image: config.image.unwrap_or_default(),
            arguments: config.cmd.unwrap_or_default(),
            environment: config.env.unwrap_or_default(),
            binds: found.host_config.and_then(|host| host.binds).unwrap_or_default(),
            pid: process.filter(|_| state.running == Some(true)),
            exit_code: state.exit_code.unwrap_or_default(),
            is_managed: has_label(MADE_HERE),
        }))
    }

    async fn inspect(&self) -> Result<Option<ContainerInspectResponse>, Error> {
        let context = OperationContext::container("inspect", &self.name);
        let result = self
            .connection
            .try_call(&context, self.connection.limits.read, |api| async move {
                api.docker.inspect_container(&self.name, None::<InspectContainerOptions>).await
            })
            .await?;
        match result {
            Ok(found) => Ok(Some(found)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    /// Returns the container's network mode (`host`, `bridge` or a network name), or `None` if it
    /// does not exist.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn network_mode(&self) -> Result<Option<String>, Error> {
        let mode = self.inspect().await?.and_then(|found| found.host_config?.network_mode);
        Ok(mode)
    }

    /// Returns whether an smr image with this reference is present locally.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn has_image(&self, reference: &str) -> Result<bool, Error> {
        if !is_image_reference(reference) {
            return Ok(false);
        }
        let image = self.connection.inspect_image(reference).await?;
        let labels = image.and_then(|it| it.config?.labels).unwrap_or_default();
        Ok(labels.get(TITLE_LABEL.0).map(String::as_str) == Some(TITLE_LABEL.1))
    }

    /// Imports a root file system that has the binary at `/smr` as an image.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn import_image(&self, reference: &str, file_system: Bytes) -> Result<(), Error> {
        let context = OperationContext::image("make", reference);
        let (repository, tag) = reference.rsplit_once(':').unwrap_or((reference, "latest"));
        let options = CreateImageOptionsBuilder::new()
            .from_src("-")
            .repo(repository)
            .tag(tag)
            .changes(vec![
                "ENTRYPOINT [\"/smr\"]".to_owned(),
                "CMD [\"start\"]".to_owned(),
                "ENV PATH=/".to_owned(),
                format!("LABEL {}={}", TITLE_LABEL.0, TITLE_LABEL.1),
            ])
            .build();
        let api = self.connection.api().await?;
        let mut steps =
            Box::pin(api.docker.create_image(Some(options), Some(body_full(file_system)), None));
        while let Some(step) = steps.next().await {
            step.map_err(|error| self.classify(&context, error))?;
        }
        Ok(())
    }

    /// Creates and starts the container with the host privileges that container networking needs.
    /// It has no restart policy until [`enable_restart`](Self::enable_restart) is called.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request. No container is left behind.
    pub async fn run(&self, request: &NodeContainerRequest) -> Result<(), Error> {
        let context = OperationContext::container("create", &self.name).with_image(&request.image);
        let body = ContainerCreateBody {
            image: Some(request.image.clone()),
            cmd: Some(request.arguments.clone()),
            env: Some(request.environment.clone()),
            labels: Some(
                [TITLE_LABEL, MADE_HERE].map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            ),
            host_config: Some(HostConfig {
                binds: Some(request.binds.clone()),
                network_mode: Some("host".to_owned()),
                pid_mode: Some("host".to_owned()),
                cap_add: Some(CAPABILITIES.map(str::to_owned).into()),
                devices: request.has_tun.then(|| vec![tun()]),
                // The overlay needs a writable `/proc/sys` to enable forwarding on its interfaces.
                masked_paths: Some(Vec::new()),
                readonly_paths: Some(Vec::new()),
                security_opt: Some(vec!["apparmor=unconfined".to_owned()]),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&self.name).build();
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let (options, body) = (options.clone(), body.clone());
                async move { api.docker.create_container(Some(options), body).await }
            })
            .await?;
        let started = self.start().await;
        if started.is_err() {
            // Clean up, and report the start error instead of any removal error.
            let _ = self.remove().await;
        }
        started
    }

    /// Starts the existing container.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn start(&self) -> Result<(), Error> {
        let context = OperationContext::container("start", &self.name);
        self.connection
            .call(&context, self.connection.limits.write, |api| async move {
                api.docker
                    .start_container(&self.name, None::<StartContainerOptions>)
                    .await
                    .map(drop)
            })
            .await
    }

    /// Has the engine restart the container after an exit or a reboot. An engine that has crashed
    /// stops its containers when it returns, and `unless-stopped` would leave it at that.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn enable_restart(&self) -> Result<(), Error> {
        self.set_restart_policy(RestartPolicyNameEnum::ALWAYS).await
    }

    async fn set_restart_policy(&self, name: RestartPolicyNameEnum) -> Result<(), Error> {
        let context = OperationContext::container("update", &self.name);
        let update = ContainerUpdateBody {
            restart_policy: Some(RestartPolicy { name: Some(name), maximum_retry_count: None }),
            ..ContainerUpdateBody::default()
        };
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let update = update.clone();
                async move { api.docker.update_container(&self.name, update).await }
            })
            .await
    }

    /// Stops the node gracefully, also beyond a reboot. Succeeds if it is not running.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn stop(&self, timeout: Duration) -> Result<(), Error> {
        // The engine refuses this for a container with `--rm`, which does not return anyway.
        let _ = self.set_restart_policy(RestartPolicyNameEnum::UNLESS_STOPPED).await;
        let context = OperationContext::container("stop", &self.name);
        let seconds = i32::try_from(timeout.as_secs()).unwrap_or(i32::MAX);
        let options = StopContainerOptionsBuilder::new().t(seconds).build();
        self.connection
            .call(&context, timeout + RESPONSE_GRACE, |api| {
                let options = options.clone();
                async move { api.docker.stop_container(&self.name, Some(options)).await.map(drop) }
            })
            .await
    }

    /// Restarts the node gracefully.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn restart(&self, timeout: Duration) -> Result<(), Error> {
        let context = OperationContext::container("restart", &self.name);
        let seconds = i32::try_from(timeout.as_secs()).unwrap_or(i32::MAX);
        let options = RestartContainerOptionsBuilder::new().t(seconds).build();
        self.connection
            .call(&context, timeout + RESPONSE_GRACE, |api| {
                let options = options.clone();
                async move { api.docker.restart_container(&self.name, Some(options)).await }
            })
            .await
    }

    /// Removes the stopped container. The node's data is stored outside it.
    ///
    /// # Errors
    /// Fails if the engine is unreachable or rejects the request.
    pub async fn remove(&self) -> Result<(), Error> {
        let context = OperationContext::container("remove", &self.name);
        // Remove anonymous volumes too, or they would be orphaned.
        let options = RemoveContainerOptionsBuilder::new().v(true).force(true).build();
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move { api.docker.remove_container(&self.name, Some(options)).await }
            })
            .await
    }

    /// Removes an unused image. Succeeds without effect if the image is in use or missing.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        let context = OperationContext::image("remove", reference);
        let removed = self
            .connection
            .try_call(&context, self.connection.limits.write, |api| async move {
                api.docker.remove_image(reference, None::<RemoveImageOptions>, None).await
            })
            .await?;
        match removed {
            Err(error) if !is_status(&error, 404) && !is_status(&error, 409) => {
                Err(self.classify(&context, error))
            }
            _ => Ok(()),
        }
    }

    /// Returns the last lines of the node's log.
    ///
    /// # Errors
    /// Fails if the engine is unreachable.
    pub async fn log_tail(&self) -> Result<String, Error> {
        let context = OperationContext::container("read the log of", &self.name);
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).tail(LAST_LINES).build();
        let api = self.connection.api().await?;
        let mut chunks = api.docker.logs(&self.name, Some(options));
        let mut text = String::new();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| self.classify(&context, error))?;
            text.push_str(&String::from_utf8_lossy(&chunk.into_bytes()));
        }
        Ok(text)
    }

    fn classify(&self, context: &OperationContext, error: bollard::errors::Error) -> Error {
        classify(&self.connection.endpoint, context, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_identified_by_the_files_that_its_engine_mounts() {
        let id = "3c".repeat(32);
        let line = |source: &str, target: &str| {
            format!("24 21 254:0 {source} {target} rw,relatime - ext4 /dev/vda rw\n")
        };
        let root = line("/", "/");
        let docker = format!("/var/lib/docker/containers/{id}/hostname");
        let found = |text: String| id_from_mountinfo(&(root.clone() + &text));
        assert_eq!(found(line(&docker, "/etc/hostname")), Some(id.clone()));
        let podman = format!("/storage/overlay-containers/{id}/userdata/resolv.conf");
        assert_eq!(found(line(&podman, "/etc/resolv.conf")), Some(id));
        assert_eq!(found(line("/srv/hosts", "/etc/hosts")), None, "somebody's own file");
        assert_eq!(found(line(&docker, "/srv")), None, "a folder of the engine on the host");
        assert_eq!(found(String::new()), None);
    }
}
