//! Evaluates every filter on every node to explain a placement.

use smr_model::ReplicaKey;

use super::{
    Scheduler,
    evaluator::{NodeEvaluator, Score},
    settle::words,
};
use crate::explanation::{Explanation, NodeVerdict};

impl Scheduler {
    /// Explains a replica's placement based on the last decisions. Returns `None` for an unknown
    /// replica.
    pub fn explain(&self, key: &ReplicaKey) -> Option<Explanation> {
        let mut copy = self.clone_without(key)?;
        let at = copy.workloads.find(&key.group, &key.name)?;
        let entry = copy.workloads.get(at)?;
        let position = entry.items.binary_search_by_key(&key.index, |item| item.index).ok()?;
        let item = &entry.items[position];
        let evaluator =
            NodeEvaluator::new(&copy.nodes, &copy.workloads, at, entry, &mut copy.cache);
        let decision = item.decision.as_ref();
        let chosen = decision.and_then(|it| it.node());
        let rules = &entry.workload.rules;
        let mut rule = rules.mode_text();
        if let Some(desired) = evaluator.desired(&copy.nodes, rules, item.index) {
            rule.push_str(&format!(": node {}", copy.nodes.id(desired)));
        }
        let formatter = words(&self.nodes, entry, Some(item));
        let mut nodes: Vec<(Option<Score>, NodeVerdict)> = Vec::new();
        for node in copy.nodes.members() {
            let Some(info) = copy.nodes.info(node) else { continue };
            let staying = chosen == Some(info.id);
            let refusals = evaluator.refusals(&copy.nodes, entry, item, node, staying);
            let fits = refusals.is_empty();
            let score = fits.then(|| evaluator.score(&copy.nodes, entry, item, node));
            let load = &copy.nodes.loads[node as usize];
            let verdict = NodeVerdict {
                id: info.id,
                name: info.name.clone(),
                chosen: staying,
                refused: refusals.into_iter().map(|it| formatter.describe(it)).collect(),
                score: score.map_or_else(String::new, |score| {
                    let share = load.reserved_with(entry.request(item)) / 20_000;
                    let preferences = match score.violations {
                        0 => String::new(),
                        1 => "1 preference not met, ".to_owned(),
                        n => format!("{n} preferences not met, "),
                    };
                    let own = evaluator.own_replicas[node as usize];
                    format!(
                        "{preferences}{own} of this workload's other replicas, {} replicas in total, {share} % \
                         reserved",
                        load.count
                    )
                }),
            };
            nodes.push((score, verdict));
        }
        nodes.sort_by_key(|(score, verdict)| (score.is_none(), *score, verdict.id));
        Some(Explanation {
            replica: key.to_string(),
            rule,
            node: chosen,
            reason: decision.and_then(|it| it.reason()).cloned(),
            nodes: nodes.into_iter().map(|(_, verdict)| verdict).collect(),
        })
    }

    /// Returns a copy of the scheduler in which the replica is not counted.
    fn clone_without(&self, key: &ReplicaKey) -> Option<Self> {
        let at = self.workloads.find(&key.group, &key.name)?;
        let items = &self.workloads.get(at)?.items;
        let position = items.binary_search_by_key(&key.index, |item| item.index).ok()?;
        let mut copy = self.clone();
        copy.uncount((at, position as u32));
        Some(copy)
    }
}
