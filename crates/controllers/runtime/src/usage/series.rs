//! Computes usage samples from cumulative CPU time readings.

use std::{collections::VecDeque, time::Duration};

use jiff::Timestamp;
use smr_wire::UsageSample;

/// Number of samples retained: five minutes' worth.
const MAX_SAMPLES: usize = 60;

/// One reading of the counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reading {
    /// The measured container. A replica's new container counts from zero again.
    pub(super) source: String,
    /// Monotonic time of the reading.
    pub(super) clock: Duration,
    /// Wall-clock time of the reading.
    pub(super) time: Timestamp,
    /// CPU time since the source started.
    pub(super) cpu: Duration,
    /// Memory usage in bytes.
    pub(super) memory: u64,
}

/// The recent usage of one replica or of the host.
#[derive(Debug, Default)]
pub(super) struct Series {
    last: Option<Reading>,
    samples: VecDeque<UsageSample>,
}

impl Series {
    /// Adds a reading. The first reading of a source yields no sample.
    pub(super) fn add(&mut self, reading: Reading) {
        if let Some(last) = self.last.as_ref().filter(|last| last.source == reading.source)
            && let Some(used) = reading.cpu.checked_sub(last.cpu)
            && let Some(elapsed) = reading.clock.checked_sub(last.clock).filter(|it| !it.is_zero())
        {
            let cpu_millis = (used.as_secs_f64() / elapsed.as_secs_f64() * 1000.0).round() as u64;
            if self.samples.len() == MAX_SAMPLES {
                self.samples.pop_front();
            }
            let Reading { time, memory, .. } = reading;
            self.samples.push_back(UsageSample { time, cpu_millis, memory });
        }
        self.last = Some(reading);
    }

    /// Returns the newest sample, or all samples if `history` is set.
    pub(super) fn samples(&self, history: bool) -> Vec<UsageSample> {
        let skipped = if history { 0 } else { self.samples.len().saturating_sub(1) };
        self.samples.iter().skip(skipped).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(source: &str, second: u64, cpu_millis: u64) -> Reading {
        Reading {
            source: source.to_owned(),
            clock: Duration::from_secs(second),
            time: Timestamp::from_second(second.cast_signed()).unwrap(),
            cpu: Duration::from_millis(cpu_millis),
            memory: second,
        }
    }

    fn used(series: &Series) -> Vec<u64> {
        series.samples(true).iter().map(|sample| sample.cpu_millis).collect()
    }

    #[test]
    fn usage_is_the_counter_delta() {
        let mut series = Series::default();
        series.add(reading("a", 10, 5_000));
        assert_eq!(used(&series), [0; 0], "one reading is none");
        series.add(reading("a", 15, 7_500));
        series.add(reading("a", 20, 7_500));
        assert_eq!(used(&series), [500, 0]);
        assert_eq!(series.samples(false)[0].memory, 20);
    }

    #[test]
    fn a_new_container_resets_the_series_and_zero_elapsed_time_is_safe() {
        let mut series = Series::default();
        series.add(reading("a", 10, 5_000));
        series.add(reading("b", 15, 9_000));
        series.add(reading("b", 15, 9_500));
        series.add(reading("b", 16, 100));
        assert_eq!(used(&series), [0; 0]);
        series.add(reading("b", 17, 1_100));
        assert_eq!(used(&series), [1000]);
    }

    #[test]
    fn history_is_bounded() {
        let mut series = Series::default();
        (0..1000).for_each(|second| series.add(reading("a", second, 0)));
        assert_eq!(series.samples(true).len(), MAX_SAMPLES);
    }
}
