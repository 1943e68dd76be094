//! This node's binary and its replacement.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use ring::digest::{Context as Digest, SHA256};
use smr_engine::container_of;
use smr_wire::{ApiError, Code, ProgramInfo, ProgramQuery, TrialEnd, program_version};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Mutex as AsyncMutex, OnceCell, watch},
};

use crate::{
    binary_file,
    trial::{self, Trial, TrialMarker},
};

/// Maximum size of a binary.
const MAX_BINARY_BYTES: u64 = 512 << 20;
/// Default length of a trial in seconds.
const DEFAULT_TRIAL_SECONDS: u64 = 120;

/// This node's binary.
pub struct Program {
    binary_path: PathBuf,
    data_dir: PathBuf,
    sha256: OnceCell<String>,
    restart: watch::Sender<bool>,
    /// Held while a new binary is being received and installed.
    upload_lock: AsyncMutex<()>,
    /// The reason the last upgrade was rolled back, if it was.
    rollback_reason: Mutex<Option<String>>,
}

/// Builds the error for a rejected request.
fn refused(code: Code, message: impl Into<String>) -> ApiError {
    ApiError::new(code, message)
}

fn internal(what: &str, error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("{what}: {error}"))
}

impl Program {
    /// Locates the running binary of the node with data directory `data`. If the node died during a
    /// trial, rolls back and `exec`s the previous binary.
    pub fn find(data: &Path) -> anyhow::Result<Arc<Self>> {
        let (restart, _) = watch::channel(false);
        let rollback_reason = match (TrialMarker::load(data)?, Trial::current()) {
            (Some(marker), _) if marker.undone.is_some() => {
                TrialMarker::remove(data)?;
                marker.undone
            }
            (Some(marker), None) => {
                if binary_file::sha256_of(&marker.program).is_ok_and(|found| found == marker.sha256)
                {
                    let why = "the node exited before the upgrade was confirmed".to_owned();
                    let program = marker.roll_back(data, why)?;
                    tracing::warn!(program = %program.display(), "rolling back to the previous binary");
                    let error = trial::exec(&program, None);
                    return Err(error).context("cannot run the previous binary");
                }
                TrialMarker::remove(data)?;
                None
            }
            (_, Some(trial)) => {
                trial.set_restart_channel(restart.clone());
                None
            }
            (None, None) => None,
        };
        Ok(Arc::new(Self {
            binary_path: binary_file::current_binary_path()
                .context("cannot find the node's own binary")?,
            data_dir: data.to_owned(),
            sha256: OnceCell::new(),
            restart,
            upload_lock: AsyncMutex::new(()),
            rollback_reason: Mutex::new(rollback_reason),
        }))
    }

    /// Waits until the binary has been replaced and the node must re-execute.
    pub async fn replaced(&self) {
        // Cannot fail, because `self` holds the sender.
        let _ = self.restart.subscribe().wait_for(|restart| *restart).await;
    }

    /// Returns whether the binary has been replaced and the node must re-execute.
    pub fn is_replaced(&self) -> bool {
        *self.restart.borrow()
    }

