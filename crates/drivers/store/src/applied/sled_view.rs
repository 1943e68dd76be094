//! Read access to the keyspace in sled.

use smr_state::{View, Visitor};

use super::fault::Fault;

/// A read-only view of sled.
#[derive(Debug)]
pub(crate) struct SledView<'a>(pub(super) &'a sled::Tree);

impl View for SledView<'_> {
    type Error = Fault;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.0.get(key)?.map(|value| value.to_vec()))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Fault> {
        if start < end {
            for entry in self.0.range(start..end) {
                let (key, value) = entry?;
                if visit(&key, &value).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}
