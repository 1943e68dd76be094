//! Leases.

use super::Machine;
use crate::{
    Error, Lease, LeaseId, Refusal, Response, View,
    layout::{encode, lease_key, read_lease},
    read::{get, lease_keys},
};

/// Maximum lease TTL: about 285 years, as in etcd.
const MAX_TTL_SECONDS: u64 = 9_000_000_000;

impl<V: View> Machine<'_, V> {
    pub(super) fn grant(
        &mut self,
        id: LeaseId,
        ttl_seconds: u64,
    ) -> Result<Response, Error<V::Error>> {
        if ttl_seconds == 0 || ttl_seconds > MAX_TTL_SECONDS {
            return Err(Refusal::LeaseTtl { limit: MAX_TTL_SECONDS }.into());
        }
        let id = if id == 0 { self.next_free_lease_id()? } else { id };
        if read_lease(&self.overlay, id)?.is_some() {
            return Err(Refusal::LeaseExists { lease: id }.into());
        }
        Ok(self.save(Lease { id, ttl_seconds, renewals: 0 }))
    }

    pub(super) fn keep_alive(&mut self, id: LeaseId) -> Result<Response, Error<V::Error>> {
        let mut lease = self.existing_lease(id)?;
        lease.renewals += 1;
        Ok(self.save(lease))
    }

    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<Response, Error<V::Error>> {
        self.existing_lease(id)?;
        self.remove_lease(id)
    }

    pub(super) fn expire(
        &mut self,
        id: LeaseId,
        renewals: u64,
    ) -> Result<Response, Error<V::Error>> {
        if self.existing_lease(id)?.renewals == renewals {
            return self.remove_lease(id);
        }
        Ok(Response::Done { revision: self.outcome_revision() })
    }

    /// Removes a lease and its attached keys.
    fn remove_lease(&mut self, id: LeaseId) -> Result<Response, Error<V::Error>> {
        let keys = lease_keys(&self.overlay, id)?;
        for key in keys {
            if let Some(kv) = get(&self.overlay, &key)? {
                self.remove(kv);
            }
        }
        self.overlay.delete(lease_key(id));
        Ok(Response::Done { revision: self.outcome_revision() })
    }

    fn existing_lease(&self, id: LeaseId) -> Result<Lease, Error<V::Error>> {
        read_lease(&self.overlay, id)?.ok_or_else(|| Refusal::LeaseNotFound { lease: id }.into())
    }

    fn save(&mut self, lease: Lease) -> Response {
        self.overlay.put(lease_key(lease.id), encode(&lease));
        Response::Lease(lease)
    }

    fn next_free_lease_id(&mut self) -> Result<LeaseId, Error<V::Error>> {
        loop {
            let id = self.meta.next_lease;
            self.meta.next_lease = id.checked_add(1).unwrap_or(1);
            if read_lease(&self.overlay, id)?.is_none() {
                return Ok(id);
            }
        }
    }
}
