//! `smrctl status`: what is wrong, what has happened, and what runs.

mod report;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, OverviewArgs},
    error::{Error, count, exit},
    output::{CellColour, Printer, Table, age},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{ProblemSubject, project_group, vocabulary};
use smr_wire::{
    ApiError, AppliedRelease, Code, EventQuery, ObjectQuery, PastUsageQuery, ReplicaQuery,
};

use self::report::{Facts, Problem, Report};
use crate::{
    DONE, Outcome, events::local_time, projects::Projects, release_plan::reword,
    routes::is_leaderless, selection::Selection,
};

/// How many lines a section has, without `--output wide`.
const SECTION_LINES: usize = 12;

/// Runs `smrctl status`.
pub async fn run(settings: &Settings, args: &OverviewArgs) -> Outcome {
    let (client, now) = (settings.client()?, Timestamp::now());
    let project = args.project.as_deref().or(settings.only_group.as_deref());
    let since = args.since.seconds(now);
    let facts = match read_for(&client.with_stale_reads(false), since, project).await {
        Err(Error::Client(error)) if is_leaderless(&error) => {
            let local = read_for(&client.with_stale_reads(true), since, project).await?;
            Facts { lacks_quorum: true, ..local }
        }
        facts => facts?,
    };
    let selection = project
        .map(|text| Selection::new(settings, text, &facts.projects, &facts.replicas))
        .transpose()?;
    let mut report = Report::new(&facts, project.zip(selection.as_ref()));

    // This request has more to tell than the node's own list.
    if facts.lacks_quorum {
        let reason =
            "start the voting nodes that are down; the rest is what this node last knew".to_owned();
        report.problems.retain(|problem| problem.object != ProblemSubject::Cluster);
        report.problems.insert(
            0,
            Problem::new(
                ProblemSubject::Cluster,
                "no quorum",
                reason,
                "smrctl cluster status --stale",
            ),
        );
    }
    if let Some(project) = project.filter(|_| report.is_unknown) {
        let what = if project.contains('/') { "service" } else { "project" };
        return Err(ApiError::new(Code::NotFound, format!("{what} `{project}` not found"))
            .hint("`smrctl status` lists the projects")
            .into());
    }
    match args.output.output {
        Output::Json => settings.printer.json(&report)?,
        Output::Yaml => settings.printer.yaml(&report)?,
        Output::Name => settings.printer.lines(report.problems.iter().map(|it| &it.object))?,
        Output::Table => print(settings.printer, &report, project, SECTION_LINES)?,
        Output::Wide => print(settings.printer, &report, project, usize::MAX)?,
    }
    Ok(if report.problems.is_empty() { DONE } else { exit::REFUSED })
}

/// Reads only the group that the argument begins with, unless it turns out to mean something else, such as a replica
/// or a project of `docker compose`.
async fn read_for(client: &Client, since: i64, project: Option<&str>) -> Result<Facts, Error> {
    if let Some(word) = project.and_then(|it| it.split('/').next()) {
        let group = project_group(word);
        let facts = read(&client.for_group(Some(&group)), since, project).await?;
        if !facts.replicas.is_empty()
            && word != "containers"
            && !facts.projects.has_compose_project(word)
        {
            return Ok(facts);
        }
    }
    read(client, since, project).await
}

