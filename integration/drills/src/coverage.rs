//! Counts which pairs of operations, and which operations on which services, have occurred.

use std::{collections::BTreeSet, fmt};

use crate::{
    applications::{APPLICATIONS, Application},
    operations::{OPERATIONS, Operation, UPGRADE, was_deployable},
    sequence::Sequence,
    ways::Way,
};

/// The most missing items that a report names.
const LISTED: usize = 8;

pub(crate) type Combination = (&'static Operation, Way, &'static Application);

/// Returns every combination that exists. An operation on a node combines with all that is deployed.
pub(crate) fn combinations() -> impl Iterator<Item = Combination> {
    let services =
        || Way::ALL.into_iter().flat_map(|way| APPLICATIONS.iter().map(move |it| (way, it)));
    let all = OPERATIONS
        .iter()
        .flat_map(move |operation| services().map(move |(way, it)| (*operation, way, it)));
    all.filter(move |(operation, way, it)| {
        operation.applies_to(*way, it) && (**operation != UPGRADE || was_deployable(*way, it))
    })
}

fn combination_name((operation, way, application): Combination) -> String {
    format!("{} {}:{}", operation.name, way.name(), application.name)
}

fn pair_name(first: &Operation, link: &str, second: &Operation) -> String {
    format!("{} {link} {}", first.name, second.name)
}

/// The names of the pairs, overlaps and combinations that have occurred.
#[derive(Debug, Default)]
pub(crate) struct Coverage(BTreeSet<String>);

impl Coverage {
    /// Adds a sequence that has run to its end.
    pub(crate) fn add(&mut self, sequence: &Sequence) {
        let mut earlier: Vec<&Operation> = Vec::new();
        for step in &sequence.steps {
            let operations = [Some(step.operation), step.during].into_iter().flatten();
            for operation in operations.clone() {
                self.0.extend(earlier.iter().map(|first| pair_name(first, "then", operation)));
                for project in &sequence.projects {
                    let is_old =
                        |_| project.applications.iter().all(|it| was_deployable(project.way, it));
                    if *operation == UPGRADE && !sequence.release().is_some_and(is_old) {
                        continue;
                    }
                    let is_meant = |it| {
                        operation.is_on_node() || step.target == Some((project.name.clone(), it))
                    };
                    let meant = project.applications.iter().copied().filter(|it| is_meant(*it));
                    self.0.extend(meant.map(|it| combination_name((operation, project.way, it))));
                }
            }
            self.0.extend(step.during.map(|other| pair_name(step.operation, "during", other)));
            earlier.extend(operations);
        }
    }

    /// Returns each kind of item, with the number that exist and those that have not occurred.
    pub(crate) fn missing(&self) -> [(&'static str, usize, Vec<String>); 3] {
        let pairs = || {
            OPERATIONS
                .iter()
                .flat_map(|first| OPERATIONS.iter().map(move |second| (*first, *second)))
        };
        let ordered = pairs().filter(|(_, second)| **second != UPGRADE);
        let overlapping = pairs()
            .filter(|(a, b)| a.may_overlap && b.may_overlap && !a.is_on_node() && b.is_on_node());
        let count = |kind, all: Vec<String>| {
            (kind, all.len(), all.into_iter().filter(|it| !self.0.contains(it)).collect())
        };
        [
            count(
                "ordered pairs of operations",
                ordered.map(|(a, b)| pair_name(a, "then", b)).collect(),
            ),
            count(
                "overlapping pairs",
                overlapping.map(|(a, b)| pair_name(a, "during", b)).collect(),
            ),
            count(
                "combinations of operation, way and application",
                combinations().map(combination_name).collect(),
            ),
        ]
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, all, missing) in self.missing() {
            write!(f, "{kind}: {} of {all}", all - missing.len())?;
            if (1..=LISTED).contains(&missing.len()) {
                write!(f, "; missing: {}", missing.join(", "))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
