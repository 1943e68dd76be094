//! Measures the disk that holds the engine's data.
//!
//! Docker's API names the data directory but not its free space, so this process has to measure it.
//! Behind a mounted or forwarded socket, the same path may be another disk. It is therefore used
//! only if it is recognizably the engine's; otherwise the space is unknown.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use bollard::models::SystemInfo;
use smr_host::{Host, engine_mount};
use smr_model::DiskSpace;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::{DockerEngine, failure::OperationContext};
use crate::error::Error;

/// How long the paths are reused. A restarted engine may have another data directory.
const PATHS_LIFETIME: Duration = Duration::from_mins(1);
/// Timeout for finding the paths.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Where a containerd that the system runs keeps images, whatever Docker's `data-root` is.
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// Paths on the file systems that hold the engine's data.
#[derive(Debug, Default)]
pub(super) struct DiskPaths {
    paths: Vec<PathBuf>,
    found_at: Option<Instant>,
}

impl DockerEngine {
    pub(super) async fn measure_disk(&self) -> Option<DiskSpace> {
        let mut known = self.disk_paths.lock().await;
        // Keep the paths while the engine is down, since a full disk may be the cause.
        if known.found_at.is_none_or(|it| it.elapsed() >= PATHS_LIFETIME)
            && let Ok(Ok(paths)) = timeout(TIMEOUT, self.find_disk_paths()).await
        {
            *known = DiskPaths { paths, found_at: Some(Instant::now()) };
        }
        let paths = known.paths.clone();
        drop(known);
        let fullest = move || paths.iter().filter_map(|it| measure(it)).min_by_key(|it| it.free);
        spawn_blocking(|| Host::get().enter(fullest)).await.ok().flatten()
    }

    async fn find_disk_paths(&self) -> Result<Vec<PathBuf>, Error> {
        let context = OperationContext::engine("get system information");
        let limit = self.connection.limits.read;
        let info =
            self.connection.call(&context, limit, |api| async move { api.docker.info().await });
        let info = info.await?;
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let kernel = read("/proc/sys/kernel/osrelease");
        let paths = Host::get().enter(|| data_directories(&info, kernel.trim()));
        // A confined container's `/etc/hostname` is a file in the data directory of its engine.
        let mounts = read("/proc/self/mountinfo");
        if paths.is_empty()
            && let Some((id, file)) = engine_mount(&mounts)
            && self.inspect_container(id).await?.is_some()
        {
            return Ok(vec![file.into()]);
        }
        Ok(paths)
    }
}

/// Returns the engine's directories, or none if this process, which runs on `kernel`, sees others.
fn data_directories(info: &SystemInfo, kernel: &str) -> Vec<PathBuf> {
    let root = PathBuf::from(info.docker_root_dir.clone().unwrap_or_default());
    let is_local = root.is_absolute() && info.kernel_version.as_deref() == Some(kernel);
    let is_engines = match fs::read_to_string(root.join("engine-id")) {
        Ok(id) => info.id.as_deref() == Some(id.trim()),
        // Docker has written that file since version 23.
        Err(error) if error.kind() == io::ErrorKind::NotFound => root.join("containers").is_dir(),
        // Other users than root cannot look into the directory, but can measure it.
        Err(_) => root.is_dir(),
    };
    if !is_local || !is_engines {
        return Vec::new();
    }
    let mut status = info.driver_status.iter().flatten().flatten();
    let has_system_store = status.any(|it| it.starts_with("io.containerd.snapshotter"))
        && matches!(root.join("containerd/daemon").try_exists(), Ok(false));
    [root].into_iter().chain(has_system_store.then(|| CONTAINERD_ROOT.into())).collect()
}

fn measure(path: &Path) -> Option<DiskSpace> {
    let found = rustix::fs::statvfs(path).ok().filter(|it| it.f_blocks > 0)?;
    let used = found.f_blocks.saturating_sub(found.f_bfree);
    Some(DiskSpace {
        size: used.saturating_add(found.f_bavail).saturating_mul(found.f_frsize),
        free: found.f_bavail.saturating_mul(found.f_frsize),
        inodes: found.f_files,
        free_inodes: found.f_ffree,
        ..DiskSpace::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_the_same_name_is_not_taken_for_the_engines() {
        let dir = tempfile::tempdir().unwrap();
        let info = SystemInfo {
            id: Some("ours".to_owned()),
            docker_root_dir: Some(dir.path().display().to_string()),
            kernel_version: Some("6.1".to_owned()),
            ..SystemInfo::default()
        };
        let is_measured = |kernel| !data_directories(&info, kernel).is_empty();
        assert!(!is_measured("6.1"), "an empty directory");
        fs::create_dir(dir.path().join("containers")).unwrap();
        assert!(is_measured("6.1"));
        assert!(!is_measured("6.12"), "the engine is on another machine");
        fs::write(dir.path().join("engine-id"), "theirs").unwrap();
        assert!(!is_measured("6.1"));
        fs::write(dir.path().join("engine-id"), "ours").unwrap();
        assert!(is_measured("6.1"));
    }
}
