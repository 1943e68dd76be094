//! The progress of a Compose project's release: one line for each service, and how it ends.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_cli_runtime::{error::Error, output::age};
use smr_model::{
    ObjectKey, ProjectRelease, ReasonCode, ReleaseState, ReplicaState, ReplicaStatus, vocabulary,
};
use smr_wire::ServiceVerdict;

use crate::wait_state::{Occasion, ReadinessWait, serving};

/// How long something holds up a service before a log says so. Most waits end sooner.
const NOTABLE_AFTER: SignedDuration = SignedDuration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No replica has the new version yet.
    Waiting,
    Starting,
    Ready,
    Failed,
}

/// The line of a service or a step.
#[derive(Debug, Clone)]
struct Row {
    label: String,
    phase: Phase,
    /// `1/2`; empty for a step.
    count: String,
    detail: String,
    /// What holds it up, if anything does. A log gets the detail once for each.
    cause: Option<String>,
    held_since: Option<Timestamp>,
    started: Option<Timestamp>,
    ended: Option<Timestamp>,
}

/// The lines of a wait, and which of them a log already has.
#[derive(Default)]
pub(super) struct Board {
    rows: BTreeMap<ObjectKey, Row>,
    logged: BTreeSet<(ObjectKey, String)>,
}

impl Board {
    /// Brings the lines up to date. Returns those that a log gets: when a service starts, when something
    /// holds it up, and when it ends.
    pub(super) fn update(
        &mut self,
        wait: &ReadinessWait,
        verdicts: &[ServiceVerdict],
        now: Timestamp,
    ) -> Vec<String> {
        let replicas = wait.current_by_service();
        let mut news = Vec::new();

        // Single replicas have verdicts of their own. The line shows the first that is not ready.
        let mut by_service: BTreeMap<&ObjectKey, &ServiceVerdict> = BTreeMap::new();
        for verdict in verdicts {
            let shown = by_service.entry(&verdict.key).or_insert(verdict);
            if shown.status.state == ReleaseState::Ready {
                *shown = verdict;
            }
        }

        for (key, verdict) in by_service {
            let Some(target) = wait.wanted.get(key) else { continue };
            let before = self.rows.get(key);
            // A rollback stores its steps as completed.
            let is_rollback = wait.release_of(&key.group).is_some_and(|it| it.restores.is_some());
            let is_touched = target.is_changed || wait.started.iter().any(|it| it.object() == *key);
            let is_idle = !is_touched && verdict.status.state.is_up() && before.is_none();
            if is_idle || (is_rollback && wait.is_step(key)) {
                continue;
            }

            let own = replicas.get(key).map_or(&[][..], Vec::as_slice);
            let mut row = row(wait, verdict, own);
            row.started = before.and_then(|it| it.started).or((!own.is_empty()).then_some(now));
            if matches!(row.phase, Phase::Ready | Phase::Failed) {
                row.ended = before.and_then(|it| it.ended).or(Some(now));
            }

            row.held_since =
                before.filter(|it| it.cause == row.cause).map_or(Some(now), |it| it.held_since);

            let is_notable =
                row.held_since.is_some_and(|it| now.duration_since(it) >= NOTABLE_AFTER);
            let mut news_of = row.clone();
            let topic = match (row.phase, row.cause.clone().filter(|_| is_notable)) {
                (Phase::Ready | Phase::Failed, _) => Some(format!("{:?}", row.phase)),
                (_, Some(cause)) => Some(cause),
                (Phase::Starting, None) => {
                    news_of.detail = vocabulary::state(ReplicaState::Start.as_str());
                    Some(String::new())
                }
                (Phase::Waiting, None) => None,
            };
            if topic.is_some_and(|it| self.logged.insert((key.clone(), it))) {
                news.push(news_of);
            }
            self.rows.insert(key.clone(), row);
        }
        let width = self.label_width(wait);
        news.iter().map(|row| row.line(width, now)).collect()
    }

    /// Ends the lines of a wait that has succeeded. Returns those that a log lacks.
    pub(super) fn complete(&mut self, wait: &ReadinessWait, now: Timestamp) -> Vec<String> {
        let width = self.label_width(wait);
        let open = self.rows.iter_mut().filter(|(_, row)| row.phase != Phase::Ready);
        open.map(|(key, row)| {
            // The verdict can be ahead of the watch.
            if !row.count.is_empty() {
                row.count = format!("{0}/{0}", wait.wanted_count(key));
            }
            (row.phase, row.ended) = (Phase::Ready, Some(now));
            row.detail.clear();
            row.line(width, now)
        })
        .collect()
    }

    /// Returns all lines, in the order in which their services have started.
    pub(super) fn lines(&self, wait: &ReadinessWait, now: Timestamp) -> Vec<String> {
        let mut rows: Vec<&Row> = self.rows.values().collect();
        rows.sort_by_key(|row| row.started.unwrap_or(Timestamp::MAX));
        let width = self.label_width(wait);
        rows.into_iter().map(|row| row.line(width, now)).collect()
    }

