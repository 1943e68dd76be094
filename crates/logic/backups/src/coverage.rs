//! What a backup covers: which mounts of a replica, and what is left out of them.

use smr_model::{Mount, MountKind};

use crate::{data_path, patterns};

/// The data that a backup reads. Its snapshot records the same, so a restore needs no definition.
#[derive(Debug, Clone)]
pub struct Coverage {
    mounts: Vec<Mount>,
    /// restic's patterns. Each begins with the path of one mount in the helper.
    excludes: Vec<String>,
    /// Where the helper sees the backup target among the data.
    targets: Vec<String>,
}

impl Coverage {
    /// Applies a user's patterns to the mounts with data. `target` is the host path of a backup target
    /// that is a directory.
    pub fn new(mounts: &[Mount], exclude: &[String], target: Option<&str>) -> Self {
        let mut coverage = Self { mounts: Vec::new(), excludes: Vec::new(), targets: Vec::new() };
        for mount in mounts {
            let root = data_path(&mount.target);
            let anchor = |pattern: &String| patterns::anchor(pattern, &mount.target, &root);
            let excludes: Vec<String> = exclude.iter().filter_map(anchor).collect();
            let target = target.and_then(|target| path_in_helper(mount, target));
            if patterns::Matcher::new(&excludes).matches(&root) || target.as_ref() == Some(&root) {
                continue;
            }
            coverage.mounts.push(mount.clone());
            coverage.excludes.extend(excludes);
            coverage.targets.extend(target);
        }
        coverage
    }

    /// Returns the mounts that are backed up.
    pub fn mounts(&self) -> &[Mount] {
        &self.mounts
    }

    /// Returns their paths in the helper.
    pub fn paths(&self) -> Vec<String> {
        self.mounts.iter().map(|mount| data_path(&mount.target)).collect()
    }

    /// Returns the paths in the helper that are the backup target. No restore may touch them.
    pub fn targets(&self) -> &[String] {
        &self.targets
    }

    /// Returns the arguments of `restic backup` that select the files.
    pub fn backup_arguments(&self) -> Vec<String> {
        // The target comes last, so that no negated pattern includes it again.
        let targets = self.targets.iter().map(|path| patterns::escape(path));
        let excludes = self.excludes.iter().cloned().chain(targets);
        excludes.map(|pattern| format!("--exclude={pattern}")).chain(self.paths()).collect()
    }

    /// Returns the arguments of `find` that list the files with content, also the excluded ones.
    pub fn find_arguments(&self) -> Vec<String> {
        let mut arguments = self.paths();
        for target in &self.targets {
            arguments.extend(["-path".to_owned(), patterns::escape(target)]);
            arguments.extend(["-prune", "-o"].map(str::to_owned));
        }
        arguments.extend(["-type", "f", "!", "-size", "0", "-print"].map(str::to_owned));
        arguments
    }

    /// Returns the arguments of `restic restore` that leave the backup target alone.
    pub fn restore_arguments(&self) -> Vec<String> {
        let below_root = |path: &String| patterns::escape(path.replacen("/data", "", 1).as_str());
        self.targets.iter().map(|path| format!("--exclude={}", below_root(path))).collect()
    }
}

/// Returns where the helper sees a host path through a mount, if that contains it.
fn path_in_helper(mount: &Mount, host_path: &str) -> Option<String> {
    if mount.kind != MountKind::Bind {
        return None;
    }
    let mut inner = patterns::components(host_path);
    let is_inside = patterns::components(&mount.source).all(|outer| inner.next() == Some(outer));
    is_inside.then(|| inner.fold(data_path(&mount.target), |path, name| format!("{path}/{name}")))
}
