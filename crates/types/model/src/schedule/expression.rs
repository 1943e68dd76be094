//! Reads cron expressions, with the meaning that they had in every release.
//!
//! Up to 0.6, the library guessed at malformed expressions, such as `0 0 5, * *`. It now refuses most of
//! them, and reads a few differently. Stored ones must keep their times, and must still equal their files.
//! So they stay as they were written, and are corrected each time that they are read. An apply refuses
//! only those that its object does not have yet.

use croner::{
    Cron, CronError,
    parser::{CronParser, Seconds, Year},
};

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];

/// Parses an expression, or its correction.
pub(super) fn parse(expression: &str) -> Result<Cron, CronError> {
    parse_as_written(correction(expression).as_deref().unwrap_or(expression))
}

/// Returns how to write what 0.6 made of a malformed expression. Other expressions have no correction.
pub(super) fn correction(expression: &str) -> Option<String> {
    let guess = guess(expression)?;
    let guessed = parse_as_written(&guess).ok()?.pattern;

    // Where the library accepts both, only their days can differ.
    let is_same = parse_as_written(expression).is_ok_and(|it| {
        it.pattern.days == guessed.days && it.pattern.days_of_week == guessed.days_of_week
    });
    (!is_same).then_some(guess)
}

fn parse_as_written(expression: &str) -> Result<Cron, CronError> {
    let mut fields: Vec<String> = expression.split_whitespace().map(str::to_owned).collect();
    if let [_, _, _, _, weekdays] = &mut fields[..] {
        *weekdays = weekdays.split(',').map(step_to_sunday).collect::<Vec<_>>().join(",");
    }

    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    parser.sloppy_ranges(true).build().parse(&fields.join(" "))
}

/// Extends a weekday step such as `1/2` to day 7, Sunday. The cron library would stop at Saturday.
fn step_to_sunday(entry: &str) -> String {
    let is_day = |start: &str| start.ends_with(char::is_alphanumeric) && !start.contains('-');
    match entry.split_once('/') {
        Some((start, step)) if is_day(start) && !step.ends_with(['L', 'l']) => {
            format!("{start}-7/{step}")
        }
        _ => entry.to_owned(),
    }
}

/// Spells out what 0.6 read. Returns `None` for some of what it refused, and for what was never due.
fn guess(expression: &str) -> Option<String> {
    // Names were replaced wherever they stood: `jan` was Monday, and `SUN-SUN` the whole week.
    let mut text = expression.to_uppercase().replace("-SUN", "-7");
    for (name, number) in WEEKDAYS.iter().zip(0..).chain(MONTHS.iter().zip(1..)) {
        text = text.replace(name, &number.to_string());
    }
    let is_legal = |c: char| c.is_ascii_digit() || c.is_whitespace() || "*/,-?+#LW".contains(c);
    let fields: Vec<&str> = text.split_whitespace().collect();
    let (&[minutes, hours, days, months, weekdays], true) =
        (&fields[..], text.chars().all(is_legal))
    else {
        return None;
    };

    let (both, weekdays) = weekdays.strip_prefix('+').map_or(("", weekdays), |rest| ("+", rest));
    let [minutes, hours, months] = [minutes, hours, months].map(|it| Some(entries(it)?.join(",")));
    let (days, weekdays) = (guess_days(days)?, guess_weekdays(weekdays)?);

    // Either day field suffices, so an empty one left the choice to the other.
    let decides_alone = |field: &str| both.is_empty() && !matches!(field, "" | "*" | "?");
    let (days, weekdays) = match (days.as_str(), weekdays.as_str()) {
        ("", other) => ("*", decides_alone(other).then_some(other)?),
        (other, "") => (decides_alone(other).then_some(other)?, "*"),
        fields => fields,
    };
    Some(format!("{} {} {days} {} {both}{weekdays}", minutes?, hours?, months?))
}

/// Empty entries were skipped, and a list with a wildcard was refused.
fn entries(field: &str) -> Option<Vec<&str>> {
    let all: Vec<&str> = field.split(',').filter(|it| !it.is_empty()).collect();
    (!field.contains(',') || !all.iter().any(|it| matches!(*it, "*" | "?"))).then_some(all)
}

/// What followed a `W` was dropped, and so was `L` beside `LW`.
fn guess_days(field: &str) -> Option<String> {
    let mut all = entries(field)?;
    for entry in &mut all {
        *entry = entry.split_inclusive('W').next()?;
    }
    if all.contains(&"LW") {
        all.retain(|it| *it != "L");
    }
    Some(all.join(","))
}

/// An `L` without a day was dropped, and so was text between the two. Only 0 had a last Sunday, not 7.
fn guess_weekdays(field: &str) -> Option<String> {
    let mut all = Vec::new();
    for entry in entries(field)?.into_iter().filter(|it| *it != "L") {
        let days = match entry.split_once('#') {
            _ if !entry.ends_with('L') => {
                all.push(entry.to_owned());
                continue;
            }
            Some((days, _)) => days,
            None if entry.contains(['-', '/']) => return None,
            None => entry.split('L').next()?,
        };

        let (range, step) = days.split_at(days.find('/').unwrap_or(days.len()));
        let is_seven = |day: &str| day.parse() == Ok(7_u8);
        match range.split_once('-').unwrap_or((range, "")) {
            (first, _) if is_seven(first) => {}
            (first, last) if is_seven(last) => all.push(format!("{first}-6{step}#L")),
            _ => all.push(format!("{days}#L")),
        }
    }
    Some(all.join(","))
}
