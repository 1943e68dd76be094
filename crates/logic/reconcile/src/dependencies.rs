//! Readiness of a replica's dependencies.

use std::time::Duration;

use smr_model::{
    ReplicaKey, ReplicaState,
    spec::{Condition, ContainersSpec, Dependency, RestartPolicy},
};

use crate::handover::RemoteStatus;

/// A replica that others may wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The replica's key.
    pub key: ReplicaKey,
    /// The status reported by its assigned node, if there is one yet.
    pub status: Option<RemoteStatus>,
    /// Whether dependents wait for it to complete; see [`is_job`].
    pub is_job: bool,
    /// The desired generation. The result of an earlier generation does not count.
    pub generation: u64,
    /// The display name of its node, if that node is down.
    pub down_node: Option<String>,
}

/// Access to the state of other replicas.
pub trait Peers {
    /// Returns the replicas that should exist in `group`, on any node.
    fn group(&self, group: &str) -> Vec<Peer>;
}

/// The state of a replica's dependencies, which decides whether it may start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DependencyState {
    /// Every dependency is ready.
    Solved,
    /// A dependency is starting. Only a replica that restarts after an outage waits for it.
    Starting {
        /// Human-readable description of the pending dependency.
        message: String,
        /// Time after which the replica starts anyway.
        timeout: Duration,
    },
    /// A dependency is not ready yet.
    Waiting {
        /// Human-readable description of the pending dependency.
        message: String,
        /// Time after which waiting counts as a failure.
        timeout: Duration,
    },
    /// A dependency has failed and will not be restarted. The user must intervene.
    Failed {
        /// Human-readable description of the failed dependency.
        message: String,
    },
}

/// Maximum number of replicas named in a message, which every waiting replica stores in its status.
const MAX_LISTED_REPLICAS: usize = 3;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time that a starting dependency delays a replica after an outage.
const MAX_RESTART_DELAY: Duration = Duration::from_mins(5);
/// Effectively no timeout, because a job may take any amount of time.
const JOB_TIMEOUT: Duration = Duration::from_hours(24 * 365);

/// The progress of a replica as seen by its dependents.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DependencyProgress {
    Ready,
    Waits,
    Failed,
}

/// Returns whether replicas of this definition are jobs, whose dependents wait for completion. A
/// replica with readiness probes is not a job: it serves while it runs.
pub fn is_job(spec: &ContainersSpec) -> bool {
    spec.restart != RestartPolicy::Always && spec.readiness.is_empty()
}

/// Checks the dependencies of `replica` in order and reports the first one that is not ready.
///
/// `*` matches every replica of the group, a generated name matches that replica, and any other
/// name matches every replica of that object. A required dependency without a match keeps the
/// replica waiting, because it may still be applied.
pub fn dependencies(
    replica: &ReplicaKey,
    wanted: &[Dependency],
    peers: &dyn Peers,
) -> DependencyState {
    for dependency in wanted {
        let matching = matching_peers(replica, dependency, peers);
        let label = format!("{}/{}", dependency.group, dependency.name);
        let default = |jobs| if jobs { JOB_TIMEOUT } else { DEFAULT_TIMEOUT };
        let waiting = |message, jobs| DependencyState::Waiting {
            message,
            timeout: dependency.timeout.map_or(default(jobs), |t| t.0),
        };
        if matching.is_empty() && dependency.required == Some(false) {
            continue;
        }
        if matching.is_empty() {
            return waiting(format!("waiting for `{label}`, which does not exist yet"), false);
        }
        let condition = dependency.condition;
        let peers_in = |standing| {
            matching.iter().filter(move |peer| self::progress(peer, condition) == standing)
        };
        if peers_in(DependencyProgress::Failed).next().is_some() {
            let message = format!(
                "`{label}` has failed: {}",
                describe_peers(peers_in(DependencyProgress::Failed))
            );
            return DependencyState::Failed { message };
        }
        if peers_in(DependencyProgress::Waits).next().is_some() {
            let needs_completion = condition == Condition::Completed;
            let jobs = peers_in(DependencyProgress::Waits)
                .all(|peer| needs_completion || peer.is_job && condition != Condition::Started);
            let what = if jobs {
                format!("waiting for `{label}` to complete")
            } else {
                format!("waiting for `{label}`")
            };
            return waiting(
                format!("{what}: {}", describe_peers(peers_in(DependencyProgress::Waits))),
                jobs,
            );
        }
    }
    DependencyState::Solved
}

