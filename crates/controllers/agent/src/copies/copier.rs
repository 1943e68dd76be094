//! Runs `smr-copier` in a helper container, so that it works without a path of the engine.

use std::{io, pin::pin, sync::LazyLock, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use smr_copier::{Command, Image, Report, Root, Task};
use smr_copies::{DataSet, VolumeCopy};
use smr_engine::{Channel, Container, Error, ExecRequest, Volume};
use smr_model::{CopiedVolume, EngineSpec, Mount, MountKind, ReplicaKey, spec::EngineOptions};
use tokio::{sync::mpsc, time::timeout};

use super::{Chunks, lock, socket};
use crate::{
    data::{Step, create_helper, failed, is_helper, remove_helpers},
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
    let mount = |(position, it): (usize, &CopiedVolume)| Mount {
        kind: if it.is_directory { MountKind::Bind } else { MountKind::Volume },
        source: it.source.clone(),
        target: format!("/data/{position}"),
        no_copy: !it.is_directory,
        ..Mount::default()
    };
    volumes.iter().enumerate().map(mount).collect()
}

/// Returns a channel and the stream of what is sent into it.
pub(super) fn pipe() -> (mpsc::Sender<Bytes>, Chunks) {
    let (sender, mut receiver) = mpsc::channel(8);
    (sender, stream::poll_fn(move |it| receiver.poll_recv(it)).map(Ok).boxed())
}

/// Where a command reads and writes. Without `output`, that is returned.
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
    pub(super) image: &'static Image,
    roots: Vec<Root>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        jobs: &'a Jobs,
        first: &'a ReplicaKey,
        name: String,
        volumes: &[CopiedVolume],
    ) -> Step<Self> {
        let image = IMAGE.as_ref().map_err(|it| format!("cannot read the running binary: {it}"))?;
        let root = |it: Mount| Root { path: it.target.into(), name: it.source, claim: None };
        Ok(Self {
            jobs,
            first,
            name,
            image,
            roots: mounts(volumes).into_iter().map(root).collect(),
        })
    }

    pub(super) fn receiver(jobs: &'a Jobs, first: &'a ReplicaKey, copy: &VolumeCopy) -> Step<Self> {
        let mut copier = Self::new(jobs, first, receiver_name(first), &copy.set.volumes)?;
        for (root, volume) in copier.roots.iter_mut().zip(&copy.set.volumes) {
            root.claim = copy.claim(volume);
        }
        lock(&jobs.copies.with_receiver).insert(first.clone());
        Ok(copier)
    }

    /// Starts the helper in place of an earlier one. It fails if one of `host_paths` is missing.
    pub(super) async fn start(&self, set: &DataSet, sends: bool, host_paths: &[String]) -> Step {
        let engine = self.jobs.engine.as_ref();
        self.jobs.remove_helper(&self.name).await?;
        self.load_image().await.map_err(|it| format!("cannot load the copier's image: {it}"))?;
        lock(&self.jobs.copies.with_state).insert(self.first.clone());
        let mut mounts = mounts(&set.volumes);
        for mount in &mut mounts {
            (mount.read_only, mount.must_exist) = (sends, sends);
        }
        let (source, target) = (state_volume(self.first), STATE.to_owned());
        mounts.push(Mount { kind: MountKind::Volume, source, target, ..Mount::default() });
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
        crate::volumes::check_volumes_exist(engine, self.first, &spec)
            .await
            .map_err(|it| it.message)?;
        let id = create_helper(engine, self.first, spec, "").await?;
        engine.start(&id).await.map_err(|it| failed(&it))
    }

    /// Loads the image unless it is there, and then removes those of earlier binaries.
    async fn load_image(&self) -> Step {
        let (engine, image) = (self.jobs.engine.as_ref(), self.image);
        let _turn = self.jobs.copies.image_turn.lock().await;
        if engine.image_present(&image.reference).await.map_err(|it| failed(&it))? {
            return Ok(());
        }
        let pieces =
            tokio::task::spawn_blocking(|| image.archive()).await.map_err(io::Error::other);
        let pieces = pieces
            .flatten()
            .map_err(|it| it.to_string())?
            .into_iter()
            .map(|it| Ok(Bytes::from(it)));
        engine.load_image(stream::iter(pieces).boxed()).await.map_err(|it| failed(&it))?;
        let is_earlier = |it: &String| it.starts_with(Image::REPOSITORY) && *it != image.reference;
        for other in engine.images().await.unwrap_or_default() {
            if !other.references.is_empty() && other.references.iter().all(is_earlier) {
                let _ = engine.remove_unused_image(&other).await;
            }
        }
        Ok(())
    }

    pub(super) async fn run(&self, command: Command) -> Step<Vec<u8>> {
        self.run_with(command, Streams::default()).await
    }

    /// Runs a command. If nobody reads `output` any more it never ends, so that the reader's error counts.
    pub(super) async fn run_with(&self, command: Command, streams: Streams<'_>) -> Step<Vec<u8>> {
        let Streams { input, output, report } = streams;
        // The others say nothing while they work.
        let limit = if matches!(command, Command::Send { .. }) {
            STALL_TIMEOUT
        } else {
            Duration::from_hours(24 * 30)
        };
        // Another engine may have a volume of the same name on this host, but not this socket.
        let socket = (input.is_some() || output.is_some())
            .then(|| format!("socket-{:016x}", fastrand::u64(..)));
        let task = Task { command, roots: self.roots.clone(), state: STATE.into(), socket };
        let request = ExecRequest {
            command: self.image.command(Some(&task)),
            stdin: task.socket.is_some(),
            ..ExecRequest::default()
        };
        let stalled = |_| format!("no progress for {} minutes", STALL_TIMEOUT.as_secs() / 60);
        let mut session =
            self.jobs.engine.exec(&self.name, request).await.map_err(|it| failed(&it))?;
        if let Some(name) = &task.socket {
            let volume = self.jobs.engine.volume(&state_volume(self.first)).await;
            let directory = volume.ok().flatten().map(|it| it.mount_point).unwrap_or_default();
            session = timeout(STALL_TIMEOUT, socket::attach(session, &directory, name))
                .await
                .map_err(stalled)?;
        }
        let smr_engine::ExecSession { input: stdin, output: mut chunks, control } = session;
        let mut feed = pin!(async move {
            let mut input = input.unwrap_or_else(|| stream::empty().boxed());
            while let Some(Ok(bytes)) = input.next().await
                && stdin.send(bytes).await.is_ok()
            {}
            drop(stdin);
            std::future::pending::<()>().await;
        });
        let (mut kept, mut lines, mut error) = (Vec::new(), Vec::new(), String::new());
        loop {
            let chunk = tokio::select! {
                chunk = timeout(limit, chunks.next()) => chunk.map_err(stalled)?,
                () = &mut feed => None,
            };
            let Some(chunk) = chunk.transpose().map_err(|it| failed(&it))? else { break };
            match (chunk.channel, &output) {
                (Channel::Stdout, Some(output)) => {
                    let sent =
                        timeout(STALL_TIMEOUT, output.send(chunk.bytes)).await.map_err(stalled)?;
                    if sent.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
                (Channel::Stdout, None) if kept.len() < MAX_OUTPUT => {
                    kept.extend_from_slice(&chunk.bytes)
                }
                (Channel::Stderr, _) if lines.len() < MAX_OUTPUT => {
                    lines.extend_from_slice(&chunk.bytes)
                }
                _ => {}
            }
            while let Some(end) = lines.iter().position(|it| *it == b'\n') {
                let line: Vec<u8> = lines.drain(..=end).collect();
                match serde_json::from_slice(&line) {
                    Ok(Report::Failed(why)) => error = why,
                    Ok(other) => report.iter().for_each(|report| report(other.clone())),
                    Err(_) => error = String::from_utf8_lossy(&line).trim_end().to_owned(),
                }
            }
        }
        match control.exit_code().await.map_err(|it| failed(&it))? {
            0 => Ok(kept),
            // The engine reports on standard output that a command cannot start.
            code if error.is_empty() => Err(format!(
                "the copier exited with code {code} {:.200}",
                String::from_utf8_lossy(&kept)
            )
            .trim_end()
            .to_owned()),
            _ => Err(error),
        }
    }
}

