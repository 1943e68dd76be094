//! CPU and memory usage of containers.

use std::time::Duration;

use bollard::{models::ContainerStatsResponse, query_parameters::StatsOptionsBuilder};
use futures_util::TryStreamExt as _;

use super::{
    DockerEngine,
    failure::{OperationContext, is_status},
};
use crate::{error::Error, types::Usage};

impl DockerEngine {
    pub(super) async fn container_usage(&self, id: &str) -> Result<Option<Usage>, Error> {
        let context = OperationContext::container("get the resource usage of", id);
        let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
        let answer = self
            .connection
            .try_call(&context, self.connection.limits.read, |api| {
                let options = options.clone();
                async move { Box::pin(api.docker.stats(id, Some(options))).try_next().await }
            })
            .await?;
        match answer {
            Ok(stats) => Ok(stats.as_ref().and_then(usage)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(self.classify(&context, error)),
        }
    }
}

/// Converts engine stats. Returns `None` for a container that is not running.
fn usage(stats: &ContainerStatsResponse) -> Option<Usage> {
    let cpu = stats.cpu_stats.as_ref()?.cpu_usage.as_ref()?.total_usage?;
    let memory = stats.memory_stats.as_ref()?;
    // Subtract the reclaimable page cache as `docker stats` does. The key differs between cgroup v1
    // and v2.
    let cached = memory.stats.as_ref().and_then(|stats| {
        stats.get("total_inactive_file").or_else(|| stats.get("inactive_file")).copied()
    });
    let memory = memory.usage?.saturating_sub(cached.unwrap_or(0));
    Some(Usage { cpu: Duration::from_nanos(cpu), memory })
}

#[cfg(test)]
mod tests {
    use bollard::models::{ContainerCpuStats, ContainerCpuUsage, ContainerMemoryStats};

    use super::*;

    fn of(cpu: u64, memory: Option<u64>, cached: u64) -> Option<Usage> {
        let cpu_usage = ContainerCpuUsage { total_usage: Some(cpu), ..Default::default() };
        let cpu_stats = ContainerCpuStats { cpu_usage: Some(cpu_usage), ..Default::default() };
        let caches = [("inactive_file".to_owned(), cached)].into();
        let memory_stats =
            ContainerMemoryStats { usage: memory, stats: Some(caches), ..Default::default() };
        usage(&ContainerStatsResponse {
            cpu_stats: Some(cpu_stats),
            memory_stats: Some(memory_stats),
            ..Default::default()
        })
    }

    #[test]
    fn caches_are_not_used_memory_and_an_ended_container_uses_nothing() {
        let expected = Usage { cpu: Duration::from_millis(1500), memory: 600 };
        assert_eq!(of(1_500_000_000, Some(900), 300), Some(expected));
        assert_eq!(of(0, None, 0), None);
    }
}
