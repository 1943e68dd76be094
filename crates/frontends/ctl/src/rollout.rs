//! `rollout`: shows and controls rollouts.

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, RolloutCommand, RolloutStatusArgs, RolloutUndoArgs, RolloutViewArgs},
    error::{Error, count},
    output::{age, history_table, rollout_table},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey, ObjectRef, ReleaseState, RolloutState};
use smr_wire::{RolloutAction, RolloutView};
use tokio::time::Instant;

use super::{DONE, Outcome, object_key, releases, waiting, with_progress_note};

/// Poll interval for rollouts, which watches do not report.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a `rollout` subcommand.
pub(crate) async fn run(settings: &Settings, command: RolloutCommand) -> Outcome {
    match command {
        RolloutCommand::Status(args) => status(settings, &args).await,
        RolloutCommand::History(args) => history(settings, &args).await,
        RolloutCommand::Pause(args) => {
            change(settings, &args.resource, RolloutAction::Pause, None).await
        }
        RolloutCommand::Resume(args) => {
            let action = if args.force { RolloutAction::Force } else { RolloutAction::Resume };
            change(settings, &args.resource.resource, action, None).await
        }
        RolloutCommand::Promote(args) => {
            change(settings, &args.resource, RolloutAction::Promote, None).await
        }
        RolloutCommand::Undo(args) => {
            change(settings, &args.resource.resource, RolloutAction::Undo, Some(&args)).await
        }
        RolloutCommand::Purge(args) => {
            let key = object_key(settings, &args.resource)?;
            let erased = settings.client()?.purge(&key).await?.versions as usize;
            settings.printer.line(format!("{key}: {} erased", count(erased, "earlier version")))?;
            Ok(DONE)
        }
    }
}

/// Resolves an argument to the key of a `containers` object.
pub(crate) async fn containers_key(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<ObjectKey, Error> {
    let key = super::names::resolve_service(settings, resource).await?;
    match key.kind {
        Kind::Containers => Ok(key),
        _ => Err(Error::usage(
            format!("`{key}` has no replicas"),
            "specify a `containers` object: `containers/GROUP/NAME`",
        )),
    }
}

async fn status(settings: &Settings, args: &RolloutStatusArgs) -> Outcome {
    if let Some(project) = releases::named_project(settings, &args.resource.resource).await? {
        return releases::status(settings, project, args).await;
    }

    let key = containers_key(settings, &args.resource.resource).await?;
    let client = settings.client()?;
    let started = Instant::now();
    let view = match args.wait {
        false => client.rollout(&key.group, &key.name).await?,
        true => wait(settings, &client, &key, args.timeout.0).await?,
    };
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&view)?,
        Output::Yaml => printer.yaml(&view)?,
        Output::Name => printer.line(state(&view))?,
        Output::Table | Output::Wide => {
            printer.lines(summary(&view, Timestamp::now()))?;
            printer.line("")?;
            printer.table(&rollout_table(&view))?;
        }
    }
    settings.note_stale(&client, Some(view.revision));
    // After an automatic rollback, the stored generation is the copy and not the one that failed.
    let failed = view.rollout.as_ref().filter(|it| it.restored == Some(view.generation));
    let generation = failed.map_or(view.generation, |it| it.to);
    let failure = view.verdict.as_ref().filter(|verdict| verdict.state == ReleaseState::Failed);
    let failure = failure.map(|verdict| waiting::release_failed(&key, &verdict.message));

    if !args.wait {
        return Ok(DONE);
    }
    if let Some(error) = stop_error(&view, generation).or(failure) {
        return Err(error);
    }

    // The rollout may have ended long ago, and says nothing about whether the replicas work now.
    let remaining = args.timeout.0.saturating_sub(started.elapsed());
    let outcome = waiting::until_working(&client, key, remaining).await;
    outcome.map_err(|error| waiting::with_total_timeout(error, args.timeout.0))?;
    Ok(DONE)
}

