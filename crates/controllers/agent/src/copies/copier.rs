//! Runs `smr-copier` in a helper container, so that it works without access to the engine's data directory.

use std::{io, path::Path, pin::pin, sync::LazyLock, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use smr_copier::{Command, Image, Report, Root, Task};
use smr_engine::{Channel, ExecRequest, Role, Volume};
use smr_model::{
    CopiedVolume, DataSet, EngineSpec, Mount, MountKind, ReplicaKey, VolumeCopy,
    spec::EngineOptions,
};
use smr_operations::{AllowedUsers, Failure, Quote};
use tokio::{sync::mpsc, time::timeout};

use super::{Chunks, socket};
use crate::{
    data::{Result, action_failed, create_helper, engine_failed, lock},
    helpers::{is_helper, remove_helpers},
    jobs::Jobs,
};

/// A sender that makes no progress for this long has failed.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_mins(15);
const STATE: &str = "/state";
/// The most output that is kept of a command whose output is not a stream.
const MAX_OUTPUT: usize = 64 << 10;

static IMAGE: LazyLock<io::Result<Image>> = LazyLock::new(Image::of_this_process);

/// A replica's own volumes have no second dot in their names.
pub(super) fn state_volume(first: &ReplicaKey) -> String {
    format!("{}.smr.copier", first.generated_name())
}

fn receiver_name(first: &ReplicaKey) -> String {
    format!("{}.receiver", first.generated_name())
}

pub(super) fn is_plain(volume: &Volume) -> bool {
    matches!(volume.driver.as_str(), "" | "local") && volume.options.is_empty()
}

/// Returns the mounts of a helper that may write to these volumes.
pub(super) fn mounts(volumes: &[CopiedVolume]) -> Vec<Mount> {
    let mount = |(position, volume): (usize, &CopiedVolume)| Mount {
        kind: if volume.is_directory { MountKind::Bind } else { MountKind::Volume },
        source: volume.source.clone(),
        target: format!("/data/{position}"),
        no_copy: !volume.is_directory,
        ..Mount::default()
    };
    volumes.iter().enumerate().map(mount).collect()
}

/// Returns a channel and the stream of what is sent into it.
pub(super) fn pipe() -> (mpsc::Sender<Bytes>, Chunks) {
    let (sender, mut receiver) = mpsc::channel(8);
    (sender, stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok).boxed())
}

/// Where a command reads and writes. If `output` is `None`, standard output is returned.
#[derive(Default)]
pub(super) struct Streams<'a> {
    pub(super) input: Option<Chunks>,
    pub(super) output: Option<mpsc::Sender<Bytes>>,
    pub(super) report: Option<&'a (dyn Fn(Report) + Sync)>,
}

