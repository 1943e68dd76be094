//! Commands from the controller to its driver.

use std::{collections::BTreeSet, time::Duration};

use smr_model::{EngineSpec, Event, Mask, ReplicaKey, ReplicaStatus, SecretFile};
use smr_reconcile::Action;

/// A command for the driver. Commands must run in order, so that a container is reported as no
/// longer serving before it is stopped.
pub enum Command {
    /// Run an action for a replica and pass the outcome to [`ended`](crate::Controller::action_finished).
    Run {
        /// The replica.
        key: ReplicaKey,
        /// The action to run.
        action: Action,
    },
    /// Cancel a replica's action in progress. Its outcome must still be reported.
    Cancel(ReplicaKey),
    /// Store a status and events.
    Report(Report),
    /// List all containers within this time and pass the result to
    /// [`listed`](crate::Controller::apply_container_list).
    List(Duration),
    /// All changes up to this revision are processed, and the resulting status reports precede this
    /// command.
    Settled(u64),
    /// Reconnect a running container to its networks.
    Reconnect {
        /// The replica.
        key: ReplicaKey,
        /// Container id.
        container: String,
        /// The container's spec.
        spec: Box<EngineSpec>,
        /// Names of the networks.
        networks: Vec<String>,
    },
    /// Update the seeded files in a running replica's volumes, except those it has modified. Pass
    /// the result to [`seeds_synced`](crate::Controller::seeds_synced).
    SyncSeeds {
        /// The replica.
        key: ReplicaKey,
        /// The container's spec, with the current file contents.
        spec: Box<EngineSpec>,
    },
    /// Update the secret files of a running container. Pass the result to
    /// [`secrets_rewritten`](crate::Controller::secrets_rewritten), an error only after a delay.
    RewriteSecrets {
        /// The replica.
        key: ReplicaKey,
        /// Container id.
        container: String,
        /// All its secrets, with the current contents.
        secrets: Vec<SecretFile>,
    },
    /// Repeat this check for a replica, instead of any earlier one, and pass each change of its result
    /// to [`primary_checked`](crate::Controller::primary_checked).
    CheckPrimary {
        /// The replica.
        key: ReplicaKey,
        /// `None` ends the checks.
        check: Option<crate::PrimaryCheck>,
    },
    /// Set up the routes in a container that another client started or connected to a network.
    InstallRoutes(String),
    /// Invalidate a container's cached routes because its networks changed.
    ForgetRoutes(String),
    /// Create the networks and volumes that the current objects require.
    UpdateInfrastructure,
    /// Verify networks and volumes, because one may have been removed externally.
    CheckInfrastructure,
    /// Local replicas need these overlay networks.
    NeedNetworks(BTreeSet<String>),
    /// Report the engine's volumes, and whether the given ones exist and contain data. A replica is
    /// waiting for the result ([`VolumeSearch`](smr_model::VolumeSearch)).
    FindVolumes {
        /// Names on the engine.
        volumes: BTreeSet<String>,
        /// A volume listing that starts after this command answers all searches up to this
        /// revision.
        revision: u64,
    },
}

/// A status update of one replica. Only [`Report::new`] creates one, so its text has passed the mask.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The replica.
    pub key: ReplicaKey,
    /// Its new status; `None` if the replica was removed.
    pub status: Option<Box<ReplicaStatus>>,
    /// Its events, oldest first.
    pub events: Vec<Event>,
    /// Whether a client is probably waiting for it, so that it should be stored without delay.
    pub is_awaited: bool,
    proof: IsMasked,
}

#[derive(Debug, Clone, PartialEq)]
struct IsMasked;

impl Report {
    /// Masks a status and its events.
    pub fn new(
        key: ReplicaKey,
        mut status: Option<Box<ReplicaStatus>>,
        mut events: Vec<Event>,
        is_awaited: bool,
        mask: &Mask,
    ) -> Self {
        let texts = status.as_deref_mut().map(free_texts).unwrap_or_default();
        for text in texts.into_iter().chain(events.iter_mut().map(|it| &mut it.message)) {
            *text = mask.own(text);
        }
        Self { key, status, events, is_awaited, proof: IsMasked }
    }
}

/// Returns the messages in a status. The pattern names every field, so that a new one does not
/// compile until someone has decided whether it needs the mask.
#[rustfmt::skip]
fn free_texts(status: &mut ReplicaStatus) -> Vec<&mut String> {
    let ReplicaStatus {
        reason, warnings, files, run, past,
        // The planner has replaced its host paths and its command.
        container: _,
        key: _, node: _, node_id: _, state: _, since: _, ready: _, awaits_peers: _, node_down: _,
        generation: _, spec_hash: _, image: _, image_digest: _, image_state: _, container_id: _,
        engine_state: _, exit_code: _, restarts: _, quick_deaths: _, interrupted: _, started_at: _,
        retry_at: _, restart_token: _, restart_attempts: _, ports: _, route_ports: _, exposure: _,
        docker_name: _, open_routes: _, serving_state: _, role: _, member_set: _,
        role_outdated_since: _, first_followed_at: _,
        superseded_container_id: _, dependencies: _, addresses: _, serving: _, serving_v6: _,
    } = status;
    let mut texts: Vec<&mut String> = warnings.iter_mut().collect();
    texts.extend(reason.iter_mut().map(|it| &mut it.message));
    texts.extend(files.iter_mut().flat_map(|it| &mut it.conflicts));
    texts.extend(past.iter_mut().map(|it| &mut it.message));
    texts.extend(run.iter_mut().flat_map(|it| [&mut it.start_error, &mut it.update_error]));
    texts
}