/// Waits until the rollout is finished or needs intervention.
async fn wait(
    settings: &Settings,
    client: &Client,
    key: &ObjectKey,
    timeout: Duration,
) -> Result<RolloutView, Error> {
    let deadline = Instant::now() + timeout;
    let mut reported = String::new();
    loop {
        let view = client.rollout(&key.group, &key.name).await?;
        if is_settled(&view) {
            return Ok(view);
        }
        let progress = progress(&view);
        if reported != progress {
            settings.printer.note(&progress);
            reported = progress;
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(Error::WaitTimeout {
                what: "rolled out".to_owned(),
                seconds: timeout.as_secs(),
                missing: vec![reported],
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the rollout will make no further progress on its own.
fn is_settled(view: &RolloutView) -> bool {
    let own = view.rollout.as_ref().filter(|it| it.restored.unwrap_or(it.to) == view.generation);

    match own {
        Some(rollout) => {
            !matches!(rollout.state, RolloutState::Updating | RolloutState::RollingBack)
        }
        None => view.verdict.as_ref().is_some_and(|verdict| {
            !matches!(verdict.state, ReleaseState::Progressing | ReleaseState::Monitoring)
        }),
    }
}

fn state(view: &RolloutView) -> &'static str {
    view.rollout.as_ref().map_or("none", |rollout| rollout.state.as_str())
}

/// Returns the summary lines shown above the replica table.
fn summary(view: &RolloutView, now: Timestamp) -> Vec<String> {
    let mut lines = vec![match &view.rollout {
        None => format!("{}: generation {}, no rollout yet", view.key, view.generation),
        Some(rollout) => format!(
            "{}: generation {}, {} ({} to {}, for {})",
            view.key,
            view.generation,
            rollout.state.as_str().replace('_', " "),
            rollout.from,
            rollout.to,
            age(rollout.since, now)
        ),
    }];
    let message = view.rollout.as_ref().map(|rollout| rollout.message.clone());
    let verdict = view.verdict.as_ref().map(|verdict| verdict.message.clone());
    lines.extend(message.into_iter().chain(verdict).find(|message| !message.is_empty()));
    lines.push(progress(view));
    lines
}

/// Formats progress as `2 of 5 replicas ready with generation 7`.
fn progress(view: &RolloutView) -> String {
    let ready = |replica: &&smr_wire::RolloutReplica| {
        replica.generation == view.generation && replica.ready
    };
    let done = view.replicas.iter().filter(ready).count();
    let all = count(view.replicas.len(), "replica");
    format!("{done} of {all} ready with generation {}", view.generation)
}

/// Returns an error if the rollout to `generation` or later is paused or rolls back. A canary that
/// awaits promotion is not an error.
pub(super) fn stop_error(view: &RolloutView, generation: u64) -> Option<Error> {
    let rollout = view.rollout.as_ref().filter(|rollout| rollout.to >= generation)?;
    match rollout.state {
        RolloutState::Paused | RolloutState::RollingBack | RolloutState::RolledBack => {
            Some(Error::RolloutStopped {
                key: view.key.to_string(),
                state: rollout.state.as_str().replace('_', " "),
                message: rollout.message.clone(),
                is_paused: rollout.state == RolloutState::Paused,
            })
        }
        _ => None,
    }
}

async fn history(settings: &Settings, args: &RolloutViewArgs) -> Outcome {
    if let Some(project) = releases::named_project(settings, &args.resource.resource).await? {
        return releases::history(settings, &project, args.output.output);
    }

    let key = containers_key(settings, &args.resource.resource).await?;
    let client = settings.client()?;
    let view = client.rollout(&key.group, &key.name).await?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&view.history)?,
        Output::Yaml => printer.yaml(&view.history)?,
        Output::Name => printer.lines(view.history.iter().map(|entry| entry.generation))?,
        Output::Table | Output::Wide => {
            printer.table(&history_table(&view.history, Timestamp::now()))?;
        }
    }
    settings.note_stale(&client, Some(view.revision));
    Ok(DONE)
}

async fn change(
    settings: &Settings,
    resource: &ObjectRef,
    action: RolloutAction,
    undo: Option<&RolloutUndoArgs>,
) -> Outcome {
    let key = containers_key(settings, resource).await?;
    let client = settings.client()?;
    let request = client.change_rollout(&key.group, &key.name, action, undo.and_then(|it| it.to));
    let response = with_progress_note(settings, "updating the rollout", request).await?;
    let words = crate::words::Words::of(&client, &key).await;
    let name = words.service(&key);
    settings.printer.line(match action {
        RolloutAction::Pause => format!("{name}: rollout paused"),
        RolloutAction::Resume | RolloutAction::Force => format!("{name}: rollout resumed"),
        RolloutAction::Promote => format!("{name}: rollout promoted to all replicas"),
        RolloutAction::Undo => match words.release() {
            Some(release) => format!("{name}: rolling back as release {}", release.number),
            None => format!("{name}: rolling back as generation {}", response.generation),
        },
    })?;
    for warning in &response.warnings {
        settings.printer.note(format_args!("note: {}", words.message(&warning.message)));
    }
    if action == RolloutAction::Undo && response.rollout.is_some() {
        settings.printer.note(format_args!(
            "the rollout is still paused; run `smrctl rollout resume {name}` to continue"
        ));
    }
    if let Some(undo) = undo.filter(|it| it.waiting.wait) {
        waiting::rolled_out(settings, &client, &key, response.generation, &undo.waiting).await?;
    }
    Ok(DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(state: Option<&str>, to: u64, ready: &[bool]) -> RolloutView {
        let time = "2026-01-31T10:00:00Z";
        let replicas: Vec<_> = ready
            .iter()
            .enumerate()
            .map(|(i, ready)| {
                serde_json::json!({
                    "name": format!("shop-web-{}", i + 1), "index": i + 1, "node": "n1",
                    "wanted": 3, "generation": 3, "state": "running", "ready": ready,
                })
            })
            .collect();
        let rollout = state.map(|state| {
            serde_json::json!({
                "uid": "u", "from": to - 1, "to": to, "state": state,
                "message": "2 replicas failed", "started": time, "since": time,
            })
        });
        serde_json::from_value(serde_json::json!({
            "revision": 9,
            "key": ObjectKey::new(Kind::Containers, "shop", "web"),
            "generation": 3, "rollout": rollout, "replicas": replicas, "history": [],
        }))
        .unwrap()
    }

    #[test]
    fn a_wait_ends_when_the_rollout_cannot_progress_on_its_own() {
        let ends = |state, to, ready: &[bool]| is_settled(&view(state, to, ready));
        assert!(ends(Some("completed"), 3, &[true]));
        assert!(ends(Some("paused"), 3, &[false]) && ends(Some("canary"), 3, &[false]));
        assert!(!ends(Some("updating"), 3, &[true]));
        assert!(!ends(Some("rolling_back"), 3, &[true]));
        assert!(!ends(Some("completed"), 2, &[true, false]), "not begun yet");
    }

    #[test]
    fn the_verdict_ends_the_wait_for_a_generation_without_a_rollout() {
        let ends = |state: ReleaseState, ready| {
            is_settled(&RolloutView { verdict: Some(state.into()), ..view(None, 3, &[ready]) })
        };
        assert!(ends(ReleaseState::Failed, false) && ends(ReleaseState::Ready, true));
        assert!(!ends(ReleaseState::Monitoring, true), "it may exit in a second");
    }

    #[test]
    fn a_stopped_rollout_is_reported_with_its_message() {
        let err = stop_error(&view(Some("paused"), 3, &[]), 3).unwrap();
        assert_eq!(
            err.report(),
            "error: the rollout of `containers/shop/web` is paused: 2 replicas failed\nhint: apply a fix, or \
             run `smrctl rollback containers/shop/web`; `smrctl rollout resume containers/shop/web` continues as it is\n"
        );
        assert!(stop_error(&view(Some("rolled_back"), 3, &[]), 3).is_some());
        assert!(stop_error(&view(Some("rolled_back"), 2, &[]), 3).is_none(), "another one");
        assert!(stop_error(&view(Some("canary"), 3, &[]), 3).is_none());
        let now = "2026-01-31T10:01:00Z".parse().unwrap();
        assert_eq!(
            summary(&view(Some("rolling_back"), 3, &[true, false]), now),
            [
                "containers/shop/web: generation 3, rolling back (2 to 3, for 1m)",
                "2 replicas failed",
                "1 of 2 replicas ready with generation 3"
            ]
        );
    }
}
