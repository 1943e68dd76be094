//! `docker rmi` and `docker image prune`, on all nodes.

use std::collections::HashSet;

use futures_util::future::join_all;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use smr_control::RelayBody;
use smr_docker_spec::{
    identity::{docker_id, short_id},
    images::{EngineRemoval, ImageUse, Removal, check_reference, familiar_name, is_tag},
};
use smr_model::{EngineState, Spec};

use super::no_such_image;
use crate::{
    call::Call,
    reply::{Failure, Reply, json},
};

pub(super) async fn remove(call: Call, _: RelayBody) -> Reply {
    let (name, force) = (&call.name, call.query.flag("force"));
    check_reference(name)?;
    // Image usage and tag records must not be read from a stale copy.
    call.control().strict_barrier().await?;
    if is_tag(name) && !force {
        call.check_tag_is_unused(name).await?;
    }
    let catalog = call.catalog(!is_tag(name)).await?;
    let removal = match catalog.find(name)? {
        Some(image) => catalog
            .removal(name, image, force, &call.image_uses().await?)
            .map_err(Failure::conflict)?,
        // The nodes that had the image are gone, but the record remains.
        None if is_tag(name) && call.control().images().tagged_image(name)?.is_some() => {
            Removal { untagged: vec![familiar_name(name)], ..Removal::default() }
        }
        None => return Err(no_such_image(name)),
    };
    call.carry_out(&removal, force).await?;
    Ok(json(StatusCode::OK, &Value::Array(report(&removal))))
}

pub(super) async fn prune(call: Call, _: RelayBody) -> Reply {
    call.control().strict_barrier().await?;
    let (catalog, mut uses) = (call.catalog(false).await?, call.image_uses().await?);
    let containers = call.ask_all("/containers/json?all=1").await?;
    let on_engines = containers.values().filter_map(Value::as_array).flatten();
    let ids: HashSet<&str> =
        on_engines.filter_map(|container| container["ImageID"].as_str()).collect();
    uses.extend(ids.into_iter().map(|id| ImageUse {
        image: id.to_owned(),
        user: String::new(),
        is_running: false,
    }));
    // Keep previous images for `smrctl rollout undo`. An image that was pushed directly to the
    // cluster cannot be pulled from a registry again.
    for object in call.control().objects().snapshot().await?.objects {
        if !matches!(object.definition.spec, Spec::Containers(..))
            || docker_id(&object.definition).is_some()
        {
            continue;
        }
        for generation in call.control().objects().history(&object.key()).await? {
            let images = generation.inputs.images.clone().into_values();
            let images = images.chain(recorded_digests(generation.inputs));
            uses.extend(images.map(|image| ImageUse {
                image,
                user: String::new(),
                is_running: false,
            }));
        }
    }
    let (mut deleted, mut bytes) = (Vec::new(), 0);
    for removal in catalog.pruning(&call.query, &uses, jiff::Timestamp::now())? {
        // A node that did not list its containers may use the image.
        if !removal.engines.iter().all(|engine| containers.contains_key(&engine.node)) {
            continue;
        }
        match call.carry_out(&removal, false).await {
            Ok(()) => {
                deleted.extend(report(&removal));
                bytes += removal.bytes;
            }
            // Another image is built on it, or a container was created in the meantime.
            Err(error) if error.status == StatusCode::CONFLICT => {}
            Err(error) => return Err(error),
        }
    }
    let deleted = Some(deleted).filter(|it| !it.is_empty());
    Ok(json(StatusCode::OK, &json!({"ImagesDeleted": deleted, "SpaceReclaimed": bytes})))
}

/// Returns the digests and ids of the images that a generation has recorded for its tags.
fn recorded_digests(inputs: smr_control::GenerationInputs) -> impl Iterator<Item = String> {
    let images = inputs.recorded.0.into_values().flat_map(|it| it.0);
    images.flat_map(|it| [it.digest, it.id]).filter(|it| !it.is_empty())
}

fn report(removal: &Removal) -> Vec<Value> {
    let untagged = removal.untagged.iter().map(|tag| json!({ "Untagged": tag }));
    untagged.chain(removal.deleted.iter().map(|id| json!({ "Deleted": id }))).collect()
}

