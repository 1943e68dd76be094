//! Requests that move containers of Compose and Swarm into the cluster.

use smr_wire::{
    ApplyQuery, HandBackQuery, NeighbourList, TakeOverLease, TakeOverLeaseState, TakeOverRequest,
    TakeOverView, endpoints,
};

use crate::{Client, Error};

impl Client {
    /// Lists the containers on the nodes' engines that are not the cluster's.
    pub async fn neighbours(&self) -> Result<NeighbourList, Error> {
        self.call(&endpoints::LIST_NEIGHBOURS, [], &(), ()).await
    }

    /// Begins a take-over, which continues without this client.
    pub async fn take_over(
        &self,
        query: &ApplyQuery,
        request: &TakeOverRequest,
    ) -> Result<TakeOverView, Error> {
        self.call(&endpoints::TAKE_OVER, [], query, request).await
    }

    /// Returns how far a take-over has got.
    pub async fn take_over_progress(&self, name: &str) -> Result<TakeOverView, Error> {
        self.call(&endpoints::GET_TAKE_OVER, [name], &(), ()).await
    }

    /// Renews or ends the lease of a take-over on this client's node.
    pub async fn renew_take_over_lease(
        &self,
        lease: &TakeOverLease,
    ) -> Result<TakeOverLeaseState, Error> {
        self.call(&endpoints::RENEW_TAKE_OVER_LEASE, [], &(), lease).await
    }

    /// Begins to return the services of a take-over to their Swarm.
    pub async fn hand_back(&self, name: &str, dry_run: bool) -> Result<TakeOverView, Error> {
        self.call(&endpoints::HAND_BACK, [name], &HandBackQuery { dry_run }, ()).await
    }
}
