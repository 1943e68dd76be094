//! `job`: scheduled jobs and their runs.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{JobArg, JobCommand, JobRunArgs, Output},
    error::Error,
    output::{Table, age},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{JobKey, JobRun, JobRunState, OWN_JOB, ReplicaKey};
use smr_wire::{ApiError, Code, JobAction, JobView, LogQuery};

use super::{DONE, Outcome, logs};

/// Poll interval for a run, which cannot be watched.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a wait outlasts a cluster that does not answer.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(1);

/// Repeats a request of a wait, because what it waits for continues during a change of the leader.
pub(super) async fn outlast_outage<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, smr_client::Error>>,
{
    let since = Instant::now();
    loop {
        match request().await {
            Err(error) if error.is_transient() && since.elapsed() < OUTAGE_TIMEOUT => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return Ok(result?),
        }
    }
}

/// Runs a `job` subcommand.
pub(crate) async fn run(settings: &Settings, command: JobCommand) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    let (job, action) = match command {
        JobCommand::Ls(output) => return list(settings, &client, output.output).await,
        JobCommand::History(args) => {
            return history(settings, &client, &key(&args.job)?, args.output.output).await;
        }
        JobCommand::Logs(args) => {
            return print_run_logs(settings, &client, &key(&args.job)?, args.run, args.follow)
                .await;
        }
        JobCommand::Run(args) => return start(settings, &client, &args).await,
        JobCommand::Pause(job) => (key(&job)?, JobAction::Pause),
        JobCommand::Resume(job) => (key(&job)?, JobAction::Resume),
        JobCommand::Cancel(job) => (key(&job)?, JobAction::Cancel),
    };
    let numbers = client.change_job(&job, action).await?.numbers;
    match action {
        JobAction::Pause => printer.line(format_args!("job {job} is paused"))?,
        JobAction::Resume => {
            printer.line(format_args!("job {job} continues with its next due time"))?
        }
        _ if numbers.is_empty() => printer.line(format_args!("job {job} has no run to cancel"))?,
        _ => printer
            .lines(numbers.iter().map(|number| format!("job {job}: cancelling run {number}")))?,
    }
    Ok(DONE)
}

fn key(JobArg { job: text }: &JobArg) -> Result<JobKey, Error> {
    let parts: Vec<&str> = text.split('/').collect();
    let (group, name, job) = match parts[..] {
        [group, name] if !parts.contains(&"") => (group, name, OWN_JOB),
        [group, name, job] if !parts.contains(&"") => (group, name, job),
        _ => {
            return Err(Error::usage(
                format!("`{text}` is not a job"),
                "write `GROUP/NAME` or `GROUP/NAME/JOB`, as in `smrctl job ls`",
            ));
        }
    };
    Ok(JobKey { group: group.to_owned(), name: name.to_owned(), job: job.to_owned() })
}

pub(super) fn dash(text: Option<String>) -> String {
    text.filter(|it| !it.is_empty()).unwrap_or_else(|| "-".to_owned())
}

async fn list(settings: &Settings, client: &Client, output: Output) -> Outcome {
    let (mut list, printer, now) = (client.jobs().await?, settings.printer, Timestamp::now());
    list.items.retain(|it| settings.only_group.as_ref().is_none_or(|group| *group == it.key.group));
    // Restores and listings have no schedule; they are in `operation ls`.
    list.items.retain(|it| !it.state.cron.is_empty());
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|it| &it.key))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["JOB", "SCHEDULE", "NEXT", "LAST RUN", "LAST SUCCESS"]);
            for JobView { key, state } in &list.items {
                let next = state.next.map(|it| format!("in {}", age(now, it)));
                let last = state
                    .last
                    .as_ref()
                    .map(|it| format!("{} {} ago", it.progress.state.as_str(), age(it.due, now)));
                table.plain_row([
                    key.to_string(),
                    format!("{} {}", state.cron, state.time_zone).trim_end().to_owned(),
                    if state.paused { "paused".to_owned() } else { dash(next) },
                    dash(last),
                    dash(state.last_success.map(|it| format!("{} ago", age(it, now)))),
                ]);
            }
            printer.table(&table)?;
        }
    }
    settings.note_stale(client, None);
    Ok(DONE)
}