impl Call {
    /// Refuses to remove a tag that a YAML object refers to, even if the image has another tag.
    /// Otherwise, the object would resolve the tag in a registry next time.
    async fn check_tag_is_unused(&self, tag: &str) -> Result<(), Failure> {
        let tag = familiar_name(tag);
        for object in self.control().objects().snapshot().await?.objects {
            let Spec::Containers(spec, init) = &object.definition.spec else { continue };
            let mut names =
                init.iter().map(|it| it.image_reference()).chain([spec.image_reference()]);
            if docker_id(&object.definition).is_none() && names.any(|it| familiar_name(&it) == tag)
            {
                return Err(Failure::conflict(format!(
                    "conflict: unable to remove repository reference \"{tag}\" (must force) - `{}` is using its referenced image",
                    object.key()
                )));
            }
        }
        Ok(())
    }

    /// Returns the images that the cluster's containers run or that its objects would start.
    async fn image_uses(&self) -> Result<Vec<ImageUse>, Failure> {
        let (mut uses, mut created) = (Vec::new(), HashSet::new());
        for container in self.api.containers().await? {
            let status = &container.status;
            let is_running = status.engine_state == Some(EngineState::Running);
            for image in [&status.image_digest, &status.container.image_id] {
                if !image.is_empty() {
                    let user = format!("container {}", short_id(&container.id));
                    uses.push(ImageUse { image: image.clone(), user, is_running });
                    created.insert(container.object.key());
                }
            }
        }
        for object in self.control().objects().snapshot().await?.objects {
            let Spec::Containers(spec, init) = &object.definition.spec else { continue };
            let user = match docker_id(&object.definition) {
                // Already counted by image id. The tag may point to another image by now.
                Some(_) if created.contains(&object.key()) => continue,
                Some(id) => format!("container {}", short_id(id)),
                None => format!("`{}`", object.key()),
            };
            let entry =
                self.control().objects().object_at(&object.key(), object.generation).await?;
            let recorded = entry.into_iter().flat_map(|it| recorded_digests(it.inputs));
            uses.extend(recorded.map(|image| ImageUse {
                image,
                user: user.clone(),
                is_running: false,
            }));
            for name in init.iter().map(|it| it.image_reference()).chain([spec.image_reference()]) {
                let image = match (object.inputs.images.get(&name), name.split_once('@')) {
                    (Some(pinned), _) => pinned.clone(),
                    (None, Some((_, digest))) => digest.to_owned(),
                    (None, None) if is_tag(&name) => familiar_name(&name),
                    (None, None) => name,
                };
                uses.push(ImageUse { image, user: user.clone(), is_running: false });
            }
        }
        Ok(uses)
    }

    /// Removes the image or its tags on the engines, then deletes the tag records. If an engine
    /// refuses, the records are kept.
    async fn carry_out(&self, removal: &Removal, force: bool) -> Result<(), Failure> {
        let results = join_all(removal.engines.iter().map(|engine| async move {
            self.remove_on(engine, force).await.map_err(|Failure { status, message }| {
                Failure::new(
                    status,
                    format!("{message} (on node `{}`)", self.member_name(engine.node)),
                )
            })
        }));
        results.await.into_iter().collect::<Result<(), _>>()?;
        for tag in &removal.untagged {
            if self.control().images().tagged_image(tag)?.is_some() {
                self.control().images().forget_pushed_image(tag).await?;
            }
        }
        Ok(())
    }

    async fn remove_on(&self, removal: &EngineRemoval, force: bool) -> Result<(), Failure> {
        let EngineRemoval { node, id, keep_as, names } = removal;
        if let Some(tag) = keep_as {
            self.tag_on(*node, id, tag).await?;
        }
        let noprune = self.query.flag("noprune");
        for name in names {
            let target = format!("/images/{name}?force={force}&noprune={noprune}");
            match self.engine_json(*node, Method::DELETE, &target, None).await {
                // An image disappears together with its last tag.
                Err(error) if error.status != StatusCode::NOT_FOUND => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
