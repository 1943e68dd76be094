//! Lets other tasks change the replica controller, and wait for it without polling.

use smr_model::{Mount, Reason, ReplicaKey};
use smr_reconcile::{Access, ContainerKind};
use tokio::sync::{mpsc, oneshot};

use crate::message::{Message, Replicas};

/// Its calls reach the control loop in their order.
#[derive(Clone)]
pub(crate) struct ControllerHandle(pub(crate) mpsc::UnboundedSender<Message>);

impl ControllerHandle {
    pub(crate) fn change(&self, change: impl FnOnce(&mut Replicas) + Send + 'static) {
        let _ = self.0.send(Message::Change(Box::new(change)));
    }

    /// Calls `look` after each plan until it finds something. If the node shuts down, it never returns.
    pub(crate) async fn until<T: Send + 'static>(
        &self,
        mut look: impl FnMut(&mut Replicas) -> Option<T> + Send + 'static,
    ) -> T {
        let (reply, response) = oneshot::channel();
        let mut reply = Some(reply);
        let waiter = move |replicas: &mut Replicas| {
            let Some(waiting) = reply.take().filter(|reply| !reply.is_closed()) else {
                return true;
            };
            match look(replicas) {
                Some(found) => drop(waiting.send(found)),
                None => reply = Some(waiting),
            }
            reply.is_none()
        };
        let _ = self.0.send(Message::Wait(Box::new(waiter)));
        match response.await {
            Ok(found) => found,
            Err(_) => std::future::pending().await,
        }
    }

    /// Calls `look` once, after the next plan.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        mut look: impl FnMut(&mut Replicas) -> T + Send + 'static,
    ) -> T {
        self.until(move |replicas| Some(look(replicas))).await
    }

    /// Resolves with the reason once a running container may no longer use these mounts.
    pub(crate) async fn revoked(
        &self,
        replica: &ReplicaKey,
        mounts: &[Mount],
        kind: ContainerKind,
    ) -> Reason {
        let replica = replica.clone();
        let mounts = mounts.to_vec();
        self.until(move |replicas| match replicas.access(&replica, &mounts, kind) {
            Access::MustStop(cause) => Some(cause.reason()),
            Access::NoStart(_) | Access::Allowed => None,
        })
        .await
    }
}
