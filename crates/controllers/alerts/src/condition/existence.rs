//! Decides whether the subject of an alert still exists. One that does not resolves as "removed".

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_model::{ProblemSubject, ReplicaState};
use smr_wire::UserList;

use super::ClusterView;

impl ClusterView {
    /// Returns those of `subjects` that no longer exist.
    pub(super) fn removed(
        &self,
        subjects: &BTreeSet<ProblemSubject>,
        now: Timestamp,
    ) -> BTreeSet<ProblemSubject> {
        if subjects.is_empty() {
            return BTreeSet::new();
        }
        let replicas = self.replicas.iter().filter(|it| it.state != ReplicaState::Delete);
        let replicas: BTreeSet<_> = replicas.map(|it| &it.key).collect();
        let services: BTreeSet<_> = replicas.iter().map(|key| key.service()).collect();
        let users = UserList::new(&self.certificates, now).items;

        let exists = |subject: &ProblemSubject| match subject {
            ProblemSubject::Replica(replica) => replicas.contains(replica),
            ProblemSubject::Site(service) => services.contains(service),
            ProblemSubject::Primary(set) => self
                .replicas
                .iter()
                .any(|it| it.key.group == set.group && it.member_set == set.name),
            // A rollout's record is also deleted when it has nothing left to do, so it counts as
            // existing while its replicas do.
            ProblemSubject::Rollout(service) => {
                services.contains(service) || self.rollout_of(service).is_some()
            }
            ProblemSubject::Repository(key) => self.gitops.iter().any(|it| it.key == *key),
            ProblemSubject::Job(key) => self.jobs.iter().any(|it| it.key == *key),
            ProblemSubject::RouteCertificate(host) => self.routes.contains_key(host),
            ProblemSubject::User(name) => users.iter().any(|it| it.name == *name),

            ProblemSubject::ControlPort(node)
            | ProblemSubject::Certificate(node)
            | ProblemSubject::Connection(node)
            | ProblemSubject::Disk(node)
            | ProblemSubject::Host(node)
            | ProblemSubject::Join(node)
            | ProblemSubject::Lag(node)
            | ProblemSubject::Link(node)
            | ProblemSubject::Node(node)
            | ProblemSubject::Port(node)
            | ProblemSubject::Store(node) => self.nodes.iter().any(|it| it.status.name == *node),

            // These cannot be removed, or have no record that would tell a removal from a repair.
            ProblemSubject::AddressHook
            | ProblemSubject::Authority
            | ProblemSubject::Cluster
            | ProblemSubject::Data { .. }
            | ProblemSubject::Guard(_)
            | ProblemSubject::Image(_)
            | ProblemSubject::OpenedPorts(_)
            | ProblemSubject::Receiver(_)
            | ProblemSubject::Release(_)
            | ProblemSubject::ExposedAuthority
            | ProblemSubject::Trust(_)
            | ProblemSubject::Unsafe(_)
            | ProblemSubject::Other(_) => true,
        };
        subjects.iter().filter(|subject| !exists(subject)).cloned().collect()
    }
}