    /// Returns the reason the last upgrade was rolled back, if it was.
    pub fn rollback_reason(&self) -> Option<String> {
        self.rollback_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// `exec`s the binary now installed at this one's path. Returns only on failure.
    pub fn reexec(&self) -> anyhow::Error {
        let marker = TrialMarker::load(&self.data_dir)
            .ok()
            .flatten()
            .filter(|marker| marker.undone.is_none());
        let marker = marker.map(|_| TrialMarker::path(&self.data_dir));
        let error = trial::exec(&self.binary_path, marker.as_deref());
        anyhow::Error::new(error).context(format!("cannot run `{}`", self.binary_path.display()))
    }

    /// Returns information about the running binary.
    pub async fn info(&self, node: &str) -> Result<ProgramInfo, ApiError> {
        let sha256 = self.sha256.get_or_try_init(|| async {
            // Hash the running binary, not the file now at its path.
            let read = || binary_file::sha256_of(Path::new("/proc/self/exe"));
            let read = tokio::task::spawn_blocking(read).await;
            read.map_err(std::io::Error::other)
                .and_then(|read| read)
                .map_err(|error| internal("cannot read the running binary", error))
        });
        let trial = Trial::current().filter(|trial| trial.is_running());
        let own = i32::try_from(std::process::id()).ok();
        let is_contained = own.and_then(container_of).is_some();
        Ok(ProgramInfo {
            node: node.to_owned(),
            version: program_version().to_owned(),
commit: smr_wire::program_commit().map(str::to_owned),
            machine: std::env::consts::ARCH.to_owned(),
            path: self.binary_path.display().to_string(),
            sha256: sha256.await?.clone(),
            refused: binary_file::replacement_blocker(&self.binary_path),
            note: is_contained.then(|| {
                "the node runs in a container: the upgrade lasts only until the container is recreated from its image"
                    .to_owned()
            }),
            previous_version: trial.map(|trial| trial.previous_version().to_owned()),
            undone: self.rollback_reason(),
        })
    }

    /// Receives a new binary, verifies it, installs it in place of the running one and requests a
    /// restart.
    pub async fn upgrade(
        &self,
        node: &str,
        query: &ProgramQuery,
        body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<ProgramInfo, ApiError> {
        let is_digest =
            query.sha256.len() == 64 && query.sha256.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_digest {
            let message = "parameter `sha256` is not a valid SHA-256 digest";
            return Err(refused(Code::BadRequest, message).hint("expected 64 hexadecimal digits"));
        }
        let confirm = query.confirm.unwrap_or(DEFAULT_TRIAL_SECONDS);
        if !(10..=3600).contains(&confirm) {
            let message = format!("parameter `confirm` cannot be `{confirm}`");
            return Err(refused(Code::BadRequest, message).hint("expected 10 to 3600 seconds"));
        }
        let Ok(_taking) = self.upload_lock.try_lock() else {
            return Err(refused(Code::Conflict, "the node is already receiving a new binary"));
        };
        let running = self.info(node).await?;
        if let Some(why) = running.refused {
            return Err(refused(Code::Conflict, why)
                .hint("install the new version on that machine the same way as the current one"));
        }
        if running.previous_version.is_some() || self.is_replaced() {
            let message = "the node's previous upgrade is not confirmed yet";
            return Err(refused(Code::Conflict, message)
                .hint("wait until the client that started it confirms it, or the node rolls back automatically"));
        }
        let new = binary_file::with_suffix(&self.binary_path, ".new");
        let received = self.receive(&new, query, body).await;
        let installed = match received {
            Ok(version) => self.install(&new, query, version, confirm),
            Err(error) => Err(error),
        };
        if installed.is_err() {
            let _ = std::fs::remove_file(&new);
        }
        let version = installed?;
        tracing::info!(%version, program = %self.binary_path.display(), "installed a new binary, pending confirmation");
        self.restart.send_replace(true);
        let previous = Some(program_version().to_owned());
        let sha256 = query.sha256.to_ascii_lowercase();
        Ok(ProgramInfo {
            version,
            commit: None,
            sha256,
            previous_version: previous,
            undone: None,
            ..running
        })
    }

    /// Writes the file, verifies it and returns the version it reports.
    async fn receive(
        &self,
        new: &Path,
        query: &ProgramQuery,
        mut body: BoxStream<'static, Result<Bytes, ApiError>>,
    ) -> Result<String, ApiError> {
        let failed = |error| internal("cannot write the binary", error);
        let _ = std::fs::remove_file(new);
        let mut file = tokio::fs::File::create(new).await.map_err(failed)?;
        let (mut digest, mut length) = (Digest::new(&SHA256), 0_u64);
        while let Some(chunk) = body.next().await {
            let chunk = chunk?;
            length += chunk.len() as u64;
            if length > MAX_BINARY_BYTES {
                let message =
                    format!("the binary exceeds the limit of {} MiB", MAX_BINARY_BYTES >> 20);
                return Err(refused(Code::TooLarge, message));
            }
            digest.update(&chunk);
            file.write_all(&chunk).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        file.sync_all().await.map_err(failed)?;
        // Close the file: it cannot be executed while open for writing.
        drop(file.into_std().await);
        if !hex::encode(digest.finish()).eq_ignore_ascii_case(&query.sha256) {
            let message = format!("SHA-256 mismatch in the uploaded file ({length} bytes)");
            return Err(refused(Code::BadRequest, message).hint("send the file again"));
        }
        let mut head = [0; 20];
        let mut file = tokio::fs::File::open(new).await.map_err(failed)?;
        let has_header = file.read_exact(&mut head).await.is_ok();
        drop(file);
        let invalid = |why: String| {
            refused(Code::Invalid, format!("the file is not a valid binary for this node: {why}"))
                .hint("download the binary for this machine's architecture again")
        };
        if !has_header {
            return Err(invalid("it is too short".to_owned()));
        }
        binary_file::check_machine(&head, &self.binary_path).map_err(invalid)?;
        binary_file::copy_permissions(new, &self.binary_path).map_err(failed)?;
        binary_file::version(new).await.map_err(invalid)
    }

    /// Records the trial and installs the file in place of the running binary.
    fn install(
        &self,
        new: &Path,
        query: &ProgramQuery,
        version: String,
        confirm: u64,
    ) -> Result<String, ApiError> {
        let failed = |error: std::io::Error| internal("cannot replace the binary", error);
        let previous = binary_file::with_suffix(&self.binary_path, ".before");
        let marker = TrialMarker {
            program: self.binary_path.clone(),
            former: previous.clone(),
            sha256: query.sha256.to_ascii_lowercase(),
            from: program_version().to_owned(),
            to: version.clone(),
            confirm,
            undone: None,
        };
        marker
            .save(&self.data_dir)
            .map_err(|error| internal("cannot record the pending upgrade", format!("{error:#}")))?;
        binary_file::replace(new, &self.binary_path, &previous).map_err(|error| {
            let _ = TrialMarker::remove(&self.data_dir);
            failed(error)
        })?;
        Ok(version)
    }

    /// Ends the trial: confirms the new binary or rolls back to the previous one.
    pub async fn end_trial(&self, node: &str, end: TrialEnd) -> Result<ProgramInfo, ApiError> {
        let Some(trial) = Trial::current().filter(|trial| trial.is_running()) else {
            let message = "no upgrade is awaiting confirmation on this node";
            return Err(
                refused(Code::Conflict, message).hint("it was already confirmed or rolled back")
            );
        };
        match end {
            TrialEnd::Confirm => trial.confirm(),
            TrialEnd::Undo => trial.roll_back("the client requested a rollback".to_owned()),
        }
        .map_err(|error| {
            internal("cannot confirm or roll back the upgrade", format!("{error:#}"))
        })?;
        let mut info = self.info(node).await?;
        if end == TrialEnd::Undo {
            info.previous_version = Some(trial.previous_version().to_owned());
            self.restart.send_replace(true);
        }
        Ok(info)
    }
}

/// Grace period for a node to stop during a rollback.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests;
