//! Runs one step for one host and stores its results. At most one job runs per host.

mod order;

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_acme::{ChallengeKind, Outcome, Renewal};
use smr_control::{Control, Error};
use smr_keyspace::{RowKey, SITE_RENEWALS};
use smr_model::{Event, ObjectKey};
use smr_pki::{ExposeSecret as _, HostCertificate, PrivateKey};
use smr_state::{Op, Revision};
use smr_wire::{CertificateProblem, CertificateProblemCode as Code};
use tokio::sync::OwnedMutexGuard;

use crate::{
    dns_hook,
    encrypted::Encrypted,
    failure::Failure,
    plan::{Step, Timers},
    settings::Settings,
    site::{Certificate, HostRecord, SITES},
    term::Term,
    web_authority,
};

/// The interval between requests for renewal information.
const WINDOW_CHECK_INTERVAL: Duration = Duration::from_hours(6);

/// The state of one step for one host.
pub(crate) struct Job {
    pub(crate) term: Arc<Term>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) host: String,
    /// The object that events are reported for.
    pub(crate) object: Option<ObjectKey>,
    /// The record as it is stored, and its revision.
    pub(crate) site: HostRecord,
    pub(crate) revision: Revision,
    pub(crate) timers: Timers,
    /// The lock on the TXT record, from a DNS-01 challenge until the job ends.
    pub(crate) txt_lock: Option<OwnedMutexGuard<()>>,
}

impl Job {
    /// Runs the step, and returns the timers and the revision of the last write. After a keyspace
    /// error, waits for `retry_delay` before returning.
    pub(crate) async fn run(mut self, step: Step, retry_delay: Duration) -> (Timers, Revision) {
        let result = match step {
            Step::Store(site) => {
                self.timers = Timers::default();
                self.save(*site, vec![self.delete_request()]).await
            }
            Step::Delete => self.delete().await,
            Step::Sign => match self.sign().await {
                Ok(()) => Ok(()),
                Err(failure) => self.fail(failure).await,
            },
            Step::Order => self.order().await,
            Step::CheckWindow => self.check_window().await,
        };
        if let Err(error) = result {
            tracing::warn!(host = self.host, %error, "cannot store a certificate's state, retrying");
            tokio::time::sleep(retry_delay).await;
        }
        (self.timers, self.revision)
    }

    fn control(&self) -> &Control {
        &self.term.options.control
    }

    fn key(&self) -> RowKey<HostRecord> {
        SITES.key(&self.host)
    }

