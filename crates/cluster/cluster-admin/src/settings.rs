//! Settings of the whole cluster.

use smr_control::{Actor, Error};
use smr_keyspace::CLUSTER_SETTINGS;
use smr_wire::{ClusterSettings, ClusterSettingsPatch, WorkerTrust};

use crate::ClusterAdmin;

impl ClusterAdmin<'_> {
    /// Updates the settings and returns all of them.
    ///
    /// # Errors
    /// [`Error::Parameter`] for an invalid value.
    pub async fn patch_settings(
        self,
        patch: &ClusterSettingsPatch,
        actor: &Actor,
    ) -> Result<ClusterSettings, Error> {
        check(patch)?;
        if patch.workers.is_some() {
            self.end_trust_in_workers().await?;
        }
        self.control
            .update("cluster settings", async |tx| {
                let old = tx.get(&CLUSTER_SETTINGS)?.unwrap_or_default();
                let new = patched(&old, patch);
                if new != old {
                    tx.put(&CLUSTER_SETTINGS, &new);
                    tx.event(self.control.cluster_event(
                        "settings_changed",
                        "settings",
                        "cluster",
                        "changed",
                        actor,
                    ));
                }
                Ok(new)
            })
            .await
    }
}

fn patched(old: &ClusterSettings, patch: &ClusterSettingsPatch) -> ClusterSettings {
    ClusterSettings {
        voters: patch.voters.unwrap_or(old.voters),
        rebalance: patch.rebalance.unwrap_or(old.rebalance),
        moves_per_minute: patch.moves_per_minute.unwrap_or(old.moves_per_minute),
        workers: old.workers,
        down_after_millis: match patch.down_after_millis {
            Some(0) => None,
            Some(millis) => Some(millis),
            None => old.down_after_millis,
        },
    }
}

fn check(patch: &ClusterSettingsPatch) -> Result<(), Error> {
    let invalid = |name, value: String, allowed: &str| {
        Err(Error::Parameter { name, value, allowed: allowed.to_owned() })
    };
    match patch {
        ClusterSettingsPatch { voters: Some(n), .. } if !(1..=9).contains(n) || n % 2 == 0 => {
            invalid("voters", n.to_string(), "1, 3, 5, 7 or 9")
        }
        ClusterSettingsPatch { moves_per_minute: Some(n), .. } if !(1..=1000).contains(n) => {
            invalid("movesPerMinute", n.to_string(), "1 to 1000")
        }
        ClusterSettingsPatch { down_after_millis: Some(n), .. }
            if *n != 0 && !(1000..=600_000).contains(n) =>
        {
            let allowed = "1000 to 600000 (10 minutes), or 0 to remove the override";
            invalid("downAfterMillis", n.to_string(), allowed)
        }
        ClusterSettingsPatch { workers: Some(WorkerTrust::Trusted), .. } => {
            let allowed = "`restricted`; promote a node that needs the whole state";
            invalid("workers", "trusted".to_owned(), allowed)
        }
        _ => Ok(()),
    }
}
