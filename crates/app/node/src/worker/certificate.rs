//! The certificate of a restricted worker. It has no CA's key, so a manager renews it.

use std::{sync::Arc, time::Duration};

use anyhow::bail;
use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_control::Control;
use smr_keyspace::AUTHORITIES;
use smr_peer::{EnrolRequest, Peers};
use smr_pki::{Credentials, Role};

use super::LocalApi;
use crate::identity::Identity;

/// Interval for polling the wall clock, and for retries.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two renewals under the same CA. Near the CA's own end, a new certificate
/// is due at once.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// Follows the cluster's CAs, and renews the certificate when it is due. Never returns.
pub(crate) async fn keep_renewed(
    identity: Arc<Identity>,
    control: Control,
    peers: Peers,
    local: Arc<LocalApi>,
) {
    let mut changes = control.reflector([AUTHORITIES.range()]);
    let mut is_settled = false;
    loop {
        let has_changed = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await.is_ok();
        if has_changed || !is_settled || is_due(&identity.credentials()) {
            let outcome = renew(&identity, &control, &peers, &local).await;
            if let Some(error) =
                outcome.as_ref().err().filter(|_| control.nodes().leader().is_some())
            {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to renew certificates, retrying"
                );
            }
            is_settled = outcome.is_ok();
        }
    }
}

fn is_due(credentials: &Credentials) -> bool {
    let (validity, now) = (credentials.validity(), Timestamp::now());
    let lifetime = validity.not_before.duration_until(validity.not_after).unsigned_abs();
    let not_before = validity.not_before + MIN_RENEWAL_INTERVAL.min(lifetime / 2);
    credentials.renew_at().max(not_before) <= now
}

async fn renew(
    identity: &Identity,
    control: &Control,
    peers: &Peers,
    local: &LocalApi,
) -> anyhow::Result<()> {
    let Some(trust) = control.admin().trusted_authorities()? else { return Ok(()) };
    let mut credentials = identity.credentials().with_authorities(trust);
    if credentials.identity().role != Role::Worker
        || !credentials.is_issued_by_first(Timestamp::now())
        || is_due(&credentials)
    {
        credentials = enrol(identity, peers).await?;
    }
    identity.install(&credentials)?;
    local.refresh(credentials.authorities())?;
    Ok(control
        .admin()
        .report_trust(credentials.authorities(), &credentials.identity().serial)
        .await?)
}

/// Has a manager issue a certificate with the role that the node's member record gives it.
pub(crate) async fn enrol(identity: &Identity, peers: &Peers) -> anyhow::Result<Credentials> {
    let (request, mut reasons) =
        (EnrolRequest { request: identity.signing_request()? }, Vec::new());
    for manager in peers.managers() {
        match peers.enrol(manager, &request).await {
            Ok(answer) => {
                return Ok(identity.key.complete(&answer.certificate, &answer.authorities)?);
            }
            Err(error) => reasons.push(error.report()),
        }
    }
    bail!("no manager has issued a certificate: {}", reasons.join("; "))
}