    fn usable_challenges(&self) -> &'static [ChallengeKind] {
        ChallengeKind::usable(&self.host, self.term.options.dns_hook.is_some())
    }

    fn delete_request(&self) -> Op {
        SITE_RENEWALS.key(&self.host).delete()
    }

    /// Replaces the record, in one transaction with `ops`. Removes the TXT record of a DNS-01
    /// challenge that has ended.
    async fn save(&mut self, site: HostRecord, ops: Vec<Op>) -> Result<(), Error> {
        let key = self.key();
        let ops = std::iter::once(key.put(&site)).chain(ops).collect();
        self.revision = self.term.write(&key, self.revision, ops).await?;
        let previous = std::mem::replace(&mut self.site, site);
        if let Some(challenge) = previous.challenge()
            && challenge.kind == ChallengeKind::Dns
            && self.site.challenge() != Some(challenge)
            && let Some(hook) = &self.term.options.dns_hook
            && let Err(reason) =
                dns_hook::run(hook, "cleanup", &self.host, &challenge.response).await
        {
            tracing::warn!(host = self.host, reason, "a TXT record may be left over");
        }
        Ok(())
    }

    async fn delete(&mut self) -> Result<(), Error> {
        let key = self.key();
        let ops = vec![key.delete(), self.delete_request()];
        let revision = self.term.write(&key, self.revision, ops).await?;
        // If there was no record, the transaction may have changed nothing. The controller's cache
        // would then never reach this revision.
        if self.revision > 0 {
            self.revision = revision;
        }
        Ok(())
    }

    async fn event(&self, kind: &str, message: String) -> Result<Vec<Op>, Error> {
        let Some(object) = self.object.clone() else { return Ok(Vec::new()) };
        let (kind, node) = (kind.to_owned(), self.control().node_name().to_owned());
        let event = Event { revision: 0, kind, object, time: Timestamp::now(), node, message };
        Ok(vec![self.control().event_op(&[event]).await?])
    }

    async fn sign(&mut self) -> Result<(), Failure> {
        let key = PrivateKey::generate()?;
        let chain = web_authority::issue(&self.term, &self.host, &key).await?;
        self.store_certificate(chain, &key).await
    }

    async fn store_certificate(&mut self, chain: String, key: &PrivateKey) -> Result<(), Failure> {
        let (key, now) = (key.to_pem(), Timestamp::now());
        let issued = HostCertificate::inspect(&chain, key.expose_secret(), "the CA's response")?;
        let (not_before, not_after) = (issued.validity.not_before, issued.validity.not_after);
        if !issued.covers(&self.host) {
            return Err(Failure::Local("the CA issued a certificate for another name".to_owned()));
        }
        if not_after <= now {
            let message = format!("the new certificate expired at {not_after}; check the clock");
            return Err(Failure::Local(message));
        }
        let jitter = RandomState::new().hash_one(&self.host) as u16;
        let mut site = HostRecord {
            certificate: Some(Certificate {
                issuer: self.site.issuer.clone(),
                chain,
                key: Encrypted::new(self.control(), &self.key(), key.expose_secret())?,
                renewal: Renewal { not_before, not_after, obtained: now, window: None, jitter },
                renewal_id: issued.renewal_id,
            }),
            order: None,
            problem: None,
            first_refusal: None,
            is_renewal_requested: false,
            ..self.site.clone()
        };
        site.progress.finish(self.usable_challenges(), Outcome::Issued, false, now);
        let message = format!("{}: valid until {not_after}", self.host);
        let mut ops = self.event("certificate_issued", message).await?;
        // This certificate also satisfies a request that arrived during the order.
        ops.push(self.delete_request());
        self.save(site, ops).await?;
        self.timers = Timers::default();
        tracing::info!(host = self.host, %not_after, "certificate issued");
        Ok(())
    }

    /// Records a failed attempt and the time of the next one.
    async fn fail(&mut self, failure: Failure) -> Result<(), Error> {
        use smr_acme::Error as Acme;
        let (mut site, now) = (self.site.clone(), Timestamp::now());
        let is_hook = matches!(failure, Failure::Hook(_));
        let (code, mut message, error) = match failure {
            Failure::Store(error) => return Err(error),
            Failure::Hook(message) | Failure::Local(message) => (Code::Other, message, None),
            Failure::Acme(error) => {
                let code = match error {
                    Acme::Refused { status: 429, .. } => Code::RateLimited,
                    _ if error.is_transient() => Code::Unavailable,
                    Acme::Refused { .. } | Acme::Invalid(_) | Acme::NoChallenge => Code::Refused,
                    _ => Code::Other,
                };
                (code, error.to_string(), Some(error))
            }
        };
        let outcome = match &error {
            _ if site.order.is_none() => Outcome::NotOrdered,
            _ if is_hook => Outcome::NotPublished,
            Some(Acme::Invalid(_)) => Outcome::Invalid,
            // An outage of the staging server must not block renewals, so its orders are dropped.
            Some(error) if error.is_transient() && !site.progress.is_staging() => {
                Outcome::Interrupted
            }
            _ => Outcome::Dropped,
        };
        if outcome != Outcome::Interrupted {
            site.order = None;
        }
        site.progress.finish(
            self.usable_challenges(),
            outcome,
            self.settings.staging().is_some(),
            now,
        );
        if let Some(delay) = error.as_ref().and_then(Acme::retry_after) {
            site.progress.defer(delay, now);
        }
        let reason = match &error {
            Some(Acme::Invalid(problem)) => Some(problem.to_string()),
            _ => is_hook.then(|| message.clone()),
        };
        if let (Some(previous), Some(reason)) = (site.first_refusal.take(), reason) {
            let is_same = previous.ends_with(&reason);
            message =
                if is_same { previous } else { format!("{previous}; next attempt: {reason}") };
        }
        let Some(next_try) = site.progress.next_try().filter(|next| *next > now) else {
            site.first_refusal = Some(message);
            return self.save(site, Vec::new()).await;
        };
        self.report(site, CertificateProblem { code, message, next_try: Some(next_try) }).await
    }

    /// Stores the problem in the record and emits an event, unless the record is unchanged.
    async fn report(
        &mut self,
        mut site: HostRecord,
        problem: CertificateProblem,
    ) -> Result<(), Error> {
        let message = format!("{}: {}", self.host, problem.message);
        site.problem = Some(problem);
        if site == self.site {
            return Ok(());
        }
        tracing::warn!(reason = message, "cannot get a certificate");
        let ops = self.event("certificate_failed", message).await?;
        self.save(site, ops).await
    }

    /// Updates the renewal window. If the request fails, the previous window is kept.
    async fn check_window(&mut self) -> Result<(), Error> {
        let mut site = self.site.clone();
        let Some(certificate) = &mut site.certificate else { return Ok(()) };
        let id = certificate.renewal_id.as_deref().unwrap_or_default();
        let window =
            async { self.settings.server(&self.settings.directory)?.renewal_window(id).await };
        let mut delay = WINDOW_CHECK_INTERVAL;
        match window.await {
            Ok(window) => certificate.renewal.window = window,
            Err(error) => {
                tracing::warn!(host = self.host, %error, "cannot get renewal information");
                delay = delay.max(error.retry_after().unwrap_or_default());
            }
        }
        self.timers.next_window_check = Some(Timestamp::now() + delay);
        if site == self.site { Ok(()) } else { self.save(site, Vec::new()).await }
    }
}