async fn history(settings: &Settings, client: &Client, job: &JobKey, output: Output) -> Outcome {
    let (history, printer, now) = (client.job(job).await?, settings.printer, Timestamp::now());
    match output {
        Output::Json => printer.json(&history)?,
        Output::Yaml => printer.yaml(&history)?,
        Output::Name => printer.lines(history.runs.iter().map(|it| it.number))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new([
                "RUN",
                "REPLICA",
                "DUE",
                "STATE",
                "EXIT CODE",
                "TOOK",
                "NODE",
                "REASON",
            ]);
            for JobRun { number, index, due, progress, .. } in history.runs {
                table.plain_row([
                    number.to_string(),
                    index.to_string(),
                    format!("{due:.0}"),
                    progress.state.as_str().to_owned(),
                    dash(progress.exit_code.map(|it| it.to_string())),
                    dash(
                        progress
                            .started
                            .filter(|_| progress.state != JobRunState::Lost)
                            .map(|it| age(it, progress.finished.unwrap_or(now))),
                    ),
                    dash(Some(progress.node)),
                    dash(Some(progress.message.to_string())),
                ]);
            }
            printer.table(&table)?;
            // The end of a reason says what to do.
            for line in table.truncated("REASON") {
                printer.note(format_args!("run {line}"));
            }
        }
    }
    settings.note_stale(client, None);
    Ok(DONE)
}

pub(super) fn refusal(code: Code, message: String, hint: String) -> Error {
    smr_client::Error::from(ApiError::new(code, message).hint(hint)).into()
}

pub(super) async fn print_run_logs(
    settings: &Settings,
    client: &Client,
    job: &JobKey,
    wanted: Option<u64>,
    follow: bool,
) -> Outcome {
    let mut runs = client.job(job).await?.runs;
    runs.retain(|it| it.progress.node_id.is_some());
    let number = wanted.or(runs.last().map(|it| it.number));
    runs.retain(|it| Some(it.number) == number);
    if runs.is_empty() {
        let which = wanted.map_or_else(|| "no run".to_owned(), |it| format!("no kept run {it}"));
        let hint = format!("`smrctl job history {job}` lists its runs");
        return Err(refusal(
            Code::NotFound,
            format!("job `{job}` has {which} that has started"),
            hint,
        ));
    }
    for run in &runs {
        let replica = ReplicaKey::new(&job.group, &job.name, run.index).generated_name();
        if runs.len() > 1 {
            settings.printer.note(format_args!("{replica} on {}:", run.progress.node));
        }
        let query =
            LogQuery { run: number, job: Some(job.job.clone()), follow, ..LogQuery::default() };
        logs::print(settings, client.logs(&job.group, &replica, &query).await?).await?;
    }
    Ok(DONE)
}

async fn start(settings: &Settings, client: &Client, args: &JobRunArgs) -> Outcome {
    let job = key(&args.job)?;
    let number =
        client.change_job(&job, JobAction::Run).await?.numbers.first().copied().unwrap_or_default();
    settings.printer.line(format_args!("job {job}: run {number} requested"))?;
    if !args.wait {
        return Ok(DONE);
    }
    let (since, see_replicas) =
        (Instant::now(), "`smrctl ps` shows the state of its replica".to_owned());
    let runs = loop {
        let history = client.job(&job).await?;
        let runs: Vec<JobRun> = history.runs.into_iter().filter(|it| it.number == number).collect();
        let is_pending = history.job.state.requested.contains(&number);
        if !is_pending && runs.iter().all(|it| !it.progress.state.is_active()) {
            break runs;
        }
        if (is_pending || runs.iter().any(JobRun::is_open)) && since.elapsed() > args.timeout.0 {
            let message = format!(
                "run {number} has not started within {} s, and keeps waiting",
                args.timeout.0.as_secs()
            );
            return Err(refusal(Code::Conflict, message, see_replicas));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let Some(run) =
        runs.iter().find(|it| it.progress.state != JobRunState::Completed).or(runs.first())
    else {
        return Err(refusal(
            Code::Conflict,
            format!("run {number} was cancelled"),
            "`smrctl events --past` shows by whom".to_owned(),
        ));
    };
    settings.printer.line(format_args!("job {job}: {}", run.outcome()))?;
    let code = run.progress.exit_code.and_then(|it| u8::try_from(it).ok()).filter(|it| *it != 0);
    Ok(if run.progress.state == JobRunState::Completed { DONE } else { code.unwrap_or(1) })
}
