//! Serves requests from other nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use async_trait::async_trait;
use jiff::Timestamp;
use smr_agent::EngineStatus;
use smr_cluster_admin::{ControlExt as _, MemberFacts, Registration, RegistrationRefused};
use smr_control::{Control, Reflector};
use smr_keyspace::{CLUSTER_RECOVERED, INSTANCES, MEMBERS, REMOVED, REVOKED};
use smr_model::{ImageOffer, ImageQuery, ImageRequest, Member};
use smr_network::AppliedRevisions;
use smr_peer::{
    Caller, EnrolAnswer, EnrolRequest, ImageStream, Membership, Peers, Ping, Pong, ProbeResult,
    RegisterRequest, Run, Service, ServiceError,
};
use smr_pki::{MemberKeys, RevocationList};
use smr_runtime::OwnImages;
use smr_store::{Rpc, Store};
use smr_wire::CertificateRequest;
use smr_workers::{Dispatcher, Link};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    identity::Identity,
    transport::DeferredTransport,
    worker::{self, Restarts},
};

/// An in-memory copy of the membership, which is consulted for every message.
#[derive(Default)]
struct Roster {
    members: BTreeMap<u64, String>,
    /// The most recently registered run of each member.
    runs: BTreeMap<u64, Run>,
    removed: BTreeMap<u64, RemovedNode>,
    /// Whether the cluster was, or is about to be, restored or recovered from an older state. Nodes
    /// with a divergent history may then hold certificates from the same CA.
    is_recovered: bool,
}

/// The rejection sent to a former member.
struct RemovedNode {
    text: String,
    /// Whether the cluster was recovered without it after a disaster.
    dropped_by_recovery: bool,
}

impl Roster {
    /// Returns the membership status of a node whose certificate the cluster's CA signed.
    fn membership_of(&self, id: u64, run: Option<&Run>) -> Membership {
        if let Some(RemovedNode { text, dropped_by_recovery: is_outlived }) = self.removed.get(&id)
        {
            let text = text.clone();
            return if *is_outlived {
                Membership::Outlived(text)
            } else {
                Membership::Removed(text)
            };
        }
        if let (Some(run), Some(seen)) = (run, self.runs.get(&id))
            && (run.epoch < seen.epoch
                || (run.epoch == seen.epoch && run.instance != seen.instance))
        {
            let rejection = RegistrationRefused::Copy { id, mine: run.epoch, seen: seen.epoch };
            return Membership::Copy(rejection.to_string());
        }
        // Accept unknown nodes unless the cluster was recovered. A node that joined while this one
        // was offline may be the leader or need this node's vote, and only it can replicate its own
        // member record here. The same applies when this node has no state yet.
        if self.members.contains_key(&id) || self.members.is_empty() || !self.is_recovered {
            Membership::Member
        } else {
            Membership::Unknown
        }
    }
}

/// The roster, revocation list and address book, kept in sync with the local copy of the keyspace.
#[derive(Clone)]
pub(crate) struct MembershipCache {
    roster: Arc<RwLock<Roster>>,
    revoked: RevocationList,
    outgoing_keys: MemberKeys,
    incoming_keys: MemberKeys,
    /// The current run of this node.
    run: Run,
    peers: Peers,
    /// Whether this node is about to become the only member after a restore or recovery.
    is_alone: bool,
}

impl MembershipCache {
    pub(crate) fn new(peers: Peers, identity: &Identity, run: Run) -> Self {
        peers.set_revocation_list(identity.revoked.clone());
        Self {
            roster: Arc::default(),
            revoked: identity.revoked.clone(),
            outgoing_keys: identity.outgoing_keys.clone(),
            incoming_keys: identity.incoming_keys.clone(),
            run,
            peers,
            is_alone: identity.record.alone,
        }
    }