/// One end of a copy.
pub(super) struct Copier<'a> {
    jobs: &'a Jobs,
    first: &'a ReplicaKey,
    name: String,
    /// The name of the volume that it remembers things in.
    pub(super) state: String,
    pub(super) image: &'static Image,
    roots: Vec<Root>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        jobs: &'a Jobs,
        first: &'a ReplicaKey,
        name: String,
        volumes: &[CopiedVolume],
    ) -> Result<Self> {
        let image =
            IMAGE.as_ref().map_err(|error| Failure::CopierImage(io::Error::other(error)))?;
        let root =
            |mount: Mount| Root { path: mount.target.into(), name: mount.source, claim: None };
        Ok(Self {
            jobs,
            first,
            name,
            state: state_volume(first),
            image,
            roots: mounts(volumes).into_iter().map(root).collect(),
        })
    }

    pub(super) fn receiver(
        jobs: &'a Jobs,
        first: &'a ReplicaKey,
        copy: &VolumeCopy,
    ) -> Result<Self> {
        let mut copier = Self::new(jobs, first, receiver_name(first), &copy.set.volumes)?;
        for (root, volume) in copier.roots.iter_mut().zip(&copy.set.volumes) {
            root.claim = copy.claim(volume);
        }
        lock(&jobs.copies.with_receiver).insert(first.clone());
        Ok(copier)
    }

    /// Starts the helper in place of an earlier one. It fails if one of `host_paths` is missing.
    pub(super) async fn start(&self, set: &DataSet, sends: bool, host_paths: &[String]) -> Result {
        lock(&self.jobs.copies.with_state).insert(self.first.clone());
        self.start_reading(set, if sends { set.volumes.len() } else { 0 }, host_paths).await
    }

    /// Like [`start`](Self::start), and only reads the first `count` volumes. Its caller removes its state.
    pub(super) async fn start_reading(
        &self,
        set: &DataSet,
        count: usize,
        host_paths: &[String],
    ) -> Result {
        let engine = self.jobs.engine.as_ref();
        self.jobs.remove_helper(&self.name).await?;
        self.load_image().await?;
        let mut mounts = mounts(&set.volumes);
        for mount in mounts.iter_mut().take(count) {
            mount.read_only = true;
            mount.must_exist = true;
        }
        mounts.push(Mount {
            kind: MountKind::Volume,
            source: self.state.clone(),
            target: STATE.to_owned(),
            ..Mount::default()
        });
        mounts.extend(host_paths.iter().enumerate().map(|(position, path)| Mount {
            kind: MountKind::Bind,
            source: path.clone(),
            target: format!("/read/{position}"),
            read_only: true,
            no_create: true,
            ..Mount::default()
        }));
        let spec = EngineSpec {
            name: self.name.clone(),
            image: self.image.reference.clone(),
            entrypoint: self.image.command(None),
            network_mode: "none".to_owned(),
            mounts,
            read_only: true,
            options: EngineOptions {
                userns_mode: set.userns_mode.clone(),
                security_opt: vec!["label=disable".to_owned()],
                ..EngineOptions::default()
            },
            ..EngineSpec::default()
        };
        crate::volumes::check_volumes_exist(engine, self.first, &spec.mounts)
            .await
            .map_err(action_failed)?;
        let id = create_helper(engine, self.first, spec, "").await?;
        engine.start(&id).await.map_err(engine_failed)
    }

    /// Loads the image unless it is there, and then removes those of earlier binaries.
    async fn load_image(&self) -> Result {
        let engine = self.jobs.engine.as_ref();
        let image = self.image;
        let _guard = self.jobs.copies.image_lock.lock().await;
        if engine.image_present(&image.reference).await.map_err(engine_failed)? {
            return Ok(());
        }
        let pieces =
            tokio::task::spawn_blocking(|| image.archive()).await.map_err(io::Error::other);
        let pieces = pieces
            .flatten()
            .map_err(Failure::CopierImage)?
            .into_iter()
            .map(|piece| Ok(Bytes::from(piece)));
        engine.load_image(stream::iter(pieces).boxed()).await.map_err(engine_failed)?;
        let is_earlier =
            |name: &String| name.starts_with(Image::REPOSITORY) && *name != image.reference;
        for other in engine.images().await.unwrap_or_default() {
            if !other.references.is_empty() && other.references.iter().all(is_earlier) {
                let _ = engine.remove_unused_image(&other).await;
            }
        }
        Ok(())
    }

    pub(super) async fn run(&self, command: Command) -> Result<Vec<u8>> {
        self.run_with(command, Streams::default()).await
    }

    /// Runs a command. If nobody reads `output` any more it never ends, so that the reader's error is reported.
    pub(super) async fn run_with(&self, command: Command, streams: Streams<'_>) -> Result<Vec<u8>> {
        let Streams { input, output, report } = streams;
        // Only a pass reports its progress, so the other commands have no time limit.
        let limit = if matches!(command, Command::Send { .. }) {
            STALL_TIMEOUT
        } else {
            Duration::from_hours(24 * 30)
        };

        // The name is random, because another engine on this host may have a volume of the same name.
        let socket = (input.is_some() || output.is_some())
            .then(|| format!("socket-{:016x}", fastrand::u64(..)));
        let task = Task { command, roots: self.roots.clone(), state: STATE.into(), socket };
        let request = ExecRequest {
            command: self.image.command(Some(&task)),
            stdin: task.socket.is_some(),
            ..ExecRequest::default()
        };

        let stalled = |_| Failure::Stalled(STALL_TIMEOUT, Quote::default());
        let mut session =
            self.jobs.engine.exec(&self.name, request).await.map_err(engine_failed)?;
        let mut has_started = true;
        if let Some(name) = &task.socket {
            let volume = self.jobs.engine.volume(&self.state).await;
            let directory = volume.ok().flatten().map(|it| it.mount_point).unwrap_or_default();
            (session, has_started) =
                timeout(STALL_TIMEOUT, socket::attach(session, &directory, name))
                    .await
                    .map_err(stalled)?;
        }

        let smr_engine::ExecSession { input: stdin, output: mut chunks, control } = session;
        let mut feed = pin!(async move {
            let mut input =
                input.filter(|_| has_started).unwrap_or_else(|| stream::empty().boxed());
            while let Some(Ok(bytes)) = input.next().await
                && stdin.send(bytes).await.is_ok()
            {}
            drop(stdin);
            std::future::pending::<()>().await;
        });

        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        let mut failure = None;
        loop {
            let chunk = tokio::select! {
                chunk = timeout(limit, chunks.next()) => chunk.map_err(stalled)?,
                () = &mut feed => None,
            };
            let Some(chunk) = chunk.transpose().map_err(engine_failed)? else { break };
            match (chunk.channel, output.as_ref().filter(|_| has_started)) {
                (Channel::Stdout, Some(output)) => {
                    let sent =
                        timeout(STALL_TIMEOUT, output.send(chunk.bytes)).await.map_err(stalled)?;
                    if sent.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
                (Channel::Stdout, None) if stdout.len() < MAX_OUTPUT => {
                    stdout.extend_from_slice(&chunk.bytes)
                }
                (Channel::Stderr, _) if stderr.len() < MAX_OUTPUT => {
                    stderr.extend_from_slice(&chunk.bytes)
                }
                _ => {}
            }

            while let Some(end) = stderr.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = stderr.drain(..=end).collect();
                match serde_json::from_slice(&line) {
                    Ok(Report::Failed(why)) => failure = Some(Failure::Copier(why)),
                    Ok(Report::ReceiverFailed(why)) => failure = Some(Failure::AtReceiver(why)),
                    Ok(other) => report.iter().for_each(|report| report(other.clone())),
                    Err(_) => {
                        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
                        failure = (!text.is_empty()).then_some(Failure::Copier(text)).or(failure);
                    }
                }
            }
        }

        match control.exit_code().await.map_err(engine_failed)? {
            0 if has_started => Ok(stdout),
            // The engine reports on standard output that a command cannot start.
            code => Err(failure.unwrap_or_else(|| Failure::Exited {
                command: "the copier".to_owned(),
                code,
                error: Quote::new(String::from_utf8_lossy(&stdout).trim_end()),
            })),
        }
    }
}

