//! Host resource usage, read from `/proc`.

use std::{io, time::Duration};

/// Milliseconds per CPU time unit in `/proc/stat`, independent of the kernel's tick rate.
const TICK_MILLIS: u64 = 10;

/// The resource usage of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Machine {
    /// Total busy CPU time.
    pub(crate) cpu: Duration,
    /// Bytes of memory in use, excluding reclaimable memory.
    pub(crate) memory: u64,
}

/// Reads the CPU and memory usage.
pub(crate) async fn read() -> io::Result<Machine> {
    let stat = tokio::fs::read_to_string("/proc/stat").await?;
    let memory = tokio::fs::read_to_string("/proc/meminfo").await?;
    let unknown = || io::Error::new(io::ErrorKind::InvalidData, "unexpected format in /proc");
    parse(&stat, &memory).ok_or_else(unknown)
}

fn parse(stat: &str, meminfo: &str) -> Option<Machine> {
    // Fields: user, nice, system, idle, iowait, irq, softirq, steal.
    let all = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = all.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let busy = |index: usize| ticks.get(index).copied();
    let ticks: u64 = [busy(0)?, busy(1)?, busy(2)?, busy(5)?, busy(6)?].iter().sum();
    let kib = |key: &str| -> Option<u64> {
        let value = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
        value.trim().trim_end_matches(" kB").parse().ok()
    };
    let memory = kib("MemTotal:")?.saturating_sub(kib("MemAvailable:")?) * 1024;
    Some(Machine { cpu: Duration::from_millis(ticks * TICK_MILLIS), memory })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_caches_are_not_used() {
        let stat = "cpu  100 20 30 4000 500 6 7 8 0 0\ncpu0 1 2 3\n";
        let memory = "MemTotal:        1000 kB\nMemFree:  10 kB\nMemAvailable:     400 kB\n";
        let expected = Machine { cpu: Duration::from_millis(1630), memory: 600 * 1024 };
        assert_eq!(parse(stat, memory), Some(expected));
        assert_eq!(parse("", memory), None);
    }
}