impl Jobs {
    async fn remove_helper(&self, name: &str) -> Step {
        let remove = async {
            let found = self.engine.inspect(name).await?.filter(is_helper);
            remove_helpers(self.engine.as_ref(), found.into_iter().collect()).await
        };
        remove.await.map_err(|it: Error| failed(&it))
    }

    pub(super) async fn remove_receiver(&self, first: &ReplicaKey) -> Step {
        self.remove_helper(&receiver_name(first)).await?;
        lock(&self.copies.with_receiver).remove(first);
        Ok(())
    }

    /// Fails if a running container uses one of a set's volumes and is not allowed to. Any container may
    /// read a host directory.
    pub(super) async fn check_users(
        &self,
        set: &DataSet,
        is_allowed: impl Fn(&Container, &Mount) -> bool,
    ) -> Step {
        for container in self
            .engine
            .all_running()
            .await
            .map_err(|it| failed(&it))?
            .iter()
            .filter(|it| !is_helper(it))
        {
            for mount in
                container.mounts.iter().filter(|it| !it.read_only || it.kind == MountKind::Volume)
            {
                let is_within =
                    |source: &&str| std::path::Path::new(&mount.source).starts_with(source);
                if let Some(source) =
                    set.sources().find(is_within).filter(|_| !is_allowed(container, mount))
                {
                    let (name, node) = (&container.name, self.control.node_name());
                    return Err(format!(
                        "the container {name} on {node} also uses `{source}`; stop it first"
                    ));
                }
            }
        }
        Ok(())
    }
}
