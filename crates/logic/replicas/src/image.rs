//! Image pinning: a replica runs the image digest of its generation, even if the tag has moved
//! since.

use std::collections::BTreeMap;

use smr_model::{EngineSpec, ImageState, ReplicaKey, spec::PullPolicy};
use smr_reconcile::Rendered;

use crate::{Records, node_state::NodeState, replica_entry::ReplicaEntry};

/// Pins images to their known digests and returns whether any was pinned. A pinned image that is
/// already present is not pulled again.
pub(crate) fn pin(rendered: &mut Rendered, digests: &BTreeMap<String, String>) -> bool {
    let pin = |spec: &mut EngineSpec, pull: &mut PullPolicy| {
        let Some(digest) = digests.get(&spec.image) else { return false };
        spec.image = format!("{}@{digest}", spec.image);
        if *pull == PullPolicy::Always {
            *pull = PullPolicy::IfNotPresent;
        }
        true
    };
    let main = pin(&mut rendered.main, &mut rendered.pull);
    let init = rendered.init.as_mut().is_some_and(|init| pin(init, &mut rendered.init_pull));
    main || init
}

/// Returns the digest part of `repository@sha256:...`.
fn digest(reference: &str) -> Option<&str> {
    reference.split_once('@').map(|(_, digest)| digest)
}

impl<R: Records> NodeState<R> {
    /// Resets the backoff of all failed pulls after registry credentials changed. Returns the
    /// affected replicas.
    pub(crate) fn retry_failed_pulls(&mut self) -> Vec<ReplicaKey> {
        let failed = |entry: &ReplicaEntry| entry.replica.status.image_state == ImageState::Failed;
        let entries = self.entries.iter_mut().filter(|(_, entry)| failed(entry));
        let keys = entries.map(|(key, entry)| {
            entry.replica.reset_backoff();
            key.clone()
        });
        keys.collect()
    }
}

impl ReplicaEntry {
    /// Sets the digests of a container's image and returns whether they changed.
    pub(crate) fn set_image(&mut self, container: &str, digests: Vec<String>) -> bool {
        let containers = [&self.replica.main, &self.replica.init, &self.replica.previous];
        let ids: Vec<&str> =
            containers.into_iter().flatten().map(|observed| observed.id.as_str()).collect();
        self.images.retain(|id, _| id == container || ids.contains(&id.as_str()));
        self.images.insert(container.to_owned(), digests.clone()) != Some(digests)
    }

    /// Adopts a container that was created before its image was pinned, if it runs the pinned
    /// image.
    pub(crate) fn adopt_unpinned(&mut self) {
        let Some(rendering) = &self.rendering else { return };
        let (Ok(target), Some(unpinned)) = (&rendering.target, &rendering.unpinned_hash) else {
            return;
        };
        let wanted = digest(&target.rendered.main.image);
        for observed in [&mut self.replica.main, &mut self.replica.previous].into_iter().flatten() {
            let images = self.images.get(&observed.id);
            // Keep the container while its image is unknown.
            let has_digest =
                images.is_none_or(|images| images.iter().any(|it| digest(it) == wanted));
            if observed.spec_hash == *unpinned && (has_digest || wanted.is_none()) {
                observed.spec_hash.clone_from(&target.main_hash);
            }
        }
    }

