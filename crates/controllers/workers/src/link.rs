//! A worker's side: sends writes and read barriers to the manager that it has a feed from.

mod announcements;
mod feed;

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use smr_control::{ClaimError, Manager, RecordedImage};
use smr_model::{ReplicaKey, VolumeClaim};
use smr_peer::{Announcement, PeerError, Peers, RegisterRequest};
use smr_pki::DataKey;
use smr_projection::Write;
use smr_state::{Revision, Txn, TxnOutcome};
use smr_store::{Error, Mirror, Store, Upstream};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use self::announcements::Announcements;
use crate::{
    MirrorFile, MirrorKeys,
    protocol::{Reply, Request, encode},
};

/// How long a request waits for a feed. That covers a change of the manager.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request, and the frame with its result, may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// After this long without a feed, a worker asks to be counted as down.
const DETACHED_AFTER: Duration = Duration::from_secs(10);

/// A worker's connection to the managers.
pub struct Link {
    mirror: Arc<Mirror>,
    peers: OnceLock<Peers>,
    attachment: watch::Sender<Attachment>,
    announcements: Mutex<Announcements>,
}

/// Why a worker no longer follows its feed.
pub enum FeedEnd {
    /// It is no longer restricted, and has got the cluster's data keys.
    Promoted(DataKey),
    /// The manager with this id was restored or recovered. The worker must start again without its mirror.
    Recovered(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attachment {
    To(u64),
    NoneSince(Instant),
}

/// What a [`Link`] starts from.
#[derive(Debug)]
pub struct LinkOptions {
    /// The worker's id.
    pub node_id: u64,
    /// The worker's keys.
    pub keys: MirrorKeys,
    /// The mirror's file. Without one, the mirror is only in memory.
    pub file: Option<MirrorFile>,
}

impl Link {
    /// Loads the mirror. Returns the link, and the function that makes its task.
    pub fn open(
        options: LinkOptions,
    ) -> (Arc<Self>, impl FnOnce(Peers, RegisterRequest) -> BoxFuture<'static, FeedEnd> + Send)
    {
        let mirror = Arc::new(Mirror::new(options.node_id));
        let key_id = options.file.as_ref().and_then(|file| file.load(&mirror));
        let attachment = watch::Sender::new(Attachment::NoneSince(Instant::now()));
        let link = Arc::new(Self {
            mirror,
            peers: OnceLock::new(),
            attachment,
            announcements: Mutex::default(),
        });
        link.note_own_recovery();
        let own = Arc::clone(&link);
        let task = move |peers: Peers, registration| -> BoxFuture<'static, FeedEnd> {
            let _ = own.peers.set(peers.clone());
            let has_secrets = key_id == Some(options.keys.secrets.id());
            let (keys, file, registration) = (options.keys, options.file, Some(registration));
            Box::pin(
                feed::Follower { link: own, peers, keys, file, registration, has_secrets }.run(),
            )
        };
        (link, task)
    }

    /// Returns the store that reads the mirror and writes through this link.
    pub fn store(self: &Arc<Self>) -> Store {
        Store::mirrored(Arc::clone(&self.mirror), Arc::clone(self) as Arc<dyn Upstream>)
    }

    /// Returns the manager that sends the feed.
    pub fn manager(&self) -> Option<u64> {
        self.attachment.borrow().manager()
    }

    /// Returns whether the worker has had no feed for so long that its replicas should run elsewhere.
    pub fn is_detached(&self) -> bool {
        matches!(*self.attachment.borrow(), Attachment::NoneSince(at) if at.elapsed() > DETACHED_AFTER)
    }

    /// Notes what a leader's ping has said. Returns whether that leader should count the worker as down.
    pub fn hear(&self, leader: u64, announcement: Option<Announcement>) -> bool {
        let Some(announcement) = announcement else { return self.is_detached() };
        let mut heard = self.announcements();
        let is_foreign = heard.is_foreign(Some(&announcement.recovery));
        heard.record(leader, announcement);
        is_foreign || self.is_detached()
    }

    fn announcements(&self) -> MutexGuard<'_, Announcements> {
        self.announcements.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_own_recovery(&self) {
        let rows = self.mirror.rows().kvs;
        let row = rows.iter().find(|row| row.key == smr_keyspace::CLUSTER_RECOVERED.as_str());
        let recovery = row.map(|row| String::from_utf8_lossy(&row.value).into_owned());
        self.announcements().own_recovery =
            (!rows.is_empty()).then(|| recovery.unwrap_or_default());
    }

    /// Sends a request, and waits until the mirror has its result.
    async fn call(&self, request: &Request) -> Result<Reply, Error> {
        let mut attachment = self.attachment.subscribe();
        let attached = timeout(ATTACH_TIMEOUT, attachment.wait_for(|it| it.manager().is_some()));
        let manager = attached.await.ok().and_then(|it| it.ok()?.manager());
        let (manager, peers) = manager.zip(self.peers.get()).ok_or(Error::NoManager)?;
        let (start, unknown) =
            (Instant::now(), |start: Instant| Error::Unknown { after: start.elapsed() });
        let reply = tokio::select! {
            reply = ask(peers, manager, request, REQUEST_TIMEOUT) => reply,
            // A manager that has lost power never answers. A leaving worker loses its feed first.
            _ = attachment.changed(), if !matches!(request, Request::Leave) => return Err(unknown(start)),
        };
        match reply {
            Ok(Reply::Refused(reason)) => Err(Error::Restricted { reason }),
            Ok(Reply::Failed(reason)) => {
                tracing::debug!(manager, reason, "the manager could not carry out a request");
                Err(unknown(start))
            }
            Ok(reply @ Reply::Done { revision, .. }) => {
                let mut revisions = self.mirror.revisions();
                let reached = timeout(REQUEST_TIMEOUT, revisions.wait_for(|it| *it >= revision));
                reached.await.map(|_| reply).map_err(|_| unknown(start))
            }
            Ok(reply) => Ok(reply),
            Err(error) if error.is_unsent() => Err(Error::NoManager),
            Err(_) => Err(unknown(start)),
        }
    }

    async fn commit(&self, request: &Request) -> Result<TxnOutcome, Error> {
        match self.call(request).await? {
            Reply::Done { revision, succeeded } => {
                Ok(TxnOutcome { succeeded, revision, responses: Vec::new() })
            }
            _ => Err(Error::BadMessage),
        }
    }
}

impl Attachment {
    fn manager(self) -> Option<u64> {
        match self {
            Self::To(manager) => Some(manager),
            Self::NoneSince(_) => None,
        }
    }
}

impl Upstream for Link {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnOutcome, Error>> {
        Box::pin(async move {
            txn.validate()?;
            let write =
                Write::try_from(txn).map_err(|it| Error::Restricted { reason: it.to_string() })?;
            self.commit(&Request::Write(write)).await
        })
    }

    fn barrier(&self) -> BoxFuture<'_, Result<Revision, Error>> {
        Box::pin(async move {
            self.commit(&Request::Barrier).await.map(|_| *self.mirror.revisions().borrow())
        })
    }
}

impl Manager for Link {
    fn claim_volumes<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        claims: &'a [VolumeClaim],
    ) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let reply = self.call(&Request::Claim(replica.clone(), claims.to_vec())).await;
            match reply.map_err(smr_control::Error::from)? {
                Reply::Done { .. } => Ok(()),
                Reply::Elsewhere(volume, on) => {
                    Err(ClaimError::Elsewhere { volume: Box::new(volume), on })
                }
                Reply::Reassigned => Err(ClaimError::Reassigned),
                _ => Err(smr_control::Error::from(Error::BadMessage).into()),
            }
        })
    }

    fn record_image<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        tag: &'a str,
        image: &'a RecordedImage,
    ) -> BoxFuture<'a, ()> {
        let request = Request::RecordImage(replica.clone(), tag.to_owned(), image.clone());
        Box::pin(async move { drop(self.commit(&request).await) })
    }

    fn leave(&self) -> BoxFuture<'_, Result<(), smr_control::Error>> {
        Box::pin(async move { Ok(self.commit(&Request::Leave).await.map(drop)?) })
    }
}

async fn ask(
    peers: &Peers,
    manager: u64,
    request: &Request,
    limit: Duration,
) -> Result<Reply, PeerError> {
    let bytes = peers.ask_manager(manager, encode(request), limit).await?;
    serde_json::from_slice(&bytes)
        .map_err(|_| PeerError::BadResponse { target: manager, expected: "a reply" })
}

/// Returns the data keys that a manager has, if it gives them to this node.
pub async fn fetch_data_keys(peers: &Peers, manager: u64) -> Option<DataKey> {
    match ask(peers, manager, &Request::DataKeys, REQUEST_TIMEOUT).await {
        Ok(Reply::DataKeys(keys)) => DataKey::from_join(&keys).ok(),
        _ => None,
    }
}
