//! Reads what [`smr_placement::survival`] needs.

use smr_keyspace::{COPIES, RELEASES};
use smr_model::Serving;
use smr_placement::SurvivalFacts;
use smr_wire::SurvivalList;

use crate::{Error, ReplicasHandle, now};

impl ReplicasHandle<'_> {
    /// Lists what would not survive the loss of a node.
    pub async fn survival(self) -> Result<SurvivalList, Error> {
        self.control.barrier().await?;
        // A single server has no such list, and the view below is one of all projects.
        if self.control.nodes().members()?.len() < 2 {
            let (revision, stale) = (self.control.revision(), self.control.is_stale());
            return Ok(SurvivalList { revision, stale, items: Vec::new() });
        }

        let view = self.cluster_view(now()).await?;
        let (_, statuses) = self.statuses().await?;
        let resting = statuses.into_iter().filter(|status| {
            matches!(status.serving_state(view.cluster.now), Serving::Stopped | Serving::Finished)
        });
        let resting = resting.map(|status| (status.key, status.node_id)).collect();

        let copies = self.control.scan(COPIES.query())?.kvs;
        let copies = COPIES.readable(&copies).map(|((_, node), copy, _)| (node, copy)).collect();
        let voters = self.control.nodes().consensus().voters;
        let compose_groups = self.control.keys(&RELEASES)?.into_iter().collect();

        // A large cluster would keep a thread from its other requests.
        let judging = tokio::task::spawn_blocking(move || {
            let definitions = view.objects.iter().map(|(key, it)| (key.service(), &it.definition));
            let items = smr_placement::survival(&SurvivalFacts {
                cluster: &view.cluster,
                definitions: definitions.collect(),
                compose_groups,
                resting,
                copies,
                voters,
            });
            (view.revision, items)
        });
        let (revision, items) = match judging.await {
            Ok(found) => found,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and is about to drop this task too.
            Err(_) => std::future::pending().await,
        };
        Ok(SurvivalList { revision, stale: self.control.is_stale(), items })
    }
}
