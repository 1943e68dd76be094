//! Asks all engines which images they have.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{Method, StatusCode};
use serde_json::Value;
use smr_docker_spec::{
    ApiVersion, Query,
    images::{Catalog, EngineImage, Image, TaggedImage, check_reference, familiar_name, is_tag},
};
use smr_model::Health;
use tokio::time::{Instant, timeout_at};

use crate::{call::Call, reply::Failure};

/// How long to wait for a node that is unresponsive but not yet known to be down.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// Once a lookup has its result, how long it waits for other nodes to report the image too.
const GRACE: Duration = Duration::from_millis(3);

/// An image that at least one node has.
#[derive(Debug, Clone)]
pub(crate) struct ClusterImage {
    /// The reference to use in a definition: the requested name, or the full id if the image was
    /// requested by id.
    pub(crate) reference: String,
    /// The nodes that have the image. Slow nodes may be missing.
    pub(crate) nodes: Vec<u64>,
    /// The image's `Config`.
    pub(crate) config: Value,
}

impl Call {
    /// Finds an image by tag, digest or id.
    pub(crate) async fn find_image(
        &self,
        reference: &str,
    ) -> Result<Option<ClusterImage>, Failure> {
        check_reference(reference)?;
        let mut name = reference.to_owned();
        // Listing all images is slow, so first try a single inspect request per node.
        if is_tag(reference) {
            self.api.catch_up().await;
            let recorded =
                self.control().images().tagged_image(reference)?.map(|record| record.digest);
            let found = self.inspect_everywhere(recorded.as_deref().unwrap_or(reference)).await?;
            let nodes = found.iter().map(|image| image.node).collect();
            match found.into_iter().min_by_key(EngineImage::rank) {
                Some(mut image) => {
                    let config = image.json["Config"].take();
                    return Ok(Some(ClusterImage { reference: name, nodes, config }));
                }
                None if recorded.is_none() => return Ok(None),
                None => {}
            }
        }
        let catalog = self.catalog(!is_tag(reference)).await?;
        let Some(image) = catalog.find(reference)? else { return Ok(None) };
        if !reference.contains('@') && catalog.tagged(reference).is_none() {
            name.clone_from(&image.id);
        }
        let config = self.ask_holder(&catalog, image, "json", None).await?["Config"].take();
        let nodes = image.nodes.iter().copied().collect();
        Ok(Some(ClusterImage { reference: name, nodes, config }))
    }

    /// Returns all nodes that have an image. Unlike [`find_image`](Self::find_image), it waits for
    /// slow nodes.
    pub(crate) async fn nodes_with_image(&self, reference: &str) -> Result<Vec<u64>, Failure> {
        let catalog = self.catalog(false).await?;
        Ok(catalog.find(reference)?.into_iter().flat_map(|image| &image.nodes).copied().collect())
    }

    /// Inspects a tag or an id on all nodes, until no outstanding answer can change the result.
    async fn inspect_everywhere(&self, name: &str) -> Result<Vec<EngineImage>, Failure> {
        let mut waiting = self.live_nodes()?;
        let target = &format!("/images/{name}/json");
        let ask =
            |node| async move { (node, self.engine_json(node, Method::GET, target, None).await) };
        let mut answers: FuturesUnordered<_> = waiting.iter().copied().map(ask).collect();
        let mut deadline = Instant::now() + NODE_TIMEOUT;
        let (mut found, mut is_answered) = (Vec::new(), false);
        while let Ok(Some((node, answer))) = timeout_at(deadline, answers.next()).await {
            waiting.retain(|other| *other != node);
            match answer {
                Ok(json) => found.push(EngineImage::new(node, json)),
                Err(error) if error.status == StatusCode::BAD_REQUEST => return Err(error),
                Err(error) => is_answered |= error.status == StatusCode::NOT_FOUND,
            }
            let decides = |image: &EngineImage| {
                image.id == name || waiting.iter().all(|other| image.rank() < (false, *other))
            };
            if found.iter().any(decides) {
                deadline = deadline.min(Instant::now() + GRACE);
            }
        }
        if found.is_empty() && !is_answered { Err(no_engine()) } else { Ok(found) }
    }

    /// Returns the members that are not known to be down. This node is always among them.
    pub(super) fn live_nodes(&self) -> Result<Vec<u64>, Failure> {
        let (health, own) = (self.control().nodes().node_health()?, self.control().node_id());
        let is_live = |id: &u64| health.get(id).is_none_or(|it| it.state != Health::Down);
        let others = self.control().nodes().members()?.into_iter().map(|member| member.id);
        Ok(std::iter::once(own).chain(others.filter(|id| *id != own).filter(is_live)).collect())
    }

    /// Sends a GET request to every live engine, and returns the answers that arrive in time.
    pub(super) async fn ask_all(&self, target: &str) -> Result<BTreeMap<u64, Value>, Failure> {
        let ask =
            |node| async move { (node, self.engine_json(node, Method::GET, target, None).await) };
        let mut answers: FuturesUnordered<_> = self.live_nodes()?.into_iter().map(ask).collect();
        let (deadline, mut found) = (Instant::now() + NODE_TIMEOUT, BTreeMap::new());
        while let Ok(Some((node, answer))) = timeout_at(deadline, answers.next()).await {
            match answer {
                Ok(json) => drop(found.insert(node, json)),
                Err(error) => {
                    tracing::debug!(node, error = error.message, "an engine did not answer")
                }
            }
        }
        if found.is_empty() { Err(no_engine()) } else { Ok(found) }
    }

    /// Returns the images of all nodes. `all` includes the intermediate images of builds.
    pub(super) async fn catalog(&self, all: bool) -> Result<Catalog, Failure> {
        self.api.catch_up().await;
        // A tag is recorded after its image exists, so the records are read first.
        let records = self.control().images().tagged_images()?.into_values().map(|it| {
            (
                familiar_name(&it.image),
                TaggedImage { id: it.digest, registry_digest: it.registry_digest },
            )
        });
        let mut found = Vec::new();
        let (all, manifests) = (u8::from(all), u8::from(self.query.flag("manifests")));
        for (node, list) in
            self.ask_all(&format!("/images/json?all={all}&manifests={manifests}")).await?
        {
            let Value::Array(list) = list else { continue };
            found.extend(list.into_iter().map(|json| EngineImage::new(node, json)));
        }
        Ok(Catalog::new(found, &records.collect()))
    }

    /// Fetches an image's `json` or `history` endpoint from the first engine that responds. With
    /// `platform_since`, the client's `platform` is passed on to engines of at least that version.
    pub(super) async fn ask_holder(
        &self,
        catalog: &Catalog,
        image: &Image,
        what: &str,
        platform_since: Option<ApiVersion>,
    ) -> Result<Value, Failure> {
        let mut failure = no_engine();
        for holder in catalog.describers(image) {
            let answer = async {
                let mut query = Query::default();
                if let Some(since) = platform_since {
                    query = self.engine_options(holder.node, &["platform"], since).await?;
                }
                query.push("manifests", self.query.flag("manifests").to_string());
                let target = format!("/images/{}/{what}?{query}", holder.id);
                let mut json = self.engine_json(holder.node, Method::GET, &target, None).await?;
                holder.hide_foreign_manifests(image, &mut json);
                Ok::<_, Failure>(json)
            };
            match tokio::time::timeout(NODE_TIMEOUT, answer).await {
                Ok(Ok(json)) => return Ok(json),
                Ok(Err(error)) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}

fn no_engine() -> Failure {
    let message = "no engine answered in time; `smrctl node ls` shows the status of the nodes";
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
}
