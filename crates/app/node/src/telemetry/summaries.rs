//! Prometheus summaries with little memory. The exporter's own keep up to 768 KiB for every route
//! that was ever called, and their precision cannot be configured.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Write as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::{PrometheusRecorder, formatting::sanitize_label_value};

/// The quantiles cover the newest samples, within both limits.
const WINDOW: Duration = Duration::from_mins(1);
const MAX_SAMPLES: usize = 1000;
const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];

#[derive(Default)]
struct Samples {
    count: u64,
    sum: f64,
    newest: VecDeque<(Instant, f64)>,
}

#[derive(Default)]
struct Series(Mutex<Samples>);

impl Samples {
    fn add(&mut self, now: Instant, value: f64) {
        self.count += 1;
        self.sum += value;
        let is_expired = |(at, _): &(Instant, f64)| now.duration_since(*at) >= WINDOW;
        while self.newest.len() == MAX_SAMPLES || self.newest.front().is_some_and(is_expired) {
            self.newest.pop_front();
        }
        self.newest.push_back((now, value));
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        lock(&self.0).add(Instant::now(), value);
    }
}

/// All series, ordered by their metric's name.
#[derive(Clone, Default)]
pub(super) struct Summaries(Arc<Mutex<BTreeMap<Key, Arc<Series>>>>);

impl Summaries {
    pub(super) fn write(&self, now: Instant, text: &mut String) {
        let (all, mut previous) = (lock(&self.0), "");
        for (key, series) in all.iter() {
            let (name, samples) = (key.name(), lock(&series.0));
            if std::mem::replace(&mut previous, name) != name {
                let _ = writeln!(text, "# TYPE {name} summary");
            }
            let labels = key.labels().fold(String::new(), |all, it| {
                format!("{all}{}=\"{}\",", it.key(), sanitize_label_value(it.value()))
            });
            let recent = samples.newest.iter().filter(|(at, _)| now.duration_since(*at) < WINDOW);
            let mut values: Vec<f64> = recent.map(|(_, value)| *value).collect();
            values.sort_by(f64::total_cmp);
            for quantile in QUANTILES {
                let rank = (quantile * values.len() as f64).ceil() as usize;
                let value = values.get(rank.saturating_sub(1)).unwrap_or(&0.0);
                let _ = writeln!(text, "{name}{{{labels}quantile=\"{quantile}\"}} {value}");
            }
            let labels = labels.strip_suffix(',').map(|it| format!("{{{it}}}")).unwrap_or_default();
            let _ = writeln!(text, "{name}_sum{labels} {}", samples.sum);
            let _ = writeln!(text, "{name}_count{labels} {}", samples.count);
        }
    }
}

/// Records every histogram without buckets as a summary, and leaves the rest to the exporter.
pub(super) struct WithSummaries(pub(super) PrometheusRecorder, pub(super) Summaries);

impl Recorder for WithSummaries {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        if key.name() == smr_proxy::DURATION_METRIC {
            return self.0.register_histogram(key, metadata);
        }
        Histogram::from(Arc::clone(lock(&self.1.0).entry(key.clone()).or_default()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn a_rarely_called_route_keeps_only_the_samples_of_its_window() {
        let start = Instant::now();
        let mut samples = Samples::default();
        (0..100).for_each(|call| samples.add(start + WINDOW / 2 * call, 1.0));
        assert_eq!((samples.count, samples.newest.len()), (100, 2));
    }

    #[test]
    fn quantiles_cover_the_newest_samples_and_totals_cover_all() {
        let recorder =
            WithSummaries(PrometheusBuilder::new().build_recorder(), Summaries::default());
        metrics::with_local_recorder(&recorder, || {
            (1..=1500).for_each(|it| metrics::histogram!("a", "route" => "/\"x").record(it));
            metrics::histogram!("b").record(0.25);
            metrics::histogram!("a", "route" => "/y").record(2);
        });
        let at = |now| {
            let mut text = String::new();
            recorder.1.write(now, &mut text);
            text
        };
        let (text, later) = (at(Instant::now()), at(Instant::now() + WINDOW));
        for (text, line) in [
            (&text, r#"a{route="/\"x",quantile="0"} 501"#),
            (&text, r#"a{route="/\"x",quantile="0.99"} 1490"#),
            (&text, r#"a{route="/\"x",quantile="1"} 1500"#),
            (&text, r#"b{quantile="0.5"} 0.25"#),
            (&later, r#"b{quantile="0.5"} 0"#),
            (&later, "b_sum 0.25"),
            (&later, r#"a_count{route="/\"x"} 1500"#),
        ] {
            assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
        }
        assert_eq!(text.matches("# TYPE a summary\n").count(), 1);
    }
}