    /// Reloads everything from the local copy.
    pub(crate) fn refresh(&self, control: &Control) -> Result<(), smr_control::Error> {
        // Load revocations first: they need only keys, so a corrupt record cannot block them.
        control.admin().load_revocations(&self.revoked)?;
        let records = control.nodes().members()?;
        // Read instances after the records: an instance that is newer than its epoch rejects only
        // older runs.
        let mut runs = BTreeMap::new();
        for member in records.iter().filter(|member| member.epoch > 0) {
            let Some(kv) = control.raw_row(&INSTANCES.key(member.id))? else { continue };
            let instance = String::from_utf8_lossy(&kv.value).into_owned();
            runs.insert(member.id, Run { epoch: member.epoch, instance });
        }
        self.update_member_keys(control, &records, &runs)?;
        // A worker calls only managers, and answers only them.
        let is_known = |member: &Member| !(member.restricted && control.is_restricted_worker());
        let members: BTreeMap<u64, String> =
            records.into_iter().filter(is_known).map(|member| (member.id, member.peer)).collect();
        let found = control.scan(REMOVED.query())?;
        let recovered = control.raw_row(&CLUSTER_RECOVERED)?;
        let recovered_at: Option<Timestamp> =
            recovered.as_ref().and_then(|kv| std::str::from_utf8(&kv.value).ok()?.parse().ok());
        let removed = REMOVED.readable(&found.kvs).map(|(_, removed, _)| {
            let text = format!(
                "node `{}` (`{}`) was removed from the cluster by {} at {}; to join again as a new \
                 node, empty its data directory first",
                removed.id, removed.name, removed.by, removed.at
            );
            let is_outlived = recovered_at.is_some_and(|at| removed.at <= at);
            (removed.id, RemovedNode { text, dropped_by_recovery: is_outlived })
        });
        let removed = removed.collect();
        if !members.is_empty() {
            self.peers.set_members(members.clone());
        }
        let is_recovered = self.is_alone || recovered.is_some();
        *self.roster.write().unwrap_or_else(PoisonError::into_inner) =
            Roster { members, runs, removed, is_recovered };
        Ok(())
    }

    /// Updates the members that are accepted by key alone.
    ///
    /// A member that was offline during a CA rotation has an untrusted certificate and trusts no
    /// current one, so both sides use keys until it has the new CA. This node always accepts keys
    /// on outgoing connections. It accepts them on incoming ones only until it is registered, at
    /// which point it has the current CAs itself, and from restricted workers, which get the CAs
    /// only by calling.
    fn update_member_keys(
        &self,
        control: &Control,
        members: &[Member],
        runs: &BTreeMap<u64, Run>,
    ) -> Result<(), smr_control::Error> {
        let revoked = control.admin().revoked_nodes()?;
        let known = members.iter().filter(|member| !revoked.contains(&member.id));
        let keys: BTreeMap<u64, String> =
            known.map(|member| (member.id, member.key_id.clone())).collect();
        let is_registered = runs.get(&self.peers.id()) == Some(&self.run);
        let mut incoming = keys.clone();
        incoming.retain(|id, _| !is_registered || self.revoked.is_worker(*id));
        self.incoming_keys.replace(incoming);
        self.outgoing_keys.replace(keys);
        Ok(())
    }

    /// Watches the local copy until `stop`, calling `changed` after each update.
    pub(crate) async fn follow(
        self,
        control: Control,
        changed: impl Fn(),
        stop: CancellationToken,
    ) {
        let mut changes = control.reflector([MEMBERS.range()]);
        let mut exclusions = control.reflector([REMOVED.range(), REVOKED.range()]);
        loop {
            let count = self.roster.read().unwrap_or_else(PoisonError::into_inner).members.len();
            tokio::select! {
                () = stop.cancelled() => return,
                () = exclusions.changed() => {}
                () = members_changed(&mut changes, count) => {}
            }
            match self.refresh(&control) {
                Ok(()) => changed(),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the member list, retrying");
                    changes.resync();
                }
            }
        }
    }
}

/// Returns whether a node may read any image. One that is not known yet may be a new restricted worker.
fn is_trusted(control: &Control, node: u64) -> bool {
    matches!(control.nodes().member(node), Ok(Some(member)) if !member.restricted)
}

/// Waits for a change among `count` members. Rereading all of them for each would occupy a manager
/// while hundreds join, so it first pauses for a millisecond per four members.
pub(crate) async fn members_changed(changes: &mut Reflector, count: usize) {
    tokio::time::sleep(Duration::from_millis(count as u64 / 4)).await;
    changes.changed().await;
}

/// This node's implementation of the peer service.
pub(crate) struct NodeService {
    pub(crate) store: Store,
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) membership: MembershipCache,
    pub(crate) transport: DeferredTransport,
    pub(crate) epoch: u64,
    /// Lifetime of node certificates.
    pub(crate) lifetime: Duration,
    /// The engine status, set once the agent has started.
    pub(crate) engine: Arc<OnceLock<watch::Receiver<EngineStatus>>>,
    /// The engine's images, set once the engine client exists.
    pub(crate) images: Arc<OnceLock<OwnImages>>,
    /// Receives copies of volumes, once the agent has started.
    pub(crate) copies: Arc<OnceLock<smr_agent::CopyReceiver>>,
    /// The revision of this node's DNS answers, set once it serves DNS.
    pub(crate) dns_revisions: Arc<OnceLock<AppliedRevisions>>,
    pub(crate) dispatcher: Dispatcher,
    /// The link to a manager, if this node is a restricted worker.
    pub(crate) link: Option<Arc<Link>>,
    pub(crate) restarts: Restarts,
}