async fn read(client: &Client, since: i64, project: Option<&str>) -> Result<Facts, Error> {
    let objects =
        ObjectQuery { kind: Some("containers".to_owned()), names: true, ..ObjectQuery::default() };
    let events = EventQuery { since: Some(since), brief: true, ..EventQuery::default() };
    let (errors, replicas) = (
        PastUsageQuery { since, errors: true, ..PastUsageQuery::default() },
        ReplicaQuery::default(),
    );

    // Each request that waited for another would cost a distant user a round trip.
    let lists = async {
        tokio::try_join!(
            client.objects(&objects),
            client.replicas(&replicas),
            client.nodes(),
            client.routes(),
            client.volumes(),
            client.events(&events),
            client.past_usage(&errors),
        )
    };
    // Without these, the report speaks of generations. A node of the previous release has no such list.
    let history = async { client.project(project?.split('/').next()?).await.ok() };
    let releases = async { tokio::join!(client.projects(), history) };
    let (problems, projects, survival, (releases, history), lists) =
        tokio::join!(client.problems(), Projects::read(client), client.survival(), releases, lists);

    let (problems, projects) = (problems?, projects?);
    let (objects, replicas, nodes, routes, volumes, events, errors) = lists?;
    let survival = match survival {
        // A node of the previous release does not know the request.
        Err(error) if error.code() == Some(Code::NotFound) => Vec::new(),
        list => list?.items,
    };
    Ok(Facts {
        survival,
        releases: releases.unwrap_or_default().items,
        history: history.unwrap_or_default().releases,
        now: Timestamp::now(),
        lacks_quorum: false,
        problems: problems.items,
        unreleased_variables: problems.unreleased_variables,
        unnotified: problems.unnotified,
        projects,
        objects: objects.items,
        replicas: replicas.items,
        nodes: nodes.items,
        routes: routes.items,
        volumes: volumes.items,
        events: events.items,
        errors,
    })
}

fn print(
    printer: Printer,
    report: &Report,
    project: Option<&str>,
    limit: usize,
) -> Result<(), Error> {
    print_problems(printer, report, limit)?;
    print_recent(printer, report, limit)?;
    print_items(printer, report, project, limit)?;
    print_nodes_and_risks(printer, report, limit)
}

fn print_problems(printer: Printer, report: &Report, limit: usize) -> Result<(), Error> {
    if report.problems.is_empty() {
        printer.line("No problems.")?;
    } else {
        printer.alarm(&format!("{}:", count(report.problems.len(), "problem")))?;
    }

    for Problem { object, short_name, state, reason, help, since } in
        report.problems.iter().take(limit)
    {
        let release = report.release_of(object);
        let (object, state) = match release {
            Some(release) => (project_subject(object, release), vocabulary::state(state)),
            None => {
                let short = short_name.clone().filter(|_| printer.is_terminal());
                (short.unwrap_or_else(|| object.to_string()), state.replace('_', " "))
            }
        };
        let (reason, help) = (reword(reason, &report.releases), reword(help, &report.releases));
        let since = since.map(|it| format!(" since {}", local_time(it))).unwrap_or_default();
        print_wrapped(printer, &format!("  {object}: {state}{since}: {reason}"))?;
        // A command stays on one line, so that it can be pasted.
        printer.line(format_args!("    next: {}", help.replace(char::is_control, " ")))?;
    }
    print_omitted(printer, report.problems.len(), limit)
}

/// Names the subject of a problem in the words of its project.
fn project_subject(subject: &ProblemSubject, release: &AppliedRelease) -> String {
    match subject {
        ProblemSubject::Replica(key) if release.steps.contains(&key.name) => {
            vocabulary::step(&key.service().to_string())
        }
        ProblemSubject::Rollout(service) => format!("release of {service}"),
        ProblemSubject::Release(group) => format!("release of {group}"),
        _ => vocabulary::shorten_keys(&subject.to_string(), &release.group),
    }
}

