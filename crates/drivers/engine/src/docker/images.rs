//! Listing, checking, pulling and removing images.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use bollard::{
    auth::DockerCredentials,
    errors::Error as ApiError,
    models::{CreateImageInfo, ImageConfig, ImageInspect},
    query_parameters::{
        CreateImageOptionsBuilder, InspectImageOptions, ListContainersOptionsBuilder,
        ListImagesOptionsBuilder, RemoveImageOptionsBuilder,
    },
};
use futures_util::StreamExt;
use ipnet::IpNet;
use jiff::Timestamp;
use smr_model::RegistryAuth;

use super::{
    DockerEngine,
    client::{Api, Connection},
    failure::{
        OperationContext, classify, is_connection_error, is_status, pull_error, pull_stalled,
    },
};
use crate::{
    error::Error,
    image_store::ImageStore as _,
    reference::{ImageReference, is_image_reference},
    types::{Image, Progress, PullProgress},
};

/// Factor by which the stall timeout grows while the engine unpacks layers.
pub(super) const UNPACK_TIMEOUT_FACTOR: u32 = 12;

/// What to do about an image for which the engine reports no layers and no configuration. It may
/// declare volumes, so no replica can start from it.
const INCOMPLETE_INSPECTION: &str = "the engine's answer is incomplete; this happens with the \
    containerd image store if another image has the same layer with another compression; upgrade \
    Docker to 29.1.2 or later, or remove both images from this node";

impl Connection {
    /// Returns the details of an image, or `None` if the engine does not have it.
    pub(super) async fn inspect_image(
        &self,
        reference: &str,
    ) -> Result<Option<ImageInspect>, Error> {
        let context = OperationContext::image("inspect", reference);
        if !is_image_reference(reference) {
            return Err(context.refused("invalid image reference"));
        }
        let inspect = |api: Arc<Api>| async move {
            api.docker.inspect_image(reference, None::<InspectImageOptions>).await
        };
        let limit = self.limits.read;
        let request = async {
            match self.try_call(&context, limit, inspect).await? {
                Ok(image) => Ok(Some(image)),
                Err(error) if is_status(&error, 404) => Ok(None),
                Err(ApiError::JsonDataError { message, .. }) => {
                    Err(context.other(format!("{INCOMPLETE_INSPECTION} ({message})")))
                }
                Err(error) => Err(classify(&self.endpoint, &context, error)),
            }
        };

        let answer = self.image_lookups.get(reference, limit, Box::pin(request)).await;
        answer.map_err(|_| context.timeout(limit))?
    }

    /// Returns the configuration of an image that must be present.
    pub(super) async fn image_config(&self, reference: &str) -> Result<ImageConfig, Error> {
        let missing = || Error::ImageMissing { image: reference.to_owned(), source: None };
        Ok(self.inspect_image(reference).await?.ok_or_else(missing)?.config.unwrap_or_default())
    }
}

/// An archive's index annotates each image with its name, and the engine keeps that. A registry sends no annotations.
fn is_loaded(descriptor: Option<bollard::models::OciDescriptor>) -> bool {
    descriptor.and_then(|it| it.annotations).is_some_and(|it| !it.is_empty())
}

impl DockerEngine {
    pub(super) async fn list_images(&self) -> Result<Vec<Image>, Error> {
        let context = OperationContext::engine("list images");
        let options = ListImagesOptionsBuilder::new().build();
        let summaries = self
            .connection
            .call(&context, self.connection.limits.read, |api| {
                let options = options.clone();
                async move { api.docker.list_images(Some(options)).await }
            })
            .await?;
        let mut images: Vec<Image> = summaries
            .into_iter()
            .map(|summary| Image {
                id: summary.id,
                references: without_placeholders(summary.repo_tags),
                digests: without_placeholders(summary.repo_digests),
                is_loaded: is_loaded(summary.descriptor),
                size: u64::try_from(summary.size).unwrap_or(0),
                created_at: Timestamp::from_second(summary.created).ok(),
            })
            .collect();
        images.sort_by(|a, b| (&a.references, &a.id).cmp(&(&b.references, &b.id)));
        Ok(images)
    }

    pub(super) async fn image_by_name(&self, reference: &str) -> Result<Option<Image>, Error> {
        if !is_image_reference(reference) {
            return Ok(None);
        }
        Ok(self.connection.inspect_image(reference).await?.map(|image| Image {
            id: image.id.unwrap_or_default(),
            references: without_placeholders(image.repo_tags.unwrap_or_default()),
            digests: without_placeholders(image.repo_digests.unwrap_or_default()),
            is_loaded: is_loaded(image.descriptor),
            size: image.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
            // A listing has whole seconds, and nodes compare the times of both.
            created_at: (image.created.and_then(|time| time.parse::<Timestamp>().ok()))
                .and_then(|time| Timestamp::from_second(time.as_second()).ok()),
        }))
    }

