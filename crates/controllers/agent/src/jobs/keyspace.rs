//! Stores what the plans of `smr-operations` decide on this node.

use std::task::Poll;

use smr_operations::{Failure, Plan, PlanError};
use smr_store::{KeyRange, Txn};

use super::{Jobs, back_off};

impl Jobs {
    fn plan<T, E>(&self, decide: impl Fn(&mut Plan<'_>) -> Result<T, E>) -> Result<(T, Txn), E> {
        let mut plan = self.control.data().data_plan();
        Ok((decide(&mut plan)?, plan.into_changes().txn))
    }

    /// Plans and commits until nothing is left to write. Without a quorum, it waits.
    pub(crate) async fn store<T, E>(
        &self,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        loop {
            let (value, txn) = self.plan(&decide)?;
            if txn.then.is_empty() {
                return Ok(value);
            }
            if self.control.store().txn(txn).await.is_err() {
                // It may have been committed all the same.
                back_off().await;
                let _ = self.control.store().barrier().await;
            }
        }
    }

    /// Plans and commits once, for a write that the caller repeats anyway.
    pub(crate) async fn try_store(
        &self,
        decide: impl Fn(&mut Plan<'_>) -> Result<(), PlanError>,
    ) -> Result<(), Failure> {
        let ((), txn) = self.plan(decide)?;
        if !txn.then.is_empty() {
            self.control.store().txn(txn).await.map_err(smr_control::Error::from)?;
        }
        Ok(())
    }

    /// Like [`store`](Self::store), and again after each change in `range` until the plan is ready.
    pub(crate) async fn store_until<T>(
        &self,
        range: KeyRange,
        decide: impl Fn(&mut Plan<'_>) -> Result<Poll<T>, Failure>,
    ) -> Result<T, Failure> {
        let mut changes = self.control.reflector([range]);
        loop {
            changes.changed().await;
            if let Poll::Ready(value) = self.store(&decide).await? {
                return Ok(value);
            }
        }
    }
}
