//! A firewall table that ends with this process.

use crate::{
    HostError,
    firewall::{self, nft_error},
    netlink::Netlink,
    nft::{self, Change, Family},
};

/// The kernel deletes the table when its socket closes. Before Linux 5.12, only dropping this value does.
#[derive(Debug)]
pub(crate) struct OwnedTable {
    name: String,
    /// The only socket that may change the table.
    pub(crate) socket: Netlink,
}

impl OwnedTable {
    /// Creates the `inet` table with these contents.
    pub(crate) fn create(
        name: String,
        contents: impl Fn() -> Vec<Change>,
    ) -> Result<Self, HostError> {
        let mut socket = firewall::open()?;
        let mut commit = |fresh: Change| {
            // A killed process may have left an unowned table. Deleting a missing table fails, so
            // create it first.
            let reset = [
                nft::add_table(Family::Inet, &name),
                nft::delete_table(Family::Inet, &name),
                fresh,
            ];
            nft::commit(&mut socket, reset.into_iter().chain(contents()).collect())
        };

        commit(nft::add_owned_table(Family::Inet, &name))
            .or_else(|_| commit(nft::add_table(Family::Inet, &name)))
            .map_err(|(step, source)| {
                nft_error(&format!("create table `inet {name}` (step {step})"), source)
            })?;
        Ok(Self { name, socket })
    }
}

impl Drop for OwnedTable {
    fn drop(&mut self) {
        // The table may already be gone.
        let _ = nft::commit(&mut self.socket, vec![nft::delete_table(Family::Inet, &self.name)]);
    }
}

/// Deletes those of these tables that an earlier process left behind.
pub(crate) fn remove_leftovers(tables: &[String]) -> Result<(), HostError> {
    let mut socket = firewall::open()?;
    let found = nft::tables(&mut socket, Family::Inet).unwrap_or_default();

    for table in tables.iter().filter(|it| found.contains(it)) {
        // This fails while the table has a live owner, which deletes it on exit.
        let _ = nft::commit(&mut socket, vec![nft::delete_table(Family::Inet, table)]);
    }
    Ok(())
}