    fn label_width(&self, wait: &ReadinessWait) -> usize {
        let shown =
            wait.wanted.iter().filter(|(key, it)| it.is_changed || self.rows.contains_key(key));
        shown.map(|(key, _)| wait.label(key).chars().count()).max().unwrap_or_default()
    }
}

impl Row {
    fn line(&self, width: usize, now: Timestamp) -> String {
        let Self { label, count, detail, .. } = self;
        let sign = match self.phase {
            Phase::Waiting => ' ',
            Phase::Starting => '·',
            Phase::Ready => '✓',
            Phase::Failed => '✗',
        };
        let time = self.started.map(|it| age(it, self.ended.unwrap_or(now))).unwrap_or_default();
        format!("  {sign} {label:width$}  {count:>3}  {time:>3}  {detail}").trim_end().to_owned()
    }
}

/// `replicas` are those that have the new version.
fn row(wait: &ReadinessWait, verdict: &ServiceVerdict, replicas: &[&ReplicaStatus]) -> Row {
    let ServiceVerdict { key, status, .. } = verdict;
    let is_broken = verdict.broken.as_ref().is_some_and(|it| !it.is_empty());
    let has_failed = matches!(status.state, ReleaseState::Failed | ReleaseState::RolledBack);
    let phase = match status.state {
        ReleaseState::Ready | ReleaseState::Removed if !is_broken => Phase::Ready,
        ReleaseState::Failed if replicas.is_empty() => Phase::Waiting,
        _ if has_failed => Phase::Failed,
        _ if replicas.is_empty() => Phase::Waiting,
        _ => Phase::Starting,
    };

    let reason_of = |replica: &&ReplicaStatus| {
        let is_held = matches!(replica.state, ReplicaState::Pending | ReplicaState::DependsFailed);
        serving(replica).reason().cloned().or(replica.reason.clone().filter(|_| is_held))
    };
    // A service without a node repeats what its verdict says.
    let reason = (replicas.iter().filter_map(reason_of))
        .find(|it| it.code != ReasonCode::NoNode || it.message != status.message);
    let slowest = replicas.iter().find(|it| !wait.is_done(it));

    let is_stopped =
        !replicas.is_empty() && replicas.iter().all(|it| it.state == ReplicaState::Stopped);
    let (detail, cause) = match (reason, slowest) {
        _ if is_stopped => ("stopped".to_owned(), None),
        _ if phase == Phase::Ready => (String::new(), None),
        (Some(reason), _) if status.state != ReleaseState::RolledBack => {
            (reason.message, Some(format!("{:?}", reason.code)))
        }
        _ if !status.message.is_empty() => (status.message.clone(), Some(status.message.clone())),
        (_, Some(replica)) => (vocabulary::state(replica.shown_state()), None),
        _ if status.state == ReleaseState::Monitoring => ("must stay up".to_owned(), None),
        _ if phase == Phase::Waiting => ("waiting".to_owned(), None),
        _ => (vocabulary::state(ReplicaState::Start.as_str()), None),
    };

    // After an automatic rollback, the replicas that are ready have the old version.
    let is_counted =
        |it: &&&ReplicaStatus| status.state != ReleaseState::RolledBack && wait.is_done(it);
    let ready = replicas.iter().filter(is_counted).count();
    let wanted = wait.wanted_count(key);
    let ready = match phase {
        _ if is_stopped => 0,
        Phase::Ready => wanted,
        _ => ready.min(wanted),
    };
    let count = if wait.is_step(key) { String::new() } else { format!("{ready}/{wanted}") };
    let (label, detail) = (wait.label(key), wait.reword(&detail));
    Row { label, phase, count, detail, cause, held_since: None, started: None, ended: None }
}

/// Returns the error for a release in which a service has failed, with what serves now. `history` has the
/// project's releases, newest first.
pub(super) fn failure(
    wait: &ReadinessWait,
    verdicts: &[ServiceVerdict],
    failed: &ServiceVerdict,
    is_down: bool,
    history: &[ProjectRelease],
) -> Error {
    let group = &failed.key.group;
    let release = wait.release_of(group).map(|it| it.number).unwrap_or_default();
    let is_changed = |key: &ObjectKey| wait.wanted.get(key).is_some_and(|it| it.is_changed);
    let mut earlier = history.iter().filter(|it| it.number < release);
    let previous = earlier.find(|it| it.status.state == ReleaseState::Ready).map(|it| it.number);

    let started = wait.current_by_service();
    let is_updated = |ServiceVerdict { key, status, .. }: &&ServiceVerdict| {
        let is_starting = status.state == ReleaseState::Progressing && started.contains_key(key);
        key.group == *group
            && (status.state.is_up() || is_starting)
            && is_changed(key)
            && !wait.is_step(key)
    };
    let updated: Vec<String> =
        verdicts.iter().filter(is_updated).map(|it| wait.label(&it.key)).collect();
    let service = wait.label(&failed.key);
    let is_release =
        wait.occasion != Occasion::Adjustment && wait.wanted.values().any(|it| it.is_changed);

    let message = match previous {
        _ if !is_release => format!("{service} has failed"),
        _ if is_down => {
            format!("release {release} has failed, and nothing serves in place of {service}")
        }
        None => format!("release {release} has failed"),
        Some(previous) if updated.is_empty() => {
            format!("release {release} has failed; release {previous} still serves")
        }
        Some(previous) => format!(
            "release {release} has failed; it runs in {}, and release {previous} elsewhere",
            updated.join(", ")
        ),
    };

    // A release that has only added services, as a rename does, leaves a rollback nothing to return to.
    let is_created = |key: &ObjectKey| {
        history.iter().any(|it| it.number == release && it.created.contains(&key.name))
    };
    let only_adds =
        wait.wanted.keys().filter(|it| it.group == *group && is_changed(it)).all(is_created);
    let fix =
        if wait.occasion == Occasion::Sync { "commit a fix" } else { "fix it and run `smrctl up`" };
    let hint = if is_release && previous.is_some() && !only_adds {
        format!("{fix}, or run `smrctl rollback {group}`")
    } else {
        format!("{fix}; `smrctl logs {group}` shows all output")
    };
    Error::ReleaseFailed { message, hint }
}

