//! A day of usage in periods of five minutes. Pure.

use std::collections::BTreeMap;

use smr_wire::{PastUsageQuery, UsagePeriod};

const PERIOD_SECONDS: i64 = 300;
const PERIODS: usize = 288;
/// Beyond this many objects, the one that was seen longest ago is forgotten.
const MAX_SERIES: usize = 600;
/// The name of the machine's own series.
pub(super) const HOST: &str = "";

pub(super) type Series = BTreeMap<String, Vec<UsagePeriod>>;

/// The periods of each object, and the number of samples in its last one.
#[derive(Default)]
pub(super) struct Day(BTreeMap<String, (Vec<UsagePeriod>, u32)>);

impl Day {
    fn period(&mut self, name: &str, now: i64) -> (&mut UsagePeriod, &mut u32) {
        if self.0.len() >= MAX_SERIES && !self.0.contains_key(name) {
            let objects = self.0.iter().filter(|it| it.0 != HOST);
            let oldest = objects
                .min_by_key(|(_, (periods, _))| periods.last().map(|it| it.time))
                .map(|it| it.0.clone());
            self.0.remove(&oldest.unwrap_or_default());
        }
        let (time, (periods, samples)) =
            (now - now % PERIOD_SECONDS, self.0.entry(name.to_owned()).or_default());
        if periods.last().is_none_or(|it| it.time != time) {
            // The clock may also have been set back.
            periods.retain(|it| is_within_day(it, time) && it.time < time);
            periods.reserve_exact(1);
            periods.push(UsagePeriod { time, ..UsagePeriod::default() });
            *samples = 0;
        }
        (periods.last_mut().expect("it has the present period"), samples)
    }

    pub(super) fn add_sample(&mut self, name: &str, now: i64, cpu_millis: u32, memory: u64) {
        let (period, samples) = self.period(name, now);
        *samples += 1;
        let mean = |old: f64, new: f64| (old + (new - old) / f64::from(*samples)).round();
        period.cpu_millis = mean(period.cpu_millis.into(), cpu_millis.into()) as u32;
        period.memory = mean(period.memory as f64, memory as f64) as u64;
        period.peak_cpu_millis = period.peak_cpu_millis.max(cpu_millis);
        period.peak_memory = period.peak_memory.max(memory);
    }

    pub(super) fn add_responses(&mut self, name: &str, now: i64, [good, errors]: [u32; 2]) {
        add(
            self.period(name, now).0,
            &UsagePeriod {
                requests: good.saturating_add(errors),
                errors,
                ..UsagePeriod::default()
            },
        );
    }

    pub(super) fn read(&self, query: &PastUsageQuery, node: &str, now: i64) -> Series {
        let is_selected = |name: &str| {
            query.of.is_empty()
                || query.of.split(',').any(|it| it == name || Some(it) == name.split('/').next())
        };
        let is_wanted = |it: &UsagePeriod| {
            is_within_day(it, now)
                && it.time + PERIOD_SECONDS > query.since
                && (it.errors > 0 || !query.errors)
        };
        let selected = self.0.iter().filter(|(name, _)| {
            (*name == HOST) == query.nodes && is_selected(if query.nodes { node } else { name })
        });
        let series = selected.map(|(name, (periods, _))| {
            (
                if query.nodes { node } else { name }.to_owned(),
                periods.iter().copied().filter(is_wanted).collect::<Vec<_>>(),
            )
        });
        series.filter(|it| !it.1.is_empty()).collect()
    }
}

fn is_within_day(period: &UsagePeriod, now: i64) -> bool {
    now - period.time < PERIOD_SECONDS * PERIODS as i64
}

/// Adds the response of another node, which may be a hostile worker. `only` is the one series that it may have.
pub(super) fn add_node(all: &mut Series, part: Series, only: Option<&str>) {
    for (name, periods) in
        part.into_iter().filter(|it| only.is_none_or(|own| it.0 == own)).take(MAX_SERIES)
    {
        let known = all.entry(name).or_default();
        for period in periods.into_iter().take(PERIODS) {
            match known.binary_search_by_key(&period.time, |it| it.time) {
                Ok(index) => add(&mut known[index], &period),
                Err(index) => known.insert(index, period),
            }
        }
    }
}

fn add(sum: &mut UsagePeriod, other: &UsagePeriod) {
    sum.cpu_millis = sum.cpu_millis.saturating_add(other.cpu_millis);
    sum.peak_cpu_millis = sum.peak_cpu_millis.saturating_add(other.peak_cpu_millis);
    sum.memory = sum.memory.saturating_add(other.memory);
    sum.peak_memory = sum.peak_memory.saturating_add(other.peak_memory);
    sum.requests = sum.requests.saturating_add(other.requests);
    sum.errors = sum.errors.saturating_add(other.errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_the_mean_and_the_peak_and_nodes_add_up() {
        let mut day = Day::default();
        for (name, second, value) in
            [("shop/web", 0, 10), ("shop/web", 60, 30), ("shopping/web", 60, 1), (HOST, 60, 1)]
        {
            day.add_sample(name, second, value, value.into());
        }
        day.add_responses("shop/web", 60, [4, 1]);
        let read = |now| {
            day.read(&PastUsageQuery { of: "shop".to_owned(), ..Default::default() }, "n1", now)
        };
        let mut all = read(60);
        add_node(&mut all, read(60), None);
        let sum = UsagePeriod {
            time: 0,
            cpu_millis: 40,
            peak_cpu_millis: 60,
            memory: 40,
            peak_memory: 60,
            requests: 10,
            errors: 2,
        };
        assert_eq!(
            (all, read(86_400)),
            ([("shop/web".to_owned(), vec![sum])].into(), Series::new())
        );
    }

    #[test]
    fn memory_is_bounded_however_long_and_however_many_objects_run() {
        let mut day = Day::default();
        let bytes = |day: &Day| {
            day.0.values().map(|it| it.0.capacity() * size_of::<UsagePeriod>()).sum::<usize>()
        };
        for period in 0..400 {
            (0..300).for_each(|it| day.add_sample(&it.to_string(), period * PERIOD_SECONDS, 1, 1));
        }
        assert_eq!(bytes(&day), 3_456_000);
        (300..1000).for_each(|it| day.add_sample(&it.to_string(), 400 * PERIOD_SECONDS, 1, 1));
        assert_eq!(day.0.len(), MAX_SERIES);
    }
}