/// Checks the dependencies of a replica whose release has started before. One that has failed or whose
/// node is down must not keep it away, so only those count that are starting themselves.
pub fn starting_dependencies(
    replica: &ReplicaKey,
    wanted: &[Dependency],
    peers: &dyn Peers,
) -> DependencyState {
    for dependency in wanted {
        let mut matching = matching_peers(replica, dependency, peers);
        let progress = |peer: &Peer| progress(peer, dependency.condition);
        if matching.iter().any(|peer| progress(peer) == DependencyProgress::Ready) {
            continue;
        }

        matching.retain(is_starting);
        if !matching.is_empty() {
            let Dependency { group, name, timeout, .. } = dependency;
            return DependencyState::Starting {
                message: format!(
                    "waiting for `{group}/{name}`: {}",
                    describe_peers(matching.iter())
                ),
                timeout: timeout.map_or(DEFAULT_TIMEOUT, |it| it.0).min(MAX_RESTART_DELAY),
            };
        }
    }
    DependencyState::Solved
}

fn is_starting(peer: &Peer) -> bool {
    use ReplicaState as S;

    let is_on_its_way = |status: RemoteStatus| {
        matches!(
            status.state,
            S::Dead
                | S::Created
                | S::Clean
                | S::Pending
                | S::Prepare
                | S::DependsChecking
                | S::DependsSolved
                | S::Init
                | S::Start
                | S::ReadinessCheck
                | S::ReadinessReady
        )
    };
    peer.down_node.is_none() && peer.status.is_some_and(is_on_its_way)
}

/// Returns whether a dependency is on this replica.
pub fn is_dependency_on(dependency: &Dependency, replica: &ReplicaKey) -> bool {
    dependency.group == replica.group
        && (dependency.name == "*"
            || dependency.name == replica.name
            || dependency.name == replica.generated_name())
}

fn matching_peers(replica: &ReplicaKey, dependency: &Dependency, peers: &dyn Peers) -> Vec<Peer> {
    let mut matching = peers.group(&dependency.group);

    // A replica never waits for its own object, so `*` in its own group means the others.
    matching.retain(|peer| {
        is_dependency_on(dependency, &peer.key)
            && (&peer.key.group, &peer.key.name) != (&replica.group, &replica.name)
    });
    matching
}

/// Returns the highest index of a job that may run if at most `limit` of its replicas run at a time.
pub fn last_admitted(replica: &ReplicaKey, limit: u32, peers: &dyn Peers) -> u32 {
    let mut unfinished = peers.group(&replica.group).into_iter().filter(|peer| {
        peer.key.name == replica.name
            && progress(peer, Condition::Completed) == DependencyProgress::Waits
    });
    unfinished.nth(limit.saturating_sub(1) as usize).map_or(u32::MAX, |peer| peer.key.index)
}

impl DependencyState {
    /// Returns the state of a job's replica that `maxConcurrent` holds back.
    pub fn queued() -> Self {
        let message = "waiting for earlier replicas to finish (`maxConcurrent`)".to_owned();
        Self::Waiting { message, timeout: JOB_TIMEOUT }
    }
}

fn progress(peer: &Peer, condition: Condition) -> DependencyProgress {
    let Some(status) = peer.status else { return DependencyProgress::Waits };
    let is_current = status.generation >= peer.generation;
    match (condition, status.state) {
        // It may not run for days.
        (_, ReplicaState::Scheduled) => DependencyProgress::Ready,
        (Condition::Ready, _) => readiness_progress(peer, status),
        (_, ReplicaState::Completed) if is_current => DependencyProgress::Ready,
        (_, ReplicaState::Failed) if is_current => DependencyProgress::Failed,
        (
            Condition::Started,
            ReplicaState::ReadinessCheck | ReplicaState::ReadinessReady | ReplicaState::Running,
        ) if peer.down_node.is_none() => DependencyProgress::Ready,
        _ => DependencyProgress::Waits,
    }
}

fn readiness_progress(peer: &Peer, status: RemoteStatus) -> DependencyProgress {
    match status.state {
        // A replica that completed successfully satisfies its dependents.
        ReplicaState::Completed if !peer.is_job || status.generation >= peer.generation => {
            DependencyProgress::Ready
        }
        ReplicaState::Failed if status.generation >= peer.generation => DependencyProgress::Failed,
        _ if status.ready && peer.down_node.is_none() && !peer.is_job => DependencyProgress::Ready,
        _ => DependencyProgress::Waits,
    }
}

