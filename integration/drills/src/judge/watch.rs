//! The rules that hold at every moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::Duration,
};

use super::{Judge, Rule, Seen, Violation, names, require, service_key};

/// Shorter than the second for which a database writes after its stop signal.
const INTERVAL: Duration = Duration::from_millis(400);
/// A row is written in one of this many rounds.
const ROUNDS_PER_ROW: u32 = 4;

impl Judge<'_> {
    /// Checks the containers until the sender of `stop` is dropped or a rule is broken.
    pub(crate) fn watch_containers(&self, stop: Receiver<()>) {
        let (mut asked, mut round) = (BTreeSet::new(), 0);
        self.repeat(&stop, INTERVAL, || {
            round += 1;
            let serving = self.served_names();
            let mut running = self.containers();
            running.retain(|it| it.is_running);
            check_writers(&running)?;
            self.check_serving(&serving, &running)?;
            for container in &running {
                let is_new = !asked.contains(&container.id);
                if is_new && self.check_answer_of(container)? {
                    asked.insert(container.id.clone());
                }
                if is_new || round % ROUNDS_PER_ROW == 0 {
                    self.write_row(container)?;
                }
            }
            Ok(())
        });
    }

    pub(super) fn repeat(
        &self,
        stop: &Receiver<()>,
        interval: Duration,
        mut check: impl FnMut() -> Result<(), Violation>,
    ) {
        while stop.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            if let Err(violation) = check() {
                self.operator.note(&format!("# {violation}"));
                self.knowledge().violation.get_or_insert(violation);
                return;
            }
        }
    }

    /// Returns the services that must be up.
    pub(super) fn served_names(&self) -> BTreeSet<String> {
        let knowledge = self.knowledge();
        let served = knowledge.serving.iter().flat_map(|project| {
            let services = project.services.iter().filter(|it| it.application.is_served);
            services.map(|it| service_key(&project.name, it.application.name))
        });
        served.collect()
    }

    fn check_serving(&self, before: &BTreeSet<String>, running: &[Seen]) -> Result<(), Violation> {
        // Only a promise that held during the whole listing counts.
        for service in before.intersection(&self.served_names()) {
            let is_up = running.iter().any(|it| it.service == *service && self.is_healthy(it));
            require(is_up, Rule::Downtime, || format!("{service} had no healthy container"))?;
        }
        Ok(())
    }

    /// Returns whether the container has answered.
    fn check_answer_of(&self, container: &Seen) -> Result<bool, Violation> {
        let Some(answer) = self.ask(container, "answer") else { return Ok(false) };
        self.check_answer(&container.service, &container.name, &answer).map(|()| true)
    }

    pub(super) fn check_answer(
        &self,
        service: &str,
        source: &str,
        answer: &str,
    ) -> Result<(), Violation> {
        let applied = self.knowledge().answers.get(service).cloned().unwrap_or_default();
        require(applied.contains(answer), Rule::MixedRelease, || {
            format!("{source} answers `{answer}`, but only {applied:?} were applied")
        })
    }

    /// Writes a row if the container's service keeps data, and checks that the earlier ones are there.
    pub(super) fn write_row(&self, container: &Seen) -> Result<(), Violation> {
        let Some(before) = self.knowledge().rows.get(&container.service).copied() else {
            return Ok(());
        };
        let Some(count) = self.ask(container, "write").and_then(|it| it.parse::<u64>().ok()) else {
            return Ok(());
        };
        let mut knowledge = self.knowledge();
        // The operator may have given up the data in the meantime.
        let Some(rows) = knowledge.rows.get_mut(&container.service).filter(|it| **it >= before)
        else {
            return Ok(());
        };
        *rows = count.max(*rows);
        require(count > before, Rule::LostRows, || {
            format!("{} has {} of {before} rows", container.name, count - 1)
        })
    }
}

fn check_writers(running: &[Seen]) -> Result<(), Violation> {
    let mut writers = BTreeMap::new();
    for container in running {
        for volume in &container.volumes {
            if let Some(other) = writers.insert((container.host, volume), container) {
                let detail = format!("{} write to `{volume}`", names([other, container]));
                return Err(Violation::new(Rule::TwoWriters, detail));
            }
        }
    }
    Ok(())
}
