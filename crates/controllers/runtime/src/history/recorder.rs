//! Samples this node's usage.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use smr_agent::LocalReplicas;
use smr_control::ReplicaSample;
use smr_keyspace::STATUSES;
use smr_wire::PastUsageQuery;
use tokio::{sync::watch, time::timeout};

use super::day::{Day, HOST, Series};
use crate::usage::machine;

/// How long a request waits for a new sample.
const SAMPLE_WAIT: Duration = Duration::from_secs(2);

/// Returns the time between two samples. Each container costs the engine milliseconds of CPU time, so
/// a node reads at most a hundred a minute, as long as each period still gets a sample.
fn interval(containers: usize) -> Duration {
    Duration::from_millis(600 * containers.clamp(100, 400) as u64)
}

type TakeResponses = Box<dyn Fn() -> Vec<(String, [u32; 2])> + Send + Sync>;

pub(super) struct Recorder {
    local: Arc<LocalReplicas>,
    take_responses: TakeResponses,
    day: Mutex<Day>,
    pub(super) latest: watch::Sender<Vec<ReplicaSample>>,
    /// The last reading of each container's CPU time, and of the host's.
    counters: tokio::sync::Mutex<BTreeMap<String, (Timestamp, Duration)>>,
}

impl Recorder {
    pub(super) fn new(local: Arc<LocalReplicas>, take_responses: TakeResponses) -> Self {
        Self {
            local,
            take_responses,
            day: Mutex::default(),
            latest: watch::Sender::default(),
            counters: Default::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.sample(1).await;
            self.count_responses();
            tokio::time::sleep(interval(0)).await;
        }
    }

    pub(super) async fn read(self: &Arc<Self>, query: &PastUsageQuery) -> Series {
        if !query.errors {
            let this = Arc::clone(self);
            let _ = timeout(SAMPLE_WAIT, tokio::spawn(async move { this.sample(3).await })).await;
        }
        self.count_responses();
        self.with_day(|day, now| day.read(query, self.local.control.node_name(), now))
    }

    fn with_day<T>(&self, work: impl FnOnce(&mut Day, i64) -> T) -> T {
        work(
            &mut self.day.lock().unwrap_or_else(PoisonError::into_inner),
            Timestamp::now().as_second(),
        )
    }

    fn count_responses(&self) {
        for (object, counts) in (self.take_responses)().into_iter().filter(|it| it.1 != [0; 2]) {
            self.with_day(|day, now| {
                day.add_responses(
                    object.strip_prefix("containers/").unwrap_or(&object),
                    now,
                    counts,
                );
                day.add_responses(HOST, now, counts);
            });
        }
    }

    /// Takes a sample, unless that would make more than `per_interval`.
    async fn sample(&self, per_interval: u32) {
        let Ok(mut counters) = self.counters.try_lock() else { return };
        let min_age = interval(self.latest.borrow().len()) / per_interval;
        let is_recent = counters
            .get(HOST)
            .is_some_and(|it| Timestamp::now().duration_since(it.0).unsigned_abs() < min_age);
        if is_recent {
            return;
        }

        let (before, mut sums) =
            (std::mem::take(&mut *counters), BTreeMap::<String, (f64, u64)>::new());
        let mut add = |name: String,
                       source: String,
                       started: Option<Timestamp>,
                       cpu: Duration,
                       memory: u64| {
            let now = Timestamp::now();
            let last = before.get(&source).copied().filter(|it| Some(it.0) > started);
            if let Some((then, used)) = last.or(started.map(|it| (it, Duration::ZERO))) {
                let sum = sums.entry(name).or_default();
                sum.0 += cpu.saturating_sub(used).as_secs_f64()
                    / now.duration_since(then).as_secs_f64().max(1.0);
                sum.1 += memory;
            }
            counters.insert(source, (now, cpu));
        };

        if let Ok(host) = machine::read().await {
            add(HOST.to_owned(), HOST.to_owned(), None, host.cpu, host.memory);
        }

        let (control, mut latest) = (&self.local.control, Vec::new());
        for (replica, node) in control
            .keys(&STATUSES)
            .unwrap_or_default()
            .into_iter()
            .filter(|it| it.1 == control.node_id())
        {
            let status = control.row(&STATUSES.key((&replica, node))).ok().flatten();
            let Some(status) =
                status.filter(|it| !it.container_id.is_empty() && !it.state.is_inactive())
            else {
                continue;
            };
            if let Ok(Some(used)) = self.local.engine.usage(&status.container_id).await {
                add(
                    format!("{}/{}", replica.group, replica.name),
                    status.container_id,
                    status.started_at,
                    used.cpu,
                    used.memory,
                );
                latest.push(ReplicaSample { replica, cpu: used.cpu, memory: used.memory });
            }
        }

        self.latest.send_replace(latest);
        self.with_day(|day, now| {
            for (name, (cores, memory)) in sums {
                day.add_sample(&name, now, (cores * 1000.0).round() as u32, memory);
            }
        });
    }
}