#[cfg(test)]
mod tests {
    use smr_model::{Kind, ReleaseStatus};
    use smr_wire::AppliedRelease;

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(Kind::Containers, "shop", name)
    }

    fn wait() -> ReadinessWait {
        let keys = ["db", "web", "web-pre-1", "worker"].map(key);
        let steps = ["web-pre-1".to_owned()].into();
        let release =
            AppliedRelease { group: "shop".into(), number: 8, steps, ..Default::default() };
        ReadinessWait::new(keys.clone().map(|it| (it, 2)))
            .monitoring(&keys[1..], None)
            .of_releases(vec![release], true)
            .in_project_words()
    }

    fn verdict(name: &str, state: ReleaseState, message: &str) -> ServiceVerdict {
        ServiceVerdict::new(key(name), ReleaseStatus::new(state, message))
    }

    #[test]
    fn a_log_gets_each_line_once_and_none_for_an_unchanged_service() {
        let (wait, mut board) = (wait(), Board::default());
        let mut update = |second, step, web, message| {
            let db = verdict("db", ReleaseState::Ready, "");
            let verdicts = [db, verdict("web", web, message), verdict("web-pre-1", step, "")];
            board.update(&wait, &verdicts, Timestamp::from_second(second).unwrap())
        };
        let (busy, ready) = (ReleaseState::Progressing, ReleaseState::Ready);
        let held = "waiting for `shop/web-pre-1` to complete";

        assert!(update(0, busy, busy, held).is_empty());
        assert_eq!(
            update(2, busy, busy, held),
            ["    web          0/1       waiting for the step of web to complete"]
        );
        assert_eq!(update(3, ready, busy, held), ["  ✓ step of web"]);
        assert_eq!(update(3, ready, ready, ""), ["  ✓ web          1/1"]);
        assert!(update(3, ready, ready, "").is_empty());
    }

    #[test]
    fn a_failure_says_what_serves() {
        let failed = verdict("web", ReleaseState::Failed, "");
        let past = |number, state: ReleaseState| ProjectRelease {
            number,
            status: state.into(),
            ..ProjectRelease::default()
        };
        let history = [past(7, ReleaseState::Failed), past(6, ReleaseState::Ready)];
        let message = |verdicts: &[ServiceVerdict], is_down, history| {
            failure(&wait(), verdicts, &failed, is_down, history).to_string()
        };

        assert_eq!(message(&[], false, &history), "release 8 has failed; release 6 still serves");
        assert_eq!(message(&[], false, &[]), "release 8 has failed");
        assert!(message(&[], true, &history).ends_with("nothing serves in place of web"));
        let worker = [verdict("worker", ReleaseState::Ready, "")];
        assert!(message(&worker, false, &history).ends_with("in worker, and release 6 elsewhere"));
    }

    #[test]
    fn a_rollback_is_advised_only_where_it_has_something_to_return_to() {
        let advises_rollback = |wait: &ReadinessWait, created: &[&str]| {
            let created = created.iter().map(|name| (*name).to_owned()).collect();
            // An unchanged service counts as changed while the release before is monitored.
            let changed = ["db", "web"].map(str::to_owned).into();
            let history = [
                ProjectRelease { number: 8, changed, created, ..ProjectRelease::default() },
                ProjectRelease {
                    number: 7,
                    status: ReleaseState::Ready.into(),
                    ..ProjectRelease::default()
                },
            ];
            let failed = verdict("web", ReleaseState::Failed, "");
            failure(wait, &[], &failed, false, &history).report().contains("smrctl rollback")
        };

        let mut wait = wait();
        assert!(advises_rollback(&wait, &[]));
        assert!(!advises_rollback(&wait, &["web", "web-pre-1", "worker"]), "a rename");
        wait.occasion = Occasion::Adjustment;
        assert!(!advises_rollback(&wait, &[]), "it would undo a release that has worked");
    }
}
