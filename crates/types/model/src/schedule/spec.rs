//! When a job runs.

use croner::Cron;
use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use smr_values::quantity::GoDuration;

use super::{DataJob, expression};
use crate::spec::ContainersSpec;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// When a job runs, and what happens if a run is late, slow or fails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Schedule {
    /// Minute, hour, day of the month, month and weekday, such as `30 2 * * 1-5`; or `@hourly`,
    /// `@daily`, `@weekly`, `@monthly` or `@yearly`.
    pub cron: String,
    /// Time zone of `cron`, such as `Europe/Berlin`; UTC when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// What to do while the previous run is still going: `skip` (default), `wait`, `replace` or `allow`.
    #[serde(skip_serializing_if = "is_default")]
    pub overlap: Overlap,
    /// What to do about times that are more than a minute ago: `once` (default) or `skip`.
    #[serde(skip_serializing_if = "is_default")]
    pub missed: Missed,
    /// How many times a failed or lost run is repeated.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
    /// How many finished runs are kept with their logs; 10 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<u32>,
    /// A run that takes longer is stopped and has failed. No limit when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GoDuration>,
    /// Takes the place of `cron` for the updates of a standby.
    #[serde(skip)]
    pub interval: Option<std::time::Duration>,
}

/// A command that a service runs on a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Job {
    /// Name of the job within its object.
    pub name: String,
    /// The command and its arguments.
    pub command: Vec<String>,
    /// Overrides the service's entrypoint, which gets `command` as its arguments. `[]` clears it.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "crate::spec::emptied")]
    #[schemars(with = "Vec<String>")]
    pub entrypoint: Vec<String>,
    /// Where it runs: in a `new` container beside the first replica (default), or in that `replica`.
    #[serde(rename = "in", skip_serializing_if = "is_default")]
    pub place: JobPlace,
    /// When it runs.
    #[serde(flatten)]
    pub schedule: Schedule,
}

/// What happens when a run is due while the previous one is still going.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// The new run is skipped.
    #[default]
    Skip,
    /// The new run waits, unless another one already does.
    Wait,
    /// The previous run is stopped.
    Replace,
    /// Both run.
    Allow,
}

/// What happens to due times that have passed while the cluster could not start runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Missed {
    /// The latest one runs.
    #[default]
    Once,
    /// None runs.
    Skip,
}

/// Where the command of a job runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobPlace {
    /// In a new container with the replica's image, variables, files, volumes and networks.
    #[default]
    New,
    /// In the replica's running container.
    Replica,
}

/// The due times of a [`Schedule`].
#[derive(Debug, Clone)]
pub struct Calendar(DueTimes);

#[derive(Debug, Clone)]
enum DueTimes {
    /// An interval, such as every hour. It follows real time through a clock change.
    Cron(Box<Cron>, TimeZone),
    /// Times of the day. A clock change neither drops nor repeats one.
    Fixed(Box<Cron>, TimeZone),
    /// The multiples of this many seconds.
    Every(i64),
}

/// Why a [`Schedule`] has no [`Calendar`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CalendarError {
    /// The expression is invalid, for this reason.
    Cron(String),
    /// The time zone is unknown.
    TimeZone,
}

impl Schedule {
    /// Parses the expression and looks up the time zone.
    pub fn calendar(&self) -> Result<Calendar, CalendarError> {
        if let Some(interval) = self.interval {
            return Ok(Calendar(DueTimes::Every(interval.as_secs().max(1) as i64)));
        }
        let cron =
            expression::parse(&self.cron).map_err(|it| CalendarError::Cron(it.to_string()))?;
        let zone = match self.time_zone.as_str() {
            "" => TimeZone::UTC,
            name => TimeZoneDatabase::bundled().get(name).map_err(|_| CalendarError::TimeZone)?,
        };
        // The library counts only a single time as fixed, and cron also lists and ranges.
        let is_fixed = !self.cron.split_whitespace().take(2).any(|it| it.contains(['*', '@', '?']));
        let times = if is_fixed { DueTimes::Fixed } else { DueTimes::Cron };
        Ok(Calendar(times(Box::new(cron), zone)))
    }

    /// Returns how to write `cron`, if it is malformed and runs as earlier releases have read it.
    pub fn correction(&self) -> Option<String> {
        expression::correction(&self.cron)
    }

    /// Returns the number of finished runs to keep.
    pub fn history_length(&self) -> usize {
        self.history.unwrap_or(10) as usize
    }
}

impl ContainersSpec {
    /// Returns the schedules that have a cron expression, each with the path of that field.
    pub fn cron_fields(&self) -> Vec<(String, Schedule)> {
        let mut all = Vec::new();
        all.extend(self.schedule.clone().map(|it| ("spec.schedule.cron".to_owned(), it)));
        for (index, job) in self.jobs.iter().enumerate() {
            all.push((format!("spec.jobs[{index}].cron"), job.schedule.clone()));
        }
        all.extend(
            self.auto_update.iter().map(|it| ("spec.autoUpdate.cron".to_owned(), it.schedule())),
        );
        for (job, field) in [(DataJob::Backup, "schedule"), (DataJob::Check, "check.schedule")] {
            let schedule = self.backup.as_ref().map(|it| it.schedule_of(job, ""));
            all.extend(schedule.map(|it| (format!("spec.backup.{field}"), it)));
        }
        all
    }
}

impl Calendar {
    /// Returns the first due time after `time`.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let (cron, zone) = match &self.0 {
            DueTimes::Cron(cron, _) | DueTimes::Fixed(cron, _) if !has_a_day(cron) => return None,
            DueTimes::Cron(cron, zone) => (cron, zone),
            DueTimes::Fixed(cron, zone) => return next_fixed_time(cron, zone, time),
            DueTimes::Every(seconds) => {
                return Timestamp::from_second((time.as_second() / seconds + 1) * seconds).ok();
            }
        };
        let whole = Timestamp::from_second(time.as_second()).ok()?.to_zoned_datetime(zone.clone());
        let next = cron.find_next_occurrence(&whole, false).ok()?.timestamp();
        Some(next).filter(|next| *next > time)
    }
}

/// Returns whether any date matches. The library would search thousands of years for 30 February.
fn has_a_day(cron: &Cron) -> bool {
    use croner::Weekday::{Friday, Monday, Saturday, Sunday, Thursday, Tuesday, Wednesday};
    const LEAP_YEAR: i32 = 2000;
    let weekdays = [Monday, Tuesday, Wednesday, Thursday, Friday, Saturday, Sunday];
    let mut months = (1..=12).filter(|it| cron.pattern.month_match(*it).unwrap_or(true));
    months.any(|month| {
        (1..=31).any(|day| {
            weekdays
                .iter()
                .any(|it| cron.pattern.day_match(LEAP_YEAR, month, day, *it).unwrap_or(false))
        })
    })
}

/// A time that the clock skips is due when the clock jumps, and one that it repeats only the first time.
fn next_fixed_time(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let whole = Timestamp::from_second(after.as_second()).ok()?;
    // UTC has no clock changes, so it stands for the wall clock.
    let mut wall_clock = zone.to_datetime(whole).to_zoned_datetime(TimeZone::UTC).ok()?;
    loop {
        wall_clock = cron.find_next_occurrence(&wall_clock, false).ok()?;
        let candidates = zone.to_ambiguous_timestamp(wall_clock.datetime());
        let mut due = candidates.earlier().ok()?;
        if matches!(candidates.offset(), AmbiguousOffset::Gap { .. }) {
            due = zone.following(due).next()?.timestamp();
        }
        if due > after {
            return Some(due);
        }
    }
}
