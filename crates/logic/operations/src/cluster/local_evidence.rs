//! What the host of a restored manager shows about its data, and what follows from that.
//!
//! Workers report from their mirrors. A manager's store may be the very thing that was lost, so it has several
//! sources. `tests/restored.rs` shows for each of them a restore that goes wrong without it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_model::{LocatedVolume, ReplicaKey, VolumeContents, VolumeOrigin, VolumeScope};

use super::DataReport;
use crate::plan::{Plan, Result};

/// One transaction of a sequence. It may be repeated.
pub type Decision<'a> = Box<dyn Fn(&mut Plan<'_>) -> Result + Send + Sync + 'a>;

/// Everything that a manager's host still knows after its state was restored.
#[derive(Debug, Clone, Default)]
pub struct LocalEvidence {
    /// The main containers of replicas. They outlast the data directory.
    pub containers: Vec<StartedContainer>,
    /// The reports in the data directory, if that has survived.
    pub saved_reports: Option<Vec<(ReplicaKey, DataReport)>>,
    /// The reports in the labels of marker volumes. Only unusual ones are kept there, and they may lag.
    pub marked_reports: Vec<(ReplicaKey, DataReport)>,
    /// Those of [`volumes_to_look_for`](Self::volumes_to_look_for) that the engine lacks.
    pub missing_volumes: BTreeSet<String>,
}

/// A replica's container that has been started.
#[derive(Debug, Clone)]
pub struct StartedContainer {
    /// Its replica.
    pub replica: ReplicaKey,
    /// Its last start.
    pub started: Timestamp,
    /// The volumes and directories that it may write to.
    pub written: BTreeSet<String>,
}

fn is_plain(volume: &LocatedVolume) -> bool {
    volume.kind == VolumeOrigin::Volume && volume.facts.scope == Some(VolumeScope::Local)
}

impl LocalEvidence {
    fn reports(&self) -> &[(ReplicaKey, DataReport)] {
        self.saved_reports.as_ref().unwrap_or(&self.marked_reports)
    }

    /// Returns the volumes that may turn out to be recorded on this node.
    pub fn volumes_to_look_for(&self, restored: &Plan<'_>) -> Result<BTreeSet<String>> {
        let recorded = restored.locations()?;
        let reported = self.reports().iter().map(|(_, report)| report.locations());

        let all = recorded.values().chain(reported).flat_map(|known| &known.volumes);
        Ok(all.filter(|volume| is_plain(volume)).map(|volume| volume.source.clone()).collect())
    }

    /// Returns what to store, in order.
    ///
    /// A container shows only that data was here when it started, so a report, which may say that the data has
    /// left since, comes after it. Absences come last, because they concern what is recorded here by then.
    pub fn decisions(&self) -> Vec<Decision<'_>> {
        let mut decisions: Vec<Decision<'_>> = Vec::new();

        for StartedContainer { replica, started, written } in &self.containers {
            decisions.push(Box::new(|plan| plan.adopt_finished_restore(replica, *started)));
            decisions.push(Box::new(|plan| plan.adopt_local_writer(replica, written, *started)));
        }

        for (replica, report) in self.reports() {
            for step in DataReport::steps(false) {
                decisions.push(Box::new(move |plan| {
                    let node = plan.records.node_id();
                    step(report, plan, node, replica)
                }));
            }
        }

        for source in &self.missing_volumes {
            decisions.push(Box::new(|plan| plan.adopt_absence(source)));
        }
        decisions
    }
}

impl Plan<'_> {
    /// Records that a volume is gone. If a worker then proves that it has the data, no copy is offered here.
    fn adopt_absence(&mut self, source: &str) -> Result {
        let node = self.records.node_id();
        let locations = self.locations()?;
        let mut volumes = locations.values().flat_map(|known| &known.volumes);

        if volumes.any(|volume| volume.node == node && volume.source == source && is_plain(volume))
        {
            self.record_contents(source, VolumeContents::Missing, self.now, false)?;
        }
        Ok(())
    }
}