impl NodeService {
    fn require_manager(&self) -> Result<(), ServiceError> {
        let refusal = || ServiceError(format!("node `{}` is a restricted worker", self.peers.id()));
        self.link.is_none().then_some(()).ok_or_else(refusal)
    }

    /// Detects a copy that registers a newer run at another address: it is one if the registered
    /// run still responds at the old address. Returns the rejection message.
    async fn detect_copy(&self, member: &Member, request: &RegisterRequest) -> Option<String> {
        if request.run.epoch <= member.epoch || request.peer == member.peer || member.epoch == 0 {
            return None;
        }
        let term = self.store.status().term;
        let ping = Ping {
            leader: self.peers.id(),
            term,
            time: Timestamp::now(),
            restricted: false,
            announcement: None,
        };
        let pong = self.peers.ping(member.id, &ping).await.ok()?;
        (pong.epoch == member.epoch).then(|| {
            format!(
                "the data directory of node `{}` is a copy: the original runs at `{}`; stop that one \
                 first, or empty this directory and join as a new node",
                member.id, member.peer
            )
        })
    }
}

#[async_trait]
impl Service for NodeService {
    fn membership(&self, caller: &Caller, run: Option<&Run>) -> Membership {
        let verdict = {
            let roster = self.membership.roster.read().unwrap_or_else(PoisonError::into_inner);
            roster.membership_of(caller.id, run)
        };
        if matches!(verdict, Membership::Removed(_) | Membership::Outlived(_)) {
            return verdict;
        }
        if self.membership.revoked.is_revoked(&caller.identity.serial) {
            let text = "its certificate was revoked and its key may be compromised; remove the node with `smrctl node \
                rm`, then join it again with an empty data directory";
            return Membership::Revoked(text.to_owned());
        }
        if verdict != Membership::Member || !self.membership.revoked.is_restricted(&caller.identity)
        {
            return verdict;
        }
        let roster = self.membership.roster.read().unwrap_or_else(PoisonError::into_inner);
        let is_served = self.link.is_none() && roster.members.contains_key(&caller.id);
        if is_served { Membership::Worker } else { Membership::Unknown }
    }

    fn stored_level(&self, node: u64) -> Option<u32> {
        self.control.nodes().feature_level(node).ok().flatten()
    }

    async fn raft(&self, _: u64, rpc: Rpc) -> Result<Vec<u8>, ServiceError> {
        if !self.transport.allows(rpc.kind) {
            let text = format!(
                "node `{}` cannot vote until enough members accept its registration",
                self.peers.id()
            );
            return Err(ServiceError(text));
        }
        Ok(self.store.handle(rpc).await?)
    }

    async fn ping(&self, from: u64, ping: Ping) -> Pong {
        // A deposed leader may not know that this node is a manager again.
        if ping.restricted && self.link.is_none() && ping.term >= self.store.status().term {
            self.restarts.send_replace(Some(worker::Restart::OtherRole));
        }
        let stalled = self.store.disk_stalled();
        Pong {
            epoch: self.epoch,
            applied: self.store.revision(),
            engine_ready: self.engine.get().is_some_and(|it| *it.borrow() == EngineStatus::Ready),
            // Skip the space check on a stalled disk, where it could block forever.
            disk_full: stalled.is_none()
                && matches!(
                    self.store.check_disk_space().await,
                    Err(smr_store::Error::DiskFull { .. })
                ),
            disk_stalled: stalled.map_or(0, |time| time.as_millis() as u64),
            version: smr_wire::program_version().to_owned(),
            workers: self.dispatcher.heard(),
            is_detached: self.link.as_ref().is_some_and(|link| link.hear(from, ping.announcement)),
        }
    }

    async fn probe(&self, _: u64, target: u64) -> ProbeResult {
        self.peers.reach(target).await
    }

    async fn wait_for_dns_revision(&self, _: u64, revision: u64) -> u64 {
        match self.dns_revisions.get() {
            Some(names) => names.wait_for_revision(revision).await,
            // The node is starting, and the kernel still has the rules of its previous process.
            None => 0,
        }
    }

    async fn wait_for_requests(&self, _: u64, replica: String) -> bool {
        match self.dns_revisions.get() {
            Some(applied) => applied.wait_for_requests(&replica).await,
            None => true,
        }
    }

    async fn images(&self, from: u64, query: ImageQuery) -> Result<Vec<ImageOffer>, ServiceError> {
        if !is_trusted(&self.control, from) {
            worker::check_image_query(&self.control, from, &query).await?;
        }
        match self.images.get() {
            Some(images) => images.offers(&query).await,
            None => Ok(Vec::new()),
        }
    }