    pub(super) async fn has_image(&self, reference: &str) -> Result<bool, Error> {
        Ok(self.connection.inspect_image(reference).await?.is_some())
    }

    pub(super) async fn remove_image_unless_used(&self, image: &Image) -> Result<bool, Error> {
        let (context, limits) =
            (OperationContext::image("remove", &image.id), &self.connection.limits);
        // The engine protects only the last tag of an image that is in use.
        let options = ListContainersOptionsBuilder::new().all(true).build();
        let containers = self
            .connection
            .call(&context, limits.read, |api| {
                let options = options.clone();
                async move { api.docker.list_containers(Some(options)).await }
            })
            .await?;
        if containers.iter().any(|it| it.image_id.as_ref() == Some(&image.id)) {
            return Ok(false);
        }
        for name in image.references.iter().chain(&image.digests).chain([&image.id]) {
            // The image goes with its last name, and a tag may have moved since it was listed.
            if self.image_content(name).await?.is_none_or(|it| it.id != image.id) {
                continue;
            }
            let removed = self
                .connection
                .try_call(&context, limits.write, |api| async move {
                    let options = RemoveImageOptionsBuilder::new().noprune(true).build();
                    api.docker.remove_image(name, Some(options), None).await
                })
                .await?;
            match removed {
                Err(error) if is_status(&error, 409) => return Ok(false),
                Err(error) if !is_status(&error, 404) => return Err(self.classify(&context, error)),
                _ => {}
            }
        }
        Ok(true)
    }

    /// Resolves a digest through the engine, so that its mirrors, proxies and CAs apply as in a
    /// pull.
    pub(super) async fn resolve_digest(
        &self,
        reference: &str,
        auth: Option<&RegistryAuth>,
    ) -> Result<(String, Vec<String>), Error> {
        let context =
            OperationContext::engine(&format!("query the registry for image `{reference}`"));
        if !is_image_reference(reference) {
            return Err(context.refused("invalid image reference"));
        }
        let parsed = ImageReference::parse(reference);
        let credentials = auth.map(|auth| credentials(&parsed, auth));
        let found = self
            .connection
            .try_call(&context, self.connection.limits.read, |api| {
                let credentials = credentials.clone();
                async move { api.docker.inspect_registry_image(reference, credentials).await }
            })
            .await?
            .map_err(|error| pull_error(&self.connection.endpoint, reference, auth, error))?;
        let digest = found.descriptor.digest;
        let digest = digest.ok_or_else(|| context.other("the registry returned no digest"))?;
        let platforms = found.platforms.into_iter();
        let platforms = platforms.filter_map(|it| Some(format!("{}/{}", it.os?, it.architecture?)));
        Ok((digest, platforms.collect()))
    }

    /// Returns whether `insecure-registries` has the registry, by its name or by a range with its address.
    pub(super) async fn allows_plain_http(&self, registry: &str) -> Result<bool, Error> {
        let context = OperationContext::engine("get system information");
        let limit = self.connection.limits.read;
        let info =
            self.connection.call(&context, limit, |api| async move { api.docker.info().await });
        let config = info.await?.registry_config.unwrap_or_default();

        if let Some(index) = config.index_configs.unwrap_or_default().get(registry) {
            return Ok(index.secure == Some(false));
        }
        let address =
            registry.parse::<SocketAddr>().map(|it| it.ip()).or_else(|_| registry.parse());
        let ranges = config.insecure_registry_cidrs.unwrap_or_default();
        let mut ranges = ranges.iter().filter_map(|range| range.parse::<IpNet>().ok());
        Ok(address.is_ok_and(|address| ranges.any(|range| range.contains(&address))))
    }

