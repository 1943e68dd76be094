//! Keeps one feed open, and moves on to another manager when this one fails.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use smr_operations::DataReport;
use smr_peer::{Announcement, PeerError, Peers, Refusal, RegisterRequest};
use smr_projection::{Digests, Frame};
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tokio_util::{codec::LengthDelimitedCodec, io::StreamReader};

use super::{Attachment, FeedEnd, Link, REQUEST_TIMEOUT, ask, fetch_data_keys};
use crate::{
    MirrorFile, MirrorKeys,
    protocol::{Hello, MAX_FRAME_BYTES, REPORT_TIMEOUT, Reply, Request, Status, encode},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A manager that does not answer for this long, or has no leader, loses the worker.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a worker waits for a manager that it prefers before it takes the leader.
const PREFERENCE_WAIT: Duration = Duration::from_millis(1200);
/// How long a worker stays with the leader before it looks for another manager again.
const STAY_WITH_LEADER: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval of the warning that no manager is reachable.
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// The number of managers that are asked at once.
const CANDIDATES: usize = 3;

pub(super) struct Follower {
    pub(super) link: Arc<Link>,
    pub(super) peers: Peers,
    pub(super) keys: MirrorKeys,
    pub(super) file: Option<MirrorFile>,
    /// This run of the node, until a manager has registered it.
    pub(super) registration: Option<RegisterRequest>,
    /// Whether the secrets in the mirror are encrypted with the key that the worker has now.
    pub(super) has_secrets: bool,
}

impl Follower {
    pub(super) async fn run(mut self) -> FeedEnd {
        let mut warned: Option<Instant> = None;
        // Workers start at different managers, and each round at the next.
        for round in self.peers.id() as usize.. {
            let chosen = match self.choose(round).await {
                Err(reason) => self.try_announced().await.ok_or(reason),
                chosen => chosen,
            };
            let reason = match chosen {
                Ok((manager, status))
                    if self.link.announcements().is_foreign(status.recovery.as_ref()) =>
                {
                    match self.rejoin(manager).await {
                        Ok(()) => return FeedEnd::Recovered(manager),
                        Err(reason) => reason,
                    }
                }
                Ok((manager, status)) if status.is_trusted => {
                    match fetch_data_keys(&self.peers, manager).await {
                        Some(keys) => return FeedEnd::Promoted(keys),
                        None => format!("node {manager} has an outdated member record"),
                    }
                }
                Ok((manager, status)) => self.follow(manager, &status).await,
                Err(reason) => reason,
            };
            self.link.mirror.set_leader(None);
            if let Some(manager) = self.link.manager() {
                tracing::info!(manager, reason, "looking for another manager");
                self.link.attachment.send_replace(Attachment::NoneSince(Instant::now()));
                continue;
            }
            if self.link.is_detached() && warned.is_none_or(|at| at.elapsed() > WARN_INTERVAL) {
                tracing::warn!("no manager is available; containers keep running: {reason}");
                warned = Some(Instant::now());
            }
            sleep(RETRY_DELAY).await;
        }
        unreachable!("the rounds do not end")
    }

    /// Returns a manager that has a leader, and if possible is not the leader.
    async fn choose(&self, round: usize) -> Result<(u64, Status), String> {
        let mut managers = self.peers.managers();
        let first = round % managers.len().max(1);
        managers.rotate_left(first);
        let (mut leader, mut reasons) = (None, Vec::new());
        for chunk in managers.chunks(CANDIDATES) {
            // The first one gets a head start, or all workers would take the quickest.
            let check = async |(position, &id): (usize, &u64)| {
                sleep(Duration::from_millis(100) * position as u32).await;
                (id, heartbeat(&self.peers, id, PREFERENCE_WAIT).await)
            };
            let mut answers: FuturesUnordered<_> = chunk.iter().enumerate().map(check).collect();
            while let Some((id, answer)) = answers.next().await {
                match answer {
                    Ok(Status { recovery: Some(recovery), .. })
                        if self.link.announcements().is_foreign(Some(&recovery)) =>
                    {
                        let address = self.peers.address(id).unwrap_or_default();
                        self.link.announcements().record(id, Announcement { address, recovery });
                        reasons.push(format!("node {id} was restored or recovered"));
                    }
                    Ok(status) if status.prefers_other => leader = Some((id, status)),
                    Ok(status) if status.leader.is_some() => return Ok((id, status)),
                    Ok(_) => reasons.push(format!("node {id} has no leader")),
                    Err(error @ PeerError::Refused { refusal: Refusal::Unknown, .. }) => reasons.push(format!(
                        "{}; if it was restored from a backup, empty this node's data directory and join again", error.report()
                    )),
                    Err(error) => reasons.push(error.report()),
                }
            }
        }
        leader.ok_or_else(|| reasons.join("; "))
    }

    /// Asks the leader that has last announced itself, at the address that it has named.
    async fn try_announced(&self) -> Option<(u64, Status)> {
        let (leader, address) = self.link.announcements().take(self.link.is_detached())?;
        let known = self.peers.address(leader);
        self.peers.redirect(leader, address);
        let status = heartbeat(&self.peers, leader, MANAGER_TIMEOUT)
            .await
            .ok()
            .filter(|it| it.leader.is_some());
        if let Some(known) = known.filter(|_| status.is_none()) {
            self.peers.redirect(leader, known);
        }
        Some((leader, status?))
    }

    /// Tells a restored manager what the mirror knows about data, and waits until it may be replaced.
    async fn rejoin(&self, manager: u64) -> Result<(), String> {
        tracing::warn!(manager, "following a manager that was restored or recovered");
        let reports = DataReport::from_mirror(&self.link.mirror.rows().kvs, self.peers.id());
        match ask(&self.peers, manager, &Request::Rejoin(reports), REPORT_TIMEOUT * 3).await {
            Ok(Reply::Done { .. }) => Ok(()),
            Ok(Reply::Refused(reason) | Reply::Failed(reason)) => Err(reason),
            Ok(_) => Err(format!("node {manager} has sent an unexpected reply")),
            Err(error) => Err(error.report()),
        }
    }

    /// Applies a manager's feed until it ends, and returns the reason.
    async fn follow(&mut self, manager: u64, status: &Status) -> String {
        if let Some(registration) = &self.registration {
            if let Err(error) = self.peers.register(manager, registration).await {
                return error.report();
            }
            self.registration = None;
        }
        let rows = self.link.mirror.rows();
        let digests =
            if self.has_secrets { Digests::of_mirror(&rows.kvs) } else { Digests::default() };
        let recovery = self.link.announcements().own_recovery.clone();
        let hello =
            encode(&Hello { revision: rows.revision, recovery, digests, keys: self.keys.expose() });
        drop(rows);
        let (link, peers) = (Arc::clone(&self.link), self.peers.clone());
        let frames = async {
            let stream =
                peers.open_feed(manager, hello, REQUEST_TIMEOUT).await.map_err(|it| it.report())?;
            let mut codec = LengthDelimitedCodec::builder();
            let mut frames =
                codec.max_frame_length(MAX_FRAME_BYTES).new_read(StreamReader::new(stream));
            while let Some(bytes) = frames.next().await {
                let bytes = bytes.map_err(|it| it.to_string())?;
                self.apply(postcard::from_bytes(&bytes).map_err(|it| it.to_string())?);
                if link.manager().is_none() {
                    tracing::info!(manager, "receiving changes from a manager");
                    link.note_own_recovery();
                    link.attachment.send_replace(Attachment::To(manager));
                    link.mirror.set_voters(status.voters.clone());
                    link.mirror.set_leader(status.leader);
                }
            }
            Ok::<_, String>("the feed ended".to_owned())
        };
        tokio::select! {
            ended = frames => ended.unwrap_or_else(|reason| reason),
            reason = keep_alive(&link, &peers, manager, status.prefers_other) => reason,
        }
    }

    /// Saves a frame, and then applies it. It must not be cancelled in between, so it blocks.
    fn apply(&mut self, mut frame: Frame) {
        let mirror = &self.link.mirror;
        if frame.revision <= *mirror.revisions().borrow() {
            return;
        }
        frame.complete(|| mirror.rows().kvs);
        if let Some(file) = self.file.as_mut().filter(|_| !frame.is_empty()) {
            let (key_id, is_first) = (self.keys.secrets.id(), !self.has_secrets);
            tokio::task::block_in_place(|| file.append(&frame, mirror, &key_id, is_first));
        }
        self.has_secrets = true;
        mirror.apply(frame.revision, frame.puts, &frame.deletes);
    }
}

/// Sends heartbeats, and returns the reason once the worker should leave this manager.
async fn keep_alive(link: &Link, peers: &Peers, manager: u64, is_last_resort: bool) -> String {
    let (since, mut led_at) = (Instant::now(), Instant::now());
    let mut ticks = tokio::time::interval_at(since + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let limit = MANAGER_TIMEOUT.saturating_sub(led_at.elapsed()).max(HEARTBEAT_INTERVAL);
        let problem = match heartbeat(peers, manager, limit).await {
            Ok(status) if link.announcements().is_foreign(status.recovery.as_ref()) => {
                return "it was restored or recovered".to_owned();
            }
            Ok(status)
                if status.prefers_other
                    && (!is_last_resort || since.elapsed() > STAY_WITH_LEADER) =>
            {
                return "it is the leader".to_owned();
            }
            Ok(Status { leader: Some(leader), voters, .. }) => {
                if link.manager().is_some() {
                    link.mirror.set_voters(voters);
                    link.mirror.set_leader(Some(leader));
                }
                if let Some(Announcement { address, .. }) = link.announcements().confirm_own() {
                    tracing::warn!(
                        address,
                        "ignoring a restored manager, because the cluster still works; to follow it, stop the other managers and restart smr here"
                    );
                }
                led_at = Instant::now();
                continue;
            }
            Ok(_) => "it has no leader".to_owned(),
            Err(error) => error.report(),
        };
        if led_at.elapsed() >= MANAGER_TIMEOUT {
            return problem;
        }
    }
}

async fn heartbeat(peers: &Peers, manager: u64, limit: Duration) -> Result<Status, PeerError> {
    match ask(peers, manager, &Request::Heartbeat, limit).await? {
        Reply::Status(status) => Ok(status),
        Reply::Failed(text) | Reply::Refused(text) => {
            Err(PeerError::Failed { target: manager, text })
        }
        _ => Err(PeerError::BadResponse { target: manager, expected: "a status" }),
    }
}
