//! In-memory images: references with ids and one layer each.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use smr_model::DiskSpace;

use super::{MemoryEngine, Operation, source};
use crate::{
    error::Error,
    image_store::{Archive, ImageContent, ImageStore, PresentLayers},
    types::Image,
};

#[async_trait]
impl ImageStore for MemoryEngine {
    async fn image_content(&self, reference: &str) -> Result<Option<ImageContent>, Error> {
        self.begin_call(Operation::ImagePresent, reference).await?;
        let world = self.world();
        let known = world.images.iter().any(|name| world.image_id(name) == reference);
        let id = if known {
            reference.to_owned()
        } else if world.images.contains(reference) {
            world.image_id(reference)
        } else {
            return Ok(None);
        };
        let arch = world.image_architectures.get(&id).cloned().unwrap_or_default();
        Ok(Some(ImageContent { layers: vec![id.clone()], id, arch, ..ImageContent::default() }))
    }

    async fn image(&self, reference: &str) -> Result<Option<Image>, Error> {
        self.begin_call(Operation::Images, reference).await?;
        let world = self.world();
        let is_named = |name: &&String| {
            let id = world.image_id(name);
            let digest = world.image_digests.get(&id).and_then(|it| it.split_once('@'));
            smr_model::full_image_name(name) == smr_model::full_image_name(reference)
                && !reference.contains('@')
                || *name == reference
                || id == reference
                || digest.is_some_and(|(_, digest)| reference.ends_with(digest))
        };
        let Some(id) = world.images.iter().find(is_named).map(|name| world.image_id(name)) else {
            return Ok(None);
        };

        let references = world.images.iter().filter(|name| world.image_id(name) == id);
        Ok(Some(Image {
            references: references.cloned().collect(),
            digests: Vec::from_iter(world.image_digests.get(&id).cloned()),
            id,
            ..Image::default()
        }))
    }

    async fn layers_present(&self, layers: &[String]) -> Result<PresentLayers, Error> {
        let Some(layer) = layers.first() else { return Ok(PresentLayers::default()) };
        Ok(PresentLayers {
            lowest: self.image_content(layer).await?.map_or(0, |_| 1),
            blobs: Vec::new(),
        })
    }

    async fn save_image(&self, id: &str, _: &PresentLayers) -> Result<Archive<Error>, Error> {
        self.begin_call(Operation::SaveImage, id).await?;
        match self.image_content(id).await? {
            Some(image) => Ok(stream::iter([Ok(Bytes::from(image.id))]).boxed()),
            None => Err(Error::NotFound { what: format!("image `{id}`"), source: None }),
        }
    }

    async fn load_image(&self, archive: Archive<io::Error>) -> Result<String, Error> {
        self.begin_call(Operation::LoadImage, "").await?;
        let chunks: Result<Vec<Bytes>, io::Error> = archive.try_collect().await;
        let failed =
            |why: &str| Error::Other { operation: "load an image".into(), source: source(why) };
        let bytes = chunks.map_err(|error| failed(&error.to_string()))?.concat();
        let id = String::from_utf8(bytes).map_err(|_| failed("not an archive"))?;
        let mut world = self.world();
        world.images.insert(id.clone());
        world.image_ids.insert(id.clone(), id.clone());
        Ok(id)
    }

    async fn tag_image(&self, id: &str, reference: &str) -> Result<(), Error> {
        let Some(image) = self.image_content(id).await? else {
            return Err(Error::NotFound { what: format!("image `{id}`"), source: None });
        };
        let mut world = self.world();
        world.images.insert(reference.to_owned());
        world.image_ids.insert(reference.to_owned(), image.id);
        Ok(())
    }

    async fn remove_unused_image(&self, image: &Image) -> Result<bool, Error> {
        let mut world = self.world();
        if world.containers.values().any(|it| it.container.image_id == image.id) {
            return Ok(false);
        }
        let others = world.images.iter().filter(|it| world.image_id(it) != image.id);
        let others = others.cloned().collect();
        world.images = others;
        Ok(true)
    }

    async fn disk_space(&self) -> Option<DiskSpace> {
        let world = self.world();
        let size = world.image_capacity?;
        let free = size.saturating_sub(world.images.len() as u64);
        Some(DiskSpace { size: size << 20, free: free << 20, ..DiskSpace::default() })
    }
}