    pub(super) async fn pull_image(
        &self,
        reference: &str,
        auth: Option<&RegistryAuth>,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        if !is_image_reference(reference) {
            return Err(
                OperationContext::image("pull", reference).refused("invalid image reference")
            );
        }
        let parsed = ImageReference::parse(reference);
        let credentials = auth.map(|auth| credentials(&parsed, auth));
        let options = CreateImageOptionsBuilder::new()
            .from_image(parsed.repository)
            .tag(parsed.version)
            .build();
        let api = self.connection.api().await?;
        let endpoint = &self.connection.endpoint;
        let stall_timeout = self.connection.limits.pull_stall;
        let mut steps = Box::pin(api.docker.create_image(Some(options), None, credentials));
        let mut layers = Layers::default();
        loop {
            // Unpacking a large layer reports no progress until it is done.
            let timeout = if layers.are_downloaded() {
                stall_timeout * UNPACK_TIMEOUT_FACTOR
            } else {
                stall_timeout
            };
            match tokio::time::timeout(timeout, steps.next()).await {
                Err(_) => return Err(pull_stalled(reference, timeout)),
                Ok(None) => return Ok(()),
                Ok(Some(Ok(step))) => {
                    if layers.update(step) {
                        progress(layers.progress());
                    }
                }
                Ok(Some(Err(error))) => {
                    if is_connection_error(&error) {
                        self.connection.invalidate(&api);
                    }
                    return Err(pull_error(endpoint, reference, auth, error));
                }
            }
        }
    }
}

fn credentials(parsed: &ImageReference<'_>, auth: &RegistryAuth) -> DockerCredentials {
    DockerCredentials {
        username: Some(auth.username.clone()),
        password: Some(auth.password.clone()),
        serveraddress: Some(parsed.registry().to_owned()),
        ..Default::default()
    }
}

/// Drops the engine's `<none>` placeholders, and the name that an image has while it is sent.
fn without_placeholders(references: Vec<String>) -> Vec<String> {
    let is_name =
        |it: &String| !it.starts_with("<none>") && !super::transfer::is_temporary_name(it);
    references.into_iter().filter(is_name).collect()
}

/// The progress of a pull, by layer.
#[derive(Debug, Default)]
struct Layers(HashMap<String, Layer>);

#[derive(Debug, Default)]
struct Layer {
    done: bool,
    bytes_done: u64,
    bytes_total: u64,
}

impl Layers {
    /// Returns whether all layers are downloaded.
    fn are_downloaded(&self) -> bool {
        let loaded = |layer: &Layer| {
            layer.done || (layer.bytes_total > 0 && layer.bytes_done >= layer.bytes_total)
        };
        !self.0.is_empty() && self.0.values().all(loaded)
    }

    /// Applies a progress message and returns whether it concerned a layer.
    fn update(&mut self, step: CreateImageInfo) -> bool {
        let (Some(id), Some(status)) = (step.id, step.status) else { return false };
        let count = |value: Option<i64>| value.and_then(|v| u64::try_from(v).ok());
        let detail = step.progress_detail.unwrap_or_default();
        let finished = match status.as_str() {
            "Pulling fs layer" | "Waiting" | "Verifying Checksum" | "Extracting" => false,
            "Downloading" => {
                let layer = self.0.entry(id).or_default();
                layer.bytes_done = count(detail.current).unwrap_or(layer.bytes_done);
                layer.bytes_total = count(detail.total).unwrap_or(layer.bytes_total);
                return true;
            }
            "Download complete" => {
                let layer = self.0.entry(id).or_default();
                layer.bytes_done = layer.bytes_total;
                return true;
            }
            "Pull complete" | "Already exists" => true,
            // The first message has the tag in place of a layer id.
            _ => return false,
        };
        self.0.entry(id).or_default().done |= finished;
        true
    }

    fn progress(&self) -> PullProgress {
        PullProgress {
            layers_done: self.0.values().filter(|layer| layer.done).count() as u32,
            layers_total: self.0.len() as u32,
            bytes_done: self.0.values().map(|layer| layer.bytes_done).sum(),
            bytes_total: self.0.values().map(|layer| layer.bytes_total).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use super::*;

    fn step(id: &str, status: &str, bytes: Option<(i64, i64)>) -> CreateImageInfo {
        CreateImageInfo {
            id: Some(id.into()),
            status: Some(status.into()),
            progress_detail: bytes.map(|(current, total)| ProgressDetail {
                current: Some(current),
                total: Some(total),
            }),
            ..Default::default()
        }
    }

    #[test]
    fn progress_counts_layers_and_bytes_and_ignores_the_tag_line() {
        let mut layers = Layers::default();
        assert!(!layers.update(step("latest", "Pulling from app", None)));
        layers.update(step("a", "Already exists", None));
        layers.update(step("b", "Pulling fs layer", None));
        layers.update(step("b", "Downloading", Some((5, 10))));
        let half = PullProgress { layers_done: 1, layers_total: 2, bytes_done: 5, bytes_total: 10 };
        assert_eq!(layers.progress(), half);
        assert!(!layers.are_downloaded());
        layers.update(step("b", "Download complete", None));
        assert!(layers.are_downloaded(), "what is left is unpacking");
        layers.update(step("b", "Pull complete", None));
        assert_eq!((layers.progress().layers_done, layers.progress().bytes_done), (2, 10));
    }
}
