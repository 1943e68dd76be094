//! Problems and alert receivers. Test messages are sent by the leader.

use async_trait::async_trait;
use smr_alerts::Alerting;
use smr_control::AlertReceivers;
use smr_wire::{Alert, AlertReceiver, AlertTest, ApiError, Code, ReceiverChanged, ReceiverSpec};

use crate::other_nodes::OtherNodes;

/// The alert receivers of the current leader.
pub struct LeadersReceivers {
    /// The sender to use when this node is the leader.
    pub own: Alerting,
    /// Clients for other nodes.
    pub others: OtherNodes,
}

#[async_trait]
impl AlertReceivers for LeadersReceivers {
    async fn problems(&self, group: Option<&str>) -> Result<Vec<Alert>, ApiError> {
        Ok(self.own.problems(group).await?)
    }

    async fn add(
        &self,
        name: &str,
        spec: ReceiverSpec,
        tests: bool,
    ) -> Result<ReceiverChanged, ApiError> {
        self.own.add_receiver(name, spec, tests).await
    }

    fn unnotified(&self, receivers: &[AlertReceiver]) -> Option<String> {
        self.own.unnotified(receivers)
    }

    async fn test(&self) -> Result<AlertTest, ApiError> {
        let control = &self.others.control;
        let leader = match control.store().status().leader {
            Some(leader) if leader == control.node_id() => return Ok(self.own.test().await),
            Some(leader) => leader,
            None => {
                return Err(ApiError::new(Code::NoLeader, "the cluster currently has no leader")
                    .hint("`smrctl cluster status --stale` shows which voters are reachable"));
            }
        };
        let (client, member) = self.others.client(leader).await?;
        client.test_alerts().await.map_err(|error| match error {
            smr_client::Error::Api(error) => *error,
            error => {
                let message = format!("the leader, `{}`, is not responding: {error}", member.name);
                ApiError::new(Code::Unavailable, message)
                    .hint(format!("contact it directly at `{}`", member.api))
            }
        })
    }
}
