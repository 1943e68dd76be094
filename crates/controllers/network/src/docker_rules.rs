//! Reports that Docker's firewall rules are gone, as after `nft flush ruleset`. Only Docker can restore them.

use std::time::Duration;

use crate::{NetworkContext, status::NetworkShared};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Docker replaces its chains when it starts, so a single miss means nothing.
const MIN_MISSES: u32 = 2;
const COMPONENT: &str = "docker rules";
const MESSAGE: &str = "Docker's firewall rules were deleted, so containers reach nothing outside the cluster, and no \
    network can be created: run `systemctl restart docker`";

pub(crate) async fn run(context: NetworkContext) {
    // `None` until the rules have been seen, because an engine may be configured without any.
    let mut misses = None::<u32>;
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while context.stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let Ok(Ok(has_rules)) = tokio::task::spawn_blocking(smr_host_net::has_docker_rules).await
        else {
            continue;
        };
        misses = if has_rules { Some(0) } else { misses.map(|count| count.saturating_add(1)) };
        let problem = (misses >= Some(MIN_MISSES)).then(|| MESSAGE.to_owned());
        context.shared.set_problems(COMPONENT, problem.into_iter().collect());
    }
}

impl NetworkShared {
    /// Returns what to tell the user while Docker's firewall rules are missing.
    pub fn docker_rules_problem(&self) -> Option<&'static str> {
        self.has_problem(COMPONENT).then_some(MESSAGE)
    }
}
