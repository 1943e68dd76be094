//! CPU time and memory use of processes, and cgroups.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};

/// Clock ticks per second in `/proc/<pid>/stat`; 100 on every Linux that Rust's std supports.
const TICKS: u64 = 100;

/// Returns the CPU time of a process, excluding its children, at a resolution of 10 ms.
pub fn process_cpu_time(pid: u32) -> Result<Duration> {
    Ok(ticks(&stat_fields(&format!("/proc/{pid}/stat"))?, 11))
}

/// Returns the CPU time of the ended descendants of this process.
pub fn children_cpu_time() -> Result<Duration> {
    Ok(ticks(&stat_fields("/proc/self/stat")?, 13))
}

/// Returns the resident memory of a process in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    memory(pid, "VmRSS:")
}

/// Returns the part of that which no file backs: the heap, the stacks and relocated data.
pub fn heap_bytes(pid: u32) -> Result<u64> {
    memory(pid, "RssAnon:")
}

/// Returns the peak resident memory of a process in bytes.
pub fn most_resident_bytes(pid: u32) -> Result<u64> {
    memory(pid, "VmHWM:")
}

fn memory(pid: u32, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))
        .with_context(|| format!("process {pid} is gone"))?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .and_then(|rest| rest.split_whitespace().next())
        .and_then(|number| number.parse::<u64>().ok())
        .with_context(|| format!("no {field} in the process status"))?;
    Ok(kib * 1024)
}

/// A v2 cgroup whose processes can be killed together.
#[derive(Debug)]
pub struct Group {
    path: PathBuf,
}

impl Group {
    /// Creates a cgroup, or returns `None` if cgroups are not writable.
    pub fn create(name: &str) -> Option<Self> {
        let root = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]
            .into_iter()
            .map(Path::new)
            .find(|root| root.join("cgroup.controllers").exists())?;
        let path = root.join(name);
        fs::create_dir_all(&path).ok()?;
        path.join("cgroup.procs").exists().then_some(Self { path })
    }

    /// Returns the path of `cgroup.procs`. Writing a PID to it moves that process into the group.
    pub fn procs(&self) -> PathBuf {
        self.path.join("cgroup.procs")
    }

    /// Kills everything in the group at once.
    pub fn kill(&self) -> Result<()> {
        let file = self.path.join("cgroup.kill");
        fs::write(&file, "1").with_context(|| format!("write `{}`", file.display()))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Fails while processes are still in it; the next run with the same name reuses it.
        let _ = fs::remove_dir(&self.path);
    }
}

fn stat_fields(path: &str) -> Result<Vec<u64>> {
    let stat = fs::read_to_string(path).with_context(|| format!("read `{path}`"))?;
    let fields = stat.rsplit_once(')').context("stat line without a name")?.1;
    Ok(fields.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect())
}

/// Returns the sum of two adjacent counters (user and system time) as a duration.
fn ticks(fields: &[u64], first: usize) -> Duration {
    let sum: u64 = fields.iter().skip(first).take(2).sum();
    Duration::from_millis(sum * 1000 / TICKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_memory_and_time_can_be_read() {
        let now = resident_bytes(std::process::id()).unwrap();
        assert!(now > 100_000 && most_resident_bytes(std::process::id()).unwrap() >= now);
        assert!(process_cpu_time(std::process::id()).unwrap() < Duration::from_hours(1));
    }
}
