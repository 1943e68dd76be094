//! `apply --build`: builds with the user's `docker buildx`, and sends the images to the cluster.
//!
//! The engine's own build API would copy files that `.dockerignore` excludes, and has no secrets.

use std::{collections::BTreeMap, io, process::Stdio};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_engine::{DockerEngine, ImageStore as _, Owner};
use smr_model::{full_image_name, platform_arch};
use smr_pack::{BakeFile, BakeOutput, BuildPlan};
use smr_wire::{ApiError, BuiltImage, Code, NodeView, ReplicaQuery};
use tokio::{
    io::AsyncWriteExt as _,
    process::{Child, Command},
};

use super::{
    PushKind,
    docker_host::{self, Endpoint},
    push_one,
};

/// Builds all images and then sends them. Nothing runs them until an apply names the result.
pub(crate) async fn ship(
    settings: &Settings,
    client: &Client,
    plans: Vec<BuildPlan>,
) -> Result<Vec<BuiltImage>, Error> {
    let (own, all) = (
        crate::waiting::narrowed(client, plans.iter().map(|it| &it.group)),
        ReplicaQuery::default(),
    );
    let (nodes, replicas) = tokio::try_join!(client.nodes(), own.replicas(&all))?;
    let (nodes, replicas) = (nodes.items, replicas.items);

    let run = format!("{}-{}", std::process::id(), jiff::Timestamp::now().as_nanosecond());
    let mut builds = Vec::<Build>::new();
    for plan in plans {
        let own = replicas
            .iter()
            .filter(|it| it.ready && it.key.group == plan.group && it.key.name == plan.service);
        let running =
            own.filter_map(|replica| nodes.iter().find(|it| it.status.id == replica.node_id));
        let of_nodes = commonest_platform(running).or_else(|| commonest_platform(nodes.iter()));
        let platform = choose_platform(plan.platforms(), of_nodes);

        match builds
            .iter_mut()
            .find(|it| it.platform == platform && it.plans[0].is_same_build(&plan))
        {
            Some(same) => same.plans.push(plan),
            None => {
                let tag = format!("smr.invalid/build:{run}-{}", builds.len());
                builds.push(Build { plans: vec![plan], platform, tag });
            }
        }
    }

    let builder = Builder::find(settings).await?;
    let cleaner = builder.spawn_tag_cleaner(&builds);
    let shipped = async {
        builder.bake(settings, &builds).await?;
        builder.push(settings, client, &builds).await
    };
    let shipped = shipped.await;
    // The build cache keeps the layers. If this fails, only disk space is at stake.
    if let Ok(mut cleaner) = cleaner {
        let _ = cleaner.wait().await;
    }
    shipped
}

/// Returns the builds of another project that have the names of these plans' images.
pub(crate) async fn promote(
    client: &Client,
    project: &str,
    plans: &[BuildPlan],
) -> Result<Vec<BuiltImage>, Error> {
    if plans.is_empty() {
        let message = "no service has `build`, so none can get a build".to_owned();
        return Err(failure(message, "apply without `--builds-from`"));
    }
    let builds = client.builds(&smr_model::project_group(project)).await?.items;

    let build_for = |plan: &BuildPlan| {
        let name = full_image_name(&plan.image);
        let Some(build) = builds.iter().find(|it| full_image_name(&it.image) == name) else {
            return Err(failure(
                format!(
                    "project `{project}` has no build of `{}`, the image of `{}`",
                    plan.image, plan.name
                ),
                "give the service the same `image` in both projects, and deploy that project with `--build`",
            ));
        };
        Ok(BuiltImage { group: plan.group.clone(), image: plan.image.clone(), ..build.clone() })
    };
    plans.iter().map(build_for).collect()
}

/// One image, and the services that get it.
struct Build {
    plans: Vec<BuildPlan>,
    platform: Option<String>,
    /// A temporary tag, because the service's own may be in use on the user's engine.
    tag: String,
}

