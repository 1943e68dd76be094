//! Drives an ACME order from the address check to the stored certificate.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use smr_acme::{
    Account, Challenge, ChallengeKind, Order, OrderKind, Outcome, check_limits, profile_for,
};
use smr_control::Error;
use smr_pki::{ExposeSecret as _, PrivateKey};
use smr_wire::{CertificateProblem, CertificateProblemCode as Code};
use tokio::time::timeout;

use super::Job;
use crate::{
    dns_hook,
    encrypted::Encrypted,
    failure::Failure,
    site::{HostRecord, SITES, StoredOrder},
};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum wait for the other nodes. The host name may not even point to a slower node, so
/// validation proceeds without it.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of the interval between lookups of a name without an address.
const LOOKUP_INTERVAL: (SignedDuration, SignedDuration) =
    (SignedDuration::from_secs(5), SignedDuration::from_mins(5));
/// The interval between checks of an exhausted rate limit. Attempts in progress count against the
/// limit, but may stop counting once their outcome is known.
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_hours(1);

impl Job {
    pub(super) async fn order(&mut self) -> Result<(), Error> {
        if self.site.order.is_none()
            && let Some(problem) = self.check_prerequisites().await
        {
            return self.report(self.site.clone(), problem).await;
        }
        let directory = match (&self.site.order, self.settings.staging()) {
            (Some(order), _) => order.directory.clone(),
            (None, Some(staging)) if self.site.progress.is_staging() => staging.to_owned(),
            (None, _) => self.settings.directory.clone(),
        };
        let Err(failure) = self.order_at(&directory).await else { return Ok(()) };
        if matches!(&failure, Failure::Acme(error) if error.is_unknown_account()) {
            self.term.accounts.forget(&self.term, &self.settings, &directory).await?;
        }
        self.fail(failure).await
    }

    /// Returns the problem that would make an order fail, if any, and schedules the next check.
    /// These checks do not involve the CA, so they cause no backoff.
    async fn check_prerequisites(&mut self) -> Option<CertificateProblem> {
        let (host, options) = (&self.host, &self.term.options);
        let is_wildcard = host.starts_with("*.");
        let has_address = async || {
            timeout(LOOKUP_TIMEOUT, options.surroundings.has_address(host)).await == Ok(true)
        };
        let (code, message) = if self.settings.directory.is_empty() {
            (
                Code::Other,
                "no ACME directory is set; run `smrctl acme set --directory URL`".to_owned(),
            )
        } else if is_wildcard && options.dns_hook.is_none() {
            let node = options.control.node_name();
            let hint = format!("set `acme.dns_hook` in smr.toml on the leader `{node}`");
            (Code::Other, format!("a wildcard certificate requires the DNS-01 challenge; {hint}"))
        } else if !is_wildcard && !has_address().await {
            (Code::NoAddress, format!("{host} has no address"))
        } else {
            self.timers.unresolved_since = None;
            return None;
        };
        let now = Timestamp::now();
        let waited = now.duration_since(*self.timers.unresolved_since.get_or_insert(now));
        let delay = (waited / 10).clamp(LOOKUP_INTERVAL.0, LOOKUP_INTERVAL.1);
        self.timers.next_order = Some(now + delay);
        Some(CertificateProblem { code, message, next_try: None })
    }

    async fn order_at(&mut self, directory: &str) -> Result<(), Failure> {
        let is_staging = directory != self.settings.directory;
        let account = self.term.accounts.get(&self.term, &self.settings, directory).await?;
        let (mut order, stored) = match self.site.order.clone() {
            Some(stored) => (account.resume(&stored.url).await?, stored),
            None => match self.create_order(&account, directory, is_staging).await? {
                Some(created) => created,
                None => return Ok(()),
            },
        };
        let key = stored.key.decrypt(self.control(), &self.key())?;
        let key = PrivateKey::from_pem(key.expose().as_bytes(), "the stored order")?;
        let kinds = match &stored.challenge {
            Some(challenge) => vec![challenge.kind],
            None => self.site.progress.challenges(self.usable_challenges()),
        };
        if let Some(challenge) = order.challenge(&kinds).await? {
            self.publish(stored, &challenge, &key).await?;
            order.validate(challenge.kind).await?;
        }
        if is_staging {
            let mut site = HostRecord { order: None, ..self.site.clone() };
            site.progress.finish(
                self.usable_challenges(),
                Outcome::StagingPassed,
                true,
                Timestamp::now(),
            );
            return Ok(self.save(site, Vec::new()).await?);
        }
        let mut site = self.site.clone();
        site.progress.finalize();
        if site != self.site {
            self.save(site, Vec::new()).await?;
        }
        let chain = order.finalize(&key.request_for_host(&self.host)?).await?;
        self.store_certificate(chain, &key).await
    }

