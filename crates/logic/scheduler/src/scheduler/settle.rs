//! The scheduling pass, which turns pending changes into decisions.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use jiff::Timestamp;
use smr_model::{Availability, Reason, ReasonCode, spec::Reschedule};

use super::{
    Scheduler,
    evaluator::{NodeEvaluator, Ranking},
    nodes::{Nodes, ReplicaRef},
    verdict::{Verdict, staying_code, verdict},
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::{
    decision::{Change, Decision},
    reason::{Refusal, RefusalFormatter},
    rules::Mode,
};

/// The state of one [`Scheduler::settle`] call.
struct Pass {
    now: Timestamp,
    changes: Vec<Change>,
    /// Replicas to be placed.
    queue: BTreeSet<ReplicaRef>,
    /// The nodes that queued replicas currently run on. They stay there if no other node fits.
    current_nodes: BTreeMap<ReplicaRef, u32>,
    /// The drained nodes on which queued replicas are ready. They wait there for their turn to move.
    drained_nodes: BTreeMap<ReplicaRef, u32>,
    /// The workloads and former nodes of the replicas that have followed their data, or could not start.
    departures: Vec<(u32, u32)>,
}

impl Scheduler {
    /// Schedules everything affected by the changes since the last call. Returns the decisions that
    /// changed, sorted by replica.
    pub fn settle(&mut self, now: Timestamp) -> Vec<Change> {
        self.expire_timers(now);

        let mut pass = Pass {
            now,
            changes: Vec::new(),
            queue: BTreeSet::new(),
            current_nodes: BTreeMap::new(),
            drained_nodes: BTreeMap::new(),
            departures: Vec::new(),
        };
        for key in std::mem::take(&mut self.removed) {
            pass.changes.push(Change { key, decision: None });
        }

        if std::mem::take(&mut self.retry_unsettled) || !self.dirty.is_empty() {
            self.dirty.extend(&self.unsettled);
        }
        let dirty = std::mem::take(&mut self.dirty);
        let order = self.workloads.sorted(&dirty);

        // Classify all objects before placing any, so that departing replicas free their resources
        // first.
        let mut checks: Vec<(u32, Vec<(u32, bool)>)> = Vec::new();
        for &at in &order {
            let found = self.classify(at, &mut pass);
            if !found.is_empty() {
                checks.push((at, found));
            }
        }
        // A replica can follow its affinity only once the other has moved.
        checks.sort_by_key(|(at, _)| self.has_required_affinity(*at));
        for (at, found) in checks {
            self.check(at, &found, &mut pass);
        }

        self.move_sidecars(&mut pass);
        let (leading, following): (Vec<u32>, Vec<u32>) =
            order.iter().copied().partition(|at| self.leads_its_project(*at));
        for at in leading.into_iter().chain(following) {
            self.place(at, &mut pass);
        }
        self.retry(&order, &mut pass);
        if !pass.current_nodes.is_empty() {
            for &at in &order {
                self.keep_in_place(at, &mut pass);
            }
            // The replicas that stayed may satisfy the affinities of others.
            self.retry(&order, &mut pass);
        }

        self.update_unsettled(&order);

        let mut changes = pass.changes;
        // Keep only the last change for each replica.
        changes.reverse();
        changes.sort_by(|one, other| one.key.cmp(&other.key));
        changes.dedup_by(|later, first| later.key == first.key);
        changes
    }

    fn expire_timers(&mut self, now: Timestamp) {
        while let Some((time, entry)) =
            self.timers.first().copied().filter(|(time, _)| *time <= now)
        {
            self.timers.remove(&(time, entry));
            self.dirty.insert(entry);
        }
    }

    /// Records which of `workloads` have a replica that is pending or waiting.
    fn update_unsettled(&mut self, workloads: &[u32]) {
        for &at in workloads {
            let unsettled = self.workloads.get(at).is_some_and(|entry| {
                entry.items.iter().any(|item| !matches!(item.decision, Some(Decision::Node(_))))
            });
            if unsettled {
                self.unsettled.insert(at);
            } else {
                self.unsettled.remove(&at);
            }
        }
    }

    /// Matches an object's replica list to its definition and classifies each replica. Those that
    /// need a new node are uncounted and queued. Returns the positions to check, each with a flag
    /// for [`Verdict::Improve`].
    fn classify(&mut self, at: u32, pass: &mut Pass) -> Vec<(u32, bool)> {
        if !self.timers.is_empty() {
            self.timers.retain(|(_, entry)| *entry != at);
        }
        self.resize(at, pass);
        self.mark_leaving(at);
        let Some(entry) = self.workloads.get(at) else { return Vec::new() };
        let mut verdicts = Vec::with_capacity(entry.items.len());
        for item in &entry.items {
            let (verdict, timer) = verdict(&self.nodes, entry, item, pass.now);
            if let Some(timer) = timer {
                self.timers.insert((timer, at));
            }
            verdicts.push((verdict, item.is_ready));
        }
        let mut checks = Vec::new();
        for (position, (verdict, is_ready)) in verdicts.into_iter().enumerate() {
            let position = position as u32;
            match verdict {
                Verdict::Stay(decision) => self.record_decision((at, position), decision, pass),
                Verdict::Check => checks.push((position, false)),
                Verdict::Improve => checks.push((position, true)),
                Verdict::Place => {
                    let replica = (at, position);
                    let node = self.uncount(replica);
                    let runs_on = node.filter(|node| self.nodes.may_keep_running(*node));
                    pass.current_nodes.extend(runs_on.map(|node| (replica, node)));
                    let serves_on = node.filter(|node| is_ready && self.nodes.is_up(*node));
                    pass.drained_nodes.extend(serves_on.map(|node| (replica, node)));
                    pass.queue.insert(replica);
                }
            }
        }
        checks
    }

    /// Adds replicas that are missing and removes those beyond the count.
    fn resize(&mut self, at: u32, pass: &mut Pass) {
        let Some(entry) = self.workloads.get(at) else { return };
        let wanted: Vec<u32> = if entry.workload.rules.is_global() {
            let view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);
            let wanted = self.nodes.members().filter(|&node| {
                let index = self.nodes.id(node) as u32;
                let existing = entry.items.iter().find(|item| item.index == index);
                let stays = existing.is_some_and(|item| {
                    let fixed = item.held.is_some()
                        || (!item.changed && entry.workload.rules.reschedule != Reschedule::Always);
                    // A node that is down keeps its replica until the node is removed or drained.
                    let may_stay = item.done
                        || self.nodes.info(node).is_some_and(|it| {
                            it.availability != Availability::Drain || it.stops_itself
                        });
                    item.node == Some(node) && may_stay && (fixed || view.suits(node))
                });
                (stays || (self.nodes.loads[node as usize].accepts && view.suits(node)))
                    && entry.image_allows_global(&self.nodes, existing, node)
            });
            wanted.map(|node| self.nodes.id(node) as u32).collect()
        } else {
            (1..=entry.workload.rules.replicas).collect()
        };
        if entry.items.iter().map(|item| item.index).eq(wanted.iter().copied()) {
            return;
        }

        // Positions change, so recount all replicas.
        let old = entry.items.len() as u32;
        let nodes: Vec<Option<u32>> = entry.items.iter().map(|item| item.node).collect();
        for position in 0..old {
            self.uncount((at, position));
        }

        let Some(entry) = self.workloads.get_mut(at) else { return };
        let mut items = Vec::with_capacity(wanted.len());
        let mut before = std::mem::take(&mut entry.items).into_iter().zip(nodes).peekable();
        let mut dropped = Vec::new();
        for index in wanted {
            while let Some((item, _)) = before.next_if(|(item, _)| item.index < index) {
                dropped.push(item);
            }
            match before.next_if(|(item, _)| item.index == index) {
                Some(kept) => items.push(kept),
                None => {
                    let data_on = entry.data_node_by_removed_index.remove(&index);
                    items.push((ReplicaEntry { index, data_on, ..ReplicaEntry::default() }, None));
                }
            }
        }

        dropped.extend(before.map(|(item, _)| item));
        for item in dropped {
            entry.data_node_by_removed_index.extend(item.data_on.map(|node| (item.index, node)));
            pass.changes.push(Change { key: entry.key(&item), decision: None });
        }

        let nodes: Vec<Option<u32>> = items.iter().map(|(_, node)| *node).collect();
        entry.items = items.into_iter().map(|(item, _)| item).collect();
        for (position, node) in nodes.into_iter().enumerate() {
            if let Some(node) = node {
                self.count((at, position as u32), node);
            }
        }
    }

    /// Re-evaluates the nodes of replicas that were classified for a check.
    fn check(&mut self, at: u32, checks: &[(u32, bool)], pass: &mut Pass) {
        let Some(entry) = self.workloads.get(at) else { return };
        let mut view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);
        for &(position, improve) in checks {
            let replica = (at, position);
            let Some(node) = self.uncount(replica) else { continue };
            view.remove(node);
            let Some(entry) = self.workloads.get(at) else { return };
            let item = &*self.pin_to_creator(&entry.items[position as usize]);
            let chunked = matches!(entry.workload.rules.mode, Mode::Specific(_) | Mode::Uniform);
            let chunked = chunked || entry.workload.rules.mode == Mode::Home;
            // Applying a definition restores exact chunks: a replica moves to its chunk's node if
            // that fits.
            let should_move = !improve
                && chunked
                && view.desired(&self.nodes, &entry.workload.rules, item.index).is_some_and(|it| {
                    it != node && view.refusal(&self.nodes, entry, item, it, false).is_none()
                });
            let refusal = view.refusal(&self.nodes, entry, item, node, true);
            let outcome = match (should_move, refusal) {
                (false, None) => Some((node, Decision::Node(self.nodes.id(node)))),
                (_, Some(refusal)) if improve => Some(match view.best(&self.nodes, entry, item) {
                    Some(better) => (better, Decision::Node(self.nodes.id(better))),
                    // A node that no longer fits is better than none.
                    None => (node, self.stay_unfit(&view, entry, item, node, refusal)),
                }),
                _ => None,
            };
            if outcome.as_ref().is_some_and(|(to, _)| *to != node)
                && (item.data_on.is_some() || item.is_leaving)
            {
                pass.departures.push((at, node));
            }
            match outcome {
                Some((node, decision)) => {
                    self.count(replica, node);
                    view.add(node);
                    self.record_decision(replica, decision, pass);
                }
                None => {
                    pass.queue.insert(replica);
                    pass.current_nodes.insert(replica, node);
                }
            }
        }
    }

    /// Moves the replicas that must run beside one which has followed its data. Affinities are otherwise
    /// checked only at a placement, and a sidecar would stay behind without its service.
    fn move_sidecars(&mut self, pass: &mut Pass) {
        while let Some((departed, node)) = pass.departures.pop() {
            for (at, position) in self.nodes.entries[node as usize].replicas.clone() {
                let Some(entry) = self.workloads.get(at) else { continue };
                let rules = &entry.workload.rules;
                let item = &entry.items[position as usize];
                let mut required = rules.affinity.iter().filter(|it| !it.anti && !it.soft);
                let is_fixed = item.done
                    || item.data_on.is_some()
                    || item.held.is_some()
                    || item.kept.is_some()
                    || rules.is_global()
                    || rules.reschedule == Reschedule::Never;
                if !is_fixed && required.any(|it| self.workloads.matching(it).contains(&departed)) {
                    self.check(at, &[(position, true)], pass);
                    // It is tried again if it does not fit there yet.
                    self.unsettled.insert(at);
                }
            }
        }
    }

    /// Returns the replica, pinned to the node where another replica is already creating a volume
    /// they share.
    fn pin_to_creator<'a>(&self, item: &'a ReplicaEntry) -> Cow<'a, ReplicaEntry> {
        match self.nodes.creating_node(&item.makes) {
            creator @ Some(_) if item.data_on.is_none() => {
                Cow::Owned(ReplicaEntry { data_on: creator, ..item.clone() })
            }
            _ => Cow::Borrowed(item),
        }
    }

    fn stay_unfit(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
        refusal: Refusal,
    ) -> Decision {
        if matches!(refusal, Refusal::DiskLow | Refusal::StartFailed) {
            // The replica may be failing for another reason, which its status names.
            return Decision::Node(self.nodes.id(node));
        }

        let why = words(&self.nodes, entry, None).describe(refusal).message;
        let way_out = self.suggest_move(view, entry, item, node).unwrap_or_else(|| {
            format!("no other node fits{}", self.next_step(entry, item, &[(node, refusal)]))
        });
        let text = format!("node {} no longer fits: it {why}; {way_out}", self.name(node));

        let is_excluded = refusal.is_by_rule(&entry.workload.rules);
        let code = if is_excluded { ReasonCode::Misplaced } else { ReasonCode::Unschedulable };
        Decision::Waiting { node: self.nodes.id(node), reason: Reason::new(code, text) }
    }

    /// Names the command that moves a replica, if only its data keeps it from a node that fits.
    fn suggest_move(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
    ) -> Option<String> {
        let data = item.data_on.filter(|data| *data == self.nodes.id(node))?;
        let refusal = Refusal::DataElsewhere(data);
        let lacks_only_data =
            |other: &u32| view.refusals(&self.nodes, entry, item, *other, false) == [refusal];
        let target = self.nodes.members().find(lacks_only_data)?;

        let command = self.next_command(&entry.workload.rules, &entry.key(item), target, refusal);
        Some(format!("its data is there, and `{command}` moves both"))
    }

    /// Places an object's queued replicas and returns whether any was placed.
    fn place(&mut self, at: u32, pass: &mut Pass) -> bool {
        let mut positions: Vec<u32> =
            pass.queue.range((at, 0)..=(at, u32::MAX)).map(|(_, position)| *position).collect();
        let Some(entry) = self.workloads.get(at).filter(|_| !positions.is_empty()) else {
            return false;
        };

        // Replicas that serve nobody go first, so that the others wait until these are ready.
        positions.sort_by_key(|position| pass.drained_nodes.contains_key(&(at, *position)));
        let mut view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);
        let mut items = positions.iter().map(|position| &entry.items[*position as usize]);
        let first = items.next();
        let identical = first.into_iter().chain(items).all(|item| {
            item.held.is_none()
                && item.data_on.is_none()
                && item.makes.is_empty()
                && item.image_platforms.is_none()
        });
        let mut ranking = first
            .filter(|_| identical && positions.len() > 2)
            .and_then(|item| Ranking::new(&view, &self.nodes, entry, item));

        // Replicas of one object are rejected for the same reasons until one is placed, so cache
        // the message.
        let mut last_refusal: Option<String> = None;
        let mut placed = false;
        for position in positions {
            let replica = (at, position);
            let Some(entry) = self.workloads.get(at) else { break };
            let item = &entry.items[position as usize];
            // `keep` decides later whether such a replica becomes pending or stays where it runs.
            let may_stay = pass.current_nodes.contains_key(&replica);
            if let Some(reason) = item.hold.clone() {
                if !may_stay {
                    self.record_decision(replica, Decision::Pending(reason), pass);
                }
                continue;
            }

            let rules = &entry.workload.rules;
            let item = self.pin_to_creator(item);
            let item = &*item;
            let cacheable = item.held.is_none()
                && item.data_on.is_none()
                && item.image_platforms.is_none()
                && !rules.is_global();
            if let Some(text) = last_refusal.as_ref().filter(|_| cacheable) {
                if may_stay {
                    continue;
                }
                let decision = Decision::Pending(Reason::new(ReasonCode::Unschedulable, text));
                self.record_decision(replica, decision, pass);
                continue;
            }

            let desired = view
                .desired(&self.nodes, rules, item.index)
                .filter(|it| view.refusal(&self.nodes, entry, item, *it, false).is_none());
            let preferred = desired.or_else(|| self.gathering_node(&view, entry, item));
            let found = preferred.or_else(|| match &mut ranking {
                Some(ranking) => ranking.take(&view, &self.nodes, entry, item),
                None => view.best(&self.nodes, entry, item),
            });
            match found {
                Some(node) => {
                    let decision = match self.take_turn(replica, pass) {
                        Ok(()) => {
                            self.count(replica, node);
                            view.add(node);
                            Decision::Node(self.nodes.id(node))
                        }
                        Err(waiting) => waiting,
                    };
                    if let (Some(ranking), Some(entry)) = (&mut ranking, self.workloads.get(at)) {
                        let item = &entry.items[position as usize];
                        ranking.update(&view, &self.nodes, entry, item, node);
                    }
                    self.record_decision(replica, decision, pass);
                    pass.queue.remove(&replica);
                    last_refusal = None;
                    placed = true;
                }
                None => {
                    let text = self.why_pending(&view, entry, item);
                    if cacheable {
                        last_refusal = Some(text.clone());
                    }
                    if !may_stay {
                        self.record_decision(
                            replica,
                            Decision::Pending(Reason::new(ReasonCode::Unschedulable, text)),
                            pass,
                        );
                    }
                }
            }
        }
        placed
    }

    /// Counts a replica that is about to start on a new node against its object's limit. Beyond the
    /// limit, one that is ready on a drained node stays there, and the error is its decision.
    fn take_turn(&mut self, replica: ReplicaRef, pass: &mut Pass) -> Result<(), Decision> {
        let entry = self.workloads.get_mut(replica.0);
        let Some(left) = entry.and_then(|it| it.workload.max_moves.as_mut()) else { return Ok(()) };
        let Some(node) = pass.drained_nodes.remove(&replica).filter(|_| *left == 0) else {
            *left = left.saturating_sub(1);
            return Ok(());
        };
        self.count(replica, node);
        let text = format!(
            "node {} is drained; the replica moves once the others are ready (`update.parallelism`)",
            self.name(node)
        );
        let reason = Reason::new(ReasonCode::MoveQueued, text);
        Err(Decision::Waiting { node: self.nodes.id(node), reason })
    }

    /// Leaves an object's replicas on their current nodes if no other node fits. A drain or an
    /// unsatisfiable rule must not stop a workload such as a database, and a node that is down may
    /// return with the container still running.
    fn keep_in_place(&mut self, at: u32, pass: &mut Pass) {
        let queue = pass.queue.range((at, 0)..=(at, u32::MAX));
        let replicas: Vec<(ReplicaRef, u32)> = queue
            .filter_map(|replica| Some((*replica, *pass.current_nodes.get(replica)?)))
            .collect();
        let Some(entry) = self.workloads.get(at).filter(|_| !replicas.is_empty()) else { return };
        let mut view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);
        for (replica, node) in replicas {
            let Some(entry) = self.workloads.get(at) else { return };
            let item = self.pin_to_creator(&entry.items[replica.1 as usize]).into_owned();
            let is_up = self.nodes.is_up(node);
            let stays = if is_up {
                view.can_run(&self.nodes, entry, &item, node)
            } else {
                // The replicas that it has an affinity to may not have been counted there yet.
                let is_temporary =
                    |it: &Refusal| matches!(it, Refusal::Down | Refusal::Affinity(_));
                item.hold.is_none()
                    && item.makes.is_empty()
                    && view.refusals(&self.nodes, entry, &item, node, true).iter().all(is_temporary)
            };
            let decision = match item.hold.clone() {
                Some(blocked) if stays => {
                    Decision::Waiting { node: self.nodes.id(node), reason: blocked }
                }
                Some(blocked) => Decision::Pending(blocked),
                None if stays && !is_up => {
                    let why = self.why_no_node(&view, entry, &item);
                    let text =
                        format!("node {} is down, and no other node fits: {why}", self.name(node));
                    let reason = Reason::new(ReasonCode::NodeUnavailable, text);
                    Decision::Waiting { node: self.nodes.id(node), reason }
                }
                None if stays => self.misplaced(&view, entry, &item, node),
                None => {
                    let text = self.why_pending(&view, entry, &item);
                    Decision::Pending(Reason::new(ReasonCode::Unschedulable, text))
                }
            };
            if stays {
                self.count(replica, node);
                view.add(node);
                pass.queue.remove(&replica);
            }
            self.record_decision(replica, decision, pass);
        }
    }

    /// Returns the decision for a replica that stays on a node because no other one fits.
    fn misplaced(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
    ) -> Decision {
        if let Some(info) =
            self.nodes.info(node).filter(|it| it.availability == Availability::Drain)
        {
            let others = match self.nodes.members().count() {
                1 => "the cluster has no other node".to_owned(),
                _ => format!("no other node fits: {}", self.why_no_node(view, entry, item)),
            };
            let text = format!("node {} is drained, and {others}", self.name(node));
            let reason = Reason::new(staying_code(info), text);
            return Decision::Waiting { node: self.nodes.id(node), reason };
        }
        match view.refusal(&self.nodes, entry, item, node, true) {
            None => Decision::Node(self.nodes.id(node)),
            Some(refusal) => self.stay_unfit(view, entry, item, node, refusal),
        }
    }

    /// Returns a message that explains why no node fits.
    pub(super) fn why_no_node(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> String {
        let mut refusals: Vec<Refusal> = self
            .nodes
            .members()
            .filter_map(|node| view.refusal(&self.nodes, entry, item, node, false))
            .collect();
        refusals.sort_unstable();
        words(&self.nodes, entry, Some(item)).summarize(&refusals)
    }

    fn has_required_affinity(&self, at: u32) -> bool {
        let entry = self.workloads.get(at);
        entry.is_some_and(|entry| {
            entry.workload.rules.affinity.iter().any(|it| !it.anti && !it.soft)
        })
    }

    /// Retries queued replicas with affinities, which newly placed replicas may satisfy.
    fn retry(&mut self, order: &[u32], pass: &mut Pass) {
        loop {
            let mut placed = false;
            for &at in order {
                let is_queued = pass.queue.range((at, 0)..=(at, u32::MAX)).next().is_some();
                placed |= is_queued && self.has_required_affinity(at) && self.place(at, pass);
            }
            if !placed {
                return;
            }
        }
    }

    pub(super) fn count(&mut self, replica: ReplicaRef, node: u32) {
        let Some(entry) = self.workloads.get_mut(replica.0) else { return };
        let item = &mut entry.items[replica.1 as usize];
        item.node = Some(node);
        self.nodes.begin_creating(node, &item.makes);
        self.nodes.add(node, replica, entry.request(&entry.items[replica.1 as usize]));
    }

    /// Releases a replica's reservations and returns the node it was counted on.
    pub(super) fn uncount(&mut self, replica: ReplicaRef) -> Option<u32> {
        let entry = self.workloads.get_mut(replica.0)?;
        let node = entry.items[replica.1 as usize].node.take()?;
        let item = &entry.items[replica.1 as usize];
        self.nodes.remove(node, replica, entry.request(item));
        self.nodes.end_creating(node, &item.makes);
        Some(node)
    }

    fn record_decision(&mut self, replica: ReplicaRef, decision: Decision, pass: &mut Pass) {
        let Some(entry) = self.workloads.get_mut(replica.0) else { return };
        let item = &mut entry.items[replica.1 as usize];
        item.changed = false;
        item.misplaced =
            decision.node().is_some() && decision.reason().is_some_and(Reason::is_about_fit);
        if item.decision.as_ref() != Some(&decision) {
            item.decision = Some(decision.clone());
            let key = entry.key(&entry.items[replica.1 as usize]);
            pass.changes.push(Change { key, decision: Some(decision) });
        }
    }

    fn name(&self, node: u32) -> String {
        name(&self.nodes, node)
    }
}

pub(super) fn name(nodes: &Nodes, node: u32) -> String {
    match nodes.info(node) {
        Some(info) => format!("`{}`", info.name),
        None => nodes.id(node).to_string(),
    }
}

pub(super) fn words<'a>(
    nodes: &Nodes,
    entry: &'a WorkloadEntry,
    item: Option<&'a ReplicaEntry>,
) -> RefusalFormatter<'a> {
    let request = item.map_or(&entry.workload.rules.request, |item| entry.request(item));
    RefusalFormatter {
        rules: &entry.workload.rules,
        image_platforms: entry.image_platforms(item),
        origin: match nodes.find(entry.workload.home) {
            Some(node) => name(nodes, node),
            None => format!("node {}", entry.workload.home),
        },
        cpu_millis: request.cpu_millis,
        memory: request.memory,
    }
}
