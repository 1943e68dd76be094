//! The leader's controller: plans a step for every host and runs a bounded number of them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_control::Reflector;
use smr_keyspace::ACME_SETTINGS;
use smr_state::Revision;
use tokio::{
    sync::Mutex,
    task::{self, JoinError, JoinSet},
};

use crate::{
    accounts::Accounts,
    dns_hook::TxtLocks,
    job::Job,
    plan::{Inputs, Timers, plan},
    settings::Settings,
    site::Issuer,
    sites::{HostCache, Source},
    term::{Options, Term},
    web_authority,
};

/// The maximum number of concurrent jobs. Remote jobs, which wait for the CA or DNS, and local jobs
/// are counted separately.
const MAX_JOBS: usize = 8;
/// The retry delay after a failed read or write of the keyspace.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum sleep before a deadline, in case the clock is set forward.
const MAX_SLEEP: Duration = Duration::from_secs(60);

/// The controller that obtains and renews certificates. Clones share their options.
#[derive(Clone)]
pub struct Controller(Arc<Options>);

impl Controller {
    /// Creates a controller without starting it.
    pub fn new(options: Options) -> Self {
        Self(Arc::new(options))
    }

    /// Runs as the leader of `term`, until the future is dropped.
    pub async fn run(&self, term: u64) {
        let control = &self.0.control;
        let mut changes = Reflector::for_cache::<HostCache>(control.store());
        let mut settings = Reflector::new(control.store(), [ACME_SETTINGS.range()]);
        let mut driver = Driver {
            term: Arc::new(Term {
                options: Arc::clone(&self.0),
                number: term,
                accounts: Accounts::default(),
                admission: Mutex::default(),
                txt_locks: TxtLocks::default(),
            }),
            sites: HostCache::new(control),
            jobs: JoinSet::new(),
            running: HashMap::new(),
            timers: BTreeMap::new(),
            written: 0,
        };
        changes.update(&mut driver.sites).await;
        let mut wake = None;
        loop {
            // Planning from a cache that lacks a job's last write would repeat the job.
            let is_current = driver.sites.revision >= driver.written;
            if is_current && std::mem::take(&mut driver.sites.has_changed) {
                driver.ensure_authority();
                wake = driver.start_due_jobs(Timestamp::now());
            }
            tokio::select! {
                () = changes.update(&mut driver.sites) => continue,
                () = settings.changed() => {}
                Some(ended) = driver.jobs.join_next_with_id() => driver.finish(ended),
                () = sleep_until(wake), if is_current => {}
            }
            driver.sites.has_changed = true;
        }
    }
}

/// The controller's state during one leader term.
struct Driver {
    term: Arc<Term>,
    sites: HostCache,
    /// The jobs, each of which returns its timers and the revision of its last write.
    jobs: JoinSet<(Timers, Revision)>,
    /// The host of each job, and whether the job is remote. The job for the web CA has no host.
    running: HashMap<task::Id, (String, bool)>,
    timers: BTreeMap<String, Timers>,
    /// The newest revision that a finished job wrote.
    written: Revision,
}

impl Driver {
    /// Creates the web CA if a route uses TLS, because nodes sign interim certificates with it.
    fn ensure_authority(&mut self) {
        let is_missing = match &self.sites.authority {
            Some((_, stored)) => stored.as_ref().is_some_and(|it| !it.is_usable(Timestamp::now())),
            None => true,
        };
        if !is_missing
            || self.running.values().any(|(host, _)| host.is_empty())
            || self.sites.wanted().is_empty()
        {
            return;
        }
        let term = Arc::clone(&self.term);
        let task = self.jobs.spawn(async move {
            let Ok((_, revision)) = web_authority::ensure(&term).await else {
                tracing::warn!("cannot create the web CA, retrying");
                tokio::time::sleep(STORE_RETRY_DELAY).await;
                return (Timers::default(), 0);
            };
            (Timers::default(), revision)
        });
        self.running.insert(task.id(), (String::new(), false));
    }

    /// Starts the jobs that are due, oldest first, and returns when the next job is due.
    fn start_due_jobs(&mut self, now: Timestamp) -> Option<Timestamp> {
        let options = &self.term.options;
        let settings = match Settings::read(&options.control, options.default_directory.as_deref())
        {
            Ok(settings) => Arc::new(settings),
            Err(error) => {
                tracing::error!(%error, "cannot read the ACME settings");
                return Some(now + MAX_SLEEP);
            }
        };

        let sites = &self.sites;
        let mut wanted = sites.wanted();
        wanted.retain(|_, (source, _)| matches!(source, Source::Acme | Source::Internal));
        self.timers.retain(|host, _| wanted.contains_key(host.as_str()));
        let known = sites.records.keys().chain(&sites.requests).map(String::as_str);
        let mut hosts: BTreeSet<&str> = wanted.keys().copied().chain(known).collect();
        for (host, _) in self.running.values() {
            hosts.remove(host.as_str());
        }

        let mut planned = Vec::new();
        for host in hosts {
            // An unreadable record may be from a newer version, so it is left alone.
            let Ok(loaded) = sites.records.get(host).map(Result::as_ref).transpose() else {
                continue;
            };
            let inputs = Inputs {
                issuer: wanted.get(host).map(|(source, _)| match source {
                    Source::Acme => Issuer::Acme(settings.directory.clone()),
                    _ => Issuer::Internal,
                }),
                settings_revision: settings.revision,
                has_renewal_request: sites.requests.contains(host),
                timers: self.timers.get(host).copied().unwrap_or_default(),
            };
            let (step, due) = plan(loaded.map(|it| &it.site), &inputs, now);
            planned.push((due, host, step, loaded, inputs.timers));
        }

        planned.sort_by_key(|(due, ..)| *due);
        for (due, host, step, loaded, timers) in planned {
            if due > now {
                return Some(due);
            }
            let is_remote = step.is_remote();
            if self.running.values().filter(|(_, it)| *it == is_remote).count() >= MAX_JOBS {
                continue;
            }

            let job = Job {
                term: Arc::clone(&self.term),
                settings: Arc::clone(&settings),
                host: host.to_owned(),
                object: wanted.get(host).map(|(_, object)| object.clone()),
                site: loaded.map(|it| it.site.clone()).unwrap_or_default(),
                revision: loaded.map_or(0, |it| it.revision),
                timers,
                txt_lock: None,
            };
            let task = self.jobs.spawn(job.run(step, STORE_RETRY_DELAY));
            self.running.insert(task.id(), (host.to_owned(), is_remote));
        }
        None
    }

    fn finish(&mut self, ended: Result<(task::Id, (Timers, Revision)), JoinError>) {
        let (id, (timers, written)) = ended.unwrap_or_else(|error| {
            tracing::error!(%error, "a certificate job panicked");
            let retry = Some(Timestamp::now() + MAX_SLEEP);
            let timers =
                Timers { next_order: retry, next_window_check: retry, ..Timers::default() };
            (error.id(), (timers, 0))
        });
        self.written = self.written.max(written);
        if let Some((host, _)) = self.running.remove(&id) {
            self.timers.insert(host, timers);
        }
    }
}

/// Sleeps until `time` or for a minute, whichever is shorter. Without a time, never returns.
pub(crate) async fn sleep_until(time: Option<Timestamp>) {
    let Some(time) = time else { return std::future::pending().await };
    let delay = Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or_default();
    tokio::time::sleep(delay.min(MAX_SLEEP)).await;
}
