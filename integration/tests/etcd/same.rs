//! The same random operations on a real etcd and on our server.

use std::time::{Duration, Instant};

use smr_etcd::proto::etcdserverpb::{PutRequest, WatchCreateRequest};
use tokio::time::timeout;

use super::{
    generator::{Generator, Operation},
    runner::Runner,
    sides::{Ours, Real},
};

/// Number of operations between comparisons of the watch events.
const COMPARE_EVERY: usize = 64;
/// A marker key. Its event shows that a server has delivered all earlier events.
const MARK: &[u8] = b"/coreos.com/network/mark";

struct Pair {
    ours: Runner,
    real: Runner,
    marks: usize,
    events: usize,
}

impl Pair {
    /// Runs an operation on both and compares.
    async fn run(&mut self, operation: &Operation) -> String {
        let (ours, real) = tokio::join!(self.ours.run(operation), self.real.run(operation));
        assert_eq!(ours, real, "ours is left, etcd's is right: {operation:#?}");
        ours
    }

    /// Waits until both servers have delivered all events, and compares them.
    async fn compare_events(&mut self) {
        self.marks += 1;
        let value = format!("{}", self.marks).into_bytes();
        let put = PutRequest { key: MARK.into(), value: value.into(), ..PutRequest::default() };
        self.run(&Operation::Put(put)).await;
        for runner in [&mut self.ours, &mut self.real] {
            let marks = self.marks;
            let arrived = async {
                while runner.events[&0].len() < marks {
                    runner.next_events().await;
                }
            };
            timeout(Duration::from_secs(20), arrived).await.expect("the mark arrives");
        }
        // etcd catches up watches that start at a past revision asynchronously.
        let deadline = Instant::now() + Duration::from_secs(20);
        while Instant::now() < deadline {
            let count = |runner: &Runner, id: i64| runner.events[&id].len();
            let differs = |id: &&i64| count(&self.ours, **id) != count(&self.real, **id);
            let Some(id) = self.real.events.keys().find(differs).copied() else { break };
            let is_behind = count(&self.ours, id) < count(&self.real, id);
            let behind = if is_behind { &mut self.ours } else { &mut self.real };
            let _ = timeout(Duration::from_secs(1), behind.next_events()).await;
        }
        for (id, told) in &self.real.events {
            assert_eq!(&self.ours.events[id], told, "events of watch {id}: ours is left");
        }
        self.events += self.real.told() - self.marks;
        for runner in [&mut self.ours, &mut self.real] {
            for (id, told) in &mut runner.events {
                if *id != 0 {
                    told.clear();
                }
            }
        }
    }
}

/// Returns the revision in a response header.
fn revision_of(answer: &str) -> Option<i64> {
    let (_, rest) = answer.split_once("ResponseHeader {")?;
    let (_, rest) = rest.split_once("revision: ")?;
    rest.split(',').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_operations_have_the_same_results() {
    let operations: usize = smr_testkit::size(1500, 30_000);
    let seed = smr_testkit::seed();
    let ours = Ours::start().await;
    for n in 0..37 {
        // Keys hidden from clients only shift the revisions.
        ours.store.put(format!("/smr/test/{n}"), "hidden").await.unwrap();
    }
    let real = Real::start();
    let mut pair = Pair {
        ours: Runner::new(ours.clients().await).await,
        real: Runner::new(real.clients().await).await,
        marks: 0,
        events: 0,
    };
    let mark = WatchCreateRequest { key: MARK.into(), ..WatchCreateRequest::default() };
    pair.run(&Operation::Watch(mark)).await;

    let mut generator = Generator::new(seed);
    let began = Instant::now();
    for n in 0..operations {
        let operation = generator.operation();
        if n % COMPARE_EVERY == 0
            || matches!(operation, Operation::Compact(_) | Operation::Unwatch { .. })
        {
            pair.compare_events().await;
        }
        if matches!(operation, Operation::Compact(_)) {
            // Otherwise watches that are still catching up would get a compaction error.
            real.has_looked_back().await;
        }
        let answer = pair.run(&operation).await;
        if let Some(revision) = revision_of(&answer) {
            generator.revision = generator.revision.max(revision);
        }
        match operation {
            Operation::Compact(request) if answer.contains("CompactionResponse") => {
                generator.compacted = request.revision;
            }
            Operation::Watch(request) if answer.contains("false") => {
                let id = answer[1..].split(',').next().unwrap().parse().unwrap();
                if request.start_revision == 0 || request.start_revision > generator.compacted {
                    generator.watches.push(id);
                }
            }
            Operation::Unwatch { id } => generator.watches.retain(|open| *open != id),
            _ => {}
        }
    }
    pair.compare_events().await;
    println!(
        "{operations} operations and {} events, seed {seed}, the same on both, {:.1} s",
        pair.events,
        began.elapsed().as_secs_f64()
    );
    ours.stop().await;
}
