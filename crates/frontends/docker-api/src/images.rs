//! Images of all nodes.
//!
//! Reads query every engine and merge the results. A write runs on one engine, and its new tags are
//! recorded in the keyspace before the response ends. New containers are pinned to the recorded
//! image, and their nodes fetch it.

mod build;
mod build_network;
mod find;
mod recent_pulls;
mod registry;
mod remove;
mod tags;
mod transfer;

use http::{Method, StatusCode};
pub(crate) use recent_pulls::RecentPulls;
use serde_json::Value;
use smr_control::RelayBody;
use smr_docker_spec::{
    ApiVersion, Query,
    images::{Catalog, Image, check_reference, familiar_name, is_tag},
};

use crate::{
    call::Call,
    reply::{Failure, Reply, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/images/json", Viewer, list),
    route!(GET "/images/{}/json", Viewer, inspect),
    route!(GET "/images/{}/history", Viewer, history),
    route!(POST "/images/create", Operator, registry::pull_or_import),
    route!(POST "/images/{}/push", Operator, registry::push),
    route!(GET "/distribution/{}/json", Operator, registry::distribution),
    route!(POST "/auth", Operator, registry::auth),
    route!(POST "/images/{}/tag", Operator, tags::tag),
    route!(POST "/commit", Operator, tags::commit),
    route!(DELETE "/images/{}", Operator, remove::remove),
    route!(POST "/images/prune", Operator, remove::prune),
    route!(GET "/images/get", Operator, transfer::save),
    route!(GET "/images/{}/get", Operator, transfer::save),
    route!(POST "/images/load", Operator, transfer::load),
    route!(POST "/build", Operator, build::build),
    route!(POST "/build/prune", Operator, build::prune),
    route!(POST "/build/cancel", Operator, build::cancel),
    route!(POST "/session", Operator, build::session),
    route!(POST "/grpc", Operator, build::grpc),
];

async fn list(call: Call, _: RelayBody) -> Reply {
    let catalog = call.catalog(call.query.flag("all")).await?;
    let nodes: Vec<_> =
        call.control().nodes().members()?.into_iter().map(|it| (it.id, it.name)).collect();
    let rows = catalog.list(&call.query, call.version, &nodes, jiff::Timestamp::now())?;
    Ok(json(StatusCode::OK, &Value::Array(rows)))
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    // `docker inspect` tries the next kind of object only after a 404.
    check_reference(&call.name).map_err(|_| no_such_image(&call.name))?;
    let (catalog, image) = call.named_image().await?;
    let found =
        call.ask_holder(&catalog, &image, "json", Some(ApiVersion::INSPECT_PLATFORM)).await?;
    Ok(json(StatusCode::OK, &catalog.inspection(&image, found)))
}

async fn history(call: Call, _: RelayBody) -> Reply {
    let (catalog, image) = call.named_image().await?;
    let steps =
        call.ask_holder(&catalog, &image, "history", Some(ApiVersion::ARCHIVE_PLATFORM)).await?;
    Ok(json(StatusCode::OK, &catalog.history(&image, steps)))
}

impl Call {
    /// Returns the catalog and the image that the request path refers to.
    async fn named_image(&self) -> Result<(Catalog, Image), Failure> {
        check_reference(&self.name)?;
        let catalog = self.catalog(!is_tag(&self.name)).await?;
        let image = catalog.find(&self.name)?.ok_or_else(|| no_such_image(&self.name))?.clone();
        Ok((catalog, image))
    }

    /// Returns those of the named parameters that the client has set. Fails if the engine of `node`
    /// is older than `since`, because it would ignore them.
    async fn engine_options(
        &self,
        node: u64,
        names: &[&str],
        since: ApiVersion,
    ) -> Result<Query, Failure> {
        let (mut options, mut last) = (Query::default(), None);
        for name in names.iter().filter(|name| self.query.flag(name)) {
            options.push(name, self.query.text(name));
            last = Some(name);
        }
        let Some(name) = last else { return Ok(options) };
        let version = self.engine_json(node, Method::GET, "/version", None).await?;
        let version = version["ApiVersion"].as_str().unwrap_or_default();
        if ApiVersion::parse(version).is_some_and(|it| it >= since) {
            return Ok(options);
        }
        Err(Failure::invalid(format!(
            "\"{name}\" requires API version {since}, but the engine of node `{}` has {version}; omit the option, or \
             upgrade Docker there",
            self.member_name(node)
        )))
    }

    fn member_name(&self, node: u64) -> String {
        let member = self.control().nodes().member(node).ok().flatten();
        member.map_or_else(|| node.to_string(), |member| member.name)
    }
}

fn no_such_image(reference: &str) -> Failure {
    let name = if is_tag(reference) { familiar_name(reference) } else { reference.to_owned() };
    Failure::not_found(format!("No such image: {name}"))
}
