//! Saving, loading and tagging images.

mod archive;
mod layout;
mod push;
mod receiver;

use std::{
    collections::{BTreeSet, HashMap},
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use async_trait::async_trait;
use bollard::query_parameters::{
    ExportImageOptions, ImportImageOptionsBuilder, TagImageOptionsBuilder,
};
use futures_util::{StreamExt, future::OptionFuture, stream};
use serde_json::json;
use smr_model::DiskSpace;

use self::layout::blob_path;
pub(super) use self::push::is_temporary_name;
use super::{
    DockerEngine,
    client::ApiVersion,
    failure::{OperationContext, is_connection_error},
    images::UNPACK_TIMEOUT_FACTOR,
};
use crate::{
    error::Error,
    image_store::{Archive, ImageContent, ImageStore, PresentLayers},
    reference::{ImageReference, is_image_reference},
    types::Image,
};

/// Maximum number of cached images.
const MAX_CACHED_IMAGES: usize = 512;

fn cache_get(cache: &Mutex<HashMap<String, Vec<String>>>, id: &str) -> Option<Vec<String>> {
    cache.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
}

fn cache_put(cache: &Mutex<HashMap<String, Vec<String>>>, id: &str, list: &[String]) {
    let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= MAX_CACHED_IMAGES {
        cache.clear();
    }
    cache.insert(id.to_owned(), list.to_vec());
}

#[async_trait]
impl ImageStore for DockerEngine {
    async fn image_content(&self, reference: &str) -> Result<Option<ImageContent>, Error> {
        let Some(image) = self.connection.inspect_image(reference).await? else { return Ok(None) };
        let content = ImageContent {
            id: image.id.unwrap_or_default(),
            layers: image.root_fs.and_then(|it| it.layers).unwrap_or_default(),
            size: image.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
            arch: image.architecture.unwrap_or_default(),
            configuration: configuration(&image.config.unwrap_or_default()),
        };
        cache_put(&self.layer_cache.layers, &content.id, &content.layers);
        self.layer_cache.note_image(&content.id);
        Ok(Some(content))
    }

    async fn image(&self, reference: &str) -> Result<Option<Image>, Error> {
        self.image_by_name(reference).await
    }

    async fn layers_present(&self, layers: &[String]) -> Result<PresentLayers, Error> {
        let keeps_blobs = self.keeps_blobs().await?;
        let (mut present, mut closest) = (0, ImageContent::default());
        for id in self.newest_images(keeps_blobs).await? {
            let known = match cache_get(&self.layer_cache.layers, &id) {
                Some(known) => known,
                // An unrelated image that is gone or damaged must not prevent the transfer.
                None => self.image_content(&id).await.ok().flatten().unwrap_or_default().layers,
            };
            // A layer depends on those below it, so only a common prefix counts.
            let common = known.iter().zip(layers).take_while(|(a, b)| a == b).count();
            if common > present && self.has_image(&id).await.unwrap_or(false) {
                (present, closest.id) = (common, id);
            }
            if present == layers.len() {
                break;
            }
        }
        if present == 0 || !keeps_blobs {
            return Ok(PresentLayers { lowest: present, blobs: Vec::new() });
        }
        let mut blobs = self.layer_paths(&closest).await?;
        blobs.truncate(present);
        Ok(PresentLayers { lowest: 0, blobs })
    }

    async fn save_image(&self, id: &str, skip: &PresentLayers) -> Result<Archive<Error>, Error> {
        let context = OperationContext::image("save", id);
        let Some(image) = self.image_content(id).await? else { return Err(context.not_found()) };
        let mut left_out = match skip.lowest {
            0 => BTreeSet::new(),
            skip_layers => {
                let paths = self.layer_paths(&image).await?;
                omitted_paths(&image.layers, &paths, skip_layers)
            }
        };
        left_out.extend(skip.blobs.iter().cloned());

        let source = match self.pushed_archive(&image.id, &left_out).await? {
            Some(partial) => stream::iter([Ok(partial.into())]).boxed(),
            None => self.export(&image.id).await?,
        };
        Ok(archive::for_transfer(source, left_out, move |why| context.other(why)))
    }

    async fn load_image(&self, archive: Archive<io::Error>) -> Result<String, Error> {
        let context = OperationContext::engine("load an image");
        let api = self.connection.api().await?;
        // The next release builds on this image, and would have to ask the engine for its paths.
        let (archive, paths) = if self.keeps_blobs().await? {
            let (archive, paths) = archive::with_layers(archive);
            (archive, Some(paths))
        } else {
            (archive, None)
        };

        let passed = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&passed);
        let counted = archive.inspect(move |_| {
            counter.fetch_add(1, Relaxed);
        });
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let mut responses = Box::pin(api.docker.import_image_stream(options, counted, None));
        // Unpacking a large layer reports no progress until it is done.
        let timeout = self.connection.limits.pull_stall * UNPACK_TIMEOUT_FACTOR;
        let (mut loaded, mut unpack_error, mut before) = (None, None, 0);
        loop {
            match tokio::time::timeout(timeout, responses.next()).await {
                Err(_) if passed.load(Relaxed) == before => return Err(context.timeout(timeout)),
                Err(_) => before = passed.load(Relaxed),
                Ok(Some(Ok(answer))) => {
                    loaded = answer.stream.as_deref().and_then(loaded_image).or(loaded);
                    // The containerd store reports a missing blob only as a line of progress.
                    unpack_error = answer
                        .stream
                        .filter(|it| it.starts_with("Error unpacking"))
                        .or(unpack_error);
                }
                Ok(Some(Err(error))) => {
                    if is_connection_error(&error) {
                        self.connection.invalidate(&api);
                    }
                    return Err(self.classify(&context, error));
                }
                Ok(None) => break,
            }
        }
        let loaded =
            loaded.ok_or_else(|| context.other("the response does not name the loaded image"))?;
        let found = self.image_content(&loaded).await?;
        let id =
            found.ok_or_else(|| context.other(format!("`{loaded}` not found after loading")))?.id;
        if let Some(why) = unpack_error {
            self.remove_image_unless_used(&Image { id, ..Image::default() }).await?;
            return Err(context.other(why.trim().to_owned()));
        }

        if let Some(paths) = OptionFuture::from(paths).await.flatten()
            && paths.iter().all(|it| it.starts_with("blobs/"))
        {
            cache_put(&self.layer_cache.paths, &id, &paths);
        }
        Ok(id)
    }

    async fn tag_image(&self, id: &str, reference: &str) -> Result<(), Error> {
        let context = OperationContext::image("tag", reference);
        if !is_image_reference(id) || !is_image_reference(reference) || reference.contains('@') {
            return Err(context.refused("invalid image reference"));
        }
        let parsed = ImageReference::parse(reference);
        let options =
            TagImageOptionsBuilder::new().repo(parsed.repository).tag(parsed.version).build();
        self.connection
            .call(&context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move { api.docker.tag_image(id, Some(options)).await }
            })
            .await
    }

    async fn remove_unused_image(&self, image: &Image) -> Result<bool, Error> {
        self.remove_image_unless_used(image).await
    }

    async fn disk_space(&self) -> Option<DiskSpace> {
        self.measure_disk().await
    }
}

