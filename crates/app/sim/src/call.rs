//! Runs a real operation of `smr-control` on a simulated node.
//!
//! Such an operation waits only for read barriers and transactions. So it needs no runtime: it reads
//! a copy of the node's rows, its requests go through the simulated Raft, and it is polled once
//! for each answer.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, LocalBoxFuture},
};
use smr_control::Control;
use smr_pki::DataKey;
use smr_state::{Command, KeyRange, RangeQuery, Response, Revision, Txn, TxnOutcome};
use smr_store::{Error, Mirror, Store, Upstream};

use crate::{
    log::{LeaderRequest, LeaderResponse},
    node::{Node, Purpose},
    world::World,
};

pub(crate) fn data_key() -> DataKey {
    DataKey::from_bytes(&[7; _])
}

/// An operation in progress.
pub(crate) struct Call<T> {
    node: u64,
    boot: u64,
    future: LocalBoxFuture<'static, T>,
    rows: Arc<Mirror>,
    link: Arc<Link>,
    /// The number of the request that it waits for.
    awaited: Option<u64>,
}

/// Carries one request at a time between the operation and the simulation.
#[derive(Default)]
struct Link(Mutex<Exchange>);

#[derive(Default)]
struct Exchange {
    request: Option<LeaderRequest>,
    /// With the node's revision at that moment.
    answer: Option<(LeaderResponse, Revision)>,
}

impl<T: 'static> Call<T> {
    pub(crate) fn new(
        world: &World,
        node: u64,
        operation: impl AsyncFnOnce(Control) -> T + 'static,
    ) -> Self {
        let rows = Arc::new(Mirror::new(node));
        let link = Arc::new(Link::default());
        let store = Store::mirrored(Arc::clone(&rows), Arc::clone(&link) as _);

        let options = smr_control::Options { node_id: node, node_name: format!("n{node}") };
        let time = world.nodes[&node].clock(world.now);
        let control = Control::with_clock(store, data_key(), options, Some(time));

        let future = async move { operation(control).await }.boxed_local();
        Self { node, boot: world.nodes[&node].boot, future, rows, link, awaited: None }
    }

    /// Continues if its answer has come. Ends with `None` if its node has crashed.
    pub(crate) fn poll(&mut self, world: &mut World) -> Poll<Option<T>> {
        let node = &world.nodes[&self.node];
        if !node.up || node.boot != self.boot {
            return Poll::Ready(None);
        }

        if let Some(number) = self.awaited {
            let request = (self.node, number);
            match world.users.answers.get(&request) {
                None => return Poll::Pending,
                // As in the real store, a write returns once the node's own copy has it.
                Some(LeaderResponse::Done { index, .. }) if node.state.applied < *index => {
                    return Poll::Pending;
                }
                Some(_) => {}
            }
            let answer = world.users.answers.remove(&request);
            self.link.exchange().answer = answer.map(|answer| (answer, node.state.revision()));
        }

        self.copy_rows(node);
        if let Some(result) = (&mut self.future).now_or_never() {
            return Poll::Ready(Some(result));
        }

        let request =
            self.link.exchange().request.take().expect("it waits for nothing but the store");
        self.awaited =
            world.with_node(self.node, |node, cx| node.send_request(Purpose::Call, request, cx));
        Poll::Pending
    }

    fn copy_rows(&self, node: &Node) {
        let copied = self.rows.rows();
        let current = smr_state::range(&node.state.view, &RangeQuery::new(KeyRange::All));
        let mut current = current.expect("reading an in-memory map cannot fail");

        let keys: BTreeSet<&String> = current.kvs.iter().map(|kv| &kv.key).collect();
        let deleted: Vec<String> =
            copied.kvs.into_iter().map(|kv| kv.key).filter(|key| !keys.contains(key)).collect();

        current.kvs.retain(|kv| kv.mod_revision > copied.revision);
        self.rows.apply(current.revision, current.kvs, &deleted);
    }
}

impl Link {
    fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, request: LeaderRequest) -> (LeaderResponse, Revision) {
        self.exchange().request = Some(request);
        poll_fn(|_| self.exchange().answer.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl Upstream for Link {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnOutcome, Error>> {
        Box::pin(async {
            match self.ask(LeaderRequest::Propose(Command::Txn(txn), None)).await.0 {
                LeaderResponse::Done { result: Ok(Response::Txn(outcome)), .. } => Ok(outcome),
                _ => Err(Error::Stopped),
            }
        })
    }

    fn barrier(&self) -> BoxFuture<'_, Result<Revision, Error>> {
        Box::pin(async {
            match self.ask(LeaderRequest::ReadIndex).await {
                (LeaderResponse::ReadAt(_), revision) => Ok(revision),
                _ => Err(Error::Stopped),
            }
        })
    }
}
