//! Keeps the counts, states and times that pages show. They are those of `smrctl status`.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::Serialize;
use smr_model::{
    COMPOSE_PROJECT_LABEL, ReplicaStatus,
    annotations::{DOCKER_ID, STEP_OF},
};
use smr_wire::{Alert, NodeView, Object, Summary, SummaryInput, SummaryService};

use crate::table::{List, Table};

/// The entries of the table that the summary is made of, decoded.
#[derive(Default)]
pub(crate) struct Summarizer {
    services: HashMap<String, SummaryService>,
    pub(crate) nodes: BTreeMap<u64, NodeView>,
    pub(crate) problems: Vec<Alert>,
    /// The version of the table that was last summarized.
    version: u64,
}

impl Summarizer {
    pub(crate) fn put_object(&mut self, key: &str, object: &Object) {
        let annotations = &object.definition["meta"]["annotations"];
        let label = object.definition["spec"]["labels"][COMPOSE_PROJECT_LABEL].as_str();
        let project = label.filter(|_| annotations[DOCKER_ID].is_string());
        let service = SummaryService {
            key: object.key.service(),
            project: project.unwrap_or(&object.key.group).to_owned(),
            is_step: annotations[STEP_OF].is_string(),
            generation: object.generation,
            changed: object.updated,
        };
        self.services.insert(key.to_owned(), service);
    }

    /// Brings [`List::Summary`] up to date with the other lists.
    pub(crate) fn refresh(
        &mut self,
        table: &mut Table,
        replicas: &HashMap<String, ReplicaStatus>,
        is_current: bool,
    ) {
        if self.version == table.version() {
            return;
        }
        self.services.retain(|key, _| table.contains(List::Objects, key));
        self.nodes.retain(|id, _| table.contains(List::Nodes, &id.to_string()));
        self.problems.retain(|it| table.contains(List::Problems, &it.object.to_string()));

        // The order decides between replicas whose states are equally bad.
        let mut replicas: Vec<_> = replicas.values().collect();
        replicas.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let summary = Summary::new(&SummaryInput {
            services: self.services.values().collect(),
            replicas,
            nodes: self.nodes.values().collect(),
            problems: self.problems.iter().collect(),
            is_current,
            now: jiff::Timestamp::now(),
        });

        let mut entries = vec![entry("totals".to_owned(), &summary.totals)];
        entries.extend(summary.projects.iter().map(|it| entry(format!("project/{}", it.name), it)));
        entries.extend(summary.services.iter().map(|it| entry(format!("service/{}", it.key), it)));
        entries.extend(summary.nodes.iter().map(|it| entry(format!("node/{}", it.id), it)));
        for (key, value) in &entries {
            table.put(List::Summary, key, value);
        }
        let keys: HashSet<String> = entries.into_iter().map(|(key, _)| key).collect();
        table.retain(List::Summary, &keys);
        self.version = table.version();
    }
}

fn entry(key: String, value: &impl Serialize) -> (String, String) {
    (key, serde_json::to_string(value).expect("a summary always serializes to JSON"))
}
