//! The labels with which Docker's clients ask for `schedule`, `jobs`, `backup` and `standby`.

use serde_json::{Map, Value, json};

use smr_model::{
    SourceName, Spec, parse,
    spec::{Backup, Job, Schedule, Standby},
};

const SCHEDULE: &str = "io.smr.schedule";
const BACKUP: &str = "io.smr.backup.";
const STANDBY: &str = "io.smr.standby.";
/// The fields whose labels are spelled differently.
const SPELLINGS: [(&str, &str); 4] = [
    ("timeZone", "time-zone"),
    ("maxPause", "max-pause"),
    ("maxLoss", "max-loss"),
    ("failoverAfter", "failover-after"),
];
const JOBS: &str = "io.smr.jobs.";
/// The label prefixes of swarm-cronjob and Ofelia, with our equivalents.
const FOREIGN: [(&str, &str); 3] = [
    ("swarm.cronjob.schedule", "`io.smr.schedule`"),
    ("ofelia.job-exec.", "`io.smr.jobs.NAME.cron` and `.command`, with `.in=replica`"),
    ("ofelia.job-run.", "`io.smr.jobs.NAME.cron` and `.command`"),
];

/// What the labels of a service or container say about schedules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabelledSchedules {
    /// From `io.smr.schedule`.
    pub schedule: Option<Schedule>,
    /// From `io.smr.jobs`.
    pub jobs: Vec<Job>,
    /// From `io.smr.backup`.
    pub backup: Option<Box<Backup>>,
    /// From `io.smr.standby`.
    pub standby: Option<Box<Standby>>,
    /// Warnings about the labels of other schedulers.
    pub warnings: Vec<String>,
}

/// Reads the labels. Of two with the same name, the later one counts.
///
/// # Errors
/// A message that names the label with the first error.
pub fn schedules_in_labels<'a>(
    labels: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<LabelledSchedules, String> {
    let mut schedule = Map::new();
    let mut jobs = Map::new();
    let mut warnings = Vec::new();
    let mut backup = Map::new();
    let mut standby = Map::new();

    for (label, text) in labels {
        if let Some(path) = label.strip_prefix(BACKUP) {
            match path.split_once('.') {
                Some((outer, field)) => {
                    let inner = backup.entry(outer).or_insert_with(|| json!({})).as_object_mut();
                    if let Some(inner) = inner {
                        inner.insert(field.to_owned(), value(field, text));
                    }
                }
                None => drop(backup.insert(camel_case(path), value(path, text))),
            }
        } else if let Some(field) = label.strip_prefix(STANDBY) {
            standby.insert(camel_case(field), text.into());
        } else if label == STANDBY.trim_end_matches('.') {
            return Err(format!("the label `{label}` lacks a field, such as `.every`"));
        } else if label == BACKUP.trim_end_matches('.') {
            return Err(format!("the label `{label}` lacks a field, such as `.to`"));
        } else if label == JOBS.trim_end_matches('.') {
            return Err(format!(
                "the label `{label}` lacks a name and a field, such as `.NAME.cron`"
            ));
        } else if let Some(rest) = label.strip_prefix(JOBS) {
            let (name, field) = rest
                .split_once('.')
                .ok_or_else(|| format!("the label `{label}` lacks a field, such as `.cron`"))?;
            jobs.entry(name).or_insert_with(|| json!({"name": name}))[camel_case(field)] =
                value(field, text);
        } else if let Some(rest) =
            label.strip_prefix(SCHEDULE).filter(|rest| rest.is_empty() || rest.starts_with('.'))
        {
            let field = rest.strip_prefix('.').unwrap_or("cron");
            schedule.insert(camel_case(field), value(field, text));
        } else if let Some((_, ours)) = FOREIGN
            .iter()
            .find(|(prefix, _)| label.starts_with(prefix) && label.ends_with(".schedule"))
        {
            warnings.push(format!(
                "the label `{label}` needs its own scheduler; smr runs the job itself with {ours}"
            ));
        }
    }

    if schedule.is_empty() && jobs.is_empty() && backup.is_empty() && standby.is_empty() {
        return Ok(LabelledSchedules { warnings, ..LabelledSchedules::default() });
    }

    let mut spec = json!({"image": "i", "tag": "t", "jobs": jobs.values().collect::<Vec<_>>()});
    for (field, value) in [("schedule", schedule), ("backup", backup), ("standby", standby)] {
        if !value.is_empty() {
            spec[field] = value.into();
        }
    }
    let text = json!({"kind": "containers", "meta": {"group": "g", "name": "n"}, "spec": spec})
        .to_string();
    let parsed = parse(&text, &SourceName::new("labels"));
    // An unknown field is only a warning in a file.
    if let Some(error) = parsed.errors().chain(parsed.warnings()).next() {
        let path = error.path.replacen("spec.", "io.smr.", 1);
        let mut path =
            SPELLINGS.iter().fold(path, |path, (field, label)| path.replace(field, label));
        for (index, name) in jobs.keys().enumerate() {
            path = path.replace(&format!("[{index}]"), &format!(".{name}"));
        }
        let hint = if error.hint.is_empty() { String::new() } else { format!("; {}", error.hint) };
        return Err(format!("the label `{path}`: {}{hint}", error.message));
    }

    match parsed.documents.into_iter().next().map(|it| it.definition.spec) {
        Some(Spec::Containers(spec, _)) => Ok(LabelledSchedules {
            schedule: spec.schedule,
            jobs: spec.jobs,
            backup: spec.backup,
            standby: spec.standby,
            warnings,
        }),
        _ => Err(format!("the labels `{SCHEDULE}` and `{JOBS}*` cannot be read")),
    }
}

fn value(field: &str, text: &str) -> Value {
    // A shell command may begin with a bracket too.
    let is_typed = !matches!(field, "cron" | "in" | "to" | "timeout" | "max-pause");
    let typed = serde_json::from_str(text).ok().filter(|value: &Value| {
        is_typed && (value.is_array() || value.is_u64() || (field == "start" && value.is_boolean()))
    });
    typed.unwrap_or_else(|| text.into())
}

fn camel_case(field: &str) -> String {
    SPELLINGS.iter().fold(field.to_owned(), |text, (field, label)| text.replace(label, field))
}