    /// Creates an order and stores it with a new key. Returns `None` if a rate limit forbids it.
    async fn create_order(
        &mut self,
        account: &Account,
        directory: &str,
        is_staging: bool,
    ) -> Result<Option<(Order, StoredOrder)>, Failure> {
        let replaced = self.site.current_certificate().filter(|it| it.renewal.window.is_some());
        let replaces = replaced.filter(|_| !is_staging).and_then(|it| it.renewal_id.clone());
        let kind = self.site.order_kind(Timestamp::now());
        if directory == smr_acme::LETS_ENCRYPT && !self.admit(kind).await? {
            return Ok(None);
        }
        let key = PrivateKey::generate()?.to_pem();
        let key = Encrypted::new(self.control(), &self.key(), key.expose_secret())?;
        let profile = profile_for(directory, &self.host, &self.settings.stored.public.profile);
        let created = account.order(&self.host, profile, replaces.as_deref()).await;
        let mut site = self.site.clone();
        let order = match (created, &mut site.certificate) {
            (Ok(order), _) => order,
            // The CA may consider the certificate already replaced, or owned by another account.
            (Err(error), Some(certificate)) if replaces.is_some() && !error.is_transient() => {
                certificate.renewal_id = None;
                self.save(site, Vec::new()).await?;
                return Err(error.into());
            }
            (Err(error), _) => return Err(error.into()),
        };
        let stored = StoredOrder {
            directory: directory.to_owned(),
            url: order.url().to_owned(),
            key,
            challenge: None,
            alpn_certificate: None,
        };
        // The prerequisites are met. A previous failure stays until this attempt ends, so that its
        // alert does not flap.
        site.problem.take_if(|problem| problem.next_try.is_none());
        self.save(HostRecord { order: Some(stored.clone()), ..site }, Vec::new()).await?;
        Ok(Some((order, stored)))
    }

    /// Records a new attempt and returns `true` if the rate limits allow it. Otherwise, records the
    /// problem and returns `false`.
    async fn admit(&mut self, kind: OrderKind) -> Result<bool, Error> {
        let term = Arc::clone(&self.term);
        let _admission = term.admission.lock().await;
        // An unreadable record must not block other hosts. The CA enforces its limits all the same.
        let found = self.control().scan(SITES.query())?;
        let records: Vec<_> = SITES.readable(&found.kvs).collect();
        let mut attempts = Vec::new();
        for (host, other, _) in &records {
            attempts.extend(other.progress.attempts().iter().map(|it| (host.as_str(), *it)));
        }
        let (mut site, now) = (self.site.clone(), Timestamp::now());
        let Err((limit, until)) = check_limits(&self.host, kind, &attempts, now) else {
            site.progress.begin(kind, now);
            return self.save(site, Vec::new()).await.map(|()| true);
        };
        // An attempt that a crash left open would otherwise count forever.
        site.progress.abandon(now);
        self.timers.next_order = Some(until.min(now + LIMIT_CHECK_INTERVAL));
        let message = format!("the CA allows only {limit}");
        let problem =
            CertificateProblem { code: Code::RateLimited, message, next_try: Some(until) };
        self.report(site, problem).await.map(|()| false)
    }

    /// Stores the challenge, and waits until the CA can see its response.
    async fn publish(
        &mut self,
        mut order: StoredOrder,
        challenge: &Challenge,
        key: &PrivateKey,
    ) -> Result<(), Failure> {
        if order.challenge.as_ref() != Some(challenge) {
            let is_alpn = challenge.kind == ChallengeKind::TlsAlpn;
            let certificate = is_alpn.then(|| key.alpn_challenge(&self.host, &challenge.response));
            order.alpn_certificate = certificate.transpose()?;
            order.challenge = Some(challenge.clone());
            self.save(HostRecord { order: Some(order), ..self.site.clone() }, Vec::new()).await?;
        }
        let options = &self.term.options;
        if challenge.kind == ChallengeKind::Dns {
            let missing =
                || Failure::Hook("the leader has no `acme.dns_hook` in smr.toml".to_owned());
            let hook = options.dns_hook.as_ref().ok_or_else(missing)?;
            self.txt_lock = Some(self.term.txt_locks.lock(&self.host).await);
            let presented = dns_hook::run(hook, "present", &self.host, &challenge.response).await;
            return presented.map_err(Failure::Hook);
        }
        if timeout(BARRIER_TIMEOUT, options.surroundings.wait_for_nodes(self.revision))
            .await
            .is_err()
        {
            tracing::warn!(
                host = self.host,
                "validating although not all nodes have the challenge"
            );
        }
        Ok(())
    }
}
