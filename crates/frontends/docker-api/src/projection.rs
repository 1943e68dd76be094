//! The one place where a caller's role decides what a response shows.

use http::header;
use hyper::body::Body as _;
use serde_json::Value;
use smr_control::{Control, Disclosure, RelayBody};
use smr_docker_spec::{
    event::Event,
    show::{login_labels, mask_for_viewer},
};
use smr_model::{MASK, Spec, is_confidential_label};

use crate::{
    call::{Call, read_body},
    reply::{Failure, Reply, full},
};

/// What a caller sees of the cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Projection(Disclosure);

impl Call {
    pub(crate) fn projection(&self) -> Projection {
        Projection(Disclosure::for_role(self.actor.role))
    }
}

impl Projection {
    /// Returns whether the caller sees variables and commands. Streams must ask, because
    /// [`apply`](Self::apply) passes them on unchanged.
    pub(crate) fn shows_values(self) -> bool {
        self.0 != Disclosure::Viewer
    }

    /// Masks the commands and password hashes among the labels in an event.
    pub(crate) fn event(self, event: &Event) -> Event {
        let mut event = event.clone();
        for (name, value) in &mut event.attributes {
            if !self.shows_values() && is_confidential_label(name) {
                MASK.clone_into(value);
            }
        }
        event
    }

    /// Masks the JSON document in the response of any route.
    pub(crate) async fn apply(
        self,
        control: &Control,
        response: http::Response<RelayBody>,
    ) -> Reply {
        let is_json =
            response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
        let is_document = is_json && response.body().size_hint().exact().is_some_and(|it| it > 0);
        if self.shows_values() || !is_document {
            return Ok(response);
        }
        let (mut parts, body) = response.into_parts();
        let mut text = Vec::new();
        for document in serde_json::Deserializer::from_slice(&read_body(body, usize::MAX).await?)
            .into_iter::<Value>()
        {
            let mut document = document
                .map_err(|_| Failure::internal("the response is not JSON; this is a bug"))?;
            mask_for_viewer(&mut document);
            mask_translated_logins(control, &mut document).await?;
            text.extend(format!("{document}\n").into_bytes());
        }
        parts.headers.remove(header::CONTENT_LENGTH);
        Ok(http::Response::from_parts(parts, full(text)))
    }
}

/// Masks the labels with a password hash that an `httpauth` object has too, and so guards a route of the cluster.
async fn mask_translated_logins(control: &Control, document: &mut Value) -> Result<(), Failure> {
    let labels = login_labels(document);
    if labels.is_empty() {
        return Ok(());
    }

    let objects = control.objects().snapshot().await?.objects;
    let logins = objects.iter().filter_map(|object| match &object.definition.spec {
        Spec::Httpauth(login) => Some(login),
        _ => None,
    });
    let hashes: Vec<&str> = logins.flat_map(|it| it.hashed_users()).map(|(_, hash)| hash).collect();

    for label in labels {
        if label
            .as_str()
            .is_some_and(|text| hashes.iter().any(|it| !it.is_empty() && text.contains(it)))
        {
            *label = MASK.into();
        }
    }
    Ok(())
}