impl DockerEngine {
    /// Returns the ids of images, newest first: of equally close images, the newest is most likely
    /// from the same builder. The containerd store is slow to list its images, so it is asked once.
    /// If that leaves an image out, a layer may travel without need.
    async fn newest_images(&self, keeps_blobs: bool) -> Result<Vec<String>, Error> {
        if let Some(known) = self.layer_cache.known_images().filter(|_| keeps_blobs) {
            return Ok(known);
        }
        let mut images = self.list_images().await?;
        images.sort_by_key(|it| std::cmp::Reverse(it.created_at));
        let ids: Vec<_> = images.into_iter().map(|image| image.id).collect();
        self.layer_cache.set_known_images(ids.clone());
        Ok(ids)
    }

    /// Returns whether the engine uses the containerd image store, which keeps registry blobs.
    async fn keeps_blobs(&self) -> Result<bool, Error> {
        let context = OperationContext::engine("get system information");
        let limit = self.connection.limits.read;
        let info =
            self.connection.call(&context, limit, |api| async move { api.docker.info().await });
        let status = info.await?.driver_status.unwrap_or_default();
        Ok(status.iter().flatten().any(|it| it.starts_with("io.containerd.snapshotter")))
    }

    async fn export(&self, id: &str) -> Result<Archive<Error>, Error> {
        let context = OperationContext::image("save", id);
        let (api, id) = (self.connection.api().await?, id.to_owned());
        let endpoint = self.connection.endpoint.clone();
        let chunks = api.docker.export_image(&id, None::<ExportImageOptions>);
        let classified =
            chunks.map(move |chunk| chunk.map_err(|e| super::classify(&endpoint, &context, e)));
        Ok(classified.boxed())
    }