    async fn image(&self, from: u64, request: ImageRequest) -> Result<ImageStream, ServiceError> {
        let images = self.images.get().ok_or(ServiceError("the node is starting".to_owned()))?;
        if !is_trusted(&self.control, from) {
            worker::check_image_request(&self.control, from, &request, images).await?;
        }
        images.open(&request).await
    }

    async fn volume_pass(
        &self,
        from: u64,
        request: &str,
        body: ImageStream,
    ) -> Result<ImageStream, ServiceError> {
        let receiver = self.copies.get().ok_or(ServiceError("the node is starting".to_owned()))?;
        let request = serde_json::from_str(request)
            .map_err(|_| ServiceError("the request cannot be parsed".to_owned()))?;
        receiver
            .serve(from, request, body)
            .await
            .map_err(|message| ServiceError(message.to_string()))
    }

    async fn worker_request(&self, from: &Caller, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        self.require_manager()?;
        Ok(self.dispatcher.request(from, &body).await)
    }

    async fn worker_feed(&self, from: &Caller, body: Vec<u8>) -> Result<ImageStream, ServiceError> {
        self.require_manager()?;
        self.dispatcher.feed(from.id, &body).await
    }

    async fn register(
        &self,
        from: &Caller,
        request: RegisterRequest,
    ) -> Result<Membership, ServiceError> {
        let failed = |error: smr_control::Error| ServiceError(error.to_string());
        let Some(member) = self.control.nodes().member(from.id).map_err(failed)? else {
            return Ok(Membership::Unknown);
        };
        if let Some(text) = self.detect_copy(&member, &request).await {
            return Ok(Membership::Copy(text));
        }
        if self.store.leader().is_none() {
            let text = format!("node `{}` has no contact with a leader either", self.peers.id());
            return Err(ServiceError(text));
        }
        let facts = MemberFacts {
            name: member.name,
            peer: request.peer,
            api: request.api,
            key_id: from.identity.key_id.clone(),
            epoch: request.run.epoch,
            instance: request.run.instance,
        };
        Ok(match self.control.admin().register_member(from.id, &facts).await.map_err(failed)? {
            Registration::Registered(_) => Membership::Member,
            Registration::Refused(rejection @ RegistrationRefused::Copy { .. }) => {
                Membership::Copy(rejection.to_string())
            }
            Registration::Refused(rejection @ RegistrationRefused::Removed { .. }) => {
                Membership::Removed(rejection.to_string())
            }
            Registration::Refused(_) => Membership::Unknown,
        })
    }

    async fn enrol(
        &self,
        from: &Caller,
        request: EnrolRequest,
    ) -> Result<EnrolAnswer, ServiceError> {
        let request =
            CertificateRequest { request: request.request, ..CertificateRequest::default() };
        let response = self
            .control
            .admin()
            .renew(&request, &from.identity, self.lifetime, Timestamp::now())
            .await
            .map_err(|error| ServiceError(error.to_string()))?;
        Ok(EnrolAnswer { certificate: response.certificate, authorities: response.authorities })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_joined_while_this_node_was_down_are_accepted() {
        let gone = |text: &str, is_outlived| RemovedNode {
            text: text.to_owned(),
            dropped_by_recovery: is_outlived,
        };
        let run = |epoch, instance: &str| Run { epoch, instance: instance.to_owned() };
        let members = |ids: &[u64]| ids.iter().map(|id| (*id, String::new())).collect();
        let mut roster = Roster {
            members: members(&[1, 2, 3]),
            removed: [(2, gone("gone", false)), (5, gone("outlived", true))].into(),
            runs: [(3, run(4, "x"))].into(),
            is_recovered: false,
        };
        assert_eq!(roster.membership_of(1, None), Membership::Member);
        assert_eq!(roster.membership_of(2, None), Membership::Removed("gone".to_owned()));
        assert_eq!(roster.membership_of(5, None), Membership::Outlived("outlived".to_owned()));
        for (of, is_copy) in
            [((3, "x"), true), ((4, "y"), true), ((4, "x"), false), ((5, "z"), false)]
        {
            let verdict = roster.membership_of(3, Some(&run(of.0, of.1)));
            assert_eq!(matches!(verdict, Membership::Copy(_)), is_copy, "{of:?}: {verdict:?}");
        }
        assert_eq!(
            roster.membership_of(4, None),
            Membership::Member,
            "it may lead, and bring the news of it"
        );
        roster.is_recovered = true;
        assert_eq!(roster.membership_of(4, None), Membership::Unknown, "it may be of another past");
        assert_eq!(roster.membership_of(3, None), Membership::Member);
        roster.members.clear();
        assert_eq!(
            roster.membership_of(4, None),
            Membership::Member,
            "a node without state hears everybody"
        );
    }
}