impl Jobs {
    pub(super) async fn remove_helper(&self, name: &str) -> Result {
        let remove = async {
            let found = self.engine.inspect(name).await?.filter(is_helper);
            remove_helpers(self.engine.as_ref(), found.into_iter().collect()).await
        };
        remove.await.map_err(engine_failed)
    }

    pub(super) async fn remove_receiver(&self, first: &ReplicaKey) -> Result {
        self.remove_helper(&receiver_name(first)).await?;
        lock(&self.copies.with_receiver).remove(first);
        Ok(())
    }

    /// Fails if a running container uses one of a set's volumes and is not allowed to. Any container may
    /// read a host directory.
    pub(super) async fn check_users(&self, set: &DataSet, allowed: AllowedUsers) -> Result {
        let running = self.engine.all_running().await.map_err(engine_failed)?;
        for container in running.iter().filter(|container| !is_helper(container)) {
            let owner = container
                .ownership
                .as_ref()
                .filter(|_| self.engine.owner().owns(&container.labels));
            let is_allowed = |mount: &Mount| match allowed {
                _ if mount.read_only && mount.kind != MountKind::Volume => true,
                AllowedUsers::Members => {
                    owner.is_some_and(|owner| owner.role != Role::OneOff && set.has(&owner.replica))
                }
                AllowedUsers::Pausable => mount.read_only || owner.is_some(),
                AllowedUsers::Nobody => false,
            };
            for mount in container.mounts.iter().filter(|mount| !is_allowed(mount)) {
                if let Some(source) =
                    set.sources().find(|source| Path::new(&mount.source).starts_with(source))
                {
                    return Err(Failure::OtherUser {
                        container: container.name.clone(),
                        node: self.control.node_name().to_owned(),
                        source: source.to_owned(),
                    });
                }
            }
        }
        Ok(())
    }
}