    /// Returns the paths of an image's layers in its archive, in layer order.
    async fn layer_paths(&self, image: &ImageContent) -> Result<Vec<String>, Error> {
        if let Some(known) = cache_get(&self.layer_cache.paths, &image.id) {
            return Ok(known);
        }
        let by_digest = self.connection.api().await?.version >= ApiVersion::ARCHIVE_OF_BLOBS;
        let paths = if by_digest && !self.keeps_blobs().await? {
            image.layers.iter().map(|it| blob_path(it)).collect()
        } else if let Some(paths) = self.pushed_layer_paths(&image.id).await? {
            paths
        } else {
            // The paths are opaque and the manifest comes last, so read the whole archive.
            archive::layers(self.export(&image.id).await?).await
        };
        cache_put(&self.layer_cache.paths, &image.id, &paths);
        Ok(paths)
    }
}

/// Returns the configuration of an image in a form that is equal on all engines, which differ in the
/// empty fields that they show.
fn configuration(config: &bollard::models::ImageConfig) -> String {
    let empty = [json!(null), json!(""), json!(false), json!([]), json!({})];
    let mut config = json!(config);
    if let Some(fields) = config.as_object_mut() {
        fields.retain(|_, value| !empty.contains(value));
    }
    for set in ["ExposedPorts", "Volumes"] {
        if let Some(items) = config.get_mut(set).and_then(|it| it.as_array_mut()) {
            items.sort_by_key(ToString::to_string);
        }
    }
    config.sort_all_objects();
    config.to_string()
}

/// Returns the archive paths to omit when skipping the lowest `skip_layers` layers. A layer that also
/// appears higher up is kept.
fn omitted_paths(layers: &[String], paths: &[String], skip_layers: usize) -> BTreeSet<String> {
    if layers.len() != paths.len() {
        return BTreeSet::new();
    }
    let (below, above) = layers.split_at(skip_layers.min(layers.len()));
    let unused = |(layer, _): &(&String, &String)| !above.contains(layer);
    below.iter().zip(paths).filter(unused).map(|(_, path)| path.clone()).collect()
}

/// Extracts the image from `Loaded image ID: sha256:...` or `Loaded image: web:dev`.
fn loaded_image(line: &str) -> Option<String> {
    let (_, image) = line.trim().strip_prefix("Loaded image")?.split_once(": ")?;
    Some(image.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|it| (*it).to_owned()).collect()
    }

    #[test]
    fn a_layer_used_twice_is_skipped_only_if_no_use_needs_it() {
        let (layers, places) = (texts(&["a", "e", "b", "e"]), texts(&["1", "2", "3", "4"]));
        let out =
            |without| omitted_paths(&layers, &places, without).into_iter().collect::<Vec<_>>();
        assert_eq!(out(2), ["1"]);
        assert_eq!(out(4), ["1", "2", "3", "4"]);
        assert!(omitted_paths(&layers, &places[1..], 2).is_empty(), "an archive of another kind");
    }

    #[test]
    fn the_engine_reports_what_it_loaded() {
        assert_eq!(loaded_image("Loaded image ID: sha256:ab\n").as_deref(), Some("sha256:ab"));
        assert_eq!(loaded_image("Loaded image: web:dev\n").as_deref(), Some("web:dev"));
        assert_eq!(loaded_image("Loading layer"), None);
    }
}