/// Returns the platform of the nodes if the file allows it, and else the first that it lists.
fn choose_platform(listed: &[String], of_nodes: Option<String>) -> Option<String> {
    let is_of_nodes = |platform: &&String| {
        let without_variant: Vec<_> = platform.split('/').take(2).collect();
        Some(without_variant.join("/")) == of_nodes
    };
    listed.iter().find(is_of_nodes).or(listed.first()).cloned().or(of_nodes)
}

fn commonest_platform<'n>(nodes: impl Iterator<Item = &'n NodeView>) -> Option<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for node in nodes.filter(|it| !it.status.arch.is_empty()) {
        *counts.entry(platform_arch(&node.status.arch)).or_default() += 1;
    }
    counts
        .into_iter()
        .rev()
        .max_by_key(|(_, count)| *count)
        .map(|(arch, _)| format!("linux/{arch}"))
}

fn failure(message: String, hint: &str) -> Error {
    ApiError::new(Code::Invalid, message).hint(format!("nothing was changed; {hint}")).into()
}

/// The user's engine.
struct Builder {
    endpoint: Endpoint,
    engine: DockerEngine,
    /// The major and minor version of buildx, if it can be told.
    version: Option<(u32, u32)>,
}

impl Builder {
    async fn find(settings: &Settings) -> Result<Self, Error> {
        let endpoint = docker_host::find_endpoint(&settings.home)?;
        let owner = Owner { cluster: String::new(), node: String::new() };
        let engine = DockerEngine::new(&endpoint.address, owner);
        let builder = Self { endpoint, engine, version: None };

        match builder.command("docker").args(["buildx", "version"]).output().await {
            Ok(output) if output.status.success() => {
                let version = buildx_version(&String::from_utf8_lossy(&output.stdout));
                Ok(Self { version, ..builder })
            }
            Ok(_) => Err(failure(
                "`--build` needs `docker buildx`, which is not installed".to_owned(),
                "install the package `docker-buildx-plugin`, or `docker-buildx` from your distribution",
            )),
            Err(error) => Err(failure(
                format!("`--build` cannot run `docker`: {error}"),
                "install Docker with its buildx plugin",
            )),
        }
    }

