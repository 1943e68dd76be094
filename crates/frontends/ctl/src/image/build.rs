//! `apply --build`: builds with the user's `docker buildx`, and sends the images to the cluster.
//!
//! The engine's own build API would copy files that `.dockerignore` excludes, and has no secrets.

use std::{collections::BTreeMap, io, process::Stdio};

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_engine::{DockerEngine, ImageContent, ImageStore as _, Owner};
use smr_model::{Feature, platform_arch};
use smr_pack::BuildPlan;
use smr_wire::{ApiError, BuiltImage, Code, NodeView, ReplicaQuery};
use tokio::{io::AsyncWriteExt as _, process::Command};

use super::{docker_host, push_one};

/// Builds all images and then sends them. Nothing runs them until an apply names the result.
pub(crate) async fn ship(
    settings: &Settings,
    client: &Client,
    mut plans: Vec<BuildPlan>,
) -> Result<Vec<BuiltImage>, Error> {
    let nodes = client.nodes().await?.items;
    // An older node would move the tag for all projects.
    crate::older_nodes::require(&nodes, Feature::Shipping, "--build")?;
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    for plan in plans.iter_mut().filter(|it| it.platform.is_none()) {
        let own = replicas
            .iter()
            .filter(|it| it.ready && it.key.group == plan.group && it.key.name == plan.service);
        let running =
            own.filter_map(|replica| nodes.iter().find(|it| it.status.id == replica.node_id));
        plan.platform = commonest_platform(running).or_else(|| commonest_platform(nodes.iter()));
    }
    let mut builder = Builder::find(settings).await?;
    let shipped = builder.build_and_push(settings, client, &plans).await;
    // The build cache keeps the layers. If this fails, only disk space is at stake.
    let _ = builder.docker().args(["image", "rm"]).args(&builder.tags).output().await;
    shipped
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
    host: String,
    engine: DockerEngine,
    /// The temporary tags of this command. The service's own tag may be in use on this engine.
    tags: Vec<String>,
}

impl Builder {
    async fn find(settings: &Settings) -> Result<Self, Error> {
        let host = docker_host::find(&settings.home)?;
        let engine =
            DockerEngine::new(&host, Owner { cluster: String::new(), node: String::new() });
        let builder = Self { host, engine, tags: Vec::new() };
        match builder.docker().args(["buildx", "version"]).output().await {
            Ok(output) if output.status.success() => Ok(builder),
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

    fn docker(&self) -> Command {
        let mut command = Command::new("docker");
        // After `smrctl env`, these would lead to the cluster.
        command
            .env("DOCKER_HOST", &self.host)
            .env_remove("DOCKER_CONTEXT")
            .env_remove("DOCKER_TLS_VERIFY")
            .env_remove("DOCKER_CERT_PATH");
        command.kill_on_drop(true);
        command
    }

    async fn build_and_push(
        &mut self,
        settings: &Settings,
        client: &Client,
        plans: &[BuildPlan],
    ) -> Result<Vec<BuiltImage>, Error> {
        let mut images = Vec::<(&BuildPlan, ImageContent)>::new();
        for plan in plans {
            let image = match images.iter().find(|(it, _)| it.is_same_build(plan)) {
                Some((_, image)) => image.clone(),
                None => self.build(settings, plan).await?,
            };
            images.push((plan, image));
        }
        let mut built = Vec::new();
        for (plan, image) in images {
            let pushed = push_one(
                settings,
                client,
                &self.engine,
                &plan.image,
                &image,
                Some(image.id.clone()),
            )
            .await;
            pushed.inspect_err(|_| {
                settings.printer.note("note: nothing was changed; run the command again")
            })?;
            built.push(BuiltImage {
                group: plan.group.clone(),
                image: plan.image.clone(),
                digest: image.id,
                arch: image.arch,
            });
        }
        Ok(built)
    }

    async fn build(
        &mut self,
        settings: &Settings,
        plan: &BuildPlan,
    ) -> Result<ImageContent, Error> {
        let (name, platform) = (&plan.service, plan.platform.as_deref().unwrap_or("local"));
        settings.printer.note(format_args!("{name}: building for {platform}"));
        let tag = format!(
            "smr.invalid/build:{}-{}",
            std::process::id(),
            jiff::Timestamp::now().as_nanosecond()
        );
        self.tags.push(tag.clone());
        let mut command = self.docker();
        // With the containerd store, provenance gives each build of the same source another id.
        command.args([
            "buildx",
            "build",
            "--load",
            "--provenance=false",
            "--platform",
            platform,
            "--tag",
            &tag,
        ]);
        command
            .args(&plan.arguments)
            .envs(&plan.environment)
            .stdin(Stdio::piped())
            .stdout(io::stderr());
        let run = async {
            let mut child = command.spawn()?;
            if let Some(mut input) = child.stdin.take() {
                // If it has exited early, its own message says why.
                let _ = input.write_all(plan.input.as_bytes()).await;
            }
            child.wait().await
        };
        let failed = |why: String| {
            failure(
                format!("the build of `{name}` failed: {why}"),
                "correct the error above, and run the command again",
            )
        };
        match run.await {
            Ok(status) if status.success() => {}
            Ok(status) => return Err(failed(format!("`docker buildx` ended with {status}"))),
            Err(error) => return Err(failed(error.to_string())),
        }
        self.engine
            .image_content(&tag)
            .await?
            .ok_or_else(|| failed(format!("its image is not on `{}`", self.host)))
    }
}
