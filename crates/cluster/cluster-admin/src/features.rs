//! Keeps out binaries that would ignore something that the cluster uses.

use smr_control::{ClusterError, Error};
use smr_keyspace::{DATA_KEY, SERVICE_ADDRESSES, STOPS};
use smr_model::Feature;
use smr_wire::WorkerTrust;

use crate::ClusterAdmin;

impl ClusterAdmin<'_> {
    /// Refuses a feature level that lacks a feature in use, and names the newest such feature.
    pub(crate) async fn check_feature_level(self, level: u32) -> Result<(), Error> {
        for &feature in Feature::ALL.iter().rev() {
            if feature.level() > level
                && let Some(used_by) = self.user_of(feature).await?
            {
                return Err(ClusterError::LacksFeature { feature, used_by }.into());
            }
        }
        Ok(())
    }

    /// Returns the name of an object that depends on every node having `feature`.
    async fn user_of(self, feature: Feature) -> Result<Option<String>, Error> {
        // An older node would start a replica on a copy.
        if feature == Feature::VolumeCopies
            && let Some((replica, _)) = self.control.keys(&smr_keyspace::COPIES)?.first()
        {
            return Ok(Some(format!("a copy of the volumes of {replica}")));
        }
        if feature == Feature::RouteGuards {
            for (group, name) in self.control.keys(&STOPS)? {
                if self.control.maintenance_message(&group, &name)?.is_some() {
                    return Ok(Some(format!("containers/{group}/{name}")));
                }
            }
        }
        // An older leader would start held services, and both writers of a volume.
        if feature == Feature::ProjectReleases {
            let releases = self.control.rows(&smr_keyspace::RELEASES)?;
            let pending = releases.into_iter().find(|(_, release)| release.is_pending());
            return Ok(pending.map(|(group, _)| format!("the unfinished release of {group}")));
        }
        // An older leader would notify none of them, and lose them with the next data key.
        if feature == Feature::Monitoring {
            let names = self.control.keys(&smr_keyspace::RECEIVER_SPECS)?;
            return Ok(names.first().map(|name| format!("the alert receiver {name}")));
        }
        // An apply through an older node would drop the anonymous volumes that a project has kept.
        if feature == Feature::TakeOver {
            let names = self.control.keys(&smr_keyspace::TAKE_OVERS)?;
            return Ok(names.first().map(|name| format!("the take-over of {name}")));
        }
        let services = match feature {
            Feature::ServiceAddresses => self.control.keys(&SERVICE_ADDRESSES)?,
            Feature::StoppedReplicas => self.control.keys(&STOPS)?,
            Feature::RestrictedWorkers => {
                let is_used = self.control.settings()?.workers == WorkerTrust::Restricted
                    || self.control.has_row(&DATA_KEY)?;
                return Ok(is_used.then(|| "the cluster".to_owned()));
            }
            Feature::NewFields
            | Feature::Schedules
            | Feature::JobOptions
            | Feature::Shipping
            | Feature::RouteGuards
            | Feature::PasswordHashes
            | Feature::SafeDefaults
            | Feature::VolumeCopies
            | Feature::Ingress
            | Feature::DockerApi
            | Feature::Failover
            | Feature::NetworkOptions
            | Feature::MountedSocket => {
                let objects = self.control.objects().await?.objects;
                let user = objects.iter().find(|it| {
                    !it.definition.fields_requiring(feature).is_empty()
                        || (feature == Feature::Shipping && !it.inputs.built.is_empty())
                });
                return Ok(user.map(|it| it.definition.key().to_string()));
            }
            // The cluster does without these while an older node is a member.
            Feature::Base
            | Feature::RollingRestarts
            | Feature::EncryptedVariables
            | Feature::VolumeLists
            | Feature::ReleasedApplications
            | Feature::MaskedRuns
            | Feature::DataIdentity
            | Feature::Recovery
            | Feature::History
            | Feature::ProjectReleases
            | Feature::Monitoring
            | Feature::TakeOver
            | Feature::Releases => return Ok(None),
        };
        Ok(services.first().map(|(group, name)| format!("containers/{group}/{name}")))
    }
}
