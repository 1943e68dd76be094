//! What a command calls the service that it changes: `shop/web` in a Compose project, and otherwise its key.

use smr_client::Client;
use smr_model::{ObjectKey, ReplicaKey, vocabulary};
use smr_wire::AppliedRelease;

/// The words for one service. They hold the newest release of its project, if it has one.
#[derive(Default)]
pub(crate) struct Words(Option<AppliedRelease>);

impl Words {
    /// The command has done its work by now, so a project that cannot be read only costs the words.
    pub(crate) async fn of(client: &Client, service: &ObjectKey) -> Self {
        let project = client.project(&service.group).await.unwrap_or_default();
        let own = project.releases.iter().any(|it| it.services.contains_key(&service.name));
        Self(
            project
                .releases
                .first()
                .filter(|_| own)
                .map(|it| AppliedRelease::new(&service.group, it)),
        )
    }

    /// Like [`of`](Self::of), for replicas of one service.
    pub(crate) async fn of_replicas(client: &Client, replicas: &[ReplicaKey]) -> Self {
        match replicas.first() {
            Some(first) => Self::of(client, &first.object()).await,
            None => Self::default(),
        }
    }

    pub(crate) fn release(&self) -> Option<&AppliedRelease> {
        self.0.as_ref()
    }

    pub(crate) fn service(&self, key: &ObjectKey) -> String {
        if self.0.is_some() { key.service().to_string() } else { key.to_string() }
    }

    pub(crate) fn replica(&self, key: &ReplicaKey) -> String {
        match self.0 {
            Some(_) => format!("{}/{}", key.group, vocabulary::replica(key)),
            None => key.to_string(),
        }
    }

    /// Translates a message of the cluster.
    pub(crate) fn message(&self, message: &str) -> String {
        crate::release_plan::reword(message, self.0.as_slice())
    }
}
