//! Reports what a host has lost since its node started, and only its administrator or Docker can restore.
//!
//! A host may lack any of these on purpose, so a setting counts only once it has been seen.

use std::{collections::BTreeMap, time::Duration};

use smr_model::TroubleSubject;

use crate::{NetworkContext, status::NetworkShared};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Docker replaces its chains when it starts, so a single miss means nothing.
const MIN_MISSES: u32 = 2;

const DOCKER_RULES: &str = "docker rules";
const DOCKER_RULES_MESSAGE: &str = "Docker's firewall rules were deleted, so containers reach nothing outside the cluster, and no \
    network can be created: run `systemctl restart docker`";
const FORWARDING: &str = "forwarding";
const FORWARDING_MESSAGE: &str = "IP forwarding was turned off, so published ports do not answer, and containers reach \
    nothing outside the host: run `sysctl -w net.ipv4.ip_forward=1`, and correct `/etc/sysctl.d`";

/// By setting that has been seen, how often in a row it has been missing since.
#[derive(Default)]
struct Misses(BTreeMap<&'static str, u32>);

impl Misses {
    /// Records a check, whose `problem` says that the setting is missing. Returns it once it counts.
    fn record(&mut self, setting: &'static str, problem: Option<String>) -> Option<String> {
        if problem.is_none() {
            self.0.insert(setting, 0);
            return None;
        }

        let misses = self.0.get_mut(setting)?;
        *misses = misses.saturating_add(1);
        problem.filter(|_| *misses >= MIN_MISSES)
    }
}

pub(crate) async fn run(context: NetworkContext) {
    let mut misses = Misses::default();
    let mut report = |setting: &'static str, problem| {
        let problem = misses.record(setting, problem);
        let trouble =
            problem.clone().map(|it| (TroubleSubject::Host { setting: setting.to_owned() }, it));
        context.shared.set_troubles(setting, trouble.into_iter().collect());
        context.shared.set_problems(setting, problem.into_iter().collect());
    };

    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    while context.stop.run_until_cancelled(ticks.tick()).await.is_some() {
        if let Ok(Ok(has_rules)) = tokio::task::spawn_blocking(smr_host_net::has_docker_rules).await
        {
            report(DOCKER_RULES, (!has_rules).then(|| DOCKER_RULES_MESSAGE.to_owned()));
        }
        report(FORWARDING, (!smr_host_net::is_forwarding()).then(|| FORWARDING_MESSAGE.to_owned()));
    }
}

impl NetworkShared {
    /// Returns what to tell the user while Docker's firewall rules are missing.
    pub fn docker_rules_problem(&self) -> Option<&'static str> {
        self.has_problem(DOCKER_RULES).then_some(DOCKER_RULES_MESSAGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_lost_once_it_was_seen_and_then_missed_twice() {
        let mut misses = Misses::default();
        let reports = [false, false, true, false, false, true]
            .map(|is_there| misses.record(FORWARDING, (!is_there).then(String::new)).is_some());

        assert_eq!(reports, [false, false, false, false, true, false]);
    }
}
