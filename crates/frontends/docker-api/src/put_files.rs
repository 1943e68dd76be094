//! `docker cp` into a container.
//!
//! Files that are copied between `create` and the first `start` are part of the container's
//! configuration. If its node is lost, the container must not start elsewhere without them. So
//! either the archive is stored and copied again after a move, or rescheduling is disabled.

use std::path::{Component, Path, PathBuf};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use serde_json::json;
use smr_control::{KeptArchive, MAX_KEPT_FILES_BYTES, RelayBody};
use smr_model::EngineState;

use crate::{
    call::Call,
    relay::Format,
    reply::{Failure, Reply},
    stream_end::body_from,
    streams::relay_to,
};

pub(crate) async fn put_files(call: Call, body: RelayBody) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    let status = &container.status;
    if !container.is_standalone() || status.engine_state != Some(EngineState::Created) {
        return relay_to(&call, &container, Format::Opaque, "archive", body).await;
    }
    let (mut chunks, mut bytes) = (body.into_data_stream().fuse(), Vec::new());
    let incomplete = |error| Failure::invalid(format!("incomplete body: {error}"));
    while bytes.len() <= MAX_KEPT_FILES_BYTES
        && let Some(chunk) = chunks.try_next().await.map_err(incomplete)?
    {
        bytes.extend_from_slice(&chunk);
    }
    let body = body_from(stream::iter([Ok(bytes.clone().into())]).chain(chunks).boxed());
    let response = relay_to(&call, &container, Format::Opaque, "archive", body).await?;

    let mounts: Vec<&str> =
        status.container.mounts.iter().map(|it| it.destination.as_str()).collect();
    // Copying files into a mount again would overwrite any later changes to them.
    let may_keep = !may_write_to(&mounts, call.query.text("path"), &bytes);
    let archive = KeptArchive { query: call.query.to_string(), bytes };
    if !(may_keep && call.control().replicas().keep_files(&container.object, &archive).await?) {
        let patch = json!({ "spec": { "reschedule": "never" } });
        call.control().objects().patch(&container.object.key(), &patch, false, &call.actor).await?;
    }
    Ok(response)
}

/// Returns whether unpacking the archive in `directory` may write to one of the mounts. A
/// compressed archive is not inspected, and is assumed to write to them.
fn may_write_to(mounts: &[&str], directory: &str, archive: &[u8]) -> bool {
    let is_mounted = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
        let Ok(name) = entry.and_then(|entry| Ok(entry.path()?.into_owned())) else { return true };
        let parts = || Path::new(directory).components().chain(name.components());
        let mut path = PathBuf::from("/");
        path.extend(parts().filter(|it| matches!(it, Component::Normal(_))));
        parts().any(|it| it == Component::ParentDir)
            || mounts.iter().any(|mount| path.starts_with(mount))
    };
    !mounts.is_empty()
        && tar::Archive::new(archive).entries().map_or(true, |mut it| it.any(is_mounted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_reaches_into_a_mount_is_recognized() {
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        archive.append_data(&mut header, "data/file", std::io::empty()).unwrap();
        let archive = archive.into_inner().unwrap();
        assert!(may_write_to(&["/data"], "/", &archive));
        assert!(may_write_to(&["/srv"], "srv/app", &archive));
        assert!(!may_write_to(&["/database", "/srv"], "/", &archive));
        assert!(may_write_to(&["/srv"], "/", b"\x1f\x8b compressed"));
        assert!(!may_write_to(&[], "/", b"\x1f\x8b compressed"));
    }
}
