//! Simulated users, who send random requests through any node and record the responses.

mod change;
mod data;

use std::collections::BTreeMap;

use smr_state::{Command, Compare, Op, OpResponse, Response, Txn, TxnOutcome};

use crate::{
    linearizability::{History, Operation, OperationKind},
    log::{LeaderRequest, LeaderResponse},
    node::Purpose,
    world::World,
};

pub(crate) use change::Change;
pub(crate) use data::DataRequest;

/// A user's operation.
#[derive(Debug, Clone)]
pub(crate) enum UserOperation {
    Change(Change),
    Get,
    Put(u64),
    /// Writes the value if the key still has the value that the node just read.
    Swap(u64),
}

/// A pending user request.
#[derive(Debug, Clone)]
struct PendingRequest {
    operation: UserOperation,
    key: String,
    called: u64,
    /// The value that was read, once the write is in progress.
    writing: Option<Option<u64>>,
}

/// All users.
#[derive(Debug, Default)]
pub(crate) struct Users {
    pending: BTreeMap<(u64, u64), PendingRequest>,
    /// The answers to the requests of a [`Call`](crate::call::Call), by node and number.
    pub(crate) answers: BTreeMap<(u64, u64), LeaderResponse>,
    pub(crate) history: History,
    values: u64,
    pub(crate) removals: u64,
}

impl World {
    /// Sends a random request to a running node.
    pub(crate) fn random_user_request(&mut self) {
        let up: Vec<u64> = self.nodes.values().filter(|it| it.up).map(|it| it.id).collect();
        let Some(id) = self.random.pick(&up).copied() else { return };
        let key = format!("/kv/{}", ["a", "b", "c"][self.random.below(3) as usize]);
        let operation = match self.random.below(100) {
            10..70 if self.options.data => UserOperation::Change(self.data_change()),
            0..20 => UserOperation::Get,
            20..35 => UserOperation::Put(self.fresh_value()),
            35..50 => UserOperation::Swap(self.fresh_value()),
            _ => UserOperation::Change(self.change()),
        };
        self.start_user_request(id, &key, operation);
    }

    /// Sends a user's request to a node.
    pub(crate) fn start_user_request(&mut self, id: u64, key: &str, operation: UserOperation) {
        let key = key.to_owned();
        let called = self.next_timestamp();
        self.log(|| format!("a user asks n{id}: {operation:?} {key}"));
        let waiting = PendingRequest { operation, key, called, writing: None };
        self.send_user_request(id, LeaderRequest::ReadIndex, waiting);
    }

    fn fresh_value(&mut self) -> u64 {
        self.users.values += 1;
        self.users.values
    }

    /// Sends a request, registering the waiter first because the response may arrive before this
    /// returns.
    fn send_user_request(&mut self, id: u64, request: LeaderRequest, waiting: PendingRequest) {
        let Some(number) = self.nodes.get(&id).map(|it| it.requests.next_number()) else { return };
        self.users.pending.insert((id, number), waiting);
        self.with_node(id, |node, cx| node.send_request(Purpose::User, request, cx));
    }

    /// Marks all pending requests to this node as having an unknown outcome.
    pub(crate) fn abandon_user_requests(&mut self, id: u64) {
        let lost: Vec<_> =
            self.users.pending.keys().filter(|(node, _)| *node == id).copied().collect();
        for (node, request) in lost {
            self.on_user_response(node, request, LeaderResponse::Unknown);
        }
    }

    /// Handles a response to a user.
    pub(crate) fn on_user_response(&mut self, id: u64, request: u64, answer: LeaderResponse) {
        let Some(waiting) = self.users.pending.remove(&(id, request)) else {
            self.users.answers.insert((id, request), answer);
            return;
        };
        let Some(compared) = waiting.writing else {
            if let LeaderResponse::ReadAt(_) = answer {
                self.continue_user_request(id, waiting);
            }
            return;
        };
        let returned = Some(self.next_timestamp());
        let outcome = match &answer {
            LeaderResponse::Refused(why) => {
                return self.log(|| format!("n{id} refuses {:?}: {why}", waiting.operation));
            }
            LeaderResponse::ReadAt(_) => return,
            LeaderResponse::Unknown => None,
            LeaderResponse::Done { result, .. } => match result {
                Ok(Response::Txn(outcome)) => Some(outcome),
                _ => return,
            },
        };
        let (kind, returned) = match (&waiting.operation, outcome) {
            (UserOperation::Get, _) => return,
            (UserOperation::Change(change), outcome) => {
                let change = change.clone();
                let success = outcome.map(|it| it.succeeded);
                return self.log(|| format!("n{id} answers {success:?} to {change:?}"));
            }
            (UserOperation::Put(value), None) => (OperationKind::Wrote(*value), None),
            (UserOperation::Put(value), Some(_)) => (OperationKind::Wrote(*value), returned),
            (UserOperation::Swap(value), None) => (OperationKind::Swapped(compared, *value), None),
            (UserOperation::Swap(value), Some(outcome)) if outcome.succeeded => {
                (OperationKind::Swapped(compared, *value), returned)
            }
            (UserOperation::Swap(_), Some(outcome)) => {
                (OperationKind::Read(value_read(outcome)), returned)
            }
        };
        let operation = Operation { kind, called: waiting.called, returned };
        self.users.history.add(&waiting.key, operation);
    }

    /// Continues a request after its read barrier: reads the key, and writes based on that.
    fn continue_user_request(&mut self, id: u64, mut waiting: PendingRequest) {
        let Some(node) = self.nodes.get(&id) else { return };
        let kv = smr_state::get(&node.state.view, &waiting.key).ok().flatten();
        let seen = kv.and_then(|kv| String::from_utf8(kv.value).ok()?.parse().ok());
        let path = waiting.key.clone();
        let command = match &waiting.operation {
            UserOperation::Get => {
                let returned = Some(self.next_timestamp());
                let operation =
                    Operation { kind: OperationKind::Read(seen), called: waiting.called, returned };
                return self.users.history.add(&waiting.key, operation);
            }
            UserOperation::Put(value) => Some(Txn::new().then(Op::put(path, value.to_string()))),
            UserOperation::Swap(value) => {
                let compare = match seen {
                    Some(seen) => {
                        Compare::value(path.clone(), smr_state::CmpOp::Equal, seen.to_string())
                    }
                    None => Compare::absent(path.clone()),
                };
                let put = Op::put(path.clone(), value.to_string());
                Some(Txn::new().when(compare).then(put).or_else(Op::get(path)))
            }
            UserOperation::Change(change) => change.txn(node, self.now),
        };
        let Some(txn) = command else { return };
        waiting.writing = Some(seen);
        // From here on, the write may take effect.
        self.send_user_request(id, LeaderRequest::Propose(Command::Txn(txn), None), waiting);
    }
}

/// Returns the value that a failed swap read.
fn value_read(outcome: &TxnOutcome) -> Option<u64> {
    outcome.responses.iter().find_map(|it| match it {
        OpResponse::Range(range) => {
            String::from_utf8(range.kvs.first()?.value.clone()).ok()?.parse().ok()
        }
        OpResponse::Put { .. } | OpResponse::DeleteRange { .. } | OpResponse::Txn(_) => None,
    })
}
