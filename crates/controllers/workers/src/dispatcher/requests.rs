//! Carries out the requests of a worker, as that worker.

use std::sync::Arc;

use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_control::{Actor, ClaimError, Error, Options, RecordedImage, TagImages};
use smr_keyspace::{ASSIGNMENTS, LOCATIONS};
use smr_model::{Member, ReplicaKey, VolumeClaim};
use smr_peer::Caller;
use smr_projection::{Worker, Write, admit};
use smr_state::Revision;
use tokio::time::Instant;

use super::{Command, Dispatcher, Keyspace, unavailable};
use crate::{
    protocol::{Reply, Request, Status, encode},
    reencryption::{adopted_file_record, is_file_record},
};

/// The most volumes in the record of one replica.
const MAX_VOLUMES: usize = 256;
/// How long a worker's first container waits for the registry.
const REGISTRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
/// The largest claim, encoded.
const MAX_CLAIM_BYTES: usize = 16 << 10;

impl Dispatcher {
    /// Answers a request.
    pub async fn request(&self, caller: &Caller, body: &[u8]) -> Vec<u8> {
        let reply = match serde_json::from_slice(body) {
            Ok(request) => self.reply(caller, request).await,
            Err(_) => Ok(refused("its manager does not know this request; upgrade the managers")),
        };
        encode(&reply.unwrap_or_else(|error| Reply::Failed(error.to_string())))
    }

    async fn reply(&self, caller: &Caller, request: Request) -> Result<Reply, Error> {
        if matches!(request, Request::DataKeys) {
            self.control.strict_barrier().await?;
        }
        let Some(member) = self.control.nodes().member(caller.id)? else {
            return Ok(Reply::Failed(format!("node {} is not a member", caller.id)));
        };
        Ok(match request {
            Request::Heartbeat => Reply::Status(self.heartbeat(&member)?),
            // A former manager may have the CA's key, and so any certificate, but no other node's key.
            Request::DataKeys if !member.restricted && member.key_id == caller.identity.key_id => {
                Reply::DataKeys(self.control.data_key().expose_for_join().to_string())
            }
            Request::DataKeys => refused("only managers get the data key"),
            _ if !member.restricted => Reply::Failed("this node is no longer a worker".to_owned()),
            Request::Barrier => self.done(&member, self.control.store().barrier().await?, true),
            Request::Write(write) => self.write(&member, write).await?,
            Request::Claim(replica, claims) => self.claim(&member, &replica, &claims).await?,
            Request::RecordImage(replica, tag, image) => {
                self.record_image(&member, &replica, &tag, image).await?
            }
            // A worker that joined after the backup may have the id of another one.
            Request::Rejoin(_) if member.key_id != caller.identity.key_id => {
                refused("another machine has this id now; join again")
            }
            Request::Rejoin(reports) => self.rejoin(member.id, &reports).await?,
            Request::Leave => {
                let (name, now) = (&member.name, Timestamp::now());
                let (admin, actor) = (self.control.admin(), Actor::node(name));
                admin.keep_swarm_active(&actor, now).await?;
                admin.remove_node(name, true, &actor, now, None).await?;
                Reply::Done { revision: 0, succeeded: true }
            }
        })
    }

    fn heartbeat(&self, member: &Member) -> Result<Status, Error> {
        if let Some(worker) = self.workers.lock().get_mut(&member.id) {
            worker.heard = Instant::now();
        }
        let raft = self.control.store().status();
        let has_others = raft.voters.len() + raft.learners.len() > 1;
        Ok(Status {
            recovery: Some(self.control.nodes().last_recovery()?),
            leader: raft.leader,
            voters: raft.voters,
            is_trusted: !member.restricted,
            prefers_other: has_others && raft.leader == Some(raft.node_id),
        })
    }

