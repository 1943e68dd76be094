//! `operation`: backups, restores and moves, while they run and afterwards.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{OperationCommand, Output},
    error::Error,
    output::{Table, age},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{JobKey, JobRun, JobRunState, ReplicaKey};
use smr_wire::{Code, JobAction, OperationView};

use super::{
    DONE, Outcome,
    job::{POLL_INTERVAL, dash, print_run_logs, refusal},
};

/// How long a wait lasts while no node begins the operation, or the cluster does not answer.
const PATIENCE: Duration = Duration::from_secs(120);

/// Runs an `operation` subcommand.
pub(crate) async fn run(settings: &Settings, command: OperationCommand) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let id = match &command {
        OperationCommand::Ls(output) => return list(settings, &client, output.output).await,
        OperationCommand::Inspect(it)
        | OperationCommand::Logs(it)
        | OperationCommand::Wait(it)
        | OperationCommand::Cancel(it) => &it.id,
    };
    let mut parts = client.operations().await?.items;
    parts.retain(|it| it.id == *id);
    let Some(OperationView { key, run, .. }) = parts.first() else {
        let hint = "`smrctl operation ls` lists those that are kept".to_owned();
        return Err(refusal(Code::NotFound, format!("operation `{id}` does not exist"), hint));
    };
    match command {
        OperationCommand::Logs(_) => {
            return print_run_logs(settings, &client, key, Some(run.number), false).await;
        }
        OperationCommand::Wait(_) => drop(wait(settings, &client, key, run.number, true).await?),
        OperationCommand::Cancel(_) if parts.iter().any(|it| it.run.progress.state.is_active()) => {
            client.change_job(key, JobAction::Cancel).await?;
            printer.line(format_args!("cancelling {id}"))?;
        }
        OperationCommand::Cancel(_) => printer.line(format_args!("{id} has ended already"))?,
        OperationCommand::Inspect(_) | OperationCommand::Ls(_) => printer.json(&parts)?,
    }
    Ok(DONE)
}

async fn list(settings: &Settings, client: &Client, output: Output) -> Outcome {
    let (mut list, printer, now) = (client.operations().await?, settings.printer, Timestamp::now());
    list.items.retain(|it| settings.only_group.as_ref().is_none_or(|group| *group == it.key.group));
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|it| &it.id))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["OPERATION", "REPLICA", "AGE", "STATE", "NODE", "DETAILS"]);
            for OperationView { id, run: JobRun { index, due, progress, .. }, .. } in list.items {
                let details =
                    if progress.message.is_empty() { progress.step } else { progress.message }
                        .to_string();
                let state = progress.state.as_str().to_owned();
                table.plain_row([
                    id,
                    index.to_string(),
                    age(due, now),
                    state,
                    dash(Some(progress.node)),
                    dash(Some(details)),
                ]);
            }
            printer.table(&table)?;
        }
    }
    settings.note_stale(client, None);
    Ok(DONE)
}

/// Waits until an operation has ended in all replicas, and returns their runs if all have succeeded.
pub(super) async fn wait(
    settings: &Settings,
    client: &Client,
    key: &JobKey,
    number: u64,
    shows_steps: bool,
) -> Result<Vec<JobRun>, Error> {
    let (id, mut shown, mut since) = (key.operation_id(number), String::new(), Instant::now());
    let name = |run: &JobRun| ReplicaKey::new(&key.group, &key.name, run.index).generated_name();
    let runs = loop {
        // The operation outlives a change of the leader, so the wait should too.
        let history = match client.job(key).await {
            Err(error) if error.code() != Some(Code::NotFound) && since.elapsed() < PATIENCE => {
                None
            }
            history => Some(history?),
        };
        if let Some(mut history) = history {
            history.runs.retain(|it| it.number == number);
            if !history.job.state.requested.contains(&number)
                && history.runs.iter().all(|it| !it.progress.state.is_active())
            {
                break history.runs;
            }
            if let Some(run) =
                history.runs.iter().find(|it| it.progress.state == JobRunState::Running)
            {
                let line = format!("{}: {}", name(run), run.progress.step);
                if shows_steps && !run.progress.step.is_empty() && line != shown {
                    settings.printer.note(format_args!("{line}"));
                }
                (shown, since) = (line, Instant::now());
            } else if since.elapsed() > PATIENCE {
                let hint = format!(
                    "`smrctl ps` shows why its replica waits; `smrctl operation cancel {id}` ends it"
                );
                return Err(refusal(
                    Code::Conflict,
                    format!("{id} has not started, and keeps waiting"),
                    hint,
                ));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    let failed = runs.iter().find(|it| it.progress.state != JobRunState::Completed);
    if failed.is_some() || runs.is_empty() {
        let why = failed.map_or_else(
            || "it was cancelled".to_owned(),
            |it| format!("{}: {}", name(it), it.progress.message),
        );
        return Err(refusal(
            Code::Conflict,
            format!("{id} has failed: {why}"),
            format!("`smrctl operation logs {id}` has the details"),
        ));
    }

    if shows_steps {
        settings
            .printer
            .lines(runs.iter().map(|it| format!("{}: {}", name(it), it.progress.step)))?;
    }
    Ok(runs)
}