/// Lists the first few replicas with their states.
fn describe_peers<'a>(peers: impl Iterator<Item = &'a Peer>) -> String {
    let mut peers = peers;
    let describe = |peer: &Peer| {
        let name = peer.key.generated_name();
        let state = peer.status.map_or(ReplicaState::Created, |status| status.state);
        match &peer.down_node {
            Some(node) => format!("{name} ({node} is down)"),
            None if peer.status.is_some_and(|status| status.generation < peer.generation)
                && matches!(state, ReplicaState::Completed | ReplicaState::Failed) =>
            {
                format!("{name} (previous generation)")
            }
            None => format!("{name} ({state})"),
        }
    };
    let mut names: Vec<String> = peers.by_ref().take(MAX_LISTED_REPLICAS).map(describe).collect();
    match peers.count() {
        0 => {}
        more => names.push(format!("{more} more")),
    }
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaStatus;

    use super::*;

    struct World(Vec<Peer>);

    impl Peers for World {
        fn group(&self, group: &str) -> Vec<Peer> {
            self.0.iter().filter(|peer| peer.key.group == group).cloned().collect()
        }
    }

    fn peer(status: &ReplicaStatus, is_job: bool) -> Peer {
        let (key, seen) = (status.key.clone(), Some(RemoteStatus::from_status(status)));
        Peer { key, status: seen, is_job, generation: 1, down_node: None }
    }

    fn world(replicas: &[(&str, u32, bool)]) -> World {
        let status = |&(name, index, ready): &(&str, u32, bool)| {
            let mut status = ReplicaStatus::new(
                ReplicaKey::new("shop", name, index),
                "n",
                1,
                jiff::Timestamp::UNIX_EPOCH,
            );
            status.ready = ready;
            peer(&status, false)
        };
        World(replicas.iter().map(status).collect())
    }

    #[test]
    fn a_job_admits_the_first_unfinished_replicas() {
        let mut world = world(&[
            ("db", 1, true),
            ("job", 1, true),
            ("job", 2, true),
            ("job", 3, false),
            ("job", 4, false),
        ]);
        world.0.iter_mut().for_each(|peer| peer.status.as_mut().unwrap().generation = 1);
        let last = |world: &World| last_admitted(&ReplicaKey::new("shop", "job", 4), 2, world);
        assert_eq!(last(&world), 2);
        world.0[2].status.as_mut().unwrap().state = ReplicaState::Failed;
        assert_eq!(last(&world), 3);
        world.0[1].status.as_mut().unwrap().state = ReplicaState::Completed;
        assert_eq!(last(&world), 4);
        world.0.iter_mut().for_each(|peer| peer.generation = 2);
        assert_eq!(last(&world), 2, "results of an earlier generation do not count");
    }

    #[track_caller]
    fn check(name: &str, replicas: &[(&str, u32, bool)], expected: Option<&str>) {
        let dependency =
            Dependency { group: "shop".into(), name: name.into(), ..Dependency::default() };
        let this = ReplicaKey::new("shop", "web", 1);
        let got = dependencies(&this, &[dependency], &world(replicas));
        match (got, expected) {
            (DependencyState::Solved, None) => {}
            (DependencyState::Waiting { message, .. }, Some(text)) => assert_eq!(message, text),
            (got, _) => panic!("{got:?}"),
        }
    }

    #[test]
    fn wildcard_means_all_others_of_the_group() {
        check("*", &[("db", 1, true), ("cache", 1, true), ("web", 1, false)], None);
        check(
            "*",
            &[("db", 1, false), ("cache", 1, true)],
            Some("waiting for `shop/*`: shop-db-1 (created)"),
        );
    }

    #[test]
    fn a_message_does_not_grow_with_the_group() {
        let replicas: Vec<_> = (1..=20).map(|index| ("db", index, false)).collect();
        let three = "shop-db-1 (created), shop-db-2 (created), shop-db-3 (created)";
        check("db", &replicas, Some(&format!("waiting for `shop/db`: {three}, 17 more")));
    }

    #[test]
    fn an_object_name_means_all_its_replicas_and_a_generated_name_one() {
        let replicas = [("db", 1, true), ("db", 2, false)];
        check("db", &replicas, Some("waiting for `shop/db`: shop-db-2 (created)"));
        check("shop-db-1", &replicas, None);
    }

    #[test]
    fn a_missing_dependency_is_waited_for() {
        check("db", &[], Some("waiting for `shop/db`, which does not exist yet"));
    }

    #[test]
    fn a_dependency_can_wait_for_start_or_for_the_exit_of_a_non_job() {
        let about = |condition, state, is_job| {
            let on = Dependency {
                group: "shop".into(),
                name: "db".into(),
                condition,
                ..Dependency::default()
            };
            let peer =
                Peer { status: in_state(state, 1, is_job).status, ..in_state(state, 1, is_job) };
            match dependencies(&ReplicaKey::new("shop", "web", 1), &[on], &World(vec![peer])) {
                DependencyState::Solved => "solved",
                DependencyState::Waiting { .. } | DependencyState::Starting { .. } => "waits",
                DependencyState::Failed { .. } => "failed",
            }
        };
        use Condition::{Completed, Ready, Started};
        use ReplicaState::{Failed, ReadinessCheck, Running, Start};
        let ended = ReplicaState::Completed;
        assert_eq!(about(Ready, ReadinessCheck, false), "waits");
        assert_eq!(about(Started, Start, false), "waits");
        assert_eq!(about(Started, ReadinessCheck, false), "solved");
        assert_eq!(about(Started, Running, true), "solved", "a job that runs");
        assert_eq!(about(Started, ended, true), "solved");
        assert_eq!(about(Completed, Running, false), "waits");
        assert_eq!(about(Completed, ended, false), "solved");
        assert_eq!(about(Completed, Failed, false), "failed");
    }

    #[test]
    fn an_optional_dependency_is_waited_for_only_if_it_exists() {
        let on = |required| Dependency {
            group: "shop".into(),
            name: "db".into(),
            required,
            ..Dependency::default()
        };
        let state = |required, peers| {
            dependencies(&ReplicaKey::new("shop", "web", 1), &[on(required)], &World(peers))
        };
        assert_eq!(state(Some(false), Vec::new()), DependencyState::Solved);
        let there = vec![in_state(ReplicaState::Start, 1, false)];
        assert_ne!(state(Some(false), there), DependencyState::Solved);
        assert_ne!(state(None, Vec::new()), DependencyState::Solved);
    }

    /// Returns the dependency state of `shop/web` given one replica of `shop/db`.
    fn about(peer: Peer) -> DependencyState {
        let on = Dependency { group: "shop".into(), name: "db".into(), ..Dependency::default() };
        dependencies(&ReplicaKey::new("shop", "web", 1), &[on], &World(vec![peer]))
    }

    fn in_state(state: ReplicaState, generation: u64, is_job: bool) -> Peer {
        let key = ReplicaKey::new("shop", "db", 1);
        let status = ReplicaStatus::new(key, "n", 1, jiff::Timestamp::UNIX_EPOCH);
        let ready = state == ReplicaState::Running;
        peer(&ReplicaStatus { state, generation, ready, ..status }, is_job)
    }

    #[test]
    fn job_completion_is_waited_for_without_timeout() {
        let waits = |state, generation, text: &str| {
            let message = format!("waiting for `shop/db` to complete: shop-db-1 ({text})");
            let expected = DependencyState::Waiting { message, timeout: JOB_TIMEOUT };
            assert_eq!(about(in_state(state, generation, true)), expected);
        };
        waits(ReplicaState::Running, 1, "running");
        waits(ReplicaState::Backoff, 1, "backoff");
        waits(ReplicaState::Completed, 0, "previous generation");
        waits(ReplicaState::Failed, 0, "previous generation");
        assert_eq!(about(in_state(ReplicaState::Completed, 1, true)), DependencyState::Solved);
        let message = "`shop/db` has failed: shop-db-1 (failed)".to_owned();
        let failed = DependencyState::Failed { message };
        assert_eq!(about(in_state(ReplicaState::Failed, 1, true)), failed);
    }

    #[test]
    fn a_replica_whose_node_is_down_is_not_ready_but_a_finished_job_is_finished() {
        let lost = |peer| Peer { down_node: Some("node `n`".to_owned()), ..peer };
        match about(lost(in_state(ReplicaState::Running, 1, false))) {
            DependencyState::Waiting { message, .. } => {
                assert_eq!(message, "waiting for `shop/db`: shop-db-1 (node `n` is down)");
            }
            other => panic!("{other:?}"),
        }
        let done = lost(in_state(ReplicaState::Completed, 1, true));
        assert_eq!(about(done), DependencyState::Solved);
    }

    #[test]
    fn a_replica_with_readiness_checks_is_not_a_job() {
        let mut spec = ContainersSpec { restart: RestartPolicy::Never, ..Default::default() };
        assert!(is_job(&spec));
        spec.readiness.push(smr_model::spec::Probe::default());
        assert!(!is_job(&spec));
        assert!(!is_job(&ContainersSpec::default()));
    }

    #[test]
    fn a_started_release_waits_only_for_a_dependency_that_is_starting_on_a_ready_node() {
        let web = ReplicaKey::new("shop", "web", 1);
        let wanted = [Dependency {
            group: "shop".to_owned(),
            name: "db".to_owned(),
            ..Dependency::default()
        }];

        for (state, is_down, waits) in [
            (ReplicaState::ReadinessCheck, false, true),
            (ReplicaState::ReadinessCheck, true, false),
            (ReplicaState::Backoff, false, false),
            (ReplicaState::Failed, false, false),
            (ReplicaState::Stopped, false, false),
        ] {
            let mut world = world(&[("db", 1, false)]);
            world.0[0].status.as_mut().unwrap().state = state;
            world.0[0].down_node = is_down.then(|| "n".to_owned());

            let found = starting_dependencies(&web, &wanted, &world);
            assert_eq!(found != DependencyState::Solved, waits, "{state}");
        }
    }
}