    /// Stores the image reference and its digest in separate status fields.
    pub(crate) fn update_image(&mut self) {
        let target = self.rendering.as_ref().and_then(|it| {
            let target = it.target.as_ref().ok()?;
            it.unpinned_hash.is_some().then_some(target)
        });
        let status = &mut self.replica.status;
        if target.is_some()
            && let Some((image, _)) = status.image.split_once('@')
        {
            status.image = image.to_owned();
        }
        let main = self.replica.main.as_ref();
        let pinned = target.filter(|it| main.is_some_and(|main| main.spec_hash == it.main_hash));
        let pinned = pinned.and_then(|it| digest(&it.rendered.main.image));
        let images = main.and_then(|main| self.images.get(&main.id));
        let found = pinned.or_else(|| digest(images?.first()?));
        status.image_digest = found.unwrap_or_default().to_owned();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use jiff::Timestamp;
    use smr_model::{EngineState, ReplicaKey, ReplicaStatus};
    use smr_reconcile::{ObservedContainer, RenderedTarget};

    use super::*;
    use crate::replica_entry::Rendering;

    fn rendered() -> Rendered {
        let main = EngineSpec { image: "r.io/app:1".to_owned(), ..EngineSpec::default() };
        Rendered {
            main,
            docker_name: String::new(),
            init: None,
            auth: None,
            init_auth: None,
            pull: PullPolicy::Always,
            init_pull: PullPolicy::Always,
            readiness: Vec::new(),
            liveness: Vec::new(),
            restart: smr_model::spec::RestartPolicy::Always,
            restart_attempts: None,
            restart_window: None,
            restart_delay: None,
            complete_on_success: false,
            is_scheduled: false,
            is_skipped: false,
            min_uptime: std::time::Duration::ZERO,
            member_set: String::new(),
            primary: None,
            stop_timeout: std::time::Duration::ZERO,
            ports: Vec::new(),
            route_ports: std::collections::BTreeMap::new(),
            exposure: None,
            needs: std::collections::BTreeSet::new(),
            volumes: Vec::new(),
            mask: smr_model::Mask::default(),
        }
    }

    /// Returns a replica whose container was created unpinned and whose image has these digests.
    fn slot(images: Option<&[&str]>) -> ReplicaEntry {
        let now = Timestamp::UNIX_EPOCH;
        let mut slot =
            ReplicaEntry::new(ReplicaStatus::new(ReplicaKey::new("g", "n", 1), "n1", 1, now));
        let mut rendered = rendered();
        let digests = BTreeMap::from([("r.io/app:1".to_owned(), "sha256:new".to_owned())]);
        assert!(pin(&mut rendered, &digests));
        slot.replica.status.image.clone_from(&rendered.main.image);
        let (main_hash, init_hash) = ("with".to_owned(), String::new());
        slot.rendering = Some(Rendering {
            uid: String::new(),
            generation: 1,
            used: std::collections::BTreeSet::new(),
            target: Ok(Arc::new(RenderedTarget { rendered, main_hash, init_hash })),
            unpinned_hash: Some("without".to_owned()),
        });
        slot.replica.main = Some(ObservedContainer {
            id: "c".to_owned(),
            state: EngineState::Running,
            exit_code: None,
            oom_killed: false,
            started_at: None,
            finished_at: None,
            spec_hash: "without".to_owned(),
            mounts: Vec::new(),
            details: Box::default(),
        });
        if let Some(images) = images {
            assert!(slot.set_image("c", images.iter().map(|it| (*it).to_owned()).collect()));
        }
        slot.adopt_unpinned();
        slot.update_image();
        slot
    }

    fn hash(slot: &ReplicaEntry) -> &str {
        &slot.replica.main.as_ref().unwrap().spec_hash
    }

    #[test]
    fn a_container_that_already_runs_the_image_matches() {
        let same = slot(Some(&["r.io/app@sha256:new"]));
        assert_eq!(hash(&same), "with");
        assert_eq!(same.replica.status.image, "r.io/app:1");
        assert_eq!(same.replica.status.image_digest, "sha256:new");
        let other = slot(Some(&["r.io/app@sha256:old"]));
        assert_eq!(hash(&other), "without");
        assert_eq!(other.replica.status.image_digest, "sha256:old");
        assert_eq!(hash(&slot(None)), "with", "nobody knows what it runs: it stays");
    }

    #[test]
    fn images_without_a_digest_stay_as_they_are() {
        let mut plain = rendered();
        assert!(!pin(&mut plain, &BTreeMap::new()));
        assert!(plain == rendered());
    }
}