fn print_recent(printer: Printer, report: &Report, limit: usize) -> Result<(), Error> {
    let (mut failures, mut recent): (Vec<_>, Vec<_>) = report
        .recent
        .iter()
        .rev()
        .filter(|it| it.is_trouble || !it.is_of_step)
        .partition(|it| it.is_trouble);
    failures.sort_by_key(|it| std::cmp::Reverse(it.last));
    // Failures take precedence, but not over the latest changes, which may explain them.
    let older_changes = recent.split_off(recent.len().min(3));
    recent.extend(failures.into_iter().chain(older_changes));
    recent.truncate(limit);
    recent.sort_by_key(|it| it.first);

    printer.lines((!recent.is_empty()).then_some("\nRecently:"))?;
    for it in recent {
        let repeats = if it.count > 1 {
            format!(" ({} times, until {})", it.count, local_time(it.last))
        } else {
            String::new()
        };
        print_wrapped(
            printer,
            &format!(
                "  {} {} {}: {}{repeats}",
                local_time(it.first),
                if it.is_trouble { '!' } else { ' ' },
                if it.is_of_step { vocabulary::step(&it.subject) } else { it.subject.clone() },
                reword(&it.text, &report.releases)
            ),
        )?;
    }
    print_omitted(printer, report.recent.len(), limit)
}

fn print_items(
    printer: Printer,
    report: &Report,
    project: Option<&str>,
    limit: usize,
) -> Result<(), Error> {
    printer.line("")?;
    let mut table = Table::new([
        if project.is_some() { "SERVICE" } else { "PROJECT" },
        "READY",
        "RELEASE",
        "URLS",
    ]);
    for it in report.items.iter().filter(|it| !it.is_step).take(limit) {
        let ready =
            if it.wanted == 0 { it.idle.to_owned() } else { format!("{}/{}", it.ready, it.wanted) };
        let urls = if it.urls.is_empty() { "-".to_owned() } else { it.urls.join(" ") };
        let release = it.project_release.map_or_else(|| it.release.clone(), |it| it.to_string());
        let release = format!("{release}, {} ago", age(it.changed, Timestamp::now()));
        table.row([
            (it.name.clone(), CellColour::Plain),
            (ready, if it.ready < it.wanted { CellColour::Bad } else { CellColour::Good }),
            (release, CellColour::Plain),
            (urls, CellColour::Plain),
        ]);
    }

    if !report.items.is_empty() {
        printer.table(&table)?;
    } else if project.is_none() {
        printer.line("No projects yet: `smrctl up` deploys the Compose file of a directory.")?;
    }
    print_omitted(printer, report.items.len(), limit)
}

fn print_nodes_and_risks(printer: Printer, report: &Report, limit: usize) -> Result<(), Error> {
    let list = |names: &[String]| {
        if names.len() > limit {
            format!("{} and {} more", names[..limit].join(", "), names.len() - limit)
        } else {
            names.join(", ")
        }
    };
    let nodes: Vec<_> =
        report.nodes.iter().map(|(state, names)| format!("{} {state}", list(names))).collect();

    printer.line("")?;
    print_wrapped(printer, &format!("Nodes: {}", nodes.join("; ")))?;
    if !report.without_backup.is_empty() {
        print_wrapped(
            printer,
            &format!(
                "Data without a backup: {} (`smrctl volume ls`)",
                list(&report.without_backup)
            ),
        )?;
    }
    if !report.unreleased_variables.is_empty() {
        let projects = list(&report.unreleased_variables);
        print_wrapped(printer, &format!("Variables that wait for an apply or sync: {projects}"))?;
    }
    if let Some(note) = &report.unnotified {
        print_wrapped(printer, &format!("Note: {note}"))?;
    }

    printer.lines((!report.survival.is_empty()).then_some("If a node fails:"))?;
    for it in report.survival.iter().take(limit) {
        print_wrapped(printer, &format!("  {}: {}", it.project, it.summary))?;
    }
    print_omitted(printer, report.survival.len(), limit)
}

/// Says how many of a section's `total` lines were left out, if any.
fn print_omitted(printer: Printer, total: usize, limit: usize) -> Result<(), Error> {
    if total > limit {
        print_wrapped(printer, &format!("  and {} more: `--output wide`", total - limit))
    } else {
        Ok(())
    }
}

fn print_wrapped(printer: Printer, text: &str) -> Result<(), Error> {
    printer.paragraph(&text.replace(char::is_control, " "), 6)
}
