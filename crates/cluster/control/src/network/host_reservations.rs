//! Stores the host resources that this node reserves.

use smr_keyspace::{HOST_RESERVATIONS, encode};
use smr_mesh::EssentialAddress;
use smr_planning::HostReservations;

use crate::{Error, NetworkHandle};

impl NetworkHandle<'_> {
    /// Stores this node's reserved resources. Writes nothing if they are unchanged.
    pub async fn put_host_reservations(self, reservations: &HostReservations) -> Result<(), Error> {
        // They would let a worker veto the objects of the whole cluster.
        if self.control.is_restricted_worker() {
            return Ok(());
        }
        let (key, value) = (HOST_RESERVATIONS.key(self.control.node_id()), encode(reservations));
        if self.control.raw_row(&key)?.is_none_or(|kv| kv.value != value) {
            self.control.write(vec![key.put_raw(value)]).await?;
        }
        Ok(())
    }
}

impl NetworkHandle<'_> {
    /// Returns the addresses at which the nodes reach each other.
    pub fn node_addresses(self) -> Result<Vec<EssentialAddress>, Error> {
        Ok(self.control.planner().node_addresses()?)
    }
}
