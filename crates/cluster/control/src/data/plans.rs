//! Gives the decisions of `smr-operations` this node's keyspace, and stores their changes.

use jiff::Timestamp;
use smr_operations::{Changes, Duty, Plan, PlanError, Records, StoredObject};
use smr_planning::{Actor, DecryptedObject};
use smr_state::{KeyValue, RangeQuery, Revision};

use crate::{Control, DataHandle, Error, Transaction, now};

const SIGNATURE_LABEL: &str = "volume-arrival";

impl Records for Control {
    fn node_id(&self) -> u64 {
        self.node_id()
    }

    fn node_name(&self) -> &str {
        self.node_name()
    }

    fn revision(&self) -> Revision {
        self.revision()
    }

    fn range(&self, query: RangeQuery) -> Result<Vec<KeyValue>, PlanError> {
        Ok(self.scan(query)?.kvs)
    }

    fn decode_object(&self, row: &KeyValue) -> Result<StoredObject, PlanError> {
        let DecryptedObject { uid, generation, definition, .. } =
            self.objects().decode_history(row)?;
        Ok(StoredObject { uid, generation, definition })
    }

    fn sign(&self, text: &str) -> String {
        self.data_key().sign(SIGNATURE_LABEL, text.as_bytes())
    }

    fn verifies(&self, text: &str, signature: &str) -> bool {
        self.data_key().verifies(SIGNATURE_LABEL, text.as_bytes(), signature.as_bytes())
    }
}

impl From<Error> for PlanError {
    fn from(error: Error) -> Self {
        Self::Read(Box::new(error))
    }
}

impl From<Error> for smr_operations::Failure {
    fn from(error: Error) -> Self {
        PlanError::from(error).into()
    }
}

impl From<PlanError> for Error {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Refused { message, hint } => Self::VolumeRefused { message, hint },
            PlanError::Parameter { name, value, allowed } => {
                Self::Parameter { name, value, allowed }
            }
            PlanError::Conflict | PlanError::NeedsCluster => {
                Self::Contended { key: "volume copies".to_owned() }
            }
            PlanError::Decode(error) => error.into(),
            PlanError::Read(error) => {
                *error.downcast().expect("a plan returns only the read errors of its records")
            }
        }
    }
}

impl Transaction {
    /// Adds what a plan has decided.
    pub(crate) fn add(&mut self, Changes { txn, events }: Changes) {
        for compare in txn.compares {
            self.require(compare);
        }
        for event in events {
            self.event(event);
        }
        self.extend(txn.then);
    }
}

impl<'a> DataHandle<'a> {
    /// Begins a decision about runs or copies on the local keyspace.
    pub fn data_plan(self) -> Plan<'a> {
        Plan::new(self.control, now())
    }

    /// Makes a decision for an attempt of a transaction. The caller adds the changes, unless it is a dry run.
    pub(crate) async fn decide<T: Send>(
        self,
        tx: &mut Transaction,
        actor: &Actor,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, PlanError> + Send + Sync,
    ) -> Result<(T, Changes), Error> {
        let attempt = |plan: Plan<'_>| {
            let mut plan = plan.by(&actor.name);
            decide(&mut plan).map(|value| (value, plan.into_changes()))
        };
        let mut result = attempt(self.data_plan());
        if let Err(PlanError::NeedsCluster) = result {
            let view = self.control.replicas().cluster_view(now()).await?;
            result = attempt(self.data_plan().with_cluster(&view.cluster));
        }
        result.map_err(
            |error| if let PlanError::Conflict = error { tx.retry() } else { error.into() },
        )
    }

    /// Makes a decision of this node and stores it. After a conflict, it decides again.
    pub async fn store_decision<T: Send>(
        self,
        subject: &str,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, PlanError> + Send + Sync,
    ) -> Result<T, Error> {
        let actor = Actor::node(self.control.node_name());
        self.control
            .update_optimistically(subject, async |tx| {
                let (value, changes) = self.decide(tx, &actor, &decide).await?;
                tx.add(changes);
                Ok(value)
            })
            .await
    }

    /// Performs duties of the leader in their order. Returns when the first of them is due again.
    pub async fn perform(self, duties: Vec<Duty>) -> Result<Option<Timestamp>, Error> {
        let mut times = Vec::new();
        for duty in &duties {
            times.extend(self.store_decision("job", |plan| plan.perform(duty)).await?);
        }
        Ok(times.into_iter().min())
    }
}