    /// Returns a command in whose environment `docker` reaches this engine.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        // After `smrctl env`, these would lead to the cluster.
        for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"] {
            command.env_remove(name);
        }
        // buildx remembers the selected builder for each context.
        match &self.endpoint.context {
            Some(name) => command.env("DOCKER_CONTEXT", name),
            None => command.env("DOCKER_HOST", &self.endpoint.address),
        };
        command
    }

    /// Starts a process that removes the temporary tags when its input closes: when it is awaited,
    /// or when this process ends in any way. In its own group, it outlives Ctrl-C.
    fn spawn_tag_cleaner(&self, builds: &[Build]) -> io::Result<Child> {
        self.command("sh")
            .args(["-c", r#"read -r _; exec docker image rm "$@""#, "sh"])
            .args(builds.iter().map(|build| &build.tag))
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
    }

    async fn bake(&self, settings: &Settings, builds: &[Build]) -> Result<(), Error> {
        let mut outputs = Vec::new();
        for Build { plans, platform, tag } in builds {
            let platform = platform.as_deref();
            outputs.push(BakeOutput { plan: &plans[0], platform, tag });
        }
        let file = BakeFile::new(&outputs);
        if let Some((field, (major, minor))) = self.version.and_then(|it| file.field_unknown_to(it))
        {
            let field = field.replace('-', "_");
            return Err(failure(
                format!("`{field}` in `build` needs `docker buildx` {major}.{minor} or later"),
                "upgrade buildx, or remove the field",
            ));
        }
        for BakeOutput { plan, platform, .. } in &outputs {
            let platform = platform.unwrap_or("this machine");
            settings.printer.note(format_args!("{}: building for {platform}", plan.service));
        }

        let mut command = self.command("docker");
        // Every user of a machine can read command lines, so the file is the input.
        command
            .args(["buildx", "bake", "--file", "-"])
            .args(file.entitlements.iter().map(|name| format!("--allow={name}")))
            // Bake would ask before it reads a path outside the current directory.
            .env("BUILDX_BAKE_ENTITLEMENTS_FS", "0")
            .envs(&file.environment)
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(io::stderr());
        let run = async {
            let mut child = command.spawn()?;
            if let Some(mut input) = child.stdin.take() {
                // If it has exited early, its own message says why.
                let _ = input.write_all(file.text().as_bytes()).await;
            }
            child.wait().await
        };

        let why = match run.await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => format!("`docker buildx` ended with {status}"),
            Err(error) => error.to_string(),
        };
        let what = match &outputs[..] {
            [only] => format!("the build of `{}`", only.plan.service),
            _ => "a build".to_owned(),
        };
        Err(failure(
            format!("{what} failed: {why}"),
            "correct the error above, and run the command again",
        ))
    }

    async fn push(
        &self,
        settings: &Settings,
        client: &Client,
        builds: &[Build],
    ) -> Result<Vec<BuiltImage>, Error> {
        let mut built = Vec::<BuiltImage>::new();
        for Build { plans, tag, .. } in builds {
            let image = self.engine.image_content(tag).await?.ok_or_else(|| {
                let (service, address) = (&plans[0].service, &self.endpoint.address);
                failure(
                    format!("the image of `{service}` was built, but is not on `{address}`"),
                    "select a builder that can load images, with `docker buildx use`",
                )
            })?;

            for plan in plans {
                let is_it = |it: &BuiltImage| {
                    it.group == plan.group
                        && full_image_name(&it.image) == full_image_name(&plan.image)
                };
                if built.iter().any(is_it) {
                    continue;
                }
                let pushed =
                    push_one(settings, client, &self.engine, &plan.image, &image, PushKind::Build);
                let pushed = pushed.await.inspect_err(|_| {
                    settings.printer.note("note: nothing was changed; run the command again")
                })?;
                built.push(BuiltImage {
                    group: plan.group.clone(),
                    image: plan.image.clone(),
                    digest: pushed.digest,
                    arch: image.arch.clone(),
                });
            }
            // If this fails, the next build only takes longer.
            let _ = self.keep_as_last_build(&plans[0], &image.id).await;
        }
        Ok(built)
    }

    /// The containerd store unpacks each build, with all layers that no other image holds. The last
    /// build of a service therefore stays.
    async fn keep_as_last_build(
        &self,
        plan: &BuildPlan,
        id: &str,
    ) -> Result<(), smr_engine::Error> {
        let name = format!("smr.invalid/last-build:{}.{}", plan.group, plan.service);
        let previous = self.engine.image(&name).await?;
        self.engine.tag_image(id, &name).await?;

        let Some(previous) = previous else { return Ok(()) };
        if let Some(it) =
            self.engine.image(&previous.id).await?.filter(|it| it.references.is_empty())
        {
            self.engine.remove_unused_image(&it).await?;
        }
        Ok(())
    }
}

/// Reads the output of `docker buildx version`.
fn buildx_version(output: &str) -> Option<(u32, u32)> {
    let mut numbers = output.split_whitespace().nth(1)?.trim_start_matches('v').split('.');
    let version = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    // A buildx that was compiled without a version calls itself 0.0.0.
    (version != (0, 0)).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_docker_and_of_distributions_are_read() {
        let version = |text: &str| buildx_version(&format!("github.com/docker/buildx {text} 1a2b"));
        assert_eq!(version("v0.29.1-desktop.1"), Some((0, 29)));
        assert_eq!(version("0.13.1+ds1"), Some((0, 13)));
        assert_eq!(version("v0.0.0+unknown"), None);
    }

    #[test]
    fn of_several_platforms_that_of_the_nodes_is_built() {
        let listed = ["linux/amd64".to_owned(), "linux/arm64/v8".to_owned()];
        let chosen = |listed, nodes: &str| choose_platform(listed, Some(nodes.to_owned())).unwrap();
        assert_eq!(chosen(&listed, "linux/arm64"), "linux/arm64/v8");
        assert_eq!(chosen(&listed, "linux/riscv64"), "linux/amd64");
        assert_eq!(chosen(&[], "linux/arm64"), "linux/arm64");
    }
}