    async fn write(&self, member: &Member, mut write: Write) -> Result<Reply, Error> {
        let key = self.workers.lock().get(&member.id).and_then(|it| it.key.clone());
        for (_, value) in write.rows.iter_mut().filter(|(row, _)| is_file_record(row)) {
            let Some(text) = value else { continue };
            let Some(adopted) = adopted_file_record(&self.control, text, key.as_deref()) else {
                return Ok(refused("its manager cannot decrypt this record of files"));
            };
            *text = adopted;
        }

        let admitted = {
            let networks = self.workers.lock().get(&member.id).map(|it| Arc::clone(&it.networks));
            let worker = Worker {
                id: member.id,
                name: &member.name,
                networks: &networks.unwrap_or_default(),
                pools: &|| self.control.network().address_pools().map_err(unavailable),
                source: &Keyspace(self.control.clone()),
            };
            admit(write, worker)
        };
        Ok(match admitted {
            Ok(txn) => {
                let outcome = self.control.store().txn(txn).await?;
                self.done(member, outcome.revision, outcome.succeeded)
            }
            Err(smr_projection::Error::Refused(reason)) => Reply::Refused(reason),
            Err(smr_projection::Error::Unavailable(reason)) => Reply::Failed(reason),
        })
    }

    async fn claim(
        &self,
        member: &Member,
        replica: &ReplicaKey,
        claims: &[VolumeClaim],
    ) -> Result<Reply, Error> {
        let known = self.control.row(&LOCATIONS.key(replica))?.map_or(0, |it| it.volumes.len());
        let is_own =
            |it: &VolumeClaim| it.volume.node == member.id && encode(it).len() <= MAX_CLAIM_BYTES;
        if known + claims.len() > MAX_VOLUMES || !claims.iter().all(is_own) {
            return Ok(refused(&format!(
                "it may claim only its own volumes, and {MAX_VOLUMES} for a replica"
            )));
        }
        let node = Options { node_id: member.id, node_name: member.name.clone() };
        match self.control.acting_as(node).data().claim_volumes(replica, claims).await {
            Ok(_) => Ok(self.done(member, self.control.revision(), true)),
            Err(ClaimError::Elsewhere { volume, on }) => Ok(Reply::Elsewhere(*volume, on)),
            Err(ClaimError::Reassigned) => Ok(Reply::Reassigned),
            Err(ClaimError::Other(error)) => Err(error),
        }
    }

    /// Other nodes will run the recorded image, so a worker's word is not enough: it must be what the
    /// tag means in its registry.
    async fn record_image(
        &self,
        member: &Member,
        replica: &ReplicaKey,
        tag: &str,
        image: RecordedImage,
    ) -> Result<Reply, Error> {
        let assigned =
            self.control.row(&ASSIGNMENTS.key(replica))?.filter(|it| it.node == Some(member.id));
        let Some(generation) = assigned.map(|it| it.generation) else {
            return Ok(Reply::Reassigned);
        };
        let object = self.control.objects().generation(&replica.object(), generation)?;
        let is_own = object.is_some_and(|it| it.unpinned_tags().iter().any(|it| it == tag));
        let is_arch = ["amd64", "arm64"].contains(&image.arch.as_str());
        let Some(engine) = self.engine.get().filter(|_| is_own && is_arch) else {
            return Ok(refused("it may name only the images of its own replicas"));
        };
        let mut is_confirmed = false;
        if !image.digest.is_empty() {
            let auth = self.control.images().registry_auth(tag).await;
            let current =
                tokio::time::timeout(REGISTRY_TIMEOUT, engine.registry_digest(tag, auth.as_ref()))
                    .await;
            is_confirmed = matches!(current, Ok(Ok((digest, _))) if digest == image.digest);
        }
        let RecordedImage { arch, digest, .. } = image;
        let image = RecordedImage {
            arch,
            digest,
            time: Some(Timestamp::now()),
            ..RecordedImage::default()
        };
        // Either way, the generation inherits the image of its predecessor.
        let add = |images: &mut TagImages| {
            if is_confirmed {
                images.add_first(&image);
            }
        };
        self.control.images().record_image(&replica.object(), generation, tag, add).await?;
        Ok(self.done(member, self.control.revision(), true))
    }

    fn done(&self, member: &Member, revision: Revision, succeeded: bool) -> Reply {
        let _ = self.commands.send(Command::Reach(member.id, revision));
        Reply::Done { revision, succeeded }
    }
}

fn refused(reason: &str) -> Reply {
    Reply::Refused(reason.to_owned())
}
